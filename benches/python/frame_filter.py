"""A frame through a filter: the Python package against the command on the same Arrow file, in turn. Needs Linux, the wheel and numpy."""

import argparse
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import conveyorctl as conveyor
import numpy as np
import pyarrow as pa

ROW_BYTES = 50
CONDITION = "amount > 0.5"


def make(rows: int) -> pa.Table:
    rng = np.random.default_rng(1)
    names = pa.array([f"customer-{n:05}" for n in range(10_000)]).take(rng.integers(0, 10_000, rows))
    ids = np.arange(rows)
    return pa.table({"id": ids, "at": pa.array(ids * 1000, pa.timestamp("us")), "amount": rng.random(rows), "n": ids % 7, "name": names})


def mebibytes(field: str) -> int:
    return int(re.findall(rf"{field}:\s+(\d+)", Path("/proc/self/status").read_text())[0]) >> 10


def seconds(work: Callable[[], object]) -> float:
    start = time.perf_counter()
    work()
    return time.perf_counter() - start


def command(file: Path) -> float:
    with tempfile.TemporaryDirectory() as folder:
        pipeline = conveyor.Pipeline("p", edition=2, mode="job").source("in", file={"path": file}).filter(CONDITION)
        Path(folder, "p.yaml").write_text(pipeline.sink("out", file={"path": "out", "format": "ipc"}).to_yaml())
        return seconds(lambda: subprocess.run([conveyor.binary(), "run", "-q", "p.yaml"], cwd=folder, check=True))


def package(frame: object, expected: int, parallelism: int) -> tuple[float, float, int]:
    """The seconds of `run`, those including `table`, and how far the peak of resident memory rose during `run`."""
    Path("/proc/self/clear_refs").write_text("5")
    before, start = mebibytes("VmRSS"), time.perf_counter()
    result = conveyor.Pipeline("p", edition=2, mode="job").source("in").filter(CONDITION).sink("out").run(inputs={"in": frame}, outputs=["out"], parallelism=parallelism)
    ran, rise = time.perf_counter() - start, mebibytes("VmHWM") - before
    assert len(result.table("out")) == expected
    return ran, time.perf_counter() - start, rise


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bytes", type=int, default=1_000_000_000)
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--libraries", nargs="+", default=["pyarrow", "pandas", "polars"])
    parser.add_argument("--parallelism", type=int, default=1, help="of the package; the command uses all cores")
    args = parser.parse_args()
    print("| frame | rows | command, s | `run`, s | with `table`, s | ratio | more memory in Python, MiB |\n|---|---|---|---|---|---|---|")
    for table in (make(args.bytes // ROW_BYTES), make(10)):
        expected = int((table["amount"].to_numpy() > 0.5).sum())
        with tempfile.NamedTemporaryFile(suffix=".arrow") as file:
            with pa.ipc.new_file(file.name, table.schema) as writer:
                writer.write_table(table, 65_536)
            subprocess.run(["sync", file.name], check=True)
            for library in args.libraries:
                frame = table if library == "pyarrow" else table.to_pandas() if library == "pandas" else __import__(library).from_arrow(table)
                *times, rises = zip(*((command(Path(file.name)), *package(frame, expected, args.parallelism)) for _ in range(args.pairs)))
                plain, ran, whole = map(statistics.median, times)
                print(f"| {library} | {len(table):,} | {plain:.2f} | {ran:.2f} | {whole:.2f} | {whole / plain:.2f} | {max(rises)} |", flush=True)


if __name__ == "__main__":
    main()
