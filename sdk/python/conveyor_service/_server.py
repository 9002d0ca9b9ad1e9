"""The Arrow Flight server that runs a service (proto/proto/conveyor/v1/service.proto)."""

import base64
import dataclasses
import hmac
import json
import os
import signal
import string
import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

import pyarrow as pa
from pyarrow import flight

from . import _positions
from ._calls import awaited, completed, items
from ._columns import infer, is_alike, is_untyped, misfit
from ._kinds import ROW, BadRows, Chunk, Ledger, LedgerSink, Read, Service, Stage, Unavailable
from ._tables import conform, keep_integers_in_pandas, with_columns

Json = dict[str, Any]

CONTRACT = 1
MAX_REQUEST_BYTES = 64 << 20
DEFAULT_MESSAGE_BYTES = 4 << 20
# Room for the Flight envelope and a position.
ENVELOPE_BYTES = 16 << 10
# An error travels twice in gRPC's trailers, which many clients limit to 8 KiB.
ERROR_BYTES = 2400
DRAIN_SECONDS = 25


def serve(service: Service, *, host: str | None = None, port: int | None = None) -> None:
    """Serves until SIGTERM or SIGINT, then lets running calls finish for up to 25 seconds. Call it on the main thread.

    The address defaults to CONVEYOR_SERVICE_HOST and CONVEYOR_SERVICE_PORT, or else 127.0.0.1:50051.
    """
    host = host or os.environ.get("CONVEYOR_SERVICE_HOST") or "127.0.0.1"
    port = int(os.environ.get("CONVEYOR_SERVICE_PORT") or 50051) if port is None else port
    stop = threading.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: stop.set())
    try:
        server = Server(service, host, port)
    except pa.ArrowException as error:
        sys.exit(f"error: cannot listen on {host}:{port}; choose a free port with CONVEYOR_SERVICE_PORT or --listen ({error})")
    print(f"{service.kind} {service.name} listens on {host}:{server.port}", file=sys.stderr, flush=True)
    # A signal that another thread receives does not interrupt the wait.
    while not stop.wait(0.5):
        pass
    if not server.drain(DRAIN_SECONDS):
        print(f"error: calls were still running after {DRAIN_SECONDS} s", file=sys.stderr, flush=True)
        os._exit(1)


class _Fatal(Exception):
    """A mistake in the function that no row causes and no retry mends."""


class _WatchedRead(Read):
    """Notices whether the source looks at its position."""

    position_used = False

    def __getattribute__(self, name: str) -> Any:
        if name in ("position", "__dict__"):
            object.__setattr__(self, "position_used", True)
        return super().__getattribute__(name)


class _Trace(flight.ServerMiddleware):  # type: ignore[misc, unused-ignore]
    def __init__(self, parent: str) -> None:
        self.parent = parent


class _Headers(flight.ServerMiddlewareFactory):  # type: ignore[misc, unused-ignore]
    """Only middleware sees the headers of a call."""

    def __init__(self, token: str | None) -> None:
        self._authorization = None if token is None else f"Bearer {token}".encode()

    def start_call(self, info: flight.CallInfo, headers: dict[str, list[str]]) -> _Trace | None:
        if self._authorization and not hmac.compare_digest("".join(headers.get("authorization", ())).encode(), self._authorization):
            raise flight.FlightUnauthenticatedError("the token is missing or wrong")
        return _Trace(headers["traceparent"][0]) if "traceparent" in headers else None


