"""An independent Kafka client for tests. Each line of input is `[function, arguments...]`, each line of output its result.

Bytes travel as text with one character for each (Latin-1).
"""

import base64
import contextlib
import functools
import hashlib
import hmac
import http.server
import io
import json
import pathlib
import socket
import socketserver
import ssl
import struct
import sys
import tempfile
import threading
import time
import traceback
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from typing import Any

import fastavro
from confluent_kafka import OFFSET_BEGINNING, Consumer, IsolationLevel, KafkaError, KafkaException, Message, Producer, TopicPartition, admin

Json = dict[str, Any]

BASE = {"bootstrap.servers": sys.argv[1], "log_level": 0, "reconnect.backoff.max.ms": 300, "retry.backoff.ms": 20}
READER = {**BASE, "group.id": "peer", "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True,
          "fetch.wait.max.ms": 10, "fetch.queue.backoff.ms": 10, "fetch.error.backoff.ms": 20}
BOOTSTRAP = sys.argv[1].split(",")
SECONDS = 200
ADMIN = admin.AdminClient(BASE)
OPEN: dict[str | None, Producer] = {}


def raw(text: str | None) -> bytes | None:
    return None if text is None else text.encode("latin-1")


def shown(data: bytes | None) -> str | None:
    return None if data is None else data.decode("latin-1")


def done[T](futures: Mapping[Any, Future[T]]) -> list[T]:
    return [future.result(SECONDS) for future in futures.values()]


def until[T](holds: Callable[[], T]) -> T:
    began, failure = time.monotonic(), None
    while (waited := time.monotonic() - began) < SECONDS:
        try:
            if found := holds():
                return found
        except KafkaException as error:
            failure = error
        time.sleep(min(0.03 + waited / 4, 1))
    raise TimeoutError(failure)


def partitions(topic: str) -> dict[int, admin.PartitionMetadata]:
    return until(lambda: ADMIN.list_topics(topic, timeout=10).topics[topic]).partitions


def await_metadata(address: str, topic: str, holds: Callable[[dict[int, admin.PartitionMetadata]], bool]) -> admin.AdminClient:
    """Until this holds for the topic's partitions as one broker knows them. Returns the client that asked it."""

    def ask() -> list[admin.AdminClient]:
        # A client keeps asking one broker, which it picks at random, and that may be one whose metadata is stale.
        client = admin.AdminClient({**BASE, "bootstrap.servers": address})
        answer = client.list_topics(topic, timeout=10)
        return [client] if answer.orig_broker_name.split("/")[0] == address and holds(answer.topics[topic].partitions) else []

    return until(ask)[0]


def await_known(topic: str) -> None:
    """Until each of several bootstrap brokers knows a new topic, since the next client may ask any of them."""
    if len(BOOTSTRAP) > 1:
        for address in BOOTSTRAP:
            await_metadata(address, topic, bool)


def await_brokers(count: int) -> None:
    until(lambda: len(ADMIN.list_topics(timeout=10).brokers) >= count)


def await_partitions(topic: str, count: int) -> None:
    until(lambda: len(partitions(topic)) == count)
    ends = {TopicPartition(topic, number): admin.OffsetSpec.latest() for number in range(count)}
    until(lambda: not ends or done(ADMIN.list_offsets(ends)))


def await_stable(topic: str, partition: int) -> None:
    """Until no transaction is open in the partition."""
    end = {TopicPartition(topic, partition): admin.OffsetSpec.latest()}
    until(lambda: len({done(ADMIN.list_offsets(end, isolation_level=level))[0].offset for level in IsolationLevel}) == 1)


def create(topic: str, count: int, config: Json | None = None) -> None:
    done(ADMIN.create_topics([admin.NewTopic(topic, count, config=config or {})]))
    await_known(topic)
    await_partitions(topic, count)


def place(topic: str, brokers: list[int], config: Json | None = None) -> None:
    """Creates a topic with one partition on these brokers, of which the first leads."""
    done(ADMIN.create_topics([admin.NewTopic(topic, 1, replica_assignment=[brokers], config=config or {})]))
    await_known(topic)

    def has_leader() -> bool:
        # A new client each time: one that has asked a broker that lags can keep its answer for minutes.
        client = admin.AdminClient(BASE)
        return bool(done(client.list_offsets({TopicPartition(topic, 0): admin.OffsetSpec.latest()}, request_timeout=10)))

    until(has_leader)


