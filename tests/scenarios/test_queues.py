"""What the conformance suite does not cover: formats, logins, and the traps of each broker."""

import json
import socket
import time

import pytest
from brokers import KINDS, Nats, RabbitMq, Sqs
from rigs import PASSWORD, numbered, until
from sqs_mock import MockSqs

EACH = pytest.mark.parametrize("kind", ["nats-workqueue", "rabbitmq-classic", "sqs-moto"])
WRONG = {"secret": {"env": "AWS_ACCESS_KEY_ID"}}


@EACH
def test_headers_travel_and_survive_a_replay(kind, server, job, other):
    queue, headers = KINDS[kind](server), {"trace": "h"}
    rows = [{"n": "1", "h": "ä b"}, {"n": "one", "h": "x"}]
    other.add(rows)
    other.define(sink=queue.sink(headerColumns=headers)).run()
    assert "2 messages" in job.define(queue.source(headerColumns=headers)).run("plan", "--check")
    job.fails("no-dry-run", "run", "--dry-run")
    job.run()
    assert (job.rows(), len(job.dead_letters()), queue.count()) == ([{"n": 1, "h": "ä b"}], 1, 0)
    job.define(queue.source({"n": "string"}, headerColumns=headers)).run("dlq", "replay")
    assert rows[1] in job.rows()


@EACH
def test_ten_windows_arrive_without_the_interval_and_a_drain_acknowledges(kind, server, job):
    queue = KINDS[kind](server)
    queue.publish(numbered(0, 103))
    job.define(queue.source(maxUnacknowledged=10, commitDelay="1s"), mode="streaming", checkpoint={"interval": "1h"}).start()
    job.until(lambda: len(job.rows()) == 103)
    job.stop()
    assert (job.numbers(), queue.count()) == (list(range(103)), 0)


@EACH
def test_equal_rows_all_arrive_and_a_huge_one_is_a_dead_letter(kind, server, job):
    queue = KINDS[kind](server)
    job.add([{"n": "a"}, {"n": "b" * 1_100_000}, {"n": "a"}])
    job.define(sink=queue.sink(**{"maxMessageBytes": "1MiB"} if "rabbit" in kind else {})).run()
    assert [letter["code"] for letter in job.dead_letters()] == ["queue-message"]
    job.run("run", "--reset")
    assert queue.take() == [{"n": "a"}] * 4


@EACH
def test_a_missing_queue_is_named(kind, server, job):
    queue = KINDS[kind](server)
    queue.name = "nowhere"
    job.define(queue.source()).fails("nowhere", "plan", "--check")
    job.define({"generator": {"rows": 1}}, queue.sink()).fails("nowhere")


@pytest.mark.parametrize("kind", ["nats-limits", "rabbitmq-classic", "rabbitmq-quorum"])
def test_large_messages_wait_in_the_broker(kind, server, job):
    queue = KINDS[kind](server)
    queue.publish([b" " * 900_000] * 330)
    source = queue.source({"value": "binary"}, format="raw", idColumn="n", **{"uniqueIds": False} if "rabbit" in kind else {})
    steps = [{"rate_limit": {"rowsPerSecond": 60, "burst": 1}, "parallelism": 1}, {"select": ["n"]}]
    job.define(source, mode="streaming", checkpoint={"interval": "200ms"}, steps=steps).start()
    sizes = []
    job.until(lambda: sizes.append(job.mebibytes()) or len(job.rows()) >= 330)
    job.stop()
    assert len(job.rows()) == len(set(job.numbers())) == 330 and max(sizes) < 270


@pytest.mark.parametrize("form", ["avro", "protobuf"])
def test_formats_with_a_registry(form, server, job, other):
    queue, registry = Nats(server("nats")), {"url": f"http://127.0.0.1:{server('registry').port}/apis/ccompat/v6"}
    other.add(rows := [{"n": 1, "s": "ä"}, {"n": 2, "s": "b"}])
    other.define(sink=queue.sink(format=form, registry=registry)).run()
    job.define({"nats": queue.source(format=form, registry=registry)["nats"]}).run()
    assert job.rows() == rows


def test_a_stream_that_has_lost_messages_stops_the_source(server, job):
    queue = Nats(server("nats"), max_msgs=10)
    queue.publish(numbered(0, 5))
    job.define(queue.source()).run()
    queue.publish(numbered(5, 20))
    job.fails("messages 6 to 10 were removed")
    job.define(queue.source(onDataLoss="continue")).run()
    queue.api("STREAM.DELETE")
    queue.api("STREAM.CREATE", queue.config)
    queue.publish(numbered(100, 125))
    job.define(queue.source()).fails("was replaced")
    assert job.numbers() == [*range(5), *range(10, 20)]


