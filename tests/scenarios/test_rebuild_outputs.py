"""What a rebuild replaces, and what readers see meanwhile."""

import itertools
import os
import shutil
import subprocess

import pyarrow.fs
import pyarrow.parquet
import pytest
from outputs import TABLES
from rigs import PROGRAM, numbered, until

SLOW = {"checkpoint": {"interval": "100ms"}, "steps": [{"rate_limit": {"rowsPerSecond": 200, "burst": 10}, "parallelism": 1, "capacity": 20}]}


def outputs(*kinds):
    return pytest.mark.parametrize("out", kinds, indirect=True)


def export(job, rows):
    for file in job.folder.glob("in/*"):
        file.unlink()
    job.add(rows)


@outputs("csv", *TABLES)
def test_a_reader_sees_the_old_or_the_new_result(out, job):
    export(job, numbered(0, 5))
    job.define(sink=out.having(existing="replace")).run()
    export(job, numbered(10, 310))
    job.spec |= SLOW
    seen, process = [out.numbers()], job.start()
    while process.poll() is None:
        seen.append(out.numbers())
    assert [rows for rows, _ in itertools.groupby([*seen, out.numbers()])] == [list(range(5)), list(range(10, 310))], job.log()


@outputs("csv", "folder", *TABLES)
def test_a_failed_run_keeps_the_output_and_an_empty_result_replaces_it(out, job):
    export(job, numbered(0, 3))
    job.define(sink=out.sink, laterRuns="rebuild", steps=[{"validate": {"rules": {"small": "n < 10"}}}], dlq={"path": "dlq"}).run()
    export(job, numbered(8, 12))
    job.fails("dlq-ratio")
    assert (out.numbers(), len(job.dead_letters())) == ([0, 1, 2], 2)
    job.spec["steps"] = [{"filter": "n > 99"}]
    job.run()
    assert (out.numbers(), job.dead_letters()) == ([], [])


@pytest.mark.parametrize(("out", "changes"), [("parquet", False), ("folder", True), *((kind, False) for kind in TABLES)], indirect=["out"])
def test_an_interrupted_run_continues_unless_its_input_has_changed(out, changes, job):
    export(job, numbered(0, 600))
    job.define(sink=out.sink, laterRuns="rebuild", **SLOW).start()
    job.until(lambda: len(list(job.folder.glob(".conveyor/**/manifests/*.json"))) > 2)
    job.kill()
    if changes:
        export(job, numbered(1, 601))
    read = int(job.run().split(" source ")[1].split()[2])
    assert (read == 600) == changes, job.log()
    assert out.numbers() == list(range(changes, 600 + changes))
    assert not list(job.folder.glob("out/**/*.staged"))


@outputs("csv", "folder", *TABLES)
def test_concurrent_runs_do_not_mix_their_output(out, job, other):
    sink = out.having(existing="replace", **({"path": f"{job.folder}/{out.sink['file']['path']}"} if "file" in out.sink else {}))
    for start, one in (0, job), (100, other):
        export(one, numbered(start, start + 50))
        one.define(sink=sink)
    for _ in range(3):
        codes = [process.wait(120) for process in [job.start(), other.start()]]
        assert 0 in codes, job.log() + other.log()
        assert out.numbers() in (list(range(50)), list(range(100, 150)))


@outputs("partitions", "ch", "lake")
def test_only_the_partitions_that_get_rows_are_replaced(out, job, request):
    if "clickhouse" in out.sink:
        request.getfixturevalue("ch")("CREATE TABLE t (shop String, n Int64) ENGINE = MergeTree PARTITION BY shop ORDER BY n")
    job.define(sink=out.having(existing="replacePartitions", **({"partitionBy": ["shop"]} if "iceberg" in out.sink else {})))
    for rows in {"a": 1, "b": 2}, {"b": 3, "c": 4}:
        export(job, [{"shop": shop, "n": n} for shop, n in rows.items()])
        job.run()
    assert out.numbers() == [1, 3, 4]


@outputs("csv", "folder", *TABLES)
def test_an_archive_is_not_rebuilt_without_its_input(out, job):
    export(job, numbered(0, 2))
    job.define(sink=out.sink, laterRuns="incremental").run()
    export(job, numbered(2, 3))
    job.define(sink=out.having(existing="replace"), laterRuns="rebuild").fails("reset-loses-rows")
    assert out.numbers() == [0, 1]
    job.run("run", "--accept-state-loss")
    job.run()
    assert out.numbers() == [2]


