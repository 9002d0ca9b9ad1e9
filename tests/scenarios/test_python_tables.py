"""Frames and dlt sources of the Python package, loaded into PostgreSQL."""

import sys

import dlt
import pyarrow as pa
import pytest
from rigs import PASSWORD, PROGRAM, ROOT

sys.path.append(str(ROOT / "sdk/python"))
import conveyorctl as conveyor  # noqa: E402

START = conveyor.Pipeline("p", mode="job")
DAYS = [
    [{"id": 1, "state": "open", "labels": [{"name": "a"}, {"name": "b"}]}, {"id": 2, "state": "open", "labels": [{"name": "c"}]}],
    [{"id": 1, "state": "closed", "by": "ada", "labels": [{"name": "d"}]}, {"id": 3, "state": "closed", "labels": []}],
    [{"id": 2, "state": "open", "labels": []}, {"id": 3, "state": "open", "labels": [{"name": "e"}]}],
]


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, value in {"CONVEYOR_BIN": PROGRAM, "RUNTIME__DLTHUB_TELEMETRY": "false", "DLT_DATA_DIR": str(tmp_path / "dlt")}.items():
        monkeypatch.setenv(name, value)


def into(pg, table="t", **more):
    return {"url": pg.url, "password": PASSWORD, "table": table, "create": True, **more}


def issues(records, **more):
    return conveyor.from_dlt(lambda: dlt.resource(records, name="issues", primary_key="id", write_disposition="merge", **more))


@pytest.mark.parametrize(("settings", "expected"), [({}, [(1, "a"), (2, "b"), (2, "c")]), ({"mode": "upsert", "key": ["id"]}, [(1, "a"), (2, "c")])])
def test_a_second_frame_is_appended_or_upserted(settings, expected, pg):
    for frame in {"id": [1, 2], "v": ["a", "b"]}, {"id": [2], "v": ["c"]}:
        START.source("in").sink("out", postgres=into(pg, **settings)).run(inputs={"in": pa.table(frame)})
    assert pg.execute("SELECT id, v FROM t ORDER BY 1, 2").fetchall() == expected


def test_all_tables_follow_a_merge(pg):
    records, newest = [], {}
    for records[:] in DAYS:
        START.source("in", issues(records)).sink("out", postgres=into(pg, "{_table}")).run()
        newest |= {one["id"]: one for one in records}
        assert pg.execute("SELECT id, state FROM issues ORDER BY 1").fetchall() == [(id, one["state"]) for id, one in newest.items()]
        labels = sorted(label["name"] for one in newest.values() for label in one["labels"])
        assert [name for (name,) in pg.execute("SELECT name FROM issues__labels ORDER BY 1")] == labels


@pytest.mark.parametrize("projects", [False, True])
def test_a_merged_record_that_fails_a_filter_is_deleted(projects, pg):
    records = []
    for records[:], expected in zip(DAYS, [[1, 2], [2], [2, 3]]):
        job = START.source("in", issues(records, max_table_nesting=0)).filter("state = 'open'")
        (job.compute(loud="upper(state)").select("id", "loud") if projects else job).sink("out", postgres=into(pg)).run()
        assert [id for (id,) in pg.execute("SELECT id FROM t ORDER BY 1")] == expected


def test_a_merge_passes_a_projection_in_sql(pg):
    records = []
    for records[:] in DAYS:
        START.source("in", issues(records, max_table_nesting=0)).sql("SELECT id, upper(state) AS state FROM input").sink("out", postgres=into(pg)).run()
    assert pg.execute("SELECT id, state FROM t ORDER BY 1").fetchall() == [(1, "CLOSED"), (2, "OPEN"), (3, "OPEN")]


def test_a_password_in_a_url_is_not_stored(pg, tmp_path, monkeypatch):
    monkeypatch.delenv("PGPASSWORD")
    (tmp_path / "in.csv").write_text("id\n1\n")
    START.source("in", file={"path": "in.csv"}).sink("out", postgres={"url": pg.url.replace("@", ":conve%79or@"), "table": "t"}).run()
    assert pg.execute("SELECT id FROM t").fetchall() == [(1,)]
    plans = [file.read_text() for file in tmp_path.glob(".conveyor/**/plans/*.json")]
    assert plans and not any("conve%79or" in plan or ":conveyor" in plan for plan in plans)
