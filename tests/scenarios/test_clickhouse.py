"""The sink under lost answers and with values that do not fit; queries and lookups."""

import itertools
import json
from decimal import Decimal

import pytest
from rigs import forward, numbered, serve

WINDOW = "SETTINGS non_replicated_deduplication_window"
OURS = {"X-ClickHouse-Query-Id": "1"}
UUID = "123e4567-e89b-12d3-a456-426614174000"


def intercept(ch, marker, *actions):
    """Each action answers one request with the marker. It gets a function that passes the request on."""
    left = list(actions)

    def answer(request, body):
        send = lambda: forward(ch.server.port, request, body)
        return left.pop(0)(send) if left and marker in request.path else send()

    ch.port = serve(answer)
    return left


def lost(send):
    send()


def error(code, status=500):
    return status, OURS, f"Code: {code}. DB::Exception: scripted".encode()


def test_an_insert_without_a_clear_answer_arrives_once(ch, job):
    left = intercept(ch, "deduplication_token", lambda _: error(252, 200), lambda _: (502, {}, b""), lost, lambda send: send() and error(319))
    # An insert that has arrived is not sent again, so the last answer goes to a second one.
    for start in 0, 50:
        job.add(numbered(start, start + 50))
        job.define(sink=ch.at()).run()
    assert not left and ch.numbers() == list(range(100))


@pytest.mark.parametrize("arrives", [True, False])
def test_a_job_that_was_killed_during_an_insert_can_be_reset(arrives, ch, job):
    def kill(send):
        if arrives:
            send()
        job.started[-1].kill()

    intercept(ch, "deduplication_token", lambda send: send(), kill)
    job.add(numbered(0, 5))
    job.define(sink=ch.at()).run()
    job.add(numbered(5, 8))
    assert job.start().wait(120) == -9
    assert ch.count() == (8 if arrives else 5)
    job.run("run", "--reset")
    assert ch.numbers() == list(range(8))


def test_another_writer_does_not_prevent_a_repeat(ch, job):
    left = intercept(ch, "deduplication_token", lambda send: send() and ch("INSERT INTO t (n) VALUES (-1)") or None)
    job.add(numbered(0, 5))
    job.define(sink=ch.at(), parallelism=1).run()
    assert not left and ch.numbers() == list(range(-1, 5))


def test_equal_inserts_both_arrive(ch, job):
    job.define({"file": {"path": "in/*.ndjson"}}, ch.at(), steps=[{"select": ["n"]}])
    for run in 1, 2:
        job.add([{"n": 7, "run": run}])
        job.run()
    assert ch.numbers() == [7, 7]


def test_a_repeat_completes_an_insert_into_many_partitions_and_a_view(ch, job):
    # Dropping partitions imitates a partial insert.
    ch(f"CREATE TABLE t (n Int64) ENGINE = MergeTree PARTITION BY n % 120 ORDER BY n {WINDOW} = 1000, remove_empty_parts = 0")
    ch("CREATE TABLE sums (n Int64) ENGINE = SummingMergeTree ORDER BY tuple() SETTINGS allow_suspicious_primary_key = 1")
    ch("CREATE MATERIALIZED VIEW v TO sums AS SELECT sum(n) AS n FROM t")
    left = intercept(ch, "deduplication_token", lambda send: send() and ch("ALTER TABLE t DROP PARTITION 5, DROP PARTITION 77") or None)
    job.add(numbered(0, 240))
    assert "`sums`: without `non_replicated_deduplication_window" in job.define(sink=ch.at(), parallelism=1).run("plan")
    ch("ALTER TABLE sums MODIFY SETTING non_replicated_deduplication_window = 1000")
    job.run()
    assert not left and ch.numbers() == list(range(240)) and sum(ch.numbers("sums")) == sum(range(240))


def test_a_view_that_has_failed_gets_its_rows_after_a_repair(ch, job):
    for table in "tm":
        ch(f"CREATE TABLE {table} (n Int64) ENGINE = MergeTree PARTITION BY n % 2 ORDER BY n {WINDOW} = 100")
    ch("CREATE MATERIALIZED VIEW w TO m AS SELECT n FROM t WHERE intDiv(10, n - 2) < 100")
    job.add(numbered(0, 5))
    job.define(sink=ch.at(), parallelism=1).fails("Division by zero")
    ch("ALTER TABLE w MODIFY QUERY SELECT n FROM t")
    job.run()
    assert ch.numbers() == ch.numbers("m") == list(range(5))


