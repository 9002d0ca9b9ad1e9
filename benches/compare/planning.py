#!/usr/bin/env python3
"""The CPU time of `conveyorctl plan`: for nested expressions, and for the queries of TPC-DS against another build."""

import argparse
from pathlib import Path

from harness import build, fresh, machine, measure, ratio, span, table
from sql import script

Samples = list[dict[str, float]]


def plan(program: Path, path: Path) -> dict[str, float]:
    return dict(measure([program, "plan", path, "--data-dir", path.parent / "data"]))


def nested(program: Path, runs: int) -> list[str]:
    """Twenty levels of `coalesce(nullif(…))` against ten."""
    folder = fresh("planning")
    (folder / "in.csv").write_text("n\n1\n")
    for depth in 10, 20:
        value = "n"
        for level in range(depth):
            value = f"coalesce(nullif({value}, {level}), {level + 1})"
        (folder / f"{depth}.sql").write_text(f"COPY (SELECT {value} AS v FROM '{folder}/in.csv') TO '{folder}/out.csv'")
    ten, twenty = zip(*((plan(program, folder / "10.sql"), plan(program, folder / "20.sql")) for _ in range(runs)), strict=True)
    return ["20 nested `coalesce(nullif(…))` against 10", span(twenty, "cpu", 3), span(ten, "cpu", 3), f"{ratio(twenty, ten, 'cpu'):.2f}"]


def tpcds(program: Path, other: Path, folder: Path, runs: int) -> list[str]:
    """Each sample is the sum over the 99 queries."""
    ours: Samples = [{"cpu": 0} for _ in range(runs)]
    theirs: Samples = [{"cpu": 0} for _ in range(runs)]
    for number in range(1, 100):
        path = script(f"q{number}", (folder / f"q{number}.sql").read_text(), folder / "data", "conveyor")
        for own, base in zip(ours, theirs, strict=True):
            base["cpu"] += plan(other, path)["cpu"]
            own["cpu"] += plan(program, path)["cpu"]
    return ["TPC-DS against the other program", span(ours, "cpu"), span(theirs, "cpu"), f"{ratio(ours, theirs, 'cpu'):.2f}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="made by tests/scenarios/tpcds.py")
    parser.add_argument("other", type=Path, help="the program to compare with")
    parser.add_argument("--runs", type=int, default=3)
    args = parser.parse_args()
    program = build("conveyor-cli", "conveyorctl")
    lines = [nested(program, 7 * args.runs), tpcds(program, args.other.resolve(), args.folder.resolve(), args.runs)]
    print(machine(), table(["planning", "CPU s", "baseline, CPU s", "ratio"], lines), sep="\n\n")


if __name__ == "__main__":
    main()
