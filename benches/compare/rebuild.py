#!/usr/bin/env python3
"""The CPU time of a rebuild against the first run of the same incremental job, and its memory at ten times the input."""

import argparse
import json
import pathlib
import shutil

from harness import build, fresh, machine, measure, ratio, span, table

WORKLOADS = {
    "filter, to one file": ("SELECT * FROM input WHERE amount > 10", "rows.parquet"),
    "copy, to a folder": ("SELECT * FROM input", "rows/"),
    "1,000 groups": ("SELECT shop, sum(amount) AS total FROM input GROUP BY shop", "totals.parquet"),
}


def make_input(rows: int) -> pathlib.Path:
    path = fresh(f"rebuild-{rows}") / "in.csv"
    with path.open("w") as file:
        file.write("id,shop,amount,note\n")
        file.writelines(f"{n},shop {n * 7 % 1000},{n * 31 % 997},order {n * 2654435761 % 2**32:x}\n" for n in range(rows))
    return path


def run(program: pathlib.Path, data: pathlib.Path, workload: str, *, rebuilds: bool) -> dict[str, float]:
    folder, (query, target) = data.parent / f"{workload} {rebuilds}", WORKLOADS[workload]
    if not rebuilds:
        shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(exist_ok=True)
    sink = {"name": "out", "file": {"path": f"{folder}/{target}", "format": "parquet"}}
    spec = {"edition": 2, "mode": "job", "source": {"name": "in", "file": {"path": str(data)}}, "steps": [{"sql": query}], "sink": sink}
    spec |= {"laterRuns": "rebuild" if rebuilds else "incremental"}
    (folder / "p.yaml").write_text(json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "job"}, "spec": spec}))
    return dict(measure([program, "run", folder / "p.yaml", "--quiet", "--data-dir", folder / "data"]))


def against(program: pathlib.Path, other: pathlib.Path, rows: int, runs: int) -> None:
    """Compares the rebuilds of two programs. Each has a copy of the input, and so its own output and data directory."""
    ours = make_input(rows)
    theirs = pathlib.Path(shutil.copy(ours, fresh("rebuild-other")))
    lines = []
    for name in WORKLOADS:
        # The first pair has no earlier result to replace.
        pairs = [(run(other, theirs, name, rebuilds=True), run(program, ours, name, rebuilds=True)) for _ in range(runs + 1)]
        before, after = zip(*pairs[1:], strict=True)
        lines.append([name, span(before, "cpu"), f"{ratio(after, before, 'cpu'):.2f}", f"{ratio(after, before, 'wall'):.2f}"])
    print(machine(), table(["workload", "CPU s of the other program", "CPU ratio", "wall ratio"], lines), sep="\n\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--before", type=pathlib.Path, help="another program for the first runs")
    parser.add_argument("--against", type=pathlib.Path, help="only compare with the rebuilds of another program")
    args = parser.parse_args()
    if args.against:
        against(build("conveyor-cli", "conveyorctl"), args.against, args.rows, args.runs)
        return
    program, small, large, lines = build("conveyor-cli", "conveyorctl"), make_input(args.rows), make_input(10 * args.rows), []
    for name in WORKLOADS:
        # Each measured rebuild has an earlier result to replace.
        run(program, small, name, rebuilds=True)
        pairs = [(run(args.before or program, small, name, rebuilds=False), run(program, small, name, rebuilds=True)) for _ in range(args.runs)]
        first, again = zip(*pairs, strict=True)
        tenfold = run(program, large, name, rebuilds=True)
        lines.append([name, span(first, "cpu"), f"{ratio(again, first, 'cpu'):.2f}", span(again, "rss", 0), f"{tenfold['rss']:.0f}"])
    print(machine(), table(["workload", "CPU s of a first run", "rebuild / first run", "MiB", "MiB at ten times"], lines), sep="\n\n")


if __name__ == "__main__":
    main()