def test_the_later_upsert_wins_across_ledgers(ch, job, other):
    job.add([{"k": 1, "n": 1}])
    job.define({"file": {"path": "in/*.ndjson", "follow": True}}, ch.at(mode="upsert", key=["k"]), mode="streaming", checkpoint={"interval": "100ms"}).start()
    job.until(ch.count)
    other.add({"k": 1, "n": n} for n in range(2, 9))
    other.define(sink=ch.at(mode="upsert", ledger="second")).run()
    job.add([{"k": 1, "n": 9}])
    job.until(lambda: ch.numbers("t FINAL") == [9])


def test_settings_of_the_user_neither_double_nor_cut_rows(ch, job, other):
    def with_setting(connector, setting):
        connector["clickhouse"]["url"] += f"?{setting}"
        return connector

    ch(f"CREATE TABLE t ENGINE = MergeTree ORDER BY n {WINDOW} = 100 AS SELECT toInt64(number) AS n FROM numbers(30)")
    job.add(numbered(0, 5))
    job.define(sink=with_setting(ch.at(), "deduplicate_insert=disable")).fails("`deduplicate_insert` is disabled")
    other.define(with_setting(ch.at(query="SELECT n FROM t"), "limit=20")).run()
    assert other.numbers() == list(range(30))


def test_a_ledger_that_is_lost_during_the_first_checkpoint_stops_the_sink(ch, job):
    intercept(ch, "deduplication_token", lambda send: (send(), job.kill()))
    job.add(numbered(0, 5))
    assert job.define(sink=ch.at(create=True), parallelism=1).start().wait(120) == -9
    for statement in "DROP TABLE conveyor_ledger", "ALTER TABLE t DETACH PARTITION ALL", "ALTER TABLE t ATTACH PARTITION ALL":
        ch(statement)
    for _ in range(2):
        job.fails("clickhouse-ledger-behind")
    assert ch.numbers() == list(range(5))
    ch("TRUNCATE t")
    job.run("run", "--reset")
    assert ch.numbers() == list(range(5))


@pytest.mark.parametrize(
    "table, mode, expected",
    [
        ("(n Int64, v UInt64) ENGINE = ReplacingMergeTree(v) ORDER BY n", "append", "older rows would replace"),
        ("(n Int64, v UInt64) ENGINE = ReplacingMergeTree(v) ORDER BY n", "upsert", "older rows would replace"),
        ("(m Int64) ENGINE = MergeTree ORDER BY m", "append", "no column `n`"),
        ("(n DateTime) ENGINE = MergeTree ORDER BY n", "append", "DateTime there"),
        ("(n Int64, _version UInt64) ENGINE = MergeTree ORDER BY n", "upsert", "engine is not"),
        ("(n Int64, d Date, _version UInt64) ENGINE = ReplacingMergeTree(_version) ORDER BY (n, d)", "upsert", "ordered by"),
        ("(n Int64, d Date, _version UInt64) ENGINE = ReplacingMergeTree(_version) PARTITION BY d ORDER BY n", "upsert", "partitions"),
    ],
)
def test_an_unsafe_table_is_refused(table, mode, expected, ch, job):
    ch(f"CREATE TABLE t {table}")
    job.add(numbered(0, 1))
    job.define(sink=ch.at(mode=mode, key=["n"])).fails(expected)
    assert ch.count() == 0


