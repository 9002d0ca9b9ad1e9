"""Results that follow changes, against PostgreSQL's own answer. CHANGE_SEEDS sets the number of sequences."""

import json
import os
import time
import urllib.request

import pytest
from answers import difference
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from queries import COLUMNS, Queries
from rigs import PASSWORD, SEED, reserved_port

IN_BERLIN = True
TOTALS = "SELECT k, count(*) AS n, max(v) AS most FROM a GROUP BY k"


@pytest.fixture
def source(pg):
    pg.execute(f"CREATE SCHEMA shop; SET search_path = shop, public; CREATE TABLE a (id int PRIMARY KEY, {COLUMNS}); CREATE TABLE b (LIKE a INCLUDING ALL)")
    return pg


def target(pg, table, key):
    return {"postgres": {"url": pg.url, "password": PASSWORD, "table": f"public.{table}", "mode": "changes", "key": list(key), "create": True}}


def define(job, pg, results, tables="a", **spec):
    """`results` has a query and a sink for each name."""
    sources = [{"name": f"{t}-changes", "postgres": pg.changes(f"shop.{t}")["postgres"] | {"slot": pg.info.dbname + t}} for t in tables]
    steps = [{"name": t, "from": f"{t}-changes", "table": {"key": ["id"]}} for t in tables] + [{"name": name, "sql": sql} for name, (sql, _) in results.items()]
    sinks = [{"name": name, "from": name, **sink} for name, (_, sink) in results.items()]
    job.spec = {"sources": sources, "steps": steps, "sinks": sinks, "checkpoint": {"interval": "200ms"}, **spec}
    return job


def write(pg, dice, count):
    for _ in range(count):
        table, key, kind = dice.choice(dice.tables), dice.randrange(30), dice.random()
        if kind < 0.7:
            row = dice.row()
            pg.execute(f"INSERT INTO {table} VALUES ({key}, %s, %s, %s, %s) ON CONFLICT (id) DO UPDATE SET (k, v, s, d) = (%s, %s, %s, %s)", row * 2)
        else:
            pg.execute(f"TRUNCATE {table}" if kind > 0.99 else dice.pick(
                f"DELETE FROM {table} WHERE id % 1000 = {key}",
                f"DELETE FROM {table} WHERE v = (SELECT max(v) FROM {table})",
                f"UPDATE {table} SET v = v + 1 WHERE k = {key % 8}",
                f"UPDATE {table} SET id = id + 1000 * {dice.randrange(1, 10**6)} WHERE id = {key}",
            ))


def reaches(job, pg, sql, rows):
    expected, end = pg.execute(sql.replace("%", "%%"), []).fetchall(), time.monotonic() + 60
    job.until(lambda: not difference(rows(), expected) or time.monotonic() > end)
    assert time.monotonic() <= end, (difference(rows(), expected), sql)


def table_rows(pg, name):
    return lambda: pg.execute(f"SELECT * FROM {name}").fetchall() if pg.execute(f"SELECT to_regclass('{name}')").fetchone()[0] else []


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("CHANGE_SEEDS", 1))))
def test_writes_kills_edits_and_rescaling(seed, source, job):
    dice = Queries(seed, ["a", "b"], for_changes=True)
    counted = "SELECT k::bigint AS k, v::bigint AS v, s, d::decimal(12, 2) AS d, count(*) AS n FROM ({}) x GROUP BY 1, 2, 3, 4"
    # The first keeps all columns in the `table` steps, so that an edit can use any.
    queries = {"whole": "SELECT * FROM a UNION ALL SELECT * FROM b", "one": dice.query(1), "two": dice.query(0)}
    for _ in range(5):
        write(source, dice, 40)
        if dice.random() < 0.6:
            queries[dice.pick("one", "two", "three")] = dice.query(dice.randrange(2))
        results = {name: (counted.format(sql), target(source, name, "kvsd")) for name, sql in queries.items()}
        define(job, source, results, "ab", parallelism=dice.randint(1, 3)).start()
        for _ in range(dice.choice([0, 2, 3, 3])):
            write(source, dice, dice.choice([2, 20]))
            for name, (sql, _) in results.items():
                reaches(job, source, sql, table_rows(source, name))
        write(source, dice, 10)
        time.sleep(dice.random())
        job.kill()


