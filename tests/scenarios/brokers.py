"""A new queue of each kind, with a client that shares no code with Conveyor.

As a program, it prints the settings of a queue for the SDK's conformance suite, and cuts its connections at each line of input.
"""

import asyncio
import contextlib
import json
import sys
import urllib.request
import uuid
from collections.abc import Iterator
from typing import Any

import nats
import pika
from rigs import Json, Proxy, Server
from sqs_mock import MockSqs


def encoded(row: Json | bytes) -> bytes:
    return row if isinstance(row, bytes) else json.dumps(row).encode()


class Queue:
    connector = ""

    def __init__(self, server: Any) -> None:
        self.server, self.port, self.name = server, server.port, f"q{uuid.uuid4().hex}"

    def proxied(self) -> Proxy:
        proxy = Proxy(self.server.port)
        self.port = proxy.port
        return proxy

    def settings(self) -> tuple[Json, Json]:
        raise NotImplementedError

    def source(self, schema: Json | None = None, **more: Any) -> Json:
        return {self.connector: self.settings()[0] | more, "schema": schema or {"n": "int64"}}

    def sink(self, **more: Any) -> Json:
        return {self.connector: self.settings()[1] | more}


class Nats(Queue):
    connector = "nats"

    def __init__(self, server: Server, retention: str = "limits", **config: Any) -> None:
        super().__init__(server)
        self.config = {"name": self.name, "subjects": [self.name, f"{self.name}.>"], "retention": retention, **config}
        self.api("STREAM.CREATE", self.config)

    def settings(self) -> tuple[Json, Json]:
        url, durable = f"nats://127.0.0.1:{self.port}", {} if self.config["retention"] == "limits" else {"consumer": "c", "lease": "2s"}
        return {"url": url, "stream": self.name, **durable}, {"url": url, "subject": self.name}

    def call(self, work: Any) -> Any:
        async def connected() -> Any:
            async with await nats.connect(f"127.0.0.1:{self.server.port}", connect_timeout=60) as client:
                return await work(client)

        return asyncio.run(connected())

    def api(self, verb: str, body: Json | bytes = b"", suffix: str = "") -> Any:
        answer = json.loads(self.call(lambda client: client.request(f"$JS.API.{verb}.{self.name}{suffix}", encoded(body), 60)).data)
        assert "error" not in answer, answer
        return answer

    def publish(self, rows: list[Any], suffix: str = "") -> None:
        async def work(client: Any) -> None:
            for left, row in enumerate(rows, 1 - len(rows)):
                await (client.publish(self.name + suffix, encoded(row)) if left % 50 else client.request(self.name + suffix, encoded(row), 60))

        self.call(work)

    def count(self) -> int:
        return int(self.api("STREAM.INFO")["state"]["messages"])

    def take(self) -> list[Json]:
        async def work(client: Any) -> list[Json]:
            consumer, rows = await client.jetstream().pull_subscribe(None, "oracle", self.name, nats.js.api.ConsumerConfig(max_ack_pending=-1, ack_wait=3600)), list[Json]()
            while len(rows) < count:
                rows += [json.loads(message.data) for message in await consumer.fetch(min(1000, count - len(rows)), 60)]
            return rows

        count = self.count()
        return list(self.call(work))