class Server(flight.FlightServerBase):  # type: ignore[misc, unused-ignore]
    """Serves from the moment it is created. Port 0 picks a free one, which `port` then gives. With `token`, each call must bear it."""

    def __init__(self, service: Service, host: str = "127.0.0.1", port: int = 0, *, token: str | None = None) -> None:
        if not isinstance(service, Service):
            raise TypeError(f"{service!r} is not a service: decorate it, for example with @transform")
        keep_integers_in_pandas()
        if not isinstance(service, LedgerSink) and not service._is_made_for_stage:
            # Loading a model may take longer than a call may.
            service._bind(Stage())
        self._service = service
        self._draining = False
        self._ledger_locks: dict[tuple[str, str], threading.Lock] = {}
        super().__init__(f"grpc://[{host}]:{port}" if ":" in host else f"grpc://{host}:{port}", middleware={"trace": _Headers(token)})

    def drain(self, seconds: float) -> bool:
        """Refuses new calls and waits for the running ones. Returns whether they ended in time."""
        self._draining = True
        thread = threading.Thread(target=self.shutdown, daemon=True)
        thread.start()
        thread.join(seconds)
        return not thread.is_alive()

    def list_actions(self, context: flight.ServerCallContext) -> list[tuple[str, str]]:
        return [(action, "") for action in self._actions()]

    def do_action(self, context: flight.ServerCallContext, action: flight.Action) -> list[bytes]:
        self._expect(action.type, self._actions())
        request = json.loads(action.body.to_pybytes() or b"{}")
        service = self._service
        with self._call(context, request if action.type in ("conveyor.ledger", "conveyor.run") else request.get("stage")) as stage:
            if action.type == "conveyor.describe":
                return [_encode(_describe(service, request, stage))]
            if isinstance(service, LedgerSink):
                with self._ledger_lock(stage):
                    return [_encode(dataclasses.asdict(awaited(service.ledger(stage))))]
            if action.type == "conveyor.run":
                completed(service._bind(stage)[0](stage))
                _unless_stopping(stage)
            elif service.ack:
                completed(service.ack(stage, request.get("split", ""), _positions.from_json(request.get("position"))))
            return []

    def do_exchange(
        self,
        context: flight.ServerCallContext,
        descriptor: flight.FlightDescriptor,
        reader: flight.MetadataRecordBatchReader,
        writer: flight.MetadataRecordBatchWriter,
    ) -> None:
        call = json.loads(descriptor.command or b"{}")
        service, op, limit = self._service, call.get("op", ""), _limit(call)
        ops = {"transform": ["transform"], "lookup": ["lookup"], "sink": ["write"]}.get(service.kind, [])
        if service.undecorated and call.get("kind") == "sink":
            ops = ["write"]
        self._expect(op, ["check", "commit"] if isinstance(service, LedgerSink) else ops)
        batches = (chunk.data for chunk in reader if chunk.data is not None and chunk.data.num_rows)
        with self._call(context, call.get("stage")) as stage:
            errors: list[Json] = []
            if op == "commit":
                self._commit(call, batches, stage)
            else:
                try:
                    # Conveyor may not read before it has sent everything.
                    _respond(service, list(batches), stage, errors, writer, call)
                except _Fatal as error:
                    writer.write_metadata(_encode({"fatal": _shorten(str(error))}))
                    raise
            for group in _groups(errors, limit):
                writer.write_metadata(_encode({"errors": group}))
            writer.write_metadata(b'{"done":true}')

    def do_get(self, context: flight.ServerCallContext, ticket: flight.Ticket) -> flight.GeneratorStream:
        self._expect("read", ["read"] if self._service.kind == "source" else [])
        schema = _wire_schema(self._service.schema)
        return flight.GeneratorStream(schema, self._read(context, json.loads(ticket.ticket), schema))

    def _read(self, context: flight.ServerCallContext, request: Json, schema: pa.Schema) -> Iterator[tuple[pa.RecordBatch, bytes]]:
        empty, limit = _empty(schema), _limit(request)
        with self._call(context, request.get("stage")) as stage:
            split, rows = request.get("split") or "default", int(request.get("maxRows") or 0) or 8192
            position = _positions.from_json(request.get("position"))
            read = _WatchedRead(stage, split, position, request.get("mode") == "streaming", rows)
            for chunk in items(self._service._bind(stage)[0](read)):
                try:
                    table, after = _unpack(chunk, schema)
                except _Fatal as error:
                    yield empty, _encode({"fatal": _shorten(str(error))})
                    raise
                rejected = [{"record": _base64(record), "message": _shorten(why)} for record, why in chunk.rejected]
                # A source that takes acknowledgements may keep its position itself.
                progress = _encode({"position": after, "ignoresPosition": not (read.position_used or self._service.ack)})
                *first, last = list(_split(table, limit - len(progress))) or [empty]
                for group in _groups(rejected, limit):
                    yield empty, _encode({"rejected": group})
                for part in first:
                    yield part, b"{}"
                yield last, progress
                _unless_stopping(stage)
            _unless_stopping(stage)
            yield empty, b'{"done":true}'

    def _commit(self, call: Json, batches: Iterator[pa.RecordBatch], stage: Stage) -> None:
        sink, expected, complete = self._service, int(call.get("rows") or 0), False
        assert isinstance(sink, LedgerSink)
        ledger = Ledger(int(call["ledger"].get("epoch") or 0), call["ledger"].get("owner", ""))

        def counted() -> Iterator[pa.RecordBatch]:
            nonlocal complete
            received = 0
            for batch in batches:
                received += batch.num_rows
                yield batch
            if received != expected:
                raise Unavailable(f"the commit has {received} rows instead of {expected}")
            complete = True

        with self._ledger_lock(stage):
            if awaited(sink.ledger(stage)).epoch < ledger.epoch:
                completed(sink.commit(counted(), ledger, stage))
                # It may stop early if another process has stored the epoch.
                if not complete and awaited(sink.ledger(stage)).epoch < ledger.epoch:
                    raise RuntimeError("commit returned before it had read all batches")
        for _ in batches:
            pass

    def _ledger_lock(self, stage: Stage) -> threading.Lock:
        return self._ledger_locks.setdefault((stage.pipeline, stage.name), threading.Lock())

    def _actions(self) -> list[str]:
        own = {"source": ["conveyor.ack"], "effect": ["conveyor.run"]}.get(self._service.kind, [])
        return ["conveyor.describe", *(["conveyor.ledger"] if isinstance(self._service, LedgerSink) else own)]

    def _expect(self, asked: str, supported: list[str]) -> None:
        if asked not in supported:
            raise NotImplementedError(f"the {self._service.kind} {self._service.name} does not support `{asked}`")

    @contextmanager
    def _call(self, context: flight.ServerCallContext, stage: Json | None) -> Iterator[Stage]:
        """Gives the call's stage, and turns exceptions into the contract's statuses."""
        stage, ended = stage or {}, False

        def stopping() -> bool:
            # The context is freed with the call.
            return ended or self._draining or bool(context.is_cancelled())

        try:
            if self._draining:
                raise Unavailable("the service is shutting down")
            trace = context.get_middleware("trace")
            yield Stage(stage.get("pipeline", ""), stage.get("name", ""), stage.get("config") or {}, stopping, trace.parent if trace else "")
        except Unavailable as error:
            raise flight.FlightUnavailableError(_shorten(str(error))) from None
        except (Exception, SystemExit) as error:
            raise flight.FlightServerError(_traceback(error)) from None
        finally:
            ended = True


