"""Targets with a trash, as independent clients read them. Each row has the columns `n`, `day` and `writer`."""

import json
import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow.fs
from rigs import PASSWORD, Json

KINDS = ["folder", "s3", "pg", "ch", "lake"]
Rows = set[tuple[int, int, str]]


@dataclass
class Target:
    # A word that `plan` prints only for this target.
    name: str
    sink: Json
    published: Callable[[], Rows]
    trashed: Callable[[], Rows]
    has_files: bool = False
    has_partitions: bool = True

    def having(self, **more: Any) -> Json:
        return {connector: settings | more for connector, settings in self.sink.items()}


def rows_of(records: Iterable[Json]) -> Rows:
    return {(record["n"], record["day"], record["writer"]) for record in records}


def in_files(name: str, files: pyarrow.fs.FileSystem, root: str, settings: Json) -> Target:
    def read(is_wanted: Callable[[str], bool]) -> Rows:
        found = files.get_file_info(pyarrow.fs.FileSelector(root, recursive=True, allow_not_found=True))
        rows = Rows()
        for path in (file.path for file in found if file.is_file and is_wanted(file.path)):
            day = int(path.split("day=")[1][0])
            rows |= rows_of(json.loads(line) | {"day": day} for line in files.open_input_stream(path).read().splitlines())
        return rows

    def published() -> Rows:
        return read(lambda path: path.startswith(f"{root}/day="))

    def trashed() -> Rows:
        return read(lambda path: path.endswith(".trashed"))

    return Target(name, {"file": settings | {"format": "ndjson", "partitionBy": ["day"]}}, published, trashed, has_files=True)


def in_postgres(name: str, client: Any) -> Target:
    client.execute(f"CREATE SCHEMA {name}")

    def read(pattern: str) -> Rows:
        tables = client.execute("SELECT tablename FROM pg_tables WHERE schemaname = %s AND tablename LIKE %s", [name, pattern]).fetchall()
        return {row for (table,) in tables for row in client.execute(f"SELECT n, day, writer FROM {name}.{table}", prepare=False)}

    sink = {"postgres": {"url": client.url, "password": PASSWORD, "table": f"{name}.t"}}
    return Target(name, sink, lambda: read("t"), lambda: read("conveyor_ledger_trash_%"), has_partitions=False)


def in_clickhouse(name: str, client: Any) -> Target:
    client(f"CREATE DATABASE {name}")
    settings = "SETTINGS non_replicated_deduplication_window = 100"
    client(f"CREATE TABLE {name}.t (n Int64, day Int64, writer String) ENGINE = MergeTree PARTITION BY day ORDER BY n {settings}")

    def read(pattern: str) -> Rows:
        tables = client(f"SELECT name FROM system.tables WHERE database = '{name}' AND name LIKE '{pattern}'")
        return {tuple(row) for (table,) in tables for row in client(f"SELECT n, day, writer FROM {name}.{table}")}

    return Target(name, client.at(table=f"{name}.t"), lambda: read("t"), lambda: read("conveyor_ledger_trash_%"))


def in_iceberg(name: str, client: Any) -> Target:
    # Manifests do not change, so each snapshot is read once.
    known = dict[int, Rows]()

    def read(select: Callable[[Any], list[int]]) -> Rows:
        if not client.catalog.table_exists((client.namespace, name)):
            return set()
        table = client.table(name)
        snapshots = select(table)
        for snapshot in set(snapshots) - set(known):
            known[snapshot] = rows_of(table.scan(snapshot_id=snapshot).to_arrow().to_pylist())
        return Rows().union(*(known[snapshot] for snapshot in snapshots))

    def current(table: Any) -> list[int]:
        return [table.current_snapshot().snapshot_id] if table.current_snapshot() else []

    def before_removals(table: Any) -> list[int]:
        return [snapshot.parent_snapshot_id for snapshot in table.snapshots() if snapshot.summary["conveyor.trash"]]

    return Target(name, client.at(name, partitionBy=["day"]), lambda: read(current), lambda: read(before_removals))


def target(kind: str, folder: Path, fixture: Callable[[str], Any]) -> Target:
    name = f"t{uuid.uuid4().hex[:8]}"
    if kind == "folder":
        return in_files(name, pyarrow.fs.LocalFileSystem(), f"{folder}/{name}", {"path": f"{folder}/{name}/"})
    if kind == "s3":
        endpoint = f"http://127.0.0.1:{fixture('server')('moto').port}"
        s3 = pyarrow.fs.S3FileSystem(endpoint_override=endpoint, region="us-east-1", access_key="testing", secret_key="testing", allow_bucket_creation=True)
        s3.create_dir(name)
        return in_files(name, s3, f"{name}/t", {"path": f"s3://{name}/t/", "endpoint": endpoint, "region": "us-east-1", "allowHttp": True})
    return {"pg": in_postgres, "ch": in_clickhouse, "lake": in_iceberg}[kind](name, fixture(kind))
