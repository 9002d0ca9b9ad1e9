#!/usr/bin/env python3
"""The PostgreSQL sink against `\\copy` of the same file, and the source of changes against `pg_recvlogical`, on a server of its own."""

import argparse
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# In place of this folder, whose scripts would hide standard modules of the same name.
sys.path[0] = str(ROOT / "benches" / "compare")
import harness  # noqa: E402

Sample = dict[str, float]

COLUMNS = "id bigint, customer bigint, amount double precision, paid boolean, at timestamptz, note text"
SCHEMA = {"id": "int64", "customer": "int64", "amount": "float64", "paid": "bool", "at": "timestamp", "note": "string"}
ROWS = "SELECT n, n % 9973, n % 100000 / 100.0::float8, n % 2 = 0, to_timestamp(1700000000 + n), md5(n::text) FROM generate_series(1, {}) n"
# Name, what follows the table's columns, and the sink's mode.
SINKS = [
    ("append, no constraint", "", "append"),
    ("upsert by primary key", ", PRIMARY KEY (id)", "upsert"),
    ("append, primary key", ", PRIMARY KEY (id)", "append"),
    ("append, primary key and check", ", PRIMARY KEY (id), CHECK (id > 0)", "append"),
]


@contextlib.contextmanager
def server(folder: Path) -> Iterator[str]:
    """Runs PostgreSQL with durable commits, and gives its URL."""
    services, port = ROOT / "tests" / "services", str(harness.free_port())
    subprocess.run([services, "install", "postgres"], check=True)
    command = [str(services), "run", "postgres", str(folder), port, "fsync=on", "max_wal_size=8GB", "autovacuum=off"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            subprocess.run([services, "ready", "postgres", port], check=True)
            yield f"postgres://postgres@127.0.0.1:{port}/postgres"
        finally:
            process.send_signal(signal.SIGINT)


class Bench:
    """Each method measures PostgreSQL's own tool and then Conveyor, once."""

    def __init__(self, conveyorctl: Path, folder: Path, url: str, rows: int) -> None:
        self.conveyorctl, self.folder, self.url, self.rows = conveyorctl, folder, url, rows
        self.access = {"url": url, "password": {"secret": {"env": "PGPASSWORD"}}}
        self.file = folder / "rows.csv"
        self.sql(f"\\copy (SELECT * FROM ({ROWS.format(rows)}) r ({', '.join(SCHEMA)})) TO '{self.file}' CSV HEADER")

    def sql(self, statement: str) -> str:
        return subprocess.run(["psql", "-XAtq", self.url, "-c", statement], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    def new_table(self, constraints: str) -> None:
        self.sql(f"SET client_min_messages = error; DROP TABLE IF EXISTS t, conveyor_ledger; CREATE TABLE t ({COLUMNS}{constraints}); CHECKPOINT")

    def job(self, source: dict[str, object], sink: dict[str, object]) -> Sample:
        manifest, data = self.folder / "bench.yaml", self.folder / "conveyor"
        spec = {"edition": 2, "mode": "job", "source": {"name": "in", **source}, "sink": {"name": "out", **sink}}
        manifest.write_text(json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "bench"}, "spec": spec}))
        shutil.rmtree(data, ignore_errors=True)
        return harness.measure([self.conveyorctl, "run", manifest, "--data-dir", data])

    def expect_all(self, rows: int) -> None:
        if rows != self.rows:
            raise SystemExit(f"{rows} of {self.rows} rows have arrived")

    def sink(self, constraints: str, mode: str) -> tuple[Sample, Sample]:
        self.new_table(constraints)
        base = harness.measure(["psql", "-X", self.url, "-c", f"\\copy t FROM '{self.file}' CSV HEADER"])
        self.new_table(constraints)
        ours = self.job({"file": {"path": str(self.file)}, "schema": SCHEMA}, {"postgres": {**self.access, "table": "t", "mode": mode}})
        self.expect_all(int(self.sql("SELECT count(*) FROM t")))
        return base, ours

    def replication(self) -> tuple[Sample, Sample]:
        """Both read one transaction from a slot of their own into a file: the tool its raw messages, Conveyor CSV."""
        self.new_table(", PRIMARY KEY (id)")
        self.sql("CREATE PUBLICATION bench FOR TABLE t")
        self.sql("SELECT pg_create_logical_replication_slot(name, 'pgoutput') FROM unnest('{base,ours}'::name[]) name")
        self.sql(f"INSERT INTO t {ROWS.format(self.rows)}")
        with tempfile.TemporaryDirectory(dir=self.folder) as out:
            options = ["-o", "proto_version=1", "-o", "publication_names=bench", "-E", self.sql("SELECT pg_current_wal_lsn()")]
            base = harness.measure(["pg_recvlogical", "-d", self.url, "-S", "base", "--start", "--no-loop", *options, "-f", f"{out}/raw"])
            source = {**self.access, "tables": ["t"], "snapshot": False, "slot": "ours", "publication": "bench"}
            ours = self.job({"postgres": source}, {"file": {"path": f"{out}/changes.csv"}})
            with open(f"{out}/changes.csv", "rb") as lines:
                self.expect_all(sum(1 for _ in lines) - 1)
        self.sql("DROP PUBLICATION bench; SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
        return base, ours


def line(name: str, tool: str, pairs: list[tuple[Sample, Sample]]) -> list[str]:
    base, ours = zip(*pairs)
    ratio = f"{harness.ratio(ours, base, 'wall'):.2f}"
    return [name, tool, harness.span(base, "wall"), harness.span(ours, "wall"), ratio, harness.span(ours, "cpu"), harness.span(ours, "rss", 0)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--conveyorctl", type=Path, required=True, help="a release build")
    parser.add_argument("--rows", type=int, default=2_000_000)
    parser.add_argument("--runs", type=int, default=3)
    args = parser.parse_args()
    if not (shutil.which("psql") and shutil.which("pg_recvlogical")):
        raise SystemExit("psql and pg_recvlogical must be on the PATH")
    os.environ["PGPASSWORD"] = "conveyor"
    with tempfile.TemporaryDirectory() as folder, server(Path(folder)) as url:
        bench, runs = Bench(args.conveyorctl.resolve(), Path(folder), url, args.rows), range(args.runs)
        lines = [line(name, "`\\copy`", [bench.sink(constraints, mode) for _ in runs]) for name, constraints, mode in SINKS]
        lines.append(line("changes", "`pg_recvlogical`", [bench.replication() for _ in runs]))
        print(f"{args.rows:,} rows, {args.runs} runs, PostgreSQL {bench.sql('SHOW server_version')}; {harness.machine()}\n")
    print(harness.table(["case", "tool", "tool, s", "Conveyor, s", "ratio", "Conveyor's CPU, s", "Conveyor's MiB"], lines))


if __name__ == "__main__":
    main()
