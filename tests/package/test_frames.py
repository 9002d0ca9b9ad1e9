"""Frames of each library come back with equal values. FRAME_SEEDS sets the number of random tables."""

import os
import random
import subprocess
import sys
from datetime import date, datetime, UTC
from decimal import Decimal
from pathlib import Path

import conveyorctl as conveyor
import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
from polars.testing import assert_frame_equal
from support import START, through, written

NANOSECONDS = [0, -1, 1_700_000_000_123_456_789, -(2**62), 2**62 + 1]
LEAVES = {
    pa.bool_(): [True, False],
    pa.int8(): [-128, 127],
    pa.int64(): [-(2**63), 2**63 - 1, 2**53 + 1, 0],
    pa.uint64(): [0, 2**64 - 1, 2**63],
    pa.float32(): [0.5, float("-inf")],
    pa.float64(): [0.1, 5e-324, 1.7976931348623157e308, float("inf")],
    pa.string(): ["", "é\0😀", "NULL", "longer than twelve bytes"],
    pa.binary(): [b"", b"\xff\0" * 9],
    pa.decimal128(38, 9): [Decimal("9" * 29 + "." + "9" * 9), Decimal("-0.000000001")],
    pa.decimal128(5, 2): [Decimal("-999.99"), Decimal("0.10")],
    pa.date32(): [date.min, date.max],
    pa.time64("us"): [0, 86_399_999_999],
    pa.duration("us"): [-1, 10**15],
    pa.timestamp("ns"): NANOSECONDS,
    pa.timestamp("ns", "UTC"): NANOSECONDS,
    pa.timestamp("us", "UTC"): [-1, 1_700_000_000_123_456],
}


def random_type(rng, depth=2):
    match rng.randrange(4) if depth else 0:
        case 1:
            return pa.list_(random_type(rng, depth - 1))
        case 2:
            return pa.struct({name: random_type(rng, depth - 1) for name in ("a", "b c")})
        case 3:
            return pa.map_(pa.string(), random_type(rng, depth - 1))
    return rng.choice(list(LEAVES))


def random_value(rng, kind):
    if rng.random() < 0.2:
        return None
    if pa.types.is_struct(kind):
        return {field.name: random_value(rng, field.type) for field in kind}
    if pa.types.is_map(kind):
        return [(key, random_value(rng, kind.item_type)) for key in "xyz"[: rng.randrange(4)]]
    if pa.types.is_list(kind):
        return [random_value(rng, kind.value_type) for _ in range(rng.randrange(4))]
    return rng.choice(LEAVES.get(kind, NANOSECONDS))


@pytest.mark.parametrize("seed", range(int(os.environ.get("FRAME_SEEDS", 1))))
@pytest.mark.parametrize("library", ["pyarrow", "pandas", "polars", "duckdb"])
def test_values_come_back_equal(library, seed, monkeypatch):
    monkeypatch.setattr("conveyorctl._frames.SLICE_BYTES", 4000)
    monkeypatch.setattr("conveyorctl._pandas.ROWS", 37)
    if seed % 2:
        monkeypatch.setattr("conveyorctl._stream.LEAST_ROWS", 1)
    rng, rows = random.Random(seed), [0, 1, 200][min(seed % 10, 2)]
    kinds = [*LEAVES, pa.timestamp("ns", "Asia/Kathmandu"), *(random_type(rng) for _ in range(8))]
    table = pa.table({f"C.{n}": pa.array([random_value(rng, kind) for _ in range(rows + 3)], kind) for n, kind in enumerate(kinds)})
    if library == "polars":
        frame = pl.DataFrame(table)[3:]
        assert_frame_equal(pl.DataFrame(through(frame)), frame, check_exact=True)
    elif library == "duckdb":
        relation = duckdb.from_arrow(table).limit(rows)
        assert pa.table(duckdb.from_arrow(through(relation))).equals(pa.table(relation))
    else:
        frame = table if library == "pyarrow" else table.to_pandas(types_mapper=pd.ArrowDtype)
        assert through(frame[3:]).equals(table[3:])


