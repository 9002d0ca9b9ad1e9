"""Writes a file of each format with a column of every type that the format has; six rows, null among them.

Usage: inputs.py FOLDER"""

import struct
import sys
import uuid
from collections.abc import Sequence
from decimal import Decimal, getcontext
from pathlib import Path

import duckdb
import fastavro
import numpy
import pyarrow as pa
import pyarrow.ipc
import pyarrow.parquet

getcontext().prec = 100
ROWS = 6
# The years 1066, 1969, 1970, 2024 and 2500; and what nanoseconds can hold of that.
SECONDS = [-28_502_755_200, -1, 0, 1_704_110_400, 16_725_225_600, None]
NEAR = [-9_223_372_036, -1, 0, 1_704_110_400, 9_223_372_036, None]
DAYS = [-329_893, -1, 0, 19_723, 193_579, None]
UNITS = {"s": 1, "ms": 10**3, "us": 10**6, "ns": 10**9}
TEXTS = ["a", "", 'Grüße, "𝄞"\n2', "a rather long word, that is", None, "01067"]
BYTES = [b"a", b"", b"\x00\xff\x80", b"more than twelve bytes", None, b"x"]
LISTS = [[1, None, 3], [], None, [2**40], [0], [7]]
IDS = [uuid.UUID(int=n * 2**90 + n) for n in range(5)] + [None]


def integers(bits: int, signed: bool) -> list[int | None]:
    """The least, the greatest and some between."""
    least, greatest = (-(2 ** (bits - 1)), 2 ** (bits - 1) - 1) if signed else (0, 2**bits - 1)
    return [least, 0, 1, 7, greatest, None]


def moments(unit: str) -> list[int | None]:
    """Points in time with as many digits as the unit has, where it can."""
    per = UNITS[unit]
    fraction = per // 1000 * 123
    return [None if s is None else s * per + (fraction if 0 <= s < 9e9 else 0) for s in (NEAR if unit == "ns" else SECONDS)]


def numbers() -> dict[str, pa.Array]:
    columns = {"null": pa.nulls(ROWS), "bool": pa.array([True, False, True, False, True, None])}
    for bits in (8, 16, 32, 64):
        columns[f"int{bits}"] = pa.array(integers(bits, True), getattr(pa, f"int{bits}")())
        columns[f"uint{bits}"] = pa.array(integers(bits, False), getattr(pa, f"uint{bits}")())
    halves = [numpy.float16(x) for x in (0.1, -2.5, 0, 65504, 6e-8)]
    columns["float16"] = pa.array([*halves, None], pa.float16())
    columns["float32"] = pa.array([0.1, -2.5, 0, 3.4e38, 1e-45, None], pa.float32())
    columns["float64"] = pa.array([0.1, -2.5, 0, 1.7976931348623157e308, 5e-324, None])
    for bits, precision, scale in ((32, 9, 2), (64, 18, 5), (128, 38, 10), (256, 60, 10)):
        last = Decimal(1).scaleb(-scale)
        most = Decimal("9" * precision).scaleb(-scale)
        values = [Decimal("1.5"), -most, Decimal(0), most, last, None]
        columns[f"decimal{bits}"] = pa.array(values, getattr(pa, f"decimal{bits}")(precision, scale))
    hundreds = [Decimal(n) for n in (1500, -100, 0, 999_900, 100)]
    columns["decimal_of_hundreds"] = pa.array([*hundreds, None], pa.decimal128(10, -2))
    return columns


def times() -> dict[str, pa.Array]:
    columns = {"date32": pa.array(DAYS, pa.int32()).cast(pa.date32())}
    columns["date64"] = pa.array([day and day * 86_400_000 for day in DAYS], pa.int64()).cast(pa.date64())
    for unit, per in UNITS.items():
        of_day = [0, per, 45_297 * per - 1, 86_400 * per - 1, None, 60 * per]
        whole, kind = (pa.int32(), pa.time32) if unit in ("s", "ms") else (pa.int64(), pa.time64)
        columns[f"time_{unit}"] = pa.array(of_day, whole).cast(kind(unit))
        for name, zone in (("local", None), ("utc", "UTC"), ("berlin", "Europe/Berlin")):
            columns[f"{name}_{unit}"] = pa.array(moments(unit), pa.int64()).cast(pa.timestamp(unit, zone))
        spans: list[object] = [-per, 0, 1, 400 * 86_400 * per, 2**62, None]
        columns[f"duration_{unit}"] = pa.array(spans, pa.int64()).cast(pa.duration(unit))
    spans = [(1, 2, 3_000_000), (0, 0, 0), (0, 1, 0), (12, 0, 0), (0, 1, 86_400 * 10**9), None]
    columns["interval"] = pa.array(spans, pa.month_day_nano_interval())
    return columns


