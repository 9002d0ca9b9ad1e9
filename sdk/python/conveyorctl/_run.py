"""Runs pipelines in a child process."""

import atexit
import hashlib
import os
import secrets
import threading
import warnings
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any, Self, Unpack

from ._command import Command
from ._display import Display
from ._dlt import has_found_new_columns
from ._errors import ConveyorError, ConveyorWarning, Interrupted, InvalidError, RunError
from ._flight import Access, FlightPipeline
from ._manifest import Manifests
from ._plan import PlanOptions
from ._process import LOG, Duration, Events, check_keywords, duration, flags, spawn
from ._results import Progress, Result

PROGRESS_SECONDS = 0.25
EXIT_DRAIN_SECONDS = 10

_LOSSES = {
    "deadLetters": "rows became dead letters: see `result.dead_letters()`",
    "late": "rows were late",
    "droppedValues": "values were dropped",
    "unchecked": "rows reached `dedupe` behind the watermark, and may be duplicates: raise `allowedLateness`, or remove `within`",
}
_SAME_TARGET = (
    "a run with `inputs` or `outputs` keeps no progress, so it cannot tell what another run has written. "
    "To replace the output in each run, set `laterRuns='rebuild'`. To get the rows back instead, name the sink in `outputs`. "
    "To add them, give the pipeline another name, or give this load its own value of a parameter with `identifies: true`"
)
_HELP_WITH_FRAMES = {
    "target-taken": _SAME_TARGET,
    "ledger-ahead": _SAME_TARGET,
    "dlq-ratio": "see the rows with `error.result.dead_letters()`, and correct them or raise dlq.maxRatio",
}


class RunOptions(PlanOptions, total=False):
    """Those without a description are the flags of `conveyorctl run`."""

    progress: bool
    on_progress: Callable[[Progress], object] | None
    """Called from another thread, four times a second and at the end."""
    drain_when_idle: Duration | None
    final: bool
    reset: bool
    restored: bool
    accept_state_loss: bool
    flight: str | None
    metrics: str | None


def run(manifests: Manifests, **options: Unpack[RunOptions]) -> Result:
    """Runs pipelines until they end. Ctrl-C drains them and raises `Interrupted`; a second one stops them at once."""
    while True:
        started = Run(manifests, options, is_background=False)
        try:
            return started.wait()
        except InvalidError:
            # A dlt source stores the columns that it finds, so the next plan has them.
            command = started._command
            if command.has_frames or not any(map(has_found_new_columns, command.servers.served)):
                raise
            options["reset"] = False


def start(manifests: Manifests, **options: Unpack[RunOptions]) -> Run:
    """Starts pipelines, and returns once they are planned and started."""
    started = Run(manifests, options, is_background=True)
    started._wait_for(started._started)
    if not started._events.of("progress"):
        started.wait()
    return started


