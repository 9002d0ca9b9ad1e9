"""A source that grows and ignores its position, and an undecorated sink that quotes its password."""

from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlparse

import pyarrow as pa

import conveyor_service as conveyor


@conveyor.source(schema=pa.schema([("n", pa.int64())]))
def numbers(read: conveyor.Read) -> Iterator[conveyor.Chunk]:
    count = int(Path("count").read_text())
    yield conveyor.Chunk([{"n": n} for n in range(count)], count)


async def save(batch: pa.RecordBatch, stage: conveyor.Stage) -> None:
    login = f"login with {urlparse(stage.config['dsn']).password}"
    print(login)
    if 1 in batch["n"].to_pylist():
        raise RuntimeError(login)
    with open("saved", "a") as file:
        file.writelines(map(str, batch["n"].to_pylist()))
