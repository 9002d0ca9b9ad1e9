"""Feeds and watches a running pipeline over Arrow Flight."""

import json
import queue
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Any, Self

import pyarrow as pa

from . import _frames
from ._errors import ConveyorError, InvalidError, RunError, UnavailableError


PUT_BYTES = 32 << 20
"""Rows are sent in groups of this size, each kept until it is committed."""


def _library() -> Any:
    """Loading gRPC takes longer than a small run."""
    from pyarrow import flight

    return flight


@dataclass(frozen=True)
class Access:
    pipeline: str
    uris: Sequence[str]
    ca: bytes | None = field(repr=False)
    token: str | None = field(repr=False)

    def connect(self, uri: Any) -> Any:
        return _library().connect(uri, tls_root_certs=self.ca)

    def options(self, timeout: float | None = None) -> Any:
        headers = [(b"authorization", f"Bearer {self.token}".encode())] if self.token else []
        return _library().FlightCallOptions(headers=headers, timeout=timeout)

    def find(self, *path: str) -> Any:
        """The FlightInfo of an edge or source."""
        failure: Exception = UnavailableError("the pipeline runs on no sidecar", "not-running", "see its `status()`")
        for uri in self.uris:
            try:
                with self.connect(uri) as client:
                    return client.get_flight_info(_library().FlightDescriptor.for_path(self.pipeline, *path), self.options(10))
            except pa.ArrowException as error:
                failure = error
        raise failure


def _typed(error: Exception) -> ConveyorError:
    flight, message = _library(), str(error).partition(". gRPC client debug context")[0]
    if isinstance(error, ConveyorError):
        return error
    if isinstance(error, (flight.FlightUnavailableError, flight.FlightTimedOutError, flight.FlightCancelledError)):
        return UnavailableError(message, "flight-unavailable", "check that the pipeline runs, and that its sidecars can be reached from here")
    if isinstance(error, (pa.ArrowInvalid, pa.ArrowKeyError, flight.FlightUnauthenticatedError, flight.FlightUnauthorizedError)):
        return InvalidError(message, "flight-refused")
    return RunError(message, "flight-failed")


def _retried[T](timeout: float, attempt: Callable[[], T]) -> T:
    end = time.monotonic() + timeout
    while True:
        try:
            return attempt()
        except (pa.ArrowException, ConveyorError) as failure:
            if not (error := _typed(failure)).retryable or time.monotonic() > end:
                raise error from None
        time.sleep(0.2)


def _groups(batches: Iterator[pa.RecordBatch]) -> Iterator[list[pa.RecordBatch]]:
    group, size = [], 0
    for batch in filter(len, batches):
        group.append(batch)
        size += batch.nbytes
        # A source compares the last 32 batches of a producer with those that it sends again.
        if size >= PUT_BYTES or len(group) == 32:
            yield group
            group, size = [], 0
    if group:
        yield group


class _Feed:
    def __init__(self, access: Callable[[], Access], source: str, producer: str | None, timeout: float) -> None:
        self._access, self._producer, self._timeout = access, producer, timeout
        self._path = [source, producer] if producer else [source]
        self._sequence: int | None = None
        self.pending: list[pa.RecordBatch] = []
        self.committed, self.has_sent = 0, False

    def put(self) -> None:
        access = self._access()
        path, options = [access.pipeline, *self._path], access.options(self._timeout)
        with access.connect(access.find(*self._path).endpoints[0].locations[0]) as client:
            if self._producer and self._sequence is None:
                (last,) = client.do_action(("last-sequence", json.dumps(path).encode()), options)
                self._sequence = json.loads(last.body.to_pybytes())["sequence"]
            writer, reader = client.do_put(_library().FlightDescriptor.for_path(*path), self.pending[0].schema, options)
            self.has_sent, is_single = True, len(self.pending) == 1
            try:
                with writer:
                    self._send(writer, reader)
                if self.pending:
                    raise UnavailableError("the stream has ended before the commit", "flight-unavailable")
            except (pa.ArrowException, ConveyorError) as failure:
                if self.pending:
                    error = _typed(failure)
                    # This code, which Flight has only in the text, says that one batch was not taken. Earlier ones may have been.
                    error.retryable &= bool(self._producer) or is_single and "[source-elsewhere]" in str(failure)
                    raise error from None

    def _send(self, writer: Any, reader: Any) -> None:
        for number, batch in enumerate(self.pending, 1):
            writer.write_with_metadata(batch, b"" if self._sequence is None else json.dumps({"sequence": self._sequence + number}).encode())
        writer.done_writing()
        while self.pending and reader.read() is not None:
            self.committed += len(self.pending.pop(0))
            if self._sequence is not None:
                self._sequence += 1


