"""Streams over Kafka: relative starts, JSON in record values, stalled connections and independent sinks."""

import contextlib
import json
import re
import subprocess
import time
import uuid

import pytest
from confluent_kafka import Producer
from rigs import PROGRAM, ROOT, Proxy, Server, reserved_port, serve


class Topic:
    def __init__(self, port):
        self.name = f"t{uuid.uuid4().hex}"
        self.brokers = [f"127.0.0.1:{port}"]
        self.producer = Producer({"bootstrap.servers": self.brokers[0]})

    def send(self, value, **more):
        self.producer.produce(self.name, value if isinstance(value, bytes) else json.dumps(value), **more)
        assert self.producer.flush(60) == 0

    def source(self, **more):
        return {"kafka": {"brokers": self.brokers, "topics": [self.name], **more}}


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
    job.define(topic.source(start="-1h"), edition=2).run()
    assert job.numbers() == [1]
    topic.send({"n": 2}, timestamp=int((time.time() - 7200) * 1000))
    job.run()
    assert job.numbers() == [1, 2]
    job.define(topic.source(start="-soon"), edition=2).fails("an age such as `-1h`")


def test_json_functions_read_the_bytes_of_a_record(topic, job):
    for value in {"user": {"id": 7}}, b'{"user": "\xff"}', b"plain":
        topic.send(value)
    job.define(topic.source(format="raw"), steps=[{"sql": "SELECT CAST(value -> 'user' ->> 'id' AS BIGINT) AS n FROM input"}], edition=2).run()
    assert (job.numbers(), len(job.dead_letters())) == ([7], 2)
    job.name = "valid"
    job.define(topic.source(format="raw"), {"stdout": {"format": "ndjson"}}, steps=[{"sql": "SELECT json_valid(value) AS ok FROM input"}], edition=2)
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
    job.define(source, steps=steps, mode="streaming", edition=2, checkpoint={"interval": "200ms"}).start()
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
    job.define(steps=[{"sql": query}], edition=2).fails(advice, "plan")
    assert advice in subprocess.run([PROGRAM, "sql", query], cwd=job.folder, capture_output=True, text=True, check=False).stderr
