"""Conveyor against DuckDB, Polars and DataFusion on the same files. One command:

    python3 benches/compare/run.py

Makes 1 GB of events, checks that all engines write the same rows, then runs them in turn (A B A B ...) and prints tables
for benches/results and docs/performance.md. Needs cargo, python3 with venv, and the Python registry for the peers the first time.
"""

import argparse
import functools
import pathlib
import shutil
import statistics
import subprocess
import time
from typing import NamedTuple

from harness import (ENGINES, ROOT, build, data, free_port, fresh, machine, measure, measure_peer, metric, peers, ratio, say, span, table,
                     target_dir)


class Work(NamedTuple):
    """A workload: what its table row calls the input, the input file, the pipeline, and the output format."""

    title: str
    file: str
    pipeline: str
    form: str


WORKS = {
    "ndjson-ndjson": Work("NDJSON", "events.ndjson", "W1", "ndjson"),
    "ndjson-parquet": Work("NDJSON", "events.ndjson", "W1", "parquet"),
    "gzip-ndjson": Work("NDJSON, gzip", "events.ndjson.gz", "W1", "ndjson"),
    "csv-csv": Work("CSV", "events.csv", "W1", "csv"),
    "csv-parquet": Work("CSV", "events.csv", "W1", "parquet"),
    "wide-parquet": Work("CSV of 100 integer columns, types inferred", "wide.csv", "wide", "parquet"),
    "parquet-parquet": Work("Parquet", "events.parquet", "W1", "parquet"),
    "parquet-ndjson": Work("Parquet", "events.parquet", "W1", "ndjson"),
    "narrow-parquet": Work("Parquet, 3 of 8 columns, 1 % of the rows", "events.parquet", "narrow", "parquet"),
    "lookup-parquet": Work("NDJSON, with a lookup in 100,000 rows", "events.ndjson", "W2", "parquet"),
}
FORMS = {"ndjson": "NDJSON", "csv": "CSV", "parquet": "Parquet"}
ALL = ["conveyor", "duckdb", "polars", "datafusion"]


class Conveyor:
    """Runs manifests from benches/compare/pipelines with the placeholders filled in."""

    def __init__(self, program: pathlib.Path | None = None) -> None:
        self.binary = program.resolve() if program else build("conveyor-cli", "conveyorctl")

    def manifest(self, pipeline, folder, out, form="ndjson", interval="1s", dlq="true", branches=1, **more):
        text = (ROOT / "benches" / "compare" / "pipelines" / f"{pipeline}.yaml").read_text()
        lines = []
        for line in text.splitlines():
            copies = range(branches) if line.endswith("# each") else [0]
            lines += [line.replace("{branch}", str(n)) for n in copies]
        text = "\n".join(lines)
        values = {"events": folder / "events.ndjson", "users": folder / "users.csv", "output": out / "rows",
                  "dead": out / "dead", "format": form, "interval": interval, "dlq": dlq, **more}
        for key, value in values.items():
            text = text.replace("{" + key + "}", str(value))
        path = out / "pipeline.yaml"
        path.write_text(text)
        return path

    def run(self, pipeline, folder, name, cores=None, **settings):
        out = fresh(name)
        path = self.manifest(pipeline, folder, out, **settings)
        return measure([self.binary, "run", "-q", "-f", path, "--data-dir", out / "data"], cores)


def input_of(work: Work, size: int) -> pathlib.Path:
    """The input file of a workload; made once."""
    path = data(size) / work.file
    if not path.exists():
        say(f"making {work.file}")
        subprocess.run([peers(), ENGINES / "duckdb_inputs.py", path], check=True, stdout=subprocess.DEVNULL)
    return path


def rows_of(engine: str) -> pathlib.Path:
    """The folder with an engine's last output."""
    return target_dir() / "compare" / "out" / engine / "rows"


def one(engine: str, work: Work, events: pathlib.Path, conveyor: Conveyor) -> dict[str, float]:
    """One measured run, with the size of its output."""
    if engine == "conveyor":
        sample = conveyor.run(work.pipeline, events.parent, engine, form=work.form, events=events)
    else:
        out = fresh(engine) / "rows"
        out.mkdir()
        sample = measure_peer(engine, [peers(), ENGINES / f"{engine}_engine.py", work.pipeline, work.form, events, events.with_name("users.csv"), out])
    return {**sample, "size": sum(file.stat().st_size for file in rows_of(engine).glob(f"*.{work.form}")) / 1e6}


