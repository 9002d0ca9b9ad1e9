"""Tables without a catalog server, the properties of a team's table, and other catalogs than the reference."""

import json
import math
import os
import shutil
import subprocess
import urllib.request

import pyarrow as pa
import pyarrow.parquet
import pytest
from pyiceberg.table import StaticTable
from pyiceberg.table.sorting import NullOrder
from pyiceberg.transforms import IdentityTransform
from rigs import ROWS, numbered


def at(path, table="shop.t", **more):
    return {"iceberg": {"catalog": {"path": str(path)}, "table": table, **more}}


def numbers(location, **properties):
    return sorted(StaticTable.from_metadata(str(location), properties).scan().to_arrow()["n"].to_pylist())


@pytest.mark.parametrize("place", ["folder", "bucket"])
def test_two_writers_share_a_table_without_a_server(place, server, job, other, tmp_path):
    path, store, properties = tmp_path / "lake", {}, {}
    if place == "bucket":
        path, endpoint = "s3://shared/lake", f"http://127.0.0.1:{server('moto').port}"
        store, properties = {"endpoint": endpoint, "region": "us-east-1"}, {"s3.endpoint": endpoint, "s3.region": "us-east-1"}
        urllib.request.urlopen(urllib.request.Request(f"{endpoint}/shared", method="PUT"))
    for number, writer in enumerate([job, other]):
        writer.add(numbered(100 * number, 100 * number + 100))
        sink = at(path, properties={"write.metadata.previous-versions-max": "2"}, **store) | {"name": f"out{number}"}
        writer.define(sink=sink, checkpoint={"interval": "100ms"}, steps=[{"rate_limit": {"rowsPerSecond": 50, "burst": 5}}]).start()
    assert [writer.started[-1].wait(120) for writer in (job, other)] == [0, 0], job.log() + other.log()
    other.define(at(path, **store)).run("run", "--data-dir", "reader")
    assert numbers(f"{path}/shop/t", **properties) == other.numbers() == list(range(200))


def test_a_folder_gets_each_row_once_through_kills_and_its_metadata_stays_bounded(job):
    table = job.folder / "lake/shop/t"
    job.add(numbered(0, ROWS))
    job.define(sink=at("lake", properties={"conveyor.max-snapshots": "3", "write.metadata.previous-versions-max": "2"}))
    job.disturb(ROWS, lambda: set(table.glob("data/*")), lambda: None)
    assert numbers(table) == list(range(ROWS))
    assert len(StaticTable.from_metadata(str(table)).snapshots()) <= 4 and len(list(table.glob("metadata/v*.json"))) == 3
    shutil.copytree(job.folder / "lake", job.folder / "copy")
    job.define(sink=at("copy")).fails("moved or copied", "doctor")


def test_a_copy_continues_after_an_obsolete_table_is_dropped(pg, job):
    job.define(pg.changes("public.*"), at("lake", "{_table}", mode="changes"))
    for statement in "CREATE TABLE a (n int PRIMARY KEY); INSERT INTO a VALUES (1)", "CREATE TABLE tmp AS TABLE a", "DROP TABLE tmp":
        pg.execute(statement)
        job.run()
    shutil.rmtree(job.folder / "lake/public/tmp")
    pg.execute("ALTER TABLE a ADD v text; UPDATE a SET n = 2")
    job.run()
    job.run("verify")
    assert numbers(job.folder / "lake/public/a") == [2]


def test_new_and_compacted_files_follow_the_order_and_properties_of_their_table(lake, job, db):
    properties = {"write.parquet.bloom-filter-enabled.column.n": "true", "write.metadata.metrics.column.s": "none"}
    table = lake.create(pa.schema({"n": pa.int64(), "x": pa.float64(), "s": pa.string()}), properties=properties)
    table.update_sort_order().desc("n", IdentityTransform(), NullOrder.NULLS_FIRST).commit()
    for n in range(7):
        table.append(pa.table({"n": [n], "x": [1.0], "s": ["a"]}))
    pyarrow.parquet.write_table(pa.table({"n": [7, None, 8], "x": [math.nan, 1, None], "s": ["a"] * 3}), job.folder / "in/a.parquet")
    job.define({"file": {"path": "in/*.parquet"}}, lake.at(), parallelism=1).run()
    [file] = [task.file for task in lake.table().scan().plan_files()]
    assert [row["n"] for row in lake.rows()] == [None, *range(8, -1, -1)]
    assert (file.sort_order_id, dict(file.nan_value_counts), set(file.lower_bounds)) == (1, {2: 1}, {1, 2})
    assert db.sql(f"SELECT bloom_filter_excludes FROM parquet_bloom_probe('{file.file_path.removeprefix('file:')}', 'n', 99)").fetchall() == [(True,)]


def test_a_catalog_that_needs_a_header_offers_signing_and_refuses_identifier_fields(lake, job):
    def catalog(request, body):
        if request.headers["realm"].encode("latin-1") != "Zürich".encode() or b'"identifier-field-ids":[1' in body:
            return 400, {}, b"{}"
        status, _, answer = lake.forward(request, body)
        return status, {}, json.dumps(json.loads(answer) | {"config": {"s3.remote-signing-enabled": "true"}}).encode()

    lake.intercept(catalog)
    job.add([{"n": 1}] * 2)
    job.define(sink=lake.at(catalog={"url": lake.url, "headers": {"realm": "Zürich"}}, mode="upsert", key=["n"])).run()
    assert lake.numbers() == [1]


def test_seaweedfs_as_a_catalog_and_as_a_bucket(server, job, other):
    port, program = server("seaweedfs").port, os.readlink(f"/proc/{server('seaweedfs').process.pid}/exe")
    commands = b"s3tables.bucket -create -name warehouse -account 000000000000\ns3.bucket.create -name plain\n"
    subprocess.run([program, "shell", f"-master=127.0.0.1:{port + 3}.{port + 4}"], input=commands, check=True, timeout=120)
    store = {"endpoint": f"http://127.0.0.1:{port}", "region": "us-east-1"}
    catalog = {"url": f"http://127.0.0.1:{port + 1}", "warehouse": "s3://warehouse/", "sigv4": {"service": "s3", "region": "us-east-1"}}
    for name, place in ("rest", catalog), ("bucket", {"path": "s3://plain/lake"}):
        for start in 0, 5:
            job.add({"n": n, "by": name} for n in range(start, start + 10))
            job.define(sink=at("", catalog=place, mode="upsert", key=["n"], **store), steps=[{"compute": {f"v{start}": "1"}}], dlq={})
            job.run("run", "--data-dir", name)
        other.define(at("", catalog=place, **store), {"file": {"path": "out/all.ndjson"}}, laterRuns="rebuild").run()
        assert other.numbers() == list(range(15))
    assert numbers("s3://plain/lake/shop/t", **{f"s3.{name}": value for name, value in store.items()}) == list(range(15))


def test_fractions_for_an_integer_column_are_rounded_as_printed(job, other):
    other.add([{"n": 10}])
    other.name = "first"
    other.define(sink=at(job.folder / "lake")).run()
    job.add([{"n": 10.75}])
    job.define(sink=at("lake")).run("plan")
    job.define(sink=at("lake"), steps=[job.advised_step("n")]).run()
    assert numbers(job.folder / "lake/shop/t") == [10, 11]
