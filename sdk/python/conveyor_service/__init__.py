"""Conveyor services in Python. docs/services.md in Conveyor's repository describes the contract.

    @conveyor_service.transform
    def late(batch: pa.RecordBatch) -> pa.RecordBatch:
        return batch.filter(pc.field("delay") > 15)

    conveyor_service.serve(late)

Functions are called from several threads at once. They may be `async`, generators, or classes with `__call__`.
"""

from ._kinds import (
    ROW,
    BadRows,
    Chunk,
    Ledger,
    LedgerSink,
    Read,
    Service,
    Setting,
    Stage,
    Unavailable,
    effect,
    lookup,
    sink,
    source,
    transform,
)
from ._server import Server, serve

__all__ = [
    "ROW",
    "BadRows",
    "Chunk",
    "Ledger",
    "LedgerSink",
    "Read",
    "Server",
    "Service",
    "Setting",
    "Stage",
    "Unavailable",
    "effect",
    "lookup",
    "serve",
    "sink",
    "source",
    "transform",
]
