#!/usr/bin/env python3
"""Loads one Arrow file into equal ClickHouse tables with Conveyor and with clickhouse-connect, in turn.

    python3 benches/systems/clickhouse_inserts.py CONVEYORCTL [--rows 20000000] [--rounds 3]

Conveyor's time includes its start, and Python's does not. Needs `clickhouse-connect` and `pyarrow`.
"""

import argparse
import contextlib
import importlib
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import clickhouse_connect
import pyarrow

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/scenarios"))
rigs: Any = importlib.import_module("rigs")

# The columns, and the sorting key.
WORKLOADS = {
    "events": (
        "number AS id, toDateTime64(1767225600 + number / 50, 6, 'UTC') AS at, cityHash64(id) % 1000000 AS user, "
        "'/products/' || toString(cityHash64(id, 1) % 5000) AS path, hex(cityHash64(user)) AS session, user / 7 AS amount",
        "(path, at)",
    ),
    "unsorted numbers": ("number AS id, cityHash64(id) AS a, toInt32(a % 1000) AS b, a / 3 AS c", "tuple()"),
}


def measure(port: int, folder: Path, query: str, key: str, rounds: int) -> list[float]:
    client, file = clickhouse_connect.get_client(host="127.0.0.1", port=port), folder / "rows.arrow"
    table = client.query_arrow(query, use_strings=True)
    with pyarrow.ipc.new_file(file, table.schema) as writer:
        writer.write_table(table)
    times, sums = [], set()
    for turn in range(2 * rounds):
        client.command(f"CREATE TABLE t ENGINE = MergeTree ORDER BY {key} SETTINGS non_replicated_deduplication_window = 10000 EMPTY AS {query}")
        job, began = rigs.Pipeline(folder / str(turn)), time.monotonic()
        if turn % 2:
            job.define({"file": {"path": str(file)}}, {"clickhouse": {"url": f"http://127.0.0.1:{port}", "table": "t"}}, edition=2).run()
        else:
            client.insert_arrow("t", pyarrow.ipc.open_file(pyarrow.memory_map(str(file))).read_all())
        times.append(time.monotonic() - began)
        sums.add(client.command("SELECT sum(cityHash64(*)) FROM t"))
        client.command("DROP TABLE IF EXISTS t, conveyor_ledger SYNC")
    assert len(sums) == 1, "the tables differ"
    return [statistics.median(times[side::2]) for side in (0, 1)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("conveyorctl", type=Path)
    parser.add_argument("--rows", type=int, default=20_000_000)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    rigs.PROGRAM = options.conveyorctl.absolute()
    print("| data | rows | clickhouse-connect, s | Conveyor, s | ratio of times |\n|---|---|---|---|---|")
    with contextlib.closing(rigs.Server("clickhouse")) as server:
        for name, (columns, key) in WORKLOADS.items():
            with tempfile.TemporaryDirectory() as folder:
                theirs, ours = measure(server.port, Path(folder), f"SELECT {columns} FROM numbers({options.rows})", key, options.rounds)
            print(f"| {name} | {options.rows:,} | {theirs:.1f} | {ours:.1f} | {ours / theirs:.2f} |", flush=True)


if __name__ == "__main__":
    main()
