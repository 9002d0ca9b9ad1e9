"""Checks that each query which a released program answers rightly keeps its answer: `python released_sql.py RELEASED PROGRAM FOLDER [SEEDS]`.

Each seed has ten generated queries, which run as the `sql` step of a manifest in each of two dialects. An answer is right if it is DuckDB's.
The examples of the function reference run too, and there every answer of the released program counts as right.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import duckdb
from answers import difference
from queries import Queries
from sql_tables import NUMBER_TABLES, TIME_TABLES, seeded_queries, varied_tables

EXAMPLES = Path(__file__).resolve().parents[1] / "src/reference/functions.txt"
# The dialects, each with a kind of job, so that both ways to plan a query are compared.
LATER_RUNS = {"datafusion": "incremental", "duckdb": "rebuild"}


def answer(program: str, dialect: str, zone: str, sql: str) -> list[Any] | None:
    """None if the program refuses the query, or fails a row."""
    names = [name for name in NUMBER_TABLES + TIME_TABLES if re.search(rf"\b{name} [xyz]\b", sql)]
    sources = [{"name": name, "file": {"path": f"{name}.table.parquet"}} for name in names]
    spec: dict[str, Any] = {"mode": "job", "sources": sources, "steps": [{"sql": sql}], "dlq": {"maxRatio": 0}}
    spec["sink"] = {"name": "out", "file": {"path": "out/rows.parquet"}}
    spec |= {"laterRuns": LATER_RUNS[dialect], "dialect": dialect, "timeZone": zone}
    Path("p.yaml").write_text(json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "query"}, "spec": spec}))
    shutil.rmtree("out", ignore_errors=True)
    done = subprocess.run([program, "run", "p.yaml", "--data-dir", "out/data"], capture_output=True, timeout=600)
    if done.returncode:
        return None
    return duckdb.sql("FROM 'out/rows.parquet'").fetchall() if Path("out/rows.parquet").exists() else []


def queries(seeds: int) -> Iterator[tuple[str, str, list[Any] | None]]:
    """The zone, the query, and DuckDB's rows. The tables of a query exist until the next one is taken."""
    for seed in range(seeds):
        db, dice = duckdb.connect(), Queries(seed, list("aaabbc"))
        zone = varied_tables(db, dice).zone
        db.execute("".join(f"COPY {name} TO '{name}.table.parquet';" for name in NUMBER_TABLES + TIME_TABLES))
        for sql, _ in seeded_queries(dice, 10):
            yield zone, sql, db.sql(sql).fetchall()
    examples = [line.split(" | ", 2)[2] for line in EXAMPLES.read_text().splitlines() if line.count(" | ") >= 2]
    for example in examples:
        yield "UTC", f"SELECT {example} AS answer FROM b x", None


def main(released: str, program: str, seeds: int) -> bool:
    counts: Counter[str] = Counter()
    for zone, sql, expected in queries(seeds):
        for dialect in LATER_RUNS:
            kind = f"{'examples' if expected is None else 'queries'} in the dialect {dialect}"
            before = answer(released, dialect, zone, sql)
            if before is None or expected is not None and difference(before, expected):
                counts[f"{kind} were refused or wrong"] += 1
                continue
            now = answer(program, dialect, zone, sql)
            why = "refused" if now is None else difference(now, before)
            counts[f"{kind} {'have changed' if why else 'keep their answer'}"] += 1
            if why:
                print(f"{dialect}, {zone}: {why}: {sql}", flush=True)
    print("\n".join(f"{count} {what}" for what, count in sorted(counts.items())))
    return not any("changed" in what for what in counts)


if __name__ == "__main__":
    programs = [os.path.abspath(path) for path in sys.argv[1:3]]
    os.makedirs(sys.argv[3], exist_ok=True)
    os.chdir(sys.argv[3])
    sys.exit(not main(programs[0], programs[1], int(sys.argv[4]) if sys.argv[4:] else 50))
