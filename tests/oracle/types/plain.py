"""Values of any type in one form, so that what different libraries read can be compared: times as nanoseconds, text as text."""

import base64
import json
import re
import uuid
from datetime import date
from decimal import Decimal
from typing import Any

import pyarrow as pa

Columns = dict[str, list[Any]]

NANOS = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
DAY = 86_400 * 10**9
# Days before 1970 of the first day that Python's calendar has.
FIRST = 719_163


def one(scalar: pa.Scalar | None) -> Any:
    """A value that pyarrow holds."""
    if scalar is None or not scalar.is_valid:
        return None
    kind = scalar.type
    if isinstance(kind, pa.BaseExtensionType):
        value = one(scalar.value)
        return uuid.UUID(bytes=value) if kind.extension_name == "arrow.uuid" else value
    if pa.types.is_dictionary(kind) or pa.types.is_run_end_encoded(kind) or pa.types.is_union(kind):
        return one(scalar.value)
    if pa.types.is_map(kind):
        return {one(pair["key"]): one(pair["value"]) for pair in scalar.values}
    if pa.types.is_nested(kind) and not pa.types.is_struct(kind):
        return [one(item) for item in scalar.values]
    if pa.types.is_struct(kind):
        return {kind.field(i).name: one(scalar[i]) for i in range(kind.num_fields)}
    return leaf(scalar, kind)


def leaf(scalar: pa.Scalar, kind: pa.DataType) -> object:
    if pa.types.is_timestamp(kind):
        return ("instant" if kind.tz else "local", scalar.value * NANOS[kind.unit])
    if pa.types.is_date32(kind):
        return ("date", scalar.value)
    if pa.types.is_date64(kind):
        return ("date", scalar.value // 86_400_000)
    if pa.types.is_time(kind):
        return ("time", scalar.value * NANOS[kind.unit])
    if pa.types.is_duration(kind):
        return ("duration", scalar.value * NANOS[kind.unit])
    if pa.types.is_interval(kind):
        return ("interval", *scalar.as_py())
    if pa.types.is_float16(kind) or pa.types.is_float32(kind):
        return ("single", float(scalar.as_py()))
    return scalar.as_py()


def columns(table: pa.Table) -> Columns:
    """The columns of a table, by name, in the order of the column `row`."""
    order = sorted(range(table.num_rows), key=table["row"].to_pylist().__getitem__)
    return {name: [one(table[name][i]) for i in order] for name in table.column_names}


def days(year: int, month: int, day: int) -> int:
    """Days since 1970, of any year."""
    # 400 years have the same number of days wherever they begin.
    ages, year = divmod(year - 1, 400)
    return date(year + 1, month, day).toordinal() - FIRST + ages * 146_097


TIME = re.compile(
    r"(?:([+-]?\d{4,6})-(\d\d)-(\d\d))?(?:(?:^|[T ])(\d\d):(\d\d):(\d\d)(?:\.(\d{1,9}))?(Z|\+00:00)?)?"
)


def time(text: str) -> str | tuple[str, int]:
    """A date, time or both as ISO 8601 writes them; any other text as it is."""
    found = TIME.fullmatch(text)
    if not text or not found:
        return text
    year, month, day, hour, minute, second, fraction, zone = found.groups()
    nanos = 0
    if hour:
        nanos = (int(hour) * 3600 + int(minute) * 60 + int(second)) * 10**9 + int((fraction or "0").ljust(9, "0"))
    if year is None:
        return ("time", nanos)
    day = days(int(year), int(month), int(day))
    return ("date", day) if hour is None else ("instant" if zone else "local", day * DAY + nanos)


def written(value: object) -> object:
    """What text formats are to hold of a value: nested ones as JSON."""
    if isinstance(value, (bytes, bytearray)):
        return base64.b64encode(value).decode()
    if isinstance(value, uuid.UUID):
        return str(value)
    if isinstance(value, list):
        return [written(item) for item in value]
    if isinstance(value, dict):
        return {key: written(item) for key, item in value.items()}
    return value


def same(wanted: object, found: Any) -> bool:
    """Whether a value of a text format is the one that was written."""
    if isinstance(wanted, list):
        return isinstance(found, list) and len(wanted) == len(found) and all(map(same, wanted, found))
    if isinstance(wanted, dict):
        return isinstance(found, dict) and wanted.keys() == found.keys() and all(same(wanted[k], found[k]) for k in wanted)
    if isinstance(wanted, tuple) and wanted[0] == "single":
        return not isinstance(found, str) and pa.scalar(float(found), pa.float32()).as_py() == wanted[1]
    if isinstance(wanted, tuple):
        return isinstance(found, str) and time(found) == wanted
    if isinstance(wanted, float):
        return isinstance(found, (int, Decimal)) and float(found) == wanted
    return type(wanted) is type(found) and wanted == found or isinstance(wanted, Decimal) and wanted == found


def from_json(text: str) -> Any:
    return json.loads(text, parse_float=Decimal, parse_int=int)


def from_csv(text: str | None, wanted: object) -> object:
    """A cell: CSV has no types, so what is no text is read as JSON."""
    if text is None or isinstance(wanted, (str, tuple)) and not (isinstance(wanted, tuple) and wanted[0] == "single"):
        return text
    return from_json(text)
