"""Calls a step's function on rows, batches, groups or the whole input. It gets only the user's columns."""

import importlib
import inspect
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from ._batch_check import BatchCheck
from ._columns import is_alike, is_untyped, made_up, misfit, result_type
from ._frames import Frames, Labels, as_rows, with_dates
from ._kinds import ROW, BadRows, Fatal, Service, Stage, Unavailable
from ._tables import to_table, untyped_nulls, with_columns

Failed = Callable[[Sequence[int], BaseException], None]
"""Takes the indices of rows that become dead letters, and the reason."""

SAMPLE_ROWS = 16
SAMPLE_GROUPS = 3
_TEXTS = ("{}", "2020-01-{:02}", "name{}@example.com a-b,c/d")
_CHOICE = (
    'say what it is called on: `per="input"` for all rows at once, `groupBy=["COLUMN"]` for each group, '
    'or `per="batch"` if batches of any size will do. In YAML, write `per: input`'
)


class Function:
    """A service in one step, with the settings of connectors/service/src/function.rs."""

    def __init__(self, service: Service, stage: Stage, settings: Mapping[str, Any], frames: Frames) -> None:
        self._service, self._frames, self._check = service, frames, BatchCheck()
        self._per, self._key, self._needs_origins = settings["per"], settings["groupBy"], settings["needsOrigins"]
        self._sample = frames.samples.get(settings["frame"])
        self._labels = Labels(frames, settings["frame"], settings["timeZone"])
        function = service._bind(stage)[0]
        self._takes = settings["takes"] or _annotated(function)
        self._turn = nullcontext() if settings["isConcurrent"] or inspect.iscoroutinefunction(function) else threading.Lock()
        self._name = getattr(service, "__name__", service.name)

    def _result(self, batch: pa.RecordBatch, stage: Stage) -> Any:
        rows: Any = self._labels.restore(batch)
        dates = self._labels.read_dates(batch.schema) if self._takes == "pandas" else []
        if self._takes != "arrow":
            rows = rows.to_pandas(date_as_object=not dates) if self._takes == "pandas" else importlib.import_module("polars").from_arrow(rows)
        try:
            with self._turn:
                return with_dates(as_rows(self._service.apply(rows, stage), self._labels.index, self._per in ("group", "input")), dates)
        except (AttributeError, TypeError) as error:
            if self._takes == "arrow" and "pyarrow.lib." in str(error):
                _add_note(error, 'The function gets an Arrow batch. For a data frame, give the step `takes="pandas"` or `takes="polars"`.')
            raise

    def answer(self, batch: pa.RecordBatch, stage: Stage, planned: pa.Schema, failed: Failed) -> tuple[pa.Table, pa.Array]:
        """The result, and for each of its rows the index of the input row."""
        table, origins = self._call(batch, stage, planned, failed)
        if not table.num_rows:
            return planned.empty_table(), origins
        if self._service.schema is None:
            self._check_columns(table, batch.schema, stage, planned)
        return table, origins

    def _call(self, batch: pa.RecordBatch, stage: Stage, planned: pa.Schema, failed: Failed) -> tuple[pa.Table, pa.Array]:
        if self._per in ("row", "group"):
            parts, origins = self._each_row(batch, stage, failed) if self._per == "row" else self._each_group(batch, stage, planned, failed)
            return with_columns(parts, planned), pa.array(origins, pa.uint32())

        def call(rows: pa.RecordBatch) -> pa.Table:
            return with_columns(self._result(rows, stage), planned)

        table = call(batch)
        if self._per == "auto" and (what := self._check.difference(call, batch, table)):
            raise Fatal(f"`{self._name}` is called on batches of rows, but {what} depends on the other rows of a batch", _CHOICE)
        if self._per != "input" and 0 < len(table) != len(batch):
            if (found := _origins_by_key(batch, table)) is not None:
                return table, found
            if self._needs_origins and self._per == "batch":
                why = f"`{self._name}` drops or adds rows, and the pipeline must know which input row each result comes from"
                raise Fatal(why, 'return a column that is unique in the input, such as an id, or use `per="row"`')
            if self._needs_origins:
                singles = [call(batch.slice(at, 1)) for at in range(len(batch))]
                return to_table(singles, planned), pa.array([at for at, rows in enumerate(singles) for _ in range(len(rows))], pa.uint32())
        return table, pc.min_element_wise(_positions(len(table)), len(batch) - 1).cast(pa.uint32())

    def _each_row(self, batch: pa.RecordBatch, stage: Stage, failed: Failed) -> tuple[list[Any], list[int]]:
        results: list[Any] = []
        origins: list[int] = []
        for at, row in enumerate(self._labels.restore(batch).to_pylist()):
            try:
                with self._turn:
                    result = self._service.apply(row, stage)
                rows = [] if result is None else result if isinstance(result, list) else [result]
                if not all(isinstance(one, Mapping) for one in rows):
                    raise TypeError(f"the function returned {result!r:.80} instead of a dict, a list of dicts or None")
            except Unavailable:
                raise
            except Exception as error:
                failed([at], error)
                continue
            results += map(dict, rows)
            origins += [at] * len(rows)
        return results, origins

    def _each_group(self, batch: pa.RecordBatch, stage: Stage, planned: pa.Schema, failed: Failed) -> tuple[list[Any], list[int]]:
        results, origins = [], []
        for rows in self._groups(batch):
            try:
                result = self._result(batch.take(rows), stage)
                table = to_table([] if result is None else result, planned)
            except Unavailable:
                raise
            except BadRows as bad:
                raise BadRows({rows[at]: why for at, why in bad.messages.items()}) from None
            except Exception as error:
                failed(rows, error)
                continue
            for name in reversed(self._key):
                if name not in table.schema.names:
                    table = table.add_column(0, name, pa.repeat(batch[name][rows[0]], len(table)))
            results.append(table)
            origins += rows[: len(table)] + rows[-1:] * (len(table) - len(rows))
        return results, origins

    def _groups(self, batch: pa.RecordBatch) -> list[list[int]]:
        # `take` copies the keys into aligned buffers, without which `group_by` prints a warning.
        positions = _positions(len(batch))
        keys = pa.table(batch.select(self._key).take(positions)).append_column(ROW, positions)
        return sorted(keys.group_by(self._key, use_threads=False).aggregate([(ROW, "list")])[f"{ROW}_list"].to_pylist())

    def _misfit(self, table: pa.Table, planned: pa.Schema) -> pa.Field | None:
        dates = [field.name for field in planned if pa.types.is_date(field.type) and field.name in table.schema.names and self._takes == "pandas"]
        times = (table.schema.field(name) for name in dates if pa.types.is_timestamp(table[name].type))
        with_hours = (one for one in times if pc.any(pc.not_equal(pc.floor_temporal(table[one.name], unit="day"), table[one.name])).as_py())
        return misfit(table, planned) or next(with_hours, None)

    def _check_columns(self, table: pa.Table, given: pa.Schema, stage: Stage, planned: pa.Schema) -> None:
        """Stops if the columns were inferred wrongly. A value that does not fit a declared type is its row's fault."""
        if missing := [name for name in planned.names if name not in table.schema.names]:
            why = f"returns no column `{missing[0]}`, unlike when it was planned"
        elif (field := self._misfit(table, planned)) is None:
            return
        elif field.name not in planned.names:
            why = f"returns the column `{field.name}`, unlike when it was planned"
        else:
            kind, was_inferred = planned.field(field.name).type, self._per in ("group", "input")
            with suppress(Exception):
                was_inferred = was_inferred or is_alike(self.infer(given, stage, pa.schema([])).field(field.name).type, kind)
            if not was_inferred:
                return
            why = f"returns `{field.name}` as {field.type}, but it was planned as {kind}"
        columns = [one if self._misfit(table.select([one.name]), planned) else planned.field(one.name) for one in table.schema]
        raise Fatal(f"`{self._name}` {why}", columns=pa.schema(columns))

    def infer(self, given: pa.Schema, stage: Stage, declared: pa.Schema) -> pa.Schema:
        """Calls the function without rows, and then with sample rows until each of its columns has had a value."""
        given = pa.schema([field for field in given if not self._service.columns or field.name in self._service.columns])
        empty, is_known = pa.schema([]), False
        if self._per not in ("row", "group"):
            with suppress(Exception):
                result = self._result(pa.RecordBatch.from_pylist([], schema=given), stage)
                empty = to_table(result, given).schema
                is_typed = not is_untyped(result) and pa.null() not in empty.types and self._per != "input"
                is_known = bool(empty.names) and (is_typed or set(empty.names) <= set(declared.names))
        failures: list[BaseException] = []
        types = {} if is_known else self._sampled(given, stage, empty, failures)
        types = types or dict(zip(empty.names, empty.types))
        if not set(declared.names) <= types.keys():
            return declared
        if not types:
            error = failures[0] if failures else TypeError("it has returned no rows")
            _add_note(error, f"Its input has these columns: {', '.join(f'{field.name} {field.type}' for field in given)}")
            if index := [name for name in self._labels.index if name in given.names]:
                _add_note(error, f"A pandas frame has {', '.join(index)} as its index, as the input had: `reset_index()` makes them columns")
            raise error
        self._frames.returned_zones |= {name: kind.tz for name, kind in types.items() if getattr(kind, "tz", None)}
        return pa.schema([(name, kind if kind != pa.null() else given.field(name).type if name in given.names else pa.string()) for name, kind in types.items()])

    def _sampled(self, given: pa.Schema, stage: Stage, empty: pa.Schema, failures: list[BaseException]) -> dict[str, pa.DataType]:
        types: dict[str, pa.DataType] = {}
        without_values: list[str] = []
        for rows in self._samples(given):
            try:
                if self._per in ("row", "group"):
                    table, _ = self._call(rows, stage, pa.schema([]), lambda _, error: failures.append(error))
                else:
                    table = to_table(self._result(rows, stage), given)
            except Unavailable:
                raise
            except Exception as error:
                failures.append(error)
                continue
            if table.num_rows:
                names = [name for name in table.schema.names if not types or name in without_values]
                types |= {name: result_type(name, _first_values(table[name], name, empty), empty, rows) for name in names}
                without_values = [field.name for field in untyped_nulls(table.select(names)).schema if field.type == pa.null()]
                if not without_values:
                    break
        return types

    def _samples(self, given: pa.Schema) -> Iterator[pa.RecordBatch]:
        """The first rows of a frame only if the function gets those anyway: an earlier step might filter or mask them."""
        real = None
        with suppress(pa.ArrowException, KeyError, IndexError):
            real = None if self._sample is None else self._sample.select(given.names).cast(given).combine_chunks().to_batches()[0]
        if real is not None and len(real):
            if self._per == "group":
                yield real.take([at for rows in self._groups(real)[:SAMPLE_GROUPS] for at in rows])
            else:
                yield real if self._per == "input" else real[:SAMPLE_ROWS]
                # One of them may be a bad row.
                yield from (real.slice(at, 1) for at in range(min(len(real), 3)))
        for text in _TEXTS if pa.string() in given.types else _TEXTS[:1]:
            yield pa.record_batch([self._made_up(field, text) for field in given], schema=given)

    def _made_up(self, field: pa.Field, text: str) -> pa.Array:
        values, categories = made_up(field.type), self._labels.categories(field.name)
        if categories is not None and len(categories) and categories.type == field.type:
            values = categories.take([at % len(categories) for at in range(len(values))])
        elif field.type == pa.string():
            values = pa.array([text.format(at + 1) for at in range(len(values))])
        return values.take([0] * len(values)) if field.name in self._key else values


