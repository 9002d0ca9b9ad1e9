"""Changes that take different branches reach a table in the order of their source."""

import json
import random
import re
import sys
import time

import pytest
from kafka_topics import Topic
from rigs import PASSWORD, SEED, serve
from test_source_order import table

BRANCHES = [
    {"name": "deleted", "from": "in", "filter": "op = 'D'"},
    {"name": "deletes", "compute": {"_change": "'delete'"}},
    {"name": "updated", "from": "in", "filter": "op = 'U'"},
    {"name": "updates", "compute": {"_change": "'update'"}},
]
BOTH = ["deletes", "updates"]


class Log:
    """Files of random changes, and the table that they give."""

    def __init__(self, job):
        self.job, self.chance, self.expected, self.count = job, random.Random(SEED), {}, 0

    def add(self, files=3, rows=3000, padding=""):
        for _ in range(files):
            changes = []
            for _ in range(rows):
                self.count += 1
                n, op, name = self.chance.randrange(500), self.chance.choice("DU"), f"v{self.count}{padding}"
                changes.append({"n": n, "op": op, "name": name})
                self.expected.pop(n, None)
                self.expected |= {n: name} if op == "U" else {}
            (new := self.job.folder / "new").write_text("".join(json.dumps(change) + "\n" for change in changes))
            new.rename(self.job.folder / f"in/{self.count:09}.ndjson")


def define(job, out, steps=BRANCHES, **spec):
    source = {"file": {"path": f"{job.folder}/in/*.ndjson"}}
    return job.define(source, {"from": BOTH, **out.having(mode="changes", key=["n"])}, steps=steps, **spec)


@pytest.mark.parametrize("out", ["pg", "ch", "lake"], indirect=True)
def test_deletes_and_updates_of_several_files(out, job, request):
    (log := Log(job)).add()
    define(job, out).run()
    assert table(out, request) == log.expected


@pytest.mark.parametrize("out", ["pg"], indirect=True)
def test_a_branch_with_a_service(out, job, request):
    (job.folder / "same.py").write_text("import time\n\ndef same(batch):\n    time.sleep(0.02)\n    return batch\n")
    (log := Log(job)).add()
    service = {"python": {"file": "same.py", "function": "same", "python": sys.executable}}
    define(job, out, [BRANCHES[0], service, *BRANCHES[1:]]).run()
    assert table(out, request) == log.expected


@pytest.mark.parametrize("out", ["pg"], indirect=True)
def test_across_sidecars(out, job, start_cluster, request):
    (log := Log(job)).add()
    spec = define(job, out, parallelism=2).spec
    del spec["dlq"]
    start_cluster(sidecars=2).apply(spec)
    assert table(out, request) == log.expected


@pytest.mark.parametrize("out", ["pg"], indirect=True)
def test_a_stream_that_is_killed(out, job, pg, request):
    pg.execute("CREATE TABLE t (n bigint PRIMARY KEY, op text, name text)")
    log = Log(job)
    for _ in range(4):
        log.add(2, 1000)
        define(job, out, mode="streaming", checkpoint={"interval": "100ms"}, parallelism=log.chance.randint(1, 3)).start()
        time.sleep(log.chance.random() * 0.6)
        job.kill()
    job.start()
    job.until(lambda: table(out, request) == log.expected)
    job.stop()
    assert table(out, request) == log.expected


@pytest.mark.parametrize("out", ["pg"], indirect=True)
@pytest.mark.parametrize("order", [("delete", "update"), ("update", "delete")])
def test_the_later_input_wins_for_a_record_that_takes_both_branches(order, out, job, request):
    job.add({"n": n, "name": "new"} for n in range(5000))
    query = " UNION ALL ".join(f"SELECT n, name, '{change}' AS _change FROM \"in\"" for change in order)
    job.define(sink=out.having(mode="changes", key=["n"]), steps=[{"sql": query}]).run()
    assert table(out, request) == (dict.fromkeys(range(5000), "new") if order[1] == "update" else {})


def test_a_table_step_with_more_input_than_an_epoch_may_hold(job):
    (log := Log(job)).add(3, 3000, "x" * 10_000)
    steps = [*BRANCHES, {"from": BOTH, "table": {"key": ["n"]}}]
    summary = job.define(steps=steps, checkpoint={"interval": "1h"}).run()
    rows = {(row["n"], row["name"]): 0 for row in job.rows()}
    for row in job.rows():
        rows[row["n"], row["name"]] += 1 if row["_change"] == "insert" else -1
    assert {row: count for row, count in rows.items() if count} == dict.fromkeys(log.expected.items(), 1)
    assert int(re.search(r"(\d+) epochs? committed", summary)[1]) > 1