class RabbitMq(Queue):
    connector = "rabbitmq"

    def __init__(self, server: Server, **arguments: Any) -> None:
        super().__init__(server)
        with self.channel() as channel:
            channel.queue_declare(self.name, durable=True, arguments={f"x-{name.replace('_', '-')}": value for name, value in arguments.items()})

    def settings(self) -> tuple[Json, Json]:
        both = {"url": f"amqp://127.0.0.1:{self.port}", "queue": self.name}
        return {**both, "uniqueIds": True}, both

    @contextlib.contextmanager
    def channel(self) -> Iterator[Any]:
        with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", self.server.port)) as connection:
            yield connection.channel()

    def publish(self, rows: list[Any], **properties: Any) -> None:
        with self.channel() as channel:
            channel.tx_select()
            for left, row in enumerate(rows, 1 - len(rows)):
                channel.basic_publish("", self.name, encoded(row), pika.BasicProperties(**{"delivery_mode": 2, "message_id": uuid.uuid4().hex, **properties}))
                if left % 2000 == 0:
                    channel.tx_commit()

    def count(self) -> int:
        with self.channel() as channel:
            return int(channel.queue_declare(self.name, passive=True).method.message_count)

    def take(self) -> list[Json]:
        rows, count = [], self.count()
        with self.channel() as channel:
            for left, (method, _, body) in zip(range(1 - count, 1), channel.consume(self.name)):
                rows.append(json.loads(body))
                if left % 500 == 0:
                    channel.basic_ack(method.delivery_tag, multiple=True)
        return rows


class Sqs(Queue):
    connector = "sqs"

    def __init__(self, server: Any, fifo: bool = False) -> None:
        super().__init__(server)
        self.name, self.fifo = self.name + ".fifo" * fifo, fifo
        self.call("CreateQueue", QueueName=self.name, Attributes={"FifoQueue": "true"} if fifo else {})

    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/123456789012/{self.name}"

    def settings(self) -> tuple[Json, Json]:
        return {"url": self.url(), "lease": "2s"}, {"url": self.url()}

    def call(self, action: str, **body: Any) -> Any:
        login = "AWS4-HMAC-SHA256 Credential=testing/20260101/us-east-1/sqs/aws4_request"
        headers = {"X-Amz-Target": f"AmazonSQS.{action}", "Content-Type": "application/x-amz-json-1.0", "Authorization": login}
        request = urllib.request.Request(f"http://127.0.0.1:{self.server.port}/", encoded({"QueueUrl": self.url(), **body}), headers)
        with urllib.request.urlopen(request) as answer:
            return json.load(answer)

    def publish(self, rows: list[Any]) -> None:
        group = lambda at: {"MessageGroupId": str(at % 20), "MessageDeduplicationId": uuid.uuid4().hex} if self.fifo else {}
        entries = [{"Id": str(at), "MessageBody": encoded(row).decode(), **group(at)} for at, row in enumerate(rows)]
        for at in range(0, len(rows), 10):
            self.call("SendMessageBatch", Entries=entries[at : at + 10])

    def count(self) -> int:
        found = self.call("GetQueueAttributes", AttributeNames=["All"])["Attributes"]
        return int(found["ApproximateNumberOfMessages"]) + int(found["ApproximateNumberOfMessagesNotVisible"])

    def take(self) -> list[Json]:
        rows = []
        while messages := self.call("ReceiveMessage", MaxNumberOfMessages=10, VisibilityTimeout=60).get("Messages"):
            rows += [json.loads(message["Body"]) for message in messages]
            self.call("DeleteMessageBatch", Entries=[{"Id": str(at), "ReceiptHandle": one["ReceiptHandle"]} for at, one in enumerate(messages)])
        return rows


# Each gets a function that returns a server by its name.
KINDS: Json = {
    "nats-limits": lambda server: Nats(server("nats")),
    "nats-workqueue": lambda server: Nats(server("nats"), "workqueue"),
    "rabbitmq-classic": lambda server: RabbitMq(server("rabbitmq")),
    "rabbitmq-quorum": lambda server: RabbitMq(server("rabbitmq"), queue_type="quorum", delivery_limit=-1),
    "sqs-moto": lambda server: Sqs(server("moto")),
    "sqs-fifo": lambda _: Sqs(MockSqs(), fifo=True),
}

if __name__ == "__main__":
    with contextlib.ExitStack() as stack:
        queue = KINDS[sys.argv[1]](lambda name: stack.enter_context(contextlib.closing(Server(name))))
        between = queue.proxied()
        print(json.dumps([queue.connector, *queue.settings()]), flush=True)
        for _ in sys.stdin:
            between.cut()
