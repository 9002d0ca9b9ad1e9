"""A running total in SQL takes the edits, forks and rollbacks that the `aggregate` step takes."""

import os
import random
from collections import defaultdict

import pytest
from rigs import PASSWORD, SEED, until
from test_savepoints import local

SEEDS = range(SEED, SEED + int(os.environ.get("EDIT_SEEDS", 1)))
CALLS = {
    "total": ("sum(v)", sum),
    "kinds": ("count(DISTINCT v)", lambda values: len(set(values))),
    "middle": ("CAST(2 * median(v) AS BIGINT)", lambda values: sorted(values)[len(values) // 2] + sorted(values)[(len(values) - 1) // 2]),
    "most": ("max(v)", max),
    "n": ("count(*)", len),
}


def define(job, pg, sql, table="t", key=("k",), **spec):
    sink = {"postgres": {"url": pg.url, "password": PASSWORD, "table": table, "mode": "changes", "key": list(key)}}
    source = {"file": {"path": "in/*.ndjson"}, "schema": {"k": "int64", "v": "int64", "u": "string"}}
    return job.define(source, sink, steps=[{"name": "q", "sql": sql}], mode="streaming", **spec)


def run(job, *flags):
    return job.run("run", "--drain-when-idle", "1s", *flags)


def test_totals_stay_when_the_filter_changes(pg, job):
    def read(rows, condition):
        job.add(rows)
        return run(define(job, pg, f"SELECT k, sum(v) AS total FROM input WHERE {condition} GROUP BY 1"))

    read([{"k": 0, "v": 5000}, {"k": 1, "v": 1}], "v > 0")
    assert "its input changes" in read([{"k": 0, "v": 7000}, {"k": 1, "v": 2}], "v > 0 AND v < 1000")
    read([{"k": 0, "v": 3, "u": "ok"}, {"k": 1, "v": 4}], "u = 'ok'")
    assert dict(pg.execute("SELECT k, total FROM t").fetchall()) == {0: 5003, 1: 3}


@pytest.mark.parametrize("edit", [
    "SELECT k + 1 AS k, sum(v) AS total FROM input GROUP BY 1",
    "SELECT k, sum(v) AS total, max(v) AS most FROM input GROUP BY k",
    "SELECT k, sum(2 * v) AS total FROM input GROUP BY k",
])
def test_an_edit_that_needs_the_earlier_rows_is_refused(edit, pg, job):
    job.add([{"k": 0, "v": 1}])
    run(define(job, pg, "SELECT k, sum(v) AS total FROM input GROUP BY k"))
    define(job, pg, edit).fails("reset-required")


def test_two_totals_of_a_query_do_not_take_each_others_rows(pg, job):
    def union(*kinds):
        branches = [f"SELECT k, '{kind}' AS u, sum(v) AS total FROM input WHERE u = '{kind}' GROUP BY k" for kind in kinds]
        return define(job, pg, " UNION ALL ".join(branches), key=["k", "u"])

    job.add([{"k": 0, "v": 1, "u": "sale"}, {"k": 0, "v": 10, "u": "refund"}])
    run(union("sale", "refund"))
    union("refund", "sale").fails("reset-required")
    union("sale", "fee").fails("reset-required")


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("has_key", [True, False])
def test_random_edits_and_rollbacks(has_key, seed, pg, job):
    """The model is the list of values of each key. A rollback follows a bad file, which is removed."""
    dice, values, names, table = random.Random(seed), defaultdict(list), list(CALLS), "t0"
    for turn in range(5):
        rows = [{"k": dice.randrange(4 + turn), "v": dice.randrange(600)} for _ in range(dice.choice([0, 3, 900]) if turn else 900)]
        job.add(rows)
        for row in rows:
            values[row["k"] * has_key].append(row["v"])
        names = dice.sample(names, max(len(names) - dice.randrange(2), 1))
        least, factor, table = dice.choice([0, 150]), dice.randint(1, 2), dice.choice([table, f"t{turn}"])
        columns = ", ".join(f"{factor} * {CALLS[name][0]} AS {name}" for name in names)
        sql = f"SELECT k, {columns} FROM input GROUP BY k" if has_key else f"SELECT 0 AS k, {columns} FROM input"
        define(job, pg, f"{sql} HAVING {CALLS[names[0]][0]} > {least}", table, parallelism=dice.randint(1, 3))
        if dice.random() < 0.3:
            job.start()
            until(job.log)
            job.kill()
        run(job)
        if dice.random() < 0.5:
            local(job, "savepoint", "create", "case", f"turn-{turn}")
            job.add({"k": k, "v": 100_000} for k in (0, 99))
            run(job)
            max(job.folder.glob("in/*")).unlink()
            run(job, "--from-savepoint", f"turn-{turn}", "--accept-state-loss")
        expected = [(k, *(factor * CALLS[name][1](of) for name in names)) for k, of in values.items() if CALLS[names[0]][1](of) > least]
        assert sorted(pg.execute(f"SELECT k, {', '.join(names)} FROM {table}").fetchall()) == sorted(expected), job.spec


def test_a_fork_fills_its_own_table(pg, job, start_cluster):
    cluster, sql = start_cluster(sidecars=2, PGPASSWORD="conveyor"), "SELECT k, sum(v) AS total FROM input GROUP BY k"

    def totals(table):
        return pg.execute("SELECT to_regclass(%s)", [table]).fetchone()[0] and dict(pg.execute(f"SELECT k, total FROM {table}").fetchall())

    job.add([{"k": 0, "v": 1}, {"k": 1, "v": 2}])
    cluster.apply(define(job, pg, sql, checkpoint={"interval": "200ms"}).spec)
    until(lambda: totals("t"))
    cluster.ctl("savepoint", "create", "case", "fork")
    max(job.folder.glob("in/*")).unlink()
    cluster.apply(define(job, pg, sql, "trial", checkpoint={"interval": "200ms"}, parallelism=2).spec, "--from-savepoint", "fork", name="second")
    job.add([{"k": 1, "v": 5}])
    until(lambda: totals("t") == totals("trial") == {0: 1, 1: 7})


@pytest.mark.parametrize("bad", [
    "sum(v) AS total, count(*) AS n FROM input GROUP BY k",
    "sum(v) AS total FROM input GROUP BY k",
    "sum(v) AS total, count(*) AS n, 2 * sum(v) AS twice FROM input GROUP BY k",
    "sum(v) > 5 AS total, count(*) AS n FROM input GROUP BY k",
])
def test_after_a_rollback_the_table_equals_the_restored_query(bad, pg, job):
    job.add([{"k": 0, "v": 10}, {"k": 1, "v": 1}])
    good = "SELECT k, sum(v) AS total, count(*) AS n FROM input WHERE v > 0 GROUP BY k HAVING sum(v) > 5"
    run(define(job, pg, good))
    job.add([{"k": 0, "v": 2}, {"k": 2, "v": -5}])
    run(define(job, pg, f"SELECT k, {bad}"))
    assert "gets the whole result" in local(job, "rollback", "case", "--savepoint", "before-v2")
    run(define(job, pg, good))
    assert pg.execute("SELECT * FROM t").fetchall() == [(0, 12, 2)]


def test_a_rollback_overwrites_the_totals_in_a_table_of_the_user(pg, job):
    pg.execute("CREATE TABLE t (k bigint PRIMARY KEY, total bigint)")
    job.add([{"k": 0, "v": 50}])
    run(define(job, pg, "SELECT k, sum(v) AS total FROM input GROUP BY k"))
    local(job, "savepoint", "create", "case", "good")
    job.add([{"k": 0, "v": 99_999}])
    run(job)
    max(job.folder.glob("in/*")).unlink()
    assert "overwritten by key" in run(job, "--from-savepoint", "good", "--accept-state-loss")
    assert pg.execute("SELECT * FROM t").fetchall() == [(0, 50)]
