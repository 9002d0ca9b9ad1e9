"""Streams over Kafka: starts, messages of any shape, topics as tables, time, and independent sinks."""

import contextlib
import json
import os
import random
import re
import subprocess
import sys
import time
from datetime import datetime

import pytest
from rigs import PROGRAM, ROOT, Proxy, Server, reserved_port, serve
from kafka_topics import Topic


@pytest.fixture(scope="module")
def broker():
    """A broker, and a proxy in front of a second listener."""
    port, inner = reserved_port(), reserved_port()
    proxy = Proxy(inner)
    controller = f"127.0.0.1:{inner + 1}"
    settings = [
        f"controller.quorum.voters=1@{controller}",
        f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://{controller},PROXIED://127.0.0.1:{inner}",
        f"advertised.listeners=PLAINTEXT://127.0.0.1:{port},PROXIED://127.0.0.1:{proxy.port}",
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,PROXIED:PLAINTEXT",
        "auto.create.topics.enable=true",
        "num.partitions=1",
    ]
    with contextlib.closing(Server("kafka", *settings, port=port)):
        yield port, proxy


@pytest.fixture
def topic(broker):
    return Topic(broker[0])


def test_a_relative_start_counts_only_once(topic, job):
    for n, minutes in enumerate([90, 30]):
        topic.send({"n": n}, timestamp=int((time.time() - 60 * minutes) * 1000))
    job.define(topic.source(start="-1h")).run()
    assert job.numbers() == [1]
    topic.send({"n": 2}, timestamp=int((time.time() - 7200) * 1000))
    job.run()
    assert job.numbers() == [1, 2]
    job.define(topic.source(start="-soon")).fails("an age such as `-1h`")


def test_json_functions_read_the_bytes_of_a_record(topic, job):
    for value in {"user": {"id": 7}}, b'{"user": "\xff"}', b"plain":
        topic.send(value)
    job.define(topic.source(format="raw"), steps=[{"sql": "SELECT CAST(value -> 'user' ->> 'id' AS BIGINT) AS n FROM input"}]).run()
    assert (job.numbers(), len(job.dead_letters())) == ([7], 2)
    job.name = "valid"
    job.define(topic.source(format="raw"), {"stdout": {"format": "ndjson"}}, steps=[{"sql": "SELECT json_valid(value) AS ok FROM input"}])
    assert re.findall(r'"ok":(\w+)', job.run()) == ["true", "false", "false"]


def test_a_stalled_connection_holds_the_watermark(broker, topic, job):
    proxy = broker[1]

    def beat(seconds):
        for _ in range(2 * seconds):
            topic.send({"ts": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())})
            time.sleep(0.5)

    beat(1)
    source = topic.source(brokers=[f"127.0.0.1:{proxy.port}"]) | {"schema": {"ts": "timestamp"}, "eventTime": {"column": "ts", "maxLag": "6s"}}
    steps = [{"aggregate": {"window": {"size": "1s"}, "compute": {"n": "count(*)"}}}]
    job.define(source, steps=steps, mode="streaming", checkpoint={"interval": "200ms"}).start()
    # Only the clock can close the last window.
    job.until(lambda: sum(job.numbers()) == 2)
    proxy.delay = None
    beat(10)
    proxy.delay = 0
    job.until(lambda: sum(job.numbers()) == 22 or job.dead_letters())
    assert job.dead_letters() == []


def test_the_guide_keeps_an_archive_going_while_a_webhook_fails(topic, job, other):
    received, is_down = [], True

    def answer(_, body):
        if is_down:
            return 503, {}, b""
        received.extend(int(n) for n in re.findall(rb'"id":(\d+)', body))
        return 200, {}, b""

    guide = (ROOT / "docs/tasks/independent-sinks.md").read_text()
    for old, new in ("127.0.0.1:9092", topic.brokers[0]), ("[orders]", f"[{topic.name}]"), ("https://partner.example", f"http://127.0.0.1:{serve(answer)}"):
        guide = guide.replace(old, new)
    topic.send({"id": 1, "amount": 1.5})
    for pipeline, manifest in zip([job, other], re.findall(r"```yaml\n(.*?)```", guide, re.DOTALL), strict=True):
        (pipeline.folder / "p.yaml").write_text(manifest)
        pipeline.start()
    job.until(lambda: [*job.folder.glob("out/orders/*.ndjson")])
    assert received == []
    is_down = False
    other.until(lambda: received == [1])