def texts() -> dict[str, pa.Array]:
    columns = {name: pa.array(TEXTS, getattr(pa, name)()) for name in ("string", "large_string", "string_view")}
    columns |= {name: pa.array(BYTES, getattr(pa, name)()) for name in ("binary", "large_binary", "binary_view")}
    columns["fixed_binary"] = pa.array([b"abcde", b"\0" * 5, b"\xff" * 5, None, b"12345", b" " * 5], pa.binary(5))
    columns["uuid"] = pa.array([one and one.bytes for one in IDS], pa.uuid())
    columns["json"] = pa.ExtensionArray.from_storage(pa.json_(), pa.array(['{"a": 1}', "[]", "null", '"x"', None, "1"]))
    columns["bool8"] = pa.ExtensionArray.from_storage(pa.bool8(), pa.array([0, 1, 1, 0, None, 1], pa.int8()))
    keys = pa.array([0, 1, None, 2, 0, 1], pa.int8())
    columns["dictionary"] = pa.DictionaryArray.from_arrays(keys, pa.array(["a", None, "c"]))
    columns["dictionary_of_integers"] = pa.DictionaryArray.from_arrays(keys, pa.array([5, None, 7], pa.int32()))
    columns["runs"] = pa.RunEndEncodedArray.from_arrays(pa.array([2, 3, 6], pa.int32()), pa.array(["a", None, "c"]))
    return columns


def nested() -> dict[str, pa.Array]:
    kinds = {"list": pa.list_, "large_list": pa.large_list, "list_view": pa.list_view, "large_list_view": pa.large_list_view}
    columns = {name: pa.array(LISTS, kind(pa.int64())) for name, kind in kinds.items()}
    columns["fixed_list"] = pa.array([[1, 2], [None, 3], None, [4, 5], [0, 0], [6, 7]], pa.list_(pa.int16(), 2))
    columns["list_of_text"] = pa.array([["a", None, ""], [], None, TEXTS, ["x"], [None]])
    pair = pa.struct([("a", pa.int32()), ("b", pa.large_string())])
    columns["struct"] = pa.array([{"a": 1, "b": "x"}, {"a": None, "b": ""}, None, {"b": None}, {"a": 4}, {}], pair)
    moment = pa.StructArray.from_arrays([pa.array(moments("s"), pa.timestamp("s", "UTC")), times()["date64"]], ["t", "d"])
    columns["struct_of_times"] = moment
    entries: list[object] = [[("a", 1)], [], None, [("b", None), ("c", 3)], [("d", 4)], [("", 0)]]
    columns["map"] = pa.array(entries, pa.map_(pa.string(), pa.int32()))
    entries = [[(1, "a")], [], None, [(2, None), (3, "c")], [(4, "d")], [(5, "e")]]
    columns["map_of_integers"] = pa.array(entries, pa.map_(pa.int32(), pa.string()))
    deep = pa.list_(pa.struct([("a", pa.list_(pa.decimal64(10, 2)))]))
    values: list[object] = [[{"a": [Decimal("1.5")]}], [], None, [{"a": None}, None], [{"a": []}], [{"a": [Decimal("2.25"), None]}]]
    columns["deep"] = pa.array(values, deep)
    columns["list_of_ids"] = pa.ListArray.from_arrays(pa.array([0, 1, 1, 3, 4, 5, 5], pa.int32()), texts()["uuid"][:5])
    which = pa.array([0, 1] * 3, pa.int8())
    letters = pa.array(list("abcdef"))
    columns["union"] = pa.UnionArray.from_sparse(which, [pa.array([1, 2, 3, 4, None, 6]), letters], ["n", "s"])
    at = pa.array([0, 0, 1, 1, 2, 2], pa.int32())
    columns["dense_union"] = pa.UnionArray.from_dense(which, at, [pa.array([1, 2, None]), letters], ["n", "s"])
    return columns


def table(columns: dict[str, pa.Array]) -> pa.Table:
    return pa.table({"row": pa.array(range(ROWS), pa.int32()), **columns})


def logical(kind: str, name: str, **more: object) -> dict[str, object]:
    return {"type": kind, "logicalType": name, **more}


def fixed(name: str, size: int, **more: object) -> dict[str, object]:
    return {"type": "fixed", "name": name, "size": size, **more}


