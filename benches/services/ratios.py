"""The cost of a Python transform, as ratios of one run. One command:

    python3 benches/services/ratios.py

Each function of kernels.py reads the same Parquet file in bare Python, as a `python` step, and as a step with 20 ms of latency
for each batch. Times are the medians of wall time, startup included. Prints a table for benches/results.

The step has one process, like bare Python. With `--processes` it has more; a pipeline has one for each core by default.
"""

import argparse
import json
import pathlib
import shutil
import statistics
import sys
import tempfile
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "compare"))
from harness import build, measure, peers, say  # noqa: E402

KERNELS = pathlib.Path(__file__).resolve().parent / "kernels.py"


def run(conveyorctl: pathlib.Path, folder: pathlib.Path, **spec: Any) -> float:
    """Runs a job from the beginning, and returns its seconds."""
    manifest = {"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "bench"}, "spec": {"edition": 2, "mode": "job", **spec}}
    (folder / "pipeline.yaml").write_text(json.dumps(manifest))
    shutil.rmtree(folder / "data", ignore_errors=True)
    wall = measure([conveyorctl, "run", folder / "pipeline.yaml", "--data-dir", folder / "data"])["wall"]
    if letters := list((folder / "data").rglob("*.parquet")):
        raise SystemExit(f"rows failed, so the time means nothing: {letters[0].name}")
    return wall


def wasm_row(conveyorctl: pathlib.Path, folder: pathlib.Path, module: pathlib.Path, rows: int, repeat: int) -> None:
    """Compares the module of examples/wasm with the built-in step that gives the same rows."""
    say("measuring wasm")
    steps = [{"mask": {"url": "partial"}}, {"wasm": {"module": str(module.resolve()), "function": "mask", "reads": ["url"]}}]
    results = []
    for number, step in enumerate(steps):
        path = folder / f"masked-{number}" / "rows.csv"
        sample = {"name": "made", "generator": {"rows": 100_000}}
        run(conveyorctl, folder, source=sample, steps=[step], sink={"name": "out", "file": {"path": str(path)}})
        results.append(sorted(path.read_text().splitlines()))
    if results[0] != results[1] or not any("***" in line for line in results[0]):
        raise SystemExit("the module and the built-in step give different rows")

    events, nowhere = {"name": "events", "file": {"path": str(folder / "wasm" / "events.parquet")}}, {"name": "none", "blackhole": {}}
    run(conveyorctl, folder, source={"name": "made", "generator": {"rows": rows}}, sink=events)
    rounds = [[run(conveyorctl, folder, source=events, steps=[step], sink=nowhere) for step in steps] for _ in range(repeat)]
    built_in, wasm = map(statistics.median, zip(*rounds))
    start = run(conveyorctl, folder, source={"name": "made", "generator": {"rows": 1}}, steps=steps[1:], sink=nowhere)
    print(f"\n| step, {rows:,} rows | built in | as WebAssembly | of which start-up and compiling | ratio |")
    print("|---|---|---|---|---|")
    print(f"| `mask` | {built_in:.2f} s | {wasm:.2f} s | {start:.2f} s | {wasm / built_in:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--processes", type=int, default=1)
    parser.add_argument("--repeat", type=int, default=3)
    parser.add_argument("--conveyorctl", type=pathlib.Path, help="default: a release build")
    parser.add_argument("--python", type=pathlib.Path, help="an interpreter with pyarrow; default: one that is installed for this")
    parser.add_argument("--module", type=pathlib.Path, help="the built module of examples/wasm: also measures the `wasm` step")
    parser.add_argument("--wasm-rows", type=int, default=20_000_000)
    args = parser.parse_args()
    conveyorctl, python = args.conveyorctl or build("conveyor-cli", "conveyorctl"), args.python or peers()

    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        events = {"name": "events", "file": {"path": str(folder / "events.parquet")}}
        run(conveyorctl, folder, source={"name": "made", "generator": {"rows": args.rows}}, sink=events)

        def step(function: str) -> float:
            steps = [{"python": {"file": str(KERNELS), "function": function, "python": str(python)}, "parallelism": args.processes}]
            return run(conveyorctl, folder, source=events, steps=steps, sink={"name": "none", "blackhole": {}})

        print(f"| function, {args.rows:,} rows | bare Python | as a step | ratio | with latency | throughput ratio |")
        print("|---|---|---|---|---|---|")
        for function in ("per_row", "vectorized"):
            say(f"measuring {function}")
            command = [python, KERNELS, function, folder / "events.parquet"]
            rounds = [(measure(command)["wall"], step(function), step(f"{function}_late")) for _ in range(args.repeat)]
            bare, plain, late = map(statistics.median, zip(*rounds))
            print(f"| `{function}` | {bare:.2f} s | {plain:.2f} s | {plain / bare:.2f} | {late:.2f} s | {plain / late:.2f} |")
        if args.module:
            wasm_row(conveyorctl, folder, args.module, args.wasm_rows, args.repeat)


if __name__ == "__main__":
    main()
