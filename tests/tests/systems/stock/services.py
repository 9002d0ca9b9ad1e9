"""Services on pyarrow.flight alone, correct or wrong in one way.

`services.py KIND:VARIANT...` serves each on a free port, prints the ports as one JSON list, and ends with its standard input.
With CONVEYOR_SERVICE_PORT it serves one on that port. Variants that depend on a row misbehave on the row whose id is 7.
"""

import base64
import json
import os
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.flight as flight

BAD_ID = 7
Json = dict[str, Any]


def encoded(value: Json) -> bytes:
    return json.dumps(value).encode()


def hang(context: flight.ServerCallContext) -> None:
    """Returns when the caller has given up."""
    while not context.is_cancelled():
        threading.Event().wait(0.05)


class NeedsToken(flight.ServerMiddlewareFactory):
    def start_call(self, info: Any, headers: dict[str, list[str]]) -> None:
        if headers.get("authorization") != ["Bearer sesame"]:
            raise flight.FlightUnauthenticatedError("no valid token")


class Service(flight.FlightServerBase):
    kind = ""
    schema: pa.Schema | None = None

    def __init__(self, variant: str, port: int) -> None:
        self.variant = variant
        if variant == "tls":
            pair = (Path("cert.pem").read_bytes(), Path("key.pem").read_bytes())
            super().__init__(f"grpc+tls://127.0.0.1:{port}", tls_certificates=[pair], middleware={"token": NeedsToken()})
        else:
            super().__init__(f"grpc://127.0.0.1:{port}")

    def describe(self) -> Json:
        description: Json = {
            "contract": 2 if self.variant == "future" else 1,
            "name": self.variant,
            "kind": "mapper" if self.variant == "unknown-kind" else self.kind,
        }
        if self.schema is not None and self.variant != "undeclared":
            description["outputSchema"] = base64.b64encode(self.schema.serialize()).decode()
        if self.variant == "needs-setting":
            description["settings"] = [{"name": "factor", "required": True}]
        return description

    def act(self, name: str, request: Json) -> Json | None:
        raise NotImplementedError(name)

    def do_action(self, context: flight.ServerCallContext, action: flight.Action) -> list[bytes]:
        request = json.loads(action.body.to_pybytes())
        response = self.describe() if action.type == "conveyor.describe" else self.act(action.type, request)
        return [] if response is None else [encoded(response)]

    def answer(self, context: flight.ServerCallContext, call: Json, rows: pa.Table) -> tuple[pa.Table | None, list[Json]]:
        raise NotImplementedError(call["op"])

    def do_exchange(self, context: flight.ServerCallContext, descriptor: Any, reader: Any, writer: Any) -> None:
        call = json.loads(descriptor.command)
        rows = reader.read_all()
        if self.variant == "first-batch-only":
            rows = pa.Table.from_batches(rows.to_batches()[:1], rows.schema)
        if self.variant == "empty" and BAD_ID in rows["id"].to_pylist():
            return
        table, errors = self.answer(context, call, rows)
        if table is not None:
            writer.begin(table.schema)
            parts = 1 + 2 * table.nbytes // int(call["maxMessageBytes"])
            whole = self.variant in ("unsplit", "oversized")
            writer.write_table(table, max_chunksize=None if whole else max(1, len(table) // parts))
            while self.variant == "endless" and BAD_ID in rows["id"].to_pylist() and not context.is_cancelled():
                writer.write_table(pa.concat_tables([table] * (1 + 50_000 // len(table))).combine_chunks())
        writer.write_metadata(encoded({"errors": errors, "done": self.variant != "never-done"}))


class Transform(Service):
    """Doubles `id`, and says which instance did."""

    kind = "transform"
    schema = pa.schema({"id": pa.int64(), "twice": pa.int64(), "by": pa.string()})

    def answer(self, context: flight.ServerCallContext, call: Json, rows: pa.Table) -> tuple[pa.Table | None, list[Json]]:
        ids, indices = rows["id"].to_pylist(), rows["_row"].to_pylist()
        variant, errors = self.variant, []
        if BAD_ID in ids:
            self.misbehave(context)
        if variant in ("picky", "fails-and-returns"):
            errors = [{"row": row, "message": "seven is refused"} for id, row in zip(ids, indices) if id == BAD_ID]
        if variant == "picky":
            kept = [(id, row) for id, row in zip(ids, indices) if id != BAD_ID and id % 3 != 0][::-1] * 2
            ids, indices = [id for id, _ in kept], [row for _, row in kept]
        factor = len(ids) if variant == "depends-on-batch" else 2
        columns = {
            "id": pa.array(ids, pa.int64()),
            "twice": pa.array([id * factor for id in ids], pa.int64()),
            "by": pa.array([str(self.port)] * len(ids), pa.string()),
            "_row": pa.array([row + (variant == "counts-from-one") for row in indices], pa.uint32()),
        }
        if variant == "mistyped" and BAD_ID in ids:
            columns["twice"] = pa.array(["many"] * len(ids))
        if variant == "oversized":
            columns["by"] = pa.array(["x" * (2 << 20 if id == BAD_ID else 1) for id in ids])
        if variant == "missing-column":
            del columns["twice"]
        if variant in ("by-position", "drops-by-position"):
            del columns["_row"]
        return pa.table(columns).slice(int(variant == "drops-by-position")), errors

    def misbehave(self, context: flight.ServerCallContext) -> None:
        if self.variant == "raises":
            raise ValueError("seven is unlucky")
        if self.variant == "late":
            hang(context)
        if self.variant == "crashes":
            print("out of luck", file=sys.stderr, flush=True)
            os._exit(9)


class Lookup(Service):
    kind = "lookup"
    schema = pa.schema({"id": pa.int64(), "square": pa.int64()})

    def answer(self, context: flight.ServerCallContext, call: Json, rows: pa.Table) -> tuple[pa.Table | None, list[Json]]:
        if self.variant == "raises" and BAD_ID in rows["id"].to_pylist():
            raise ValueError("seven is unlucky")
        ids = [id + 100 * (self.variant == "other-keys") for id in rows["id"].to_pylist() if id % 2 == 1]
        return pa.table({"id": ids, "square": [id * id for id in ids]}, self.schema), []


class Source(Service):
    """The numbers below 30, in batches of at most 10."""

    kind = "source"
    schema = pa.schema({"id": pa.int64()})

    def act(self, name: str, request: Json) -> Json | None:
        return None if name == "conveyor.ack" else super().act(name, request)

    def do_get(self, context: flight.ServerCallContext, ticket: flight.Ticket) -> flight.GeneratorStream:
        request = json.loads(ticket.ticket)
        start = 0 if self.variant == "ignores-position" else request.get("position") or 0
        size = min(10, request["maxRows"])

        def batches() -> Iterator[tuple[pa.RecordBatch, pa.Buffer]]:
            for first in range(start, 30, size):
                end = min(30, first + size)
                position = end + (self.variant == "skips-a-row")
                progress = {} if self.variant == "no-position" else {"position": position}
                yield pa.record_batch([list(range(first, end))], self.schema), pa.py_buffer(encoded(progress))
            if self.variant != "never-done":
                yield pa.record_batch([[]], self.schema), pa.py_buffer(encoded({"done": True}))

        return flight.GeneratorStream(self.schema, batches())


class Sink(Service):
    """Appends ids to the file `written`. All variants but `no-ledger` keep a ledger."""

    kind = "sink"

    def __init__(self, variant: str, port: int) -> None:
        self.ledgers: dict[tuple[str, str], Json] = {}
        super().__init__(variant, port)

    def describe(self) -> Json:
        return super().describe() | {"ledger": self.variant != "no-ledger"}

    def key(self, stage: Json) -> tuple[str, str]:
        return ("", "") if self.variant == "one-ledger" else (stage["pipeline"], stage["name"])

    def act(self, name: str, request: Json) -> Json | None:
        return self.ledgers.get(self.key(request), {}) if name == "conveyor.ledger" else super().act(name, request)

    def answer(self, context: flight.ServerCallContext, call: Json, rows: pa.Table) -> tuple[pa.Table | None, list[Json]]:
        if call["op"] == "check":
            return None, []
        if call["op"] == "commit":
            key = self.key(call["stage"])
            if len(rows) != call["rows"] and self.variant != "commits-a-part":
                raise ValueError(f"got {len(rows)} of {call['rows']} rows")
            if self.ledgers.get(key, {}).get("epoch", 0) >= call["ledger"]["epoch"] and self.variant != "commits-twice":
                return None, []
            if self.variant != "forgets":
                self.ledgers[key] = call["ledger"]
        with open("written", "a") as file:
            file.writelines(f"{id}\n" for id in rows["id"].to_pylist())
        return None, []


class Effect(Service):
    kind = "effect"

    def act(self, name: str, request: Json) -> Json | None:
        if name != "conveyor.run" or self.variant != "right":
            return super().act(name, request)
        Path("effect-ran").touch()
        return None


def main() -> None:
    kinds = {service.kind: service for service in (Transform, Lookup, Source, Sink, Effect)}
    port = int(os.environ.get("CONVEYOR_SERVICE_PORT", 0))
    servers = [kinds[kind](variant, port) for kind, variant in (word.split(":") for word in sys.argv[1:])]
    if port:
        servers[0].serve()
    print(json.dumps([server.port for server in servers]), flush=True)
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main()
