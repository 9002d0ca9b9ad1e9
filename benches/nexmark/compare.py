#!/usr/bin/env python3
"""The queries of examples/nexmark in Conveyor and in Flink, in turn and on the same files. Needs Linux, Java 25 and Maven."""

import argparse
import functools
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "compare"))
import flink_jars  # noqa: E402
import harness  # noqa: E402

EXAMPLE = harness.ROOT / "examples" / "nexmark"
# The size of the example as it is written, and the least with one event of each kind.
SAMPLE_EVENTS, LEAST_EVENTS = 50_000, 50
# The one query that is about writing files.
TO_FILES = "q10"
# DuckDB's types, for Conveyor and for Flink.
TYPES = {"BIGINT": ("int64", "BIGINT"), "VARCHAR": ("string", "STRING"), "TIMESTAMP": ("timestamp_local", "TIMESTAMP(3)")}
SETTINGS = [
    "pipeline.object-reuse=true",
    "state.backend.type=hashmap",
    "table.exec.mini-batch.enabled=true",
    "table.exec.mini-batch.allow-latency=2s",
    "table.exec.mini-batch.size=50000",
    "restart-strategy.type=none",
    *(f"{key}=127.0.0.1" for key in ["rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"]),
]
METHOD = f"""\
- Both engines read the same three CSV files, Flink without their header line. They take checkpoints to the local disk and discard
  the result; {TO_FILES} writes it as CSV. q0 is almost only the reading of CSV, which is part of every figure.
- Flink has its state on the heap, object reuse and mini-batches. Each query gets a new JVM, which first runs it on a quarter of the events.
- Flink's CPU includes neither *JVM start*, the CPU seconds up to the end of that warm-up, nor *job start*, those of the same job on
  {LEAST_EVENTS} events. Nothing is subtracted from Conveyor's.
- Memory is the peak resident size of the process during the job. Flink's includes the JVM, and depends on the heap limit.
- On {SAMPLE_EVENTS:,} events, both engines gave exactly DuckDB's rows. In the measured runs they gave its number of rows;
  Conveyor at least that many where it writes updates.
- Conveyor writes updates once for each checkpoint, Flink for each mini-batch or row. In q4 only Flink writes any.
"""

python_with_duckdb = functools.cache(harness.peers)


@dataclass
class Measured:
    """One job: CPU seconds, peak MiB, rows of the result, and the CPU seconds of its start and of the JVM before it."""

    cpu: float
    mib: float
    rows: int
    start: float = 0
    warm_up: float = 0


def queries() -> dict[str, str]:
    """Flink's SQL of each query."""
    text = (harness.ROOT / "tests" / "oracle" / "nexmark.sql").read_text() + (HERE / "flink.sql").read_text()
    return dict(re.findall(r"^-- (q\d+)\n(.*?);$", text, re.M | re.S))


def referee(*arguments: str | Path) -> str:
    """What DuckDB finds wrong."""
    done = subprocess.run([python_with_duckdb(), "-B", HERE / "referee.py", *arguments], capture_output=True, text=True)
    return f"{done.stdout}{done.stderr}exit code {done.returncode}" if done.returncode else ""


def run_manifest(options: argparse.Namespace, text: str, out: Path) -> Measured:
    # The first document is the pipeline.
    text = text.replace("\nspec:\n", "\nspec:\n  edition: 2\n", 1)
    (out / "pipeline.yaml").write_text(text.replace("path: out/nexmark", f"path: {out}"))
    command = [options.conveyorctl, "run", out / "pipeline.yaml", "--data-dir", out / "state", "--parallelism", options.parallelism]
    used = harness.measure(["sh", "-c", 'exec "$@" -q -o json > "$0"', out / "summary.json", *command])
    (summary,) = json.loads((out / "summary.json").read_text())
    return Measured(used["cpu"], used["rss"], sum(node["thisRun"]["rowsOut"] for node in summary["nodes"] if node["kind"] == "sink"))