# The column's type, that of the rows, a value that fits, how the server prints it, and values that it would alter.
VALUES = [
    ("UInt8", "int64", 255, "255", [300, -1, None]),
    ("Nullable(Int8)", "float64", 3.0, "3", [3.5]),
    ("Decimal(5, 1)", "decimal(10, 2)", 1.2, "1.2", [1.26, 10000]),
    ("UInt128", "string", "1" * 38, "1" * 38, ["-1"]),
    ("UInt256", "string", "1" * 70, "1" * 70, ["-1", "1.5"]),
    ("Decimal(50, 2)", "string", "1.50", "1.5", ["1.255", "x"]),
    ("DateTime('Asia/Tokyo')", "timestamp", "2026-01-01T01:00:00+01:00", "2026-01-01 09:00:00", ["1960-01-01T00:00:00Z", "2026-01-01T00:00:00.5Z"]),
    ("DateTime64(2, 'UTC')", "string", "1969-12-31T23:59:58.77Z", "1969-12-31 23:59:58.77", ["2026-01-01T00:00:00.001Z", "9999-01-01T00:00:00Z"]),
    ("DateTime64(9, 'UTC')", "timestamp", "2026-01-01T00:00:00.000001Z", "2026-01-01 00:00:00.000001000", ["2290-01-01T00:00:00Z"]),
    ("Date", "date", "2149-06-06", "2149-06-06", ["1969-12-31", "2149-06-07"]),
    ("Date32", "date", "1900-01-01", "1900-01-01", ["1899-12-31"]),
    ("FixedString(2)", "string", "ä", "ä", ["a", "abc"]),
    ("Enum8('a\\'' = 1, 'b' = 2)", "string", "a'", "a'", ["c", "1", None]),
    ("UUID", "string", UUID, UUID, [UUID[:-1] + "z"]),
    ("IPv4", "string", "1.2.3.4", "1.2.3.4", ["1.2.3"]),
    ("IPv6", "string", "2001:db8::1234:1", "2001:db8::1234:1", ["x"]),
    ("JSON", "string", '{"a":1}', '{"a":1}', ["[1]", '{"a":1,"a":2}', '{"a":[1234567890123456.789]}']),
    ("JSON(d Date, m.n Decimal(5, 2))", "string", *['{"d":"2020-01-02","m":{"n":1.25},"t":"2020-01-02T03:04:05Z"}'] * 2, ['{"d":"2200-01-01"}', '{"m.n":1.239}']),
    ("JSON(l Array(UInt8), m Map(String, Int8), n Array(Nullable(Int8)), t Tuple(a Int8, b Int8))", "string",
     *['{"l":[1],"m":{"x":1},"n":[null],"t":{"a":1,"b":2}}'] * 2, ['{"l":[1,null]}', '{"l":null}', '{"m":{"x":null}}', '{"t":[1]}', '{"t":{"a":1}}']),
    ("JSON(n String, s String)", "string", '{"n":7,"s":"1.10"}', '{"n":"7","s":"1.10"}', ['{"s":1.10}', '{"s":[1.10]}']),
    ("Array(LowCardinality(String))", "list<string>", ["a"], "['a']", [["a", None], None]),
    ("Map(String, UInt8)", "map<string, int64>", {"a": 1}, "{'a':1}", [{"a": 256}]),
    ("Tuple(b UInt8, a Nullable(String))", "struct<a: string, b: int64>", {"a": None, "b": 1}, "(1,NULL)", [{"a": "", "b": -1}]),
]


def test_values_arrive_exactly_or_are_dead_letters(ch, job, other):
    columns = {f"c {at}": case for at, case in enumerate(VALUES)}
    declared = ", ".join(f"`{name}` {case[0]}" for name, case in columns.items())
    for table in "t", "again":
        ch(f"CREATE TABLE {table} ({declared}, m UInt8 MATERIALIZED 1) ENGINE = MergeTree ORDER BY tuple() {WINDOW} = 100")
    good, bad = {name: case[2] for name, case in columns.items()}, [(name, value) for name, case in columns.items() for value in case[4]]
    job.add([good | {name: value} for name, value in bad] + [good])
    job.define({"file": {"path": "in/*.ndjson"}, "schema": {name: case[1] for name, case in columns.items()}}, ch.at()).run()
    assert sorted((letter["code"], letter["message"].split("`")[1]) for letter in job.dead_letters()) == sorted(("clickhouse-value", name) for name, _ in bad)
    other.define(ch.at(), ch.at(table="again")).run()
    for table in "t", "again":
        assert ch(f"SELECT * APPLY toString FROM {table}") == [[case[3] for case in VALUES]]


def test_lists_in_json_arrive_exactly_or_are_dead_letters(ch, job):
    ch(f"CREATE TABLE t (n Int64, j JSON) ENGINE = MergeTree ORDER BY n {WINDOW} = 100")
    atoms = [1, -1, 2**53 + 1, 2**64 - 1, 1.5, True, "a", "1"]
    items = [*atoms, *([atom] for atom in atoms), *({"k": atom} for atom in atoms), None, []]
    pairs = list(itertools.product(items, repeat=2))
    texts = [json.dumps({"c": pair}) for pair in pairs]
    job.add({"n": n, "j": text} for n, text in enumerate(texts))
    job.define(sink=ch.at()).run()
    parsed = lambda text: repr(json.loads(text, parse_float=Decimal))
    stored = {int(n): text for n, text in ch("SELECT n, toString(j) FROM t")}
    assert [(texts[n], text) for n, text in stored.items() if parsed(text) != parsed(texts[n])] == []
    assert len(stored) + len(job.dead_letters()) == len(texts)
    assert all(n in stored for n, (a, b) in enumerate(pairs) if a is b)


