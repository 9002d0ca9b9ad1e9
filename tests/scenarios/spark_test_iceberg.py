"""Spark and Conveyor read and change the same Iceberg tables. Run by hand, with `pyspark==4.1.*` and Maven: `pytest spark_test_iceberg.py`."""

import datetime as dt
import os
import random
import subprocess
import time
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from pyspark.sql import SparkSession
from pyspark.sql.functions import col, lit
from rigs import SEED, Pipeline
from test_iceberg import PARQUET, VALUES, add, by_number

RUNTIME = "org.apache.iceberg:iceberg-spark-runtime-4.1_2.13:1.12.0"


@pytest.fixture(scope="module")
def spark(server, tmp_path_factory):
    jars = tmp_path_factory.mktemp("jars")
    subprocess.check_call(["mvn", "-q", "-B", "dependency:copy", f"-Dartifact={RUNTIME}", f"-DoutputDirectory={jars}"], cwd=jars)
    os.environ |= {"SPARK_LOCAL_IP": "127.0.0.1", "TZ": "UTC"}
    time.tzset()
    settings = {
        "spark.driver.extraClassPath": f"{jars}/*",
        "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
        "spark.ui.enabled": "false",
        "spark.sql.warehouse.dir": str(jars),
        "spark.sql.shuffle.partitions": "1",
        "spark.sql.extensions": "org.apache.iceberg.spark.extensions.IcebergSparkSessionExtensions",
        "spark.sql.defaultCatalog": "lake",
        "spark.sql.catalog.lake": "org.apache.iceberg.spark.SparkCatalog",
        "spark.sql.catalog.lake.type": "rest",
        "spark.sql.catalog.lake.uri": f"http://127.0.0.1:{server('iceberg').port}",
        "spark.sql.catalog.lake.cache-enabled": "false",
    }
    with SparkSession.builder.master("local[1]").config(map=settings).getOrCreate() as session:
        yield session


def read(lake, job, **spec):
    reader = Pipeline(job.folder / uuid.uuid4().hex)
    reader.define(lake.at(), {"file": {"path": "out.parquet"}}, **spec).run()
    return by_number(pq.read_table(reader.folder / "out.parquet").to_pylist())


def java_table(spark, name):
    return spark._jvm.org.apache.iceberg.spark.Spark3Util.loadIcebergTable(spark._jsparkSession, name)


