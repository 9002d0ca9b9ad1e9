"""Row count and an order-independent hash of all columns: `fingerprint.py WORK FORMAT FOLDER`."""

import sys

import duckdb

work, form, folder = sys.argv[1:]
types = {"id": "BIGINT", "ts": "VARCHAR", "user_id": "BIGINT", "event": "VARCHAR", "amount": "DOUBLE",
         "country": "VARCHAR", "url": "VARCHAR", "note": "VARCHAR", "amount_eur": "DOUBLE", "tag": "VARCHAR"}
if work == "W2":
    types |= {"name": "VARCHAR", "plan": "VARCHAR", "city": "VARCHAR"}
elif work == "wide":
    types = dict.fromkeys([*(f"c{n}" for n in range(100)), "total", "twice"], "BIGINT")
elif work == "narrow":
    types = {name: types[name] for name in ("id", "amount", "country")}
columns = ", ".join(f"{name}: '{kind}'" for name, kind in types.items())
table = {"ndjson": f"read_json('{folder}/*.ndjson', format = 'newline_delimited', columns = {{{columns}}})",
         "csv": f"read_csv('{folder}/*.csv', header = true, columns = {{{columns}}})",
         "parquet": f"read_parquet('{folder}/*.parquet')"}[form]
row = ", ".join(f"{name}::{kind}" for name, kind in types.items())
con = duckdb.connect()
print(con.execute(f"SELECT count(*), sum(hash({row})::HUGEINT) FROM {table}").fetchone())
