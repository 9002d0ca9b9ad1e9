"""The examples as they are written, but for the addresses of their servers."""

import csv
import json
import re
import urllib.parse
import urllib.request

import pytest
from brokers import KINDS, Sqs
from confluent_kafka import Producer
from rigs import ROOT, forward, serve


def copy(job, example, replaced):
    text = (ROOT / "examples" / example).read_text()
    for pattern, new in replaced.items():
        text = re.sub(pattern, str(new), text)
    (job.folder / "p.yaml").write_text(text)
    (job.folder / "examples").symlink_to(ROOT / "examples")


@pytest.mark.parametrize("kind", ["clickhouse", "iceberg", "nats-limits", "rabbitmq-classic", "sqs-moto"])
def test_the_short_example(kind, server, job):
    name, system = kind.split("-")[0], KINDS[kind](server) if kind in KINDS else server(kind)
    copy(job, f"reference/{name}.yaml", {r"(?<=0\.1:)\d+": system.port, r"orders(?!\.)": system.name})
    job.run("run", "--pipeline", f"to-{name}")
    job.run("run", "--pipeline", f"from-{name}")
    expected = {int(row["id"]): row["customer"] or None for row in csv.DictReader((ROOT / "examples/reference/orders.csv").open())}
    assert {row["id"]: row.get("customer") for row in job.rows()} == expected


def test_kafka_to_clickhouse(server, ch, job):
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{server('kafka').port}"})
    for user, path in enumerate(["/a", "/health", "/b"]):
        producer.produce("page-views", json.dumps({"at": "2026-01-01T00:00:00Z", "user_id": user, "path": path}))
    assert producer.flush(120) == 0
    copy(job, "kafka-to-clickhouse/pipeline.yaml", {":9092": f":{server('kafka').port}", ":8123": f":{ch.port}"})
    job.start()
    job.until(lambda: ch.count("analytics.page_views") == 2)
    job.stop()
    assert ch("SELECT user_id, path FROM analytics.page_views ORDER BY 1") == [[0, "/a"], [2, "/b"]]


def test_notifications_bring_files_to_postgres_without_listings(server, pg, job, monkeypatch):
    queue, requests = Sqs(server("moto")), []

    def put(path, text=""):
        headers = {"Content-Type": "text/plain", "Authorization": "AWS4-HMAC-SHA256 Credential=testing/20260101/us-east-1/s3/aws4_request"}
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{queue.port}/uploads{path}", text.encode(), headers, method="PUT"))

    def upload(name, number):
        put(urllib.parse.quote(f"/orders/{name}"), f"id,customer,amount\n{number},a,1.50\n")

    def has(*numbers):
        return pg.execute("SELECT to_regclass('orders')").fetchone()[0] and sorted(row[0] for row in pg.execute("TABLE orders")) == list(numbers)

    put("")
    upload("m.csv", 1)
    rule = f"<Queue>arn:aws:sqs:us-east-1:123456789012:{queue.name}</Queue><Event>s3:ObjectCreated:*</Event>"
    put("?notification", f"<NotificationConfiguration><QueueConfiguration>{rule}</QueueConfiguration></NotificationConfiguration>")
    port = serve(lambda request, body: requests.append(request.path) or forward(queue.port, request, body))
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{port}")
    copy(job, "sqs-to-postgres/pipeline.yaml", {r"http://[^']*": queue.url(), r"postgres://[^']*": pg.url})
    job.start()
    job.until(lambda: has(1))
    requests.clear()
    upload("a b+ä%41.csv", 2)
    upload("notes.txt", 9)
    queue.publish([{"detail": {"bucket": {"name": "uploads"}, "object": {"key": f"orders/{name}.csv"}}} for name in ("m", "never")])
    job.until(lambda: has(1, 2) and queue.count() == 0)
    assert requests and not any("list-type" in path for path in requests)
    job.kill()
    upload("b.csv", 3)
    queue.take()
    job.start()
    job.until(lambda: has(1, 2, 3))
