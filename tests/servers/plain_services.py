"""Services of the plain gRPC contract, written with stock grpcio alone.

    plain_services.py serve FOLDER   serves each on a free port, prints the addresses as JSON, and ends with its input
    plain_services.py push ADDRESS   registers a source with a sidecar, pushes two batches, and prints the responses

The sink appends to FOLDER/written.ndjson, and the source writes FOLDER/acknowledged.
"""

import json
import os
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

sys.path.append(str(Path(__file__).resolve().parents[2] / "proto" / "proto"))
common = grpc.protos("conveyor_etl/common.proto")
source, source_grpc = grpc.protos_and_services("conveyor_etl/source.proto")
transform, transform_grpc = grpc.protos_and_services("conveyor_etl/transform.proto")
lookup, lookup_grpc = grpc.protos_and_services("conveyor_etl/lookup.proto")
sink, sink_grpc = grpc.protos_and_services("conveyor_etl/sink.proto")
registry, registry_grpc = grpc.protos_and_services("conveyor_etl/registry.proto")

USERS = 100


def user(number: int, source_id: str = "") -> Any:
    """Every fourth user is inactive. User 5 has an invalid `age`."""
    fields = {"id": number, "active": number % 4 != 0, "age": "old" if number == 5 else 20 + number}
    return common.Record(
        id=common.RecordId(source_id=source_id, sequence_number=number),
        record_type="user",
        key=bytes([0xFF, number]),
        payload=json.dumps(fields, indent=1).encode(),
        metadata={"region": "eu" if number < 30 else "us"},
        event_time={"seconds": 1_700_000_000 + number},
    )


class Users(source_grpc.SourceServiceServicer):  # type: ignore[name-defined]
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.has_raised = False

    def Describe(self, request: Any, context: Any) -> Any:
        return source.SourceDescription(name="kafka-users")

    def Pull(self, request: Any, context: Any) -> Any:
        if request.config.get("flaky") and not self.has_raised:
            self.has_raised = True
            raise ValueError("the first pull fails")
        start = int(request.position or 0)
        end = min(start + min(request.max_records, 16), USERS)
        return source.PullResponse(records=map(user, range(start, end)), position=str(end), done=end == USERS)

    def Ack(self, request: Any, context: Any) -> Any:
        (self.folder / "acknowledged").write_text(request.position)
        return common.Empty()


class FilterActive(transform_grpc.TransformServiceServicer):  # type: ignore[name-defined]
    """Fails user 1, raises for user 2, and answers in reverse order."""

    def GetCapabilities(self, request: Any, context: Any) -> Any:
        return transform.Capabilities(max_batch_size=5, max_concurrent_batches=2)

    def ProcessBatch(self, request: Any, context: Any) -> Any:
        assert len(request.input_batch.records) <= 5
        response = transform.ProcessBatchResponse()
        for record in reversed(request.input_batch.records):
            fields, result = json.loads(record.payload), response.results.add(original_id=record.id)
            if fields["id"] == 2:
                raise ValueError("user 2 is malformed")
            if fields["id"] == 1:
                result.status, result.error_message = transform.TRANSFORM_STATUS_ERROR, "user 1 is unknown"
            elif fields["active"]:
                result.status = transform.TRANSFORM_STATUS_SUCCESS
                result.output_records.append(record)
            else:
                result.status = transform.TRANSFORM_STATUS_FILTERED
        return response


class Copies(transform_grpc.TransformServiceServicer):  # type: ignore[name-defined]
    """Splits each record into `config.copies` records."""

    def ProcessBatch(self, request: Any, context: Any) -> Any:
        copies, status = int(request.transform_config["copies"]), transform.TRANSFORM_STATUS_SPLIT
        results = [{"status": status, "output_records": [record] * copies} for record in request.input_batch.records]
        return transform.ProcessBatchResponse(results=results)


class Geo(lookup_grpc.LookupServiceServicer):  # type: ignore[name-defined]
    """Knows all users but number 3, and fails user 8 if `config` has `picky`."""

    def BatchLookup(self, request: Any, context: Any) -> Any:
        response = lookup.BatchLookupResponse()
        for record in request.records:
            number = json.loads(record.payload)["id"]
            result = response.results.add(original_id=record.id, status=lookup.LOOKUP_STATUS_NOT_FOUND)
            if number == 8 and "picky" in str(context.invocation_metadata()):
                result.status, result.error_message = lookup.LOOKUP_STATUS_ERROR, "user 8 is secret"
            elif number != 3:
                result.status = lookup.LOOKUP_STATUS_FOUND
                result.lookup_data["city"] = f"city {number}".encode()
        return response