def test_latest_is_saved_and_other_subjects_may_expire(server, job):
    queue = Nats(server("nats"), max_msgs=10)
    job.define(queue.source(start="latest", subjects=[f"{queue.name}.*.x"]))
    for start, suffix in (0, ".a.x"), (10, ".b.x"), (20, ".b"), (30, ".b.x.y"), (40, ".c.x"):
        queue.publish(numbered(start, start + 10), suffix)
        job.run()
    assert job.numbers() == [*range(10, 20), *range(40, 50)]


def test_a_lost_consumer_continues_with_all_that_the_stream_has(server, job):
    queue = Nats(server("nats"))
    job.define(queue.source(consumer="c", start="latest", onDataLoss="continue")).run()
    queue.publish(numbered(0, 5))
    job.run()
    queue.api("CONSUMER.DELETE", suffix=".c")
    queue.api("STREAM.PURGE")
    queue.publish(numbered(5, 10))
    job.run()
    assert job.numbers() == list(range(10))


def test_a_consumer_that_is_gone_or_drops_messages_is_refused(server, job):
    queue = Nats(server("nats"))
    queue.publish(numbered(0, 5))
    job.define(queue.source(consumer="c", subjects=[queue.name])).run()
    job.define(queue.source(consumer="c")).fails("other filters")
    queue.api("CONSUMER.DELETE", suffix=".c")
    job.fails("nats-data-loss")
    queue.api("CONSUMER.CREATE", {"stream_name": queue.name, "config": {"durable_name": "c", "ack_policy": "explicit", "max_deliver": 3}}, ".c")
    job.fails("MaxDeliver")


def test_a_message_that_the_client_cannot_parse_loses_no_other(server, job, other):
    queue = Nats(server("nats"))
    queue.publish(numbered(0, 5))
    with socket.create_connection(("127.0.0.1", queue.port)) as raw:
        raw.sendall(b'CONNECT {"headers":true}\r\nHPUB %b 18 20\r\nNATS/1.0\r\na: \xfc\r\n\r\n{}\r\n' % queue.name.encode())
        until(lambda: queue.count() == 6)
    queue.publish(numbered(5, 10))
    job.define(queue.source()).run()
    assert (job.numbers(), len(job.dead_letters())) == (list(range(10)), 1)
    other.define(queue.source(consumer="c", lease="1s")).fails("message 6")
    queue = RabbitMq(server("rabbitmq"), queue_type="quorum", delivery_limit=2)
    queue.publish(numbered(0, 5), correlation_id=b"\xff")
    other.define(queue.source()).fails("not UTF-8", "run", "--accept-state-loss")
    until(lambda: queue.count() == 5, 30)


def test_the_watermark_waits_for_the_messages_of_a_dead_run(job):
    queue = Sqs(MockSqs())
    queue.publish([{"n": n, "at": f"2026-01-01T00:0{n}:00Z"} for n in range(9)])
    queue.call("ReceiveMessage", MaxNumberOfMessages=3, VisibilityTimeout=3)
    job.define(queue.source({"n": "int64", "at": "timestamp"}, lease="3s") | {"eventTime": {"column": "at"}}).run()
    assert [row["n"] for row in job.rows()] == list(range(9))


def test_a_key_without_a_stream_is_a_dead_letter(server, job):
    queue = Nats(server("nats"))
    job.add({"k": key} for key in ["nowhere", f"{queue.name}.a", "a b", f"$JS.API.STREAM.DELETE.{queue.name}"])
    job.define(sink=queue.sink(keyColumn="k")).run()
    assert (queue.count(), len(job.dead_letters())) == (1, 3)


def test_nats_with_tls_and_a_password(server, certs, job):
    tls = f'tls {{cert_file = "{certs}/router-1.crt", key_file = "{certs}/router-1.key", ca_file = "{certs}/ca.crt", verify = true}}'
    port = server("nats", tls, "authorization {user = etl, password = conveyor}").port
    own = {"caCert": f"{certs}/ca.crt", "cert": f"{certs}/router-2.crt", "key": {"secret": {"file": f"{certs}/router-2.key"}}}
    login = {"url": f"tls://localhost:{port}", "stream": "s", "format": "raw", "user": "etl", "password": PASSWORD, "tls": own}
    for change, expected in ({}, "there is no stream `s`"), ({"password": WRONG}, "authorization"), ({"tls": {}}, "certificate"):
        job.define({"nats": login | change}).fails(expected, "plan", "--check")


