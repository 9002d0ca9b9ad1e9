#!/usr/bin/env python3
"""Kafka to Kafka with a filter that keeps half of the rows of 1,000 bytes: Conveyor, a bare librdkafka loop, and Flink.

The loop finds the amount by a search and copies bytes, at least once. Conveyor and Flink parse and write JSON. Each is measured
as a whole process, start included, without the broker. Needs a C compiler, librdkafka-dev, a JDK and Maven.
"""

import argparse
import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "compare"))
import flink_jars  # noqa: E402
import harness  # noqa: E402

FLINK = flink_jars.VERSION
FLINK_JARS = {"json": FLINK, "sql-connector-kafka": "5.0.0-2.2"}
PARTITIONS = 4
LOOP = "librdkafka loop, at least once"

Command = list[str | Path]


@contextlib.contextmanager
def broker(folder: Path) -> Iterator[str]:
    """A broker of its own, and its address."""
    services, port = harness.ROOT / "tests" / "services", str(harness.free_port())
    subprocess.run([services, "install", "kafka"], check=True)
    command: Command = [services, "run", "kafka", folder, port, f"num.partitions={PARTITIONS}"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            subprocess.run([services, "ready", "kafka", port], check=True)
            yield f"127.0.0.1:{port}"
        finally:
            server.kill()


def conveyor(program: Path, folder: Path, brokers: str, target: str, delivery: str) -> Command:
    manifest = folder / f"{target}.yaml"
    manifest.write_text(f"""apiVersion: etl.router/v1
kind: Pipeline
metadata: {{name: {target}}}
spec:
  edition: 2
  mode: job
  delivery: {delivery}
  checkpoint: {{interval: 1s}}
  source:
    name: orders
    kafka: {{brokers: ['{brokers}'], topics: [orders]}}
    schema: {{id: int64, amount: float64, note: string}}
  steps: [{{filter: amount > 0}}]
  sink: {{name: paid, kafka: {{brokers: ['{brokers}'], topic: {target}, key: id}}}}
""")
    return [program, "run", manifest, "--data-dir", folder / target]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--conveyorctl", type=Path, help="by default a release build is made")
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--no-flink", action="store_true")
    options = parser.parse_args()
    program = (options.conveyorctl or harness.build("conveyor-cli", "conveyorctl")).resolve()
    with tempfile.TemporaryDirectory() as temporary, broker(Path(temporary, "broker")) as brokers:
        folder, loop = Path(temporary), Path(temporary, "loop")
        subprocess.run(["cc", "-std=c23", "-O2", "-o", loop, HERE / "kafka" / "loop.c", "-lrdkafka"], check=True)
        engines: dict[str, Callable[[str], Command]] = {
            LOOP: lambda target: [loop, "copy", brokers, "orders", target],
            "Conveyor, at least once": lambda target: conveyor(program, folder, brokers, target, "at_least_once"),
            "Conveyor, exactly once": lambda target: conveyor(program, folder, brokers, target, "exactly_once"),
        }
        if not options.no_flink:
            java, parallelism = flink_jars.java(folder, HERE / "kafka" / "Filter.java", FLINK_JARS), str(min(PARTITIONS, os.cpu_count() or 1))
            engines[f"Flink {FLINK}, exactly once"] = lambda target: [*java, brokers, "orders", target, parallelism]
        subprocess.run([loop, "fill", brokers, "orders", str(options.rows)], check=True)
        samples: dict[str, list[dict[str, float]]] = {name: [] for name in engines}
        for run in range(options.runs):
            for number, (name, command) in enumerate(engines.items()):
                target = f"paid-{run}-{number}"
                samples[name].append(harness.measure(command(target)))
                harness.say(f"{name}: {samples[name][-1]}")
                written = int(subprocess.check_output([loop, "count", brokers, target]))
                if written != options.rows // 2:
                    raise SystemExit(f"{name} has written {written} rows, not {options.rows // 2}")
    rows = [
        [name, harness.span(runs, "cpu"), f"{harness.ratio(runs, samples[LOOP], 'cpu'):.2f}", harness.span(runs, "wall"), harness.span(runs, "rss", 0)]
        for name, runs in samples.items()
    ]
    print(f"{options.rows:,} rows, {PARTITIONS} partitions; {harness.machine()}\n")
    print(harness.table(["engine", "CPU s", "CPU of the loop", "wall s", "peak MiB"], rows))


if __name__ == "__main__":
    main()
