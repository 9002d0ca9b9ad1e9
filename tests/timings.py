"""The recorded times of the tests, and their budgets."""

import os
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from programs import ROOT

TIMES = ROOT / "tests/results/times.tsv"
FULL_TIMES = ROOT / "tests/results/times-full.tsv"
# In CPU seconds. They are checked when times are recorded, never by CI, whose machines differ in speed.
TEST_BUDGET = 20
FAULT_TEST_BUDGET = 40


@dataclass(frozen=True)
class Time:
    seconds: float
    cpu_seconds: float


def is_full() -> bool:
    """`tests/suites --full` sets ALL_CASES."""
    return "ALL_CASES" in os.environ


def times_in(file: Path) -> dict[str, Time]:
    rows = (line.split("\t") for line in file.read_text().splitlines()[1:])
    return {name: Time(float(seconds), float(cpu_seconds)) for name, seconds, cpu_seconds in rows}


def recorded() -> dict[str, Time]:
    """A test that is not listed is new, or takes less than a second."""
    return times_in(TIMES) | (times_in(FULL_TIMES) if is_full() else {})


def record(measured: dict[str, Time], existing: Collection[str] | None) -> None:
    """Updates the file of times. If `existing` names all tests, the lines of others are dropped."""
    file = FULL_TIMES if is_full() else TIMES
    kept = {name: time for name, time in times_in(file).items() if existing is None or name in existing}
    times = sorted((kept | measured).items())
    lines = (f"{name}\t{time.seconds:.0f}\t{time.cpu_seconds:.0f}\n" for name, time in times if time.seconds >= 1)
    file.write_text("test\tseconds\tCPU seconds\n" + "".join(lines))


def over_budget(measured: dict[str, Time], fault_tests: Collection[str]) -> list[str]:
    """A line for each test that has used more than its budget."""
    lines = []
    for name, time in sorted(measured.items()):
        budget = FAULT_TEST_BUDGET if name in fault_tests else TEST_BUDGET
        if round(time.cpu_seconds) > budget:
            lines.append(f"{name} took {time.cpu_seconds:.0f} CPU seconds, and its budget is {budget}")
    return lines
