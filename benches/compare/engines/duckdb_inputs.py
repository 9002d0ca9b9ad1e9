"""Makes an input from the events.ndjson beside it: `duckdb_inputs.py FILE`. The file's name selects its form."""

import pathlib
import sys

import duckdb

WIDE_COLUMNS, WIDE_LINE_BYTES = 100, 437

path = pathlib.Path(sys.argv[1])
events, draft = path.with_name("events.ndjson"), path.with_name("draft-" + path.name)
if path.name == "wide.csv":
    # Random integers of up to one to six digits, in a file as large as the events.
    columns = ", ".join(f"hash(n * {WIDE_COLUMNS} + {c}) % {10 ** (1 + c % 6)} AS c{c}" for c in range(WIDE_COLUMNS))
    query = f"SELECT {columns} FROM range({1 + events.stat().st_size // WIDE_LINE_BYTES}) t(n)"
else:
    query = f"""FROM read_json('{events}', columns = {{id: 'BIGINT', ts: 'VARCHAR', user_id: 'BIGINT', event: 'VARCHAR',
                amount: 'DOUBLE', country: 'VARCHAR', url: 'VARCHAR', note: 'VARCHAR'}})"""
to = {".gz": "FORMAT json, COMPRESSION gzip", ".csv": "FORMAT csv", ".parquet": "FORMAT parquet, COMPRESSION zstd"}
duckdb.execute(f"COPY ({query}) TO '{draft}' ({to[path.suffix]})")
draft.rename(path)
