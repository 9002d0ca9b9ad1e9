"""DuckDB's part of analytics.py: `run SQL FORMAT PARTITION FOLDER INPUT...` or `compare FORMAT FOLDER FOLDER`."""

import pathlib
import sys
from collections.abc import Callable

import duckdb

con = duckdb.connect()
con.execute("SET preserve_insertion_order = false; SET enable_progress_bar = false")


def run(sql: str, form: str, partition: str, folder: str, *inputs: str) -> None:
    lines = "read_csv('{}', header = false, delim = '\t', quote = '', auto_detect = false, columns = {{line: 'VARCHAR'}})"
    tables = [f"{path.stem} AS (FROM {lines.format(path) if path.suffix == '.log' else repr(str(path))})" for path in map(pathlib.Path, inputs)]
    options = {"ndjson": "FORMAT json", "parquet": "FORMAT parquet, COMPRESSION zstd"}[form]
    target = f"'{folder}' ({options}, PARTITION_BY {partition})" if partition else f"'{folder}/all.{form}' ({options})"
    con.execute(f"COPY (WITH {', '.join(tables)} {sql}) TO {target}")


def compare(form: str, *folders: str) -> None:
    """Fails unless both have the same rows, in the types of the first. Averages may differ in their last digits."""
    tables = [f"'{folder}/**/*.{form}'" for folder in folders]
    columns = ", ".join(f'round("{name}"::DOUBLE, 6)' if kind == "DOUBLE" else f'"{name}"::{kind}'
                        for name, kind, *_ in con.execute(f"DESCRIBE FROM {tables[0]}").fetchall())
    first, second = (con.execute(f"SELECT count(*), sum(hash({columns})::HUGEINT) FROM {table}").fetchone() for table in tables)
    if first != second:
        raise SystemExit(f"the outputs differ (rows, hash): {first} and {second}")


commands: dict[str, Callable[..., None]] = {"run": run, "compare": compare}
commands[sys.argv[1]](*sys.argv[2:])
