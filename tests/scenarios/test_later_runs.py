"""Later runs of jobs: queries that are asked again, corrected files, dead letters of earlier runs, and rebuilds side by side."""

import json
import random
import re

import duckdb
import pytest
from rigs import PASSWORD, SEED, until
from test_trash import ctl, entries

NIGHTLY = "COPY (FROM read_csv('today.csv', types = {{n: 'int'}})) TO 'lake' (FORMAT csv, PARTITION_BY (day), {})"


@pytest.fixture(params=["pg", "ch"])
def query(request):
    """A function that runs SQL, and a source that reads the table `s`."""
    client = request.getfixturevalue(request.param)
    if request.param == "pg":
        client.execute("CREATE TABLE s (n int, v int)")
        return client.execute, {"postgres": {"url": client.url, "password": PASSWORD, "query": "SELECT n, v FROM s ORDER BY n"}}
    client("CREATE TABLE s (n Int32, v Int32) ENGINE = MergeTree ORDER BY n")
    return client, client.at(query="SELECT n, v FROM s ORDER BY n")


def upserts(pg):
    return {"postgres": {"url": pg.url, "password": PASSWORD, "table": "t", "mode": "upsert", "key": ["n"]}}


def test_a_job_that_upserts_asks_its_query_again(query, pg, job, monkeypatch):
    execute, source = query
    job.define(source, upserts(pg), steps=[{"validate": {"rules": {"positive": "v > 0"}}}])
    execute("INSERT INTO s VALUES (1, 1), (2, 0)")
    job.run()
    job.run("dlq", "replay", "--correct", "v = 7")

    execute("TRUNCATE TABLE s")
    execute("INSERT INTO s VALUES (3, 1), (4, 0)")
    with monkeypatch.context() as patch:
        patch.setenv("CONVEYOR_CRASH_AT", "epoch-begin-before")
        assert job.start().wait(120) != 0
    job.run()
    # The second failed row has the position of the first in its result, and is open nevertheless.
    job.run("dlq", "replay", "--correct", "v = 8")
    assert pg.execute("SELECT n, v FROM t ORDER BY n").fetchall() == [(1, 1), (2, 7), (3, 1), (4, 8)]


def test_a_job_that_appends_says_that_it_has_not_asked(query, job):
    execute, source = query
    execute("INSERT INTO s VALUES (1, 1)")
    assert job.define(source).run("run", "--quiet") == ""
    execute("INSERT INTO s VALUES (2, 1)")
    assert "has not asked its query again" in job.run("run", "--quiet")
    assert "nothing new" not in job.run()
    assert job.numbers() == [1]


def test_a_backfill_beside_another_source_is_not_asked_again(query, pg, job):
    execute, source = query
    execute("INSERT INTO s VALUES (1, 1)")
    job.add([{"n": 2, "v": 1}])
    spec = job.define(source, upserts(pg)).spec
    spec["sources"] = [spec.pop("source"), {"name": "new", "file": {"path": "in/*.ndjson"}, "schema": {"n": "int32", "v": "int32"}}]
    job.run()
    job.add([{"n": 1, "v": 2}])
    job.run()
    job.run()
    assert pg.execute("SELECT n, v FROM t ORDER BY n").fetchall() == [(1, 2), (2, 1)]


@pytest.mark.parametrize("seed", range(SEED, SEED + 2))
def test_an_overwritten_export_is_upserted_again(seed, pg, job, monkeypatch):
    dice = random.Random(seed)
    exports = [{n: dice.randrange(100) for n in dice.sample(range(8), 5)} for _ in range(3)]
    job.define({"file": {"path": "in/export.csv"}}, upserts(pg))
    expected = {}
    # Each export also returns after another one has replaced it.
    for turn in [0, 1, 0, 0, 2, 1, 2, 0]:
        (job.folder / "in/export.csv").write_text("n,v\n" + "".join(f"{n},{v}\n" for n, v in exports[turn].items()))
        if crash := dice.choice([None, "epoch-begin-before", "epoch-committed-not-published"]):
            with monkeypatch.context() as patch:
                patch.setenv("CONVEYOR_CRASH_AT", crash)
                job.start().wait(120)
        job.run()
        expected |= exports[turn]
        assert dict(pg.execute("SELECT n, v FROM t").fetchall()) == expected

    # An export that has not changed is not upserted again.
    pg.execute("UPDATE t SET v = -1")
    (job.folder / "in/export.csv").touch()
    job.run()
    assert pg.execute("SELECT DISTINCT v FROM t").fetchall() == [(-1,)]


def test_one_of_several_exports_is_upserted_again_after_the_advice(pg, job):
    def deliver(v, **settings):
        (job.folder / "in/north.csv").write_text(f"n,v\n1,{v}\n")
        return job.define({"file": {"path": "in/*.csv", **settings}}, upserts(pg))

    (job.folder / "in/south.csv").write_text("n,v\n2,5\n")
    deliver(1).run()
    deliver(2).fails("only rows to upsert, set `onReplace: read` next to `path`")
    for v in 2, 1:
        deliver(v, onReplace="read").run()
        assert pg.execute("SELECT n, v FROM t ORDER BY n").fetchall() == [(1, v), (2, 5)]


