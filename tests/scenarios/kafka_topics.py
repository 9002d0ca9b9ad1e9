"""Topics of a Kafka broker, as an independent client writes and reads them."""

import json
import uuid
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic
from rigs import Json


class Topic:
    def __init__(self, port: int, partitions: int = 1, name: str | None = None) -> None:
        """A topic with a given name may exist already."""
        self.name = name or f"t{uuid.uuid4().hex}"
        self.brokers = [f"127.0.0.1:{port}"]
        self.partitions = partitions
        self.producer = Producer({"bootstrap.servers": self.brokers[0]})
        admin = AdminClient({"bootstrap.servers": self.brokers[0]})
        if name is None or name not in admin.list_topics(timeout=60).topics:
            admin.create_topics([NewTopic(self.name, partitions, 1)])[self.name].result(60)

    def send(self, value: Any, **more: Any) -> None:
        """None is a tombstone."""
        self.send_all([value], **more)

    def send_all(self, values: list[Any], **more: Any) -> None:
        for value in values:
            self.producer.produce(self.name, value if value is None or isinstance(value, bytes) else json.dumps(value), **more)
        assert self.producer.flush(60) == 0

    def source(self, **more: Any) -> Json:
        return {"kafka": {"brokers": self.brokers, "topics": [self.name], **more}}

    def sink(self, **more: Any) -> Json:
        return {"kafka": {"brokers": self.brokers, "topic": self.name, **more}}

    def records(self) -> list[Message]:
        """All committed records."""
        consumer = Consumer({"bootstrap.servers": self.brokers[0], "group.id": "reader", "enable.auto.commit": False, "enable.partition.eof": True})
        consumer.assign([TopicPartition(self.name, number, -2) for number in range(self.partitions)])
        found, left = [], set(range(self.partitions))
        while left:
            record = consumer.poll(60)
            assert record is not None
            if (error := record.error()) is None:
                found.append(record)
            elif error.code() == KafkaError._PARTITION_EOF:
                left.discard(record.partition() or 0)
        consumer.close()
        return found