def test_deleting_all_rows_leaves_no_state(source, job):
    sql = "SELECT a.k, min(b.v) AS v, count(DISTINCT a.id) AS n, sum(a.d) AS d FROM a LEFT JOIN b ON a.v = b.v GROUP BY 1 ORDER BY 3 DESC, 1 LIMIT 3"
    address = f"127.0.0.1:{reserved_port()}"

    def state():
        lines = urllib.request.urlopen(f"http://{address}/metrics").read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if "state_bytes{" in line)

    source.execute("INSERT INTO a SELECT n, n % 4, n % 1500, '', n FROM generate_series(1, 6000) n; INSERT INTO b SELECT * FROM a WHERE id < 1000")
    define(job, source, {"best": (sql, target(source, "best", "k"))}, "ab").start("run", "--metrics", address)
    for change in "DELETE FROM a WHERE v < 700", "DELETE FROM b WHERE id % 7 > 0", "DELETE FROM a; TRUNCATE b":
        reaches(job, source, sql, table_rows(source, "best"))
        job.until(state)
        source.execute(change)
    reaches(job, source, sql, table_rows(source, "best"))
    job.until(lambda: state() == 0)


def test_clickhouse_and_kafka_follow(source, ch, server, job):
    brokers, dice = f"127.0.0.1:{server('kafka').port}", Queries(SEED, ["a"])

    def topic_rows(topic, row_of):
        consumer, rows = Consumer({"bootstrap.servers": brokers, "group.id": topic, "topic.metadata.refresh.interval.ms": 500}), {}
        consumer.assign([TopicPartition(topic, 0, 0)])

        def read():
            for record in consumer.consume(1000, 0.1):
                if not record.error():
                    rows[record.key()] = record.value() and row_of(json.loads(record.value()))
            return [tuple(map(row.get, ["k", "n", "most"])) for row in rows.values() if row]

        return read

    kafka = {"brokers": [brokers], "keyColumns": ["k"], "partitions": 1}
    sinks = {
        "house": ch.at(mode="changes", key=["k"], create=True),
        "plain": {"kafka": kafka | {"topic": "totals", "tombstoneColumn": "gone"}},
        "events": {"kafka": kafka | {"topic": "total-changes", "envelope": "debezium"}},
    }
    readers = [topic_rows("totals", dict), topic_rows("total-changes", lambda event: event.get("payload", event)["after"])]
    define(job, source, {name: (TOTALS, sink) for name, sink in sinks.items()})
    for last in "INSERT INTO a VALUES (99)", "DELETE FROM a WHERE k IS NULL OR k < 3", "UPDATE a SET k = NULL WHERE k > 4":
        write(source, dice, 30)
        source.execute(last)
        job.start()
        for rows in lambda: ch("SELECT k, n, most FROM t FINAL") if ch.count() else [], *readers:
            reaches(job, source, TOTALS, rows)
        job.kill()
    # Neither target would lose the keys that are gone by now.
    ch("ALTER TABLE t ADD COLUMN of_its_user String")
    for name in "plain", "house":
        define(job, source, {name: (TOTALS, sinks[name])}).fails("nothing was changed", "run", "--reset")
    ch("TRUNCATE TABLE t")
    define(job, source, {name: (TOTALS, sink) for name, sink in sinks.items()}).start()
    reaches(job, source, TOTALS, lambda: ch("SELECT k, n, most FROM t FINAL"))
    job.kill()
    define(job, source, {"plain": (TOTALS, sinks["plain"])}, delivery="at_least_once").fails("might never be deleted", "plan")


def test_what_would_leave_wrong_rows_is_refused(source, job):
    def totals(sql=TOTALS):
        return define(job, source, {"totals": (sql, target(source, "totals", "k"))})

    totals(TOTALS.replace("FROM a", "FROM a_changes")).fails("changes-as-rows")
    source.execute("ALTER TABLE a ADD wide numeric, ADD span interval")
    totals(TOTALS.replace("max(v)", "max(span)")).fails("another order")
    totals(TOTALS.replace("max(v)", "max(wide)")).run("plan")
    totals().spec["steps"][0]["table"]["key"] = ["k"]
    job.fails("key: [id]")
    write(source, Queries(SEED, ["a"]), 20)
    totals().start()
    reaches(job, source, TOTALS, table_rows(source, "totals"))
    job.stop()
    totals(sql := TOTALS.replace("count(*)", "count(s)")).start()
    reaches(job, source, sql, table_rows(source, "totals"))


