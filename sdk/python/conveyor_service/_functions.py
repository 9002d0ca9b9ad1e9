"""Calls a step's function on rows, batches, groups or the whole input. It gets only the user's columns."""

import copy
import functools
import importlib
import inspect
import threading
import uuid
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext, suppress
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from ._batch_check import BatchCheck
from ._calls import snapshot
from ._columns import misfit
from ._frames import Frames, Labels, as_rows, with_dates
from ._kept import RUN, Kept
from ._kinds import ROW, BadRows, Fatal, Service, Stage, Unavailable
from ._planning import Planning, Sample
from ._tables import to_table, with_columns

Failed = Callable[[Sequence[int], BaseException], None]
"""Takes the indices of rows that become dead letters, and the reason."""

_CHOICE = (
    'say what it is called on: `per="input"` for all rows at once, `groupBy=["COLUMN"]` for each group, '
    'or `per="batch"` if batches of any size will do. In YAML, write `per: input`'
)


class Function:
    """A service in one step, with the settings of connectors/service/src/function.rs."""

    def __init__(self, service: Service, stage: Stage, settings: Mapping[str, Any], frames: Frames, kept: Kept) -> None:
        self._service, self._frames, self._check = service, frames, BatchCheck()
        self.per, self.key, self._needs_origins = settings["per"], settings["groupBy"], settings["needsOrigins"]
        self.frame = frames.samples.get(settings["frame"])
        """The first rows of a frame, if the function gets those unchanged."""
        self._has_fitted = False
        self._kept, self._pass = kept, settings.get("sampleRun") or RUN
        self.labels = Labels(frames, settings["frame"], settings["timeZone"])
        function = service._bind(stage)[0]
        self._takes = settings["takes"] or _annotated(function)
        self._turn = nullcontext() if settings["isConcurrent"] or inspect.iscoroutinefunction(function) else threading.Lock()
        self._name = getattr(service, "__name__", service.name)

    def result(self, batch: pa.RecordBatch, stage: Stage) -> Any:
        rows: Any = self.labels.restore(batch)
        dates = self.labels.read_dates(batch.schema) if self._takes == "pandas" else []
        if self._takes != "arrow":
            rows = rows.to_pandas(date_as_object=not dates) if self._takes == "pandas" else importlib.import_module("polars").from_arrow(rows)
            rows = self.labels.with_enums(rows) if self._takes == "polars" else rows
        try:
            with self._turn:
                return with_dates(as_rows(self._service.apply(rows, stage), self.labels.index, self.per in ("group", "input")), dates)
        except (AttributeError, TypeError) as error:
            if self._takes == "arrow" and "pyarrow.lib." in str(error):
                error.add_note('The function gets an Arrow batch. For a data frame, give the step `takes="pandas"` or `takes="polars"`.')
            raise

    def _first_result(self, batch: pa.RecordBatch, stage: Stage) -> Any:
        """The same, unless planning has already called the function on these rows."""
        return self._kept.call(self._pass, batch, lambda: self.result(batch, stage))

    def answer(self, batch: pa.RecordBatch, stage: Stage, planned: pa.Schema, failed: Failed) -> tuple[pa.Table, pa.Array]:
        """The result, and for each of its rows the index of the input row."""
        table, origins = self._call(batch, stage, planned, failed)
        if not table.num_rows:
            return planned.empty_table(), origins
        if self._service.schema is None:
            self._check_columns(table, planned)
        return table, origins

    def _call(self, batch: pa.RecordBatch, stage: Stage, planned: pa.Schema, failed: Failed) -> tuple[pa.Table, pa.Array]:
        if self.per in ("row", "group"):
            parts, origins = self._each_row(batch, stage, failed) if self.per == "row" else self._each_group(batch, stage, planned, failed)
            return with_columns(parts, planned), pa.array(origins, pa.uint32())
        ranges = [(0, len(batch))] if self.per == "input" else list(self._kept.parts(batch))
        if len(ranges) == 1:
            return self._one_batch(batch, stage, planned)
        tables, indices = [], []
        for start, end in ranges:
            try:
                table, own = self._one_batch(batch[start:end], stage, planned)
            except BadRows as bad:
                raise BadRows({start + at: why for at, why in bad.messages.items()}) from None
            tables.append(table)
            indices.append(pc.add(own, pa.scalar(start, pa.uint32())))
        return with_columns(tables, planned), pa.concat_arrays(indices)

    def _one_batch(self, batch: pa.RecordBatch, stage: Stage, planned: pa.Schema) -> tuple[pa.Table, pa.Array]:
        def call(rows: pa.RecordBatch) -> pa.Table:
            return with_columns(self.result(rows, stage), planned)

        table = with_columns(self._first_result(batch, stage), planned)
        if self.per == "auto" and self._pass == RUN and (what := self._check.difference(call, batch, table)):
            raise Fatal(f"`{self._name}` is called on batches of rows, but {what} depends on the other rows of a batch", _CHOICE)
        if self.per != "input" and 0 < len(table) != len(batch):
            if (found := _origins_by_key(batch, table)) is not None:
                return table, found
            if self._needs_origins and self.per == "batch":
                why = f"`{self._name}` drops or adds rows, and the pipeline must know which input row each result comes from"
                raise Fatal(why, 'return a column that is unique in the input, such as an id, or use `per="row"`')
            if self._needs_origins:
                singles = [call(batch.slice(at, 1)) for at in range(len(batch))]
                return to_table(singles, planned), pa.array([at for at, rows in enumerate(singles) for _ in range(len(rows))], pa.uint32())
        return table, pc.min_element_wise(_positions(len(table)), len(batch) - 1).cast(pa.uint32())

    def _each_row(self, batch: pa.RecordBatch, stage: Stage, failed: Failed) -> tuple[list[Any], list[int]]:
        results: list[Any] = []
        origins: list[int] = []
        for at, row in enumerate(self.labels.restore(batch).to_pylist()):
            try:
                with self._turn:
                    result = self._kept.call(self._pass, row, functools.partial(self._outcome, row, stage))
                if isinstance(result, Exception):
                    raise result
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

    def _outcome(self, row: dict[str, Any], stage: Stage) -> Any:
        """The result for a row, or its exception. One that is kept is copied, since the function may change it in its next call."""
        try:
            result = self._service.apply(row, stage)
        except Unavailable:
            raise
        except Exception as error:
            return error
        return result if self._pass == RUN else snapshot(result)

    def _each_group(self, batch: pa.RecordBatch, stage: Stage, planned: pa.Schema, failed: Failed) -> tuple[list[Any], list[int]]:
        results, origins = [], []
        for rows in self.groups(batch):
            try:
                result = self._first_result(batch.take(rows), stage)
                table = to_table([] if result is None else result, planned)
            except Unavailable:
                raise
            except BadRows as bad:
                raise BadRows({rows[at]: why for at, why in bad.messages.items()}) from None
            except Exception as error:
                failed(rows, error)
                continue
            for name in reversed(self.key):
                if name not in table.schema.names:
                    table = table.add_column(0, name, pa.repeat(batch[name][rows[0]], len(table)))
            results.append(table)
            origins += rows[: len(table)] + rows[-1:] * (len(table) - len(rows))
        return results, origins

    def groups(self, batch: pa.RecordBatch) -> list[list[int]]:
        # `take` copies the keys into aligned buffers, without which `group_by` prints a warning.
        positions = _positions(len(batch))
        keys = pa.table(batch.select(self.key).take(positions)).append_column(ROW, positions)
        return sorted(keys.group_by(self.key, use_threads=False).aggregate([(ROW, "list")])[f"{ROW}_list"].to_pylist())

    def _misfit(self, table: pa.Table, planned: pa.Schema) -> pa.Field | None:
        dates = [field.name for field in planned if pa.types.is_date(field.type) and field.name in table.schema.names and self._takes == "pandas"]
        times = (table.schema.field(name) for name in dates if pa.types.is_timestamp(table[name].type))
        with_hours = (one for one in times if pc.any(pc.not_equal(pc.floor_temporal(table[one.name], unit="day"), table[one.name])).as_py())
        return misfit(table, planned) or next(with_hours, None)

    def _check_columns(self, table: pa.Table, planned: pa.Schema) -> None:
        """Stops if the columns were inferred wrongly. A value that does not fit a declared type is its row's fault."""
        if missing := [name for name in planned.names if name not in table.schema.names]:
            why = f"returns no column `{missing[0]}`, unlike when it was planned"
        elif (field := self._misfit(table, planned)) is None:
            self._has_fitted = True
            return
        elif field.name not in planned.names:
            why = f"returns the column `{field.name}`, unlike when it was planned"
        elif self.per not in ("group", "input") and self._is_declared(table.select([field.name]), planned):
            return
        else:
            why = f"returns `{field.name}` as {field.type}, but it was planned as {planned.field(field.name).type}"
        columns = [one if self._misfit(table.select([one.name]), planned) else planned.field(one.name) for one in table.schema]
        raise Fatal(f"`{self._name}` {why}", columns=pa.schema(columns))

    def _is_declared(self, column: pa.Table, planned: pa.Schema) -> bool:
        if self._kept.declared is not None:
            return column.schema.names[0] in self._kept.declared
        # Another process has planned it. An inferred type fits the first values.
        return not self._has_fitted and self._misfit(column.drop_null()[:1], planned) is not None

    def infer(self, given: pa.Schema, stage: Stage, declared: pa.Schema, sample: Sample) -> pa.Schema:
        """Calls the function without rows, and then on the first rows if its columns depend on them."""
        given = pa.schema([field for field in given if not self._service.columns or field.name in self._service.columns])
        self._kept.declared = declared.names
        planning = copy.copy(self)
        planning._pass = uuid.uuid4().hex
        found = Planning(planning, given, stage, sample).columns(declared)
        self._frames.returned_zones |= {field.name: field.type.tz for field in found if getattr(field.type, "tz", None)}
        return found

    def rows_of(self, rows: pa.RecordBatch, stage: Stage, failed: Callable[[BaseException], None]) -> pa.Table:
        """The result of one call, with the columns that it happens to have."""
        if self.per in ("row", "group"):
            return self._call(rows, stage, pa.schema([]), lambda _, error: failed(error))[0]
        return to_table(self._first_result(rows, stage), rows.schema)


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
