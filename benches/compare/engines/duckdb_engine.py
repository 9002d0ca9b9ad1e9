"""A workload by DuckDB: `duckdb_engine.py WORK FORMAT INPUT USERS OUTPUT`."""

import sys

import duckdb

work, form, events, users, out = sys.argv[1:]
columns = ("{id: 'BIGINT', ts: 'VARCHAR', user_id: 'BIGINT', event: 'VARCHAR', amount: 'DOUBLE', country: 'VARCHAR', "
           "url: 'VARCHAR', note: 'VARCHAR'}")
if work == "wide" or events.endswith(".parquet"):
    table = f"'{events}' e"
elif events.endswith(".csv"):
    table = f"read_csv('{events}', header = true, columns = {columns}) e"
else:
    table = f"read_json('{events}', format = 'newline_delimited', columns = {columns}) e"
computed = "e.*, e.amount * 0.92::DOUBLE AS amount_eur, e.event || '-' || e.country AS tag"
query = {
    "W1": f"SELECT {computed} FROM {table} WHERE e.amount >= 500",
    "W2": f"""SELECT {computed}, u.name, u.plan, u.city FROM {table}
              LEFT JOIN read_csv('{users}', header = true) u USING (user_id) WHERE e.amount >= 500""",
    "wide": f"SELECT *, c0 + c1 AS total, c3 * 2 AS twice FROM {table} WHERE c2 >= 500",
    "narrow": f"SELECT id, amount, country FROM {table} WHERE amount >= 990",
}[work]
to = {"ndjson": "FORMAT json", "csv": "FORMAT csv", "parquet": "FORMAT parquet, COMPRESSION zstd"}[form]
con = duckdb.connect()
con.execute("SET preserve_insertion_order = false")
con.execute(f"COPY ({query}) TO '{out}/all.{form}' ({to})")
