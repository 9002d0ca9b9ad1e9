"""Continues what 0.5.0 has stored, in its data directory and in servers. `archives.py` says how the data is made.

Making the data needs a build with crash points. The checks under `if LEAVES` ensure that an archive has the form that its case is about.

The pipelines in the folders `differs-*` rely on a default of that release, so this program refuses them until their manifests name it.
Those in `same-*` are their nearest neighbours, which continue as they are. With `edition: 2`, that release has the defaults of this program.
"""

import json
import os
import re
import shutil
import sys
import time
from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, timedelta
from typing import Any

import pytest
from archives import ALL, BEFORE_COMMIT, END, LEAVES, NEW, REPLACE, Archives, command, crash, has, has_saved, refusal, with_fixed_name
from conftest import ClickHouse
from kafka_topics import Topic
from rigs import Json, Pipeline, numbered, serve

# Importing `rigs` makes this module of `tests` available.
import advice

LEVEL = Archives(6, port=27480)
API_PORT = 27478
pipeline = LEVEL.pipeline

OLD = list(range(10))
START = int(datetime(2026, 3, 1, 9, tzinfo=UTC).timestamp())
FILES = {"file": {"path": "in/*.ndjson"}}
MESSAGES = FILES | {"otherFields": "keep"}
CSV = {"file": {"path": "out/t.csv"}}
# The entries of an archive must not expire.
KEPT = {"edition": 2, "trash": {"keep": "36500d"}}
STREAM = {"mode": "streaming", "checkpoint": {"interval": "100ms"}}
RESET = "run", "--reset"
DRAIN = "run", "--drain-when-idle", "300ms"
# The release leaves its windows open.
DRAIN_WINDOWS = DRAIN if LEAVES else (*DRAIN, "--final")
# These cases start from the archive of another one.
SHARED_ARCHIVES = {
    "test_adopting_a_rebuild": "test_default_later_runs",
    "test_adopting_the_dialect": "test_default_dialect",
    "test_edition_1_is_refused": "test_default_dialect",
}
shares_an_archive = pytest.mark.skipif(LEAVES, reason="another case makes its archive")


@pytest.fixture(autouse=True)
def archive(request: pytest.FixtureRequest) -> Iterator[None]:
    with LEVEL.opened(SHARED_ARCHIVES.get(request.node.name, request.node.name)):
        yield


def write(job: Pipeline, name: str, rows: Iterable[Json]) -> None:
    (job.folder / name).write_text("".join(json.dumps(row) + "\n" for row in rows))


def in_csv(job: Pipeline) -> list[int]:
    return sorted(int(line) for line in (job.folder / "out/t.csv").read_text().split()[1:])


def second(n: int) -> str:
    """The time `n` seconds after START."""
    return f"{datetime.fromtimestamp(START + n, UTC):%FT%TZ}"


def trash(job: Pipeline) -> list[Json]:
    return json.loads(command(job, "trash", "list", "-o", "json"))


def query_of_trash(job: Pipeline) -> str:
    """The query that reads the only entry of a table's trash."""
    [entry] = trash(job)
    job.run("trash", "restore", entry["id"])
    return re.findall(r"SELECT \* FROM [^`\n]*", job.log())[0]


def rebuild_in_part(name: str, sink: Json) -> Pipeline:
    """The release leaves a first result, -1, in the trash. This program supersedes the second, so it adds no entry."""
    job = pipeline(name).define(sink=sink, laterRuns="rebuild", **KEPT)
    if LEAVES:
        write(job, "in/first.ndjson", [{"n": -1}])
        job.run()
        (job.folder / "in/first.ndjson").unlink()
    job.add(NEW)
    job.run()
    return job


# The defaults of that release.


def keep_behaviour(job: Pipeline, keys: set[str], *flags: str) -> Pipeline:
    """Follows the advice for a pipeline in `differs-*`, which must name exactly these settings. No other pipeline may be refused."""
    if LEAVES:
        return job
    if job.folder.name.startswith("differs-"):
        settings = advice.advised(refusal(job, advice.CODE, *flags))
        assert {setting.key for setting in settings} == keys, job.log()
        job.spec = advice.follow(job.spec, settings)
    job.run("plan", *flags)
    return job


