"""A scripted SQS, for what moto lacks: the order of FIFO groups, throttling, and batches that fail in part."""

import json
import random
import threading
import time
import uuid
from collections import defaultdict
from http.server import BaseHTTPRequestHandler
from pathlib import Path

from rigs import SEED, Answer, Json, serve


class MockSqs:
    def __init__(self, certs: Path | None = None) -> None:
        self.queues: dict[str, dict[str, Json]] = defaultdict(dict)
        self.sent_ids: set[tuple[str, str]] = set()
        self.lock, self.dice = threading.Lock(), random.Random(SEED)
        # The share of requests that are throttled, of answers that are lost, and of entries that fail.
        self.faults, self.down_until = 0.0, 0.0
        self.port = serve(self.answer, certs)

    def restart(self) -> None:
        self.down_until = time.time() + 2
        time.sleep(2)

    def fails(self) -> bool:
        return self.dice.random() < self.faults

    def answer(self, request: BaseHTTPRequestHandler, body: bytes) -> Answer:
        if time.time() < self.down_until or len(body) < int(request.headers["content-length"]):
            return None
        action = request.headers["x-amz-target"].split(".")[1]
        with self.lock:
            if self.fails():
                return 400, {}, b'{"__type": "com.amazonaws.sqs#RequestThrottled"}'
            result = self.act(action, json.loads(body))
        time.sleep(0.05 if action == "ReceiveMessage" and not result else 0)
        return None if self.fails() else (200, {}, json.dumps(result).encode())

    def act(self, action: str, asked: Json) -> Json:
        name = asked.get("QueueUrl", "").rsplit("/")[-1]
        queue, now = self.queues[name], time.time()
        if action == "GetQueueAttributes":
            hidden = sum(message["until"] > now for message in queue.values())
            return {"Attributes": {"ApproximateNumberOfMessages": str(len(queue) - hidden), "ApproximateNumberOfMessagesNotVisible": str(hidden)}}
        if action == "ReceiveMessage":
            locked = {message["group"] for message in queue.values() if message["until"] > now} - {None}
            free = [message for message in queue.values() if message["until"] <= now and message["group"] not in locked]
            for message in (free := free[: asked["MaxNumberOfMessages"]]):
                message |= {"until": now + asked["VisibilityTimeout"], "ReceiptHandle": f"{message['MessageId']}/{uuid.uuid4()}"}
            return {"Messages": [dict(message) for message in free]} if free else {}
        result: Json = {"Successful": [], "Failed": []}
        for entry in asked.get("Entries", []):
            code = "InternalError" if self.fails() else self.apply(name, entry)
            result["Failed" if code else "Successful"].append({"Id": entry["Id"], "Code": code, "SenderFault": code != "InternalError"})
        return result

    def apply(self, name: str, entry: Json) -> str | None:
        queue, new = self.queues[name], str(uuid.uuid4())
        if "MessageBody" in entry:
            if (sent := (name, entry.get("MessageDeduplicationId", new))) not in self.sent_ids:
                self.sent_ids.add(sent)
                queue[new] = {"MessageId": new, "Body": entry["MessageBody"], "group": entry.get("MessageGroupId"), "until": 0}
                queue[new]["Attributes"] = {"SentTimestamp": str(time.time_ns() // 1_000_000)}
            return None
        message = queue.get(entry["ReceiptHandle"].split("/")[0])
        if not message or message["ReceiptHandle"] != entry["ReceiptHandle"] or message["until"] < time.time():
            return "ReceiptHandleIsInvalid"
        if "VisibilityTimeout" in entry:
            message["until"] = time.time() + entry["VisibilityTimeout"]
        else:
            del queue[message["MessageId"]]
        return None