def avro() -> dict[str, tuple[object, Sequence[object]]]:
    """Type and values of each column."""
    money = [Decimal(text) for text in ("1.5", "-1.5", "0", "1234567890123456.7891", "0.0001")] + [None]
    spans = [struct.pack("<III", *span) for span in ((1, 2, 3), (0, 0, 0), (0, 0, 86_400_000), (12, 0, 0), (0, 1, 1))]
    columns: dict[str, tuple[object, Sequence[object]]] = {
        "null": ("null", [None] * ROWS),
        "boolean": ("boolean", [True, False, True, True, False, None]),
        "int": ("int", integers(32, True)),
        "long": ("long", integers(64, True)),
        "float": ("float", [0.5, -2.5, 0, 1, 2, None]),
        "double": ("double", [0.1, -2.5, 0, 1e308, 5e-324, None]),
        "bytes": ("bytes", BYTES),
        "string": ("string", TEXTS),
        "date": (logical("int", "date"), DAYS),
        "time_ms": (logical("int", "time-millis"), [0, 1, 45_296_789, 86_399_999, None, 5]),
        "time_us": (logical("long", "time-micros"), [0, 1, 45_296_789_123, 86_399_999_999, None, 5]),
        "decimal": (logical("bytes", "decimal", precision=20, scale=4), money),
        "decimal_fixed": (fixed("d", 9, logicalType="decimal", precision=20, scale=4), money),
        "decimal_large": (logical("bytes", "decimal", precision=60, scale=4), [value and value * 10**38 for value in money]),
        "uuid": (logical("string", "uuid"), [one and str(one) for one in IDS]),
        "uuid_fixed": (fixed("u", 16, logicalType="uuid"), [one and one.bytes for one in IDS]),
        "interval": (fixed("i", 12, logicalType="duration"), [*spans, None]),
        "fixed": (fixed("f", 5), [b"abcde", b"\0" * 5, b"\xff" * 5, None, b"12345", b" " * 5]),
        "enum": ({"type": "enum", "name": "e", "symbols": ["A", "B", "C"]}, ["A", "B", None, "C", "A", "B"]),
        "array": ({"type": "array", "items": ["null", "long"]}, LISTS),
        "map": ({"type": "map", "values": ["null", "string"]}, [{"a": "x"}, {}, None, {"b": None, "c": ""}, {"d": "y"}, {"": "e"}]),
        "number_or_text": (["null", "long", "string"], [1, "a", None, 2, "b", "01"]),
        "unknown": (logical("long", "of-my-own"), integers(64, True)),
    }
    for name, prefix in (("utc", ""), ("local", "local-")):
        for unit, word in (("ms", "millis"), ("us", "micros"), ("ns", "nanos")):
            columns[f"{name}_{unit}"] = (logical("long", f"{prefix}timestamp-{word}"), moments(unit))
    fields = [{"name": "a", "type": ["null", "int"]}, {"name": "t", "type": ["null", logical("long", "timestamp-micros")]}]
    records = [{"a": 1, "t": 5}, {"a": None, "t": -1}, None, {"a": 3, "t": None}, {"a": 4, "t": 0}, {"a": 5, "t": moments("us")[4]}]
    columns["record"] = ({"type": "record", "name": "r", "fields": fields}, records)
    return columns


def write_avro(path: Path) -> None:
    columns = avro()
    fields: list[dict[str, object]] = [{"name": "row", "type": "int"}]
    for name, (kind, _) in columns.items():
        fields.append({"name": name, "type": kind if kind == "null" or isinstance(kind, list) else ["null", kind]})
    schema = fastavro.parse_schema({"type": "record", "name": "table", "fields": fields})
    rows = [{"row": n, **{name: values[n] for name, (_, values) in columns.items()}} for n in range(ROWS)]
    with open(path, "wb") as file:
        fastavro.writer(file, schema, rows)


def write_parquet_of_duckdb(path: Path) -> None:
    """Types that only others than Arrow write: enumerations, intervals, JSON."""
    rows = """
      (0, 'a', INTERVAL '1 month 2 days 3 seconds', '{"a": 1}', '12:00:00', '1500-01-01', 1, [1, NULL]),
      (1, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
      (2, 'b', INTERVAL '14 months', '[1]', '23:59:59.999999', '1969-12-31 23:59:59', -1, [])"""
    query = f"""SELECT n AS "row", e::ENUM('a', 'b') AS enum, i AS interval, j::JSON AS json, t::TIME AS time, s::TIMESTAMP_S AS moment,
      h::HUGEINT AS hugeint, l AS list FROM (VALUES {rows}) t(n, e, i, j, t, s, h, l)"""
    duckdb.connect().execute(f"COPY ({query}) TO '{path}' (FORMAT parquet)")


def main(folder: Path) -> None:
    everything = table(numbers() | times() | texts() | nested())
    with pa.ipc.new_file(folder / "file.arrow", everything.schema) as file:
        file.write_table(everything)
    with pa.ipc.new_stream(folder / "stream.arrows", everything.schema) as stream:
        stream.write_table(everything)
    lacks = ["interval", "decimal_of_hundreds", "dictionary", "dictionary_of_integers", "runs", "union", "dense_union"]
    pa.parquet.write_table(everything.drop_columns(lacks), folder / "arrow.parquet")
    # pyarrow writes these times, and reads those that are far away as others.
    far = everything.select(["row", "utc_s", "utc_ms", "utc_us"])
    pa.parquet.write_table(far, folder / "int96.parquet", use_deprecated_int96_timestamps=True)
    write_parquet_of_duckdb(folder / "duckdb.parquet")
    write_avro(folder / "records.avro")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
