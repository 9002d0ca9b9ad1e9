"""The kinds of service, and the types that their functions take and return."""

import functools
import inspect
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, TypedDict, Unpack, overload

import pyarrow as pa

from ._calls import awaited, completed

ROW = "_row"
"""The last column of a transform's input. A function that drops, adds or reorders rows must return it.

A `python` step gets it only with `per: indexed-batch`.
"""

Function = Callable[..., Any]


class Unavailable(Exception):
    """Raise it when your own backend is down: Conveyor waits and calls again, and no row becomes a dead letter."""


class Fatal(Exception):
    """A mistake in the function that no row causes and no retry mends. `columns` are those that its step should declare."""

    def __init__(self, message: str, help: str | None = None, columns: pa.Schema | None = None) -> None:
        super().__init__(message)
        self.help, self.columns = help, columns


class BadRows(Exception):
    """Raise it from a transform or sink, before writing anything, with a message for each bad index of the batch.

    These rows become dead letters, and the function is called again with the others.
    """

    def __init__(self, messages: Mapping[int, str]) -> None:
        super().__init__(dict(messages))
        self.messages = {int(index): str(message) for index, message in messages.items()}


@dataclass(frozen=True)
class Setting:
    """A key of `config` in the manifest."""

    name: str
    doc: str = ""
    required: bool = False


@dataclass(frozen=True)
class Stage:
    """The place of the service in a pipeline. A function gets it if it has a second parameter without a default."""

    pipeline: str = ""
    name: str = ""
    config: Mapping[str, str] = field(default_factory=dict)
    stopping: Callable[[], bool] = field(default=lambda: False, repr=False, compare=False)
    """Whether the call was cancelled or the process is shutting down. Sources and effects should then return."""
    traceparent: str = field(default="", repr=False, compare=False)
    """The W3C trace context of the call if its batch is sampled, and otherwise empty."""


@dataclass(frozen=True)
class Read:
    """What a source is asked to read."""

    stage: Stage
    split: str
    position: Any
    """That of the last chunk that Conveyor has, or None to read from the beginning."""
    streaming: bool
    max_rows: int
    """The preferred number of rows in a chunk."""


@dataclass(frozen=True)
class Chunk:
    """Rows of a source. Reading again from a position must give the same rows in the same order."""

    rows: Any
    """Arrow data, a data frame, a dict of columns or a list of dicts."""
    position: Any
    """Where to continue after these rows: any JSON value but None. It may hold datetimes, dates, decimals and UUIDs."""
    rejected: Sequence[tuple[bytes, str]] = ()
    """Records that could not be read, each with the reason. They become dead letters."""


@dataclass(frozen=True)
class Ledger:
    """The last commit of a sink. Store both fields unchanged."""

    epoch: int = 0
    owner: str = ""


class Options(TypedDict, total=False):
    """What every kind of service accepts."""

    name: str
    """For `grpc: {service: NAME}`. By default the name of the function or class, in lower case and with `-` for `_`."""
    version: str
    settings: Sequence[Setting]


class Service:
    """What the decorators return and `serve` takes. Calling it calls the function."""

    schema: pa.Schema | None = None
    columns: Sequence[str] = ()
    splits: Sequence[str] = ()
    ack: Callable[[Stage, str, Any], Any] | None = None
    options: Options = {}
    undecorated = False
    """A plain function is a transform or a sink, as the pipeline uses it."""

    def __init__(self, kind: str, function: Function, options: Options) -> None:
        functools.update_wrapper(self, function, updated=())
        self.kind = kind
        self.function = function
        self.options = options
        self._bound: dict[str, tuple[Function, bool]] = {}
        self._binding = threading.Lock()

    @property
    def name(self) -> str:
        own = getattr(self, "__name__", type(self).__name__)
        return self.options.get("name") or own.lower().replace("_", "-")

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self.function(*args, **kwargs)

    def apply(self, batch: pa.RecordBatch, stage: Stage) -> Any:
        """Calls the function with a batch, and with the stage if it takes one, and waits for all its work."""
        function, takes_stage = self._bind(stage)
        return completed(function(batch, stage) if takes_stage else function(batch))

    def _bind(self, stage: Stage) -> tuple[Function, bool]:
        """What to call, and whether it takes the stage. A class has one instance, or one for each stage if it takes one."""
        with self._binding:
            key = repr((stage.name, sorted(stage.config.items()))) if self._is_made_for_stage else ""
            if key not in self._bound:
                function = self.function
                if isinstance(function, type):
                    function = awaited(_instance(function, [stage] if key else []))
                self._bound[key] = function, _required_parameters(function) > 1
            return self._bound[key]

    @functools.cached_property
    def _is_made_for_stage(self) -> bool:
        return isinstance(self.function, type) and _required_parameters(self.function) > 0


