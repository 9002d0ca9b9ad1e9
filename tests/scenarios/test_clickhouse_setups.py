"""Interrupted inserts into the tables that teams have, and users with few grants."""

import contextlib
import random
import shutil
from pathlib import Path

import pyarrow
import pytest
from conftest import ClickHouse
from rigs import KILLS, SEED, Server, forward, numbered, serve
from test_clickhouse import WINDOW, intercept, lost

COUNTED = "_insert UInt64 MATERIALIZED 0"
GRANTS = {"owner": "ALL ON own.*", "narrow": "SELECT, INSERT ON few.t, SELECT, INSERT, CREATE TABLE ON few.conveyor_ledger"}


@pytest.fixture(scope="module")
def strict(tmp_path_factory):
    """Its system tables need grants, and it is the only shard of the cluster `one`."""
    login = "<password>conveyor</password><networks><ip>127.0.0.1</ip></networks><quota>default</quota>"
    users = "".join(f"<{name}>{login}<profile>default</profile><grants><query>GRANT {grant}, TABLE ENGINE ON *</query></grants></{name}>" for name, grant in GRANTS.items())
    profile = "<reader><readonly>1</readonly><output_format_json_quote_64bit_integers>1</output_format_json_quote_64bit_integers></reader>"
    (folder := tmp_path_factory.mktemp("strict") / "users.d").mkdir()
    (folder / "more.xml").write_text(f"<clickhouse><profiles>{profile}</profiles><users>{users}<reader>{login}<profile>reader</profile></reader></users></clickhouse>")
    settings = ["access_control_improvements=<select_from_system_db_requires_grant>true</select_from_system_db_requires_grant>", "tcp_port=NEXT_PORT",
                "remote_servers=<one><shard><replica><host>127.0.0.1</host><port>NEXT_PORT</port></replica></shard></one>"]
    with contextlib.closing(Server("clickhouse", *settings, data=folder.parent)) as server:
        yield server


def database(server, name):
    ch = ClickHouse(server)
    ch(f"DROP DATABASE IF EXISTS {name} SYNC")
    ch(f"CREATE DATABASE {name}")
    ch.database = name
    return ch


@pytest.mark.parametrize("window", [0, 4])
def test_counted_rows_arrive_once_whatever_happens_to_their_token(window, ch, job):
    meanwhile = [
        [],
        [f"INSERT INTO t (n) VALUES ({n})" for n in range(-6, 0)],
        ["ALTER TABLE t DELETE WHERE n = (SELECT max(n) FROM t) SETTINGS mutations_sync = 2, mutations_execute_subqueries_on_initiator = 1"],
        ["ALTER TABLE t DETACH PARTITION ALL", "ALTER TABLE t ATTACH PARTITION ALL"],
    ]
    ch(f"CREATE TABLE t (n Int64, r UInt32 DEFAULT rand(), {COUNTED}) ENGINE = MergeTree PARTITION BY r % 2 ORDER BY n {WINDOW} = {window}")
    left = intercept(ch, "deduplication_token")
    for turn, statements in enumerate(meanwhile):
        left.append(lambda send, statements=statements: (send(), list(map(ch, statements)), None)[2])
        job.add(numbered(5 * turn, 5 * turn + 5))
        job.define(sink=ch.at(), parallelism=1).run()
    assert not left and ch.numbers() == list(range(-6, 20))


def add_view(ch):
    ch(f"CREATE TABLE m (n Int64) ENGINE = MergeTree ORDER BY n {WINDOW} = 100")
    ch("CREATE MATERIALIZED VIEW v TO m AS SELECT n FROM t")


@pytest.mark.parametrize("has_view", [False, True])
@pytest.mark.parametrize("key", ["r", "copy"])
def test_a_repeat_with_other_partitions_does_not_make_up_for_a_missing_row(has_view, key, ch, job):
    def lose_a_row(send):
        send()
        ch("ALTER TABLE t DELETE WHERE n = 4 SETTINGS mutations_sync = 2")
        # With the same token, a repeat would add only the row 2, which is now in a new partition.
        ch("ALTER TABLE t MODIFY COLUMN r DEFAULT n = 2 AND rand() >= 0")

    ch(f"CREATE TABLE t (n Int64, r UInt8 DEFAULT rand() < 0, copy UInt8 DEFAULT r, {COUNTED}) ENGINE = MergeTree PARTITION BY {key} ORDER BY n {WINDOW} = 100")
    if has_view:
        add_view(ch)
    left = intercept(ch, "deduplication_token", lose_a_row)
    job.add(numbered(0, 5))
    job.define(sink=ch.at(), parallelism=1).run()
    assert not left and ch.numbers() == [0, 1, 2, 3, 4]