@pytest.mark.parametrize(
    "query, advice",
    [
        ("SELECT * FROM TABLE(TUMBLE(TABLE input, DESCRIPTOR(ts), INTERVAL '1' HOUR))", "write FROM tumble(t, size)"),
        ("SELECT * FROM input o JOIN input FOR SYSTEM_TIME AS OF o.ts r ON o.n = r.n", "write ASOF JOIN"),
    ],
)
def test_the_spellings_of_flink_get_ours_as_advice(query, advice, job):
    job.add([{"n": 1, "ts": "2026-03-01T09:00:00Z"}])
    job.define(steps=[{"sql": query}]).fails(advice, "plan")
    assert advice in subprocess.run([PROGRAM, "sql", query], cwd=job.folder, capture_output=True, text=True, check=False).stderr


def drain(job, *flags):
    return job.run("run", "--drain-when-idle", "1s", *flags)


def stream(job, source, sink=None, **spec):
    return job.define(source, sink, **{"mode": "streaming", "parallelism": 2, "checkpoint": {"interval": "200ms"}} | spec)


def test_a_message_keeps_its_key_and_headers_unless_a_step_hides_values(broker, topic, job):
    out, source = Topic(broker[0]), topic.source(tombstoneColumn="gone") | {"otherFields": "keep"}
    topic.send(b'{"n": 1.0, "to": "x"}', key=b"\xff", headers=[("h", b"1"), ("h", None)], timestamp=1_700_000_000_000)
    topic.send(None, key="k")
    assert "tombstones pass" in job.define(source, out.sink(tombstoneColumn="gone")).run("plan")
    job.run()
    job.name = "masked"
    job.define(source, out.sink(), steps=[{"filter": "NOT gone"}, {"drop": ["to", "gone"]}]).fails("`inherit: []`")
    job.spec["sink"] |= out.sink(inherit=["timestamp"])
    job.run()
    records = out.records()
    assert [(record.key(), record.value(), record.headers()) for record in records] == [
        (b"\xff", b'{"n": 1.0, "to": "x"}', [("h", b"1"), ("h", None)]),
        (b"k", None, None),
        (None, b'{"n": 1.0}', None),
    ]
    assert [record.timestamp()[1] == 1_700_000_000_000 for record in records] == [False, False, True]


def test_a_header_of_the_sink_replaces_the_inherited_one(broker, topic, job):
    out = Topic(broker[0])
    topic.send({"n": 1}, headers=[("via", b"producer"), ("trace", b"7")])
    job.define(topic.source() | {"otherFields": "keep"}, out.sink(headerColumns={"via": "via"}), steps=[{"compute": {"via": "'router'"}}]).run()
    assert out.records()[0].headers() == [("trace", b"7"), ("via", b"router")]


def test_the_advice_for_a_new_field_keeps_all_fields(topic, job):
    topic.send_all([{"n": n, "note": "x" * 300} for n in range(1000)])
    drain(stream(job, topic.source()))
    topic.send({"n": 1000, "coupon": "A"})
    drain(job)
    assert re.search("`(otherFields|schema)", job.dead_letters()[0]["message"])[1] == "otherFields"
    topic.send({"n": 1001, "coupon": "B"})
    drain(stream(job, topic.source() | {"otherFields": "keep"}))
    job.run("dlq", "replay")
    assert sorted((row for row in job.rows() if row["n"] >= 1000), key=str) == [{"n": 1000, "coupon": "A"}, {"n": 1001, "coupon": "B"}]


