"""Implicit casts, calendars, lambdas, dependent joins, samples and summaries against DuckDB."""

import csv
import io
from datetime import datetime, timedelta
from itertools import pairwise

import pytest
from answers import difference
from expressions import TABLE
from rigs import ROOT
from sql_scripts import script

QUERIES = [line.rstrip(";") for line in (ROOT / "tests/scenarios/forms.sql").read_text().splitlines() if line and not line.startswith("--")]
VIEW = "CREATE VIEW t AS FROM 't.parquet'; CREATE VIEW o AS FROM t;\n"


@pytest.fixture(autouse=True)
def table(db):
    db.execute(f"COPY ({TABLE}) TO 't.parquet'; {VIEW}")


def rows(job, sql):
    done = script(job, VIEW + sql)
    assert done.returncode == 0, done.stderr
    return list(csv.DictReader(io.StringIO(done.stdout)))


@pytest.mark.parametrize("zone", ["UTC", "America/New_York", "Asia/Kolkata"])
def test_each_form_gives_duckdbs_rows(zone, job, db):
    start = f"SET TimeZone = '{zone}';\n"
    db.execute(start)
    queries = QUERIES if zone == "UTC" else [sql for sql in QUERIES if {"z", "day", "TIMESTAMPTZ"} & set(sql.translate(str.maketrans("(),.:", "     ")).split())]
    done = script(job, start + VIEW + "".join(f"COPY ({sql}) TO 'out/{n}.parquet';\n" for n, sql in enumerate(queries)))
    assert done.returncode == 0, done.stderr
    found = {sql: difference(db.sql(f"FROM 'out/{n}.parquet'").fetchall(), db.sql(sql).fetchall()) for n, sql in enumerate(queries)}
    assert not any(found.values()), "\n".join(f"{why}: {sql}" for sql, why in found.items() if why)


def test_a_quotient_from_a_subquery_is_rounded_exactly(job):
    rates = "WITH rates AS (SELECT cents, (cents / 100)::DECIMAL(9, 2) / 30 AS daily FROM range(1, 6001) r(cents))"
    wrong = "round(daily * 15, 2)::DECIMAL(9, 2) * 100 <> (cents + 1) // 2 OR floor(daily * 3000) <> cents"
    assert rows(job, f"{rates} SELECT count(*) FILTER ({wrong}) AS wrong FROM rates") == [{"wrong": "0"}]


def test_a_join_removes_the_rows_whose_cast_would_fail(job):
    texts = "(SELECT id, n, if(n = 1, 'bad', id::VARCHAR) AS x FROM t)"
    joined = f"SELECT CAST(x AS INT) AS x FROM {texts} JOIN (SELECT DISTINCT n FROM t WHERE id = 1) USING (n)"
    assert rows(job, f"SELECT sum(x) AS total FROM ({joined}) WHERE x > 15") == [{"total": "38"}]


def test_a_row_that_fails_in_a_lambda_is_a_dead_letter(job):
    job.add([{"n": 1, "l": ["1", "2"]}, {"n": 2, "l": ["x"]}, {"n": 3, "l": []}])
    job.define(steps=[{"compute": {"l": "list_transform(l, x -> x::INT / 2 + n)"}}]).run()
    assert {row["n"]: row["l"] for row in job.rows()} == {1: [1.5, 2], 3: []} and len(job.dead_letters()) == 1


@pytest.mark.parametrize(("clause", "least", "most"), [
    ("USING SAMPLE 50", 50, 50), ("USING SAMPLE reservoir(50 ROWS) REPEATABLE (3)", 50, 50), ("TABLESAMPLE 10% (bernoulli)", 150, 250),
    ("WHERE range % 2 = 0 USING SAMPLE 10 PERCENT", 60, 140),
])
def test_a_sample_has_its_size_and_covers_the_table(clause, least, most, job):
    chosen = [int(row["range"]) for row in rows(job, f"SELECT * FROM range(2000) {clause}")]
    assert least <= len(set(chosen)) == len(chosen) <= most and min(chosen) < 300 and max(chosen) > 1700


def test_another_seed_gives_another_sample(job):
    first, again, other = (rows(job, f"SELECT id FROM t USING SAMPLE 5 ROWS (reservoir, {seed}) ORDER BY id") for seed in (1, 1, 2))
    assert first == again != other