def test_numpy_types_and_indexes_of_pandas():
    times = pd.to_datetime([1, None, 2**62], utc=True).tz_convert("Europe/Berlin")
    frame = pd.DataFrame({"n": [2**63 - 1, 0, -1], "x": [0.5, None, 1], "text": ["a", None, ""], "at": times, "d": [Decimal("1.5"), None, Decimal("100.25")]})
    pd.testing.assert_frame_equal(through(frame).to_pandas(), frame)
    pd.testing.assert_frame_equal(through(frame.iloc[[2, 0, 1]]).to_pandas(), frame.iloc[[2, 0, 1]].reset_index(drop=True))
    assert through(frame.rename_axis("row"))["row"].to_pylist() == [0, 1, 2]
    assert through(pd.DataFrame({"n": pd.array([2**63 - 1, None]), "none": None})).to_pydict() == {"n": [2**63 - 1, None], "none": [None, None]}
    assert through(frame[:0]).column_names == list(frame)


def test_categories_return_as_their_values():
    values = ["a", None, "longer than twelve bytes"]
    assert through(pd.DataFrame({"c": pd.Categorical(values)}))["c"].to_pylist() == values
    frame = pl.DataFrame({"c": pl.Series(values, dtype=pl.Categorical)}).with_columns(s=pl.struct("c"), l=pl.concat_list("c"))
    assert through(frame).to_pylist() == frame.to_dicts()
    chunks = pa.chunked_array([pa.array([value], pa.string()).dictionary_encode() for value in values])
    assert through(pa.table({"c": chunks}))["c"].to_pylist() == values


def test_rows_keep_their_order_through_checkpoints():
    table = pa.table({"id": range(1_000_000)})
    assert through(table, conveyor.Pipeline("p", checkpoint={"interval": "5ms"}).source("in").filter("id >= 5")).equals(table[5:])


def test_a_large_frame_can_be_read_in_parallel():
    table = pa.table({"id": range(50_000), "text": ["x" * 1000] * 50_000})
    assert through(table, parallelism=3).sort_by("id").equals(table)


def test_a_large_frame_reaches_lookups_and_parallel_sources():
    table = pa.table({"id": range(200_000), "n": range(200_000, 0, -1)})
    pipeline = START.define("Lookup", "c", file={"path": "none.csv"}).lookup(table="c", on="id").sink("out")
    found = pipeline.run(inputs={"c": table, "in": pa.table({"id": [199_999]})}, outputs=["out"]).table("out")
    assert found.to_pylist() == [{"id": 199_999, "n": 1}]
    assert through(table, conveyor.Pipeline("p", parallelism=3).source("in")).sort_by("id").equals(table)


def test_an_assignment_during_the_run_does_not_reach_its_input():
    ids = np.arange(3_000_000)

    def overwrite(rows):
        ids[-1] = -1
        return rows

    assert through(pa.table({"id": ids}), START.python(overwrite))["id"][-1].as_py() == 2_999_999 and ids[-1] == -1


def test_nested_columns_of_only_nulls(monkeypatch):
    monkeypatch.setattr("conveyorctl._frames.SLICE_BYTES", 1)
    frame = pl.DataFrame({"x": [[{"b": None, "g": "a"}, {"b": None, "g": "b"}], None] * 2, "y": [None, {"a": [None, None], "s": "x"}] * 2})
    frame = frame.with_columns(z=pl.col("x").list.to_array(2))
    assert through(frame).to_pylist() == frame.to_dicts()


def test_rows_that_dedupe_cannot_check_give_a_warning():
    table = pa.table({"k": [*range(9000)] * 3, "at": pa.array([*range(9000)] * 3, pa.timestamp("s", "UTC"))})
    with pytest.warns(conveyor.ConveyorWarning, match="may be duplicates"):
        through(table, conveyor.Pipeline("p").source("in", eventTime={"column": "at"}).dedupe(key="k", within="1s"))


def test_a_stream_that_ends_early_fails_the_run(monkeypatch):
    whole = conveyor._frames.batches
    monkeypatch.setattr("conveyorctl._frames.batches", lambda name, frame: whole(name, frame[:150_000]))
    with pytest.raises(conveyor.RunError, match="150000 of 200000 rows"):
        through(pa.table({"id": range(200_000)}))


def failing_stream():
    yield pa.record_batch({"id": [1]})
    raise OSError("the connection is lost")