class Analytics(sink_grpc.SinkServiceServicer):  # type: ignore[name-defined]
    """Rejects user 6, asks for user 7 again `config.busy` times (once by default), and writes only when it is flushed."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.buffer: list[str] = []
        self.asked = 0

    def WriteBatch(self, request: Any, context: Any) -> Any:
        response = sink.WriteBatchResponse(status=sink.WRITE_STATUS_PENDING)
        config = json.loads(dict(context.invocation_metadata()).get("conveyor-config-bin", b"{}"))
        for record in request.batch.records:
            fields = json.loads(record.payload)
            if fields["id"] == 6:
                response.results.add(record_id=record.id, error="user 6 is too large")
            elif fields["id"] == 7 and self.asked < int(config.get("busy", 1)):
                self.asked += 1
                response.results.add(record_id=record.id, error=f"busy {self.asked} times", retryable=True)
            else:
                fields |= {"type": record.record_type, "key": record.key.hex(), "time": record.event_time.seconds}
                fields |= {"identity": record.id.idempotency_key.decode(), **record.metadata, **config}
                self.buffer.append(json.dumps(fields) + "\n")
        return response

    def Flush(self, request: Any, context: Any) -> Any:
        lines, self.buffer = self.buffer, []
        with (self.folder / "written.ndjson").open("a") as file:
            file.writelines(lines)
        return sink.FlushResponse(success=True, flushed_records=len(lines))


def serve(folder: Path) -> None:
    services: dict[str, tuple[Callable[[Any, Any], None], Any]] = {
        "users": (source_grpc.add_SourceServiceServicer_to_server, Users(folder)),
        "filter": (transform_grpc.add_TransformServiceServicer_to_server, FilterActive()),
        "copies": (transform_grpc.add_TransformServiceServicer_to_server, Copies()),
        "geo": (lookup_grpc.add_LookupServiceServicer_to_server, Geo()),
        "analytics": (sink_grpc.add_SinkServiceServicer_to_server, Analytics(folder)),
    }
    servers, addresses = [], {}
    for name, (add, service) in services.items():
        server = grpc.server(ThreadPoolExecutor(4))
        add(service, server)
        address = os.environ.get(f"ADDRESS_OF_{name.upper()}", "127.0.0.1:0")
        addresses[name] = f"127.0.0.1:{server.add_insecure_port(address)}"
        server.start()
        servers.append(server)
    print(json.dumps(addresses), flush=True)
    sys.stdin.read()
    for server in servers:
        server.stop(0)


def push(address: str) -> None:
    channel = grpc.insecure_channel(address)
    identity = common.ServiceIdentity(service_id="pusher-1", name="pusher", service_type=common.SERVICE_TYPE_SOURCE)
    registrations, router = registry_grpc.ServiceRegistryStub(channel), source_grpc.SourceRouterStub(channel)
    registrations.Register(registry.RegisterRequest(identity=identity))
    listed = registrations.ListServices(registry.ListServicesRequest()).services
    watch = registrations.WatchServices(registry.WatchServicesRequest(), timeout=120)
    assert next(watch).service.identity.name == "pusher"
    watch.cancel()
    member = {"service_id": "pusher-1", "group_id": "pushers"}
    assert registrations.JoinGroup(registry.JoinGroupRequest(**member, partition_preferences=[3])).assigned_partitions == [3]
    assert registrations.LeaveGroup(registry.LeaveGroupRequest(**member)).success
    credits = router.RequestCredits(source.CreditRequest(source_id="pusher-1", requested_credits=10)).granted_credits

    def requests() -> Iterator[Any]:
        for name, numbers in [("first", range(0, 6)), ("second", range(6, 10))]:
            yield source.PushRequest(batch={"batch_id": name, "records": [user(n, "pusher-1") for n in numbers]})

    acks = [[response.ack.batch_id, len(response.ack.record_acks)] for response in router.PushRecords(requests())]
    print(json.dumps({"listed": [service.identity.name for service in listed], "credits": credits, "acks": acks}))


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(Path(sys.argv[2]))
    else:
        push(sys.argv[2])