def fingerprint(engine, work, form, python):
    done = subprocess.run([python, ENGINES / "fingerprint.py", work, form, rows_of(engine)], check=True, capture_output=True)
    return done.stdout.decode().splitlines()[-1]


def samples_of(name: str, arguments: argparse.Namespace, conveyor: Conveyor) -> dict[str, list[dict[str, float]]]:
    """Runs the engines in turn. The first turn warms the page cache, and its outputs are compared."""
    work, samples, prints = WORKS[name], {engine: [] for engine in arguments.engines}, {}
    for turn in range(arguments.pairs + 1):
        for engine in arguments.engines:
            sample = one(engine, work, input_of(work, arguments.bytes), conveyor)
            say(f"{name} {engine}: {sample['cpu']:.2f} CPU s, {sample['wall']:.2f} s, {sample['rss']:.0f} MiB")
            if turn == 0:
                prints[engine] = fingerprint(engine, work.pipeline, work.form, peers())
            else:
                samples[engine].append(sample)
        if len(set(prints.values())) != 1:
            raise SystemExit(f"{name}: the outputs differ (rows, hash): {prints}")
    return samples


def compare(arguments: argparse.Namespace, conveyor: Conveyor) -> str:
    others = [engine for engine in arguments.engines if engine != "duckdb"]
    summary, details = [], []
    for name in arguments.only or WORKS:
        work, samples = WORKS[name], samples_of(name, arguments, conveyor)
        against = [f"{ratio(samples[engine], samples['duckdb'], 'cpu'):.2f}" if "duckdb" in samples else "-" for engine in others]
        peak = f"{statistics.median(s['rss'] for s in samples['conveyor']):.0f}" if conveyor else "-"
        summary.append([work.title, FORMS[work.form], *against, peak])
        details += [[name, engine, span(taken, "cpu"), span(taken, "wall"), span(taken, "rss", 0), f"{taken[0]['size']:.1f}"]
                    for engine, taken in samples.items()]
    return "\n\n".join([
        f"{arguments.bytes:,} bytes, {arguments.pairs} runs each in turn. Median CPU time relative to DuckDB:",
        table(["from", "to", *others, "peak MiB of conveyor"], summary),
        "Median (minimum to maximum):",
        table(["work", "engine", "CPU s", "wall s", "peak MiB", "output MB"], details)])


def in_turn(title, pairs, variants, key="cpu"):
    """Runs variants in turn and shows each against the first. `variants`: name -> function that gives one sample."""
    samples = {name: [] for name in variants}
    for turn in range(pairs + 1):
        for name, run in variants.items():
            sample = run()
            say(f"{title}, {name}: {sample['cpu']:.2f} CPU s, {sample['wall']:.2f} s, {sample['rss']:.0f} MiB")
            if turn > 0:
                samples[name].append(sample)
    base = next(iter(samples.values()))
    rows = [[name, span(s, "cpu"), span(s, "wall"), span(s, "rss", 0), f"{ratio(s, base, key):.3f}"]
            for name, s in samples.items()]
    return table([title, "CPU s", "wall s", "peak MiB", f"{key} against the first"], rows)


def before(arguments: argparse.Namespace, conveyor: Conveyor) -> str:
    """This build against an earlier one."""
    builds = {"before": Conveyor(arguments.before), "after": conveyor}
    runs = lambda work: {name: functools.partial(one, "conveyor", work, input_of(work, arguments.bytes), program)
                         for name, program in builds.items()}
    return "\n\n".join(in_turn(name, arguments.pairs, runs(WORKS[name])) for name in arguments.only or WORKS)


def epochs(arguments, conveyor):
    folder = data(arguments.bytes)
    run = lambda interval: lambda: conveyor.run("W1", folder, "epochs", interval=interval)
    return in_turn("epochs", arguments.pairs, {"none until the end": run("1h"), "every 200 ms": run("200ms")})


