"""A function gives the answer of pandas or Polars, or a refusal whose advice gives it. FUNCTION_ROWS sets the larger size."""

import functools
import json
import os
import time
import uuid
from pathlib import Path

import conveyorctl as conveyor
import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from support import through

START = conveyor.Pipeline("p", mode="job").source("in")
ROWS = int(os.environ.get("FUNCTION_ROWS", 3000))
ROW_WISE = {
    "pandas row sum": lambda f: f.assign(y=f.select_dtypes("number").sum(axis=1)),
    "pandas filter": lambda f: f[f.x > 40],
    "pandas filter without id": lambda f: f.loc[f.x > 40, ["shop"]],
    "pandas split": lambda f: f.assign(y=f.mail.str.split("@").str[1]),
    "pandas hour": lambda f: f.assign(y=f.ts.dt.hour, day=f.ts.dt.normalize()),
    "pandas zone": lambda f: f.assign(y=f.ts.dt.tz_convert("Asia/Tokyo")),
    "pandas map": lambda f: f.assign(y=f.shop.map({"a": "north", "b": "south"})),
    "pandas cut": lambda f: f.assign(y=pd.cut(f.x, [0, 50, 200], labels=["low", "high"])),
    "pandas explode": lambda f: f.assign(y=f.mail.str.split("@")).explode("y"),
    "pandas categories": lambda f: f[f.level > "low"],
    "pandas dropna": lambda f: f.dropna(),
    "polars when": lambda f: f.with_columns(y=pl.when(pl.col("x") > 50).then(pl.col("shop"))),
    "polars lazy": lambda f: f.lazy().filter(pl.col("x") > 40).select("id", y=pl.col("ts").dt.hour()),
}
OF_ALL_ROWS = {
    "pandas share": lambda f: f.assign(y=f.x / f.x.sum()),
    "pandas groupby": lambda f: f.groupby("shop").x.sum(),
    "pandas transform": lambda f: f.assign(y=f.groupby("shop").x.transform("mean")),
    "pandas cumsum": lambda f: f.assign(y=f.x.cumsum()),
    "pandas rolling": lambda f: f.assign(y=f.x.rolling(3).mean()),
    "pandas rank": lambda f: f.assign(y=f.x.rank()),
    "pandas ffill": lambda f: f.ffill(),
    "pandas mean for nulls": lambda f: f.fillna({"gap": f.gap.mean()}),
    "pandas duplicates": lambda f: f.drop_duplicates("mail"),
    "pandas sort": lambda f: f.sort_values(["x", "id"]),
    "pandas nlargest": lambda f: f.nlargest(3, "x"),
    "pandas qcut": lambda f: f.assign(y=pd.qcut(f.x, 2, labels=False)),
    "pandas dummies": lambda f: pd.get_dummies(f, columns=["shop"]),
    "pandas pivot": lambda f: f.pivot_table(index="level", columns="shop", values="x").rename_axis(columns=None),
    "pandas resample": lambda f: f.resample("D", on="ts").x.sum(),
    "polars diff": lambda f: f.with_columns(y=pl.col("x").diff()),
    "polars over": lambda f: f.with_columns(y=pl.col("x").max().over("shop")),
    "polars group_by": lambda f: f.group_by("shop").agg(pl.len(), pl.col("x").median()).sort("shop"),
    "polars index": lambda f: f.with_row_index(),
}


@functools.cache
def sales(rows):
    """The only null, the only duplicate and one shop come late."""
    dice, ids = np.random.default_rng(1), np.arange(rows)
    frame = pd.DataFrame({"id": ids, "shop": np.array(["a", "b"])[ids % 2], "x": dice.uniform(1, 100, rows), "gap": ids * 1.0})
    frame["mail"] = [f"u{n % (rows - 1)}@x.example" for n in ids]
    frame["ts"] = pd.date_range("2026-03-07 22:00", periods=rows, freq="7min", tz="America/New_York")
    frame["level"] = pd.Categorical.from_codes(ids % 3, ["low", "medium", "high"], ordered=True)
    frame.loc[rows - 2, ["gap", "shop"]] = None, "c"
    return frame


def assert_same(table, expected):
    expected = expected.to_pandas() if isinstance(expected, pl.DataFrame) else expected
    expected = expected.reset_index(drop=expected.index.names == [None])
    expected = expected.astype({name: "str" for name, kind in expected.dtypes.items() if kind == "category"})
    pd.testing.assert_frame_equal(table.to_pandas(), expected, check_dtype=False)


@pytest.mark.parametrize("rows", [4, ROWS])
@pytest.mark.parametrize("name", ROW_WISE | OF_ALL_ROWS)
def test_a_function_gives_the_answer_of_its_library(name, rows):
    function, settings = (ROW_WISE | OF_ALL_ROWS)[name], {"takes": name.split()[0]}
    frame = sales(rows) if "pandas" in name else pl.from_pandas(sales(rows))
    if name in OF_ALL_ROWS:
        with pytest.raises(conveyor.InvalidError, match='per="input"'):
            through(frame, START.python(function, **settings))
        settings["per"] = "input"
    try:
        table = through(frame, START.python(function, **settings))
    except conveyor.InvalidError as error:
        assert name in ("pandas dummies", "pandas pivot") and rows > 10_000, error
        table = through(frame, START.python(function, schema=json.loads(error.help.partition(": ")[2]), **settings))
    assert_same(table, function(frame) if "pandas" in name else function(frame).lazy().collect())