def test_an_http_api_gets_the_changes_of_a_key_in_order(job):
    received = []

    def answer(_, body):
        received.extend(json.loads(body))
        return 200, {}, b""

    (log := Log(job)).add()
    sink = {"from": BOTH, "http": {"url": f"http://127.0.0.1:{serve(answer)}/", "key": ["n"]}}
    job.define(sink=sink, steps=BRANCHES, delivery="at_least_once").run()
    last = {row["n"]: row for row in received}
    assert len(received) == log.count
    assert {n: row["name"] for n, row in last.items() if row["op"] == "U"} == log.expected


@pytest.mark.parametrize("out", ["pg"], indirect=True)
def test_a_source_that_also_has_late_rows_for_a_window(out, job, request):
    chance, expected, rows = random.Random(SEED), {}, []
    for count in range(6000):
        n, op, minute = chance.randrange(300), chance.choice("DU"), count // 100 if count % 7 else 0
        rows.append({"n": n, "op": op, "name": f"v{count}", "at": f"2026-01-01T00:{minute:02}:00Z"})
        expected.pop(n, None)
        expected |= {n: f"v{count}"} if op == "U" else {}
    job.add(rows)
    window = {"name": "counts", "from": "in", "aggregate": {"window": {"size": "1m"}, "compute": {"rows": "count(*)"}}}
    define(job, out, [*BRANCHES, window], mode="streaming", checkpoint={"interval": "200ms"})
    job.spec["source"]["eventTime"] = {"column": "at"}
    job.spec["sinks"] = [job.spec.pop("sink"), {"name": "report", "from": "counts", "file": {"path": "out/", "format": "ndjson"}}]
    request.getfixturevalue("pg").execute("CREATE TABLE t (n bigint PRIMARY KEY, op text, name text, at timestamptz)")
    job.start()
    job.until(lambda: table(out, request) == expected)
    job.stop()
    # Each row of the first minute that comes after the 101st row has missed its window.
    assert len(job.dead_letters()) == sum(count % 7 == 0 for count in range(101, 6000))


@pytest.mark.parametrize("out", ["pg"], indirect=True)
def test_a_sink_that_also_gets_the_result_of_an_aggregate(out, job, request):
    (log := Log(job)).add()
    total = {"name": "total", "sql": "SELECT -1::bigint AS n, count(*)::text AS name, 'update' AS _change FROM \"in\""}
    define(job, out, [*BRANCHES, total]).spec["sink"]["from"] = [*BOTH, "total"]
    job.run()
    assert table(out, request) == log.expected | {-1: str(log.count)}


@pytest.mark.parametrize("delivery", ["exactly_once", "at_least_once"])
def test_a_topic_keeps_the_order_of_each_key(delivery, job, server):
    port, chance, sent = server("kafka").port, random.Random(SEED), {}
    source, target = Topic(port, 3), Topic(port, 3)
    for n in range(30):
        sent[n] = [{"n": n, "op": chance.choice("DU"), "name": f"v{count}"} for count in range(200)]
        source.send_all(sent[n], key=str(n))
    job.define(source.source(), {"from": BOTH, **target.sink(key="n")}, steps=BRANCHES, delivery=delivery).run()
    received = [json.loads(record.value()) for record in target.records()]
    for n, changes in sent.items():
        assert [row["name"] for row in received if row["n"] == n] == [row["name"] for row in changes]


def test_changes_of_a_database(job, pg):
    pg.execute("CREATE TABLE s (n bigint PRIMARY KEY, name text); CREATE TABLE t (LIKE s INCLUDING ALL)")
    pg.execute("INSERT INTO s SELECT generate_series(0, 99), 'old'")
    steps = [{"name": "deletes", "from": "in", "filter": "_change = 'delete'"}, {"name": "updates", "from": "in", "filter": "_change <> 'delete'"}]
    sink = {"from": BOTH, "postgres": {"url": pg.url, "password": PASSWORD, "table": "public.t", "mode": "changes", "key": ["n"]}}
    job.define(pg.changes("public.s"), sink, steps=steps).run()
    chance = random.Random(SEED)
    with pg.transaction():
        for turn in range(1000):
            pg.execute("DELETE FROM s WHERE n = %s", [n := chance.randrange(100)])
            if chance.random() < 0.5:
                pg.execute("INSERT INTO s VALUES (%s, %s)", [n, f"v{turn}"])
    job.run()
    assert pg.execute("TABLE t ORDER BY n").fetchall() == pg.execute("TABLE s ORDER BY n").fetchall()
