"""Finds the columns of a step's function from its first results."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

import pyarrow as pa

from ._columns import is_untyped, made_up, misfit, result_type
from ._kinds import Stage, Unavailable
from ._tables import to_table, untyped_nulls

if TYPE_CHECKING:
    from ._functions import Function

SAMPLE_ROWS = 16
"""A function is called on so many rows, and on more only while one of its columns has had no value."""
MOST_ROWS = 1024
SAMPLE_GROUPS = 3
_TEXTS = ("{}", "2020-01-{:02}", "name{}@example.com a-b,c/d")


class NeedsSample(Exception):
    """The columns depend on rows, which the caller has offered to read."""


@dataclass
class Sample:
    """What the planner knows of a function's input."""

    is_offered: bool = False
    rows: pa.Table | None = None
    """The first real rows. None if they cannot be read before the run."""
    earlier: pa.Schema | None = None
    """The columns in the plan whose output this run continues."""


class Planning:
    """One search for the columns of a function."""

    def __init__(self, function: "Function", given: pa.Schema, stage: Stage, sample: Sample) -> None:
        self._function, self._given, self._stage, self._sample = function, given, stage, sample
        self._empty = pa.schema([])
        """The columns of the result without rows."""
        self._failures: list[BaseException] = []

    def columns(self, declared: pa.Schema) -> pa.Schema:
        function, given, is_known = self._function, self._given, False
        if function.per not in ("row", "group"):
            with suppress(Exception):
                result = function.result(pa.RecordBatch.from_pylist([], schema=given), self._stage)
                self._empty = to_table(result, given).schema
                is_typed = not is_untyped(result) and pa.null() not in self._empty.types and function.per != "input"
                is_known = bool(self._empty.names) and (is_typed or set(self._empty.names) <= set(declared.names))
        types = {} if is_known else self._sampled()
        without_rows = self._empty if is_known or self._sample.earlier is None else self._sample.earlier
        types = types or dict(zip(without_rows.names, without_rows.types))
        if not set(declared.names) <= types.keys() or declared.names and not types:
            return declared
        if not types:
            raise self._failure()
        return pa.schema([(name, kind if kind != pa.null() else given.field(name).type if name in given.names else pa.string()) for name, kind in types.items()])

    def _failure(self) -> BaseException:
        error = self._failures[0] if self._failures else TypeError("it has returned no rows")
        error.add_note(f"Its input has these columns: {', '.join(f'{field.name} {field.type}' for field in self._given)}")
        if index := [name for name in self._function.labels.index if name in self._given.names]:
            error.add_note(f"A pandas frame has {', '.join(index)} as its index, as the input had: `reset_index()` makes them columns")
        return error

    def _sampled(self) -> dict[str, pa.DataType]:
        """Calls the function until each of its columns has had a value."""
        types: dict[str, pa.DataType] = {}
        typed: set[str] = set()
        earlier = self._sample.earlier or pa.schema([])
        for rows, may_be_last in self._pieces():
            try:
                table = self._function.rows_of(rows, self._stage, self._failures.append)
            except Unavailable:
                raise
            except Exception as error:
                self._failures.append(error)
                continue
            without_values = {field.name for field in untyped_nulls(table).schema if field.type == pa.null()}
            for name in table.schema.names if table.num_rows else ():
                kind = result_type(name, _first_values(table[name], name, self._empty), self._empty, rows)
                # Earlier output has this type, which other rows may have shown.
                if name in earlier.names and not misfit(table.select([name]), earlier):
                    kind, without_values = earlier.field(name).type, without_values - {name}
                if name not in typed or pa.types.is_integer(types[name]) and pa.types.is_floating(kind) and name not in without_values:
                    types[name] = kind
                typed |= {name} - without_values
            if types and typed == types.keys() and (may_be_last or typed == set(earlier.names)):
                break
        return types

    def _pieces(self) -> Iterator[tuple[pa.RecordBatch, bool]]:
        """The rows of each call, and whether enough have been tried after it."""
        function, real = self._function, self._real_rows()
        if real is None:
            if self._sample.rows is None or self._sample.earlier is None:
                yield from ((rows, True) for rows in self._made_up())
        elif function.per == "group":
            groups = function.groups(real)[:MOST_ROWS]
            yield from ((real.take(rows), number + 1 >= SAMPLE_GROUPS) for number, rows in enumerate(groups))
        elif function.per == "input":
            yield real, True
        else:
            failures = len(self._failures)
            if function.per == "auto":
                yield real[:MOST_ROWS], True
            # Single rows are found again in batches of any size, and one of a batch may be a bad row.
            if function.per != "auto" or len(self._failures) > failures:
                most = MOST_ROWS if function.per == "row" else 4 * SAMPLE_ROWS
                yield from ((real.slice(at, 1), at + 1 >= SAMPLE_ROWS) for at in range(min(len(real), most)))

    def _real_rows(self) -> pa.RecordBatch | None:
        for rows in (self._function.frame, self._sample.rows):
            with suppress(pa.ArrowException, KeyError, IndexError):
                if rows is not None and rows.num_rows:
                    return rows.select(self._given.names).cast(self._given).combine_chunks().to_batches()[0]
        if self._sample.is_offered:
            raise NeedsSample
        return None

    def _made_up(self) -> Iterator[pa.RecordBatch]:
        """For an input that has no rows before the run, such as a queue. Earlier releases plan such a function without a declaration."""
        for text in _TEXTS if pa.string() in self._given.types else _TEXTS[:1]:
            yield pa.record_batch([self._made_up_column(field, text) for field in self._given], schema=self._given)

    def _made_up_column(self, field: pa.Field, text: str) -> pa.Array:
        values, categories = made_up(field.type), self._function.labels.categories(field.name)
        if categories is not None and len(categories) and categories.type == field.type:
            values = categories.take([at % len(categories) for at in range(len(values))])
        elif field.type == pa.string():
            values = pa.array([text.format(at + 1) for at in range(len(values))])
        return values.take([0] * len(values)) if field.name in self._function.key else values


def _first_values(column: pa.ChunkedArray, name: str, empty: pa.Schema) -> pa.ChunkedArray:
    values = column.cast(pa.string()) if pa.types.is_string_view(column.type) else column
    with suppress(pa.ArrowException):
        values = values.drop_null()
        # pandas has made floats of integers next to nulls.
        if column.null_count and pa.types.is_floating(column.type) and name in empty.names and pa.types.is_integer(empty.field(name).type):
            values = values.cast(empty.field(name).type)
    return values[:SAMPLE_ROWS]