def test_rabbitmq_and_sqs_with_tls(server, certs, job):
    queue, mock = RabbitMq(server("rabbitmq")), MockSqs(certs)
    queue.publish(numbered(0, 3))
    url, ca = f"amqps://localhost:{queue.port + 1}/", {"caCert": f"{certs}/ca.crt"}
    job.define(queue.source(url=url)).fails("certificate", "plan", "--check")
    job.define(queue.source(url=url, tls=ca, user="guest", password=WRONG)).fails("ACCESS", "plan", "--check")
    job.define(queue.source(url=url, tls=ca), {"sqs": {"url": f"https://localhost:{mock.port}/1/q", **ca}}).run()
    assert len(mock.queues["q"]) == 3


def test_unroutable_messages_are_dead_letters(server, job):
    queue = RabbitMq(server("rabbitmq"))
    job.add({"n": n, "k": queue.name if n % 3 else "nowhere"} for n in range(300))
    job.define(sink={"rabbitmq": {"url": f"amqp://127.0.0.1:{queue.port}", "exchange": "", "keyColumn": "k"}}).run()
    assert [row["n"] for row in queue.take()] == [n for n in range(300) if n % 3]
    assert ["nowhere" in letter["message"] for letter in job.dead_letters()] == [True] * 100


def test_a_full_queue_is_waited_for(server, job):
    queue, taken = RabbitMq(server("rabbitmq"), max_length=40, overflow="reject-publish"), []
    job.add(numbered(0, 100))
    running = job.define(sink=queue.sink()).start()
    job.until(lambda: queue.count() == 40)
    until(lambda: taken.extend(queue.take()) or running.poll() is not None)
    assert sorted(row["n"] for row in taken + queue.take()) == list(range(100))


def test_ids_count_only_if_they_are_declared_unique(server, job):
    queue = RabbitMq(server("rabbitmq"))
    queue.publish([{"n": 1}] * 3, message_id="same")
    assert "at least once" in job.define(queue.source(uniqueIds=False)).run("plan")
    job.run()
    queue.publish([{"n": 2}, {"n": 3}, {"n": 2}], message_id="same")
    queue.publish([{"n": 4}], message_id=None)
    job.define(queue.source()).run()
    assert (job.numbers(), len(job.dead_letters()), queue.count()) == ([1, 1, 1, 2, 3], 1, 0)


def test_a_stream_or_a_deleted_queue_stops_the_source(server, job):
    job.define(RabbitMq(server("rabbitmq"), queue_type="stream").source()).fails("streams cannot be read")
    queue = RabbitMq(server("rabbitmq"))
    queue.publish(numbered(0, 1))
    running = job.define(queue.source(commitDelay="1ms"), mode="streaming").start("run", "--accept-state-loss")
    job.until(job.rows)
    with queue.channel() as channel:
        channel.queue_delete(queue.name)
    assert running.wait(60) != 0 and "no queue" in job.log()


def test_fifo_order_holds_with_throttling_and_expired_handles(job):
    queue = Sqs(mock := MockSqs(), fifo=True)
    queue.publish(numbered(0, 600))
    job.define(queue.source(lease="1s"), mode="streaming", checkpoint={"interval": "1s"}, parallelism=1).start()
    job.until(lambda: any(message["until"] > time.time() for message in list(mock.queues[queue.name].values())))
    mock.restart()
    mock.faults = 0.03
    job.until(lambda: not mock.queues[queue.name])
    assert sorted((row["n"] for row in job.rows()), key=lambda n: n % 20) == sorted(range(600), key=lambda n: n % 20)


def test_a_group_stays_in_order_when_batches_fail_in_part(job):
    queue = Sqs(mock := MockSqs(), fifo=True)
    job.add({"n": n, "k": n % 3} for n in range(300))
    mock.faults = 0.03
    job.define(sink=queue.sink(keyColumn="k")).run()
    mock.faults = 0
    assert sorted((row["n"] for row in queue.take()), key=lambda n: n % 3) == sorted(range(300), key=lambda n: n % 3)


def test_a_notification_of_sns_is_unwrapped(server, job):
    queue = Sqs(server("moto"), fifo=True)
    queue.publish([{"Type": "Notification", "TopicArn": "arn", "Message": json.dumps({"n": 1}), "MessageAttributes": {"a": {"Value": "b"}}}])
    job.define(queue.source(headerColumns={"a": "a"}, keyColumn="k")).run()
    assert job.rows() == [{"n": 1, "a": "b", "k": "0"}]
