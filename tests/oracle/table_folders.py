"""The folders of Delta and Iceberg tables give the table's rows or an error. Argument: conveyorctl."""

import json
import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
from deltalake import DeltaTable, write_deltalake
from pyiceberg.catalog.sql import SqlCatalog


def write_manifest(path: str, mode: str) -> None:
    spec = {"mode": mode, "checkpoint": {"interval": "500ms"}, "source": {"file": {"path": path}}, "sink": {"stdout": {"format": "ndjson"}}}
    Path("p.yaml").write_text(json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "p"}, "spec": spec}))


def read(path: str, state: str) -> list[int] | str:
    """The ids that a job reads with this data directory, or its error code."""
    write_manifest(path, "job")
    done = subprocess.run([sys.argv[1], "run", "p.yaml", "--data-dir", state], capture_output=True, text=True)
    if done.returncode:
        return next((code for code in ("delta-table", "iceberg-table") if code in done.stderr and not done.stdout), done.stderr)
    return sorted(json.loads(line)["id"] for line in done.stdout.splitlines())


def expect(path: str, state: str, expected: list[int] | str) -> None:
    found = read(path, state)
    assert found == expected, (found, expected)


def delta() -> None:
    for n in range(3):
        write_deltalake("t", pa.table({"id": [n]}), mode="append")
    DeltaTable("t").create_checkpoint()
    for commit in sorted(Path("t/_delta_log").glob("*.json"))[:-1]:
        commit.unlink()
    expect("t", "first", [0, 1, 2])
    write_deltalake("t", pa.table({"id": [3]}), mode="append")
    expect("t", "first", [3])
    DeltaTable("t").optimize.compact()
    expect("t", "first", "delta-table")
    expect("t", "second", "delta-table")


def iceberg() -> None:
    catalog = SqlCatalog("test", uri="sqlite:///catalog.db", warehouse=Path.cwd().as_uri())
    catalog.create_namespace("db")
    table = catalog.create_table("db.t", pa.schema({"id": pa.int64()}), location=Path("t").absolute().as_uri())
    for ids in ([0, 1], [2]):
        table.append(pa.table({"id": ids}))
        expect("t/data", "first", ids)
    table.delete("id = 0")
    expect("t/data", "first", "iceberg-table")
    expect("t/**/*.parquet", "second", "iceberg-table")
    current = {Path(task.file.file_path).name for task in table.scan().plan_files()}
    for file in Path("t/data").iterdir():
        if file.name not in current:
            file.unlink()
    expect("t/data", "first", "iceberg-table")
    expect("t/data", "third", [1, 2])
    table.update_schema().rename_column("id", "key").commit()
    expect("t/data", "fourth", "iceberg-table")


def follow(path: str, append: Callable[[pa.Table], object]) -> None:
    """A stream reads each commit, but not the file of a writer that died."""
    append(pa.table({"id": [0]}))
    pq.write_table(pa.table({"id": [99]}), f"{path}/0-orphan.parquet")
    write_manifest(path, "streaming")
    with subprocess.Popen([sys.argv[1], "run", "p.yaml", "--data-dir", f"state-{path}"], stdout=subprocess.PIPE) as run:
        assert run.stdout
        deadline = threading.Timer(120, run.kill)
        deadline.start()
        try:
            for n in range(3):
                assert json.loads(run.stdout.readline()) == {"id": n}
                append(pa.table({"id": [n + 1]}))
        finally:
            deadline.cancel()
            run.kill()


def append_with_absolute_path(rows: pa.Table) -> None:
    version = rows["id"][0].as_py()
    file, commit = Path(f"a/{version}.parquet").absolute(), Path(f"a/_delta_log/{version:020}.json")
    commit.parent.mkdir(parents=True, exist_ok=True)
    pq.write_table(rows, file)
    Path("commit").write_text(json.dumps({"add": {"path": file.as_uri()}}))
    Path("commit").rename(commit)


def streams() -> None:
    follow("a", append_with_absolute_path)
    Path(f"a/_delta_log/{1:020}.json").write_text('{"add": {"pa')
    Path("a/0-orphan.parquet").unlink()
    damaged = subprocess.run([sys.argv[1], "run", "p.yaml", "--data-dir", "damaged"], capture_output=True, text=True, timeout=120, check=False)
    assert damaged.returncode != 0 and "delta-table" in damaged.stderr, damaged.stderr
    follow("d", lambda rows: write_deltalake("d", rows, mode="append"))
    catalog = SqlCatalog("test", uri="sqlite:///catalog.db", warehouse=Path.cwd().as_uri())
    catalog.create_namespace("db")
    follow("t/data", catalog.create_table("db.t", pa.schema({"id": pa.int64()}), location=Path("t").absolute().as_uri()).append)


def damaged_removal() -> None:
    write_deltalake("t", pa.table({"id": [0]}))
    expect("t", "whole", [0])
    for text in ('{"remove": {"pa', ""):
        Path(f"t/_delta_log/{1:020}.json").write_text(text)
        expect("t", f"damaged-{len(text)}", "delta-table")


def missing_checkpoint_part() -> None:
    write_deltalake("t", pa.table({"id": [0]}))
    write_deltalake("t", pa.table({"id": [1]}), mode="append")
    DeltaTable("t").create_checkpoint()
    Path(f"t/_delta_log/{0:020}.json").unlink()
    checkpoint = f"t/_delta_log/{1:020}.checkpoint"
    Path(f"{checkpoint}.parquet").rename(f"{checkpoint}.{1:010}.{2:010}.parquet")
    pq.write_table(pa.table({"id": [2]}), "t/of-the-second-part.parquet")
    write_manifest("t", "streaming")
    done = subprocess.run([sys.argv[1], "run", "p.yaml"], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode != 0 and "delta-table" in done.stderr, done.stderr


for check in (delta, iceberg, streams, damaged_removal, missing_checkpoint_part):
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        check()