def _unless_stopping(stage: Stage) -> None:
    if stage.stopping():
        raise Unavailable("the service is shutting down")


def _unpack(chunk: Any, schema: pa.Schema) -> tuple[pa.Table, Any]:
    """A chunk's rows, and its position as JSON."""
    if isinstance(chunk, _Fatal):
        raise chunk
    if not isinstance(chunk, Chunk):
        raise _Fatal(f"the source yielded a {type(chunk).__name__} instead of `Chunk(rows, position)`")
    rows = completed(chunk.rows)
    if isinstance(rows, list):
        # The other members of an API's records need no common type.
        names = set(schema.names)
        rows = [{name: row[name] for name in names & row.keys()} or row if isinstance(row, dict) else row for row in rows]
    try:
        return conform(with_columns(rows, schema), schema), _positions.to_json(chunk.position)
    except (ValueError, TypeError, KeyError, NotImplementedError) as error:
        raise _Fatal(f"the chunk with the position {chunk.position!r} cannot be used: {error}") from error


def _describe(service: Service, request: Json, stage: Stage) -> Json:
    kind = "sink" if service.undecorated and request.get("kind") == "sink" else service.kind
    if request.get("stage") and not isinstance(service, LedgerSink):
        service._bind(stage)
    description: Json = {
        "contract": CONTRACT,
        "name": service.name,
        "kind": kind,
        "version": service.options.get("version", ""),
        "settings": [dataclasses.asdict(setting) for setting in service.options.get("settings", ())],
        "inputColumns": list(service.columns),
        "maxMessageBytes": MAX_REQUEST_BYTES,
        "ledger": isinstance(service, LedgerSink),
        "splits": list(service.splits),
    }
    schema = service.schema
    if schema is None and kind == "transform" and request.get("inputSchema"):
        declared = _schema(request.get("outputSchema")) if request.get("planning") else None
        try:
            schema = infer(service, _schema(request["inputSchema"]), stage, declared)
        except Unavailable:
            raise
        except Exception as error:
            # No failure yet: the manifest may declare the columns.
            description["schemaError"] = f"calling the function with an empty batch failed:\n{_traceback(error)}"
    if schema is not None:
        description["outputSchema"] = _base64(_wire_schema(schema).serialize().to_pybytes())
    return description