def test_the_server_finds_rows_that_break_its_rules(ch, job):
    columns = "n Int64 DEFAULT 7, e Enum8('a' = 1, 'b' = 2) DEFAULT 'b', x Nested(a Int8, b Int8), m MATERIALIZED 1"
    ch(f"CREATE TABLE t ({columns}, CONSTRAINT c CHECK n <> 3, CONSTRAINT d CHECK m > 0) ENGINE = MergeTree ORDER BY n {WINDOW} = 10")
    job.add({"n": 1, "e": "a", "x.a": [1], "x.b": [1]} | change for change in [{}, {"n": 3}, {"x.a": [1, 2]}, {"e": None}, {"n": None}])
    job.define(sink=ch.at(nullAsDefault=True)).run()
    assert (ch.numbers(), len(job.dead_letters())) == ([1, 7], 3)


def test_a_table_is_read_with_all_columns_but_the_engines(ch, job):
    ch("CREATE TABLE t (n Int8, _version UInt8, _deleted UInt8, m MATERIALIZED 4, e Int8 EPHEMERAL) ENGINE = ReplacingMergeTree(_version) ORDER BY n")
    ch("INSERT INTO t VALUES (1, 2, 1)")
    job.define(ch.at()).run()
    assert job.rows() == [{"n": 1, "_deleted": 1, "m": 4}]


def test_lost_tables_and_checkpoints_are_noticed(ch, job, other):
    for pipeline in job, other:
        pipeline.add(numbered(0, 5))
        pipeline.define(sink=ch.at())
    job.run()
    other.fails("data directory")
    ch("RENAME TABLE t TO old")
    job.add(numbered(5, 9))
    job.fails("dropped or renamed")
    ch("RENAME TABLE old TO t")
    job.run()
    assert ch.numbers() == list(range(9))
    ch("DROP TABLE t")
    job.run("run", "--reset")
    assert ch.numbers() == list(range(9))
    ch("TRUNCATE TABLE conveyor_ledger")
    job.fails("ledger")


def test_a_replay_undoes_no_upsert(ch, job):
    ch("CREATE TABLE t (k Int64, n UInt8, _version UInt64) ENGINE = ReplacingMergeTree(_version) ORDER BY k")
    ch("INSERT INTO t VALUES (1, 0, 1000000)")
    job.add([{"k": 1, "n": 300}, {"k": 1, "n": 5}])
    job.define(sink=ch.at(mode="upsert")).run()
    ch("ALTER TABLE t MODIFY COLUMN n Int64")
    job.start("dlq", "replay").wait()
    assert ch.numbers("t FINAL") == [5]
    job.define(sink=ch.at(mode="upsert", replayOverwrites=True)).run("dlq", "replay")
    assert ch.numbers("t FINAL") == [300]


def test_an_error_inside_a_result_fails_the_job(ch, job, other):
    query = "SELECT randomPrintableASCII(100) AS s, throwIf(number = 100000) AS n FROM numbers(200000)"
    job.define(ch.at(query=query), {"blackhole": {}}).fails("throwIf")
    # An older server ends such a response cleanly.
    intercept(ch, "ArrowStream", lambda send: (200, OURS, send()[2][:-8]), lambda send: (200, OURS, send()[2] + error(395)[2]))
    other.define(ch.at(query="SELECT 1 AS n")).fails("scripted")


def test_late_rows_and_changed_results_stop_the_source(ch, job, other):
    ch("CREATE TABLE t ENGINE = MergeTree ORDER BY n AS SELECT toInt64(number) AS n, toDateTime(n, 'Asia/Tokyo') AS at FROM numbers(5000)")
    job.define(ch.at(incremental="at", lag="1ms")).run()
    other.define(ch.at(), steps=[{"rate_limit": {"rowsPerSecond": 100, "burst": 10}, "capacity": 20}], checkpoint={"interval": "100ms"}).start()
    other.until(other.rows)
    other.kill()
    ch("INSERT INTO t VALUES (-1, 4999), (5000, 5000)")
    other.fails("clickhouse-result-changed")
    job.fails("1 unread rows")
    job.define(ch.at(incremental="at", lag="1ms", skipLateRows=True)).run()
    assert job.numbers() == list(range(5001))


