"""An expression has one meaning wherever it stands. DIALECT_SEEDS sets the number of seeds."""

import csv
import math
import os
import random
import time
from decimal import Decimal
from fractions import Fraction

import pyarrow
import pytest
from answers import difference
from expressions import TABLE, Expressions
from rigs import SEED
from sql_scripts import script

FILE = {"file": {"path": "t.parquet"}}


def in_four_forms(job, db, expressions, zone="UTC"):
    """Runs them as a script, a query, single SELECTs and a `compute`, and returns the names of the files. Each has `id`, `c0`, `c1` and so on."""
    items = [f"{one} AS c{n}" for n, one in enumerate(expressions)]
    done = script(job, f"SET TimeZone = '{zone}'; COPY (SELECT id, {', '.join(items)} FROM 't.parquet') TO 'script.parquet'")
    assert done.returncode == 0, done.stderr
    steps = [{"sql": f"SELECT *, {', '.join(items[at : at + 4])} FROM input"} for at in range(0, len(items), 4)]
    steps[-1]["name"] = "single"
    steps += [{"name": "query", "from": "in", "sql": f"SELECT id, {', '.join(items)} FROM input ORDER BY id"}]
    steps += [{"name": "computed", "from": "in", "compute": {f"c{n}": one for n, one in enumerate(expressions)}}]
    sinks = [{"name": name, "from": name, "file": {"path": f"{name}.parquet"}} for name in ("single", "query", "computed")]
    job.spec = {"mode": "job", "timeZone": zone, "parallelism": 1, "source": {"name": "in", **FILE}, "steps": steps, "sinks": sinks}
    job.run()
    files = [f"'{name}.parquet'" for name in ("script", "single", "query", "computed")]
    assert len({str(db.sql(f"SELECT COLUMNS('^c[0-9]') FROM {file}").types) for file in files}) == 1
    return files


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("DIALECT_SEEDS", 1))))
def test_seeded_expressions(seed, job, db):
    zone, expressions, wrong = ["UTC", "America/New_York", "Asia/Kolkata"][seed % 3], Expressions(seed).of_each_form(), {}
    db.execute(f"COPY ({TABLE}) TO 't.parquet'; SET TimeZone = '{zone}'")

    def values(column, file):
        rows = db.sql(f"SELECT {column} AS x FROM {file} ORDER BY id")
        return (rows.select("x::VARCHAR") if "TIME" in str(rows.types) else rows).fetchall()

    for file in in_four_forms(job, db, expressions, zone):
        wrong |= {one: f"{why}, in {file}" for n, one in enumerate(expressions) if (why := difference(values(f"c{n}", file), values(one, "'t.parquet'"), True))}
    assert not wrong, "\n".join(f"{one}: {why}" for one, why in wrong.items())


def test_a_repeated_hour_keeps_its_offset(job, db):
    """As in PostgreSQL. DuckDB gives the later hour, which is after the time itself."""
    done = script(job, "SET TimeZone = 'America/New_York'; SELECT date_trunc('hour', TIMESTAMPTZ '2026-11-01 01:30:00-04') AS t")
    assert done.stdout == "t\n2026-11-01 01:00:00-04\n"


def rounded(value, digits):
    return Fraction(math.floor(abs(value) * 10**digits + Fraction(1, 2)) * (1 if value > 0 else -1), 10**digits)


def test_quotients_and_means_of_decimals_are_rounded_exactly(job, db):
    dice = random.Random(SEED)
    rows = [(n, Decimal(dice.randrange(-(10 ** dice.choice([3, 9])), 10**4)) / 100, dice.choice([2, 4, 8, -2, 3, 40])) for n in range(200)]
    db.execute(f"COPY (SELECT id, d::DECIMAL(18, 2) AS d, n FROM (VALUES {', '.join(f'({i}, {d}, {n})' for i, d, n in rows)}) t(id, d, n)) TO 't.parquet'")
    exact = {
        "round(d / n, 2)": lambda q: rounded(q, 2), "round((d / n - 1) * 100.0)": lambda q: rounded((q - 1) * 100, 0), "(100 * d / n)::BIGINT": lambda q: rounded(100 * q, 0),
        "(d / n)::DECIMAL(38, 20)": lambda q: rounded(q, 20), "floor(d / n * 200)": lambda q: math.floor(q * 200), "round(coalesce(d / nullif(n, 0), 0), 2)": lambda q: rounded(q, 2),
    }

    def fractions(sql):
        return [[Fraction(str(value)) for value in row] for row in db.sql(sql).fetchall()]

    for file in in_four_forms(job, db, list(exact)):
        assert fractions(f"SELECT COLUMNS('^c') FROM {file} ORDER BY id") == [[of(Fraction(d) / n) for of in exact.values()] for _, d, n in rows], file
    for steps in (
        [{"sql": "SELECT id // 2 AS k, round(avg(d), 2) AS m FROM input GROUP BY 1"}],
        [{"sql": "WITH w AS (SELECT DISTINCT id // 2 AS k, avg(d) OVER (PARTITION BY id // 2) AS a FROM input) SELECT k, round(a, 2) AS m FROM w"}],
        [{"compute": {"k": "id // 2"}}, {"aggregate": {"key": ["k"], "compute": {"m": "round(sum(d) / count(*), 2)"}}}],
    ):
        job.define(FILE, {"file": {"path": "means.parquet"}}, steps=steps).run()
        assert fractions("SELECT m FROM 'means.parquet' ORDER BY k") == [[rounded(Fraction(a[1] + b[1]) / 2, 2)] for a, b in zip(rows[::2], rows[1::2], strict=True)], steps


