"""Damaged and unusual binary files give the right rows or an error. Argument: conveyorctl."""

import json
import os
import struct
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

IDS = list(range(7_000_000, 7_000_100))
TABLE = pa.table({"id": IDS})


def run(condition: str = "true", out: str = "out/", crash: str = "", *flags: str) -> str:
    """Runs a job over the folder `in`, and returns what it said if it failed."""
    spec = {
        "mode": "job",
        "laterRuns": "incremental",
        "source": {"name": "in", "file": {"path": "in"}},
        "steps": [{"filter": condition}],
        "sink": {"name": "out", "file": {"path": out, "format": "ndjson"}},
    }
    Path("p.yaml").write_text(json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": "p"}, "spec": spec}))
    environment = os.environ | ({"CONVEYOR_CRASH_AT": crash} if crash else {})
    done = subprocess.run([sys.argv[1], "run", "p.yaml", *flags], env=environment, capture_output=True, text=True)
    return f"exit {done.returncode}: {done.stderr}" if done.returncode else ""


def expect(said: str, code: str, ids: list[int]) -> None:
    found = sorted(json.loads(line)["id"] for file in Path("out").glob("*.ndjson") for line in file.read_text().splitlines())
    assert (code in said if code else not said) and found == ids, (said, found)


def flip(file: Path, near: bytes) -> None:
    data = bytearray(file.read_bytes())
    data[data.index(near)] ^= 1
    file.write_bytes(data)


def page_checksum() -> None:
    pq.write_table(TABLE, "in/a.parquet", compression="none", write_page_checksum=True)
    flip(Path("in/a.parquet"), struct.pack("<q", IDS[50]))
    expect(run(), "file-corrupt", [])


def filter_on_a_uuid() -> None:
    keys = pa.array([uuid.UUID(int=n).bytes for n in IDS], pa.uuid())
    pq.write_table(TABLE.append_column("key", keys), "in/a.parquet")
    expect(run(f"key = '{uuid.UUID(int=IDS[9])}'"), "", [IDS[9]])


def stream_without_markers() -> None:
    with pa.ipc.new_stream("in/a.arrows", TABLE.schema, options=pa.ipc.IpcWriteOptions(use_legacy_format=True)) as stream:
        stream.write_table(TABLE)
    expect(run(), "", IDS)


def big_endian_stream() -> None:
    # Two flatbuffer tables, each after its vtable: a message, and a schema with only its byte order.
    message = struct.pack("<I5H2xihBxI3H2xih6x", 16, 10, 12, 4, 6, 8, 12, 4, 1, 12, 6, 8, 4, 8, 1)
    Path("in/a.arrows").write_bytes(struct.pack("<ii", -1, len(message)) + message)
    expect(run(), "byte order", [])


def changed_output(out: str, crash: str, pattern: str) -> None:
    pq.write_table(TABLE, "in/a.parquet")
    assert run("true", out, crash)
    [file] = Path("out").rglob(pattern)
    flip(file, b"7000050")
    expect(run("true", out), "staged-object-damaged", [])
    expect(run("true", out, "", "--reset"), "", IDS)


for check in (
    page_checksum,
    filter_on_a_uuid,
    stream_without_markers,
    big_endian_stream,
    lambda: changed_output("out/", "file-publish-before-rename", "*.staged"),
    lambda: changed_output("out/one.ndjson", "file-join-before", "*.part"),
):
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        os.mkdir("in")
        check()
