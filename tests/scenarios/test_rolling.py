"""Files that stay open across checkpoints."""

import random
import time

import pytest
from clusters import is_complete, ticks
from rigs import KILLS, SEED, numbered, until


def checkpoints(job, count):
    def newest():
        return max(job.folder.glob(".conveyor/**/manifests/*.json"), default=None)

    for _ in range(count):
        job.until(lambda before=newest(): newest() != before)  # noqa: B008


@pytest.mark.parametrize("format", ["parquet", "csv"])
def test_kills_and_rescaling(format, job, db):
    dice, job.spec = random.Random(f"{SEED} {format}"), ticks(rate=5000, format=format, partitionBy=["part"], rollTime="1h")
    job.spec["steps"].append({"compute": {"part": "id % 3"}})
    for turn in range(KILLS + 2):
        job.kill()
        job.spec["parallelism"] = dice.randint(1, 2)
        job.start()
        checkpoints(job, dice.choice([0, 1, 6]) if 0 < turn <= KILLS else 6)
        time.sleep(dice.random() / 4)
        assert turn or not [*job.folder.glob("out/part=*/*")]
    job.stop()
    assert is_complete([id for (id,) in db.sql(f"SELECT id FROM 'out/part=*/*.{format}'").fetchall()])
    assert len([*job.folder.glob("out/part=0/*")]) <= 2 * (KILLS + 2)


@pytest.mark.parametrize("limits", [{"rollTime": "2s"}, {"rollTime": "1h", "rollSize": "1KiB"}, {"rollTime": "1h", "publish": "checkpoint"}])
def test_a_quiet_stream_publishes(limits, job):
    job.add(numbered(0, 5000))
    job.define(sink={"file": {"path": "out/", "format": "ndjson", **limits}}, mode="streaming", checkpoint={"interval": "200ms"}).start()
    job.until(lambda: job.numbers() == [*range(5000)])


def test_a_new_column_after_a_kill(job):
    job.spec = ticks(rollTime="1h")
    job.start()
    checkpoints(job, 4)
    job.kill()
    job.spec["steps"].append({"compute": {"twice": "2 * id"}})
    job.start()
    checkpoints(job, 4)
    job.stop()
    assert is_complete([row["id"] for row in job.rows()])
    assert {"twice" in row for row in job.rows()} == {False, True}


@pytest.mark.parametrize("is_input_gone", [False, True])
def test_a_reset_after_a_kill_writes_the_rows_of_open_files_once(is_input_gone, job):
    job.add(numbered(0, 3))
    sink = {"file": {"path": "out/", "format": "ndjson", "rollTime": "1h"}}
    job.define(sink=sink, mode="streaming", checkpoint={"interval": "200ms"}).start()
    first = next(job.folder.glob("in/*"))

    def with_open_files():
        return sum("#held-rows" in file.read_text() for file in job.folder.glob(".conveyor/**/manifests/*.json"))

    # A second checkpoint shows that the first is committed.
    job.until(with_open_files)
    job.add(numbered(3, 4))
    job.until(lambda: with_open_files() > 1)
    job.kill()
    assert job.rows() == []
    if is_input_gone:
        first.unlink()
    job.run("run", "--reset", "--drain-when-idle", "2s")
    # A reset without `existing` adds to published files, so the row whose input is left may then be there twice.
    assert job.numbers() in ([[0, 1, 2, 3], [0, 1, 2, 3, 3]] if is_input_gone else [[0, 1, 2, 3]])


def test_a_failed_pipeline_publishes_before_a_new_column(job, pg, start_cluster):
    pg.execute("CREATE TABLE t (n int PRIMARY KEY); INSERT INTO t VALUES (0), (1)")
    cluster = start_cluster()
    sink = {"file": {"path": "out/", "format": "ndjson", "rollTime": "1h"}}
    spec = job.define(pg.changes("t"), sink, mode="streaming", checkpoint={"interval": "200ms"}).spec
    cluster.apply(spec)
    until(lambda: cluster.pipeline().get("epoch"))
    pg.execute("INSERT INTO t VALUES (2)")
    pg.execute("ALTER TABLE t ADD note text; INSERT INTO t VALUES (3)")
    until(lambda: cluster.pipeline()["phase"] == "failed")
    assert job.rows() == []
    cluster.apply(spec | {"sink": {"name": "out", "file": {"path": "out/", "format": "ndjson", "rollTime": "1s"}}})
    until(lambda: job.numbers() == [0, 1, 2, 3])


def test_a_cluster_publishes_before_a_new_column(job, start_cluster):
    cluster, spec = start_cluster(), ticks(rollTime="1h")
    for more in [], [{"compute": {"twice": "2 * id"}}]:
        cluster.apply(spec | {"steps": spec["steps"] + more})
        cluster.await_checkpoints(3)
    cluster.ctl("drain", "case", "--wait", "2m")
    assert is_complete([row["id"] for row in job.rows()]) and {len(row) for row in job.rows()} == {1, 2}