class Events:
    """The input files for a number of events, which are made once."""

    def __init__(self, options: argparse.Namespace, count: int) -> None:
        self.folder = harness.target_dir() / "compare" / "out" / f"nexmark-{count}"
        if not (self.folder / "facts.json").exists():
            harness.say(f"making {count:,} events")
            text = (EXAMPLE / "pipeline.yaml").read_text()
            text = re.sub(r"(?<=rows: )\d+", lambda rows: str(int(rows[0]) * count // SAMPLE_EVENTS), text)
            run_manifest(options, text, harness.fresh(self.folder.name))
            if wrong := referee("input", self.folder):
                raise SystemExit(wrong)
        facts = json.loads((self.folder / "facts.json").read_text())
        self.columns: dict[str, dict[str, str]] = facts["columns"]
        self.rows: dict[str, int] = facts["rows"]

    def manifest(self, query: str, interval: str) -> str:
        """A query of the example, reading these files."""
        text = (EXAMPLE / f"{query}.yaml").read_text().replace("interval: 10s", f"interval: {interval}")
        for table, columns in self.columns.items():
            schema = json.dumps({name: TYPES[kind][0] for name, kind in columns.items()})
            source = f"file: {{path: '{self.folder}/{table}.csv'}}\n      schema: {schema}"
            text = re.sub(rf"generator: \{{kind: nexmark-{table[:-1]},.*", source, text)
        return text

    def tables(self) -> Iterator[str]:
        """Flink's definitions of these files."""
        for table, columns in self.columns.items():
            fields = ", ".join(f"`{name}` {TYPES[kind][1]}" for name, kind in columns.items())
            yield (f"CREATE TABLE {table} ({fields}, WATERMARK FOR date_time AS date_time - INTERVAL '4' SECOND) "
                   f"WITH ('connector' = 'filesystem', 'path' = '{self.folder}/{table}-without-header.csv', 'format' = 'csv')")


def flink_command(options: argparse.Namespace) -> list[str | Path]:
    folder = harness.fresh("nexmark-flink")
    (folder / "META-INF" / "services").mkdir(parents=True)
    (folder / "META-INF" / "services" / "org.apache.flink.table.factories.Factory").write_text("Nexmark$Count\n")
    java = flink_jars.java(folder, HERE / "Nexmark.java", dict.fromkeys(["connector-files", "csv"], flink_jars.VERSION), options.heap)
    return [*java, EXAMPLE / "side.csv", f"parallelism.default={options.parallelism}", *SETTINGS,
            f"execution.checkpointing.interval={options.interval}", f"execution.checkpointing.dir=file://{folder}/checkpoints"]


class Flink:
    """A JVM that runs one job after the other. Each query gets its own, because it does not return all memory of a job."""

    def __init__(self, jvm: subprocess.Popen[str]) -> None:
        self.jvm, self.proc = jvm, Path(f"/proc/{jvm.pid}")

    def cpu(self) -> float:
        user, system = (self.proc / "stat").read_text().rpartition(")")[2].split()[11:13]
        return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")

    def job(self, query: str, events: Events, sink: str, out: Path) -> Measured:
        assert self.jvm.stdin and self.jvm.stdout
        # Resets the peak resident size.
        (self.proc / "clear_refs").write_text("5")
        before = self.cpu()
        print(sink, out, *events.tables(), queries()[query].replace("\n", " "), sep="\t", file=self.jvm.stdin, flush=True)
        answer = self.jvm.stdout.readline().strip()
        if not answer.isdigit():
            raise ValueError("Flink failed, as it reports above")
        cpu, peak = self.cpu() - before, int((self.proc / "status").read_text().partition("VmHWM:")[2].split()[0])
        rows = sum(file.read_bytes().count(b"\n") for file in out.rglob("part-*")) if sink == "files" else int(answer)
        return Measured(cpu, peak / 1024, rows)


def measure_flink(java: list[str | Path], query: str, sizes: list[Events], out: Path) -> Measured:
    """Also writes its result for the sample to `flink.tsv`."""
    least, sample, warm_up, events = sizes
    sink = "files" if query == TO_FILES else "count"
    # It exits at the end of its input.
    with subprocess.Popen(java, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as jvm:
        flink = Flink(jvm)
        flink.job(query, warm_up, sink, out / "warm-up")
        warm = flink.cpu()
        whole, start = flink.job(query, events, sink, out / "whole"), flink.job(query, least, sink, out / "least").cpu
        flink.job(query, sample, "collect", out / "flink.tsv")
    return Measured(whole.cpu - start, whole.mib, whole.rows, start, warm)


def compare(options: argparse.Namespace, java: list[str | Path], query: str, sizes: list[Events]) -> tuple[Measured, Measured]:
    """Checks and measures one query in Conveyor and in Flink."""
    _, sample, _, events = sizes
    out = harness.fresh("nexmark-sample")
    # With one checkpoint, each key has one update.
    run_manifest(options, sample.manifest(query, "1h"), out)
    flink = None if options.reuse_flink else measure_flink(java, query, sizes, out)
    if wrong := referee("compare", sample.folder, query, out):
        raise ValueError(wrong)
    saved = events.folder / f"flink-{query}-{options.parallelism}-{options.interval}-{options.heap}.json"
    if flink:
        saved.write_text(json.dumps(asdict(flink)))
    elif not saved.exists():
        raise ValueError("Flink was not measured with these options yet: leave out --reuse-flink")
    text = events.manifest(query, options.interval)
    if query != TO_FILES:
        text = re.sub(r"file: \{path: out/.*", "blackhole: {}", text)
    ours, theirs = run_manifest(options, text, harness.fresh("nexmark-measured")), Measured(**json.loads(saved.read_text()))
    rows = events.rows[query]
    if theirs.rows != rows or (ours.rows < rows if "emit: updates" in text else ours.rows != rows):
        raise ValueError(f"DuckDB has {rows} rows, Conveyor {ours.rows} and Flink {theirs.rows}")
    return ours, theirs


def report(options: argparse.Namespace, results: dict[str, tuple[Measured, Measured]]) -> str:
    head = ["query", "rows", "Conveyor, CPU s", "Flink, CPU s", "ratio", "Conveyor, MiB", "Flink, MiB", "ratio", "JVM start", "job start"]
    rows = [
        [query, f"{theirs.rows:,}", f"{ours.cpu:.2f}", f"{theirs.cpu:.2f}",
         f"{ours.cpu / theirs.cpu:.2f}" if theirs.cpu > theirs.start else "too short",
         f"{ours.mib:.0f}", f"{theirs.mib:.0f}", f"{ours.mib / theirs.mib:.2f}", f"{theirs.warm_up:.1f}", f"{theirs.start:.1f}"]
        for query, (ours, theirs) in results.items()
    ]
    flags = " ".join(f"--{name} {getattr(options, name)}" for name in ["events", "parallelism", "interval", "heap"])
    return (f"# Nexmark\n\n`python3 benches/nexmark/compare.py {flags}`\n\n{harness.machine()}. Flink {flink_jars.VERSION}. "
            f"One run of each.\n\n{harness.table(head, rows)}\n\n{METHOD}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--events", type=int, default=2_000_000)
    parser.add_argument("--queries", nargs="+", choices=queries(), default=list(queries()), metavar="qN")
    parser.add_argument("--conveyorctl", type=lambda path: Path(path).resolve(), help="by default a release build")
    parser.add_argument("--parallelism", type=int, default=2)
    parser.add_argument("--interval", default="5s", help="between checkpoints")
    parser.add_argument("--heap", default="3g", help="the limit of Flink's heap")
    parser.add_argument("--reuse-flink", action="store_true", help="measure only Conveyor, against Flink's last figures")
    parser.add_argument("--out", type=Path, default=HERE.parent / "results" / "nexmark.md", help="written if all 21 queries pass")
    options = parser.parse_args()
    options.conveyorctl = options.conveyorctl or harness.build("conveyor-cli", "conveyorctl")
    sizes = [Events(options, count) for count in [LEAST_EVENTS, SAMPLE_EVENTS, options.events // 4, options.events]]
    results = {}
    java = [] if options.reuse_flink else flink_command(options)
    for query in options.queries:
        try:
            ours, theirs = results[query] = compare(options, java, query, sizes)
            harness.say(f"{query}: {ours.cpu:.2f} CPU s and {ours.mib:.0f} MiB; Flink {theirs.cpu:.2f} and {theirs.mib:.0f}")
        # The harness exits if Conveyor fails, but the other queries can still be measured.
        except (ValueError, SystemExit) as error:
            harness.say(f"{query} fails: {error}")
    print(report(options, results))
    if failed := [query for query in options.queries if query not in results]:
        raise SystemExit(f"failed: {' '.join(failed)}")
    if len(results) == len(queries()):
        options.out.write_text(report(options, results))


if __name__ == "__main__":
    main()