def _schema(encoded: str | None) -> pa.Schema:
    return pa.ipc.read_schema(pa.py_buffer(base64.b64decode(encoded))) if encoded else pa.schema([])


def _check_inferred(service: Service, given: pa.Schema, stage: Stage, table: pa.Table, planned: pa.Schema) -> None:
    """Stops the pipeline if a result shows that its columns were inferred wrongly, which is not the rows' fault."""
    if (field := misfit(table, planned)) is None:
        return
    advice = "declare its columns with `@transform(schema=...)`"
    if field.name not in planned.names:
        raise _Fatal(f"`{service.name}` returns the column `{field.name}`, which it did not when it was planned; {advice}")
    kind, was_inferred = planned.field(field.name).type, False
    with suppress(Exception):
        was_inferred = is_alike(infer(service, given, stage, pa.schema([])).field(field.name).type, kind)
    if was_inferred:
        raise _Fatal(
            f"`{service.name}` returns `{field.name}` as {field.type}, but it was inferred as {kind}; "
            f"give the step `schema: {{{field.name}: TYPE}}`, or {advice}"
        )


def _respond(
    service: Service,
    batches: list[pa.RecordBatch],
    stage: Stage,
    errors: list[Json],
    writer: flight.MetadataRecordBatchWriter,
    call: Json,
) -> None:
    expected = _schema(call.get("outputSchema")) if service.schema is None else _wire_schema(service.schema)
    results, offset = [], 0
    for batch in batches:
        rest, result = _apply(service, batch, stage, offset, errors)
        offset += batch.num_rows
        if call["op"] == "write" and service.undecorated and hasattr(result, "__arrow_c_stream__"):
            raise _Fatal(f"the sink `{service.name}` returns rows, as a step does; if it does store them, decorate it with `@sink`")
        if call["op"] in ("write", "check") or not rest.num_rows:
            continue
        table = with_columns(result, expected)
        # An empty list has no place for `_row`.
        if not table.num_rows and (service.kind == "lookup" or is_untyped(result)):
            table = expected.append(pa.field(ROW, pa.uint32())).empty_table()
        if service.schema is None and expected.names and (is_untyped(result) or table.num_columns > len(expected) + 1):
            _check_inferred(service, batch.schema, stage, table, expected)
        results.append((table, _origins(table, rest) if service.kind == "transform" else None))
    results = [result for result in results if result[0].num_rows] or results[:1]
    schema = expected
    if service.schema is None and results:
        own = [_wire_schema(field for field in table.schema if field.name != ROW) for table, _ in results]
        schema = pa.unify_schemas(own, promote_options="permissive")
    for index, (table, origins) in enumerate(results):
        table = conform(table, schema)
        if origins is not None:
            table = pa.Table.from_arrays([*table.columns, origins], schema=schema.append(pa.field(ROW, pa.uint32(), False)))
        if index == 0:
            writer.begin(table.schema)
        for part in _split(table, _limit(call)):
            writer.write_batch(part)


