"""A workload by Polars' streaming engine: `polars_engine.py WORK FORMAT INPUT USERS OUTPUT`."""

import sys

import polars as pl

work, form, events, users, out = sys.argv[1:]
schema = {"id": pl.Int64, "ts": pl.String, "user_id": pl.Int64, "event": pl.String, "amount": pl.Float64,
          "country": pl.String, "url": pl.String, "note": pl.String}
if events.endswith(".parquet"):
    rows = pl.scan_parquet(events)
elif events.endswith(".csv"):
    rows = pl.scan_csv(events, schema=None if work == "wide" else schema)
else:
    rows = pl.scan_ndjson(events, schema=schema)
if work == "wide":
    rows = rows.filter(pl.col("c2") >= 500).with_columns(total=pl.col("c0") + pl.col("c1"), twice=pl.col("c3") * 2)
elif work == "narrow":
    rows = rows.filter(pl.col("amount") >= 990).select("id", "amount", "country")
else:
    rows = rows.filter(pl.col("amount") >= 500).with_columns(
        amount_eur=pl.col("amount") * 0.92, tag=pl.col("event") + "-" + pl.col("country"))
if work == "W2":
    rows = rows.join(pl.scan_csv(users), on="user_id", how="left", maintain_order="none")
# Parquet is compressed with zstd by default.
sink = {"ndjson": rows.sink_ndjson, "csv": rows.sink_csv, "parquet": rows.sink_parquet}[form]
sink(f"{out}/all.{form}", maintain_order=False, engine="streaming")
