"""Spark filters, sorts and joins the Parquet that Conveyor writes: `spark.py CONVEYORCTL`. Needs pyspark and Java."""

import json
import pathlib
import subprocess
import sys
import tempfile

from pyspark.sql import SparkSession

MANIFEST = """apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: spark}
spec:
  mode: job
  source: {file: {path: in.ndjson}, schema: {price: 'decimal(6, 2)', local: timestamp_local}}
  sink: {file: {path: out/, format: parquet, partitionBy: [shop]}}
"""
SHARED = {"price": 17.69, "at": "2025-01-02T10:00:00.5Z", "local": "2025-01-02T10:00:00", "day": "2025-01-02", "tags": ["a"], "inside": {"b": "c"}}
SHOPS = [(1, "Zürich, a name of some length", "N/A"), (2, "Oslo", "x"), (3, "Bern", "AT&T")]
QUERY = """SELECT concat_ws('|', a.id, a.shop, a.price, a.at, a.local, a.day, a.tags[0], a.inside.b)
FROM written a JOIN written b USING (city) WHERE city <> 'Oslo' AND a.price = 17.69 ORDER BY city"""
WANTED = [f"{head}|17.69|2025-01-02 10:00:00.5|2025-01-02 10:00:00|2025-01-02|a|c" for head in ("3|AT&T", "1|N/A")]


def main(conveyorctl: pathlib.Path, folder: pathlib.Path) -> None:
    lines = [json.dumps({"id": number, "city": city, "shop": shop, **SHARED}) + "\n" for number, city, shop in SHOPS]
    (folder / "in.ndjson").write_text("".join(lines))
    (folder / "spark.yaml").write_text(MANIFEST)
    subprocess.run([conveyorctl, "run", "-q", "spark.yaml"], cwd=folder, check=True)
    settings = {"ui.enabled": "false", "driver.host": "127.0.0.1", "sql.session.timeZone": "UTC", "sql.warehouse.dir": str(folder / "tables")}
    spark = SparkSession.builder.master("local[1]").config(map={f"spark.{name}": value for name, value in settings.items()}).getOrCreate()
    spark.read.parquet(str(folder / "out")).createTempView("written")
    found = [row[0] for row in spark.sql(QUERY).collect()]
    if found != WANTED:
        sys.exit(f"Spark {spark.version} reads {found}")
    print(f"Spark {spark.version} reads the right rows")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(pathlib.Path(sys.argv[1]).resolve(), pathlib.Path(temporary))
