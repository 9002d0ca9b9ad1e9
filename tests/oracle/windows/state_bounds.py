"""Bounds of the state of `aggregate`, `top` and `join`: `state_bounds.py SCRIPTED flat|incremental|budget`.

These are small versions of `benches/memory/state.py`.
"""

import os
import sys
from collections.abc import Iterator
from statistics import median

from scripts import TIMESTAMP, Engine, given
from workloads import HOLDING, Step, rows_written, windowed, workload

MIB = 1 << 20

# What was measured, its bytes, and their limit.
Measurements = Iterator[tuple[str, float, float]]


def epochs(engine: Engine, step: Step, ends: range) -> list[dict[str, int]]:
    """Runs a stream with a checkpoint after each of these numbers of rows."""
    rows = [{"id": number, "ts": number * 1000} for number in range(ends[-1])]
    actions = [action for end in ends for action in (["events", 0, end], None)]
    run = {"parallelism": 1, "batchRows": 1000, "budget": 1 << 30, "combine": True, "actions": actions, "end": "kill"}
    sources = {"events": given({"id": "Int64", "ts": TIMESTAMP}, [rows])}
    return engine.ask("script", manifest=workload(step, 200, {}, mode="streaming"), sources=sources, runs=[run])["epochs"]


def flat(engine: Engine) -> Measurements:
    """Compares peaks, because state rises between compactions. State that never shrinks would triple."""
    for name, step in windowed(40).items():
        figures = epochs(engine, step, range(10, 1501, 10))
        for figure in ("held", "stored"):
            early, late = (max(epoch[figure] for epoch in part) for part in (figures[:50], figures[50:]))
            yield f"{name}, {figure} after 50 epochs", late, 1.25 * early


def incremental(engine: Engine) -> Measurements:
    """Takes the median, because a few epochs also compact."""
    for name, step in windowed(3_600_000).items():
        first, *later = epochs(engine, step, range(10_000, 10_100, 10))
        yield f"{name}, written for 10 rows after 10,000", median(epoch["written"] for epoch in later), first["stored"] / 10


def budget(engine: Engine) -> Measurements:
    """Queues, batches and parts of the output are outside the budget. Checkpoints are off, because their timing changes the peak."""
    allowed, outside, key_bytes = 4 * MIB, 5 * MIB, 4096
    rows = 10 * allowed // key_bytes
    further = ["interval join", "distinct", "sessions", "top", "whole join"] if "ALL_CASES" in os.environ else []
    for name in ["group by", *further]:
        manifest = workload(HOLDING[name], key_bytes, {"rows": rows}, mode="job", checkpoint={"interval": "1h"})
        outcome = engine.ask("job", manifest=manifest, budget=allowed)
        assert outcome["rows"] == rows_written(name, rows), f"{name} wrote {outcome['rows']} rows for {rows}"
        yield f"{name}, peak heap", outcome["peak"], allowed + outside


def main() -> None:
    failed = []
    engine = Engine(sys.argv[1])
    for what, measured, limit in {"flat": flat, "incremental": incremental, "budget": budget}[sys.argv[2]](engine):
        print(f"{what}: {measured:,.0f} bytes, limit {limit:,.0f}", flush=True)
        if not 0 < measured <= limit:
            failed.append(what)
    # The CPU time of a child is recorded only if its parent waits for it.
    engine.process.kill()
    engine.process.wait()
    if failed:
        sys.exit(f"out of bounds: {failed}")


if __name__ == "__main__":
    main()
