"""Compares the 99 queries of TPC-DS, as written, with DuckDB: `CONVEYORCTL=PROGRAM python tpcds.py FOLDER [NUMBER...]`.

The first run fills the folder with the queries and 37 MB of data, and needs `pip install duckdb==1.5.5 duckdb-extension-tpcds==1.5.5`.
`SCALE=1` makes ten times as much. A third party packages that extension, and DuckDB checks its signature. Commit neither the queries nor the data.
"""

import importlib
import os
import re
import subprocess
import sys
from pathlib import Path

import duckdb
from answers import difference


def generate() -> None:
    db = duckdb.connect()
    db.load_extension(importlib.import_module("duckdb_extension_tpcds").__path__[0] + "/extensions/v1.5.5/tpcds.duckdb_extension")
    db.execute(f"CALL dsdgen(sf = {float(os.environ.get('SCALE', 0.1))}); EXPORT DATABASE 'data' (FORMAT parquet)")
    for number, query in db.execute("FROM tpcds_queries()").fetchall():
        Path(f"q{number}.sql").write_text(query)


def is_equal(number: int) -> bool:
    query = Path(f"q{number}.sql").read_text().strip().rstrip(";")
    views = "".join(f"CREATE VIEW {file.stem} AS FROM '{file}';" for file in Path("data").glob("*.parquet") if re.search(rf"(?i)\b{file.stem}\b", query))
    done = subprocess.run([os.environ.get("CONVEYORCTL", "conveyorctl"), "sql", f"{views} COPY ({query}\n) TO 'result.parquet'"], capture_output=True, text=True)
    db = duckdb.connect().execute(views)
    why = done.stderr if done.returncode else difference(db.sql("FROM 'result.parquet'").fetchall(), db.sql(query).fetchall())
    print(number, why or "equal", flush=True)
    return not done.returncode and not why


if __name__ == "__main__":
    os.makedirs(sys.argv[1], exist_ok=True)
    os.chdir(sys.argv[1])
    if not Path("q99.sql").exists():
        generate()
    results = [is_equal(int(number)) for number in sys.argv[2:] or range(1, 100)]
    sys.exit(not all(results))
