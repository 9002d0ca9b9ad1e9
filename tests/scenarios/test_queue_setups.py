"""Busy queues, bodies as producers send them, and runs that fail."""

import contextlib
import gzip
import json
import threading
import time
import urllib.request

import pytest
from brokers import KINDS, Nats, RabbitMq, Sqs
from rigs import forward, numbered, reserved_port, serve, until
from sqs_mock import MockSqs


class Api:
    def __init__(self, status, pause=0):
        self.status, self.pause, self.numbers = status, pause, []
        self.sink = {"http": {"url": f"http://127.0.0.1:{serve(self.answer)}", "format": "object"}}

    def answer(self, _, body):
        time.sleep(self.pause)
        self.numbers += [json.loads(body)["n"]] * (self.status == 200)
        return self.status, {}, b"{}"


@contextlib.contextmanager
def producing(queue, start, pause):
    def produce():
        while not done.wait(pause):
            queue.publish(numbered(sent[0], sent[0] + 1))
            sent[0] += 1

    done, sent = threading.Event(), [start]
    (thread := threading.Thread(target=produce)).start()
    try:
        yield sent
    finally:
        done.set()
        thread.join()


def test_a_body_gives_all_its_rows_or_one_dead_letter_that_can_be_replayed(server, job):
    queue = KINDS["nats-workqueue"](server)
    good = [b'[{"n": 1},\n {"n": 2}]', b'{"n": 3}\r\n{"n": 4}\r\n', gzip.compress(b'{"n": 5}\n{"n": 6}'), b'\xef\xbb\xbf{\n"n": 7\n}', b"[]"]
    queue.publish([*good, b'{"m": 8}', b'[{"n": 9}, {"m": 10}]', good[2][:-9] + bytes(9)])
    job.define({"nats": queue.source()["nats"]}).fails('"m": "int64"')
    job.define(queue.source()).run()
    assert job.numbers() == list(range(1, 8)) and sorted(letter["code"] for letter in job.dead_letters()) == ["json-syntax", *["message-fields"] * 2]
    job.define(queue.source({"n": "int64", "m": "int64"})).start("dlq", "replay").wait()
    assert sorted(row.get("n") or row["m"] for row in job.rows()) == list(range(1, 11))


def test_a_full_stream_is_read_with_inferred_columns_and_keeps_no_consumer(server, job):
    queue = Nats(server("nats"), max_msgs=20000, max_consumers=1, consumer_limits={"inactive_threshold": 60 * 10**9})
    queue.publish(numbered(0, 20000))
    with producing(queue, 20000, 0.001) as sent:
        job.define({"nats": queue.source()["nats"]}).run()
    job.run()
    assert job.numbers()[-10000:] == list(range(sent[0]))[-10000:]


@pytest.mark.parametrize("kind", ["nats-workqueue", "rabbitmq-quorum", "sqs-fifo"])
def test_a_job_ends_after_its_backlog(kind, server, job):
    queue = KINDS[kind](server)
    queue.publish(numbered(0, 200))
    with producing(queue, 200, 0.02) as sent:
        job.define(queue.source(commitDelay="1s")).run()
    assert job.numbers()[:200] == list(range(200))
    assert "cannot read those rows again" in job.define(queue.source(), steps=[{"filter": "n >= 0"}]).run()
    assert job.numbers() == list(range(sent[0]))


@pytest.mark.parametrize("kind, starts", [("rabbitmq", 23), ("nats", 8)])
def test_failed_starts_release_their_messages_and_use_up_no_deliveries(kind, starts, server, job):
    queue, api = RabbitMq(server(kind), queue_type="quorum") if kind == "rabbitmq" else Nats(server(kind), "workqueue"), Api(401)
    if kind == "nats":
        config = {"durable_name": "c", "ack_policy": "explicit", "max_deliver": 6, "ack_wait": 600 * 10**9}
        queue.api("CONSUMER.CREATE", {"stream_name": queue.name, "config": config}, ".c")
    queue.publish(numbered(0, 50))
    for _ in range(starts):
        job.define(queue.source(), api.sink).fails("401")
    job.fails("reset-loses-rows", "run", "--reset")
    api.status = 200
    job.run()
    assert sorted(api.numbers) == list(range(50))


