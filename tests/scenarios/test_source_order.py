"""A job whose sources change the same keys of a table applies them in the order of its manifest."""

import random
import time

import pytest
from rigs import PASSWORD, SEED

# The first source is the larger one, and has the shared key at its end. Read at the same time, it would come last.
MANY = range(20_000)
LAST = MANY[-1]
CHANGE = {"gone": "'delete'", "fresh": "'update'"}


def write(job, source, keys, name=None, file="1"):
    (job.folder / source).mkdir(exist_ok=True)
    (job.folder / source / f"{file}.csv").write_text("n,name\n" + "".join(f"{n},{name or source}\n" for n in keys))


def spec(job, out, sources, mode, steps=(), **more):
    listed = [{"name": name, "file": {"path": f"{job.folder}/{name}/*.csv"}} for name in sources]
    sink = {"name": "t", **out.having(mode=mode, key=["n"])}
    return {"mode": "job", "sources": listed, "steps": list(steps), "sink": sink, **more}


def changes(job, out, sources, **more):
    # The query names the sources in one order, whichever the manifest has.
    query = " UNION ALL ".join(f"SELECT n, name, {change} AS _change FROM {name}" for name, change in CHANGE.items())
    return spec(job, out, sources, "changes", [{"sql": query}], **more)


def table(out, request):
    if "clickhouse" in out.sink:
        return dict(request.getfixturevalue("ch")("SELECT n, name FROM t FINAL"))
    return {row["n"]: row["name"] for row in out.rows()}


@pytest.mark.parametrize("out", ["pg", "ch", "lake"], indirect=True)
@pytest.mark.parametrize("sources", [("gone", "fresh"), ("fresh", "gone")])
def test_the_later_source_decides_between_a_delete_and_a_new_row(sources, out, job, request):
    write(job, sources[0], MANY)
    write(job, sources[1], [LAST])
    job.spec = changes(job, out, sources)
    job.run()
    assert table(out, request) == dict.fromkeys([LAST] if sources[1] == "fresh" else MANY[:-1], "fresh")


@pytest.mark.parametrize("out", ["pg", "ch", "lake"], indirect=True)
def test_the_upsert_of_the_later_source_wins(out, job, request):
    write(job, "base", MANY)
    write(job, "fixes", [LAST])
    job.spec = spec(job, out, ["base", "fixes"], "upsert")
    job.run()
    assert table(out, request) == dict.fromkeys(MANY, "base") | {LAST: "fixes"}


@pytest.mark.parametrize("out", ["pg"], indirect=True)
def test_the_order_holds_in_a_rebuild(out, job, request):
    write(job, "base", MANY)
    job.spec = spec(job, out, ["base", "fixes"], "upsert")
    job.spec["sink"]["postgres"]["existing"] = "replace"
    for name in ("first", "second"):
        write(job, "fixes", [LAST], name)
        job.run()
        assert table(out, request) == dict.fromkeys(MANY, "base") | {LAST: name}


def test_a_table_step_keeps_the_row_of_the_later_source(job):
    write(job, "base", MANY)
    write(job, "fixes", [LAST])
    sources = [{"name": name, "file": {"path": f"{name}/*.csv"}} for name in ("base", "fixes")]
    job.define(sources=sources, steps=[{"table": {"key": ["n"]}}])
    del job.spec["source"]
    job.run()
    log = sorted((row["name"], row["_change"]) for row in job.rows() if row["n"] == LAST)
    assert log == [("base", "delete"), ("base", "insert"), ("fixes", "insert")]


@pytest.mark.parametrize("out", ["pg"], indirect=True)
def test_the_order_holds_across_sidecars(out, job, start_cluster, request):
    write(job, "gone", MANY)
    write(job, "fresh", [LAST])
    start_cluster(sidecars=2).apply(changes(job, out, list(CHANGE), parallelism=2))
    assert table(out, request) == {LAST: "fresh"}


@pytest.mark.parametrize("out", ["pg"], indirect=True)
def test_killed_runs_with_new_files_equal_a_plain_program(out, job, request):
    chance, expected = random.Random(SEED), {}
    for day in range(6):
        gone, fresh = chance.sample(MANY, 15_000), chance.sample(MANY, chance.choice([10, 8_000]))
        write(job, "gone", gone, file=day)
        write(job, "fresh", fresh, f"day {day}", day)
        for n in gone:
            expected.pop(n, None)
        expected |= dict.fromkeys(fresh, f"day {day}")
        job.spec = changes(job, out, list(CHANGE), parallelism=chance.randint(1, 3))
        job.start()
        time.sleep(chance.random() * 0.6)
        job.kill()
        job.run()
        assert table(out, request) == expected


@pytest.mark.parametrize("out", ["pg"], indirect=True)
@pytest.mark.parametrize("kind", ["changes", "query"])
def test_a_database_source_outlasts_the_timeouts_of_its_server_while_it_waits(kind, out, job, pg, request):
    pg.execute("CREATE TABLE s (n bigint PRIMARY KEY, name text); INSERT INTO s VALUES (29, 'database')")
    for setting in ("wal_sender_timeout", "idle_in_transaction_session_timeout"):
        pg.execute(f"ALTER DATABASE {pg.info.dbname} SET {setting} = '3s'")
    write(job, "base", range(30))
    steps = [{"name": "slow", "from": "base", "rate_limit": {"rowsPerSecond": 4}}, {"name": "rows", "from": "db", "select": ["n", "name"]}]
    job.spec = spec(job, out, ["base"], "upsert", steps)
    query = {"postgres": {"url": pg.url, "password": PASSWORD, "query": "SELECT * FROM s"}}
    job.spec["sources"].append({"name": "db", **(pg.changes("public.s") if kind == "changes" else query)})
    job.spec["sink"]["from"] = ["slow", "rows"]
    job.run()
    assert table(out, request) == dict.fromkeys(range(29), "base") | {29: "database"}


def test_a_join_decides_between_a_delete_and_a_new_row_of_one_key(job, pg):
    query = """SELECT coalesce(f.id, g.id) AS id, f.name, CASE WHEN f.id IS NULL THEN 'delete' ELSE 'update' END AS _change
        FROM fresh f FULL JOIN gone g ON f.id = g.id"""
    pg.execute("CREATE TABLE t (id bigint PRIMARY KEY, name text); INSERT INTO t SELECT generate_series(1, 5), 'old'")
    job.spec = {
        "mode": "job",
        "sources": [{"name": name, "file": {"path": f"{name}.csv"}} for name in ("gone", "fresh")],
        "steps": [{"sql": query}],
        "sink": {"name": "t", "postgres": {"url": pg.url, "password": PASSWORD, "table": "public.t", "mode": "changes", "key": ["id"]}},
    }

    def apply(gone, fresh, *words):
        (job.folder / "gone.csv").write_text(f"id\n{gone}")
        (job.folder / "fresh.csv").write_text(f"id,name\n{fresh}")
        job.run("run", *words)
        return dict(pg.execute("SELECT id, name FROM t").fetchall())

    assert apply("2\n3\n4\n42\n", "7,seven\n4,four\n") == {1: "old", 4: "four", 5: "old", 7: "seven"}
    assert apply("4\n5\n", "5,five\n2,two\n", "--reset") == {1: "old", 2: "two", 5: "five", 7: "seven"}