class Run(FlightPipeline):
    """Pipelines that `start` has started. The end of a `with` block drains them, and so does the end of Python."""

    def __init__(self, manifests: Manifests, options: RunOptions, *, is_background: bool, keeps_progress: bool = True) -> None:
        check_keywords(options, RunOptions.__optional_keys__)
        rest: dict[str, Any] = {name: value for name, value in options.items() if value is not None}
        self._on_progress, self._display = rest.pop("on_progress", None), Display() if rest.pop("progress", False) else None
        self._events, self._owner = Events(), os.getpid()
        self._started, self._exited, self._ended = threading.Event(), threading.Event(), threading.Event()
        self._is_draining, self._may_idle = False, "drain_when_idle" in rest
        self._token: str | None = None
        if self._may_idle:
            rest["drain_when_idle"] = duration(rest["drain_when_idle"])
        with ExitStack() as stack:
            self._command = command = Command(manifests, rest, stack, may_stream=not (is_background or self._on_progress), keeps_progress=keeps_progress)
            words = ["run", *command.words]
            if is_background and "flight" not in rest:
                self._token, tokens = secrets.token_hex(32), command.folder / "tokens"
                tokens.write_text(f"admin python {hashlib.sha256(self._token.encode()).hexdigest()}\n")
                words += flags(flight="127.0.0.1:0", tokens=tokens)
            self._process = spawn(words, command.variables, stdin=command.stream.stdin if command.stream else None)
            self._stack = stack.pop_all()
        atexit.register(self._at_exit)
        threading.Thread(target=self._read, daemon=True).start()
        threading.Thread(target=self._report, daemon=True).start()

    def _read(self) -> None:
        try:
            with self._stack, self._process:
                for line in self._process.stderr or ():
                    self._events.add(line)
                    if self._events.of("progress"):
                        self._started.set()
        finally:
            self._exited.set()
            self._started.set()

    def _report(self) -> None:
        """It has its own thread, so that a slow callback does not block the engine's messages."""
        try:
            is_last = False
            while not is_last:
                is_last = self._exited.wait(PROGRESS_SECONDS)
                now = [Progress(event) for event in self._events.of("progress")]
                if now and self._display:
                    self._display.show(now, is_last)
                for one in now if self._on_progress else ():
                    self._on_progress(one)
        except Exception:
            LOG.exception("progress is no longer reported, and the run continues")
        finally:
            self._exited.wait()
            atexit.unregister(self._at_exit)
            self._ended.set()

    def _at_exit(self) -> None:
        if os.getpid() == self._owner:
            self._begin_drain()
            self._exited.wait(EXIT_DRAIN_SECONDS)
            self.kill()

    def _begin_drain(self) -> None:
        # A second signal would stop it without a drain.
        if not self._is_draining:
            self._is_draining = True
            self._process.terminate()

    def _wait_for(self, event: threading.Event, timeout: float | None = None) -> None:
        try:
            has_happened = event.wait(timeout)
        except BaseException as interruption:
            # Also an orchestrator's timeout, which a signal handler raises.
            try:
                self._begin_drain()
                self._ended.wait()
            except KeyboardInterrupt:
                pass
            finally:
                self.kill()
            if not isinstance(interruption, KeyboardInterrupt):
                raise
            error = Interrupted()
            error.result = self._result()
            raise error from None
        if not has_happened:
            raise TimeoutError(f"the run continues after {timeout} s")

    def _result(self) -> Result | None:
        return Result(self._events, self._command) if self._events.of("progress") else None

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def running(self) -> bool:
        return not self._exited.is_set()

    @property
    def progress(self) -> Progress:
        """The newest counters."""
        return Progress(self._only())

    @property
    def edges(self) -> list[str]:
        """The names that `tap` takes."""
        return list(self._only()["edges"])

    def _only(self) -> dict[str, Any]:
        if len(events := self._events.of("progress")) != 1:
            raise InvalidError(f"the run has {len(events)} pipelines", "argument", "start one with `pipeline=NAME`")
        return events[0]

    def _access(self) -> Access:
        if not self.running:
            self.wait()
            raise RunError("the run has ended", "not-running", "start it again")
        return Access(self._only()["pipeline"], [self._events.of("flight")[0]["uri"]], None, self._token)

    def wait(self, timeout: float | None = None) -> Result:
        """Waits for the end. After `timeout` seconds it raises `TimeoutError`, and the run continues."""
        result = self._outcome(timeout)
        self._warn_of_losses()
        return result

    def _warn_of_losses(self, except_for: str | None = None) -> None:
        nodes = [node for summary in self._events.of("summary") for node in summary["nodes"]]
        for counter, text in _LOSSES.items():
            count = sum(node["thisRun"].get(counter, 0) for node in nodes)
            if count and counter != except_for:
                warnings.warn(f"{count:,} {text}", ConveyorWarning, stacklevel=4)

    def _outcome(self, timeout: float | None = None) -> Result:
        """Waits for the end, and raises the error of a run that has failed."""
        self._wait_for(self._ended, timeout)
        summaries = self._events.of("summary")
        if self._process.returncode:
            advice = _HELP_WITH_FRAMES if self._command.has_frames else {}
            error = (self._command.stream and self._command.stream.error) or self._events.error(self._process.returncode, advice)
        elif not (self._is_draining or self._may_idle or all(one["finished"] for one in summaries)):
            error = RunError("a signal has drained the run before the end of its input", "stopped", "run it again")
        else:
            return Result(self._events, self._command)
        error.result = self._result()
        if self._command.has_frames:
            nodes = error.result.nodes.values() if error.result else ()
            # Another run would not know what this one has written.
            error.retryable &= not any(node.kind == "sink" and node.rows_in and node.name not in self._command.outputs for node in nodes)
        if error.code == "dlq-ratio" and error.result:
            with suppress(ConveyorError, IndexError):
                first = error.result.dead_letters(limit=1).to_pylist()[0]
                error.args = (f"{error}\n  the first failed in `{first['operator_name']}`: {first['message']}",)
        raise error

    def drain(self, timeout: float | None = None) -> Result:
        """Stops the sources, and waits until all that was read is committed."""
        self._begin_drain()
        return self.wait(timeout)

    def kill(self) -> None:
        """Stops at once. The next run resumes from the last checkpoint."""
        self._process.kill()
        self._exited.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._begin_drain()
        if kind:
            self._wait_for(self._ended)
        else:
            self.wait()