def replicas(topic: str) -> int:
    return len(until(lambda: partitions(topic))[0].replicas)


def await_leader(topic: str, broker: int) -> None:
    """Until the first bootstrap broker names this leader. From then on only the brokers that it lists are used."""
    global ADMIN
    ADMIN = await_metadata(BOOTSTRAP[0], topic, lambda found: bool(found) and found[0].leader == broker)


def setting(topic: str, name: str) -> str:
    return str(until(lambda: done(ADMIN.describe_configs([admin.ConfigResource("topic", topic)])))[0][name].value)


def delete(topic: str) -> None:
    done(ADMIN.delete_topics([topic]))
    await_partitions(topic, 0)


def grow(topic: str, count: int) -> None:
    done(ADMIN.create_partitions([admin.NewPartitions(topic, count)]))
    await_partitions(topic, count)


def trim(topic: str, offset: int) -> None:
    done(ADMIN.delete_records([TopicPartition(topic, 0, offset)]))


def configure(topic: str, name: str, value: str) -> None:
    entry = admin.ConfigEntry(name, value, incremental_operation=admin.AlterConfigOpType.SET)
    done(ADMIN.incremental_alter_configs([admin.ConfigResource("topic", topic, incremental_configs=[entry])]))
    until(lambda: done(ADMIN.describe_configs([admin.ConfigResource("topic", topic)]))[0][name].value == value)


def cordon(cordoned: bool) -> None:
    """Stops or resumes the placement of new partitions on broker 1. Kafka then answers as it does for a fenced broker."""

    def is_refused() -> bool:
        return ADMIN.create_topics([admin.NewTopic("probe", 1)], validate_only=True)["probe"].exception(SECONDS) is not None

    entry = admin.ConfigEntry("cordoned.log.dirs", "*" if cordoned else "", incremental_operation=admin.AlterConfigOpType.SET)
    done(ADMIN.incremental_alter_configs([admin.ConfigResource("broker", "1", incremental_configs=[entry])]))
    until(lambda: is_refused() == cordoned)


def set_password(user: str, password: str, bits: int) -> None:
    info = admin.ScramCredentialInfo(admin.ScramMechanism[f"SCRAM_SHA_{bits}"], 4096)
    done(ADMIN.alter_user_scram_credentials([admin.UserScramCredentialUpsertion(user, info, password.encode())]))


def allow(user: str, kind: str, prefix: str, operations: list[str], pattern: str = "PREFIXED") -> None:
    done(ADMIN.create_acls([admin.AclBinding(kind, prefix, pattern, f"User:{user}", "*", one, "ALLOW") for one in operations]))


def produce(topic: str, records: Iterable[Json], config: Json | None = None) -> None:
    """With a `transactional.id` the transaction stays open until `end`."""
    name = (config or {}).get("transactional.id")
    producer = OPEN.get(name)
    if producer is None:
        usual = {"max.in.flight": 1, "queue.buffering.max.messages": 0, "enable.idempotence": True, "transaction.timeout.ms": 600_000}
        producer = Producer({**BASE, **usual, "partitioner": "murmur2_random", **(config or {})})
        producer.list_topics(topic, timeout=SECONDS)
        if name:
            OPEN[name] = producer
            producer.init_transactions(SECONDS)
    if name:
        producer.begin_transaction()
    errors: list[KafkaError] = []
    for record in records:
        record = {**record, "key": raw(record.get("key")), "value": raw(record.get("value"))}
        if isinstance(record.get("headers"), list):
            record["headers"] = [(name, raw(value)) for name, value in record["headers"]]
        producer.produce(topic, **record, on_delivery=lambda error, _: error and errors.append(error))  # type: ignore[func-returns-value]
    assert producer.flush(SECONDS) == 0 and not errors, errors[:3]


def end(name: str, commit: bool) -> None:
    (OPEN[name].commit_transaction if commit else OPEN[name].abort_transaction)(SECONDS)


def feed(topic: str, first: int, behind: int, config: Json | None = None, keys: int = 97, padding: int = 0) -> None:
    rows = ({"n": n, "k": f"key-{n % keys}", **({"pad": "x" * padding} if padding else {})} for n in range(first, behind))
    produce(topic, ({"key": row["k"], "value": json.dumps(row)} for row in rows), config)