@pytest.mark.parametrize("kept, added", [("n > 0", "(3), (60)"), ("n > 20", "(3), (60)"), ("0", "(1), (2)"), ("0", "(1), (50), (60)")])
def test_deletes_hide_no_late_row(kept, added, ch, job):
    ch("CREATE TABLE t ENGINE = MergeTree ORDER BY n AS SELECT toInt64(10 * number) AS n FROM numbers(6)")
    job.define(ch.at(incremental="n", lag="1ms")).run()
    job.run()
    ch(f"DELETE FROM t WHERE NOT ({kept})")
    ch(f"INSERT INTO t VALUES {added}")
    job.fails("removed or replaced")
    job.define(ch.at(incremental="n", lag="1ms", skipLateRows=True)).run()
    job.define(ch.at(incremental="n", lag="1ms")).run()
    assert job.numbers() == list(range(0, 70 if "60" in added else 60, 10))


def test_a_cursor_with_a_new_order_repeats_no_row(ch, job):
    ch("CREATE TABLE t ENGINE = MergeTree ORDER BY n AS SELECT toInt64(number) AS n, toInt32(n) AS c FROM numbers(9, 2)")
    job.define(ch.at(incremental="c", lag="1ms", skipLateRows=True), steps=[{"select": ["n"]}]).run()
    ch("ALTER TABLE t MODIFY COLUMN c Int64")
    job.run()
    ch("ALTER TABLE t MODIFY COLUMN c String")
    job.fails("other values up to the position")
    assert job.numbers() == [9, 10]


def test_a_widened_column_is_not_cut(ch, job):
    ch("CREATE TABLE t ENGINE = MergeTree ORDER BY c AS SELECT 'b\\xC3' AS c, toInt32(1) AS n, nan AS f")
    job.define(ch.at(incremental="f")).fails("NaN")
    source = ch.at(query="SELECT c, n FROM t", incremental="c", lag="1ms", pollInterval="200ms")
    running = job.define(source, steps=[{"select": ["n"]}], mode="streaming", checkpoint={"interval": "100ms"}).start()
    job.until(job.rows)
    ch("ALTER TABLE t MODIFY COLUMN n Int64")
    ch("INSERT INTO t VALUES ('bя', 5000000000, 0)")
    assert running.wait(60) != 0 and "is now Int64" in job.log()
    job.start()
    job.until(lambda: job.numbers() == [1, 5_000_000_000])


def test_parameters_stay_values_and_invalid_text_is_a_dead_letter(ch, job):
    text = "a\\' OR 1 --\nä"
    params = {"s": {"type": "string", "default": text}, "t": {"type": "timestamp", "default": "2026-01-01T01:00:00.25+01:00"}}
    job.define(ch.at(query="SELECT '\\'' AS q, arrayJoin([${params.s}, '\\xff']) AS s, toString(${params.t}) AS t -- note"), params=params).run()
    assert (job.rows(), len(job.dead_letters())) == ([{"q": "'", "s": text, "t": "2026-01-01 00:00:00.250000"}], 1)


@pytest.mark.parametrize("mode", ["bulk", "key"])
def test_a_lookup_over_tls_sees_the_newest_rows(mode, ch, certs, job):
    ch("CREATE TABLE t (k UInt8, u UUID, v String) ENGINE = ReplacingMergeTree ORDER BY (k, u)")
    ch("SYSTEM STOP MERGES t")
    for value in "old", "new":
        ch(f"INSERT INTO t VALUES (44, '{UUID}', '{value}')")
    port = serve(lambda request, body: forward(ch.port, request, body), certs)
    table = ch.at(mode=mode, url=f"https://localhost:{port}", tls={"caCert": f"{certs}/ca.crt"})
    job.add([{"k": 44, "u": UUID}, {"k": 300, "u": UUID}, {"k": 44, "u": "'"}])
    job.define(steps=[{"lookup": {**table, "on": {"k": "k", "u": "u"}, "select": ["v"]}}], parallelism=1).run()
    assert [row.get("v") for row in job.rows()] == ["new", None, None]


@pytest.mark.parametrize("storage", ["TO r", "ENGINE = ReplacingMergeTree ORDER BY k"])
def test_a_view_is_read_without_replaced_rows(storage, ch, job):
    ch("CREATE TABLE s (k Int8, n Int8) ENGINE = Null")
    ch("CREATE TABLE r AS s ENGINE = ReplacingMergeTree ORDER BY k")
    ch(f"CREATE MATERIALIZED VIEW t {storage} AS SELECT * FROM s")
    for n in 1, 2:
        ch(f"INSERT INTO s VALUES (1, {n})")
    job.define(ch.at()).run()
    assert job.numbers() == [2]
