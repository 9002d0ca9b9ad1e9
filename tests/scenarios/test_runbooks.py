"""Tasks of operators: overlapping backfills, restores in unusual situations, and new Kafka offsets."""

import contextlib
import json
import signal

import pytest
from kafka_topics import Topic
from rigs import PASSWORD, numbered, until
from test_savepoints import DEDUPE, local

DAILY = "COPY (SELECT $day AS day, sum(v) AS total FROM 'in/${params.day}.csv') TO 'lake' (FORMAT json, PARTITION_BY (day), OVERWRITE_OR_IGNORE);"
DAYS = ["2026-03-01", "2026-03-02", "2026-03-03"]


@pytest.fixture
def stalled(job, start_cluster):
    """A cluster with a daily script, whose sidecar is suspended."""
    cluster = start_cluster(SIDECAR_LEASE="120s")
    (job.folder / "daily.sql").write_text(DAILY)
    for day in DAYS:
        (job.folder / f"in/{day}.csv").write_text("v\n1\n2\n")
    cluster.processes["sidecar-1"].send_signal(signal.SIGSTOP)
    return cluster


def backfill(cluster, day, *flags):
    return cluster.spawn("apply", "daily.sql", "--set", f"day={day}", *flags)


def test_overlapping_backfills_all_write_their_day(stalled, job):
    runs = [backfill(stalled, day, "--wait", "3m") for day in DAYS]
    assert sorted("waiting for a run" in run.stdout.readline() for run in runs) == [False, True, True]
    stalled.processes["sidecar-1"].send_signal(signal.SIGCONT)
    assert [run.wait(200) for run in runs] == [0, 0, 0], [run.stdout.read() for run in runs]
    assert sorted(file.parent.name for file in job.folder.glob("lake/day=*/*")) == [f"day={day}" for day in DAYS]


def test_a_wait_fails_if_its_run_is_replaced(stalled):
    first = backfill(stalled, DAYS[0], "--wait", "3m")
    first.stdout.readline()
    assert "run-unfinished" in backfill(stalled, DAYS[1]).communicate()[0]
    assert "run-replaced" in first.communicate(timeout=100)[0] and first.returncode == 1


@pytest.mark.parametrize("place", ["run", "cluster"])
def test_a_restore_that_stays_in_the_command_acts_once(place, pg, job, start_cluster):
    cluster = place == "cluster" and start_cluster(PGPASSWORD="conveyor")

    def run(night, condition, *flags, **more):
        job.add({"n": 10 * night + n, **more} for n in range(2))
        job.define(sink={"postgres": {"url": pg.url, "password": PASSWORD, "table": "t"}}, steps=[{"filter": condition}])
        if not cluster:
            return job.run("run", *flags)
        said = cluster.apply(job.spec, *flags)
        cluster.ctl("resume", "case", "--wait", "2m")
        return said

    flags = "--from-savepoint", "before-v2", "--accept-duplicates"
    run(0, "n >= 0")
    run(1, "n < 0")
    assert "continues from the savepoint" in run(2, "n >= 0", *flags)
    for night, more in (3, {}), (4, {"extra": 1}), (5, {}):
        assert "nothing is restored" in run(night, "n >= 0", *flags, **more)
    assert [n for (n,) in pg.execute("SELECT n FROM t ORDER BY n")] == [10 * night + n for night in range(6) for n in range(2)]
    # After another bad edit, the same command is a new request.
    run(6, "n < 0")
    assert "continues from the savepoint" in run(7, "n >= 0", *flags)


@pytest.mark.parametrize("place", ["stream", "job", "cluster"])
def test_offsets_are_set_after_a_preview(place, server, job, start_cluster):
    topic, cluster = Topic(server("kafka").port, 2), place == "cluster" and start_cluster()
    job.define({**topic.source(), "schema": {"n": "int64"}}, mode="job" if place == "job" else "streaming", checkpoint={"interval": "200ms"})
    ctl = cluster.ctl if cluster else lambda *words, fails=False: local(job, *words, fails=fails)

    def send(first):
        for partition in 0, 1:
            topic.send_all([{"n": first + 100 * partition + n} for n in range(3)], partition=partition)

    def run(count):
        if place == "job":
            job.run()
        elif cluster:
            cluster.ctl("resume", "case") if cluster.pipeline() else cluster.apply(job.spec)
            until(lambda: len(job.rows()) >= count)
            assert "is running" in ctl("offsets", "case", "--to", "latest", "--yes", fails=True)
            cluster.ctl("pause", "case", "--wait", "2m")
        else:
            job.start()
            job.until(lambda: len(job.rows()) >= count)
            job.stop()
        return sorted(row["n"] for row in job.rows())

    send(0)
    before = run(6)
    send(10)
    preview = ctl("offsets", "case", "--to", "latest")
    assert f"{topic.name}/1: from 3 to 6, which skips up to 3 records" in preview and "nothing was changed" in preview
    assert "has the offsets 0 to 6" in ctl("offsets", "case", "--to", "0=7", "--yes", fails=True)
    ctl("offsets", "case", "--to", "latest", "--yes")
    assert "from 6 to 2, which reads up to 4 records again" in ctl("offsets", "case", "--to", "0=2", "--yes")
    send(20)
    assert run(16) == sorted([*before, 2, 10, 11, 12, 20, 21, 22, 120, 121, 122])