def messages(topic: str) -> Iterator[Message]:
    """All that is committed, each partition in its order."""
    unread = set(partitions(topic))
    consumer = Consumer(READER)
    consumer.list_topics(topic, timeout=SECONDS)
    consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in unread])
    while unread:
        message = consumer.poll(SECONDS)
        if message.error() is None:
            yield message
        elif message.error().code() == KafkaError._PARTITION_EOF:
            unread.discard(message.partition())
        else:
            raise KafkaException(message.error())
    consumer.close()


def consume(topic: str) -> list[Json]:
    return [{"partition": m.partition(), "key": shown(m.key()), "value": shown(m.value()),
             "headers": {name: shown(value) for name, value in m.headers() or []}} for m in messages(topic)]


def numbers(topic: str) -> list[int]:
    return [json.loads(message.value())["n"] for message in messages(topic)]


def group_offsets(group: str, topic: str) -> int:
    consumer = Consumer({**READER, "group.id": group})
    found = until(lambda: consumer.committed([TopicPartition(topic, number) for number in partitions(topic)], SECONDS))
    consumer.close()
    return sum(max(one.offset, 0) for one in found)


def set_group_offset(group: str, topic: str, offset: int) -> None:
    consumer = Consumer({**READER, "group.id": group})
    until(lambda: consumer.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False))
    consumer.close()


def rest(url: str, body: Any = None, method: str | None = None) -> Any:
    request = urllib.request.Request(url, body and json.dumps(body).encode(), {"content-type": "application/json"}, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=SECONDS) as answer:
        return json.load(answer)


def framed(schema_id: int, data: bytes) -> Json:
    return {"value": shown(b"\0" + schema_id.to_bytes(4, "big") + data)}


def avro(schema_id: int, schema: Any, row: object) -> Json:
    out = io.BytesIO()
    fastavro.schemaless_writer(out, schema, row)
    return framed(schema_id, out.getvalue())


@functools.cache
def compiled(text: str, message: str) -> Any:
    """The class of a message as protoc reads its schema. Each schema has its own pool, because versions share names."""
    from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
    from grpc_tools import protoc

    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "schema.proto").write_text(text)
        known, out = pathlib.Path(protoc.__file__).with_name("_proto"), pathlib.Path(folder, "files")
        assert protoc.main(["protoc", f"-I{folder}", f"-I{known}", "--include_imports", f"-o{out}", "schema.proto"]) == 0
        pool = descriptor_pool.DescriptorPool()
        for file in descriptor_pb2.FileDescriptorSet.FromString(out.read_bytes()).file:
            pool.Add(file)
    return message_factory.GetMessageClass(pool.FindFileByName("schema.proto").message_types_by_name[message])


def protobuf(schema_id: int, text: str, path: list[int], message: str, row: Json) -> Json:
    from google.protobuf import json_format

    return framed(schema_id, bytes(path) + json_format.ParseDict(row, compiled(text, message)()).SerializeToString())


def decoded(registry: str, topic: str) -> list[object]:
    """Avro or Protobuf values, each by the schema that it names."""
    from google.protobuf import json_format

    rows = []
    for value in filter(None, (message.value() for message in messages(topic))):
        assert value[0] == 0
        text = rest(f"{registry}/schemas/ids/{int.from_bytes(value[1:5], 'big')}")["schema"]
        if text.startswith("{"):
            rows.append(fastavro.schemaless_reader(io.BytesIO(value[5:]), json.loads(text)))
        else:
            assert value[5] == 0
            rows.append(json_format.MessageToDict(compiled(text, "Row").FromString(value[6:])))
    return rows


def whole(topic: str) -> list[str]:
    return sorted(repr((m.partition(), m.timestamp(), m.key(), m.value(), m.headers())) for m in messages(topic))


# Stand-ins for the logins of hosted services.

SECRET = "right-horse-battery"
TOKENS: dict[str, float] = {}
THROTTLED = [b"[1]: Too many connects"] * 2


