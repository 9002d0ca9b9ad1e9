"""The builder gives the manifests that people write."""

import importlib
import json
import subprocess
from contextlib import ExitStack
from datetime import date, datetime, time
from pathlib import Path

import conveyorctl as conveyor
import generate
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
import yaml
from conveyor_service import Chunk, source
from conveyor_service._positions import from_json, to_json
from conveyor_service._tables import conform, to_table
from conveyorctl._functions import Servers
from pyarrow import flight
from support import ROOT, START, through, written

# The others need servers to be planned.
PLANNED = ("flights", "orders", "order-events", "logs-ndjson")


class Loader(yaml.SafeLoader):
    """As in YAML 1.2, `on` and dates are text."""

    yaml_implicit_resolvers = {
        first: [one for one in all if "timestamp" not in one[0] and ("bool" not in one[0] or first in "tf")]
        for first, all in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }


def test_the_generated_files_are_current():
    for name, text in generate.generate(json.loads(subprocess.check_output([conveyor.binary(), "schema"]))).items():
        assert (ROOT / "sdk/python/conveyorctl" / name).read_text("utf-8") == text, "run `conveyorctl schema | python3 sdk/python/generate.py`"


@pytest.mark.parametrize("file", sorted(ROOT.glob("examples/*/pipeline.yaml")), ids=lambda file: file.parent.name)
def test_each_example_can_be_built(file, monkeypatch, tmp_path):
    documents = list(yaml.load_all(file.read_text(), Loader))
    for document in (one for one in documents if one["kind"] == "Pipeline"):
        spec = document["spec"]
        spec |= {f"{part}s": [spec.pop(part)] for part in ("source", "sink") if part in spec}
        built = conveyor.Pipeline(**document["metadata"], **{key: spec[key] for key in spec.keys() - {"sources", "steps", "sinks"}})
        for step in spec.get("steps", ()):
            word = next((key for key in step if hasattr(built, key)), None)
            built = getattr(built, word)(step[word], **{key: step[key] for key in step.keys() - {word}}) if word else built.step(step)
        for part in ("source", "sink"):
            for one in spec[f"{part}s"]:
                if isinstance(one, dict):
                    one.setdefault("name", one.get("ref", part))
                built = getattr(built, part)(**one) if isinstance(one, dict) else getattr(built, part)(one)
        for other in (one for one in documents if one["kind"] != "Pipeline"):
            built = built.define(other["kind"], other["metadata"]["name"], **other["spec"])
        assert next(yaml.load_all(built.to_yaml(), Loader))["spec"] == spec
        if file.parent.name in PLANNED:
            monkeypatch.chdir(ROOT)
            assert built.plan(data_dir=tmp_path).document == conveyor.plan(file, pipeline=document["metadata"]["name"], data_dir=tmp_path).document


def test_text_stays_text():
    names = ["on", "null", "1e3", "a: b", "x #y", '"', "\\n", "\n", "😀\x85\u2028", "- a", "<b>", "name"]
    table = pa.table({f"c{n}": [n] for n in range(len(names))})
    assert through(table, START.rename(dict(zip(table.column_names, names))).compute(name="name + 1")).to_pylist() == [
        {name: n + (name == "name") for n, name in enumerate(names)}
    ]


def test_the_command_accepts_only_edition_2():
    def run(edition):
        return through(pa.table({"id": [7]}), conveyor.Pipeline("p", mode="job", edition=edition).source("in").compute(id="id / 2"))

    assert run(2)["id"].to_pylist() == [3.5]
    with pytest.raises(conveyor.InvalidError) as refusal:
        run(1)
    assert [found.code for found in refusal.value.diagnostics] == ["edition-removed"]


def test_a_date_is_not_taken_for_sql():
    with pytest.raises(conveyor.InvalidError, match="SQL text"):
        START.compute(day=date(2026, 3, 1)).to_yaml()


def test_a_sink_does_not_silently_get_later_steps():
    with pytest.raises(conveyor.InvalidError, match="from_"):
        START.sink("early").filter("id > 0")


def test_an_importable_function_has_its_own_process(monkeypatch, tmp_path):
    Path("shop").mkdir()
    Path("shop/__init__.py").write_text("FATAL = 2")
    Path("shop/steps.py").write_text("import os\nfrom . import FATAL\ndef pid(batch):\n    return {'pid': [os.getpid() * FATAL] * len(batch)}\n")
    monkeypatch.syspath_prepend(tmp_path)
    steps = importlib.import_module("shop.steps")
    pipeline = START.python(steps.pid, schema={"pid": "int64"})
    assert yaml.safe_load(pipeline.to_yaml())["spec"]["steps"][0]["python"] == {"file": "shop/steps.py", "function": "pid"}
    (pid,) = through(pa.table({"id": [1]}), pipeline)["pid"].to_pylist()
    assert pid != 2 * steps.os.getpid()


