"""SQL over frames, plans with frames, and repairs from Python."""

import datetime
from decimal import Decimal
from pathlib import Path

import conveyorctl as conveyor
import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from support import through

pytestmark = pytest.mark.filterwarnings("ignore::conveyorctl.ConveyorWarning")


def test_sql_reads_frames_and_files():
    Path("rates.csv").write_text("shop,rate\na,2\n")
    times = pd.to_datetime(["2026-03-01 10:00", "2026-03-01 21:00", "2026-03-02 09:00"]).tz_localize("America/New_York")
    frames = {"raw_Orders": pd.DataFrame({"ts": times, "n": [1, 10, 100], "user": 1}), "users": [{"id": 1, "town": "x"}], "towns": pl.LazyFrame({"town": "x", "shop": "a"})}
    text = """SELECT date_trunc('day', ts) AS day, sum(n) / min(rate) AS n
        FROM raw_orders o JOIN users ON id = o.user JOIN towns USING (town) JOIN 'rates.csv' USING (shop) GROUP BY 1 ORDER BY 1"""
    result = conveyor.sql(text, **frames)
    assert list(result.to_pandas().day.dt.hour) == [0, 0] and pl.DataFrame(result)["n"].to_list() == [5.5, 50]
    assert duckdb.sql("SELECT sum(n) FROM result").fetchall() == [(55.5,)]
    with pytest.raises(conveyor.RunError, match="TRY_CAST"):
        conveyor.sql("SELECT s::INT FROM t", t={"s": ["1"] * 99 + ["x"]})
    assert [path.name for path in Path().iterdir()] == ["rates.csv"]


def test_sql_takes_no_option_from_a_comment_or_from_another_source():
    Path("good.csv").write_text("id,v\n1,1\n")
    Path("ragged.csv").write_text("id,v\n" + "1,1\n" * 50 + "1,1,1\n" + "1,1\n" * 49)
    accepted = "FROM read_csv('ragged.csv', ignore_errors = true) UNION ALL FROM 'good.csv'"
    assert len(conveyor.sql(accepted)) == len(duckdb.sql(accepted).fetchall()) == 100
    for text in [
        "SELECT id, 'ignore_errors' AS ignore_errors FROM read_csv('ragged.csv', ignore_errors = false) -- ignore_errors",
        "FROM 'ragged.csv' UNION ALL FROM read_csv('good.csv', ignore_errors = true)",
    ]:
        with pytest.raises(conveyor.RunError, match="rows-failed"):
            conveyor.sql(text)
    frame = pd.DataFrame({"ts": pd.to_datetime(["2026-03-01 10:00"]).tz_localize("America/New_York")})
    assert conveyor.sql("SELECT hour(ts) AS h FROM t -- no need to SET TimeZone", t=frame)["h"].to_pylist() == [10]


def test_names_with_underscores_and_frames_in_plans_and_dry_runs():
    job = conveyor.Pipeline("my_job", mode="job").source("raw_orders").lookup(table="all_shops", on=["shop"], name="with_town")
    job, inputs = job.sql("SELECT town FROM with_town").sink("clean_orders"), {"raw_orders": [{"shop": 1}], "all_shops": [{"shop": 1, "town": "x"}]}
    assert "raw_orders" in job.plan(inputs=inputs).text
    assert job.dry_run(inputs=inputs)["sinks"][0]["rows"] == [{"town": "x"}]
    assert job.run(inputs=inputs, outputs=["clean_orders"]).table("clean_orders").to_pylist() == [{"town": "x"}]


@pytest.mark.parametrize("later_runs", ["rebuild", "incremental"])
def test_a_repair_updates_the_report(later_runs):
    Path("in.csv").write_text("id,quantity,price\n1,2,5\n2,-3,5\n3,-1,7\n4,x,100\n")
    job = conveyor.Pipeline("p", mode="job", laterRuns=later_runs, dlq={"maxRatio": 1, "wholeRows": True})
    job = job.source("in", file={"path": "in.csv"}, schema={"quantity": "int64"}).compute(total="quantity * price").validate(rules={"positive": "quantity > 0"})
    job = job.python(lambda row: row, per="row").aggregate(compute={"total": "sum(total)"}).sink("out", file={"path": "report.csv", "existing": "replace"})
    result, total = job.run(), lambda: int(Path("report.csv").read_text().split()[1])
    assert result.replay("id = 2", correct={"quantity": "abs(quantity)"}, dry_run=True).notices and total() == 10
    assert result.replay("id = 2", correct={"quantity": "abs(quantity)"}).failed == 0 and total() == 25
    letters = job.dead_letters(fields=True).to_pandas()
    assert sorted(letters.id) == [3, 4]
    job.replay(edited=letters.assign(quantity=2))
    assert total() == 239 and not len(job.dead_letters())