def test_a_repeat_completes_an_insert_whose_partitions_have_a_deterministic_default(ch, job):
    columns = f"n Int64, half UInt8 MATERIALIZED n % 2, at DateTime DEFAULT now(), {COUNTED}"
    ch(f"CREATE TABLE t ({columns}) ENGINE = MergeTree PARTITION BY half ORDER BY n {WINDOW} = 100, remove_empty_parts = 0")
    add_view(ch)
    left = intercept(ch, "deduplication_token", lambda send: send() and ch("ALTER TABLE t DROP PARTITION 1") or None)
    job.add(numbered(0, 5))
    job.define(sink=ch.at(), parallelism=1).run()
    # A new token would have given the view each row twice.
    assert not left and ch.numbers() == ch.numbers("m") == [0, 1, 2, 3, 4]


@pytest.mark.parametrize("unsynced", ["deduplication_logs", "*_0", "1_*_0"])
def test_a_crash_that_separates_a_token_from_its_rows_is_repaired(unsynced, ch, job):
    def crash(send):
        send()
        ch.server.kill()
        assert [shutil.rmtree(part) for part in Path(folder).glob(unsynced)]
        ch.server.start()
        ch("INSERT INTO t VALUES (1), (3)")

    ch(f"CREATE TABLE t (n Int64, {COUNTED}) ENGINE = MergeTree PARTITION BY n % 2 ORDER BY n {WINDOW} = 100")
    [[[folder]]] = ch("SELECT data_paths FROM system.tables WHERE database = currentDatabase() AND name = 't'")
    intercept(ch, "deduplication_token", crash)
    job.add(numbered(0, 5))
    job.define(sink=ch.at(), parallelism=1).run()
    assert ch.numbers() == [0, 1, 1, 2, 3, 3, 4]


def test_the_plan_states_the_guarantee_and_its_advice_makes_a_default_table_exact(ch, job):
    ch("CREATE TABLE t (n Int64) ENGINE = MergeTree ORDER BY n")
    ch("CREATE MATERIALIZED VIEW v ENGINE = MergeTree ORDER BY n AS SELECT * FROM t")
    left = intercept(ch, "deduplication_token")
    job.add(numbered(0, 5))
    assert "at least once" in job.define(sink=ch.at(), parallelism=1).run()
    ch(job.run("plan").split("For exactly once, run `")[1].split("`")[0])
    left.append(lost)
    job.add(numbered(5, 9))
    job.run()
    assert not left and ch.numbers() == ch.numbers("v") == list(range(9))


def test_any_request_may_be_lost_or_its_answer(ch, job):
    dice, left = random.Random(SEED), [5 * KILLS]

    def answer(request, body):
        # A run does not start without its server.
        started[0] |= "deduplication_token" in request.path
        fault = dice.choice(["request", "answer", "kill"]) if started[0] and left[0] and dice.random() < 0.3 else None
        found = fault != "request" and forward(ch.server.port, request, body)
        left[0] -= bool(fault)
        if fault == "kill":
            job.kill()
        return None if fault else found

    ch.port, end, started = serve(answer), 0, [False]
    job.define(sink=ch.at(), parallelism=1)
    while left[0]:
        job.add(numbered(end, end := end + 10))
        started[0] = False
        assert job.start().wait(120) in (0, -9) or "clickhouse-unavailable" in job.log(), job.log()
    job.run()
    assert ch.numbers() == list(range(end))


def test_a_ledger_that_is_one_write_behind_is_read_again(ch, job):
    def balancer(request, body):
        answer = forward(ch.server.port, request, body)
        if "deduplication_token" in request.path:
            stale.append(reads[-1])
        if b"argMaxIf" not in body:
            return answer
        reads.append(answer)
        return stale.pop() if stale else answer

    reads, stale, ch.port = [], [], serve(balancer)
    job.add(numbered(0, 5))
    job.define(sink=ch.at()).run()
    assert ch.numbers() == list(range(5))