def test_a_failed_start_releases_the_messages_that_are_still_on_their_way(server, job):
    queue = Nats(server("nats"), "workqueue")
    config = {"durable_name": "c", "ack_policy": "explicit", "ack_wait": 600 * 10**9}
    queue.api("CONSUMER.CREATE", {"stream_name": queue.name, "config": config}, ".c")
    queue.publish([{"n": n, "padding": "x" * 60_000} for n in range(16)])
    proxy = queue.proxied()
    proxy.delay = 0.04
    api = Api(401)
    job.define(queue.source(), api.sink).fails("401")
    proxy.delay = 0
    api.status = 200
    job.run()
    assert sorted(api.numbers) == list(range(16))


def test_a_reconnect_repeats_no_message_without_an_id(server, job):
    class CuttingApi(Api):
        """An idle source may ask for a checkpoint at any time. None can cover a turn while its last row has no answer."""

        def answer(self, request, body):
            if json.loads(body)["n"] in (1, 2):
                proxy.delay = None
                proxy.cut()
            return super().answer(request, body)

    queue, api = RabbitMq(server("rabbitmq")), CuttingApi(200)
    proxy = queue.proxied()
    job.define(queue.source(uniqueIds=False, commitDelay="1h"), api.sink, mode="streaming", checkpoint={"interval": "1h"}).start()
    for turn in 1, 2, 3:
        # With all messages waiting, the source is not idle between the returned ones and the new ones.
        queue.publish([{"n": 0}] * 4 + [{"n": turn}], message_id=None)
        proxy.delay = 0
        job.until(lambda turn=turn: turn in api.numbers)
        if turn < 3:
            # A broker may return messages only after the source has reconnected. If new ones overtake them, they repeat.
            job.until(lambda turn=turn: queue.count() == 5 * turn)
    job.stop()
    assert sorted(api.numbers) == [0] * 12 + [1, 2, 3]


def test_a_slow_sink_leaves_the_backlog_in_the_queue(server, job):
    queue, api = RabbitMq(server("rabbitmq")), Api(200, pause=0.25)
    queue.publish(numbered(0, 5000))
    job.define(queue.source(), api.sink, mode="streaming", parallelism=1).start()
    job.until(lambda: len(api.numbers) >= 12)
    assert queue.count() > 4000


def test_windows_wait_for_a_backlog_that_comes_out_of_order(job):
    queue = Sqs(MockSqs(), fifo=True)
    queue.publish([{"n": n, "at": f"2026-01-01T00:0{n // 20}:00Z"} for n in reversed(range(100))])
    source = queue.source({"n": "int64", "at": "timestamp"}) | {"eventTime": {"column": "at"}}
    job.define(source, mode="streaming", checkpoint={"interval": "200ms"}, steps=[{"aggregate": {"window": {"size": "1m"}, "compute": {"n": "count(*)"}}}]).start()
    job.until(lambda: len(job.rows()) >= 4 or job.dead_letters())
    assert job.numbers()[:4] == [20] * 4


def test_messages_that_expire_behind_a_durable_consumer_stop_the_source(server, job):
    queue = Nats(server("nats"), max_msgs=10)
    queue.publish(numbered(0, 5))
    job.define(queue.source(consumer="c")).run()
    queue.publish(numbered(5, 20))
    job.fails("messages 6 to 10 were removed")
    job.define(queue.source(consumer="c", onDataLoss="continue")).run()
    assert job.numbers() == [*range(5), *range(10, 20)]


@pytest.mark.parametrize("kind", ["nats-limits", "sqs-fifo"])
def test_a_row_that_its_id_would_drop_is_a_dead_letter(kind, server, job):
    queue = KINDS[kind](server)
    job.add({"id": "a", "n": n} for n in (1, 1, 2))
    job.define(sink=queue.sink(idColumn="id")).run()
    assert (queue.count(), len(job.dead_letters())) == (1, 1)


def test_a_queue_is_declared_and_bound_through_the_second_host(server, job, other):
    queue = RabbitMq(server("rabbitmq"))
    queue.name, url = f"{queue.name}-new", f"amqp://127.0.0.1:{reserved_port()},amqp://127.0.0.1:{queue.port}"
    bindings = [{"exchange": "amq.topic", "routingKey": "orders.*"}]
    job.define(queue.source(url=url, declare="quorum", bindings=bindings, timestampColumn="at", headerColumns={"type": "type"})).run("doctor")
    job.run()
    other.add([{"n": 1, "k": "orders.new"}, {"n": 2, "k": "unbound"}])
    other.define(sink={"rabbitmq": {"url": url, "exchange": "amq.topic", "keyColumn": "k", "mandatory": False}}).run()
    queue.publish([{"n": 3}], timestamp=1767225600000, type="refund")
    until(lambda: queue.count() == 2)
    job.run()
    assert job.numbers() == [1, 3] and {"n": 3, "at": "2026-01-01T00:00:00Z", "type": "refund"} in job.rows() and not other.dead_letters()


