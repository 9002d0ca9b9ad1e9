"""Queries against DuckDB. SQL_QUERIES sets the number of seeded ones, and SORT_TIMES the size of a sort in memory budgets."""

import os
import random
import time

import pytest
from answers import difference
from queries import Queries
from rigs import ROOT, SEED, until
from sql_scripts import script
from sql_tables import plain_tables, seeded_queries, varied_tables

BATCH = 10


def compare(job, db, views, queries, *flags):
    done = script(job, views + "".join(f"COPY ({sql}) TO 'out/{n}.parquet';\n" for n, (sql, _) in enumerate(queries)), *flags)
    assert done.returncode == 0, done.stderr
    found = {sql: difference(db.sql(f"FROM 'out/{n}.parquet'").fetchall(), db.sql(sql).fetchall(), ordered) for n, (sql, ordered) in enumerate(queries)}
    assert not any(found.values()), "\n".join(f"{why}: {sql}" for sql, why in found.items() if why)


def pretend_memory(job, monkeypatch, kibibytes):
    (job.folder / "proc").mkdir()
    (job.folder / "proc/meminfo").write_text(f"MemTotal: {kibibytes} kB\n")
    monkeypatch.setenv("CONVEYOR_MACHINE_ROOT", str(job.folder))


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("SQL_QUERIES", 20)) // BATCH))
def test_seeded_queries(seed, job, db, monkeypatch):
    if seed % 4 == 0:
        # State spills to disk.
        pretend_memory(job, monkeypatch, 4)
    # DuckDB 2.0 rewrites `date_trunc('hour', day) >= TIMESTAMP '2026-03-08 00:30:00'` so that it is true for that day's midnight.
    db.execute("SET disabled_optimizers = 'expression_rewriter'")
    dice = Queries(seed, list("aaabbc"))
    compare(job, db, varied_tables(db, dice).statements(), seeded_queries(dice, BATCH), "--parallelism", str(1 + seed % 3))


def test_written_queries(job, db):
    lines = [line for line in (ROOT / "tests/scenarios/written.sql").read_text().splitlines() if line and not line.startswith("--")]
    compare(job, db, plain_tables(db, Queries(1, [])), [(sql.rstrip(";"), False) for sql in lines])


def test_bands_and_alternatives_do_not_test_every_pair(job, db):
    """There are 900 million pairs, which would exceed the time limit of a script."""
    db.execute("COPY (SELECT nullif(range * 7919 % 30000, 5) AS x, range AS low, range + if(range = 9, 20000, range % 3) AS high FROM range(30000)) TO 't.parquet'")
    totals = "SELECT count(*), sum(a.low), sum(b.low) FROM 't.parquet' a {} JOIN 't.parquet' b ON {}"
    compare(job, db, "", [(totals.format("FULL", "a.x > b.low AND a.x < b.high + 0.5"), False), (totals.format("LEFT", "a.x = b.low OR a.x = b.high"), False)])


def test_text_functions_over_repeated_and_distinct_values(job, db):
    db.execute("""COPY (SELECT range AS id, ['aXbXa', 'Éa b A', NULL, '', 'a long text, and B', 'aba'][1 + id % 6] || if(id > 9000, id::TEXT, '') AS s,
        TIMESTAMP '1969-12-25' + to_hours(id) AS t FROM range(20000)) TO 't.parquet'""")
    values = "lower(s), upper(s) LIKE '%A%B%', s NOT LIKE 'a%b%a', s LIKE 'ab%ba', concat(s, '!'), CASE WHEN id % 7 > 0 THEN length(s) END, t::DATE"
    compare(job, db, "", [(f"SELECT id, {values} FROM 't.parquet'", False)])


def test_each_run_of_a_script_covers_its_current_input(job, db):
    dice = random.Random(SEED)
    for turn in range(6):
        db.execute(f"COPY (SELECT range % 5 AS k, range * {turn} AS v FROM range({dice.randint(1, 50)})) TO 'in/{dice.randrange(3)}.csv'")
        queries = [f"SELECT k, median(v) FROM 'in/*.csv' WHERE k <> {turn // 3} GROUP BY k", "FROM 'in/*.csv' WHERE v > (SELECT avg(v) FROM 'in/*.csv')"]
        compare(job, db, "", [(sql, False) for sql in [*queries, "FROM 'in/*.csv'"]])