def _instance(kind: type, arguments: list[Stage]) -> Any:
    if "__call__" not in dir(kind):
        raise TypeError(f"the class {kind.__name__} needs a method `__call__(self, batch)`")

    async def in_loop() -> Any:
        return kind(*arguments)

    # An asynchronous client may need a running loop when it is created.
    return in_loop() if inspect.iscoroutinefunction(kind.__call__) or inspect.isasyncgenfunction(kind.__call__) else kind(*arguments)


def _required_parameters(function: Function) -> int:
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:  # Some compiled functions have no signature.
        return 1
    return sum(p.default is p.empty and p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD) for p in parameters)


def _decorator(kind: str, options: Options, **attributes: Any) -> Callable[[Function], Service]:
    if unknown := set(options) - Options.__optional_keys__:
        raise TypeError(f"@{kind} has no option {', '.join(sorted(unknown))}")

    def decorate(function: Function) -> Service:
        service = Service(kind, function, options)
        vars(service).update(attributes)
        return service

    return decorate


@overload
def transform(function: Function, /) -> Service: ...
@overload
def transform(
    *, schema: pa.Schema | None = None, columns: Sequence[str] = (), **options: "Unpack[Options]"
) -> Callable[[Function], Service]: ...
def transform(
    function: Function | None = None,
    /,
    *,
    schema: pa.Schema | None = None,
    columns: Sequence[str] = (),
    **options: "Unpack[Options]",
) -> Any:
    """A function from a RecordBatch to Arrow data, a data frame, a dict of columns or a list of dicts.

    `schema` is that of the result, without `_row`. By default it is found by calling the function with an empty batch, and
    with made-up rows if that leaves types open.
    `columns` are those that the function gets; all by default.
    """
    decorate = _decorator("transform", options, schema=schema, columns=columns)
    return decorate if function is None else decorate(function)


def lookup(*, schema: pa.Schema, **options: "Unpack[Options]") -> Callable[[Function], Service]:
    """A function from a RecordBatch of distinct keys to the rows that have these keys, key columns included."""
    return _decorator("lookup", options, schema=schema)


def source(
    *,
    schema: pa.Schema,
    splits: Sequence[str] = (),
    ack: Callable[[Stage, str, Any], Any] | None = None,
    **options: "Unpack[Options]",
) -> Callable[[Function], Service]:
    """A generator that takes a `Read` and yields `Chunk`s. When it returns, the split is exhausted until the next run.

    While it waits for data it should return once `read.stage.stopping()` is true; the split is then read again later.
    `ack(stage, split, position)` is called when the rows up to a position are committed.
    """
    return _decorator("source", options, schema=schema, splits=splits, ack=ack)


@overload
def sink(function: Function, /) -> Service: ...
@overload
def sink(**options: "Unpack[Options]") -> Callable[[Function], Service]: ...
def sink(function: Function | None = None, /, **options: "Unpack[Options]") -> Any:
    """A function that takes a RecordBatch and returns when its rows are durable. Delivery is at least once."""
    decorate = _decorator("sink", options)
    return decorate if function is None else decorate(function)


@overload
def effect(function: Callable[[Stage], Any], /) -> Service: ...
@overload
def effect(**options: "Unpack[Options]") -> Callable[[Callable[[Stage], Any]], Service]: ...
def effect(function: Callable[[Stage], Any] | None = None, /, **options: "Unpack[Options]") -> Any:
    """A function that takes a `Stage` and runs next to a pipeline. It should return once `stage.stopping()` is true."""
    decorate = _decorator("effect", options)
    return decorate if function is None else decorate(function)


class LedgerSink(Service, ABC):
    """An exactly-once sink. It keeps one `Ledger` for each `(stage.pipeline, stage.name)`.

    Set the class attribute `options` for a name, a version or settings.
    """

    kind = "sink"

    def __init__(self) -> None:
        pass

    def apply(self, batch: pa.RecordBatch, stage: Stage) -> None:
        completed(self.check(batch, stage))

    def check(self, batch: pa.RecordBatch, stage: Stage) -> Any:
        """Raises `BadRows` for rows that `commit` could not write. Writes nothing."""

    @abstractmethod
    def ledger(self, stage: Stage) -> Ledger:
        """What the last `commit` stored, or `Ledger()`."""

    @abstractmethod
    def commit(self, batches: Iterator[pa.RecordBatch], ledger: Ledger, stage: Stage) -> Any:
        """Stores all batches and the ledger in one transaction. The iterator raises if the call is cut short.

        Within a process, commits of a stage do not overlap and an epoch that is stored already is skipped. If several processes
        share the destination, read the ledger again in the transaction, and write nothing unless its epoch is below this one.
        """
