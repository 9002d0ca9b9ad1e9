#!/usr/bin/env python3
"""NATS and RabbitMQ against bare loops on the same client crates, in turn, with default settings.

    python3 benches/systems/queues.py CONVEYORCTL BARE_QUEUE [--nats 1000000] [--rabbitmq 200000] [--rounds 3]

BARE_QUEUE is the program `bare-queue` of `conveyor-benches` with the feature `programs`. Needs `tests/scenarios/requirements.txt`.
"""

import argparse
import contextlib
import importlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/scenarios"))
rigs: Any = importlib.import_module("rigs")
brokers = importlib.import_module("brokers")

SCHEMA = {"id": "int64", "at": "timestamp", "customer": "string", "amount": "float64", "note": "string"}


def one_side(queue: Any, file: Path, rows: int, bare: str | None) -> dict[str, float]:
    """Seconds to fill a new queue, and to read it."""
    seconds, is_log = {}, getattr(queue, "config", {}).get("retention") == "limits"
    source = {name: value for name, value in queue.settings()[0].items() if name not in ("lease", "uniqueIds")}
    work = {
        "send": (["send", str(file)], {"file": {"path": str(file)}, "schema": SCHEMA}, queue.sink()),
        "receive": (["read" if is_log else "receive", str(rows)], {queue.connector: source, "schema": SCHEMA}, {"blackhole": {}}),
    }
    for verb, (words, *ends) in work.items():
        job, began = rigs.Pipeline(file.parent / f"{queue.name}-{verb}"), time.monotonic()
        running = subprocess.Popen([bare, source["url"], queue.name, *words]) if bare else job.define(*ends, edition=2).start()
        assert running.wait() == 0
        seconds[verb] = time.monotonic() - began
        assert bare or f" {rows} " in job.log(), job.log()
        rigs.until(lambda: queue.count() == (rows if verb == "send" or is_log else 0))
    if queue.connector == "nats":
        queue.api("STREAM.DELETE")
    return seconds


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("conveyorctl", type=Path)
    parser.add_argument("bare")
    for name, default in ("nats", 1_000_000), ("rabbitmq", 200_000), ("rounds", 3):
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    rigs.PROGRAM = options.conveyorctl.absolute()
    print("| queue | messages | bare loop, s | Conveyor, s | ratio of rates |\n|---|---|---|---|---|")
    for kind in "nats-limits", "nats-workqueue", "rabbitmq-classic":
        system, times = kind.split("-")[0], defaultdict(list)
        if not (rows := getattr(options, system)):
            continue
        with tempfile.TemporaryDirectory() as folder, contextlib.closing(rigs.Server(system)) as server:
            line = '{{"id":{0},"at":"2026-01-01T00:00:00Z","customer":"c{1}","amount":{1}.25,"note":"order {0} from the web shop"}}\n'
            (file := Path(folder, "rows.ndjson")).write_text("".join(line.format(n, n * 7919 % 10_000) for n in range(rows)))
            for bare in [options.bare, None] * options.rounds:
                for verb, seconds in one_side(brokers.KINDS[kind](lambda _: server), file, rows, bare).items():
                    times[verb, bare].append(seconds)
        for verb in "send", "receive":
            theirs, ours = (statistics.median(times[verb, bare]) for bare in (options.bare, None))
            print(f"| {kind}, {verb} | {rows:,} | {theirs:.1f} | {ours:.1f} | {theirs / ours:.2f} |", flush=True)


if __name__ == "__main__":
    main()
