"""A workload by DataFusion: `datafusion_engine.py WORK FORMAT INPUT USERS OUTPUT`."""

import sys

import datafusion
import pyarrow as pa

work, form, events, users, out = sys.argv[1:]
context = datafusion.SessionContext()
schema = pa.schema([("id", pa.int64()), ("ts", pa.string()), ("user_id", pa.int64()), ("event", pa.string()),
                    ("amount", pa.float64()), ("country", pa.string()), ("url", pa.string()), ("note", pa.string())])
if events.endswith(".parquet"):
    context.register_parquet("e", events)
elif events.endswith(".csv"):
    context.register_csv("e", events, schema=None if work == "wide" else schema)
elif events.endswith(".gz"):
    context.register_json("e", events, schema=schema, file_extension=".gz", file_compression_type="gzip")
else:
    context.register_json("e", events, schema=schema, file_extension=".ndjson")
if work == "W2":
    context.register_csv("u", users)
computed = "e.*, e.amount * CAST(0.92 AS DOUBLE) AS amount_eur, e.event || '-' || e.country AS tag"
query = {
    "W1": f"SELECT {computed} FROM e WHERE e.amount >= 500",
    "W2": f"SELECT {computed}, u.name, u.plan, u.city FROM e LEFT JOIN u ON e.user_id = u.user_id WHERE e.amount >= 500",
    "wide": "SELECT *, c0 + c1 AS total, c3 * 2 AS twice FROM e WHERE c2 >= 500",
    "narrow": "SELECT id, amount, country FROM e WHERE amount >= 990",
}[work]
kind = {"ndjson": "JSON", "csv": "CSV", "parquet": "PARQUET OPTIONS ('format.compression' 'zstd(3)')"}[form]
context.sql(f"COPY ({query}) TO '{out}/all.{form}' STORED AS {kind}").collect()
