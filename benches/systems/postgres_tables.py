#!/usr/bin/env python3
"""How the time and memory of the PostgreSQL source with `tables: [public.*]` grow with the number of tables."""

import argparse
import json
import os
import subprocess
import tempfile
from pathlib import Path

from postgres import COLUMNS, ROWS, server

# isort: split
import harness  # `postgres` has put its folder on the path.


def for_each(url: str, tables: int, statement: str) -> None:
    script = "".join(statement.replace("{table}", f"t{n}") + ";\n" for n in range(tables))
    subprocess.run(["psql", "-Xq", "-vON_ERROR_STOP=1", url], input="SET synchronous_commit = off;" + script + "CHECKPOINT", text=True, check=True)


def measure(conveyorctl: Path, folder: Path, url: str, tables: int, rows: int) -> list[list[str]]:
    """Runs one job for the snapshot, and one for an update of every row."""
    source = {"url": url, "password": {"secret": {"env": "PGPASSWORD"}}, "tables": ["public.*"]}
    sink = {"path": f"{folder}/out/", "format": "ndjson"}
    spec = {"edition": 2, "mode": "job", "source": {"name": "in", "postgres": source}, "sink": {"name": "out", "file": sink}}
    manifest = folder / "bench.yaml"
    manifest.write_text(json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "bench"}, "spec": spec}))
    create = f"CREATE TABLE {{table}} ({COLUMNS}, PRIMARY KEY (id)); INSERT INTO {{table}} {ROWS.format(rows)}"
    lines = []
    for phase, statement, expected in [("snapshot", create, 1 + rows), ("changes", "UPDATE {table} SET paid = NOT paid", 1 + 2 * rows)]:
        for_each(url, tables, statement)
        sample = harness.measure([conveyorctl, "run", manifest, "--data-dir", folder / "conveyor"])
        written = sum(file.read_bytes().count(b"\n") for file in (folder / "out").glob("*.ndjson"))
        if written != tables * expected:
            raise SystemExit(f"{written} rows were written instead of {tables * expected}")
        lines.append([f"{tables:,}", phase, f"{sample['wall']:.1f}", f"{sample['cpu']:.1f}", f"{sample['rss']:.0f}"])
    return lines


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--conveyorctl", type=Path, required=True)
    parser.add_argument("--tables", type=int, nargs="+", default=[100, 1000])
    parser.add_argument("--rows", type=int, default=20, help="of each table")
    args = parser.parse_args()
    os.environ["PGPASSWORD"] = "conveyor"
    lines = []
    for tables in args.tables:
        with tempfile.TemporaryDirectory() as folder, server(Path(folder)) as url:
            lines += measure(args.conveyorctl.resolve(), Path(folder), url, tables, args.rows)
    print(f"{args.rows} rows in each table; {harness.machine()}\n")
    print(harness.table(["tables", "phase", "s", "CPU, s", "MiB"], lines))


if __name__ == "__main__":
    main()
