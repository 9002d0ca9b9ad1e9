"""dlt resources as sources. dlt's state is the position, so that a cursor and its rows are committed together."""

from __future__ import annotations

import copy
import importlib
import inspect
import itertools
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from ._errors import InvalidError
from ._frames import batches
from ._process import Json
from ._records import Converted

if TYPE_CHECKING:
    from conveyor_service import Read, Service

_RECORDS_AT_ONCE = 4096
_TYPES = {"date": pa.date32(), "timestamp": pa.timestamp("us", "UTC"), "timestamp_local": pa.timestamp("us"), "time": pa.time64("us")}


def _dlt(module: str) -> Any:
    try:
        return importlib.import_module(f"dlt.{module}")
    except ImportError as error:
        raise InvalidError(f"dlt cannot be imported: {error}", "no-dlt", "install this package with the extra `[dlt]`") from error


def from_dlt(resource: Callable[[], Any], *, schema: pa.Schema | Mapping[str, Any], poll_seconds: float = 60, allow_repeats: bool = False) -> Service:
    """A source for `Pipeline.source`, or for the `function` of a `python` source.

    `resource` returns a new dlt resource for each extraction: one in each run of a job, and one every `poll_seconds` in a stream.
    Only the columns of `schema` are read, and a record that does not fit them is a dead letter.
    `allow_repeats` accepts a cursor that sends rows again, for a sink that upserts.
    """
    from conveyor_service import Chunk, source
    from conveyor_service._server import _Fatal

    codec = _dlt("common.json").json
    try:
        columns = pa.schema([(name, _TYPES.get(kind, kind)) for name, kind in schema.items()] if isinstance(schema, Mapping) else schema)
    except (ValueError, TypeError) as error:
        raise InvalidError(f"the schema cannot be used: {error}", "argument", "give pyarrow's types; `dlt_schema` suggests them") from error

    def read(request: Read) -> Iterator[Any]:
        position = request.position or {"state": "{}", "extractions": 0}
        while not request.stage.stopping():
            state, converted = codec.typed_loads(position["state"]), Converted(columns)
            try:
                before = copy.deepcopy(_saved(state))
                cursors = _extract(resource, state, converted, request.stage.stopping)
                if request.stage.stopping():
                    return
                if not allow_repeats:
                    _refuse_repeats(cursors, position, (before, _saved(state)), converted.has_records)
                if request.streaming and converted.has_records and not _saved(state):
                    raise InvalidError("a stream cannot tell the new rows of a resource without a cursor", "dlt-cursor", 'use `mode="job"`')
            except InvalidError as error:
                yield _Fatal(str(error))
                return
            rows, rejected, has_rows = pa.concat_tables(converted.tables), converted.rejected, converted.has_records
            saved = codec.typed_dumps(state)
            if has_rows and not _saved(state):
                # Under the same position, the engine compares the rows with those that it has.
                yield Chunk(rows, {"state": "{}", "extractions": 0, "hasRows": True}, rejected)
                return
            if has_rows or saved != position["state"]:
                position = {"state": saved, "extractions": position["extractions"] + 1, "hasRows": has_rows or position.get("hasRows")}
                position["cursors"] = _settings(cursors)
                yield Chunk(rows, position, rejected)
            if not request.streaming:
                return
            next_poll = time.monotonic() + poll_seconds
            while time.monotonic() < next_poll and not request.stage.stopping():
                time.sleep(0.05)

    # A source at the top level of a module can be imported from there.
    caller = sys._getframe(1)
    if caller.f_code.co_name == "<module>":
        read.__module__, read.__qualname__ = caller.f_globals.get("__name__", ""), "from_dlt"
    read.__name__ = "from_dlt"
    return source(schema=columns, name="dlt")(read)


def dlt_schema(resource: Callable[[], Any], records: int = 1000) -> pa.Schema:
    """The schema of a resource's first records, to check and then pass to `from_dlt`."""
    from conveyor_service._tables import to_table

    with _context({}):
        return to_table(list(itertools.islice(_records(_made(resource)), records)), pa.schema([])).schema


def _context(state: Json) -> Any:
    """dlt does not document this interface, which is why the extra pins its major version."""
    return _dlt("common.configuration.container").Container().injectable_context(_dlt("common.pipeline").StateInjectableContext(state=state))


def _made(resource: Callable[[], Any]) -> Any:
    made = resource()
    if not isinstance(made, _dlt("extract").DltResource):
        raise InvalidError(f"`from_dlt` got a {type(made).__name__} instead of a resource", "argument", "return one, as in `source.resources[NAME]`")
    if inspect.isgenerator(made._pipe.gen) and inspect.getgeneratorstate(made._pipe.gen) != inspect.GEN_CREATED:
        raise InvalidError("the resource's generator has been read before", "argument", "create a new one in each call")
    made.apply_hints(write_disposition="append")
    return made


def _records(made: Any) -> Iterator[Any]:
    from conveyor_service._calls import snapshot

    for item in made:
        if hasattr(item, "__arrow_c_stream__"):
            for batch in batches(made.name, item):
                yield from batch.to_pylist()
        else:
            yield item.model_dump() if hasattr(item, "model_dump") else snapshot(item)


def _extract(resource: Callable[[], Any], state: Json, into: Converted, stopping: Callable[[], bool]) -> list[Any]:
    """Advances `state`, and returns the cursors of the resource and of those that feed it."""
    with _context(state):
        records = _records(made := _made(resource))
        while not stopping() and (group := list(itertools.islice(records, _RECORDS_AT_ONCE))):
            into.add(group)
    pipe, steps = made._pipe, []
    while pipe is not None:
        steps += [getattr(step, "incremental", step) for step in pipe.steps]
        pipe = pipe.parent
    return [step for step in steps if isinstance(step, _dlt("extract").Incremental)]


def _settings(cursors: list[Any]) -> Json:
    return {cursor.cursor_path: repr((callable(cursor.primary_key) or cursor.primary_key, cursor.range_start)) for cursor in cursors}


def _refuse_repeats(cursors: list[Any], position: Json, states: tuple[Json, Json], has_rows: bool) -> None:
    before, after = states
    if any(one.lag or one.on_cursor_value_missing == "include" or one.primary_key in ((), []) and one.range_start != "open" for one in cursors):
        why = "its cursor has a lag or an empty primary key, or includes rows without a value"
    elif not position.get("hasRows"):
        return
    elif new := after.keys() - before.keys():
        why = f"it has no saved state for {', '.join(sorted(new))}"
    elif any(position.get("cursors", {}).get(path, now) != now for path, now in _settings(cursors).items()):
        why = "the primary key or range of its cursor has changed"
    elif has_rows and before and after == before:
        why = "it sends rows without advancing its cursor"
    else:
        return
    raise InvalidError(f"dlt would repeat rows: {why}", "dlt-cursor", "undo that, or pass `allow_repeats=True` and use a sink that upserts")


def _saved(state: Json) -> Json:
    """The parts of dlt's state, by the names of their source or module, resource and cursor."""
    found = {}
    for source, of_source in state.get("sources", {}).items():
        if shared := {key: value for key, value in of_source.items() if key != "resources"}:
            found[source] = shared
        for resource, own in of_source.get("resources", {}).items():
            found |= {f"{source}.{resource}.{cursor}": own for cursor in own.get("incremental", ["state"] if own else [])}
    return found