def test_the_top_of_running_counts_over_the_runs_of_a_job(pg, job):
    steps = [{"aggregate": {"key": ["k"], "emit": "updates", "compute": {"n": "count(*)"}}}, {"top": {"orderBy": ["n DESC"], "limit": 2}}]
    for keys, expected in ("aaabbc", [("a", 3), ("b", 2)]), ("ccc", [("a", 3), ("c", 4)]):
        job.add({"k": k} for k in keys)
        job.define(sink=target(pg, "best", "k"), steps=steps).run()
        assert sorted(table_rows(pg, "best")()) == expected
    steps[1]["top"]["limit"] = 3
    job.run()
    assert sorted(table_rows(pg, "best")()) == [("a", 3), ("b", 2), ("c", 4)]
    steps[0]["aggregate"]["compute"]["least"] = "min(k)"
    job.fails("is new and would miss earlier rows")
    job.define(sink={"file": {"path": "out.csv", "existing": "replace"}}, steps=steps, laterRuns="incremental").fails("log of changes")


def test_a_debezium_update_of_the_key_without_a_record_key(server, job):
    brokers, old = f"127.0.0.1:{server('kafka').port}", {"id": 1, "v": 1}
    producer = Producer({"bootstrap.servers": brokers})
    for event in {"op": "c", "after": old}, {"op": "u", "before": old, "after": old | {"id": 9}}:
        producer.produce("moved", json.dumps(event), partition=0)
    assert producer.flush(120) == 0
    job.define({"kafka": {"brokers": [brokers], "topics": ["moved"], "envelope": "debezium"}}, steps=[{"table": {"key": ["id"]}}]).run()
    assert job.rows() == [{"id": 9, "v": 1, "_change": "insert"}]


def test_an_unreadable_change_removes_the_previous_row(source, job):
    sql = "SELECT k, sum(d) AS d FROM a GROUP BY k"
    source.execute("INSERT INTO a (id, k, d) VALUES (1, 1, 1), (2, 1, 2), (3, 2, 4), (4, 2, 'NaN')")
    define(job, source, {"sums": (sql, target(source, "sums", "k"))}, dlq={"path": "dlq", "maxRatio": 1}).start()
    for change in "UPDATE a SET d = 'NaN' WHERE id IN (1, 3)", "UPDATE a SET d = 8 WHERE id = 1", "DELETE FROM a WHERE id > 1", "SELECT":
        reaches(job, source, sql.replace("GROUP", "WHERE d <> 'NaN' GROUP"), table_rows(source, "sums"))
        source.execute(change)
    job.stop()
    assert len(job.dead_letters()) == 3


def test_a_change_or_result_that_would_be_lost_stops_the_run(pg, job):
    steps = [{"compute": {"v": "10 // v"}}, {"table": {"key": ["id"]}}]
    pg.execute("CREATE TABLE small (id bigint PRIMARY KEY, v bigint CHECK (v < 10))")

    def change(v):
        job.add([{"_change": "update", "id": 1, "v": v}])
        return job

    change(2).define(sink=target(pg, "small", ["id"]), steps=steps).run()
    change(0).fails("a change cannot be applied")
    steps[1]["table"]["onLostChange"] = "keep"
    job.run()
    change(1).fails("the target rejects a row")
    assert table_rows(pg, "small")() == [(1, 5)] and len(job.dead_letters()) == 1
    steps.append({"filter": "v < 10"})
    job.run()
    assert table_rows(pg, "small")() == []


def test_a_result_over_files_refuses_what_it_cannot_read_again(pg, job):
    steps = [{"table": {"key": ["id"]}}, {"sql": "SELECT k, sum(v) AS n FROM input GROUP BY k"}]
    job.add([{"_change": "insert", "id": 1, "k": 1, "v": 2, "w": 3}])
    job.define(sink=target(pg, "totals", "k"), steps=steps).run()
    steps[1]["sql"] = steps[1]["sql"].replace("(v)", "(w)")
    job.fails("has not kept a column")
    job.fails("already has rows", "run", "--reset")
    pg.execute("TRUNCATE totals")
    job.run("run", "--reset")
    assert table_rows(pg, "totals")() == [(1, 3)]


