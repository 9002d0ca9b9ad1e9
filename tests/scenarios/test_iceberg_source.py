"""The Iceberg source and lookup, on tables that pyiceberg has written."""

import os

import pyarrow as pa
import pyarrow.parquet as pq
from pyiceberg.transforms import IdentityTransform
from pyiceberg.types import LongType, StringType
from rigs import numbered


def numbers(start, end):
    return pa.Table.from_pylist(numbered(start, end))


def test_columns_are_found_by_id_and_files_are_pruned(lake, job, other):
    first = pa.table({"m": pa.array([1, 2], pa.int32()), "s": [{"a": "x", "b": "y"}, None], "gone": ["old", "old"]})
    table = lake.create(first.schema, properties={"format-version": "1"})
    table.append(first)
    table.update_schema().rename_column("m", "n").rename_column("s.a", "c").delete_column("gone").commit()
    table.update_schema().update_column("n", LongType()).add_column("gone", StringType()).commit()
    table.update_spec().add_field("gone", IdentityTransform()).commit()
    table.append(pa.Table.from_pylist([{"n": 2**40, "s": {"c": "z"}, "gone": "new"}], table.schema().as_arrow()))
    pq.write_table(pa.table({"n": [7], "gone": ["added"]}), job.folder / "plain.parquet")
    table.add_files([str(job.folder / "plain.parquet")])
    job.define(lake.at(), {"file": {"path": "out.parquet"}}).run()
    assert pq.read_table(job.folder / "out.parquet").sort_by("n").to_pylist() == sorted(lake.rows(), key=lambda row: row["n"])
    os.remove(job.folder / "plain.parquet")
    other.define(lake.at(), steps=[{"filter": "n < 5"}]).run()
    assert other.numbers() == [1, 2]
    os.remove(job.folder / "out.parquet")
    job.fails("it is missing", "run", "--reset")


def test_a_stream_follows_appends_and_stops_at_an_overwrite(lake, job):
    table = lake.create(numbers(0, 1).schema)
    job.define(lake.at(pollInterval="100ms"), mode="streaming", checkpoint={"interval": "100ms"}, steps=[{"rate_limit": {"rowsPerSecond": 200}}])
    for end in 100, 200, 300:
        table.append(numbers(end - 100, end - 50))
        job.start()
        table.append(numbers(end - 50, end))
        job.until(lambda end=end: len(job.rows()) > end - 100)
        job.kill()
    table.delete("n = 0")
    table.append(numbers(300, 301))
    job.fails("updates or deletes rows")
    job.spec["source"]["iceberg"]["onOverwrite"] = "skip"
    job.start()
    job.until(lambda: len(job.rows()) > 300)
    job.stop()
    assert job.numbers() == list(range(301))
    table.append(numbers(301, 302))
    table.append(numbers(302, 303))
    table.maintenance.expire_snapshots().by_ids([one.snapshot_id for one in table.snapshots()[:-1]]).commit()
    job.fails("have expired")


def test_an_interrupted_job_keeps_its_snapshot(lake, job):
    table = lake.create(numbers(0, 1).schema)
    for start in range(0, 600, 100):
        table.append(numbers(start, start + 100))
    limit = {"rowsPerSecond": 100, "burst": 10}
    job.define(lake.at(), checkpoint={"interval": "100ms"}, steps=[{"rate_limit": limit, "capacity": 10}]).start()
    job.until(job.rows)
    job.kill()
    table.overwrite(numbers(-1, 0))
    limit["rowsPerSecond"] = 100_000
    job.run()
    assert job.numbers() == list(range(600))
    job.fails("iceberg-history")


def test_a_lookup(lake, job):
    names = pa.table({"n": [1, 2], "name": ["one", "two"]})
    lake.create(names.schema).append(names)
    job.add(numbered(2, 4))
    job.lookups["names"] = lake.at()
    job.define(steps=[{"lookup": {"table": "names", "on": ["n"]}}]).run()
    assert sorted((row["n"], row.get("name")) for row in job.rows()) == [(2, "two"), (3, None)]


def test_a_metadata_file_is_read_without_a_catalog(lake, job):
    table = lake.create(pa.schema([("n", pa.int64())]))
    table.append(pa.table({"n": [1, 2, 3]}))
    table.delete("n = 2")
    file = table.metadata_location.removeprefix("file://").removeprefix("file:")
    table.append(pa.table({"n": [4]}))
    job.define({"iceberg": {"catalog": {"path": os.path.relpath(file, job.folder)}}}).run()
    assert job.numbers() == [1, 3]
    job.add([{"n": 5}])
    job.define(sink={"iceberg": {"catalog": {"path": file}, "table": "a.b"}}).fails("can only be read")
