"""Runs tests side by side, each in a process of its own and with a time limit."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import timings
from programs import LATENCY_PROGRAMS, ROOT, Test
from timings import Time

FAULTS = ROOT / "tests/faults.txt"
FULL_ONLY = ROOT / "tests/full-only.txt"
# The limits only end a test that hangs: a slow and busy machine must not reach them.
TIMEOUT_SECONDS = 15 * 60
FULL_TIMEOUT_SECONDS = 3 * 60 * 60
# Java's optimizing compiler and NumPy's thread pool cost short-lived processes more than they save.
ENVIRONMENT = {"JDK_JAVA_OPTIONS": "-XX:TieredStopAtLevel=1", "OPENBLAS_NUM_THREADS": "1"}

# The process groups of the tests that are running.
running: set[int] = set()


@dataclass(frozen=True)
class Outcome:
    name: str
    time: Time
    failure: str | None


def listed(file: Path) -> list[str]:
    return [line for line in file.read_text().splitlines() if line and not line.startswith("#")]


def timeout_seconds() -> float:
    return float(os.environ.get("TEST_TIMEOUT", FULL_TIMEOUT_SECONDS if timings.is_full() else TIMEOUT_SECONDS))


def kill_group(group: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGKILL)


def failure_of(status: int, seconds: float, output: str) -> str | None:
    """A test program also succeeds if the test is ignored, if no test has the name, or if the test ends the process."""
    if status and seconds >= timeout_seconds():
        return f"{output}\nThe test was killed after {timeout_seconds():g} s. If it needs longer, set TEST_TIMEOUT to more seconds."
    if status:
        return output
    return None if "test result: ok. 1 passed;" in output else f"{output}\nThe test did not run to its end. Is it ignored?"


def environment_of(test: Test) -> dict[str, str]:
    # A version manager's script in front of `python3` takes longer to start than Python does.
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return ENVIRONMENT | os.environ | {"PATH": path, "CARGO_MANIFEST_DIR": str(test.program.folder)}


def run_one(test: Test) -> Outcome:
    began = time.monotonic()
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        # Without `--nocapture`, the output of a test that is killed would be lost.
        command = [test.program.path, "--color=never", "--nocapture", "--exact", test.function]
        child = subprocess.Popen(
            command, cwd=test.program.folder, env=environment_of(test), stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
        )
        running.add(child.pid)
        timer = threading.Timer(timeout_seconds(), kill_group, [child.pid])
        timer.start()
        _, child.returncode, usage = os.wait4(child.pid, 0)
        timer.cancel()
        # A failed test may have left servers behind.
        kill_group(child.pid)
        running.remove(child.pid)
        log.seek(0)
        taken = Time(time.monotonic() - began, usage.ru_utime + usage.ru_stime)
        outcome = Outcome(test.name, taken, failure_of(child.returncode, taken.seconds, log.read()))
    verdict = "ok" if outcome.failure is None else f"FAILED\n{outcome.failure}"
    print(f"{taken.seconds:5.0f} s {taken.cpu_seconds:5.0f} CPU s  {test.name} ... {verdict}\n", end="", flush=True)
    return outcome


def run_together(tests: list[Test], on_pass: Callable[[str], None]) -> list[Outcome]:
    def run_and_report(test: Test) -> Outcome:
        outcome = run_one(test)
        if outcome.failure is None:
            on_pass(test.name)
        return outcome

    # Most tests wait for servers, leases and checkpoints, so several run for each core.
    workers = ThreadPoolExecutor(int(os.environ.get("RUST_TEST_THREADS", 2 * (os.cpu_count() or 1))))
    try:
        return list(workers.map(run_and_report, tests))
    finally:
        # The tests have process groups of their own, so an interrupt does not reach them.
        workers.shutdown(wait=False, cancel_futures=True)
        for group in running.copy():
            kill_group(group)


def run(tests: list[Test], first: Collection[str] = (), on_pass: Callable[[str], None] = lambda _: None) -> list[Outcome]:
    """Starts the tests named in `first` and then the others, the longest of each first. The tests of latencies follow when all have ended."""
    times = timings.recorded()
    tests = sorted(tests, key=lambda test: (test.name not in first, -times.get(test.name, Time(0, 0)).seconds))
    outcomes = run_together([test for test in tests if not test.program.is_whole_system(*LATENCY_PROGRAMS)], on_pass)
    for target in LATENCY_PROGRAMS:
        outcomes += run_together([test for test in tests if test.program.is_whole_system(target)], on_pass)
    return outcomes


def missing(tests: list[Test], required: Collection[str]) -> list[Outcome]:
    """A failure for each required test that is not among `tests`."""
    outcomes = []
    for name in sorted(set(required) - {test.name for test in tests}):
        failure = f"There is no such test. If it was renamed, update {FAULTS.relative_to(ROOT)}."
        print(f"{name} ... FAILED\n{failure}", flush=True)
        outcomes.append(Outcome(name, Time(0, 0), failure))
    return outcomes


def summarize(outcomes: list[Outcome]) -> None:
    failed = [outcome.name for outcome in outcomes if outcome.failure is not None]
    if failed:
        print("failures:", *failed, sep="\n    ")
    cpu_seconds = sum(outcome.time.cpu_seconds for outcome in outcomes)
    print(f"test result: {len(outcomes) - len(failed)} passed, {len(failed)} failed, in {cpu_seconds:.0f} CPU s")