@pytest.mark.parametrize(("settings", "half"), [({}, 3.5), ({"dialect": "datafusion"}, 3), ({"dialect": "duckdb"}, 3.5)])
def test_every_place_of_a_manifest_has_its_dialect(settings, half, job):
    job.add([{"n": 7}])
    holds = f"n / 2 = {half}"
    steps = [
        {"filter": holds}, {"validate": {"rules": [holds]}}, {"split": {"taken": holds}},
        {"from": "taken", "join": {"with": "in", "on": ["n"], "where": holds}},
        {"aggregate": {"key": ["n"], "compute": {"a": "sum(n) / 2"}}}, {"over": {"orderBy": ["n // 2 DESC"], "compute": {"b": "sum(n) / 2"}}},
        {"sql": "SELECT t.N, a, b, t.n / 2 AS c, len('ab') AS d FROM input t"},
    ]
    job.define(sink={"file": {"path": "out/", "format": "ndjson"}, "when": holds}, steps=steps, **settings).run()
    assert job.rows() == [{"n": 7, "a": half, "b": half, "c": half, "d": 2}]


def test_nullif_keeps_a_local_time_in_the_datafusion_dialect_with_a_zone(job, db):
    db.execute("COPY (SELECT TIMESTAMP '2026-03-01' AS t, DATE '2026-03-01' AS day) TO 't.parquet'")
    sql = "SELECT count(*) AS n FROM input x JOIN input y ON nullif(x.t, TIMESTAMPTZ '2026-03-30 23:00:00') = y.day"
    job.define(FILE, steps=[{"sql": sql}], dialect="datafusion", timeZone="America/New_York").run()
    assert job.numbers() == [1]


def test_a_correction_and_a_window_have_the_rules_of_their_pipeline(job, other):
    job.add([{"n": 7, "x": -1.5, "t": "2026-03-01T23:30:00Z"}])
    job.define(steps=[{"validate": {"rules": ["x > 0"]}}], timeZone="Asia/Tokyo").run()
    job.run("dlq", "replay", "--correct", "x = n / 2 + day(t)")
    assert [row["x"] for row in job.rows()] == [5.5]
    other.add([{"t": "2026-03-01T23:30:00Z"}])
    other.define(steps=[{"aggregate": {"window": {"size": "1d"}, "eventTime": "t"}}], timeZone="Asia/Tokyo").run()
    assert [row["window_start"] for row in other.rows()] == ["2026-03-01T15:00:00Z"]


@pytest.mark.parametrize("dialect, half", [("postgres", 3), ("duckdb", 3.5)])
def test_a_correction_divides_as_its_pipeline_does(dialect, half, job):
    job.add([{"n": 7, "x": -1.5}])
    job.define(steps=[{"validate": {"rules": ["x > 0"]}}, {"compute": {"half": "n / 2"}}], dialect=dialect).run()
    job.run("dlq", "replay", "--correct", "x = n / 2")
    assert job.rows() == [{"n": 7, "x": half, "half": half}]


@pytest.mark.parametrize("later_runs", ["rebuild", "incremental"])
def test_now_is_the_start_of_the_run_also_after_a_kill(later_runs, job):
    def times():
        return {pyarrow.scalar(row["at"]).cast(pyarrow.timestamp("us", "UTC")).value / 1e6 for file in job.folder.glob("out/*.csv") for row in csv.DictReader(file.open())}

    job.add({"n": n} for n in range(150000))
    steps, began = [{"rate_limit": {"rowsPerSecond": 50000, "burst": 1}}, {"filter": "n % 1000 = 0"}, {"compute": {"at": "now()"}}], time.time()
    job.define(sink={"file": {"path": "out/", "format": "csv"}}, steps=steps, laterRuns=later_runs, parallelism=1, checkpoint={"interval": "50ms"}).start()
    job.until(lambda: len(list(job.folder.glob(".conveyor/store/pipelines/default/case/manifests/*.json"))) > 1)
    job.kill()
    killed = time.time()
    job.run()
    [first] = times()
    assert began < first < killed
    job.add([{"n": 0}])
    job.run()
    assert max(times()) > killed and (first in times()) == (later_runs == "incremental")


def test_now_is_refused_where_its_value_would_outlast_the_run(job):
    job.add([{"day": "2026-03-01"}])
    steps = [{"sql": "SELECT count(*) FILTER (WHERE day < current_date) AS n FROM input"}]
    job.define(steps=steps).fails("set `laterRuns: rebuild`")
    job.define(steps=steps, laterRuns="rebuild").run()
    assert job.numbers() == [1]


def test_deeply_nested_coalesce_plans_and_evaluates_only_what_a_row_needs(job):
    job.add({"n": n, "s": s} for n, s in [(0, "40"), (77, "unused"), (3, "bad")])
    nested = "n"
    for level in range(20):
        nested = f"coalesce(nullif({nested}, {level}), CAST(s AS BIGINT))"
    job.define(steps=[{"compute": {"n": nested}}]).run()
    assert job.numbers() == [40, 77] and [row["code"] for row in job.dead_letters()] == ["cast-failed"]
