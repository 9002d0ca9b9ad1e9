"""Numbered rows under kills of the engine and of the server, then an edit and a second run. Memory with a slow and a dead server."""

import pytest
from brokers import KINDS
from rigs import ROWS, Proxy, numbered, until


def sized(kind, server):
    """The queue, its rows, and how its server is restarted. moto keeps nothing, so it only loses its connections."""
    queue = KINDS[kind](server)
    rows = {"sqs-moto": 150 + ROWS // 2000, "sqs-fifo": 500 + ROWS // 20}.get(kind, ROWS)
    if kind == "rabbitmq-quorum":
        # The broker saves the name of a new queue about a second later. If it is killed before that, the queue never takes a message again.
        until(lambda: any(queue.name.encode() in file.read_bytes() for file in queue.server.data.glob("data/*/quorum/*/names.dets")))
    return queue, rows, queue.proxied().cut if kind == "sqs-moto" else queue.server.restart


@pytest.mark.parametrize("kind", KINDS)
def test_a_queue_is_read_exactly_once(kind, server, job):
    queue, rows, restart = sized(kind, server)
    queue.publish(numbered(0, rows))
    job.define(queue.source()).disturb(rows, lambda: set(job.folder.glob("out/*.ndjson")), restart)
    assert job.numbers() == list(range(rows))
    queue.publish(numbered(rows, rows + 50))
    job.define(queue.source(maxUnacknowledged=20), parallelism=3).run()
    assert job.numbers() == list(range(rows + 50))
    until(lambda: queue.count() == (rows + 50 if kind == "nats-limits" else 0), 10)


@pytest.mark.parametrize("kind", ["nats-limits", "rabbitmq-quorum", "sqs-moto", "sqs-fifo"])
def test_a_queue_gets_every_row(kind, server, job):
    queue, rows, restart = sized(kind, server)
    job.add(numbered(0, rows))
    job.define(sink=queue.sink()).disturb(rows, queue.count, restart)
    before = queue.count()
    job.add(numbered(rows, rows + 50))
    job.define(sink=queue.sink(retryTimeout="1m")).run()
    assert queue.count() == before + 50
    first = list(dict.fromkeys(row["n"] for row in queue.take()))
    assert (sorted(first) if kind == "sqs-moto" else first) == list(range(rows + 50))


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_clickhouse_gets_each_row_once(mode, ch, job):
    table, keys = ("t", 2 * ROWS) if mode == "append" else ("t FINAL", ROWS // 3)
    for start, end in (0, ROWS), (ROWS, ROWS + 50):
        job.add({"n": n, "k": n % keys} for n in range(start, end))
        job.define(sink=ch.at(mode=mode, key=["k"], timeout=f"{end}s"))
        job.run() if start else job.disturb(ROWS, ch.count, ch.server.restart)
        assert ch.numbers(table) == list(range(end))[-keys:]


def test_clickhouse_is_read_exactly_once(ch, job):
    ch(f"CREATE TABLE t ENGINE = MergeTree ORDER BY tuple() AS SELECT number AS n, intDiv(n, 100) AS c FROM numbers({ROWS})")
    job.define(ch.at(incremental="c", lag="1ms")).disturb(ROWS, lambda: set(job.folder.glob("out/*.ndjson")), ch.server.restart)
    ch(f"INSERT INTO t SELECT number, number FROM numbers({ROWS}, 50)")
    job.define(ch.at(incremental="c", lag="2ms")).run()
    assert job.numbers() == list(range(ROWS + 50))


@pytest.mark.parametrize("kind", ["nats-limits", "rabbitmq-classic", "sqs-fifo"])
def test_memory_is_flat_behind_a_slow_or_dead_queue(kind, server, job):
    queue = KINDS[kind](server)
    proxy = queue.proxied()
    job.define(sink=queue.sink()).stays_flat(proxy, queue.count)


def test_memory_is_flat_behind_a_slow_or_dead_clickhouse(ch, job):
    proxy = Proxy(ch.port)
    ch.port = proxy.port
    job.define(sink=ch.at()).stays_flat(proxy, ch.count)