def test_columns_that_depend_on_the_rows_come_from_the_first_result():
    function, before = OF_ALL_ROWS["pandas dummies"], START.filter("id >= 0")
    assert_same(through(sales(4), before.python(function, takes="pandas", per="input")), function(sales(4)))
    split = ROW_WISE["pandas split"]
    assert_same(through(sales(4), before.python(split, takes="pandas")), split(sales(4)))


def test_columns_that_only_later_rows_have_are_declared_as_printed():
    function, before = OF_ALL_ROWS["pandas dummies"], START.filter("id >= 0")
    frame = pd.DataFrame({"id": range(30_001), "shop": ["a"] * 30_000 + ["c"]})
    with pytest.raises(conveyor.InvalidError, match="shop_c") as refusal:
        through(frame, before.python(function, takes="pandas", per="input"))
    schema = json.loads(refusal.value.help.partition(": ")[2])
    assert_same(through(frame, before.python(function, takes="pandas", per="input", schema=schema)), function(frame))


def from_file(text):
    Path("in.csv").write_text(text)
    return conveyor.Pipeline("p", mode="job").source("in", file={"path": "in.csv"})


@pytest.mark.parametrize("takes", ["pandas", "row"])
def test_a_function_is_planned_on_real_rows(takes):
    rates = {"DE": 0.19, "FR": 0.2}
    function = {"pandas": lambda frame: frame.assign(rate=frame.country.map(rates)), "row": lambda row: {**row, "rate": rates[row["country"]]}}[takes]
    job = from_file("id,country\n1,de\n2,fr\n3,xx\n").filter("id < 3").compute(country="upper(country)").python(function, **{"per" if takes == "row" else "takes": takes})
    assert job.sink("out").run(outputs=["out"]).table("out")["rate"].to_pylist() == [0.19, 0.2]


@pytest.mark.parametrize("rows", [3, 5000])
@pytest.mark.parametrize("source", ["file", "frame"])
def test_a_function_sees_each_row_once(source, rows):
    seen = []

    def new_only(row):
        seen.append(row["id"])
        return row if seen.count(row["id"]) == 1 else None

    ids = [n % (rows - 1) for n in range(rows)]
    job = from_file("id\n" + "".join(f"{n}\n" for n in ids)).python(new_only, per="row").sink("out")
    table = job.run(outputs=["out"], inputs={"in": pa.table({"id": ids})} if source == "frame" else None).table("out")
    assert seen == ids and table["id"].to_pylist() == ids[:-1]


def test_groups_are_whole_and_in_order():
    def ends(group: pd.DataFrame):
        return {"first": group.id.iloc[0], "last": group.id.iloc[-1], "size": len(group)}

    frame = sales(30_000)[["id", "x"]].assign(key=lambda f: np.where(f.id % 2, 0, f.id % 90))
    assert_same(through(frame, START.python(ends, groupBy="key")), frame.groupby("key").id.agg(["first", "last", "size"]))
    expected = frame.sort_values("x").groupby("key", sort=False).id.agg(["first", "last", "size"])
    assert_same(through(frame, START.sort("x").python(ends, groupBy="key")), expected)
    with pytest.raises(conveyor.ConveyorError, match="raise the step's `maxInputBytes`"):
        through(frame, START.python(ends, groupBy="key", maxInputBytes="100KiB"))