class Tokens(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        valid = self.rfile.read(int(self.headers["content-length"])) == b"grant_type=client_credentials"
        valid &= base64.b64decode(self.headers["authorization"].removeprefix("Basic ")).decode() == f"conveyor:{SECRET}"
        expires = time.time() + 6
        parts = [{"alg": "none"}, {"sub": "ada", "exp": expires}]
        token = "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)
        TOKENS[token] = expires
        self.send_response_only(200 if valid else 401)
        self.end_headers()
        self.wfile.write(json.dumps({"access_token": token, "expires_in": 6} if valid else {"error": "invalid_client"}).encode())


def await_expired_tokens() -> None:
    last = max(TOKENS.values())
    until(lambda: time.time() > last)


def accepts(login: str) -> bool:
    """A token with Confluent's extensions, or MSK's payload with a signature of version 4."""
    if login.startswith("n,"):
        said = dict(part.split("=", 1) for part in login.split("\1")[1:-2])
        return said.pop("auth").removeprefix("Bearer ") in TOKENS and said == {"logicalCluster": "lkc-1", "identityPoolId": "pool-1"}
    said = json.loads(login)
    scope = f"{said['x-amz-date'][:8]}/eu-west-1/kafka-cluster/aws4_request"
    query = {"Action": "kafka-cluster:Connect", "X-Amz-Algorithm": "AWS4-HMAC-SHA256", "X-Amz-Credential": f"AKID/{scope}",
             "X-Amz-Date": said["x-amz-date"], "X-Amz-Expires": said["x-amz-expires"], "X-Amz-Security-Token": "a/horse+=",
             "X-Amz-SignedHeaders": "host"}
    request = f"GET\n/\n{urllib.parse.urlencode(query)}\nhost:127.0.0.1\n\nhost\n{hashlib.sha256().hexdigest()}"
    key = f"AWS4{SECRET}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{said['x-amz-date']}\n{scope}\n{hashlib.sha256(request.encode()).hexdigest()}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    wanted = {**query, "version": "2020_10_22", "host": "127.0.0.1", "x-amz-signature": key.hex()}
    return all(said.get(name.lower()) == value for name, value in wanted.items())


def relay(client: socket.socket, broker: socket.socket) -> None:
    """Answers SASL requests itself, and passes on the others after a login, with its own port in the answers."""
    handshake, versions, authenticate, allowed = 17, 18, 36, False
    theirs, ours = (b"127.0.0.1" + struct.pack(">i", address[1]) for address in (broker.getpeername(), client.getsockname()))
    requests, answers = client.makefile("rb"), broker.makefile("rb")
    while request := requests.read(int.from_bytes(requests.read(4), "big")):
        kind, _, number, name_length = struct.unpack_from(">hhih", request)
        body = request[10 + name_length:]
        if kind == handshake:
            answer = struct.pack(">ihi", number, 0, 1) + body
        elif kind == authenticate:
            allowed = accepts(body[4:].decode())
            reply = b'{"version":"2020_10_22","request-id":"1"}' if body[4:5] == b"{" else b""
            answer = struct.pack(f">ihhi{len(reply)}sq", number, 0 if allowed else 58, -1, len(reply), reply, 3000)
            if allowed and reply and THROTTLED:
                allowed, why = False, THROTTLED.pop()
                answer = struct.pack(f">ihh{len(why)}siq", number, 58, len(why), why, 0, 0)
        elif allowed or kind == versions:
            broker.sendall(struct.pack(">i", len(request)) + request)
            answer = answers.read(int.from_bytes(answers.read(4), "big")).replace(theirs, ours)
        else:
            return
        client.sendall(struct.pack(">i", len(answer)) + answer)


def hosted(key: str) -> list[int]:
    """The ports of a TLS front for the broker, and of a token endpoint."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(key)

    class Front(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", int(BOOTSTRAP[0].split(":")[1]))) as broker:
                relay(tls.wrap_socket(self.request, server_side=True), broker)

    servers = [http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) for handler in (Front, Tokens)]
    for server in servers:
        threading.Thread(target=server.serve_forever, daemon=True).start()
    return [server.server_port for server in servers]


for line in sys.stdin:
    function, *arguments = json.loads(line)
    try:
        print(json.dumps({"result": globals()[function](*arguments)}, default=str), flush=True)
    except Exception:
        print(json.dumps({"error": traceback.format_exc()}), flush=True)
