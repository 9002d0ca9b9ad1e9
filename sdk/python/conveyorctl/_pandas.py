"""Reads a pandas frame a slice at a time. pandas' own stream converts all of it at once, and drops a named range index."""

import json
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime, UTC
from typing import Any

import pyarrow as pa

ROWS = 1 << 16
_ROW_LABELS = "__row_labels__"
# What `infer_dtype` calls the objects that pyarrow converts exactly.
_EXACT = {"empty", "string", "bytes", "boolean", "integer"}


def reader(frame: Any) -> pa.RecordBatchReader:
    columns = [_Column(label, values) for label, values in frame.items()]
    for level, label in enumerate(frame.index.names):
        values = frame.index.get_level_values(level)
        if label is not None and not (label in frame.columns and values.array.equals(frame[label].array)):
            columns.append(_Column(label, values))
    schema = pa.schema([(column.name, column.type) for column in columns])
    tables = (pa.Table.from_arrays([column.slice(start) for column in columns], schema=schema) for start in range(0, len(frame), ROWS))
    return pa.RecordBatchReader.from_batches(schema, (batch for table in tables for batch in table.to_batches()))


def is_frame(frame: Any) -> bool:
    return isinstance(frame, getattr(sys.modules.get("pandas"), "DataFrame", ()))


def with_named_index(frame: Any) -> Any:
    """An unnamed index of times or text, or with several levels, is data, unlike one of row numbers."""
    if not is_frame(frame) or None not in frame.index.names or frame.index.inferred_type in ("integer", "empty"):
        return frame
    # These are the names of `reset_index`.
    names = [name or ("index" if frame.index.nlevels == 1 else f"level_{level}") for level, name in enumerate(frame.index.names)]
    return frame if any(name in frame.columns for name, given in zip(names, frame.index.names) if given is None) else frame.rename_axis(names)


def with_row_labels(frame: Any, spec: Mapping[str, Any]) -> Any:
    """Keeps an unnamed index of integers, as a filter leaves it, for a pandas function that gets all rows first. Its result lacks it."""
    steps = spec.get("steps", ())
    first = next((step for step in steps if not (isinstance(step, dict) and step.keys() <= {"name", "filter"})), None)
    settings = first.get("python") if isinstance(first, dict) else None
    is_linear = len(spec.get("sources", ())) == 1 and not any(isinstance(part, dict) and "from" in part for part in (*steps, *spec.get("sinks", ())))
    if not (is_frame(frame) and is_linear and isinstance(settings, dict) and settings.get("takes") == "pandas" and frame.index.names == [None]):
        return frame
    is_position = frame.index.equals(sys.modules["pandas"].RangeIndex(len(frame)))
    return frame if is_position or frame.index.inferred_type != "integer" else frame.rename_axis(_ROW_LABELS)


def labelled(frame: Any, first: pa.RecordBatch) -> pa.RecordBatch:
    """The first rows of a frame with its categories, and with the metadata from which `to_pandas` restores its index and nullable types."""
    kinds = {str(label): kind for label, kind in frame.dtypes.items()}
    index = [name for name in first.schema.names if name not in kinds]
    for at, (name, kind) in enumerate(kinds.items()):
        if kind == "category":
            values = pa.array(frame.iloc[: len(first), at])
            labels = values.dictionary.cast(pa.string()) if values.dictionary.type == pa.large_string() else values.dictionary
            first = first.set_column(at, name, pa.DictionaryArray.from_arrays(values.indices, labels, ordered=kind.ordered))
    types = {name: str(kind) for name, kind in kinds.items() if str(kind).startswith(("Int", "UInt", "Float", "boolean"))} | dict.fromkeys(index, "object")
    columns = [{"name": None if name == _ROW_LABELS else name, "field_name": name, "pandas_type": "object", "numpy_type": kind, "metadata": None} for name, kind in types.items()]
    return first.replace_schema_metadata({"pandas": json.dumps({"index_columns": index, "columns": columns})})


class _Column:
    def __init__(self, label: object, values: Any) -> None:
        self.name, self._has_objects = str(label), values.dtype == object
        self._values = values.to_numpy() if isinstance(values.dtype, sys.modules["numpy"].dtype) else values.array
        if values.dtype == "category":
            categories = _Column(label, values.dtype.categories)
            for start in range(0, len(categories._values), ROWS):
                categories.slice(start, "category")
        with self._named():
            self.type = pa.infer_type(self._values, from_pandas=True) if self._has_objects else pa.array(self._values[:0]).type

    @contextmanager
    def _named(self) -> Iterator[None]:
        try:
            yield
        except (ValueError, TypeError, OverflowError, NotImplementedError) as error:
            raise TypeError(f"the column `{self.name}`: {error}") from error

    def slice(self, start: int, unit: str = "row") -> Any:
        values = self._values[start : start + ROWS]
        with self._named():
            array = pa.array(values, self.type if self._has_objects else None, from_pandas=True)
            # pyarrow cuts objects to the type that it has inferred, such as a time to a date.
            if self._has_objects and sys.modules["pandas"].api.types.infer_dtype(values) not in _EXACT:
                for row, (given, converted) in enumerate(zip(values, array.to_pylist()), start):
                    if not _is_same(given, converted):
                        raise ValueError(f"its value in {unit} {row} would change as {self.type}")
            return array


def _is_same(given: Any, converted: Any) -> bool:
    if isinstance(converted, dict):
        return isinstance(given, dict) and given.keys() <= converted.keys() and all(_is_same(given.get(key), item) for key, item in converted.items())
    if isinstance(converted, list):
        if hasattr(given, "dtype") and given.dtype.kind in "iuf" and given.tolist() == converted:
            return True
        return not isinstance(given, (str, bytes, dict)) and all(map(_is_same, given, converted))
    if converted is None:
        return bool(sys.modules["pandas"].isna(given))
    if isinstance(given, datetime) and given.tzinfo and getattr(converted, "tzinfo", None):
        given, converted = given.astimezone(UTC), converted.astimezone(UTC)
    return bool(given == converted) and (isinstance(converted, bool) or not isinstance(given, bool))
