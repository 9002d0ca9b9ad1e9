"""Runs the tests of `tests/tests`, each in a process of its own, and records their times."""

import json
import math
import os
import subprocess
import tempfile
import time
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TIMES = ROOT / "tests/results/times.tsv"
FULL_TIMES = ROOT / "tests/results/times-full.tsv"
FAULTS = ROOT / "tests/faults.txt"
FULL_ONLY = ROOT / "tests/full-only.txt"
# With these variables, a test need not ask cargo for the programs.
PROGRAMS = {"conveyorctl": "CONVEYORCTL", "own-connector": "OWN_CONNECTOR", "conveyor-operator": "CONVEYOR_OPERATOR"}
# Java's optimizing compiler and NumPy's thread pool cost short-lived processes more than they save.
ENVIRONMENT = {"JDK_JAVA_OPTIONS": "-XX:TieredStopAtLevel=1", "OPENBLAS_NUM_THREADS": "1"}


@dataclass(frozen=True)
class Test:
    program: str
    name: str


@dataclass(frozen=True)
class Outcome:
    name: str
    seconds: float
    cpu_seconds: float
    failure: str | None


def build(*programs: str) -> list[Test]:
    """Builds these test programs and what they run, and lists their tests."""
    cargo = ["cargo", "build", "--workspace", "--locked", "--bins", *(f"--test={name}" for name in programs), "--message-format=json-render-diagnostics"]
    messages = map(json.loads, subprocess.check_output(cargo, cwd=ROOT).splitlines())
    # Other crates have a test program called `it` too.
    ours = (one for one in messages if one.get("executable") and (one["target"]["kind"] == ["bin"] or "conveyor-tests" in one["package_id"]))
    built = {one["target"]["name"]: one["executable"] for one in ours}
    for name, variable in PROGRAMS.items():
        os.environ.setdefault(variable, built[name])
    lists = {built[name]: subprocess.check_output([built[name], "--list", "--format=terse"], text=True) for name in programs}
    return [Test(program, line.removesuffix(": test")) for program, lines in lists.items() for line in lines.splitlines()]


def listed(file: Path) -> list[str]:
    return [line for line in file.read_text().splitlines() if line and not line.startswith("#")]


def times_file() -> Path:
    """`tests/suites --full` sets ALL_CASES."""
    return FULL_TIMES if "ALL_CASES" in os.environ else TIMES


def times_in(file: Path) -> dict[str, tuple[float, float]]:
    rows = (line.split("\t") for line in file.read_text().splitlines()[1:])
    return {name: (float(seconds), float(cpu)) for name, seconds, cpu in rows}


def recorded() -> dict[str, tuple[float, float]]:
    """The wall and CPU seconds of each test. The CPU time is `nan` if it was not measured."""
    return times_in(TIMES) | times_in(times_file())


def record(outcomes: list[Outcome]) -> None:
    times = times_in(times_file()) | {one.name: (one.seconds, one.cpu_seconds) for one in outcomes if one.failure is None}
    times_file().write_text("test\tseconds\tCPU seconds\n" + "".join(f"{name}\t{wall:.0f}\t{cpu:.0f}\n" for name, (wall, cpu) in sorted(times.items())))


def failure_of(status: int, output: str) -> str | None:
    """A test program also succeeds if the test is ignored, if no test has the name, or if the test ends the process."""
    if status:
        return output
    return None if "test result: ok. 1 passed;" in output else f"{output}\nThe test did not run to its end. Is it ignored?"


def run_one(test: Test) -> Outcome:
    began = time.monotonic()
    with tempfile.TemporaryFile("w+", errors="replace") as log:
        command = [test.program, "--color=never", "--exact", test.name]
        child = subprocess.Popen(command, cwd=ROOT / "tests", env=ENVIRONMENT | os.environ, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        _, child.returncode, usage = os.wait4(child.pid, 0)
        log.seek(0)
        outcome = Outcome(test.name, time.monotonic() - began, usage.ru_utime + usage.ru_stime, failure_of(child.returncode, log.read()))
    verdict = "ok" if outcome.failure is None else f"FAILED\n{outcome.failure}"
    print(f"{outcome.seconds:5.0f} s {outcome.cpu_seconds:5.0f} CPU s  {test.name} ... {verdict}\n", end="", flush=True)
    return outcome


def run(tests: list[Test], required: Collection[str] = ()) -> list[Outcome]:
    """Starts the required tests and then the others, the longest of each first. A required test that is not among `tests` fails."""
    times = recorded()
    # Most tests wait for servers, leases and checkpoints, so two run for each core.
    workers = int(os.environ.get("RUST_TEST_THREADS", 2 * (os.cpu_count() or 1)))
    outcomes = []
    for name in sorted(set(required) - {test.name for test in tests}):
        failure = f"There is no such test. If it was renamed, update {FAULTS.relative_to(ROOT)}."
        print(f"{name} ... FAILED\n{failure}", flush=True)
        outcomes.append(Outcome(name, 0, 0, failure))
    tests = sorted(tests, key=lambda test: (test.name not in required, -times.get(test.name, (math.inf, 0))[0]))
    with ThreadPoolExecutor(workers) as pool:
        outcomes.extend(pool.map(run_one, tests))
    failed = [one for one in outcomes if one.failure is not None]
    if failed:
        print("failures:", *(one.name for one in failed), sep="\n    ")
    print(f"test result: {len(outcomes) - len(failed)} passed, {len(failed)} failed")
    return outcomes