@pytest.mark.parametrize(("version", "partitions"), [
    (2, []),
    (3, ["1st 😀", "price", "date", "at", "is", "bytes"]),
    (2, ["bucket(7, n)", "bucket(5, price)", "bucket(9, 1st 😀)", "day(at)", "truncate(10, small)", "month(date)", "hour(local)", "truncate(100, wide)"]),
    (3, ["truncate(3, 1st 😀)", "year(at)", "bucket(11, date)", "bucket(13, local)", "truncate(2, bytes)"]),
])
def test_values_and_filters(version, partitions, spark, lake, job):
    """Spark has no type for a time of day."""
    values, name = {name: column for name, column in VALUES.items() if name != "time"}, f"{lake.namespace}.t"
    add(job, values)
    # Spark's folder for the longest value would have too long a name.
    flat = {"write.object-storage.enabled": "true", "write.object-storage.partitioned-paths": "false"}
    job.define(PARQUET, lake.at(formatVersion=version, partitionBy=partitions, properties=flat)).run()
    rows = pa.table(values).to_pylist()
    assert by_number(spark.table(name).toArrow().to_pylist()) == rows
    for column in [column for column, array in values.items() if not pa.types.is_nested(array.type)]:
        for row in rows[:2]:
            value = row[column].isoformat() if isinstance(row[column], dt.datetime) else str(row[column]) if column == "unsigned" else row[column]
            test = col(column).eqNullSafe(lit(value).cast(spark.table(name).schema[column].dataType))
            assert [found.n for found in spark.table(name).where(test).select("n").collect()] == [row["n"]], column
    spark.sql(f"INSERT OVERWRITE {name} SELECT * FROM {name}")
    assert read(lake, job) == rows


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("ICEBERG_SEEDS", 2))))
def test_both_change_and_maintain_a_table(seed, spark, lake, job):
    dice, expected, name, version = random.Random(seed), {}, f"{lake.namespace}.t", 2 + seed % 2
    properties = {f"write.{verb}.mode": "merge-on-read" for verb in ("delete", "update")} | {"commit.manifest.min-count-to-merge": "6"}
    properties["write.delete.granularity"] = "partition"
    job.define(sink=lake.at(mode="changes", key=["n"], formatVersion=version, properties=properties, maintenance={"keepSnapshots": "20s"}))

    def delete_by_equality():
        keys, path, jvm = dice.sample(range(200), 20), job.folder / f"{uuid.uuid4()}.parquet", spark._jvm
        table = java_table(spark, name)
        field = table.schema().findField("n").fieldId()
        pq.write_table(pa.table({"n": keys}, pa.schema([pa.field("n", pa.int64(), False, {"PARQUET:field_id": str(field)})])), path)
        (ids := spark.sparkContext._gateway.new_array(jvm.int, 1))[0] = field
        file = jvm.org.apache.iceberg.FileMetadata.deleteFileBuilder(table.specs()[0]).ofEqualityDeletes(ids).withPath(str(path))
        table.newRowDelta().addDeletes(file.withFileSizeInBytes(path.stat().st_size).withRecordCount(len(keys)).build()).commit()
        for key in keys:
            expected.pop(key, None)

    def delete():
        spark.sql(f"DELETE FROM {name} WHERE v % 7 = 0")
        for key in [key for key, row in expected.items() if row["v"] % 7 == 0]:
            del expected[key]

    def update():
        spark.sql(f"UPDATE {name} SET k = 'z' WHERE v % 5 = 0")
        expected.update({key: row | {"k": "z"} for key, row in expected.items() if row["v"] % 5 == 0})

    procedures = ["rewrite_data_files", "rewrite_position_delete_files"]
    others = [f"CALL system.{one}(table => '{name}', options => map('rewrite-all', 'true'))" for one in procedures]
    others += [f"CALL system.rewrite_manifests('{name}')", f"CALL system.expire_snapshots('{name}', TIMESTAMP '2999-01-01')"]
    others += [f"ALTER TABLE {name} ADD PARTITION FIELD {field}" for field in ("k", "bucket(3, n)")]
    turns = [*others, *[delete, update, delete_by_equality] * 2]
    for turn in dice.sample(turns, len(turns)):
        changes = [{"n": dice.randrange(200), "k": dice.choice([None, "a"]), "v": dice.randrange(10**6)} for _ in range(40 if expected else 300)]
        job.add({"_change": "update" if row["v"] % 4 else "delete", **row} for row in changes)
        for row in changes:
            expected.update({row["n"]: row}) if row["v"] % 4 else expected.pop(row["n"], None)
        job.run()
        turn() if callable(turn) else spark.sql(turn).collect()
        assert by_number(spark.table(name).toArrow().to_pylist()) == read(lake, job) == by_number(expected.values()), turn
    assert spark.sql(f"SELECT count(*), count(DISTINCT {'_row_id' if version == 3 else 'n'}) FROM {name}").first()[:] == (len(expected),) * 2


def test_defaults_and_nested_columns_that_were_added(spark, lake, job):
    name, types = f"{lake.namespace}.t", spark._jvm.org.apache.iceberg
    spark.sql(f"CREATE NAMESPACE {lake.namespace}")
    spark.sql(f"CREATE TABLE {name} (n int, l array<struct<a: int>>, m map<string, struct<a: float>>) TBLPROPERTIES ('format-version' = 3)")
    spark.sql(f"INSERT INTO {name} VALUES (1, array(struct(1), NULL), map('k', struct(0.5)))")
    for change in "ADD COLUMN l.element.b string FIRST", "RENAME COLUMN l.element.a TO c", "ALTER COLUMN m.value.a TYPE double":
        spark.sql(f"ALTER TABLE {name} {change}")
    text = getattr(types.types, "Types$StringType").get()
    java_table(spark, name).updateSchema().addColumn("s", text, types.expressions.Expressions.lit("unknown")).commit()
    job.add([{"n": 2}])
    job.define(sink=lake.at()).run()
    rows = by_number(spark.table(name).toArrow().to_pylist())
    assert read(lake, job) == rows and [row["s"] for row in rows] == ["unknown"] * 2
    assert len(read(lake, job, steps=[{"filter": "s = 'unknown'"}])) == 2
