"""A dlt source gives the rows that dlt loads into DuckDB, over three runs with changing records."""

from decimal import Decimal
from pathlib import Path

import conveyorctl as conveyor
import dlt
import duckdb
import pandas as pd
import pytest
from support import written
from test_dlt import api  # noqa: F401

DAYS = [
    [
        {"id": 1, "at": "2026-01-01T00:00:00Z", "User": {"login": "ada"}, "stars": 1, "closedBy": None, "labels": [{"name": "a"}, {"name": "b"}]},
        {"id": 2, "at": "2026-01-01T01:00:00Z", "User": {"login": "bob"}, "stars": 2, "labels": [{"name": "c"}], "gone": False},
    ],
    [
        {"id": 1, "at": "2026-01-02T00:00:00Z", "User": {"login": "ada", "age": 3}, "stars": "many", "closedBy": "bob", "labels": [{"name": "d"}]},
        {"id": 3, "at": "2026-01-02T01:00:00Z", "stars": "4", "labels": [{"name": "e", "color": 1}]},
    ],
    [{"id": 2, "at": "2026-01-03T00:00:00Z", "stars": 2.5, "labels": []}, {"id": 3, "at": "2026-01-03T01:00:00Z", "gone": True}],
]
MERGE = {"primary_key": "id", "write_disposition": "merge"}


def sources(records, rest):
    def new(cursor=dlt.sources.incremental("at")):
        yield [dict(one, price=Decimal("1.25") * 10 ** one["id"], note=float("nan") if one["id"] == 1 else "x") for one in records]

    def frames():
        yield pd.DataFrame([{"Order Id": one["id"], "at": one["at"]} for one in records])

    @dlt.source
    def shop():
        return dlt.resource(new, name="issues", columns={"gone": {"hard_delete": True}}, **MERGE), dlt.resource([{"a": 1}], name="other")

    return {
        "append": (dlt.resource(new, name="issues"), "issues"),
        "replace": (lambda: dlt.resource(records, name="issues", write_disposition="replace", max_table_nesting=0), "issues"),
        "frames": (dlt.resource(frames, name="issues", primary_key="Order Id", write_disposition="merge"), "issues"),
        "rest": (rest(), "issues"),
        "deletes": (shop, "issues"),
        "children": (shop, "issues__labels"),
    }


def rows(relation):
    """Without nulls, because a folder has no column that only earlier rows had."""
    all_rows = relation.to_arrow_table().to_pylist()
    return sorted((sorted((name, value) for name, value in row.items() if value is not None and not name.startswith("_dlt")) for row in all_rows), key=str)


@pytest.mark.parametrize("kind", ["append", "replace", "frames", "rest", "deletes", "children"])
def test_the_rows_are_those_of_dlt(kind, api):  # noqa: F811
    records, rest = api
    source, table = sources(records, rest)[kind]
    ours = conveyor.Pipeline("p", mode="job").source("in", conveyor.from_dlt(source, table=table)).sink("out", file={"path": "out", "format": "parquet"})
    for records[:] in DAYS:
        ours.run()
        with duckdb.connect("oracle.duckdb") as db:
            again = sources(records, rest)[kind][0]
            dlt.pipeline("theirs", destination=dlt.destinations.duckdb(db), dataset_name="d").run(again if kind == "rest" else again())
            assert rows(db.sql("FROM read_parquet('out/*.parquet', union_by_name = true)")) == rows(db.sql(f"FROM d.{table}"))


def test_a_declared_schema_takes_the_names_and_hints_of_dlt():
    def load(schema, **hints):
        source = conveyor.from_dlt(lambda: dlt.resource(records, name="issues", **hints), schema=schema)
        return conveyor.Pipeline("p", mode="job", dlq={"maxRatio": 1}).source("in", source).sink("out", file={"path": "out"})

    Path("out").mkdir()
    Path("out/theirs.ndjson").write_text('{"user__login": "zoe"}\n')
    for records in ([{"id": 1, "user": {"login": "ada"}}, {"id": 2, "user": {"login": "bob"}}], [{"id": 1, "user": {"login": "eve"}}]):
        load({"id": "int64", "user__login": "string"}, **MERGE).run()
    assert written("user__login") == ["bob", "eve", "zoe"]


def test_a_rejected_record_is_replayed_under_a_wider_schema():
    resource = lambda: dlt.resource([{"id": 1, "note": float("nan"), "price": Decimal("1.5")}, {"id": 2.5}], name="all")
    load = lambda kind: conveyor.Pipeline("p", mode="job", dlq={"maxRatio": 1}).source("in", conveyor.from_dlt(resource, schema={"id": kind, "note": "string"})).sink("out", file={"path": "out"})
    with pytest.warns(conveyor.ConveyorWarning):
        assert load("int64").run().dead_letters(fields=True)["id"].to_pylist() == ["2.5"]
    assert load("float64").replay().written == 1 and written() == [1, 2.5] and "nan" not in str([file.read_text() for file in Path("out").glob("*.ndjson")])
    assert list(map(str, conveyor.dlt_schema(resource).types)) == ["double", "string", "decimal128(38, 9)"]


def test_messages_about_a_merge_name_its_source(caplog):
    for record in ({"id": 1}, {"id": 2, "stars": 3}):
        source = conveyor.from_dlt(lambda: dlt.resource([record], name="issues", **MERGE))
        conveyor.Pipeline("p", mode="job").source("issues", source).sink("out", file={"path": "out"}).run()
    assert written() == [1, 2] and "issues-merge" in caplog.text and "top-" not in caplog.text


def test_one_run_loads_all_tables_of_a_source(api):  # noqa: F811
    records, rest = api
    source = sources(records, rest)["deletes"][0]
    ours = conveyor.Pipeline("p", mode="job").source("in", conveyor.from_dlt(source)).sink("out", file={"path": "out/{_table}/", "format": "parquet"})
    for records[:] in DAYS:
        ours.run()
        dlt.pipeline("theirs", destination=dlt.destinations.duckdb("theirs.db"), dataset_name="d").run(source())
        with duckdb.connect("theirs.db") as db:
            for table in ("issues", "issues__labels", "other"):
                assert rows(db.read_parquet(f"out/{table}/*.parquet", union_by_name=True)) == rows(db.table(f"d.{table}")), table
