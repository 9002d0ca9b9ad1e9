"""dlt's cursor is committed with its rows."""

import json
import random
import subprocess
import sys
import threading
from datetime import date, datetime, time, UTC
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import conveyorctl as conveyor
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from conveyorctl._records import Converted
from support import ROOT, until, written


def pipeline(resource, schema={"id": "int64"}, mode="job", **options):
    source = conveyor.from_dlt(resource, schema=schema, poll_seconds=0.05, **options)
    return conveyor.Pipeline("p", mode=mode, checkpoint={"interval": "100ms"}, dlq={"maxRatio": 1}).source("in", source).sink("out", file={"path": "out"})


@pytest.fixture
def api():
    from dlt.sources.rest_api import rest_api_source

    records = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            query = dict(parse_qsl(urlsplit(self.path).query))
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps([one for one in records if one["at"] >= query["since"]][int(query["offset"]) :][:4]).encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        client = {"base_url": f"http://127.0.0.1:{server.server_port}", "paginator": {"type": "offset", "limit": 4, "total_path": None}}
        endpoint = {"path": "issues", "params": {"since": "{incremental.start_value}"}, "incremental": {"cursor_path": "at", "initial_value": "2000"}}
        issues = {"name": "issues", "primary_key": "id", "write_disposition": "merge", "endpoint": endpoint}
        yield records, lambda: rest_api_source({"client": client, "resources": [issues]}).resources["issues"]
        server.shutdown()


def test_the_example_of_the_guide_loads_only_new_records():
    records = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            since = dict(parse_qsl(urlsplit(self.path).query)).get("since", "")
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps([one for one in records if one["updated_at"] >= since]).encode())

    example = (ROOT / "docs/tasks/dlt.md").read_text().split("```python\n")[1].split("```")[0]
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        assert "https://api.example" in example
        Path("issues.py").write_text(example.replace("https://api.example", f"http://127.0.0.1:{server.server_port}"))
        for day in 1, 2:
            records.append({"id": day, "updated_at": f"2026-01-0{day}T00:00:00Z"})
            subprocess.run([sys.executable, "issues.py"], check=True)
        server.shutdown()
    assert sorted(pq.read_table("out/issues")["id"].to_pylist()) == [1, 2]


@pytest.mark.parametrize("mode", ["job", "streaming"])
def test_each_record_is_written_once_through_kills(api, mode):
    (records, resource), rng = api, random.Random(1)
    load = pipeline(lambda: resource().apply_hints(write_disposition="append"), {"id": "int64", "at": "timestamp", "user": pa.struct({"name": pa.string()})}, mode)
    for turn in range(6):
        # Three records share a cursor value.
        first = len(records)
        records += [{"id": n, "at": f"2026-01-01T00:{n // 3:02}:00Z", "user": {"name": "a", "more": 1}} for n in range(first, first + rng.randrange(1, 9))]
        run = load.start()
        if turn % 2 == 0:
            threading.Event().wait(rng.random() / 2)
            run.kill()
            continue
        until(lambda: len(written()) >= len(records) or not run.running)
        run.wait() if mode == "job" else run.drain()
        assert written() == list(range(len(records)))
    assert conveyor.dlt_schema(resource).names == ["id", "at", "user"]


def test_bad_records_are_dead_letters_and_a_resource_without_a_cursor_is_not_repeated():
    import dlt

    load = pipeline(lambda: dlt.resource([{"id": 1}, {"id": "x"}, {"id": 2.5}, {"id": 2**53 + 1}], name="all"))
    with pytest.warns(conveyor.ConveyorWarning):
        assert len(load.run().dead_letters()) == 2
    load.run()
    assert written() == [1, 2**53 + 1]


@pytest.mark.parametrize("setting", [{"lag": 1}, {"primary_key": ()}, {"on_cursor_value_missing": "include"}])
def test_a_cursor_that_repeats_rows_needs_consent(setting):
    import dlt

    def rows(cursor=dlt.sources.incremental("id", **setting)):
        yield {"id": 1}

    resource = lambda: dlt.resource(rows) | dlt.transformer(lambda row: row, name="same")
    with pytest.raises(conveyor.ConveyorError, match="allow_repeats"):
        pipeline(resource).run()
    pipeline(resource, allow_repeats=True).run()
    assert written() == [1]


def test_a_resource_that_starts_over_stops():
    import dlt

    def rows(cursor=dlt.sources.incremental("id")):
        yield pa.table({"id": [1, 2]})

    for _ in range(2):
        pipeline(lambda: dlt.resource(rows, name="one")).run()
    with pytest.raises(conveyor.ConveyorError, match="no saved state"):
        pipeline(lambda: dlt.resource(rows, name="other")).run()
    with pytest.raises(conveyor.ConveyorError, match="without advancing"):
        pipeline(lambda: dlt.resource([{"id": 1}], name="one")).run()
    with pytest.raises(conveyor.ConveyorError, match="has changed"):
        pipeline(lambda: dlt.resource(rows, name="one", primary_key="id")).run()
    used = ({"id": 3 // n} for n in (1, 0))
    with pytest.raises(conveyor.ConveyorError, match="read before"):
        pipeline(lambda: dlt.resource(used, name="one")).run()
    assert written() == [1, 2]


@pytest.mark.parametrize(
    "kind, given, expected, refused",
    [
        (pa.string(), [1.5, True, 12345678901234, {"a": [1]}], ["1.5", "true", "12345678901234", '{"a": [1]}'], []),
        (pa.int64(), [2.0, "3", 2**63 - 1], [2, 3, 2**63 - 1], [True, 0.5, 2.0**53, 2**63, "NaN"]),
        (pa.decimal128(10, 2), [5, 5.5, "0.10"], [Decimal(5), Decimal("5.5"), Decimal("0.1")], [1.239, 10**9]),
        (pa.float32(), [1, "0.5", float("inf")], [1, 0.5, float("inf")], [1e300, 16777217.0, "16777217", True]),
        (pa.date32(), ["2020-01-01"], [date(2020, 1, 1)], [datetime(2020, 1, 1, 5), 1]),
        (pa.time64("us"), ["05:00:00"], [time(5)], [time(5, tzinfo=UTC)]),
        (pa.list_(pa.timestamp("us")), [[date(2020, 1, 1), datetime(2020, 1, 1, 5)]], [[datetime(2020, 1, 1), datetime(2020, 1, 1, 5)]], ["", ["2020-01-01T05:00Z"]]),
        (
            pa.timestamp("us", "UTC"),
            ["2020-01-01T07:00:00.1000000+02:00", "2020-01-01 05:00:00.1"],
            [datetime(2020, 1, 1, 5, 0, 0, 100_000, UTC)] * 2,
            [1_700_000_000, "2020-01-01T05:00:00.1234567Z"],
        ),
    ],
)
def test_a_value_is_converted_exactly_or_refused(kind, given, expected, refused):
    converted = Converted(pa.schema({"x": kind}))
    converted.add([{"x": value} for value in given + refused])
    assert (pa.concat_tables(converted.tables)["x"].to_pylist(), len(converted.rejected)) == (expected, len(refused))