def test_columns_are_inferred_where_the_source_starts(topic, job):
    topic.send_all([{"n": n, "note": "x" * 300} for n in range(1000)] + [{"n": 1000, "region": "eu"}])
    job.define(topic.source(start={"0": 1000})).run()
    assert job.rows() == [{"n": 1000, "note": None, "region": "eu"}]


def test_a_lookup_follows_its_topic(broker, topic, job):
    tiers = Topic(broker[0], partitions=2)
    for customer, value in (1, "free"), (2, "free"), (3, "free"), (1, "gold"), (2, None):
        tiers.send(value and {"customer": customer, "tier": value}, key=str(customer))
    topic.send_all([{"n": n, "customer": n} for n in (1, 2, 3)])
    stream(job, topic.source(), steps=[{"lookup": tiers.source() | {"on": ["customer"]}}]).start()
    job.until(lambda: len(job.rows()) == 3)
    assert {row["n"]: row["tier"] for row in job.rows()} == {1: "gold", 2: None, 3: "free"}

    def tier_of(customer):
        n = time.time_ns()
        topic.send({"n": n, "customer": customer})
        job.until(lambda: n in job.numbers())
        return next(row["tier"] for row in job.rows() if row["n"] == n)

    for key, value, customer, tier in ("2", {"customer": 2, "tier": "new"}, 2, "new"), ("1", None, 1, None), ("3", b"broken", 3, None):
        tiers.send(value, key=key)
        job.until(lambda customer=customer, tier=tier: tier_of(customer) == tier)
    assert "its key has no row until a valid record follows" in job.log()


@pytest.mark.parametrize(("settings", "key"), [({}, "id"), ({"keyColumn": "k"}, "k"), ({"keyColumn": "k", "tombstoneColumn": "gone"}, "k")])
def test_a_tombstone_deletes_its_key_from_a_table(settings, key, broker, topic, job):
    out = Topic(broker[0])
    steps = [{"filter": "balance > 0"}, {"table": {"key": [key]}}, {"sql": "SELECT 'all' AS bank, sum(balance) AS total FROM input GROUP BY 1"}]
    stream(job, topic.source(**settings), out.sink(key="bank"), steps=steps)
    job.spec["sinks"] = [job.spec.pop("sink"), {"name": "all", "from": "in", "file": {"path": "out/"}}]
    job.spec["sinks"][0]["kafka"]["tombstoneColumn"] = "deleted"
    for n in 1, 2, 4:
        topic.send({"id": n, "balance": n}, key=str(n))
    topic.send(None, key="2")
    drain(job)
    topic.send(None, key="4")
    topic.send(None, key="other")
    drain(job)
    assert json.loads(out.records()[-1].value())["total"] == 1
    assert len(job.rows()) == (6 if "tombstoneColumn" in settings else 3)


def test_a_tombstone_with_another_key_stops_a_table(broker, topic, job):
    out = Topic(broker[0])
    for value, key in ({"id": 1}, "user-1"), ({"id": 2}, "user-2"), (None, "user-1"):
        topic.send(value, key=key)
    sink = out.sink(key="id", tombstoneColumn="gone")
    stream(job, topic.source(), sink, steps=[{"table": {"key": ["id"]}}]).fails("`keyColumn: record_key`", "run", "--drain-when-idle", "1s")
    sink["kafka"]["key"] = "record_key"
    drain(stream(job, topic.source(keyColumn="record_key"), sink, steps=[{"table": {"key": ["record_key"]}}]), "--reset")
    assert [json.loads(record.value())["id"] for record in out.records()] == [2]


def test_now_is_the_time_of_reading_also_in_a_replay(topic, job):
    steps = [{"select": ["n"]}, {"validate": {"rules": [{"name": "positive", "rule": "n > 0"}]}}, {"sql": "SELECT *, epoch(now()) AS seen FROM input"}]
    times = [time.time()]
    for n in 0, 2:
        topic.send({"n": n})
        drain(stream(job, topic.source(), steps=steps))
        times.append(time.time())
    job.run("dlq", "replay", "--correct", "n = 1")
    seen = {row["n"]: row["seen"] for row in job.rows()}
    assert times[0] < seen[1] < times[1] < seen[2] < times[2] and set(job.rows()[0]) == {"n", "seen"}
    job.name = "late"
    late = [{"aggregate": {"emit": "updates", "compute": {"n": "count(*)"}}}, {"compute": {"at": "now()"}}]
    stream(job, topic.source(), steps=late).fails("`compute: {read_at: now()}`", "plan")