def test_a_script_can_be_applied_before_the_first_sidecar_attaches(job, start_cluster):
    cluster = start_cluster(sidecars=0)
    until(lambda: cluster.get("pipelines"))
    (job.folder / "daily.sql").write_text(DAILY)
    (job.folder / f"in/{DAYS[0]}.csv").write_text("v\n1\n2\n")
    cluster.ctl("apply", "daily.sql", "--set", f"day={DAYS[0]}")
    cluster.add_sidecar("sidecar-1")
    until(lambda: [*job.folder.glob("lake/day=*/*")])


@pytest.mark.parametrize("place", ["run", "cluster"])
def test_a_restore_corrects_a_type_although_files_were_open_at_the_savepoint(place, job, start_cluster):
    cluster = place == "cluster" and start_cluster()

    def define(expression):
        sink = {"file": {"path": "out/", "format": "ndjson", "rollTime": "1h"}}
        return job.define(sink=sink, steps=[{"compute": {"half": expression}}], mode="streaming", checkpoint={"interval": "200ms"})

    def await_read(rows):
        def has_rows():
            with contextlib.suppress(FileNotFoundError):
                return any(json.loads(file.read_text())["totals"]["in"]["rowsIn"] >= rows for file in job.folder.glob("**/default/case/manifests/*.json"))

        until(has_rows)

    job.add([{"n": 2}])
    if cluster:
        cluster.apply(define("n // 2").spec)
        await_read(1)
        until(lambda: cluster.pipeline().get("epoch"))
        cluster.ctl("savepoint", "create", "case", "good")
        job.add([{"n": 3}])
        await_read(2)
        assert "were open at the savepoint" in cluster.apply(define("n / 2").spec, "--from-savepoint", "good")
        job.add([{"n": 5}])
        await_read(3)
        cluster.ctl("drain", "case", "--wait", "2m")
    else:
        define("n // 2").start()
        await_read(1)
        # Only the next manifest shows that the log has committed the first.
        job.add([{"n": 2}])
        await_read(2)
        job.kill()
        local(job, "savepoint", "create", "case", "good")
        job.add([{"n": 3}])
        job.run("run", "--drain-when-idle", "1s")
        job.add([{"n": 5}])
        assert "were open at the savepoint" in define("n / 2").run("run", "--drain-when-idle", "1s", "--from-savepoint", "good")
    assert sorted(row["half"] for row in job.rows()) == [1] * (1 if cluster else 2) + [1.5, 2.5]


def test_a_successor_of_a_deleted_pipeline_keeps_its_target(job, start_cluster):
    cluster, spec = start_cluster(), job.define(steps=[DEDUPE], mode="streaming", checkpoint={"interval": "200ms"}).spec
    job.add(numbered(0, 3))
    cluster.apply(spec)
    until(job.rows)
    cluster.ctl("savepoint", "create", "case", "early")
    job.add(numbered(0, 5))
    until(lambda: len(job.rows()) == 5)
    cluster.ctl("savepoint", "create", "case", "last")
    cluster.ctl("delete", "case")
    assert "the 2 rows written since" in cluster.apply(spec, "--from-savepoint", "early", name="second", fails=True)
    cluster.apply(spec, "--from-savepoint", "last", name="second")
    job.add(numbered(0, 7))
    until(lambda: job.numbers() == [*range(7)])


def test_a_rollback_names_the_pipeline_that_reads_its_folder(job):
    def run(name):
        job.name = name
        copy = {"source": {"file": {"path": "out/"}}, "sink": {"file": {"path": "copy/", "format": "ndjson"}}, "dlq": {"path": "other-dlq"}}
        job.define(**({} if name == "case" else copy)).run()

    for turn in range(2):
        job.add(numbered(turn, turn + 1))
        run("case")
        run("reader")
        local(job, "savepoint", "create", "case", f"turn-{turn}")
    local(job, "rollback", "case", "--savepoint", "turn-1")
    assert "the pipeline default/reader reads its files" in local(job, "rollback", "case", "--savepoint", "turn-0", fails=True)


def test_a_rollback_does_not_let_an_older_file_overwrite_a_newer_one(job, pg):
    job.define(sink={"postgres": {"url": pg.url, "password": PASSWORD, "table": "t", "mode": "upsert", "key": ["k"]}})
    for value, name in enumerate("qzb"):
        (job.folder / f"in/{name}.ndjson").write_text(json.dumps({"k": 1, "v": value}))
        job.run()
        local(job, "savepoint", "create", "case", name)
    assert "in the order of their age" in local(job, "rollback", "case", "--savepoint", "q", fails=True)
    (job.folder / "in/b.ndjson").rename(job.folder / "in/zb.ndjson")
    local(job, "rollback", "case", "--savepoint", "q")
    job.run()
    assert pg.execute("SELECT v FROM t").fetchall() == [(2,)]