def _first_values(column: pa.ChunkedArray, name: str, empty: pa.Schema) -> pa.ChunkedArray:
    values = column.cast(pa.string()) if pa.types.is_string_view(column.type) else column
    with suppress(pa.ArrowException):
        values = values.drop_null()
        # pandas has made floats of integers next to nulls.
        if column.null_count and pa.types.is_floating(column.type) and name in empty.names and pa.types.is_integer(empty.field(name).type):
            values = values.cast(empty.field(name).type)
    return values[:SAMPLE_ROWS]


def _annotated(function: Callable[..., Any]) -> str:
    with suppress(ValueError, StopIteration):
        kind = next(iter(inspect.signature(function).parameters.values())).annotation
        library = (kind if isinstance(kind, str) else getattr(kind, "__module__", "")).partition(".")[0]
        return {"pd": "pandas", "pandas": "pandas", "pl": "polars", "polars": "polars"}.get(library, "arrow")
    return "arrow"


def _positions(count: int) -> pa.Array:
    return pc.indices_nonzero(pa.repeat(True, count)).cast(pa.int64())


def _origins_by_key(batch: pa.RecordBatch, result: pa.Table) -> pa.Array | None:
    """Finds the input rows by a column that is unique among them, and that the result has passed on."""
    for name in batch.schema.names:
        with suppress(pa.ArrowException):
            if name in result.schema.names and pc.count_distinct(batch[name]).as_py() == len(batch):
                found = pc.index_in(result[name].cast(batch[name].type), batch[name]).combine_chunks()
                if not found.null_count:
                    return found.cast(pa.uint32())
    return None


def _add_note(error: BaseException, note: str) -> None:
    if sys.version_info >= (3, 11):
        error.add_note(note)
    else:
        error.args = (f"{error}\n{note}",)