@pytest.mark.parametrize(
    "frame, cause",
    [
        ([1, 2], "is a list"),
        (pd.DataFrame({"odd": [1, "a"]}), "`odd`"),
        (pd.DataFrame({"odd": [2**70]}), "`odd`"),
        (pd.DataFrame({"odd": [date(2020, 1, 1), datetime(2020, 1, 1, 5)]}), "row 1 would change"),
        (pd.DataFrame({"odd": [datetime(2020, 1, 1), datetime(2020, 1, 1, tzinfo=UTC)]}), "row 1 would change"),
        (pd.DataFrame({"odd": pd.period_range("2020", periods=1)}), "pandas.period"),
        (pd.DataFrame([[1, 2]], columns=["a", "a"]), "own name"),
        (pd.DataFrame({"k": ["a"]}).groupby("k").agg({"k": "count"}), "own name"),
        (pd.DataFrame({"odd": [{"at": [pd.Timestamp(1001)]}]}), "would change"),
        (pd.DataFrame({"odd": [1.5, True]}), "would change"),
        (pd.DataFrame({"odd": pd.Categorical([date(2020, 1, 1), datetime(2021, 1, 1, 5)])}), "would change"),
        (pl.DataFrame({"odd": [1]}, {"odd": pl.Int128}), "`odd`"),
        (pa.table(duckdb.sql("SELECT [1::BIGNUM] AS odd")), "`odd`.*BIGNUM"),
        (pl.DataFrame({"odd": [object()]}), "`odd`"),
        (pa.RecordBatchReader.from_batches(pa.schema({"id": "int64"}), failing_stream()), "connection is lost"),
    ],
)
def test_bad_frames_name_their_cause(frame, cause):
    with pytest.raises(conveyor.InvalidError, match=cause):
        through(frame)


@pytest.mark.parametrize(
    "returned",
    [
        pl.DataFrame({"odd": [object()]}),
        {"odd": pl.Series([object()])},
        pd.DataFrame({"odd": pd.period_range("2020", periods=1)}),
        pa.table(duckdb.sql("SELECT 1::BIGNUM AS odd")),
    ],
)
def test_a_function_cannot_return_addresses_or_private_encodings(returned):
    # Other calls turn pandas' periods into text.
    per = "indexed-batch" if isinstance(returned, pd.DataFrame) else "auto"
    with pytest.raises(conveyor.ConveyorError) as failed:
        through(pa.table({"id": [1]}), START.python(lambda rows: returned, per=per))
    assert "`odd`" in str(failed.value.result.dead_letters()["message"].to_pylist() if failed.value.result else failed.value)


def test_real_progress_is_left_alone():
    Path("in.csv").write_text("id\n1\n2\n")
    pipeline = conveyor.Pipeline("p", mode="job").source("in", file={"path": "in.csv"}).sink("out", file={"path": "out"})
    Path("p.yaml").write_text(pipeline.to_yaml())
    for expected in (2, 0):
        assert conveyor.run("p.yaml", outputs=["out"]).table("out")["id"].to_pylist() == [1, 2]
        assert conveyor.run("p.yaml").nodes["out"].rows_out == expected
    with pytest.raises(conveyor.ConveyorError, match="its own value"):
        conveyor.run("p.yaml", inputs={"in": pa.table({"id": [3]})})
    with pytest.raises(conveyor.InvalidError, match="no sink `uot`"):
        conveyor.run("p.yaml", outputs=["uot"])
    assert written() == [1, 2]


def test_each_load_into_a_real_sink_has_its_own_value():
    pipeline = conveyor.Pipeline("p", mode="job", params={"batch": {"identifies": True}}).source("in").sink("out", file={"path": "out"})
    for n in (1, 2):
        pipeline.run(inputs={"in": pa.table({"id": [n]})}, values={"batch": n})
    with pytest.raises(conveyor.ConveyorError):
        pipeline.run(inputs={"in": pa.table({"id": [2]})}, values={"batch": 2})
    assert written() == [1, 2]


def test_sources_are_not_consumed():
    from conveyor_service import Chunk, source

    acknowledged = []
    queue = source(schema=pa.schema({"id": "int64"}), ack=lambda *call: acknowledged.append(call))(lambda read: [Chunk({"id": [1]}, 1)])
    pipeline = conveyor.Pipeline("p", mode="job").source("in", queue).sink("out", blackhole={})
    assert len(pipeline.run(outputs=["out"]).table("out")) == 1 and not acknowledged
    with pytest.raises(conveyor.InvalidError, match="cannot be read again"):
        conveyor.Pipeline("p").source("in", flight={}, schema={"id": "int64"}).sink("out").run(outputs=["out"])