def test_windows_can_follow_the_time_of_reading(topic, job):
    topic.send_all([{"n": n} for n in range(5)])
    steps = [{"aggregate": {"window": {"size": "1s"}, "compute": {"n": "count(*)"}}}]
    stream(job, topic.source() | {"eventTime": {"column": "now()", "maxLag": "1s"}}, steps=steps).start()
    job.until(lambda: sum(job.numbers()) == 5)


def test_row_number_drops_late_repeats(topic, job):
    topic.send_all([{"n": n, "ts": f"2026-03-01T09:{n:02}:00Z"} for n in (1, 2, 1, 30, 2, 31)])
    steps = [{"sql": "SELECT n FROM input QUALIFY row_number() OVER (PARTITION BY n ORDER BY ts) = 1"}]
    drain(stream(job, topic.source() | {"eventTime": {"column": "ts"}}, steps=steps))
    topic.send({"n": 1, "ts": "2026-03-01T09:01:00Z"})
    drain(job, "--final")
    assert (job.numbers(), job.dead_letters()) == ([1, 2, 30, 31], [])


def test_a_sink_keeps_the_order_of_live_events(broker, job):
    topic, out = Topic(broker[0], partitions=2), Topic(broker[0])
    source = topic.source() | {"schema": {"n": "int64", "ts": "timestamp"}, "eventTime": {"column": "ts"}}
    stream(job, source, out.sink(key="n"), checkpoint={"interval": "3s"}).start()
    for partition in 0, 1:
        topic.send({"n": partition, "ts": "2026-03-01T09:00:00Z"}, partition=partition)
    job.until(lambda: len(out.records()) == 2)
    for n in range(2, 12):
        topic.send({"n": n, "ts": f"2026-03-01T09:00:{n:02}Z"}, partition=n % 2)
        time.sleep(0.2)
    job.until(lambda: len(out.records()) == 12)
    assert "has one subtask" in job.run("plan")
    # A busy machine may delay one reader, but no record goes back by half of a checkpoint.
    assert all(abs(place - json.loads(record.value())["n"]) < 4 for place, record in enumerate(out.records()))


def test_the_partition_that_holds_windows_is_named(broker, job):
    topic = Topic(broker[0], partitions=2)
    topic.send_all([{"ts": f"2026-03-01T09:0{n}:00Z"} for n in range(3)], partition=0)
    steps = [{"aggregate": {"window": {"size": "1m"}, "compute": {"n": "count(*)"}}}]
    stream(job, topic.source() | {"eventTime": {"column": "ts"}}, steps=steps).start()
    job.until(lambda: f"windows wait for `{topic.name}/1`" in job.log())
    job.stop()
    job.spec["source"]["eventTime"]["idleTimeout"] = "1s"
    job.start()
    job.until(lambda: job.numbers() == [1, 1])


def test_a_sink_merges_a_backlog_by_event_time(broker, job):
    topic = Topic(broker[0], partitions=3)
    for partition in range(3):
        topic.send_all([{"n": n, "ts": at(n)} for n in range(partition, 60, 3)], partition=partition, key=str(partition))
    for settings in {}, {"otherFields": "keep"}:
        out, job.name = Topic(broker[0]), f"with-{len(settings)}"
        drain(stream(job, topic.source() | {"eventTime": {"column": "ts"}} | settings, out.sink(), checkpoint={"interval": "1h"}))
        assert [json.loads(record.value())["n"] for record in out.records()] == [*range(60)]


def at(minute):
    return f"2026-03-01T{9 + minute // 60:02}:{minute % 60:02}:00Z"


def milliseconds(minute):
    return int(datetime.fromisoformat(at(minute)).timestamp() * 1000)


