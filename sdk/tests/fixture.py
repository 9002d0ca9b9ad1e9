"""The services that test_sdk.py calls. sdk/go/internal/fixture has the same ones in Go."""

import time
from collections.abc import Iterator

import pyarrow as pa
import pyarrow.compute as pc

import conveyor_service as conveyor

NUMBERS = pa.schema([("n", pa.int64())])


def reject_negative(batch: pa.RecordBatch) -> None:
    if bad := {index: "negative" for index, n in enumerate(batch["n"].to_pylist()) if n < 0}:
        raise conveyor.BadRows(bad)


def evens(batch: pa.RecordBatch, stage: conveyor.Stage) -> pa.RecordBatch:
    """Keeps the even numbers. `do` selects a behaviour."""
    reject_negative(batch)
    match stage.config.get("do"):
        case "raise":
            raise NotImplementedError("é" * 9000 + " broken")
        case "wait":
            raise conveyor.Unavailable("backend is down")
        case "forget":
            batch = batch.drop_columns(conveyor.ROW)
        case "linger":
            print("called", flush=True)
            while not stage.stopping():
                time.sleep(0.01)
    return batch.filter(pc.equal(pc.bit_wise_and(batch["n"], 1), 0))


@conveyor.lookup(schema=NUMBERS)
def known(keys: pa.RecordBatch) -> pa.RecordBatch:
    return keys


acked = [0]


@conveyor.source(schema=NUMBERS, ack=lambda _stage, _split, position: acked.append(position))
def numbers(read: conveyor.Read) -> Iterator[conveyor.Chunk]:
    """Two chunks of 10,000 numbers, from the position or else the last acknowledged one."""
    for start in range(read.position or acked[-1], 20_000, 10_000):
        yield conveyor.Chunk({"n": range(start, start + 10_000)}, start + 10_000, [(b"x", "no number")])
    while read.streaming and not read.stage.stopping():
        time.sleep(0.01)


@conveyor.sink
def discard(batch: pa.RecordBatch) -> None:
    reject_negative(batch)


class Book(conveyor.LedgerSink):
    ledgers: dict[tuple[str, str], conveyor.Ledger] = {}

    def check(self, batch: pa.RecordBatch, stage: conveyor.Stage) -> None:
        reject_negative(batch)

    def ledger(self, stage: conveyor.Stage) -> conveyor.Ledger:
        return self.ledgers.get((stage.pipeline, stage.name), conveyor.Ledger())

    def commit(self, batches: Iterator[pa.RecordBatch], ledger: conveyor.Ledger, stage: conveyor.Stage) -> None:
        for _ in batches:
            pass
        self.ledgers[stage.pipeline, stage.name] = ledger


@conveyor.effect
def chore(stage: conveyor.Stage) -> None:
    print(stage.name, flush=True)