def test_a_result_does_not_start_in_a_topic_with_records(server, job):
    brokers = f"127.0.0.1:{server('kafka').port}"
    producer = Producer({"bootstrap.servers": brokers})
    producer.produce("used", "{}", key="9")
    assert producer.flush(120) == 0
    job.add([{"_change": "insert", "id": 1}])
    sink = {"kafka": {"brokers": [brokers], "topic": "used", "keyColumns": ["id"], "tombstoneColumn": "gone"}}
    job.define(sink=sink, steps=[{"table": {"key": ["id"]}}]).fails("kafka-topic-used")


def test_a_result_replaces_the_rows_of_a_target_that_it_has_left(pg, job):
    def into(table):
        return job.define(sink=target(pg, table, ["id"]), steps=[{"table": {"key": ["id"]}}])

    job.add({"_change": "insert", "id": n} for n in (1, 2))
    into("one").run()
    job.add([{"_change": "delete", "id": 1}])
    into("two").run("run", "--accept-state-loss")
    assert table_rows(pg, "two")() == [(2,)]
    into("one").run("run", "--accept-state-loss")
    assert table_rows(pg, "one")() == [(2,)]
    pg.execute("TRUNCATE one")
    job.run("run", "--reset")
    assert table_rows(pg, "one")() == [(2,)]


def test_values_that_are_read_as_text_compare_as_in_postgresql_or_are_refused(pg, job):
    uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"
    pg.execute(f"""CREATE TYPE mood AS ENUM ('sad', 'ok'); CREATE TABLE t (id int, c char(3), n numeric, e mood, u uuid, s text);
        INSERT INTO t VALUES (1, 'a', 1.0, 'ok', '{uuid}', 'a'), (2, 'abc', 1.00, 'sad', NULL, 'b'), (3, 'a', 10, 'ok', NULL, NULL)""")
    login = {"url": pg.url, "password": PASSWORD}

    def query(sql):
        job.define({"name": "t", "postgres": login | {"mode": "query", "query": "SELECT * FROM t"}}, steps=[{"sql": sql}])
        job.spec["sink"] = {"name": "out", "file": {"path": "out/rows.ndjson", "existing": "replace"}}
        job.lookups["l"] = {"postgres": login | {"table": "t"}}
        return job

    for sql in (
        "SELECT id FROM t WHERE c = 'a'",
        "SELECT max(l.n) FROM t JOIN l USING (id)",
        "SELECT max(x) FROM (SELECT CASE WHEN id > 1 THEN e END AS x FROM t)",
        f"SELECT id FROM t WHERE u = '{uuid.upper()}'",
    ):
        query(sql).fails("read-as-text", "plan")
    sql = f"""SELECT a.c, a.e, count(a.n) AS n, sum(CAST(b.n AS integer)) AS s, count(CASE WHEN a.u = '{uuid}' THEN 1 END) AS u FROM t a JOIN t b ON a.c = b.c
        WHERE (rtrim(a.c) = 'a' OR a.c = 'abc') AND a.e IN ('ok', 'sad') GROUP BY 1, 2 ORDER BY 1"""
    query(sql.replace("AS integer", "AS float")).run()
    assert [tuple(row.values()) for row in job.rows()] == pg.execute(sql).fetchall()
    for sql, expected in (
        ("SELECT n, count(*) FROM t GROUP BY n", [[1, 2], [10, 1]]),
        ("SELECT count(DISTINCT coalesce(n, '0')) FROM t", [[2]]),
        ("SELECT x FROM (SELECT any_value(n) AS x FROM t GROUP BY id) ORDER BY x", [[1], [1], [10]]),
        ("SELECT id, coalesce(n, 0) AS n FROM t ORDER BY id", [[1, 1], [2, 1], [3, 10]]),
    ):
        query(sql).run("run", "--reset")
        assert sorted([float(value) for value in row.values()] for row in job.rows()) == expected, sql