def test_a_corrected_file_replaces_its_rows_although_older_input_is_gone(job):
    def deliver(name, n):
        (job.folder / f"in/{name}.ndjson").write_text(json.dumps({"n": n}) + "\n")

    job.define()
    for n, day in enumerate(["monday", "tuesday", "wednesday"]):
        deliver(day, n)
        for _ in range(2):
            job.run()
    (job.folder / "in/monday.ndjson").unlink()
    deliver("tuesday", 11)
    deliver("thursday", 3)
    job.fails("file-changed")
    job.run("run", *re.search(r"run once with `(.*?)`", job.log())[1].split())
    assert job.numbers() == [0, 2, 3, 11]

    # The input of a run before the corrected file is gone too.
    (job.folder / "in/wednesday.ndjson").unlink()
    deliver("tuesday", 21)
    deliver("friday", 4)
    job.fails("move the file out of `path`")
    (job.folder / "in/tuesday.ndjson").unlink()
    job.run()
    assert job.numbers() == [0, 2, 3, 4, 11]


def night(job, option, days, *bad):
    good = "".join(f"{100 * day + n},{day}\n" for day in days for n in range(50))
    (job.folder / "today.csv").write_text("n,day\n" + good + "".join(f"{line}\n" for line in bad))
    (job.folder / "load.sql").write_text(NIGHTLY.format(option))
    return ctl(job, "run", "load.sql")


def open_letters(job):
    return sorted(re.findall(r"x\d", ctl(job, "dlq", "query", "SELECT CAST(raw AS VARCHAR) FROM dead_letters")))


def test_dead_letters_stay_as_long_as_a_partition_of_their_run(job):
    night(job, "OVERWRITE_OR_IGNORE", [1, 2], "x1,1", "x2,2")
    night(job, "OVERWRITE_OR_IGNORE", [2, 3], "x2,2")
    assert open_letters(job) == ["x1", "x2"]
    night(job, "OVERWRITE_OR_IGNORE", [2, 3])
    assert open_letters(job) == ["x1"]

    ctl(job, "dlq", "replay", "-f", "load.sql", "--correct", "n = 7")
    night(job, "OVERWRITE_OR_IGNORE", [4])
    assert "no dead letter to replay" in ctl(job, "dlq", "replay", "-f", "load.sql")
    assert duckdb.sql(f"SELECT n, day FROM '{job.folder}/lake/*/*.csv' WHERE n < 100").fetchall() == [(7, 1)]
    night(job, "OVERWRITE_OR_IGNORE", [1])
    assert not list(job.folder.glob(".conveyor/**/pipeline=*/**/*.parquet"))


def test_dead_letters_follow_their_result_to_the_trash(job):
    night(job, "OVERWRITE", [1], "x1,1")
    printed = night(job, "OVERWRITE", [2])
    assert open_letters(job) == []
    ctl(job, *re.search(r"dead letters of the earlier result.*`conveyorctl (.*?)`", printed)[1].replace("FOLDER", "back").split())
    assert duckdb.sql(f"SELECT decode(raw)[:2] FROM '{job.folder}/back/**/*.parquet'").fetchall() == [("x1",)]
    assert len(entries(job)) == 2


def test_a_rollback_undoes_the_replays_after_its_savepoint(job):
    job.add([{"n": 1, "v": 1}, {"n": 2, "v": -2}, {"n": 3, "v": -3}])
    job.define(steps=[{"validate": {"rules": {"positive": "v > 0"}}}]).run()
    job.run("dlq", "replay", "--where", "row_json LIKE '%-2%'", "--correct", "v = 2")
    ctl(job, "savepoint", "create", "case", "good")
    job.run("dlq", "replay", "--correct", "v = 300")
    assert "replays: the 1 since the savepoint are undone" in job.run("run", "--from-savepoint", "good")
    assert job.numbers() == [1, 2]
    job.run("dlq", "replay", "--correct", "v = 3")
    assert sorted((row["n"], row["v"]) for row in job.rows()) == [(1, 1), (2, 2), (3, 3)]


def test_a_rollback_leaves_a_replay_into_state_and_says_so(job):
    job.add([{"n": 1, "v": 1}, {"n": 2, "v": -2}])
    job.define(steps=[{"validate": {"rules": {"positive": "v > 0"}}}, {"dedupe": {"key": ["n"]}}]).run()
    ctl(job, "savepoint", "create", "case", "good")
    job.run("dlq", "replay", "--correct", "v = 2")
    assert "replays: the 1 since the savepoint stay" in job.run("run", "--from-savepoint", "good")
    assert job.numbers() == [1, 2]


def test_unrelated_rebuilds_share_a_data_directory(job, pg):
    pg.execute("CREATE TABLE s AS SELECT 1 AS n; SELECT pg_advisory_lock(1)")
    waiting = {"postgres": {"url": pg.url, "password": PASSWORD, "query": "SELECT n FROM s, pg_advisory_lock_shared(1)"}}
    slow = job.define(waiting, laterRuns="rebuild").start()
    until(lambda: pg.execute("SELECT FROM pg_locks WHERE NOT granted").fetchall())
    (job.folder / "other.sql").write_text("COPY (SELECT 2 AS n) TO 'other.csv'")
    for _ in range(2):
        ctl(job, "run", "other.sql")
    assert "data-dir-locked" in ctl(job, "run", "p.yaml", fails=True)
    pg.execute("SELECT pg_advisory_unlock(1)")
    assert slow.wait(120) == 0, job.log()
    assert (job.numbers(), (job.folder / "other.csv").read_text()) == ([1], "n\n2\n")
    assert ctl(job, "get").count("finished") == 2