def priced(job, orders, rates, join, steps=(), **spec):
    """Joins orders with the rate that was valid at their time."""
    timed = {"eventTime": {"column": "ts"}}
    steps = [{"name": f"step-{n}", "from": f"step-{n - 1}" if n else "rates", **step} for n, step in enumerate(steps)]
    join = {"with": steps[-1]["name"] if steps else "rates", "on": ["currency"], "asOf": True, "select": ["rate"]} | join
    stream(job, orders.source(), steps=[*steps, {"name": "priced", "from": "orders", "join": join}], **spec)
    del job.spec["source"]
    job.spec["sources"] = [{"name": "orders", **orders.source(), **timed}, {"name": "rates", **rates, **timed}]
    job.spec["sink"]["from"] = "priced"
    return job


def send_orders(topic, minutes):
    topic.send_all([{"n": minute, "currency": "EUR", "ts": at(minute)} for minute in minutes])


@pytest.mark.parametrize("mode", ["streaming", "job"])
@pytest.mark.parametrize("kind", ["left", "inner"])
@pytest.mark.parametrize("deletes", ["tombstones", "debezium"])
def test_a_delete_ends_a_version_of_an_as_of_join(deletes, kind, mode, broker, topic, job):
    rates, first = Topic(broker[0]), {"currency": "EUR", "rate": 2, "ts": at(0)}
    for minute, row in (0, first), (10, None), (20, first | {"rate": 3, "ts": at(20)}):
        event = {"op": "c" if row else "d", "before": None if row else {"currency": "EUR"}, "after": row, "source": {"table": "rates", "ts_ms": milliseconds(minute)}}
        rates.send(row if deletes == "tombstones" else event, key="EUR", timestamp=milliseconds(minute))
    source = rates.source() if deletes == "tombstones" else rates.source(envelope="debezium") | {"schema": {"currency": "string", "rate": "int64", "ts": "timestamp"}}
    send_orders(topic, [5, 15, 25])
    priced(job, topic, source, {"type": kind}, [{"filter": "rate > 0"}, {"select": ["currency", "rate", "ts"]}], mode=mode)
    printed = drain(job, "--final") if mode == "streaming" else job.run()
    assert {row["n"]: row.get("rate") for row in job.rows()} == {5: 2, 25: 3} | ({15: None} if kind == "left" else {})
    assert "warning" not in printed and not job.dead_letters()


@pytest.mark.parametrize("seed", range(int(os.environ.get("MESSAGE_SEEDS", "1"))))
def test_an_as_of_join_follows_versions_and_deletes_through_kills_and_rescaling(seed, broker, topic, job):
    draw, rates, current, expected = random.Random(seed), Topic(broker[0]), {}, {}
    for minute in range(240):
        key = draw.choice("abcde") if minute > 1 else "a"
        action = draw.choice(["order", "order", "rate", "delete"]) if minute > 1 else ["rate", "order"][minute]
        if action == "order":
            topic.send({"n": minute, "currency": key, "ts": at(minute)})
            expected[minute] = current.get(key)
        else:
            current[key] = minute if action == "rate" else None
            rates.send({"currency": key, "rate": minute, "ts": at(minute)} if action == "rate" else None, key=key, timestamp=milliseconds(minute))
        if minute % 60 == 59:
            priced(job, topic, rates.source(), {"type": "left"}, parallelism=draw.randint(1, 3))
            process = job.start()
            time.sleep(draw.uniform(0.2, 1.5))
            process.kill()
            process.wait()
            drain(job, *["--final"] * (minute == 239))
    assert sorted((row["n"], row.get("rate")) for row in job.rows()) == list(expected.items())


def test_an_as_of_join_keeps_its_versions_when_it_starts_to_get_deletes(broker, topic, job):
    rates = Topic(broker[0])
    rates.send({"currency": "EUR", "rate": 2, "ts": at(0)}, key="EUR")
    send_orders(topic, [5])
    assert "tombstones do not delete keys of `priced`" in drain(priced(job, topic, rates.source(), {}, [{"sql": "SELECT currency, unnest([rate]) AS rate, ts FROM input"}]))
    rates.send(None, key="EUR", timestamp=milliseconds(10))
    send_orders(topic, [7, 15])
    drain(priced(job, topic, rates.source(), {}, [{"filter": "rate > 0"}]), "--final")
    assert job.numbers() == [5, 7]