@pytest.mark.parametrize("sql", [
    "SELECT k, v FROM input ORDER BY v DESC, k",
    "SELECT k, v, sum(v) OVER (PARTITION BY k ORDER BY v) AS s FROM input ORDER BY k, v",
    "SELECT k, median(v) AS m FROM input WHERE v > (SELECT avg(v) FROM input) GROUP BY k ORDER BY k",
    "SELECT k, v FROM input WHERE v NOT IN (SELECT k FROM input) ORDER BY k, v",
])
def test_later_runs_of_a_manifest_cover_all_input(sql, job, db):
    dice = random.Random(SEED)
    for parallelism in 1, 3, 2:
        job.add({"k": dice.randrange(3 * parallelism), "v": dice.randrange(20)} for _ in range(40))
        job.define(sink={"file": {"path": "out.parquet", "existing": "replace"}}, steps=[{"sql": sql}], laterRuns="incremental", parallelism=parallelism).run()
        assert not difference(db.sql("FROM 'out.parquet'").fetchall(), db.sql(f"WITH input AS (FROM 'in/*.ndjson') {sql}").fetchall(), True)


def test_over_and_anti_joins_in_a_stream_with_kills_and_rescaling(job, db):
    sql = """SELECT n, lag(v, 2) OVER w AS a, row_number() OVER w AS b, sum(v) OVER w AS c, max(v) OVER (w ROWS 3 PRECEDING) AS d,
        avg(v) OVER (PARTITION BY k ORDER BY t RANGE INTERVAL '20 seconds' PRECEDING) AS e, rank() OVER (ORDER BY t) AS f FROM input x
        WHERE NOT EXISTS (SELECT 1 FROM input y WHERE y.v = x.k AND y.t BETWEEN x.t AND x.t + INTERVAL '3 seconds')
        WINDOW w AS (PARTITION BY k ORDER BY t, n)"""
    source, dice = {"file": {"path": "in/*.ndjson"}, "eventTime": {"column": "t", "allowedLateness": "10s"}}, random.Random(SEED)
    for turn in range(4):
        times = {n: time.strftime("%FT%TZ", time.gmtime(10**9 + n + dice.randrange(8))) for n in range(200 * turn, 200 * turn + 200)}
        job.add({"n": n, "t": t, "k": dice.choice([None, 1, 2, 3]), "v": dice.choice([None, *range(9)])} for n, t in times.items())
        job.define(source, steps=[{"sql": sql}], mode="streaming", parallelism=dice.randint(1, 3), checkpoint={"interval": "100ms"}).start()
        job.until(lambda turn=turn: any(row["n"] > 200 * turn for row in job.rows()))
        job.kill()
    job.run("run", "--drain-when-idle", "1s", "--final")
    assert not difference([tuple(map(row.get, "nabcdef")) for row in job.rows()], db.sql(f"WITH input AS (FROM 'in/*.ndjson') {sql}").fetchall())


def test_a_sort_of_several_times_its_memory(job, db, monkeypatch):
    """State gets a quarter of the process's memory."""
    memory, samples = 256, []
    rows = memory * 1024 * int(os.environ.get("SORT_TIMES", 3)) // 4
    pretend_memory(job, monkeypatch, memory * 1024)
    db.execute(f"COPY (SELECT range * 7919 % {rows} AS n, repeat(md5(n::text), 32) AS text FROM range({rows})) TO 'in.parquet' (ROW_GROUP_SIZE 4096)")
    steps = [{"sort": ["n DESC"]}, {"sql": "SELECT n, substr(text, 1, 32) AS text FROM input"}]
    run = job.define({"file": {"path": "in.parquet"}}, {"file": {"path": "out.parquet"}}, steps=steps, parallelism=1).start()

    def has_ended():
        status = open(f"/proc/{run.pid}/status").read().split("RssAnon:")
        samples.extend(int(rest.split()[0]) // 1024 for rest in status[1:])
        return run.poll() is not None

    until(has_ended, 900)
    print("MiB:", samples[:: len(samples) // 20 + 1], "at most", max(samples))
    assert run.returncode == 0 and max(samples) < memory / 2, job.log()
    right = f"n = {rows} - 1 - file_row_number AND text = md5(n::text)"
    assert db.sql(f"SELECT count(*), bool_and({right}) FROM read_parquet('out.parquet', file_row_number = true)").fetchall() == [(rows, True)]
