"""GROUP BY in Conveyor and in DuckDB, on the same file:

    python3 benches/compare/groups.py

Groups 1 GB by key into 1,000 and into 10 million groups, runs the engines in turn, and fails if their results differ.
"""

import argparse
import pathlib
import subprocess

from harness import ENGINES, fresh, machine, measure_peer, peers, say, target_dir
from run import Conveyor, in_turn  # type: ignore[attr-defined]  # mypy finds the run.py of another benchmark


def compare(arguments: argparse.Namespace, conveyor: Conveyor, groups: int) -> str:
    duckdb, folder = [arguments.python or peers(), ENGINES / "duckdb_groups.py"], target_dir() / "compare"
    orders = folder / f"orders-{arguments.bytes}-{groups}.{arguments.format}"
    if not orders.exists():
        say(f"making {orders}")
        folder.mkdir(parents=True, exist_ok=True)
        subprocess.run([*duckdb, "make", orders, str(arguments.bytes), str(groups)], check=True)
    engines = {
        "duckdb": lambda: measure_peer("duckdb", [*duckdb, "group", orders, arguments.key, fresh("duckdb/rows")]),
        "conveyor": lambda: conveyor.run("groups", folder, "conveyor", form=arguments.format, interval=arguments.interval,
                                         orders=orders, key=arguments.key),
    }
    measured = in_turn(f"{arguments.format} by {arguments.key}", arguments.pairs, engines)
    prints = {engine: subprocess.check_output([*duckdb, "fingerprint", folder / "out" / engine / "rows", arguments.key], text=True)
              for engine in engines}
    if len(set(prints.values())) != 1:
        raise SystemExit(f"{groups:,} groups: the outputs differ (groups, rows, hash): {prints}")
    found, rows, _ = map(int, prints["duckdb"].split())
    return f"{orders.stat().st_size:,} bytes, {rows:,} rows, {found:,} groups\n\n{measured}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bytes", type=int, default=1_000_000_000)
    parser.add_argument("--groups", type=int, nargs="+", default=[1_000, 10_000_000])
    parser.add_argument("--format", choices=["ndjson", "csv", "parquet"], default="csv", help="of the input")
    parser.add_argument("--key", choices=["number", "name"], default="number", help="an integer or a text")
    parser.add_argument("--interval", default="1s", help="between checkpoints")
    parser.add_argument("--pairs", type=int, default=5, help="runs of each engine that count")
    parser.add_argument("--program", type=pathlib.Path, help="the conveyorctl to measure; by default a release build of this tree")
    parser.add_argument("--python", type=pathlib.Path, help="a Python that has DuckDB; by default one is installed")
    arguments = parser.parse_args()
    conveyor = Conveyor(arguments.program)
    print(machine() + "\n")
    for groups in arguments.groups:
        print(compare(arguments, conveyor, groups) + "\n", flush=True)


if __name__ == "__main__":
    main()