def test_a_summary_has_duckdbs_columns_and_exact_figures(job, db):
    ours, theirs = rows(job, "SUMMARIZE t"), db.sql("SUMMARIZE t")
    assert list(ours[0]) == theirs.columns
    for own, other in zip(ours, (dict(zip(theirs.columns, row, strict=True)) for row in theirs.fetchall()), strict=True):
        exact = ["column_name", "column_type", "min", "max", "count", "null_percentage"]
        assert [own[name] for name in exact] == [str(other[name]) for name in exact]
        assert [own[name] == "" for name in ("avg", "std", "q50")] == [other[name] is None for name in ("avg", "std", "q50")], own
    [(median,)] = db.sql("SELECT median(id)::VARCHAR FROM t").fetchall()
    assert [(row["column_name"], row["q50"]) for row in rows(job, "SUMMARIZE SELECT id, [n] AS l, i > 0 AS b FROM t")] == [("id", median), ("l", ""), ("b", "")]
    assert [row["q50"] for row in rows(job, "SUMMARIZE SELECT id FROM t WHERE id IN (1, 2)")] == ["1.5"]


def test_a_frame_of_days_in_a_stream_has_the_days_of_the_zone(job, db):
    """Each run ends in or near an hour that Berlin repeats or skips, or a day after it."""
    sql = "SELECT n, sum(n) OVER (ORDER BY t RANGE INTERVAL 1 DAY PRECEDING) AS total FROM input"
    times = [start + timedelta(minutes=20 * step) for start in (datetime(2026, 3, 28), datetime(2026, 10, 24)) for step in range(200)]
    job.define({"file": {"path": "in/*.ndjson"}, "eventTime": {"column": "t"}}, steps=[{"sql": sql}], mode="streaming", timeZone="Europe/Berlin")
    for first, end in pairwise([0, 148, 150, 276, 277, 279, 350, 400]):
        job.add({"n": n, "t": f"{times[n].isoformat()}Z"} for n in range(first, end))
        job.run("run", "--drain-when-idle", "300ms", *["--final"] * (end == 400))
    db.execute("SET TimeZone = 'Europe/Berlin'; CREATE VIEW input AS SELECT n, t::TIMESTAMPTZ AS t FROM read_json('in/*.ndjson', columns = {n: 'INT', t: 'TEXT'})")
    expected = db.sql("SELECT x.n, sum(y.n) FROM input x JOIN input y ON y.t BETWEEN x.t - INTERVAL 1 DAY AND x.t GROUP BY x.n").fetchall()
    assert not difference([(row["n"], row["total"]) for row in job.rows()], expected)


def test_paths_that_need_many_rows_give_duckdbs_rows(job, db):
    """Groupings merge each other's partial rows, also if the finest fills its table or has too many groups to be combined."""
    db.execute("""COPY (SELECT i AS id, i % 3 AS a, nullif(hash(i) % 5, 0)::INT AS b, 'key number ' || i // 4 AS many, nullif(hash(i + 1) % 999, 7)::INT AS n,
        (n / 8)::DECIMAL(9, 3) AS d, 'w' || hash(i + 2) % 5000 AS s, TIMESTAMP '1969-12-01' + to_milliseconds((hash(i) % 1e10::BIGINT)::BIGINT) AS t
        FROM range(130000) r(i)) TO 'big.parquet'; CREATE VIEW big AS FROM 'big.parquet'""")
    queries = [
        "SELECT a, b, grouping(a, b), count(*), sum(d), avg(n), stddev(n), min(s), max(d), count(n) FILTER (WHERE a > 0) FROM big GROUP BY CUBE (a, b)",
        "SELECT * FROM (SELECT a, many, count(*) AS c, sum(d), max(s) FROM big GROUP BY ROLLUP (a, many)) WHERE c > 1",
        "SELECT * FROM (SELECT b, id, count(*) AS c, sum(d) FROM big GROUP BY ROLLUP (b, id)) WHERE c > 1",
        "SELECT a, b, count(DISTINCT n), median(n) FROM big GROUP BY GROUPING SETS ((a), (a, b), (b))",
        "SELECT a, arg_min(s, id), arg_max(d, id), max(t::TEXT), min(d::TEXT::DECIMAL(12, 4)), max(t + n * INTERVAL 1 DAY), sum(hour(t))::BIGINT FROM big GROUP BY a",
        "SELECT b, sum(CASE WHEN a = 1 THEN d ELSE 0 END), max(CASE WHEN n < 9 THEN s WHEN n < 99 THEN 'some' END), max(regexp_extract(s, '(1)(.)', 2)) FROM big GROUP BY b",
    ]
    done = script(job, "CREATE VIEW big AS FROM 'big.parquet';" + "".join(f"COPY ({sql}) TO 'out/{n}.parquet';\n" for n, sql in enumerate(queries)))
    assert done.returncode == 0, done.stderr
    found = {sql: difference(db.sql(f"FROM 'out/{n}.parquet'").fetchall(), db.sql(sql).fetchall()) for n, sql in enumerate(queries)}
    assert not any(found.values()), "\n".join(f"{why}: {sql}" for sql, why in found.items() if why)
