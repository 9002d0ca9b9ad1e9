#!/usr/bin/env python3
"""Messages of any shape, and topics as lookups. Each side is a whole process, without the broker.

`route` filters messages of 1 KB with 40 fields and adds one field, with `otherFields: keep` and with typed columns.
`lookup` enriches a stream from a million keys in a topic and in a file. The cost of loading them is measured separately and subtracted.
"""

import argparse
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "compare"))
import harness  # noqa: E402
from kafka import broker  # noqa: E402

Json = dict[str, Any]
Sample = dict[str, float]
WORDS = "checkout search cart payment inventory shipping gateway session profile billing".split()
ROUTE: list[Json] = [{"filter": "level <> 'debug'"}, {"compute": {"env": "'prod'"}}]
DRAIN = "--drain-when-idle", "2s"


class Bench:
    def __init__(self, program: Path, folder: Path, brokers: str) -> None:
        self.program, self.folder, self.brokers = program, folder, brokers

    def topic(self, name: str) -> Json:
        return {"kafka": {"brokers": [self.brokers], "topics": [name]}}

    def new_topic(self, name: str = "", **more: str) -> Json:
        return {"kafka": {"brokers": [self.brokers], "topic": name or uuid.uuid4().hex, **more}}

    def command(self, source: Json, steps: list[Json], sink: Json, mode: str = "job") -> list[str | Path]:
        name = f"p{uuid.uuid4().hex}"
        spec = {"edition": 2, "mode": mode, "checkpoint": {"interval": "1s"}, "source": {"name": "in", **source}, "steps": steps, "sink": {"name": "out", **sink}}
        spec |= {"laterRuns": "incremental"} if mode == "job" else {}
        manifest = self.folder / f"{name}.yaml"
        manifest.write_text(json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": name}, "spec": spec}))
        return [self.program, "run", manifest, "--quiet", "--data-dir", self.folder / name]

    def fill(self, name: str, rows: Iterable[Json], **more: str) -> Json:
        """Writes rows to a file and to a topic with this name, and returns the source of the file."""
        path = self.folder / f"{name}.ndjson"
        with path.open("w") as file:
            file.writelines(json.dumps(row, separators=(",", ":")) + "\n" for row in rows)
        harness.measure(self.command({"file": {"path": str(path)}, "otherFields": "keep"}, [], self.new_topic(name, **more)))
        return {"file": {"path": str(path)}}

    def measure(self, source: Json, steps: list[Json], to_topic: bool, mode: str, having: tuple[str, int]) -> Sample:
        """Runs a pipeline, and checks how many of its rows have a column."""
        out = self.folder / "out"
        shutil.rmtree(out, ignore_errors=True)
        sink = self.new_topic() if to_topic else {"file": {"path": f"{out}/", "format": "ndjson"}}
        sample: Sample = harness.measure([*self.command(source, steps, sink, mode), *(DRAIN if mode == "streaming" else ())])
        written = self.topic(sink["kafka"]["topic"]) if to_topic else {"file": {"path": f"{out}/*.ndjson"}}
        count = [{"sql": f"SELECT count({having[0]}) AS n FROM input"}]
        found = json.loads(subprocess.check_output(self.command(written, count, {"stdout": {"format": "ndjson"}})))["n"]
        if found != having[1]:
            raise SystemExit(f"{found} rows have `{having[0]}`, not {having[1]}")
        return sample


def messages(count: int, seed: int) -> Iterator[Json]:
    """Every fourth has the level `debug`."""
    draw = random.Random(seed)
    values: list[Callable[[], Any]] = [
        lambda: draw.randrange(10**6),
        lambda: " ".join(draw.choices(WORDS, k=3)),
        lambda: round(draw.random() * 1000, 2),
        lambda: f"{draw.getrandbits(96):024x}",
        lambda: draw.random() < 0.5,
        lambda: draw.choice(WORDS),
    ]
    bodies = [{f"field_{at:02}": values[at % len(values)]() for at in range(37)} for _ in range(10_000)]
    for n in range(count):
        time_of_day = f"{n // 3600 % 24:02}:{n // 60 % 60:02}:{n % 60:02}"
        yield {"id": n, "time": f"2026-03-01T{time_of_day}Z", "level": ["debug", "info", "warn", "info"][n % 4], **draw.choice(bodies)}


def route(bench: Bench, rows: int, runs: int, seed: int) -> None:
    files = {count: bench.fill(f"messages{count}", messages(count, seed)) for count in (rows, 4 * rows)}
    lines = []
    for between, is_topic in ("files", False), ("topics", True):

        def run(count: int, setting: Json, is_topic: bool = is_topic) -> Sample:
            source = bench.topic(f"messages{count}") if is_topic else files[count]
            return bench.measure(source | setting, ROUTE, is_topic, "job", ("env", count - count // 4))

        typed, kept = zip(*[(run(rows, {}), run(rows, {"otherFields": "keep"})) for _ in range(runs)], strict=True)
        larger = run(4 * rows, {"otherFields": "keep"})
        spans = [harness.span(typed, "cpu"), harness.span(kept, "cpu"), f"{harness.ratio(kept, typed, 'cpu'):.2f}"]
        lines.append([between, *spans, harness.span(kept, "rss", 0), f"{larger['rss']:.0f}"])
    print(f"{rows:,} messages of {Path(files[rows]['file']['path']).stat().st_size // rows} bytes\n")
    print(harness.table(["between", "typed, CPU s", "keep, CPU s", "ratio", "keep, MiB", "MiB at four times"], lines))


def customer(n: int, name: str = "Customer") -> Json:
    return {"customer": f"c-{n:07}", "name": f"{name} number {n}", "tier": n % 5}


def lookup(bench: Bench, rows: int, runs: int, seed: int, keys: int) -> None:
    draw = random.Random(seed)
    tables = {"file": bench.fill("customers", map(customer, range(keys)), key="customer"), "topic": bench.topic("customers")}
    for name, count in ("orders", rows), ("few", 1000):
        bench.fill(name, ({"id": n, "customer": f"c-{draw.randrange(keys):07}", "amount": n % 997 / 4, "shop": draw.choice(WORDS)} for n in range(count)))
    steps = {name: [{"lookup": table | {"on": ["customer"]}}] for name, table in tables.items()}
    loads: dict[str, list[Sample]] = {name: [] for name in tables}
    streams: dict[str, list[Sample]] = {name: [] for name in tables}
    for _ in range(runs):
        for name in tables:
            loads[name].append(bench.measure(bench.topic("few"), steps[name], True, "streaming", ("tier", 1000)))
            whole = bench.measure(bench.topic("orders"), steps[name], True, "streaming", ("tier", rows))
            streams[name].append(whole | {"cpu": whole["cpu"] - loads[name][-1]["cpu"]})
    lines = [
        [name, harness.span(loads[name], "cpu"), harness.span(all_runs, "cpu"), f"{harness.ratio(all_runs, streams['file'], 'cpu'):.2f}", harness.span(all_runs, "rss", 0)]
        for name, all_runs in streams.items()
    ]
    print(f"{rows:,} rows, {keys:,} keys\n")
    print(harness.table(["lookup", "loading, CPU s", "after loading, CPU s", "ratio", "MiB"], lines))
    print(f"\n1,000 updates, until a row has one: {update(bench, steps['topic']):.2f} s of CPU")


def update(bench: Bench, steps: list[Json]) -> float:
    """The CPU seconds of a running stream from before an update of its lookup until it has written a row with the new value."""
    out = bench.folder / "updated"

    def wait_for(name: str) -> None:
        while not any(name in file.read_text() for file in out.glob("*.ndjson")):
            if stream.poll() is not None:
                raise SystemExit("the stream has stopped")
            bench.fill("probes", [{"customer": customer(7)["customer"]}])
            time.sleep(1)

    def cpu() -> float:
        return sum(map(int, Path(f"/proc/{stream.pid}/stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")

    bench.fill("probes", [{"customer": "none"}])
    with subprocess.Popen(bench.command(bench.topic("probes"), steps, {"file": {"path": f"{out}/", "format": "ndjson"}}, "streaming")) as stream:
        try:
            wait_for("Customer")
            before = cpu()
            bench.fill("customers", (customer(n, "Renamed") for n in range(1000)), key="customer")
            wait_for("Renamed")
            return cpu() - before
        finally:
            stream.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path)
    parser.add_argument("workload", choices=["route", "lookup"])
    parser.add_argument("--rows", type=int, help="400,000 for `route`, and 5,000,000 for `lookup`")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, broker(Path(folder, "broker")) as brokers:
        bench = Bench(options.program.resolve(), Path(folder), brokers)
        print(harness.machine())
        if options.workload == "route":
            route(bench, options.rows or 400_000, options.runs, options.seed)
        else:
            lookup(bench, options.rows or 5_000_000, options.runs, options.seed, options.keys)


if __name__ == "__main__":
    main()
