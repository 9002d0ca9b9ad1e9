"""same_flights.py BUILT_IN SERVICES: the output folders of examples/flights and examples/services hold the same rows."""

import sqlite3
import sys
from collections import Counter
from pathlib import Path

import pyarrow as pa
from pyarrow import parquet

built_in, services = map(Path, sys.argv[1:])


def dead_letters(folder: Path) -> Counter[str]:
    files = folder.glob("dlq/pipeline=*/**/*.parquet")
    return Counter(message for file in files for message in parquet.ParquetFile(file).read()["message"].to_pylist())


report = parquet.read_table(built_in / "report")
columns = [column.cast(pa.string()) if pa.types.is_temporal(column.type) else column for column in report.columns]
expected = Counter(zip(*(column.to_pylist() for column in columns)))
written = Counter(sqlite3.connect(services / "flights.db").execute("SELECT * FROM delays"))
missing, extra = expected - written, written - expected
assert expected.total() > 4000, expected.total()
assert not missing and not extra, f"{missing.total()} missing: {list(missing)[:3]}; {extra.total()} extra: {list(extra)[:3]}"
expected_letters, letters = dead_letters(built_in), dead_letters(services)
assert letters and letters == expected_letters, (letters - expected_letters, expected_letters - letters)
