#!/usr/bin/env python3
"""Measures the Iceberg sink against the reference REST catalog.

    python3 benches/systems/iceberg_sink.py CONVEYORCTL [append] [upserts] [commit] [--rows 10000000] [--rounds 3] [--commits 2000]

`append` compares its CPU time with the Parquet sink's and pyiceberg's, in turn. `upserts` shows a stream's files, memory and commit times.
`commit` times commits of 1,000 changed rows in tables of a tenth of `--rows`, and of all. Needs `tests/scenarios/requirements.txt`.
"""

import argparse
import contextlib
import importlib
import json
import random
import resource
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import duckdb
import pyarrow

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/scenarios"))
rigs: Any = importlib.import_module("rigs")
Lake: Any = importlib.import_module("lake").Lake

WORKLOADS = {
    "events": "range AS id, to_timestamp(1767225600 + range / 50) AS at, (hash(id) % 1000000)::int AS user, "
    "'/products/' || hash(id, 1) % 5000 AS path, hex(hash(user)) AS session, user / 7 AS amount",
    "numbers": "range AS id, (hash(id) >> 1)::bigint AS a, (a % 1000)::int AS b, a / 3 AS c",
}


def write_input(file: Path, columns: str, rows: int) -> dict[str, Any]:
    table = duckdb.sql(f"SET TimeZone = 'UTC'; SELECT {columns} FROM range({rows})").to_arrow_table()
    with pyarrow.ipc.new_file(file, table.schema) as writer:
        writer.write_table(table, 65536)
    return {"file": {"path": str(file)}}


def cpu_seconds() -> float:
    return sum(sum(resource.getrusage(who)[:2]) for who in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))


def append(port: int, folder: Path, options: argparse.Namespace) -> Iterator[str]:
    yield "| data | Parquet sink, CPU s | Iceberg sink | pyiceberg | to Parquet | to pyiceberg |\n|---|---|---|---|---|---|"
    for name, columns in WORKLOADS.items():
        source, times = write_input(file := folder / f"{name}.arrow", columns, options.rows), []
        for turn in range(3 * options.rounds):
            job, lake, began = rigs.Pipeline(folder / f"{name}{turn}"), Lake(port), cpu_seconds()
            if turn % 3 < 2:
                job.define(source, lake.at() if turn % 3 else {"file": {"path": "out/", "format": "parquet", "compression": "zstd"}}, edition=2).run()
            else:
                rows = pyarrow.ipc.open_file(pyarrow.memory_map(str(file))).read_all()
                lake.create(rows.schema).append(rows)
            times.append(cpu_seconds() - began)
            assert turn % 3 == 0 or lake.table().scan().count() == options.rows
        parquet, ours, theirs = (statistics.median(times[side::3]) for side in range(3))
        yield f"| {name} | {parquet:.2f} | {ours:.2f} | {theirs:.2f} | {ours / parquet:.2f} | {ours / theirs:.2f} |"


class Stream:
    """Upserts a file at a time. A commit's time lasts from the sink's first request until its snapshot has landed."""

    def __init__(self, lake: Any, folder: Path) -> None:
        self.lake, self.job, self.times, self.loaded, self.count = lake, rigs.Pipeline(folder), list[float](), 0.0, 0
        lake.intercept(self.note)
        sink = lake.at(mode="upsert", key=["id"], maintenance={"keepSnapshots": "5s"})
        self.job.define({"file": {"path": "in/*.ndjson", "pollInterval": "10ms"}}, sink, edition=2, mode="streaming", checkpoint={"interval": "20ms"}, parallelism=1)

    def note(self, request: Any, body: bytes) -> Any:
        self.loaded = time.monotonic() if request.command == "GET" else self.loaded
        answer = self.lake.forward(request, body)
        if b"add-snapshot" in body and b'"operation":"replace"' not in body and answer[0] == 200:
            snapshot = next(update["snapshot"] for update in json.loads(body)["updates"] if "snapshot" in update)
            self.count += int(snapshot["summary"].get("added-records", 0))
            self.times += [time.monotonic() - self.loaded] * ("added-records" in snapshot["summary"])
        return answer

    def upsert(self, keys: list[int]) -> None:
        (new := self.job.folder / "new").write_text("".join(f'{{"id": {key}, "a": {len(self.times)}, "b": 0, "c": 0.5}}\n' for key in keys))
        new.rename(self.job.folder / f"in/{time.time_ns()}.ndjson")
        wanted, run = self.count + len(keys), self.job.started[-1] if self.job.started else self.job.start()
        while self.count < wanted:
            assert run.poll() is None, self.job.log()
            time.sleep(0.002)


def upserts(port: int, folder: Path, options: argparse.Namespace) -> Iterator[str]:
    yield "| commits | live files | manifests | snapshots | memory, MiB | median commit, ms |\n|---|---|---|---|---|---|"
    stream, dice, step = Stream(lake := Lake(port), folder / "upserts"), random.Random(1), options.commits // 5
    with contextlib.ExitStack() as stack:
        stack.callback(stream.job.kill)
        for commits in range(step, options.commits + 1, step):
            while len(stream.times) < commits:
                stream.upsert(dice.sample(range(100_000), 500))
            table = lake.table()
            files = sum(int(table.current_snapshot().summary[f"total-{kind}-files"]) for kind in ("data", "delete"))
            counts = files, len(table.current_snapshot().manifests(table.io)), len(table.snapshots())
            yield f"| {commits} | {' | '.join(map(str, counts))} | {stream.job.mebibytes():.0f} | {1000 * statistics.median(stream.times[-step:]):.0f} |"


def commit(port: int, folder: Path, options: argparse.Namespace) -> Iterator[str]:
    yield "| rows in the table | random keys, ms | the newest keys, ms |\n|---|---|---|"
    for rows in options.rows // 10, options.rows:
        lake, dice, medians = Lake(port), random.Random(1), []
        rigs.Pipeline(folder / f"load{rows}").define(write_input(folder / "rows.arrow", WORKLOADS["numbers"], rows), lake.at(), edition=2).run()
        lake.table().transaction().remove_properties("conveyor.default/case/out").commit_transaction()
        stream = Stream(lake, folder / f"commit{rows}")
        with contextlib.ExitStack() as stack:
            stack.callback(stream.job.kill)
            for keys in range(rows), range(rows - 5000, rows):
                for _ in range(9):
                    stream.upsert(dice.sample(keys, 1000))
                medians.append(1000 * statistics.median(stream.times[-5:]))
        yield f"| {rows:,} | {medians[0]:.0f} | {medians[1]:.0f} |"


def main() -> None:
    parts = {part.__name__: part for part in (append, upserts, commit)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("conveyorctl", type=Path)
    parser.add_argument("parts", nargs="*", default=list(parts))
    for name, usual in {"rows": 10_000_000, "rounds": 3, "commits": 2000}.items():
        parser.add_argument(f"--{name}", type=int, default=usual)
    options = parser.parse_args()
    rigs.PROGRAM = options.conveyorctl.absolute()
    with contextlib.closing(rigs.Server("iceberg")) as server, tempfile.TemporaryDirectory() as folder:
        for name in options.parts:
            for line in parts[name](server.port, Path(folder), options):
                print(line, flush=True)
            print()


if __name__ == "__main__":
    main()