def test_the_default_routing_key_is_refused_for_a_direct_exchange(server, job):
    queue = RabbitMq(server("rabbitmq"))
    with queue.channel() as channel:
        for kind in "direct", "fanout", "topic":
            channel.exchange_declare(f"{queue.name}-{kind}", kind)
    job.define(queue.source(bindings=[{"exchange": f"{queue.name}-direct"}])).fails("is a direct exchange")
    bindings = [{"exchange": f"{queue.name}-direct", "routingKey": "k"}, {"exchange": f"{queue.name}-fanout"}, {"exchange": f"{queue.name}-topic"}]
    job.define(queue.source(bindings=bindings, uniqueIds=False)).run()
    with queue.channel() as channel:
        for number, binding in enumerate(bindings):
            channel.basic_publish(binding["exchange"], "k", json.dumps({"n": number}))
    until(lambda: queue.count() == 3)
    job.run()
    assert job.numbers() == [0, 1, 2]


def test_the_connection_test_names_a_missing_permission(job):
    queue = Sqs(mock := MockSqs())
    denied = 403, {}, b'{"__type": "AccessDeniedException"}'
    queue.port = serve(lambda request, body: denied if "Delete" in request.headers["x-amz-target"] else forward(mock.port, request, body))
    job.define(queue.source()).fails("sqs:DeleteMessage", "doctor")


def test_two_sources_share_the_events_of_a_bucket(server, job):
    def put(path, text=""):
        headers = {"Content-Type": "text/plain", "Authorization": "AWS4-HMAC-SHA256 Credential=testing/20260101/us-east-1/s3/aws4_request"}
        urllib.request.urlopen(urllib.request.Request(f"{endpoint}/{queue.name}{path}", text.encode(), headers, method="PUT"))

    queue = Sqs(server("moto"))
    endpoint, rule = f"http://127.0.0.1:{queue.port}", f"<Queue>arn:aws:sqs:us-east-1:123456789012:{queue.name}</Queue><Event>s3:ObjectCreated:*</Event>"
    put("")
    put("?notification", f"<NotificationConfiguration><QueueConfiguration>{rule}</QueueConfiguration></NotificationConfiguration>")
    settings = {"endpoint": endpoint, "region": "us-east-1", "notifications": {"sqs": queue.url()}}
    sources = [{"name": name, "file": {"path": f"s3://{queue.name}/{name}/*.csv", **settings}} for name in "ab"]
    job.define(mode="streaming", checkpoint={"interval": "200ms"}, sources=sources).spec.pop("source")
    for start, end in (0, 2), (2, 12):
        for n in range(start, end):
            put(f"/{'ab'[n % 2]}/{n}.csv", f"n\n{n}\n")
        start or job.start()
        job.until(lambda end=end: job.numbers() == list(range(end)))


def test_a_misspelt_field_is_recovered_from_the_message(server, job):
    queue = KINDS["nats-workqueue"](server)
    queue.publish([{"n": 1, "amount": 5}, {"n": 2, "amout": 6}, {"n": 3, "amount": 7}])
    job.define(queue.source({"n": "int64", "amout": "int64"}), steps=[{"validate": {"rules": {"given": "amout IS NOT NULL"}}}]).run()
    job.run("dlq", "replay", "--correct", "amout = _message ->> 'amount'")
    assert sorted(job.rows(), key=str) == [{"n": n, "amout": n + 4} for n in (1, 2, 3)]


@pytest.mark.parametrize("is_single", [True, False])
def test_a_growing_prefetch_activates_no_standby_and_loses_no_message(is_single, server, job):
    queue = RabbitMq(server("rabbitmq"), queue_type="quorum", single_active_consumer=is_single)
    queue.publish(numbered(0, 1))
    job.define(queue.source(), mode="streaming", parallelism=1, checkpoint={"interval": "200ms"}).start()
    job.until(job.numbers)
    with queue.channel() as standby:
        # Without a single active consumer, it takes one message and holds it.
        standby.basic_qos(prefetch_count=1)
        standby.basic_consume(queue.name, lambda *_: None)
        queue.publish(numbered(1, 600))
        job.until(lambda: len(job.rows()) == 599 + is_single)
    job.until(lambda: job.numbers() == list(range(600)))