@pytest.mark.parametrize("read", [str, pd.read_csv])
def test_dead_letters_that_pandas_has_saved_as_csv(read):
    Path("in.csv").write_text("name,price,city\nAl,1,Rome\nBo,oops,Köln\nO'Neil,?,a\\b\n")
    job = conveyor.Pipeline("p", mode="job", dlq={"maxRatio": 1}).source("in", file={"path": "in.csv"}, schema={"price": "int64"})
    (job := job.sink("out", file={"path": "out.csv"})).run()
    job.dead_letters(fields=True).to_pandas().assign(price=2).to_csv("failed.csv")
    conveyor.replay(job, edited=read("failed.csv"))
    assert Path("out.csv").read_text().split()[1:] == ["Al,1,Rome", "Bo,2,Köln", "O'Neil,2,a\\b"]


def test_a_time_with_an_offset_is_an_instant():
    query = "SELECT t::DATE::TEXT AS day, hour(t) AS h FROM (SELECT strptime(s, '%d/%b/%Y:%H:%M %z') AS t FROM log)"
    result = conveyor.sql(f"SET TimeZone = 'America/Los_Angeles'; {query}", log=[{"s": "07/Mar/2004:16:17 -0800"}])
    assert result.to_pylist() == [{"day": "2004-03-07", "h": 16}]


def test_strptime_of_a_date_that_the_source_has_parsed():
    Path("in.csv").write_text("day\n11/01/2019\n13/01/2019\n")
    assert conveyor.sql("SELECT day(try_strptime(day, '%d/%m/%Y')) AS d FROM 'in.csv'")["d"].to_pylist() == [11, 13]


@pytest.mark.parametrize(
    "query, advice",
    [
        ("SELECT unnest((SELECT {'d': max(a.b)} FROM t))", "by name"),
        ("FROM (UNPIVOT t ON a INTO n)", "INTO NAME"),
        ("FROM t POSITIONAL JOIN t u", "row_number"),
    ],
)
def test_sql_that_is_refused_has_an_alternative(query, advice):
    with pytest.raises(conveyor.InvalidError, match=advice):
        conveyor.sql(query, t=[{"a": {"b": 1}}])


def test_ordered_categories_are_not_compared_as_text():
    levels = ["low", "medium", "high"]
    df = pd.DataFrame({"id": range(4), "level": pd.Categorical([*levels, None], levels, ordered=True)})
    start = conveyor.Pipeline("p", mode="job").source("in")
    with pytest.raises(conveyor.InvalidError, match="ordered categories") as refusal:
        through(df, start.filter("level < 'high'"))
    ranks, labels = (df.assign(level=eval(code, {"df": df})) for code in refusal.value.help.split("`")[1::2])
    assert through(ranks, start.filter("level < 2"))["id"].to_pylist() == list(df.id[df.level < "high"])
    for frame, job in ((labels, start.filter("level = 'low'")), (df, start.filter("id < 1").select("level"))):
        assert through(frame, job)["level"].to_pylist() == ["low"]
    for frame in (df, pl.DataFrame({"id": range(3), "level": pl.Series(levels, dtype=pl.Enum(levels))})):
        for query in ("SELECT max(Level) FROM t", "SELECT * FROM t ORDER BY 2"):
            with pytest.raises(conveyor.InvalidError, match="ordered categories"):
                conveyor.sql(query, t=frame)
        assert len(conveyor.sql("SELECT level, count(*) FROM t WHERE level <> 'low' GROUP BY level", t=frame)) == 2