class Tap(Iterator[pa.RecordBatch]):
    """The batches that pass an edge, until the limit or the end of its tasks. Rows that are not taken in time are skipped."""

    def __init__(self, access: Access, edge: str, request: dict[str, Any]) -> None:
        self._left: int | None = request.get("limit")
        self._batches: queue.Queue[Any] = queue.Queue(1)
        self._closed, self._stack = threading.Event(), ExitStack()
        ticket = _library().Ticket(json.dumps({"pipeline": access.pipeline, "edge": edge, **request}))
        readers = []
        for endpoint in access.find(edge).endpoints:
            readers.append(self._stack.enter_context(access.connect(endpoint.locations[0])).do_get(ticket, access.options()))
            self._stack.callback(readers[-1].cancel)
        self.schema: pa.Schema = readers[0].schema
        self._open = len(readers)
        for reader in readers:
            threading.Thread(target=_pass_on, args=(reader, self._batches, self._closed), daemon=True).start()

    def __next__(self) -> pa.RecordBatch:
        while self._open and self._left != 0:
            item = self._batches.get()
            if item is None:
                self._open -= 1
            elif isinstance(item, Exception):
                self.close()
                raise _typed(item)
            elif len(batch := item.slice(0, self._left)):
                self._left = self._left and self._left - len(batch)
                return batch
        self.close()
        raise StopIteration

    def read_all(self) -> pa.Table:
        return pa.Table.from_batches(self, self.schema)

    def __arrow_c_stream__(self, requested_schema: object = None) -> object:
        return pa.RecordBatchReader.from_batches(self.schema, self).__arrow_c_stream__(requested_schema)

    def close(self) -> None:
        self._open = 0
        self._closed.set()
        self._stack.close()

    __del__ = close

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _pass_on(reader: Any, batches: queue.Queue[Any], closed: threading.Event) -> None:
    def put(item: object) -> None:
        while not closed.is_set():
            with suppress(queue.Full):
                return batches.put(item, timeout=0.2)

    try:
        for chunk in reader:
            if chunk.data is not None:
                put(chunk.data)
        put(None)
    except Exception as error:
        put(error)


class FlightPipeline(ABC):
    @abstractmethod
    def _access(self) -> Access: ...

    def feed(self, source: str, frame: _frames.Frame, *, producer: str | None = None, timeout: float = 120) -> int:
        """Sends rows to a `flight` source, and returns their number after the commit.

        With `producer`, a stable name that only one caller uses at a time, it continues through restarts without duplicates.
        It gives up after `timeout` seconds without a commit.
        """
        feed = _Feed(self._access, source, producer, timeout)
        try:
            # Without a producer the first batch goes alone, so that it can be repeated while the source is starting.
            batches = _frames.batches(source, frame)
            for feed.pending in chain(_groups(islice(batches, 0 if producer else 1)), _groups(batches)):
                _retried(timeout, feed.put)
        except ConveyorError as error:
            if feed.has_sent:
                error.retryable = False
                error.add_note(f"The first {feed.committed} rows are committed, and up to {sum(map(len, feed.pending))} more may be.")
            raise
        return feed.committed

    def tap(self, edge: str, *, columns: Sequence[str] | None = None, where: str | None = None, limit: int | None = None) -> Tap:
        """Watches an edge such as `in->out` from now on. `where` is SQL."""
        request = {key: value for key, value in {"columns": columns, "where": where, "limit": limit}.items() if value is not None}
        return _retried(30, lambda: Tap(self._access(), edge, request))