def adopt_behaviour(job: Pipeline) -> None:
    job.spec = advice.follow(job.spec, advice.advised(refusal(job, advice.CODE), advice.ADOPT))


def totals_of_halves(**spec: Any) -> Pipeline:
    return pipeline("differs-totals", NEW).define(sink=REPLACE, steps=[{"sql": "SELECT sum(n / 2) AS n FROM input"}], **spec)


def test_default_later_runs() -> None:
    """An incremental job keeps the rows of deleted input, and a rebuild does not."""
    for name, sink, spec in [
        ("differs-file", CSV, {}),
        ("differs-replaced-folder", REPLACE, {}),
        ("same-folder", None, {}),
        ("same-explicit", CSV, {"laterRuns": "incremental"}),
    ]:
        job = pipeline(name, NEW).define(sink=sink, **spec)
        keep_behaviour(job, {"laterRuns"}).run()
        if name == "differs-file" and not LEAVES:
            min(job.folder.glob("in/*")).unlink()
            job.run()
        assert (in_csv(job) if sink == CSV else job.numbers()) == ALL, name
        assert "the next run is incremental" in job.run("plan"), name

    job = pipeline("same-without-commit", NEW).define(sink=CSV)
    if LEAVES:
        crash(job, BEFORE_COMMIT)
        assert has(job, ".conveyor/**/plans/*") and not has_saved(job, "")
    else:
        keep_behaviour(job, set()).run()
        assert in_csv(job) == ALL


@shares_an_archive
def test_adopting_a_rebuild() -> None:
    job = pipeline("differs-file", NEW).define(sink=CSV)
    adopt_behaviour(job)
    job.run()
    assert in_csv(job) == ALL
    min(job.folder.glob("in/*")).unlink()
    job.run()
    assert in_csv(job) == ALL[10:]


def test_default_on_reset() -> None:
    """Each reset adds what an API has on that day."""
    today: list[Json] = []
    port = serve(lambda *_: (200, {"Content-Type": "application/json"}, json.dumps(today).encode()), port=API_PORT)
    api = {"http": {"url": f"http://127.0.0.1:{port}/today"}}
    for name, spec in ("differs-reset", {}), ("same-explicit", {"onReset": "keep"}):
        job = pipeline(name).define(api, **spec)
        if LEAVES:
            today[:] = NEW[:5]
            job.run()
        today[:] = NEW[5:] if LEAVES else NEW
        keep_behaviour(job, {"onReset"}, "--reset").run(*RESET)
        assert job.numbers() == ALL, name

    job = pipeline("same-without-reset", NEW).define()
    keep_behaviour(job, set()).run()
    if LEAVES:
        job.run(*RESET)
    assert job.numbers() == sorted(OLD + ALL)


