#!/usr/bin/env python3
"""The first load of a result over PostgreSQL against the same query as a rebuild, and the delay of a result under pgbench. Needs psycopg."""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

import psycopg
from postgres import server

# isort: split
import harness  # `postgres` has put its folder on the path.

TABLES = """CREATE TABLE shops AS SELECT id, id % 100 AS region FROM generate_series(0, 9999) id;
    CREATE TABLE orders AS SELECT id, id % 10000 AS shop, (random() * 5e8)::int AS amount FROM generate_series(1, {}) id;
    ALTER TABLE shops ADD PRIMARY KEY (id); ALTER TABLE orders ADD PRIMARY KEY (id)"""
QUERIES = {
    "sums by shop": "SELECT shop AS k, count(*) AS n, sum(amount) AS total FROM orders GROUP BY shop",
    "a join, a sum and a maximum, top 10": """SELECT region AS k, sum(amount) AS total, max(amount) AS most FROM orders JOIN shops ON shop = shops.id
        GROUP BY region ORDER BY most DESC, k LIMIT 10""",
}
# A rebuild reads only the columns that the queries use.
READ = {"orders": "shop, amount", "shops": "id, region"}
BALANCES = """SELECT bid AS k, bbalance, filler, total FROM pgbench_branches
    JOIN (SELECT bid, sum(abalance) AS total FROM pgbench_accounts GROUP BY bid) accounts USING (bid)"""


class Bench:
    def __init__(self, conveyorctl: Path, folder: Path, url: str) -> None:
        self.conveyorctl, self.folder, self.url = conveyorctl, folder, url
        self.database = psycopg.connect(url, autocommit=True)

    def postgres(self, **settings: Any) -> dict[str, Any]:
        return {"postgres": {"url": self.url, "password": {"secret": {"env": "PGPASSWORD"}}, **settings}}

    def command(self, query: str, **spec: Any) -> list[Any]:
        """Starts from nothing. By default the query is a result."""
        shutil.rmtree(self.folder / "run", ignore_errors=True)
        self.database.execute("DROP TABLE IF EXISTS result, conveyor_ledger; SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
        spec = {"edition": 2, "sources": [{"name": "in", **self.postgres()}], "steps": [{"sql": query}],
                "sink": self.postgres(table="result", mode="changes", key=["k"]), **spec}
        manifest = self.folder / "bench.yaml"
        manifest.write_text(json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "bench"}, "spec": spec}))
        return [self.conveyorctl, "run", "-q", manifest, "--data-dir", self.folder / "run"]

    def first_load(self, query: str, pairs: int) -> list[str]:
        sources = [{"name": table, **self.postgres(query=f"SELECT {columns} FROM {table}")} for table, columns in READ.items() if table in query]
        sides: list[dict[str, Any]] = [{}, {"laterRuns": "rebuild", "sources": sources, "sink": self.postgres(table="result")}]
        expected, samples = sorted(self.database.execute(query)), []
        for spec in sides * pairs:
            samples.append(harness.measure(self.command(query, mode="job", **spec)))
            if sorted(self.database.execute("TABLE result")) != expected:
                raise SystemExit("the result differs from PostgreSQL's")
        result, rebuild = samples[::2], samples[1::2]
        ratios = [f"{harness.ratio(result, rebuild, key):.2f}" for key in ("cpu", "wall")]
        return [harness.span(result, "cpu", 1), harness.span(rebuild, "cpu", 1), *ratios, harness.span(result, "rss", 0)]

    def delay(self, number: int) -> float:
        """The milliseconds from the commit of a change until the result has it."""
        time.sleep(number * 0.037 % 0.2)
        self.database.execute(f"UPDATE pgbench_branches SET filler = '{number}' WHERE bid = 1")
        start = time.monotonic()
        while not self.database.execute(f"SELECT 1 FROM result WHERE rtrim(filler) = '{number}'").fetchall():
            if time.monotonic() > start + 60:
                raise SystemExit("the result does not follow")
            time.sleep(0.003)
        return (time.monotonic() - start) * 1000

    def delays(self, interval: str, rate: int) -> list[str]:
        pgbench = Path(self.database.execute("SELECT setting FROM pg_config WHERE name = 'BINDIR'").fetchall()[0][0]) / "pgbench"
        subprocess.run([pgbench, "-iqs10", self.url], check=True, capture_output=True)
        command = self.command(BALANCES, checkpoint={"interval": interval})
        harness.measure([*command, "--drain-when-idle", "1s"])
        processes = [subprocess.Popen(words, stdout=subprocess.DEVNULL) for words in (command, [str(pgbench), "-nc4", "-T3600", f"-R{rate}", self.url])]
        try:
            samples = [self.delay(number) for number in range(110)][10:]
        finally:
            for process in processes:
                process.terminate()
                process.wait()
        return [interval, *(f"{value:.0f}" for value in (statistics.median(samples), statistics.quantiles(samples, n=20)[-1], max(samples)))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--conveyorctl", type=Path, required=True)
    parser.add_argument("--rows", type=int, default=10_000_000)
    parser.add_argument("--pairs", type=int, default=3)
    parser.add_argument("--rate", type=int, default=500, help="pgbench's transactions per second")
    args = parser.parse_args()
    os.environ["PGPASSWORD"] = "conveyor"
    with tempfile.TemporaryDirectory() as folder, server(Path(folder)) as url:
        bench = Bench(args.conveyorctl.resolve(), Path(folder), url)
        bench.database.execute(TABLES.format(args.rows))
        loads = [[name, *bench.first_load(query, args.pairs)] for name, query in QUERIES.items()]
        print(harness.machine(), harness.table(["first load", "CPU s", "as a rebuild", "CPU ratio", "wall ratio", "MiB"], loads), "", sep="\n\n")
        delays = [bench.delays(interval, args.rate) for interval in ("50ms", "200ms")]
        print(harness.table(["checkpoint interval", "median delay, ms", "95th percentile", "most"], delays))


if __name__ == "__main__":
    main()