@outputs("csv")
def test_a_single_file_has_nothing_beside_it_and_is_never_an_input_or_an_archive(out, job):
    export(job, numbered(0, 2))
    job.define(sink=out.sink, laterRuns="incremental").run()
    shutil.rmtree(job.folder / ".conveyor")
    # A result with the same bytes would need no trash.
    export(job, numbered(0, 2)[::-1])
    job.define(sink=out.sink).fails("only copy")
    entry = job.run("run", "--accept-state-loss").split("trash restore ")[1].split()[0]
    job.run("trash", "purge", entry)
    assert os.listdir(job.folder / "out") == ["t.csv"]
    job.define({"file": {"path": "out/*.csv"}}, out.sink, steps=[{"filter": "n > 0"}]).fails("error")
    assert out.numbers() == [0, 1]


@outputs("pg")
def test_a_table_of_others_keeps_its_key_views_and_types(out, pg, job):
    pg.execute("CREATE TABLE t (n int PRIMARY KEY, version text); CREATE VIEW v AS TABLE t; INSERT INTO t VALUES (1, 'old'), (9, 'old')")
    (job.folder / "in/a.csv").write_text("n,version\n1,3.10\n2,1.5\n2,1.6\n")
    job.define({"file": {"path": "in/a.csv"}}, out.sink, laterRuns="rebuild", parallelism=1).fails("existing: replace")
    job.spec["sink"] |= out.having(existing="replace")
    for _ in range(2):
        job.run()
        assert (sorted(pg.execute("TABLE v")), len(job.dead_letters())) == ([(1, "3.10"), (2, "1.5")], 1)


@outputs("folder")
def test_a_cluster_rebuilds_at_each_apply_and_resume(out, job, monkeypatch):
    port = job.cluster({"admin": "admin root {}"})
    monkeypatch.setenv("CONVEYOR_ENDPOINT", f"http://127.0.0.1:{port}")
    (job.folder / "token").write_text("admin" * 8)
    monkeypatch.setenv("CONVEYOR_TOKEN_FILE", str(job.folder / "token"))
    job.define(sink=out.sink, laterRuns="rebuild")
    export(job, numbered(0, 2))
    until(lambda: job.start("apply", "--wait", "60s").wait() != 3)
    assert out.numbers() == [0, 1], job.log()
    for n in 5, 6.5:
        export(job, [{"n": n}])
        job.run("apply", "--wait", "60s")
        assert out.numbers() == [n]
    export(job, [{"n": 7.5}])
    subprocess.check_call([PROGRAM, "resume", "case", "--wait", "60s"])
    until(lambda: not list(job.folder.glob("out/**/*.staged")) and len(list(job.folder.glob("out/_conveyor/rebuilds/*.done"))) == 4)
    assert out.numbers() == [7.5]


@outputs("pg")
def test_a_reset_keeps_the_rows_of_a_table_that_does_not_fit(out, pg, job):
    export(job, numbered(0, 2))
    pg.execute("CREATE TABLE t (n bigint)")
    job.define(sink=out.sink).run()
    job.define(sink=out.sink, steps=[{"compute": {"more": "n"}}]).fails("misfit", "run", "--reset")
    assert out.numbers() == [0, 1]


@outputs("csv")
def test_a_reset_replaces_a_file_that_a_killed_run_has_not_recorded(out, job, monkeypatch):
    export(job, numbered(0, 2))
    with monkeypatch.context() as patch:
        patch.setenv("CONVEYOR_CRASH_AT", "file-join-after")
        assert job.define(sink=out.sink, laterRuns="incremental").start().wait(120) != 0
    job.run("run", "--reset")
    assert out.numbers() == [0, 1]


@pytest.mark.parametrize("path", ["one/t.parquet", "many/out/"])
def test_output_in_a_bucket_is_replaced_without_the_data_directory(path, server, job, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    endpoint, bucket = f"http://127.0.0.1:{server('moto').port}", path.split("/")[0]
    s3 = pyarrow.fs.S3FileSystem(endpoint_override=endpoint, region="us-east-1", access_key="testing", secret_key="testing", allow_bucket_creation=True)
    s3.create_dir(bucket)
    job.define(sink={"file": {"path": f"s3://{path}", "format": "parquet", "endpoint": endpoint, "region": "us-east-1", "allowHttp": True}}, laterRuns="rebuild")
    for n in range(2):
        export(job, [{"n": n}])
        job.run()
        shutil.rmtree(job.folder / ".conveyor")
        assert pyarrow.parquet.read_table(bucket, filesystem=s3).to_pylist() == [{"n": n}]


@outputs("csv")
def test_the_advised_reset_writes_a_deleted_file_again_although_resets_keep_output(out, job):
    export(job, numbered(0, 2))
    job.define(sink=out.sink, laterRuns="incremental", onReset="keep").run()
    out.delete()
    job.fails("--reset")
    job.run("run", "--reset")
    assert out.numbers() == [0, 1]