def _apply(service: Service, batch: pa.RecordBatch, stage: Stage, offset: int, errors: list[Json]) -> tuple[pa.RecordBatch, Any]:
    """Calls the function until it names no more bad rows. Returns the remaining rows and its result for them."""
    rows: range | list[int] = range(offset, offset + batch.num_rows)
    while rows:
        try:
            return batch, service.apply(batch, stage)
        except BadRows as bad:
            if service.kind == "lookup" or not bad.messages or not all(0 <= index < len(rows) for index in bad.messages):
                raise ValueError(f"BadRows needs a transform or sink, and indices below {len(rows)}") from bad
            errors += ({"row": rows[index], "message": _shorten(why)} for index, why in sorted(bad.messages.items()))
            keep = [index not in bad.messages for index in range(len(rows))]
            batch, rows = batch.filter(pa.array(keep)), [row for row, kept in zip(rows, keep) if kept]
    return batch, None


def _origins(result: pa.Table, batch: pa.RecordBatch) -> pa.Array | pa.ChunkedArray:
    if ROW in result.schema.names:
        column = result.column(ROW)
        return column if column.type == pa.uint32() else column.cast(pa.uint32())
    if result.num_rows != batch.num_rows:
        raise ValueError(
            f"the function returned {result.num_rows} rows for {batch.num_rows}, without the column `{ROW}`; "
            "a function that drops, adds or reorders rows must keep that column of its input"
        )
    return batch.column(ROW)


def _empty(schema: pa.Schema) -> pa.RecordBatch:
    return pa.RecordBatch.from_pylist([], schema=schema)


def _wire_schema(fields: Any) -> pa.Schema:
    """Without dictionaries and views, whose slices keep all of their data and so cannot be split into smaller messages."""
    views = {pa.string_view(): pa.string(), pa.binary_view(): pa.binary()}

    def plain(kind: pa.DataType) -> pa.DataType:
        if pa.types.is_dictionary(kind):
            return plain(kind.value_type)
        return views[kind] if pa.types.is_string_view(kind) or pa.types.is_binary_view(kind) else kind

    return pa.schema([field.with_type(plain(field.type)) for field in fields])


def _split(table: pa.Table, limit: int) -> Iterator[pa.RecordBatch]:
    """Slices of at most `limit` bytes. A single larger row is sent as it is, and Conveyor reports it."""
    pending = table.to_batches()[::-1]
    while pending:
        batch = pending.pop()
        if batch.num_rows > 1 and pa.ipc.get_record_batch_size(batch) > limit:
            pending += [batch.slice(batch.num_rows // 2), batch.slice(0, batch.num_rows // 2)]
        elif batch.num_rows:
            yield batch


def _groups(items: list[Json], limit: int) -> Iterator[list[Json]]:
    """Lists whose JSON has at most `limit` bytes."""
    group: list[Json] = []
    size = 0
    for item in items:
        length = len(_encode(item)) + 1
        if group and size + length > limit:
            yield group
            group, size = [], 0
        group.append(item)
        size += length
    if group:
        yield group


def _limit(request: Json) -> int:
    most = int(request.get("maxMessageBytes") or 0) or DEFAULT_MESSAGE_BYTES
    return max(most - ENVELOPE_BYTES, most // 2)


def _traceback(error: BaseException) -> str:
    """The traceback without the frames of this package."""
    report = traceback.TracebackException.from_exception(error)
    own = (os.path.dirname(__file__) + os.sep, contextmanager.__code__.co_filename)
    report.stack[:] = [frame for frame in report.stack if not frame.filename.startswith(own)]
    return _shorten("".join(report.format()).rstrip())


def _shorten(text: str) -> str:
    data = text.encode(errors="replace")
    # gRPC escapes each byte that is not ASCII as three.
    most = ERROR_BYTES if data.isascii() else ERROR_BYTES // 2
    if len(data) > most:
        # Conveyor could not mask a secret that is cut in two.
        word = (string.ascii_letters + string.digits + string.punctuation).encode()
        data = data[: most // 3].rstrip(word) + b"\n...\n" + data[-most * 2 // 3 :].lstrip(word)
    return data.decode(errors="ignore")


def _encode(message: Json) -> bytes:
    return json.dumps(message, separators=(",", ":"), allow_nan=False).encode()


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