def test_a_bad_row_or_group_is_a_dead_letter():
    rows, start = [{"k": n // 2, "n": n} for n in range(6)], conveyor.Pipeline("p", mode="job", dlq={"maxRatio": 1}).source("in")
    with pytest.warns(conveyor.ConveyorWarning, match="1 rows"):
        assert through(rows, start.python(lambda row: [{"y": 6 // row["n"]}] * row["k"], per="row"))["y"].to_pylist() == [3, 2, 1, 1, 1, 1]
    with pytest.warns(conveyor.ConveyorWarning, match="2 rows"):
        assert through(rows, start.python(lambda group: 8 // group["n"][0].as_py(), groupBy=["k"])).to_pydict() == {"k": [1, 2], "value": [4, 2]}


def test_a_function_gets_the_index_and_may_be_random_and_share_a_connection():
    connection = duckdb.connect()

    def hours(frame: pd.DataFrame):
        return frame.assign(hour=frame.index.hour, key=[str(uuid.uuid4()) for _ in frame.x], one=connection.execute("SELECT 1").fetchone()[0])

    frame = sales(ROWS).set_index("ts").rename_axis(None)[["x"]]
    table = through(frame, START.python(hours))
    assert table["hour"].to_pylist() == list(frame.index.hour) and table["index"].to_pylist() == list(frame.index)


@pytest.mark.parametrize("rows", [4, 20_000])
def test_a_function_that_always_fails_shows_its_traceback(rows):
    calls = []

    def parse_numbers(batch):
        calls.append(len(batch))
        return {"n": pa.array([int(text) for text in batch["s"].to_pylist()], pa.int64())}

    with pytest.raises(conveyor.RunError, match=r"(?s)parse_numbers.*int\(text\).*ValueError") as failure:
        through({"s": ["1.5"] * rows}, START.python(parse_numbers))
    assert len(calls) < 300 and "grpc" not in str(failure.value)
    with pytest.raises(conveyor.InvalidError, match='takes="pandas"'):
        through({"s": ["1.5"]}, START.python(lambda frame: frame.assign(n=1)))


@pytest.mark.parametrize("per, edit", [("indexed-batch", ("+ 0", "+ 28")), ("auto", ("RATE = 2", "RATE = 30"))])
def test_an_edited_function_of_a_notebook_is_an_edit(per, edit):
    def cell(text, **options):
        exec(text, names := {"__name__": "__main__"})
        report = conveyor.Pipeline("p", mode="job", laterRuns="incremental").source("in", file={"path": "*.ndjson"}).python(names["convert"], per=per)
        report.aggregate(compute={"total": "sum(v)"}).sink("out", file={"path": "report.csv", "existing": "replace"}).run(**options)
        return Path("report.csv").read_text().split()[1]

    text = "RATE = 2\ndef rate(): return RATE + 0\ndef convert(batch): return {'v': [rate()] * len(batch)}"
    for total in "24":
        Path(f"{total}.ndjson").write_text(f'{{"v": {total}}}\n')
        assert cell("\n" * int(total) + text) == total
    with pytest.raises(conveyor.InvalidError, match="reset"):
        cell(text.replace(*edit))
    assert cell(text.replace(*edit), reset=True) == "60"


def test_groups_stay_whole_through_kills():
    Path("sizes.py").write_text("def size(group):\n    return {'rows': len(group)}\n")
    Path("in.csv").write_text("k\n" + "".join(f"{n % 7}\n" for n in range(700)))
    job = conveyor.Pipeline("p", mode="job", checkpoint={"interval": "100ms"}, parallelism=1).source("in", file={"path": "in.csv"})
    job = job.rate_limit(rowsPerSecond=200, burst=10).python(file="sizes.py", function="size", groupBy=["k"]).sink("out", file={"path": "out"})
    for seconds in (0.7, 1.3):
        run = job.start()
        time.sleep(seconds)
        run.kill()
    job.run()
    assert duckdb.sql("FROM 'out/*.ndjson' ORDER BY k").fetchall() == [(k, 100) for k in range(7)]


def test_periods_and_intervals_are_text(capfd):
    frame = pd.DataFrame({"k": ["a", "b"], "day": pd.to_datetime(["2026-03-04", None]), "n": [1, 50]})
    step = START.python(lambda f: f.assign(day=f.day.dt.to_period("M"), n=pd.cut(f.n, [0, 9])), takes="pandas", groupBy="k")
    assert through(frame, step).to_pydict() == {"k": ["a", "b"], "day": ["2026-03", None], "n": ["(0, 9]", None]}
    assert capfd.readouterr().err == ""


def test_dates_of_a_file_are_datetimes_in_pandas():
    Path("in.csv").write_text("day,due,at\n2024-01-05,2024-01-06,2024-01-07\n2024-02-05,,2024-02-07\n")
    job = conveyor.Pipeline("p", mode="job").source("in", file={"path": "in.csv"})

    steps = job.python(lambda f: f.assign(month=f.day.dt.month, at=f["at"] + pd.Timedelta("6h"))[f.day >= "2024-02-01"], takes="pandas")
    steps.sink("out", file={"path": "out.csv"}).run()
    assert Path("out.csv").read_text().splitlines()[1].replace("T", " ") == "2024-02-05,,2024-02-07 06:00:00,2"


def test_polars_sorts_an_enum_by_its_order():
    frame = pl.DataFrame({"size": ["small", "large", "medium"]}, schema={"size": pl.Enum(["small", "medium", "large"])})
    assert through(frame, START.python(lambda f: f.sort("size"), takes="polars", per="input"))["size"].to_pylist() == ["small", "medium", "large"]


@pytest.mark.parametrize("index", [[30, 10, 20], pd.MultiIndex.from_tuples([("a", 3), ("a", 1), ("b", 2)])])
def test_a_function_aligns_by_an_unnamed_index(index):
    frame = pd.DataFrame({"n": [1, 2, 3]}, index=index)
    other = pd.Series([300, 200, 100], index=frame.index[::-1])
    table = through(frame, START.python(lambda f: f.assign(m=other), takes="pandas"))
    assert table["m"].to_pylist() == [100, 200, 300] and not any(name.startswith("_") for name in table.schema.names)
