"""The kinds of output that a job can replace, as an independent client reads and deletes them."""

import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import duckdb
from rigs import PASSWORD, Json

FILES: dict[str, tuple[Json, str]] = {
    "csv": ({"path": "out/t.csv"}, "out/t.csv"),
    "parquet": ({"path": "out/t.parquet"}, "out/t.parquet"),
    "folder": ({"path": "out/", "format": "ndjson"}, "out/*.ndjson"),
    "partitions": ({"path": "out/", "format": "parquet", "partitionBy": ["shop"]}, "out/shop=*/*.parquet"),
}
TABLES = ["pg", "ch", "lake"]


def records(cursor: Any) -> list[Json]:
    return [dict(zip([column[0] for column in cursor.description], row, strict=True)) for row in cursor.fetchall()]


@dataclass
class Output:
    sink: Json
    rows: Callable[[], list[Json]]
    delete: Callable[[], Any]
    empty: Callable[[], Any]

    def having(self, **more: Any) -> Json:
        return {connector: settings | more for connector, settings in self.sink.items()}

    def numbers(self) -> list[int]:
        return sorted(row["n"] for row in self.rows())


def output(kind: str, folder: Path, fixture: Callable[[str], Any]) -> Output:
    if kind in FILES:
        settings, pattern = FILES[kind]

        def rows() -> list[Json]:
            return records(duckdb.connect().execute(f"FROM '{folder / pattern}'")) if any(folder.glob(pattern)) else []

        return Output({"file": settings}, rows, lambda: shutil.rmtree(folder / "out"), lambda: list(map(Path.unlink, folder.glob(pattern))))
    client = fixture(kind)
    if kind == "pg":
        sink = {"postgres": {"url": client.url, "password": PASSWORD, "table": "t"}}
        return Output(sink, lambda: records(client.execute("TABLE t", prepare=False)), lambda: client.execute("DROP TABLE t"), lambda: client.execute("TRUNCATE t"))
    if kind == "ch":
        return Output(client.at(), lambda: client("SELECT * FROM t FORMAT JSONEachRow"), lambda: client("DROP TABLE t"), lambda: client("TRUNCATE t"))
    return Output(client.at(), client.rows, lambda: client.catalog.drop_table((client.namespace, "t")), lambda: client.table().delete())
