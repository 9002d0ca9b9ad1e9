"""Joins, aggregates, nested JSON and other ordinary jobs, in Conveyor and in DuckDB:

    python3 benches/compare/analytics.py

Runs the jobs of analytics.toml in both engines in turn, and fails if their results differ. Conveyor has its default settings.
"""

import argparse
import pathlib
import statistics
import subprocess
import textwrap
import tomllib
from typing import NamedTuple

from harness import ENGINES, build, fresh, machine, measure, measure_peer, peers, ratio, say, span, table, target_dir

Sample = dict[str, float]


class Job(NamedTuple):
    title: str
    inputs: list[str]
    steps: str
    sql: str
    format: str = "parquet"
    partition: str = ""


JOBS = {name: Job(**job) for name, job in tomllib.loads(pathlib.Path(__file__).with_suffix(".toml").read_text()).items()}


def inputs(scale: float, order: str) -> pathlib.Path:
    """The folder of the input files; made once."""
    folder: pathlib.Path = target_dir() / "compare" / f"jobs-{scale:g}-{order}"
    if not (folder / "ready").exists():
        say(f"making {folder}")
        subprocess.run([peers(), ENGINES / "job_inputs.py", folder, str(scale), order], check=True, stdout=subprocess.DEVNULL)
        (folder / "ready").touch()
    return folder


def manifest(job: Job, folder: pathlib.Path, out: pathlib.Path) -> str:
    sources = ", ".join(f"{{name: {pathlib.Path(file).stem}, file: {{path: '{folder / file}'}}}}" for file in job.inputs)
    partition = f", partitionBy: [{job.partition}]" if job.partition else ""
    return f"""apiVersion: etl.router/v1
kind: Pipeline
metadata: {{name: job}}
spec:
  edition: 2
  mode: job
  sources: [{sources}]
  sink: {{name: out, file: {{path: '{out}/rows', format: {job.format}{partition}}}}}
  steps:
{textwrap.indent(job.steps, "    ")}
"""


def samples(job: Job, folder: pathlib.Path, program: pathlib.Path, pairs: int) -> tuple[list[Sample], list[Sample]]:
    """Conveyor's and DuckDB's. The first turn warms the page cache, and its outputs are compared."""
    duckdb, ours, theirs = [peers(), ENGINES / "duckdb_jobs.py"], [], []
    for turn in range(pairs + 1):
        out, expected = fresh("conveyor"), fresh("duckdb")
        (out / "job.yaml").write_text(manifest(job, folder, out))
        ours.append(measure([program, "run", "-q", out / "job.yaml", "--data-dir", out / "data"]))
        theirs.append(measure_peer("duckdb", [*duckdb, "run", job.sql, job.format, job.partition, expected, *(folder / file for file in job.inputs)]))
        say(f"{job.title}: {ours[-1]['cpu']:.2f} and {theirs[-1]['cpu']:.2f} CPU s")
        if turn == 0:
            subprocess.run([*duckdb, "compare", job.format, expected, out / "rows"], check=True)
    return ours[1:], theirs[1:]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--scale", type=float, default=1, help="of TPC-H; the other inputs grow with it")
    parser.add_argument("--order", choices=["generated", "shuffled"], default="generated", help="of the rows of TPC-H, and of keys in JSON")
    parser.add_argument("--only", nargs="+", choices=JOBS, help="these jobs instead of all")
    parser.add_argument("--pairs", type=int, default=3, help="runs of each engine that count")
    parser.add_argument("--program", type=pathlib.Path, help="the conveyorctl to measure; by default a release build of this tree")
    arguments = parser.parse_args()
    program = arguments.program.resolve() if arguments.program else build("conveyor-cli", "conveyorctl")
    folder, rows = inputs(arguments.scale, arguments.order), []
    for name in arguments.only or JOBS:
        both = samples(JOBS[name], folder, program, arguments.pairs)
        rows.append([JOBS[name].title, *(f"{ratio(*both, key):.2f}" for key in ("cpu", "wall")), *(span(one, "cpu") for one in both),
                     "{:.0f} ({:.0f})".format(*(statistics.median(sample["rss"] for sample in one) for one in both))])
    print(machine() + "\n")
    print(table(["job", "CPU against DuckDB", "wall time", "CPU s", "CPU s of DuckDB", "peak MiB (DuckDB)"], rows))


if __name__ == "__main__":
    main()