def dlq(arguments, conveyor):
    clean, some, many = data(arguments.bytes), data(arguments.bytes, 1000), data(arguments.bytes, 10)
    run = lambda folder, on: lambda: conveyor.run("W1", folder, "dlq", dlq=on)
    return in_turn("dead letters", arguments.pairs, {
        "clean data, off": run(clean, "false"), "clean data, on": run(clean, "true"),
        "1 bad row in 1,000": run(some, "true"), "1 bad row in 10": run(many, "true")})


def cores(arguments, conveyor):
    folder = data(arguments.bytes)
    run = lambda cpus, form: lambda: conveyor.run("W1", folder, "cores", cores=cpus, form=form)
    return "\n\n".join(in_turn(f"cores, to {form}", arguments.pairs, {"one": run({0}, form), "two": run({0, 1}, form)}, key="wall")
                       for form in ("ndjson", "parquet"))


def branches(arguments, conveyor):
    folder = data(arguments.bytes)
    run = lambda n: lambda: conveyor.run("branches", folder, "branches", branches=n)
    return in_turn("branches of one source", arguments.pairs, {"1": run(1), "100": run(100)})


def start(arguments, conveyor):
    folder = data(1)  # a single row
    run = lambda: conveyor.run("W1", folder, "start")
    return in_turn("start, one row, commit, end", max(arguments.pairs, 10), {"run": run}, key="wall")


def recovery(arguments, conveyor):
    """`kill -9` in the middle of W1, a new process at once: until it has read its first row, by its own metrics."""
    folder, out = data(arguments.bytes), fresh("recovery")
    path = conveyor.manifest("W1", folder, out, interval="200ms")
    seconds = []
    for turn in range(max(arguments.pairs, 10)):
        for left in ("rows", "dead", "data"):
            shutil.rmtree(out / left, ignore_errors=True)
        address = ("127.0.0.1", free_port())
        command = [conveyor.binary, "run", "-q", "-f", path, "--data-dir", out / "data", "--metrics", f"{address[0]}:{address[1]}"]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as first:
            while metric(address, "conveyor_epochs_committed_total") < 1:
                if first.poll() is not None:
                    raise SystemExit("the job had ended before its first epoch: give it more --bytes")
                time.sleep(0.005)
            first.kill()
        began = time.monotonic()
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as second:
            while metric(address, "conveyor_rows_in_total", 'kind="source"') < 1:
                if second.poll() is not None:
                    raise SystemExit("there was nothing left to read: give it more --bytes")
                time.sleep(0.001)
            seconds.append({"ms": (time.monotonic() - began) * 1000})
            second.kill()
        say(f"recovery: {seconds[-1]['ms']:.0f} ms")
    return table(["kill -9 to the first new row read", "ms"], [["W1, restarted at once", span(seconds, "ms", 0)]])


def main():
    extras = {"recovery": recovery, "epochs": epochs, "dlq": dlq, "cores": cores, "branches": branches, "start": start}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bytes", type=int, default=1_000_000_000)
    parser.add_argument("--pairs", type=int, default=5, help="runs of each engine that count")
    parser.add_argument("--only", nargs="+", choices=WORKS, help="these workloads instead of all")
    parser.add_argument("--engines", type=lambda t: t.split(","), default=ALL, help="comma-separated: " + ",".join(ALL))
    parser.add_argument("--program", type=pathlib.Path, help="the conveyorctl to measure; by default a release build of this tree")
    parser.add_argument("--before", type=pathlib.Path, help="another conveyorctl to compare it with, instead of other engines")
    for name in extras:
        parser.add_argument(f"--{name}", action="store_true", help=f"measures {name} instead of comparing engines")
    arguments = parser.parse_args()
    if set(arguments.engines) - set(ALL):
        parser.error(f"unknown engine; known: {', '.join(ALL)}")
    wanted = [extra for name, extra in {**extras, "before": before}.items() if getattr(arguments, name)]
    conveyor = Conveyor(arguments.program) if wanted or "conveyor" in arguments.engines else None
    print(machine() + "\n")
    for part in wanted or [compare]:
        print(part(arguments, conveyor) + "\n", flush=True)


if __name__ == "__main__":
    main()