def test_a_closure_is_served_here_and_is_no_edit(caplog):
    factor = 10
    pipeline = conveyor.Pipeline("p", mode="job").source("in", file={"path": "*.csv"})
    pipeline = pipeline.python(lambda batch: {"id": [n * factor for n in batch["id"].to_pylist()]}, schema={"id": "int64"}).sink("out", file={"path": "out"})
    for n in (1, 2):
        Path(f"{n}.csv").write_text(f"id\n{n}\n")
        pipeline.run()
    assert written() == [10, 20] and "warning" not in caplog.text
    with pytest.raises(conveyor.InvalidError, match="top level of a file"):
        pipeline.to_yaml()


def test_a_served_function_needs_the_token():
    with ExitStack() as stack, flight.connect("grpc://" + Servers(stack, Path(), Path()).serve(lambda batch: batch, "")["endpoint"]) as client:
        with pytest.raises(flight.FlightUnauthenticatedError):
            client.list_actions()


def test_the_times_that_a_function_returns_are_not_cut():
    day, naive, zoned = date(2026, 3, 1), datetime(2026, 3, 1, 9), datetime.fromisoformat("2026-03-01T09:00+02:00")
    for values in [day, naive], [naive, zoned], [[day], [naive]], [{"a": day}, {"a": naive}]:
        with pytest.raises(ValueError, match="`x`.*would lose"):
            to_table({"x": values}, pa.schema([]))
    for values in [day, None], [naive, None], [[zoned], None], [{"a": naive}]:
        assert to_table({"x": values}, pa.schema([]))["x"].to_pylist() == values


def test_a_column_of_a_result_is_a_list_of_its_values():
    for values in {0: 10}, "hello", [pd.Timedelta(1001)], [time.fromisoformat("05:00+02:00")]:
        with pytest.raises(ValueError, match="`x`"):
            to_table({"x": values}, pa.schema([]))
    times = pa.table({"x": pa.array([1001], pa.timestamp("ns"))})
    assert to_table(pl.DataFrame(times).to_dict(), times.schema).equals(times)
    assert to_table(times.to_pylist(), times.schema).equals(times)
    assert to_table({"x": iter([{"a": 1}])}, pa.schema({"x": pa.map_("string", "int64")}))["x"].to_pylist() == [[("a", 1)]]


def test_a_source_keeps_decimal_places_and_the_time_of_day():
    cents = pa.schema({"x": pa.decimal128(20, 2)})
    assert conform(pa.table({"x": [0.1 + 0.2, 1e12 + 0.01, None]}), cents)["x"].cast("string").to_pylist() == ["0.30", "1000000000000.01", None]
    with pytest.raises(ValueError, match="decimal places"):
        conform(pa.table({"x": [1.239]}), cents)
    dates = pa.schema({"x": pa.date32()})
    assert conform(pa.table({"x": [datetime(1960, 1, 1), None]}), dates)["x"].to_pylist() == [date(1960, 1, 1), None]
    with pytest.raises(ValueError, match="time of day"):
        conform(pa.table({"x": [datetime(1960, 1, 1, 5)]}), dates)


@pytest.mark.parametrize("copies", [False, True])
def test_a_position_with_integer_keys_repeats_no_row(copies):
    @source(schema=pa.schema({"id": "int64"}))
    def numbers(read):
        offsets = dict(read.position or {}) if copies else read.position or {}
        new, offsets[0] = ids[offsets.get(0, 0) :], len(ids)
        yield Chunk({"id": new}, offsets)

    ids, pipeline = [1, 2], conveyor.Pipeline("p", mode="job").source("in", numbers).sink("out", file={"path": "out"})
    pipeline.run()
    ids.append(3)
    with pytest.raises(conveyor.ConveyorError, match="as a number and as text") if copies else ExitStack():
        pipeline.run()
    assert written() == ([1, 2] if copies else ids)


@pytest.mark.parametrize("parts", [lambda rows: rows.to_pylist(), lambda rows: [rows.to_pandas()]])
def test_a_step_can_change_and_yield_the_same_object(parts):
    def twice(rows):
        for part in parts(rows):
            for part["k"] in 1, 2:
                yield part

    assert through(pa.table({"id": [1]}), START.python(twice, per="batch"))["k"].to_pylist() == [1, 2]


def test_a_stored_position_equals_its_tuples():
    position = {"done": [("f", 1), ("g", (date(2026, 3, 1),))]}
    stored = from_json(to_json(position))
    assert stored == position and ("f", 1) in stored["done"] and ["f", 1] in stored["done"] and ("f", 2) != stored["done"][0]


def test_group_by_suggests_key():
    job = conveyor.Pipeline("p", mode="job").source("in").aggregate(groupBy=["a"], compute={"n": "count(*)"}).sink("out")
    with pytest.raises(conveyor.InvalidError, match="did you mean `key`"):
        job.plan(inputs={"in": {"a": [1]}})