@pytest.mark.parametrize("taker", ["join", "table"])
def test_a_tombstone_passes_the_steps_that_would_reject_its_nulls(taker, broker, topic, job):
    rates, out = Topic(broker[0]), Topic(broker[0])
    for currency in "EUR", "GBP":
        rates.send({"currency": currency, "rate": 2, "ts": at(0), "note": '{"by": "bank"}', "place": {"zone": 1}}, key=currency, timestamp=milliseconds(0))
    for currency in "GBP", "EUR":
        rates.send(None, key=currency, timestamp=milliseconds(10))
    (job.folder / "zones.csv").write_text("place_zone,area\n1,west\n")
    (job.folder / "check.py").write_text("def check(batch):\n    assert batch['rate'].null_count == 0\n    return batch\n")
    steps = [
        {"python": {"file": "check.py", "function": "check", "python": sys.executable}},
        {"dedupe": {"key": ["currency", "ts"]}},
        {"rate_limit": {"rowsPerSecond": 1000}},
        {"validate": {"rules": ["rate IS NOT NULL"]}},
        {"parse": {"column": "note", "format": "json", "fields": {"by": "string"}}},
        {"flatten": {"columns": ["place"]}},
        {"lookup": {"file": {"path": "zones.csv"}, "on": ["place_zone"], "onMiss": "dlq"}},
    ]
    if taker == "join":
        send_orders(topic, [5, 15])
        printed = drain(priced(job, topic, rates.source(), {}, steps), "--final")
        assert job.numbers() == [5]
    else:
        rates.send({"currency": "USD", "rate": 7, "ts": at(11), "note": "{}", "place": {"zone": 1}}, key="USD")
        steps += [{"table": {"key": ["currency"]}}, {"sql": "SELECT area, sum(rate) AS total FROM input GROUP BY 1"}]
        printed = drain(stream(job, rates.source(), out.sink(key="area", tombstoneColumn="gone"), steps=steps))
        assert json.loads(out.records()[-1].value())["total"] == 7
    assert "warning" not in printed and not job.dead_letters()


@pytest.mark.parametrize("seed", range(int(os.environ.get("MESSAGE_SEEDS", "1"))))
def test_tombstones_keep_their_order_around_a_function_that_drops_and_fails_rows(seed, broker, job):
    draw, topic, out, current, bad = random.Random(seed), Topic(broker[0], partitions=3), Topic(broker[0]), {}, 0
    function = "def keep(batch):\n    df = batch.to_pandas()\n    assert not (df.n % 50 == 49).any()\n    return df.assign(twice=df.n * 2)[df.n % 7 != 6]\n"
    (job.folder / "keep.py").write_text(function)
    python = {"file": "keep.py", "function": "keep", "python": sys.executable}
    steps = [{"python": python}, {"dedupe": {"key": ["n"]}}, {"table": {"key": ["id"]}}]
    stream(job, topic.source(), out.sink(key="id", tombstoneColumn="gone"), steps=steps).spec["dlq"]["maxRatio"] = 1
    for n in range(300):
        key, is_delete = draw.choice("abcdefghijkl"), n > 0 and draw.random() < 0.4
        topic.send(None if is_delete else {"id": key, "n": n}, key=key)
        bad += not is_delete and n % 50 == 49
        if is_delete or n % 7 != 6 and n % 50 != 49:
            current[key] = None if is_delete else n * 2
        if n % 150 == 149:
            process = job.start()
            time.sleep(draw.uniform(0.5, 3))
            process.kill()
            process.wait()
            drain(job)
    last = {record.key().decode(): record.value() and json.loads(record.value())["twice"] for record in out.records()}
    assert {key: last.get(key) for key in current} == current and len(job.dead_letters()) == bad