def test_joins_and_lookups_take_frames():
    pipeline = START.filter("id > 0").source("b").define("Lookup", "c", file={"path": "none.csv"}).join(with_="b", on="id").lookup(table="c", on="id").sink("out")
    inputs = {"in": pa.table({"id": [1, 2]}), "b": pl.DataFrame({"id": [2], "x": ["b"]}), "c": pd.DataFrame({"id": [2], "y": ["c"]})}
    assert pipeline.run(inputs=inputs, outputs=["out"]).table("out").to_pylist() == [{"id": 2, "x": "b", "y": "c"}]


def test_a_joined_frame_stays_out_of_the_first_step():
    start = START.source("users").compute(twice="2 * id")
    inputs = {"in": pa.table({"id": [1]}), "users": pa.table({"id": [1, 2], "user": ["a", "b"]})}
    for joined in start.join(with_="users", on="id"), start.sql("FROM input JOIN users USING (id)"):
        assert joined.sink("out").run(inputs=inputs, outputs=["out"]).table("out").to_pylist() == [{"id": 1, "twice": 2, "user": "a"}]
        longer = joined.source("towns").join(with_="towns", on="id").sink("out")
        assert longer.run(inputs=inputs | {"towns": pa.table({"id": [1, 2], "town": ["x", "y"]})}, outputs=["out"]).table("out").num_rows == 1


def test_a_mistake_does_not_bring_back_a_replaced_source():
    with pytest.raises(conveyor.InvalidError) as invalid:
        through(pa.table({"id": [1]}), START.join(with_="nothing", on="id"))
    assert [found.code for found in invalid.value.diagnostics] == ["unknown-step"]


def test_a_stream_can_be_given_twice():
    stream = pa.table({"id": [1]}).to_reader()
    assert len(START.source("b").sink("out").run(inputs={"in": stream, "b": stream}, outputs=["out"]).table("out")) == 2


def test_lists_without_an_order_have_matching_positions():
    frame = {"name": ["b", "a", "c", "a"], "weight": [1, 10, None, 9]}
    compute = {"n": "list(name)", "w": "array_agg(weight)", "own": "list(name ORDER BY name DESC)", "few": "list(weight) FILTER (WHERE weight > 0)"}
    expected = [{"n": list("aabc"), "w": [9, 10, 1, None], "own": list("cbaa"), "few": [1, 9, 10]}]
    query = f"SELECT {', '.join(f'{sql} AS {name}' for name, sql in compute.items())} FROM "
    assert through(frame, START.aggregate(compute=compute)).to_pylist() == expected
    assert through(frame, START.sql(query + "input")).to_pylist() == expected
    assert conveyor.sql(query + "t", t=frame).to_pylist() == expected
    # The text of a call names its stored state.
    datafusion = conveyor.Pipeline("p", mode="job", dialect="datafusion").source("in")
    assert "array_agg(weight)" in str(datafusion.aggregate(compute=compute).sink("out").plan(inputs={"in": frame}).document)


def test_a_result_waits_for_an_import_in_another_thread(tmp_path):
    (tmp_path / "polars.py").write_text("import time, __main__\n__main__.begun.set()\ntime.sleep(0.5)\nclass Series: pass\nLazyFrame = Series\n")
    program = """import threading
from conveyor_service._frames import as_rows
begun = threading.Event()
threading.Thread(target=__import__, args=["polars"]).start()
begun.wait()
assert as_rows([{"n": 1}], [], False) == [{"n": 1}]"""
    subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True, timeout=120)


def test_each_frame_is_a_new_load():
    pipeline = conveyor.Pipeline("p", mode="job").source("in").sink("out", file={"path": "out", "format": "ndjson"})
    for n in (1, 2, 2):
        assert pipeline.run(inputs={"in": pa.table({"id": [n]})}).nodes["out"].rows_out == 1
    assert written() == [1, 2, 2]


def test_hours_of_a_frame_with_an_offset_are_those_of_pandas():
    frame = pd.DataFrame({"t": pd.to_datetime(["2026-03-02T01:00:00+05:30"])})
    found = through(frame, START.compute(d="day(t)", h="hour(t)")).to_pylist()
    assert found == [{"t": frame.t[0], "d": 2, "h": 1}]