def test_parameters_of_sql_are_values():
    values = [1, -2, 2.5, None, True, "it's ${HOME} -- $1 ?", b"\x00", datetime.date(2026, 3, 1), datetime.datetime(2026, 3, 1, 2, 3, 4, 5), Decimal("-1.50"), ["a", "b"]]
    text = "SELECT " + ", ".join(f"? AS c{at}" for at in range(len(values)))
    assert conveyor.sql(text, values).to_pylist() == duckdb.sql(text, params=values).to_arrow_table().to_pylist()
    frame = pa.table({"n": [1, 2, 3]})
    assert conveyor.sql("SELECT n-$a AS n, '$a' AS t FROM f WHERE n > $b", params={"a": -1, "b": 2}, f=frame).to_pylist() == [{"n": 4, "t": "$a"}]
    assert conveyor.sql("SELECT sum(n) AS n FROM params", params=frame).to_pylist() == [{"n": 6}]
    with pytest.raises(conveyor.InvalidError, match=r"\$b has no value"):
        conveyor.sql("SELECT $a, $b", {"a": 1})


def test_sql_copies_to_a_file_each_time():
    for count in (3, 2):
        assert conveyor.sql("COPY (SELECT * FROM f) TO 'out.csv'", f=pa.table({"n": range(count)})).to_pylist() == [{"Count": count}]
        assert Path("out.csv").read_text().split() == ["n", *map(str, range(count))]
    for bound in (0, -1):
        assert conveyor.sql("COPY (FROM 'out.csv' WHERE n > ?) TO 'more.parquet';", [bound]).to_pylist() == [{"Count": 1 - bound}]
    assert sorted(path.name for path in Path().iterdir() if not path.name.startswith("_")) == ["more.parquet", "out.csv"]


def test_a_number_is_compared_next_to_ordered_categories():
    frame = pd.DataFrame({"units": [1, 3, 5], "band": pd.Categorical(["low", "high", "high"], ["low", "high"], ordered=True)})
    assert conveyor.sql("SELECT band, count(*) AS n FROM f WHERE units > 2 GROUP BY band", f=frame).to_pylist() == [{"band": "high", "n": 2}]


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("SELECT n FROM f WHERE n IN $all ORDER BY n", {"all": [1, 3]}),
        ("SELECT n FROM f WHERE n NOT IN $all ORDER BY n", {"all": []}),
        ("FROM (PIVOT f ON shop USING max(n) GROUP BY day) ORDER BY day", None),
        ("FROM (PIVOT (SELECT day + 1 AS m, n, ')' AS k FROM f) ON m USING max(n))", None),
        ("FROM (PIVOT f ON day USING max(n)) ORDER BY shop", None),
    ],
)
def test_lists_and_pivots_are_those_of_duckdb(text, values):
    f = pa.table({"n": [1, 2, 3], "shop": ["it's", "b", None], "day": [1, 1, 2]})
    assert conveyor.sql(text, values, f=f).to_pylist() == duckdb.sql(text, params=values).to_arrow_table().to_pylist()


def test_an_as_of_join_keeps_the_left_one_of_two_times_with_one_name():
    left = pd.DataFrame({"k": [1, 1], "ts": pd.to_datetime(["2026-01-02", "2026-01-04"])})
    right = pd.DataFrame({"k": [1, 1], "ts": pd.to_datetime(["2026-01-01", "2026-01-03"]), "rate": [1, 2]})
    job = conveyor.Pipeline("p", mode="job").source("l").source("r").join(with_="r", on="k", asOf=True, eventTime="ts").sink("out")
    found = job.run(inputs={"l": left, "r": right}, outputs=["out"]).table("out").sort_by("ts")
    assert found.to_pylist() == pd.merge_asof(left, right, on="ts", by="k").to_dict("records")


def test_a_join_numbers_a_column_that_both_inputs_have():
    inputs = {"l": pa.table({"k": [1], "name": ["a"], "name_1": ["b"]}), "r": pa.table({"k": [1], "name": ["c"]})}
    job = conveyor.Pipeline("p", mode="job").source("l").source("r").join(with_="r", on="k").sink("out")
    assert job.run(inputs=inputs, outputs=["out"]).table("out").to_pylist() == [{"k": 1, "name": "a", "name_1": "b", "name_2": "c"}]


def test_ignore_errors_accepts_any_share_of_bad_rows():
    Path("few.csv").write_text("id,n\n1,a\n2,b,extra\n3,c\n4,d\n")
    assert conveyor.sql("FROM read_csv('few.csv', ignore_errors = true)")["id"].to_pylist() == [1, 3, 4]
