"""Compares what a pipeline wrote with its source, cell by cell, as pyarrow, fastavro and DuckDB read them.

Usage: judge.py SOURCE OUTPUT..."""

import re
import struct
import sys
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import duckdb
import fastavro
import fastavro.read
import pyarrow as pa
import pyarrow.compute
import pyarrow.ipc
import pyarrow.parquet

import plain

FIELD = re.compile(r'(?:"((?:[^"]|"")*)"|([^,\n]*))([,\n])')
# What DuckDB has no type for, and takes as the number or text that it is; or rounds.
NOT_IN_DUCKDB = {"decimal256", "decimal_large", "uuid", "uuid_fixed"}


def scaled(kind: str, nanos: int) -> Callable[..., tuple[str, int]]:
    return lambda value, *_: (kind, value * nanos)


def interval(value: bytes, *_: object) -> tuple[str, int, int, int]:
    months, days, millis = struct.unpack("<III", value)
    return ("interval", months, days, millis * 10**6)


def read_avro(path: Path) -> plain.Columns:
    """Times as they stand in the file: Python's own end with the year 9999."""
    readers: dict[str, Callable[..., object]] = {"int-date": scaled("date", 1), "int-time-millis": scaled("time", 10**6), "long-time-micros": scaled("time", 10**3)}
    for word, nanos in (("millis", 10**6), ("micros", 10**3), ("nanos", 1)):
        readers[f"long-timestamp-{word}"] = scaled("instant", nanos)
        readers[f"long-local-timestamp-{word}"] = scaled("local", nanos)
    readers["fixed-duration"] = interval
    readers["fixed-uuid"] = lambda value, *_: uuid.UUID(bytes=value)
    fastavro.read.LOGICAL_READERS.update(readers)
    with open(path, "rb") as file:
        reader = fastavro.reader(file)
        rows = sorted(reader, key=lambda row: row["row"])
    singles = {field["name"] for field in reader.writer_schema["fields"] if "float" in field["type"]}
    single = lambda name, value: ("single", value) if name in singles and value is not None else value
    return {name: [single(name, row[name]) for row in rows] for name in rows[0]}


def read_csv(path: Path) -> plain.Columns:
    """Null is an empty value without quotes."""
    rows: list[list[Any]]
    rows, row = [], []
    for quoted, bare, end in (field.groups() for field in FIELD.finditer(path.read_text(encoding="utf-8"))):
        row.append((bare or None) if quoted is None else quoted.replace('""', '"'))
        if end == "\n":
            rows.append(row)
            row = []
    names, *rows = rows
    rows.sort(key=lambda row: row[0])
    return {name: [row[at] for row in rows] for at, name in enumerate(names)}


def read_ndjson(path: Path) -> plain.Columns:
    rows = sorted(map(plain.from_json, path.read_text(encoding="utf-8").splitlines()), key=lambda row: row["row"])
    return {name: [row[name] for row in rows] for name in rows[0]}


def read_with_duckdb(path: Path) -> plain.Columns:
    con = duckdb.connect()
    con.execute("SET TimeZone = 'UTC'")
    found = plain.columns(con.sql(f"SELECT * FROM read_parquet('{path}')").to_arrow_table())
    if path.stem == "int96":
        # Those who write these times mean UTC.
        return {name: [one and ("instant", one[1]) if name != "row" else one for one in cells] for name, cells in found.items()}
    return found


def read(path: Path) -> plain.Columns:  # type: ignore[return]  # no other suffix is written
    match path.suffix:
        case ".parquet" if path.stem in ("duckdb", "int96"):
            return read_with_duckdb(path)
        case ".parquet":
            return plain.columns(pa.parquet.read_table(path))
        case ".arrow":
            return plain.columns(pa.ipc.open_file(path).read_all())
        case ".arrows":
            return plain.columns(pa.ipc.open_stream(path).read_all())
        case ".avro":
            return read_avro(path)
        case ".csv":
            return read_csv(path)
        case ".ndjson":
            return read_ndjson(path)


def same(wanted: Any, found: Any, name: str, suffix: str) -> bool:
    """Whether a cell is what it was, or what docs/systems/files.md says that it becomes."""
    if name == "list_of_ids" and wanted is not None:
        wanted = [one and str(one) for one in wanted]
    if name == "number_or_text" and wanted is not None:
        wanted = str(wanted)
    if suffix == ".ndjson" and name in ("decimal256", "decimal_large") and wanted is not None:
        return plain.Decimal(found) == wanted and isinstance(found, str)
    if suffix in (".csv", ".ndjson"):
        wanted = plain.written(wanted)
        if suffix == ".csv" and found in (None, ""):
            return wanted is None and found is None or wanted == found
        return plain.same(wanted, plain.from_csv(found, wanted) if suffix == ".csv" else found)
    if name.startswith("duration") and isinstance(found, int):
        return wanted == ("duration", found * plain.NANOS[name.split("_")[1]])
    if suffix == ".parquet" and isinstance(found, bytes) and isinstance(wanted, tuple):
        return wanted == interval(found)
    return wanted == found and type(wanted) is type(found)


def use(path: Path) -> None:
    """Filters, sorts and joins by each column, which pyarrow refuses for types that it only loads."""
    table = pa.parquet.read_table(path) if path.suffix == ".parquet" else pa.ipc.open_file(path).read_all()
    for name in table.column_names:
        kind = table[name].type
        part = table.select(dict.fromkeys(["row", name]))
        part.filter(pa.compute.is_valid(part[name]))
        if pa.types.is_nested(kind) or pa.types.is_null(kind) or pa.types.is_interval(kind) or isinstance(kind, pa.BaseExtensionType):
            continue
        assert part.sort_by(name).num_rows == table.num_rows
        assert part.join(part.rename_columns([f"{column}2" for column in part.column_names]), name, f"{name}2").num_rows > 0


def compare(source: Path, path: Path, reader: Callable[[Path], plain.Columns]) -> tuple[int, int]:
    """The number of cells that are right; what is wrong is printed."""
    wanted, found, right, wrong = read(source), reader(path), 0, 0
    for name, cells in found.items():
        if reader is read_with_duckdb and name in NOT_IN_DUCKDB:
            continue
        assert len(cells) == len(wanted[name]), f"{path.name}: {name} has {len(cells)} rows"
        for row, (before, after) in enumerate(zip(wanted[name], cells)):
            if same(before, after, name, path.suffix):
                right += 1
            else:
                wrong += 1
                print(f"{source.name} -> {path.suffix}: {name}, row {row}: {before!r} became {after!r}")
    return right, wrong


def main(source: Path, *outputs: Path) -> None:
    results = []
    for path in outputs:
        readers = [read, read_with_duckdb] if path.suffix == ".parquet" else [read]
        if path.suffix in (".parquet", ".arrow"):
            use(path)
        results += [compare(source, path, reader) for reader in readers]
    right, wrong = map(sum, zip(*results))
    print(f"{source.name}: {right} cells are the same")
    sys.exit(1 if wrong or not right else 0)


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