@pytest.mark.parametrize("quiet", [{"idleTimeout": "1s"}, {"maxLag": "1s"}])
def test_an_as_of_join_writes_its_newest_row_when_the_versions_are_quiet(quiet, broker, topic, job):
    def now():
        return datetime.now().astimezone().isoformat()

    rates = Topic(broker[0])
    rates.send({"currency": "EUR", "rate": 2, "ts": now()}, key="EUR")
    topic.send({"n": 0, "currency": "EUR", "ts": now()})
    priced(job, topic, rates.source(), {})
    for source in job.spec["sources"][1 if "idleTimeout" in quiet else 0 :]:
        source["eventTime"] = {"column": "ts", **quiet}
    job.start()
    job.until(lambda: job.numbers() == [0])
    rates.send({"currency": "EUR", "rate": 3, "ts": now()}, key="EUR")
    topic.send({"n": 1, "currency": "EUR", "ts": now()})
    job.until(lambda: job.numbers() == [0, 1])
    job.kill()
    drain(job, "--final")
    assert sorted((row["n"], row["rate"]) for row in job.rows()) == [(0, 2), (1, 3)]


def test_the_advice_for_waiting_rows_does_not_ask_for_a_timeout_that_is_set(broker, topic, job):
    rates = Topic(broker[0])
    rates.send({"currency": "EUR", "rate": 2, "ts": at(0)})
    send_orders(topic, [5])
    priced(job, topic, rates.source(), {}).spec["sources"][1]["eventTime"] = {"column": "ts", "idleTimeout": "1h"}
    assert "quiet for its `idleTimeout`" in drain(job)


def backfill(job, topic, window, sink=None):
    """Counts the rows of 9:00 to 10:10 as a job, and makes it a stream."""
    topic.send_all([{"k": "a", "ts": at(minute)} for minute in (0, 5, 60, 70)])
    steps = [{"aggregate": {"key": ["k"], "window": window, "compute": {"n": "count(*)"}}}]
    stream(job, topic.source() | {"eventTime": {"column": "ts"}}, sink, steps=steps, mode="job", laterRuns="incremental").run()
    job.spec["mode"] = "streaming"


@pytest.mark.parametrize("window", [{"size": "1h"}, {"gap": "30m"}])
@pytest.mark.parametrize("advice", ["--reset", "laterRuns: separate"])
def test_a_stream_stops_before_it_writes_the_last_window_of_a_job_again(window, advice, topic, job):
    backfill(job, topic, window)
    topic.send({"k": "a", "ts": at(80)})
    job.fails(f"`{advice}`", "run", "--drain-when-idle", "1s", "--final")
    assert job.numbers() == [2, 2]
    if advice == "--reset":
        target = job.folder / "complete"
        job.spec["sink"]["file"]["path"] = f"{target}/"
        drain(job, "--final", advice)
        assert sorted(json.loads(line)["n"] for file in target.glob("*.ndjson") for line in file.read_text().splitlines()) == [2, 3]
    else:
        job.spec["laterRuns"] = "separate"
        drain(job, "--final")
        assert job.numbers() == [1, 2, 2]


def test_a_stream_continues_a_job_whose_last_window_was_complete(topic, job):
    backfill(job, topic, {"size": "1h"})
    topic.send({"k": "a", "ts": at(120)})
    drain(job, "--final")
    assert job.numbers() == [1, 2, 2]


def test_a_stream_completes_the_last_window_that_a_job_has_upserted(broker, topic, job):
    out = Topic(broker[0])
    backfill(job, topic, {"size": "1h"}, out.sink(keyColumns=["k", "window_start"]))
    topic.send_all([{"k": "a", "ts": at(minute)} for minute in (80, 120)])
    assert "only the rows of this run" not in drain(job)
    assert sorted({record.key(): json.loads(record.value())["n"] for record in out.records()}.values()) == [2, 3]


