"""Starts the command, and reads its events."""

import dataclasses
import functools
import json
import logging
import os
import subprocess
import sys
from collections import deque
from collections.abc import Mapping, Sequence
from datetime import date, timedelta
from pathlib import Path
from typing import Any

from ._errors import ConveyorError, Diagnostic, InvalidError, RunError, UnavailableError

Json = dict[str, Any]
PathLike = str | os.PathLike[str]
Duration = str | float | timedelta
"""Text as in manifests, such as `5m`, or seconds."""

LOG = logging.getLogger("conveyorctl")


def binary() -> str:
    """The path of the program: `CONVEYOR_BIN`, or else the one that was installed with this package."""
    return os.environ.get("CONVEYOR_BIN") or _installed()


@functools.cache
def _installed() -> str:
    # Environments, `--user` and `--prefix` have it in PREFIX/bin for PREFIX/lib/pythonX/site-packages, and `--target` next to the package.
    folders = Path(__file__).absolute().parents
    for folder in (*folders[1:2], *folders[4:5]):
        if (program := folder / "bin" / "conveyorctl").is_file():
            return str(program)
    import sysconfig

    return os.path.join(sysconfig.get_path("scripts"), "conveyorctl")


def duration(value: Duration) -> str:
    if isinstance(value, str):
        return value
    return f"{round(1000 * (value.total_seconds() if isinstance(value, timedelta) else value))}ms"


def check_keywords(given: Mapping[str, object], known: frozenset[str]) -> None:
    if unknown := given.keys() - known:
        raise TypeError(f"there is no option {', '.join(sorted(unknown))}; there are: {', '.join(sorted(known))}")


def flags(**options: Any) -> list[str]:
    """Keyword arguments as flags. Each is one word, so that no value is taken for a flag."""
    words = []
    for name, value in options.items():
        flag = "--set" if name == "values" else "--" + name.replace("_", "-")
        if isinstance(value, Mapping):
            words += [f"{flag}={key}={_text(key, one)}" for key, one in value.items()]
        elif value is not None and value is not False:
            words.append(flag if value is True else f"{flag}={_text(name, value)}")
    return words


def _text(name: str, value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    if value is None or isinstance(value, (bytes, list, tuple, set, dict)):
        raise InvalidError(f"`{name}` cannot be {value!r}", "argument", "give text, a number, a boolean, a date or a time")
    return value.isoformat() if isinstance(value, date) else str(value)


def spawn(words: Sequence[str], variables: Mapping[str, str | None], **popen: Any) -> subprocess.Popen[bytes]:
    """A variable with the value None is not inherited."""
    # A dashboard would keep the run from ending.
    merged = {"CONVEYOR_PYTHON": sys.executable, **os.environ, "DASHBOARD_ADDRESS": None, **variables}
    environment = {name: value for name, value in merged.items() if value is not None}
    command = [binary(), "--events", f"--parent={os.getpid()}", *words]
    try:
        # In a session of its own it gets Ctrl-C only from this process.
        return subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, start_new_session=True, **popen)
    except OSError as error:
        advice = "install the wheel of conveyorctl, or set CONVEYOR_BIN to the program"
        raise InvalidError(f"{command[0]} cannot be started: {error.strerror}", "no-binary", advice) from error


class Events:
    """What a command has reported. Warnings and log lines go to the logger `conveyorctl`."""

    def __init__(self) -> None:
        self._newest: dict[str, dict[object, Json]] = {}
        self._other_lines: deque[str] = deque(maxlen=30)
        self.messages: deque[str] = deque(maxlen=100)
        self.diagnostics: list[Diagnostic] = []

    def add(self, line: bytes) -> None:
        try:
            event = dict(json.loads(line))
        except (ValueError, TypeError):
            # From a usage error or a crash.
            self._other_lines.append(line.decode(errors="replace").rstrip())
            return
        match event.pop("event", None):
            case None:
                fields = event.get("fields", {})
                text = " ".join([str(fields.pop("message", "")), *(f"{key}={value}" for key, value in fields.items())])
                LOG.log(logging.getLevelNamesMapping().get(event.get("level", ""), logging.DEBUG), "%s", text)
            case "message":
                self.messages.append(event["text"])
                LOG.warning("%s", event["text"])
            case "diagnostic":
                self.diagnostics.append(Diagnostic(*(event[field.name] for field in dataclasses.fields(Diagnostic))))
                if event["severity"] == "warning":
                    LOG.warning("%s", event["text"])
            case name:
                self._newest.setdefault(name, {})[event.get("pipeline") or event.get("sink")] = event

    def of(self, name: str) -> list[Json]:
        """The newest event of this name for each pipeline or sink."""
        return list(self._newest.get(name, {}).values())

    def error(self, exit_code: int, advice: Mapping[str, str] = {}) -> ConveyorError:
        """`advice` replaces the help of the errors with these codes."""
        kind = {2: InvalidError, 3: UnavailableError}.get(exit_code, RunError)
        # The last error of a run decides its exit code.
        found = [_with_advice(event, advice) for event in reversed(self.of("error"))]
        found += [dataclasses.asdict(one) for one in self.diagnostics if one.severity == "error"]
        if found:
            error = kind(found[0]["message"], found[0]["code"], found[0]["help"], "\n\n".join(one["text"] for one in found))
        elif exit_code == 2:
            error = kind("\n".join(self._other_lines), "argument")
        else:
            how = f"was ended by signal {-exit_code}" if exit_code < 0 else f"has ended with exit code {exit_code}"
            error = kind("\n".join([f"conveyorctl {how}", *self._other_lines]), "process-ended", "run it again")
        error.diagnostics = self.diagnostics
        return error


def _with_advice(error: Json, advice: Mapping[str, str]) -> Json:
    code = error["code"]
    if code not in advice:
        return error
    return {**error, "help": advice[code], "text": f"{error['description']} [{code}]; {advice[code]}"}


def call(words: Sequence[str], variables: Mapping[str, str | None] = {}, cwd: str | None = None) -> tuple[bytes, Events]:
    """Runs a command to its end, and returns its output."""
    with spawn(words, variables, stdout=subprocess.PIPE, stdin=subprocess.DEVNULL, cwd=cwd) as process:
        try:
            output, lines = process.communicate()
        finally:
            process.kill()
    events = Events()
    for line in lines.splitlines():
        events.add(line)
    if process.returncode:
        raise events.error(process.returncode)
    return output, events