def test_default_dialect() -> None:
    """The dialect `datafusion` drops fractions in casts and divisions, and writes a time with a `T`."""
    timed = FILES | {"schema": {"n": "int64", "x": "float64", "at": "timestamp"}, "eventTime": {"column": "at"}}
    rows = [row | {"x": row["n"] + 0.7, "at": second(row["n"])} for row in NEW]
    total = {"aggregate": {"window": {"size": "1h"}, "compute": {"n": "sum(whole)"}}}
    for name, whole, spec in [
        ("differs-window", "CAST(x AS INTEGER)", {}),
        ("same-window", "n + 0", {}),
        ("same-explicit", "CAST(x AS INTEGER)", {"dialect": "datafusion"}),
    ]:
        job = pipeline(name, rows).define(timed, steps=[{"compute": {"whole": whole}}, total], **STREAM, **spec)
        keep_behaviour(job, {"dialect"}).run(*DRAIN_WINDOWS)
        assert job.numbers() == ([] if LEAVES else [sum(ALL)]), name

    repeated = [{"n": n, "at": second(n)} for n in ALL]
    steps = [{"compute": {"text": "CAST(at AS VARCHAR)"}}, {"dedupe": {"key": ["text"]}}]
    job = pipeline("differs-key", repeated).define(FILES | {"schema": {"n": "int64", "at": "timestamp"}}, steps=steps)
    keep_behaviour(job, {"dialect"}).run()
    assert job.numbers() == ALL

    job = totals_of_halves(laterRuns="incremental")
    keep_behaviour(job, {"dialect"}).run()
    assert job.numbers() == [sum(n // 2 for n in ALL)]

    job = pipeline("differs-condition", NEW).define(sink={"file": {"path": "out/", "format": "ndjson"}, "when": "n / 2 * 2 = n"})
    keep_behaviour(job, {"dialect"}).run()
    assert job.numbers() == ALL[::2]


@shares_an_archive
def test_adopting_the_dialect() -> None:
    """The stored totals have no fractions, so only a reset gives the new ones."""
    job = totals_of_halves(laterRuns="incremental")
    # A replay compiles the manifest too.
    job.fails(advice.CODE, "dlq", "replay")
    adopt_behaviour(job)
    assert "--reset" in job.log()
    job.fails("state-would-be-lost")
    job.run(*RESET)
    assert job.numbers() == [sum(ALL) / 2]


@shares_an_archive
def test_edition_1_is_refused() -> None:
    """The input is partly gone, so the total is right only if the job stays incremental and keeps its dialect."""
    job = totals_of_halves(edition=1)
    min(job.folder.glob("in/*")).unlink()
    settings = advice.listed(refusal(job, "edition-removed"))
    assert {"laterRuns", "dialect"} <= {setting.key for setting in settings}, job.log()
    del job.spec["edition"]
    job.spec = advice.follow(job.spec, settings)
    job.run()
    assert job.numbers() == [sum(n // 2 for n in ALL)]


def test_default_dialect_of_instances() -> None:
    """This program runs a new instance, which has no stored plan of its own."""
    for name, formula, expected in ("differs-instance", "n / 2", [n // 2 for n in ALL]), ("same-instance", "n * 2", [n * 2 for n in ALL]):
        job = pipeline(name)
        write(job, f"in/{END}.ndjson", NEW)
        job.define({"file": {"path": "in/${params.day}.ndjson"}}, steps=[{"compute": {"n": formula}}], params={"day": {"type": "int64"}})
        values = "--set", f"day={END}"
        keep_behaviour(job, {"dialect"}, *values).run("run", *values)
        assert job.numbers() == expected, name


def test_default_of_python_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    """Totals follow a step without a name. Its function counts the columns, which include `_row` with `per: indexed-batch`."""
    monkeypatch.setenv("CONVEYOR_PYTHON", sys.executable)
    code = "import pyarrow\n\ndef widths(batch):\n    return batch.append_column('width', pyarrow.array([batch.num_columns] * len(batch), 'int64'))\n"
    for name, settings, width in ("differs-per", {}, 2), ("same-explicit", {"per": "batch"}, 1):
        job = pipeline(name, NEW)
        (job.folder / "widths.py").write_text(code)
        steps = [{"python": {"file": "widths.py", "function": "widths", **settings}}, {"aggregate": {"compute": {"n": "sum(n * width)"}}}]
        job.define(sink=REPLACE, steps=steps, laterRuns="incremental", parallelism=1)
        keep_behaviour(job, {"per", "name"}).run()
        assert job.numbers() == [sum(ALL) * width], name


# What level 6 has added.


def check_trash(job: Pipeline, cause: str, numbers: list[int]) -> None:
    """The output is complete, and the only entry of the trash has these numbers."""
    [entry] = trash(job)
    assert (entry["cause"], job.numbers()) == (cause, ALL)
    if not LEAVES:
        command(job, "trash", "restore", entry["id"], "--to", "restored")
        files = [file for file in job.folder.glob("restored/**/*") if file.is_file()]
        assert sorted(json.loads(line)["n"] for file in files for line in file.read_text().splitlines()) == numbers


def test_trash() -> None:
    job = rebuild_in_part("rebuild", REPLACE)
    assert has(job, "out/_conveyor/rebuilds/*.json", "input_files") and has(job, ".conveyor/**/input-files/*.json")
    check_trash(job, "rebuild", [-1])

    job = pipeline("reset").define(**KEPT)
    if LEAVES:
        job.add([{"n": -1}])
        job.run()
        min(job.folder.glob("in/*")).unlink()
    job.add(NEW)
    job.run(*([*RESET, "--accept-state-loss"] if LEAVES else []))
    check_trash(job, "reset", [-1])

    job = pipeline("rollback").define(**KEPT)
    if LEAVES:
        job.add(NEW[:5])
        job.run()
        command(job, "savepoint", "create", "case", "good")
        job.add(NEW[5:])
        job.run()
    else:
        job.add(NEW)
    # Only the release rolls back. This program finds that the same command has restored the savepoint.
    job.run("run", "--from-savepoint", "good")
    assert has(job, ".conveyor/**/savepoints/last-restore")
    check_trash(job, "rollback", OLD[5:])


def test_receipt() -> None:
    """A rebuild knows its single file by the time of modification, which an archive keeps only roughly."""
    file = LEVEL.folder / "job/out/t.ndjson"
    modified = LEVEL.folder / "modified"
    if not LEAVES:
        os.utime(file, ns=(0, int(modified.read_text())))
    job = rebuild_in_part("job", {"file": {"path": "out/t.ndjson"}})
    check_trash(job, "rebuild", [-1])
    if LEAVES:
        assert has(job, ".conveyor/**/receipts/*.json")
        modified.write_text(str(file.stat().st_mtime_ns))


def test_reset_killed() -> None:
    """A plain run finishes the reset."""
    for name, point in ("before-commit", BEFORE_COMMIT), ("while-replacing", "file-clean-before-delete"):
        job = pipeline(name, NEW).define(**KEPT)
        job.run()
        assert job.numbers() == ALL, name
        if LEAVES:
            crash(job, point, *RESET)
            assert has(job, ".conveyor/**/superseded.json")


def test_reset_of_another_target() -> None:
    """The job was reset while it wrote elsewhere, and is killed as it returns. Its folder has the only copy of the first rows."""
    job = pipeline("job", NEW).define(**KEPT)
    job.run()
    assert job.numbers() == ALL
    if LEAVES:
        shutil.rmtree(job.folder / "in")
        pipeline("job", [{"n": -1}]).define(sink={"file": {"path": "other/", "format": "ndjson"}}, **KEPT).run(*RESET)
        crash(job.define(**KEPT), "epoch-incarnation-after", "run", "--accept-state-loss")
        assert has(job, ".conveyor/**/resets/*/*.json")


def message(n: int) -> str:
    """A line that only a pipeline which keeps its bytes writes unchanged."""
    return f'{{"n":{n}, "field{n}":[1.50,"x"]}}'


def add_messages(job: Pipeline) -> None:
    (job.folder / f"in/{END}.ndjson").write_text("".join(message(row["n"]) + "\n" for row in NEW))


def lines(job: Pipeline) -> list[str]:
    return sorted(line for file in job.folder.glob("out/*.ndjson") for line in file.read_text().splitlines())


def test_open_files() -> None:
    """The checkpoint has the only copy of the first messages."""
    job = pipeline("stream").define(MESSAGES, {"file": {"path": "out/", "format": "ndjson", "rollTime": "1h"}}, edition=2, **STREAM)
    add_messages(job)
    if LEAVES:
        job.start()
        job.until(lambda: has_saved(job, "#held-rows:"))
        # The commit follows the manifest.
        time.sleep(2)
        job.kill()
        assert not job.rows()
        (job.folder / f"in/{END}.ndjson").unlink()
        return
    job.run(*DRAIN)
    assert lines(job) == sorted(map(message, ALL))


def test_dead_letters() -> None:
    """A dead letter has its message and its lineage, so the corrected row passes the filter before the step that it failed in."""
    steps = [{"filter": "n < 100"}, {"validate": {"rules": {"lucky": "n NOT IN (3, 7)"}}}]
    job = pipeline("job").define(MESSAGES, steps=steps, edition=2)
    add_messages(job)
    job.run()
    if LEAVES:
        assert all("conveyor.row-lineage" in letter["row_schema"] for letter in job.dead_letters())
        return
    job.run("dlq", "replay", "--correct", "n = n * 20")
    assert lines(job) == sorted([message(3).replace(":3,", ":60,"), *(message(n) for n in ALL if n not in (3, 7))])


def test_corrections() -> None:
    """A rebuild applies the stored correction of a source record, and drops a purged row."""
    steps = [{"compute": {"twice": "n * 2"}}, {"validate": {"rules": {"lucky": "n NOT IN (3, 7)"}}}]
    job = pipeline("job", NEW).define(sink=REPLACE, steps=steps, edition=2)
    job.run()
    if LEAVES:
        command(job, "dlq", "purge", "--where", "n = 3", "--yes")
        job.run("dlq", "replay", "--correct", "n = 700")
        assert all(has(job, f"dlq/_conveyor/{folder}/**/*.parquet") for folder in ("reapplied-input", "dropped"))
    else:
        assert len(json.loads(command(job, "dlq", "corrections", "-o", "json"))) == 2
        assert not job.dead_letters()
    assert sorted((row["n"], row["twice"]) for row in job.rows()) == [(n, n * 2) for n in [*ALL, 700] if n not in (3, 7)]


def test_replay_after_savepoint() -> None:
    """A rollback undoes a wrong correction. It is left to this program, or is committed but not published."""
    for stage in "saved", "committed":
        job = pipeline(stage, NEW).define(steps=[{"validate": {"rules": {"lucky": "n <> 7"}}}], edition=2)
        if LEAVES:
            job.run()
            command(job, "savepoint", "create", "case", "good")
            job.run("dlq", "replay", "--correct", "n = -1")
            assert -1 in job.numbers() and has(job, ".conveyor/**/ended-replays/*.json")
            if stage == "committed":
                command(job, "rollback", "case", "--savepoint", "good")
                assert has_saved(job, "#undone-replay:")
            continue
        if stage == "saved":
            command(job, "rollback", "case", "--savepoint", "good")
        job.run()
        job.run("dlq", "replay", "--correct", "n = 700")
        assert job.numbers() == [n for n in [*ALL, 700] if n != 7], stage


def test_keys_of_each_type() -> None:
    """Both subtasks find the rows and the groups that the release has stored under keys in Arrow's row encoding."""
    keys = {
        "flag": "n % 2 = 0",
        "small": "CAST(n AS SMALLINT)",
        "float": "n / 4",
        "decimal": "CAST(n AS DECIMAL(9, 2))",
        "text": "nullif(repeat('long ü', n), '')",
        "bytes": "CAST(CAST(n AS VARCHAR) AS BYTEA)",
        "day": "DATE '2026-03-01' + CAST(n AS INTEGER)",
        "instant": "to_timestamp(n)",
        "list": "[n, NULL]",
        "record": "{'a': n, 'b': 'x'}",
    }
    steps = [
        {"compute": {f"key_{name}": sql for name, sql in keys.items()}},
        {"table": {"key": [f"key_{name}" for name in keys]}},
        {"aggregate": {"key": [f"key_{name}" for name in keys], "compute": {"n": "max(n)", "rows": "count(*)"}}},
        {"select": ["n", "rows"]},
    ]
    job = pipeline("job", numbered(0, END)).define(steps=steps, edition=2, parallelism=2)
    job.run()
    assert sorted((row["n"], row["rows"], row["_change"]) for row in job.rows()) == [(n, 1, "insert") for n in ALL]


def own_result(sink: Json) -> tuple[Pipeline, list[tuple[Any, ...]]]:
    """Totals whose column gets another type. Only a table that the sink knows as its own follows that."""
    total = "sum(n)" if LEAVES else "CAST(sum(n) AS VARCHAR) || '!'"
    steps = [{"table": {"key": ["n"]}}, {"sql": f"SELECT n % 3 AS k, {total} AS total FROM input GROUP BY 1"}]
    job = pipeline("result", NEW).define(sink=sink, steps=steps, edition=2)
    job.run()
    return job, [(k, sum(ALL[k::3]) if LEAVES else f"{sum(ALL[k::3])}!") for k in range(3)]


def test_iceberg_folder() -> None:
    from pyiceberg.table import StaticTable

    def at(**more: Any) -> Json:
        return {"iceberg": {"catalog": {"path": "lake"}, "table": "shop.t", **more}}

    def rows(job: Pipeline, snapshot: int | None = None) -> list[tuple[Any, ...]]:
        table = StaticTable.from_metadata(str(job.folder / "lake/shop/t"), {"s3.region": "us-east-1"})
        return sorted(tuple(row.values()) for row in table.scan(snapshot_id=snapshot).to_arrow().to_pylist())

    job = rebuild_in_part("rebuild", at())
    assert rows(job) == [(n,) for n in ALL]
    assert rows(job, int(query_of_trash(job).split()[-1])) == [(-1,)]
    job, expected = own_result(at(mode="changes", key=["k"]))
    assert rows(job) == expected


def test_clickhouse() -> None:
    ch = with_fixed_name(ClickHouse, LEVEL.server("clickhouse"))
    job = rebuild_in_part("rebuild", ch.at(table="rebuilt"))
    assert (ch.numbers("rebuilt"), ch(query_of_trash(job))) == (ALL, [[-1]])
    _, expected = own_result(ch.at(table="result", mode="changes", key=["k"]))
    assert ch("SELECT k, total FROM result FINAL ORDER BY k") == [list(row) for row in expected]

    # That release takes a time without a zone for UTC, whatever zone its column has.
    for name, table, zone in ("differs-column-zone", "berlin", "Europe/Berlin"), ("same-column-zone", "utc", "UTC"):
        ch(f"CREATE TABLE IF NOT EXISTS {table} (n Int64, at DateTime('{zone}')) ORDER BY n SETTINGS non_replicated_deduplication_window = 100")
        job = pipeline(name, [row | {"at": second(row["n"]).removesuffix("Z")} for row in NEW])
        job.define(FILES | {"schema": {"n": "int64", "at": "timestamp_local"}}, ch.at(table=table))
        keep_behaviour(job, {"useColumnZone"}).run()
        assert ch(f"SELECT n, toUnixTimestamp(at) FROM {table} ORDER BY n") == [[n, START + n] for n in ALL], name


@pytest.fixture
def database() -> Iterator[Any]:
    with LEVEL.postgres() as connection:
        yield connection


def test_postgres(database: Any) -> None:
    def rows(sql: str) -> list[tuple[Any, ...]]:
        return sorted(database.execute(sql).fetchall())

    job = rebuild_in_part("rebuild", database.at(table="rebuilt"))
    assert (rows("TABLE rebuilt"), rows(query_of_trash(job))) == ([(n,) for n in ALL], [(-1,)])
    _, expected = own_result(database.at(table="result", mode="changes", key=["k"]))
    assert rows("SELECT k, total FROM result") == expected

    if LEAVES:
        database.execute("ALTER DATABASE postgres SET timezone = 'Europe/Berlin'")
        database.execute("CREATE TABLE orders (n int PRIMARY KEY, at timestamptz, amount numeric(8, 2), parts int)")
    first = datetime(2026, 1, 1, 23, 30, tzinfo=UTC)
    for row in NEW:
        database.execute("INSERT INTO orders VALUES (%s, %s, 1, 1)", [row["n"], first + timedelta(days=row["n"])])

    # That release counts days in UTC, where it is not yet midnight.
    days = [str(date(2026, 1, 1 + n)) for n in ALL]
    for name, formula, values in ("differs-time-zone", "CAST(at AS DATE)", days), ("same-time-zone", "n + 1", [n + 1 for n in ALL]):
        source = database.at(query="SELECT n, at FROM orders", incremental="n")
        job = pipeline(name).define(source, steps=[{"compute": {"value": formula}}], dialect="datafusion")
        keep_behaviour(job, {"timeZone"}).run()
        assert sorted(row["value"] for row in job.rows()) == values, name

    # The release leaves out two rows that the source rejects, and two that fail in the query. One of each is corrected.
    changes = ["amount = 'NaN' WHERE n IN (1, 2)", "parts = 0 WHERE n IN (3, 4)"] if LEAVES else ["amount = 1, parts = 1 WHERE n IN (1, 3)"]
    for change in changes:
        database.execute(f"UPDATE orders SET {change}")
    sql = "SELECT n % 3 AS k, sum(amount) AS total, sum(100 / parts) AS shares FROM orders {} GROUP BY 1"
    sink = database.at(table="incomplete", mode="changes", key=["k"])
    job = pipeline("incomplete").define(database.at(slot="incomplete"), sink, steps=[{"sql": sql.format("")}], edition=2)
    assert f"it lacks {4 if LEAVES else 2} rows" in job.run()
    assert has_saved(job, "#missing ")
    assert rows("SELECT k, total, shares FROM incomplete") == rows(sql.format("WHERE amount <> 'NaN' AND parts <> 0"))


def test_kafka() -> None:
    """Positions, the sink's ledger, a topic as a lookup, and tombstones in the state of a `table` step and of an as-of join."""
    # The records of an archive must not expire. Indexes are allocated at their full size.
    broker = LEVEL.server("kafka", "log.retention.ms=-1", "log.index.size.max.bytes=4096")
    accounts = Topic(broker.port, name="accounts")
    copies = Topic(broker.port, name="copies")
    if not LEAVES:
        accounts.send(None, key="0")
    for row in NEW:
        accounts.send(row | {"twice": row["n"] * 2}, key=str(row["n"]))
    if LEAVES:
        accounts.send(None, key="5")
    left = [n for n in ALL if n not in ([5] if LEAVES else [0, 5])]

    job = pipeline("table").define(accounts.source(), copies.sink(key="n", tombstoneColumn="gone"), steps=[{"table": {"key": ["n"]}}], edition=2)
    job.run()
    assert has(job, ".conveyor/**/plans/*", "_conveyor_tombstone")
    records = [(int(record.key() or b""), record.value() is not None) for record in copies.records()]
    assert sorted(n for n, is_there in dict(records).items() if is_there) == left
    assert len(records) == len(set(records))

    job = pipeline("lookup", NEW).define(steps=[{"lookup": accounts.source() | {"on": ["n"]}}], edition=2)
    job.run()
    assert sorted((row["n"], row.get("twice")) for row in job.rows()) == [(n, None if n == 5 else n * 2) for n in ALL]

    # The join has stored a delete, which ends the rate of the odd orders.
    rates = Topic(broker.port, name="rates")
    if LEAVES:
        for k in 0, 1:
            rates.send({"k": k, "rate": 5, "at": second(0)}, key=str(k))
        rates.send(None, key="1", timestamp=(START + 1) * 1000)
    job = pipeline("join", [row | {"k": row["n"] % 2, "at": second(row["n"] + 2)} for row in NEW])
    job.define(steps=[{"from": "in", "join": {"with": "rates", "on": ["k"], "asOf": True, "select": ["rate"]}}], edition=2, **STREAM)
    timed = {"eventTime": {"column": "at"}}
    job.spec["sources"] = [job.spec.pop("source") | timed, {"name": "rates"} | rates.source() | timed]
    job.run(*DRAIN_WINDOWS)
    assert has(job, ".conveyor/**/plans/*", "_conveyor_tombstone")
    assert job.numbers() == ([] if LEAVES else ALL[::2])
    if LEAVES:
        broker.process.terminate()
        broker.process.wait(120)
