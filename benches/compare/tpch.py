"""The 22 queries derived from TPC-H, as SQL scripts over Parquet, in Conveyor and in DuckDB:

    python3 benches/compare/tpch.py FOLDER_WITH_q1.sql

Runs the engines in turn, and fails if their results differ. With `--cluster` it measures nothing: each query runs on a router and
two sidecars, and two of the three are killed meanwhile.
"""

import argparse
import os
import random
import re
import statistics
import subprocess
import sys
import time
from pathlib import Path

from harness import ROOT, build, free_port, fresh, machine, measure, measure_peer, peers, ratio, say, span, table, target_dir

NAMES = ["first", "second"]
DUCKDB = "import duckdb, sys; duckdb.execute(open(sys.argv[1]).read())"
COMPARE = """import duckdb, sys; from answers import difference
sys.exit(difference(*(duckdb.read_parquet(path).fetchall() for path in sys.argv[1:]), is_ordered=True) or None)"""


def script(query: Path, data: Path, engine: str) -> Path:
    """The query as written, after a view for each of its tables, and inside a COPY."""
    text, path = re.sub(r"(?m)^--.*", "", query.read_text()), fresh(engine) / query.name
    views = [f"CREATE VIEW {file.stem} AS FROM '{file}'" for file in sorted(data.glob("*.parquet")) if re.search(rf"\b{file.stem}\b", text)]
    copy = f"COPY ({{}}) TO '{path.with_suffix('.parquet')}'"
    path.write_text(";\n".join(views + [copy.format(one) if re.match(r"(?i)\s*(select|with)", one) else one for one in text.split(";")]))
    return path


def on_cluster(program: Path, path: Path, seconds: float) -> int:
    """Returns the number of kills before the result was there. `seconds` is about what the query takes."""
    grpc, http, dice, kills = free_port(), free_port(), random.Random(path.name), 0
    router = {"RAFT_NODE_ID": 1, "RAFT_PEERS": f"1=127.0.0.1:{grpc}", "DATA_DIR": "router", "GRPC_PORT": grpc, "HTTP_PORT": http}
    sidecars = [{"SIDECAR_ID": name, "CLUSTER_ENDPOINT": f"127.0.0.1:{grpc}", "GRPC_PORT": free_port(), "HTTP_PORT": free_port()} for name in NAMES]

    def start(number: int) -> subprocess.Popen[bytes]:
        settings = {name: str(value) for name, value in [router, *sidecars][number].items()} | {"CONVEYOR_STORE": str(path.parent / "store")}
        with (path.parent / f"{number}.log").open("a") as log:
            return subprocess.Popen([program, "sidecar" if number else "router"], cwd=path.parent, env=os.environ | settings, stderr=log)

    def wait(pattern: str, *words: str) -> None:
        end, command = time.monotonic() + 40 + 20 * seconds, [str(program), *words, "--endpoint", f"http://127.0.0.1:{http}"]
        while (done := subprocess.run(command, capture_output=True, text=True)).returncode or not re.search(pattern, done.stdout):
            if time.monotonic() > end or "failed" in done.stdout.lower():
                raise SystemExit(f"{command}: {done.stdout}{done.stderr}")
            time.sleep(0.05)

    processes = [start(number) for number in range(3)]
    try:
        wait("(?s)" + ".*".join(NAMES), "cluster", "status")
        wait("", "apply", str(path))
        for victim in dice.sample(range(3), 2):
            wait("(?i)running|finished", "get", "pipelines")
            time.sleep(dice.random() * seconds / 3)
            kills += not path.with_suffix(".parquet").exists()
            processes[victim].kill()
            processes[victim].wait()
            processes[victim] = start(victim)
        wait("(?i)finished", "get", "pipelines")
    finally:
        for process in processes:
            process.kill()
    return kills


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--scale", default="1")
    parser.add_argument("--queries", type=int, nargs="+", default=range(1, 23))
    parser.add_argument("--pairs", type=int, default=3, help="runs of each engine")
    parser.add_argument("--cluster", action="store_true")
    parser.add_argument("--program", type=Path, help="the conveyorctl to measure; by default a release build of this tree")
    parser.add_argument("--python", type=Path, help="a Python that has DuckDB and tpchgen-cli; by default one is installed")
    given = parser.parse_args()
    program, python = (given.program or build("conveyor-cli", "conveyorctl")).resolve(), given.python or peers()
    data, rows, ratios = target_dir() / "compare" / f"tpch-tables-{given.scale}", [], []
    if not data.exists():
        subprocess.run([python.with_name("tpchgen-cli"), "parquet", "-s", given.scale, "--output-dir", data], check=True, stdout=sys.stderr)
    for query in (given.folder / f"q{number}.sql" for number in given.queries):
        ours, theirs = [], []
        for _ in range(given.pairs):
            paths = [script(query, data, engine) for engine in ("conveyor", "duckdb")]
            theirs.append(measure_peer("duckdb", [python, "-c", DUCKDB, paths[1]]))
            ours.append(measure([program, "run", paths[0], "--data-dir", paths[0].parent / "data"]))
        if given.cluster:
            say(f"{query.stem}: {on_cluster(program, script(query, data, 'conveyor'), ours[0]['wall'])} kills")
        subprocess.run([python, "-Bc", COMPARE, *(path.with_suffix(".parquet") for path in paths)], cwd=ROOT / "tests/scenarios", check=True)
        ratios.append([ratio(ours, theirs, key) for key in ("cpu", "wall")])
        rows.append([query.stem, span(ours, "cpu"), span(theirs, "cpu"), *(f"{one:.2f}" for one in ratios[-1]), span(ours, "rss", 0), span(theirs, "rss", 0)])
        say(" | ".join(rows[-1]))
    if not given.cluster:
        rows.append(["geometric mean", "", "", *(f"{statistics.geometric_mean(all):.2f}" for all in zip(*ratios, strict=True)), "", ""])
        print(machine(), table(["query", "CPU s", "DuckDB", "CPU ratio", "wall ratio", "MiB", "DuckDB"], rows), sep="\n\n")


if __name__ == "__main__":
    main()