def test_a_stream_that_is_drained_keeps_its_last_window_open(topic, job):
    topic.send_all([{"ts": at(minute)} for minute in (0, 5, 60, 70)])
    steps = [{"aggregate": {"window": {"size": "1h"}, "compute": {"n": "count(*)"}}}]
    drain(stream(job, topic.source() | {"eventTime": {"column": "ts"}}, steps=steps))
    topic.send_all([{"ts": at(minute)} for minute in (80, 120)])
    drain(job)
    assert job.numbers() == [2, 3]


def test_a_tombstone_with_another_key_than_the_join_is_a_dead_letter(broker, topic, job, other):
    rates = Topic(broker[0])
    rates.send({"currency": "EUR", "rate": 2, "ts": at(0)}, key='{"code": "EUR"}')
    rates.send(None, key='{"code": "EUR"}', timestamp=milliseconds(10))
    send_orders(topic, [5, 15])
    drain(priced(job, topic, rates.source(), {}, parallelism=1), "--final")
    (letter,) = job.dead_letters()
    assert "give the source a `keyColumn`" in str(letter)
    drain(priced(other, topic, rates.source(keyColumn="key"), {}, [{"compute": {"currency": "key ->> 'code'"}}]), "--final")
    assert (other.numbers(), other.dead_letters()) == ([5], [])


def test_an_as_of_join_reads_an_unsorted_backlog_of_versions_first(broker, topic, job):
    rates = Topic(broker[0], partitions=2)
    for partition in 0, 1:
        rates.send_all([{"currency": "EUR", "rate": n, "ts": at(n)} for n in range(100 - partition, -1, -2)], partition=partition)
    send_orders(topic, range(98))
    priced(job, topic, rates.source(), {"type": "left"}).start()
    job.until(lambda: len(job.rows()) == 97)
    assert all(row["rate"] == row["n"] for row in job.rows())


def test_windows_after_a_join_do_not_take_a_time_that_the_query_has_left_out(broker, topic, job):
    rates = Topic(broker[0])
    rates.send({"currency": "EUR", "rate": 2, "ts": at(0)})
    send_orders(topic, [70])
    priced(job, topic, rates.source(), {})
    del job.spec["sink"]["from"]

    def define(time, named="", mode="streaming"):
        joined = f"SELECT {time}.ts FROM orders o ASOF JOIN rates r ON o.currency = r.currency AND o.ts >= r.ts"
        query = f"WITH j AS ({joined}) SELECT hour(window_start) AS n, count(*) AS rows FROM tumble(j, {named}INTERVAL '1 hour') GROUP BY window_start"
        job.spec |= {"steps": [{"sql": query}], "mode": mode}
        return job

    for named in "", "ts, ":
        define("r", named).fails("select its time, or swap the tables", "plan")
    drain(define("o"), "--final")
    assert job.numbers() == [10]
    job.name, job.spec["sink"] = "as-job", {"name": "out", "stdout": {"format": "ndjson"}}
    assert '"n":9' in define("r", mode="job").run()


def test_jitter_does_not_make_the_rows_of_a_session_late(topic, job):
    topic.send_all([{"ts": f"2026-03-01T09:00:{n // 2:02}.{30 - n % 2 * 30:03}Z"} for n in range(40)])
    steps = [{"aggregate": {"window": {"gap": "30m"}, "compute": {"n": "count(*)"}}}]
    drain(stream(job, topic.source() | {"eventTime": {"column": "ts"}}, steps=steps), "--final")
    assert (job.numbers(), job.dead_letters()) == ([40], [])


def test_only_the_rows_of_a_topic_whose_name_collides_fail(broker, topic, job):
    topic.send_all([{"n": n, "to": to} for n, to in enumerate(["x.y", "x_y", "z"])])
    sink = {"kafka": {"brokers": topic.brokers, "topic": topic.name + "-{to}"}}
    assert "differ only in `.` and `_`" in drain(stream(job, topic.source(), sink, parallelism=1))
    assert len(job.dead_letters()) == 1
    job.name = "reader"
    job.define({"kafka": {"brokers": topic.brokers, "topics": [topic.name + "-*"]}}).run()
    assert job.numbers() == [0, 2]