def test_another_encoding_of_keys_needs_a_new_topic(server, job):
    kafka = {"brokers": [f"127.0.0.1:{server('kafka').port}"], "topic": "encoded", "tombstoneColumn": "gone"}
    job.add([{"_change": "insert", "id": 1}])
    job.define(sink={"kafka": kafka | {"key": "id"}}, steps=[{"table": {"key": ["id"]}}]).run()
    job.add([{"_change": "delete", "id": 1}])
    job.define(sink={"kafka": kafka | {"keyColumns": ["id"]}}, steps=[{"table": {"key": ["id"]}}]).fails("result-target-used", "run", "--accept-state-loss")


def test_the_topic_of_a_result_is_compacted(server, job):
    client = {"bootstrap.servers": f"127.0.0.1:{server('kafka').port}"}
    admin, kafka = AdminClient(client), {"brokers": list(client.values()), "key": "k", "tombstoneColumn": "gone", "partitions": 1}
    steps = [{"table": {"key": ["id"]}}, {"sql": "SELECT k, count(*) AS n FROM input GROUP BY k"}]
    job.add({"_change": "insert", "id": n, "k": k} for n, k in enumerate(["a", "", None]))
    admin.create_topics([NewTopic("expiring", 1)])["expiring"].result()
    job.define(sink={"kafka": kafka | {"topic": "expiring"}}, steps=steps).fails("deletes old records", "doctor")
    job.define(sink={"kafka": kafka | {"topic": "lasting"}}, steps=steps).run()
    job.run("doctor")
    [settings] = admin.describe_configs([ConfigResource("topic", "lasting")]).values()
    assert settings.result()["cleanup.policy"].value == "compact"
    consumer = Consumer(client | {"group.id": "lasting"})
    consumer.assign([TopicPartition("lasting", 0, 0)])
    assert sorted(record.key() for record in consumer.consume(3, 60)) == [b"", b"\0", b"a"]


def test_a_loss_that_would_leave_a_result_wrong_cannot_be_accepted(pg, job):
    steps = [{"name": "rows", "table": {"key": ["id"]}}]
    job.add({"_change": "insert", "id": n, "v": n} for n in (1, 2))
    job.define(sink=target(pg, "one", ["id"]), steps=steps).run()
    job.define(sink=target(pg, "two", ["id"]), steps=steps).spec["source"]["name"] = "renamed"
    job.fails("its source is renamed", "run", "--accept-state-loss")
    job.run("run", "--reset")
    assert sorted(table_rows(pg, "two")()) == [(1, 1), (2, 2)]
    job.add([{"_change": "update", "id": None, "v": 3}])
    job.fails("identifies no row")


def test_a_table_without_a_key_and_the_order_of_a_list_of_enums_are_refused(source, job):
    source.execute("CREATE TYPE mood AS ENUM ('sad', 'ok'); ALTER TABLE a ADD moods mood[]; ALTER TABLE b DROP CONSTRAINT b_pkey, REPLICA IDENTITY FULL")
    define(job, source, {"out": ("SELECT k, max(moods) AS m FROM a GROUP BY k", target(source, "out", "k"))}).fails("read-as-text", "plan")
    define(job, source, {"out": ("SELECT k, max(v) AS v FROM b GROUP BY k", target(source, "out", "k"))}, "b").fails("give the table a primary key", "plan")


def test_days_and_plain_numbers_are_the_databases(job, source):
    source.execute(f"ALTER DATABASE {source.info.dbname} SET timezone = 'America/New_York'; SET timezone = 'America/New_York'")
    source.execute("ALTER TABLE a ADD placed timestamptz, ADD amount numeric, ADD ratio numeric")
    source.execute("""INSERT INTO a (id, placed, amount, ratio)
        SELECT i, timestamptz '2026-03-07 00:30+00' + i * interval '1 hour', i * 1.01, i / 7.0 FROM generate_series(1, 72) i""")
    sql = "SELECT placed::date AS day, sum(amount) AS total, round(avg(amount), 2) AS mean, count(ratio) AS n FROM a GROUP BY 1"
    define(job, source, {"days": (sql, target(source, "days", ["day"]))}, mode="job")
    for _ in range(2):
        job.run()
        assert not difference(table_rows(source, "days")(), source.execute(sql).fetchall())
        source.execute("UPDATE a SET amount = amount + 0.005, placed = placed + interval '3 hours' WHERE id % 5 = 0")