def test_a_created_table_takes_missing_lists_and_new_columns(strict, job, other):
    ch = database(strict, "own")
    for rows in [{"n": 1, "tags": ["a"]}, {"n": 2}], [{"n": 3, "plan": "pro"}]:
        job.add(rows)
        job.define(sink=ch.at(user="owner")).run()
    job.run("doctor")
    other.define(ch.at(user="reader", incremental="n", lag="1ms")).run()
    assert [(row.pop("n"), row.pop("tags"), row.pop("plan", None), row) for row in other.rows()] == [(1, ["a"], None, {}), (2, [], None, {}), (3, [], "pro", {})]
    other.define(ch.at(user="reader"), {"blackhole": {}}).run("run", "--reset")


def test_upserts_follow_the_version_and_the_shards_of_a_table(strict, job):
    ch = database(strict, "own")
    ch("CREATE TABLE t (k Int64, n UInt32) ENGINE = ReplacingMergeTree(n) ORDER BY k")
    for name, key in ("by_key", "cityHash64(k)"), ("by_chance", "rand()"):
        ch(f"CREATE TABLE {name} AS t ENGINE = Distributed(one, own, t, {key})")
    job.add({"k": 1, "n": n} for n in (1, 3, 2, -4))
    job.define(sink=ch.at(table="by_chance", mode="upsert")).fails("different shards", "doctor")
    job.define(sink=ch.at(table="by_key", mode="upsert")).run()
    assert ch.numbers("t FINAL") == [3]
    job.run("dlq", "replay", "--correct", "n = 4")
    assert ch.numbers("t FINAL") == [4]


def test_text_keeps_its_digits_in_later_runs_without_a_warning(ch, job):
    ch("CREATE TABLE t (n String, p Decimal(9, 2)) ENGINE = MergeTree ORDER BY n")
    for text in "3.10", "4.20":
        (job.folder / f"in/{text}.csv").write_text(f"n,p\n{text},{text}\n")
        assert "float64" not in job.define({"file": {"path": "in/*.csv"}}, ch.at()).run()
    assert ch.numbers() == ["3.10", "4.20"]


@pytest.mark.parametrize("decision", ["skip", "resend"])
def test_a_view_that_the_user_cannot_see_gets_no_repeat(decision, strict, job):
    ch = database(strict, "few")
    ch(f"CREATE TABLE t (n Int64) ENGINE = MergeTree ORDER BY n {WINDOW} = 100")
    ch("CREATE MATERIALIZED VIEW v ENGINE = MergeTree ORDER BY n DEFINER = default SQL SECURITY DEFINER AS SELECT * FROM t")
    intercept(ch, "deduplication_token", lost if decision == "skip" else lambda _: None)
    job.add(numbered(0, 5))
    job.define(sink=ch.at(user="narrow", table="v")).fails("GRANT INSERT ON `v`", "doctor")
    job.define(sink=ch.at(user="narrow", **{f"{decision}Insert": "an-earlier-one"}), parallelism=1).fails("clickhouse-in-doubt")
    job.fails("clickhouse-in-doubt")
    store = job.folder / ".conveyor/store"
    [named] = [file for file in store.rglob("*") if file.is_file() and str(file.relative_to(store)) in job.log()]
    assert pyarrow.ipc.open_stream(named).read_all()["n"].to_pylist() == list(range(5))
    job.define(sink=ch.at(user="narrow", **job.decision(decision)), parallelism=1).run()
    assert ch.numbers() == ch.numbers("v") == list(range(5))


def test_local_times_are_those_of_the_column_and_are_rounded_as_printed(ch, job):
    ch(f"CREATE TABLE t (n Int64, ts DateTime('Europe/Berlin'), {COUNTED}) ORDER BY n")
    times = ["2026-01-05 10:00:00", "2026-07-05 10:00:00", "2026-10-25 02:30:00"]
    job.add({"n": n, "ts": f"{time}.250"} for n, time in enumerate(times))
    source = {"file": {"path": "in/*.ndjson"}, "schema": {"ts": "timestamp_local"}}
    job.define(source, ch.at()).run("plan")
    job.define(source, ch.at(), steps=[job.advised_step("ts")]).run()
    assert ch("SELECT toString(ts) FROM t ORDER BY n") == [[time] for time in times]
