"""The tables: each shows how time and memory grow with one kind of size."""

import json
import os
import pathlib
import random
import time
from datetime import UTC, datetime, timedelta

from measure import Bench, Row, count, say, space, table


def _lines(path: pathlib.Path, size: int, record: int = 0) -> None:
    """NDJSON of about so many bytes; `record` pads each line to a length."""
    with open(path, "w") as out:
        written, number = 0, 0
        while written < size:
            text = "x" * max(record - 60, 0) if record else f"text {number % 1000}"
            line = f'{{"id":{number},"user":{number * 7919 % 100_003},"amount":{number % 997}.5,"t":"{text}"}}\n'
            written += out.write(line)
            number += 1


def inputs(bench: Bench, scale: float) -> str:
    """Size of the input."""
    rows: list[Row] = []
    for megabytes in (30, 100, 300, 1000):
        size = int(megabytes * 1_000_000 * scale)
        _lines(bench.path("in.ndjson"), size)
        cells = []
        for kind in ("ndjson", "parquet"):
            bench.clear("data", "out")
            cells.append(str(bench.run(bench.pipeline("size", f"""
source: {{file: {{path: in.ndjson}}}}
steps: [{{filter: amount > 10}}, {{compute: {{double: amount * 2}}}}]
sink: {{file: {{path: out/, format: {kind}}}}}"""))))
        rows.append([f"{size / 1e6:g} MB", *cells])
        say(" ".join(rows[-1]))
    return table("Size of the input", ["NDJSON", "to NDJSON", "to Parquet"], rows)


def files(bench: Bench, scale: float) -> str:
    """Files in a folder."""
    rows: list[Row] = []
    for files in (1_000, 10_000, 100_000):
        files = int(files * scale)
        bench.clear("in", "data")
        bench.path("in").mkdir()
        for number in range(files):
            bench.path(f"in/{number}.csv").write_text("id,a\n" + f"{number},x\n" * 10)
        body = "checkpoint: {interval: 1s}\nsource: {file: {path: in}, schema: {id: int64, a: string}}\nsink: {blackhole: {}}"
        job, watch = bench.pipeline("job", body), bench.pipeline("watch", body, "streaming")
        first, again = bench.run(job), bench.run(job)
        row = [f"{files:,}", str(bench.call("plan", "-f", job)), str(first), str(again)]
        for parallelism in (1, 16):
            bench.clear("data")
            with bench.running(watch, "--parallelism", str(parallelism)) as running:
                running.await_rows(10 * files)
                running.settle()
                idle = running.share(10)
                row += [f"{idle:.1f} %", f"{running.rss():.0f}"]
                size = running.manifest_bytes()
        rows.append([*row, f"{size / 1000:.0f} KB"])
        say(" ".join(rows[-1]))
    head = ["files", "`plan`", "`run`", "again, nothing new", "idle, 1 subtask", "MiB", "idle, 16 subtasks", "MiB", "manifest of an epoch"]
    return table("Files in a folder, read as a job and watched", head, rows)


def month(bench: Bench, scale: float) -> str:
    """A watched folder that gets a folder of files each day, and keeps them."""
    rows: list[Row] = []
    bench.path("in").mkdir()
    each = int(1_000_020 * scale) // 30
    body = "checkpoint: {interval: 1s}\nsource: {file: {path: in/**/*.csv}, schema: {id: int64}}\nsink: {blackhole: {}}"
    with bench.running(bench.pipeline("month", body, "streaming")) as running:
        for day in range(1, 31):
            bench.path("day").mkdir()
            for number in range(each):
                bench.path(f"day/{day}-{number}.csv").write_text(f"id\n{number}\n")
            bench.path("day").rename(bench.path(f"in/{day:02}"))
            running.await_rows(day * each)
            if day in (3, 10, 30):
                running.settle()
                rows.append([f"{day * each:,}", f"{running.cpu():.0f}", f"{running.rss():.0f}", f"{running.share(20):.1f} %",
                             f"{running.manifest_bytes() / 1000:.0f} KB"])
                say(" ".join(rows[-1]))
    return table("A watched folder over 30 days", ["files read", "CPU s so far", "MiB", "idle", "manifest of an epoch"], rows)


def removed(bench: Bench, scale: float) -> str:
    """Files that are removed once they are read."""
    rows: list[Row] = []
    bench.path("in").mkdir(exist_ok=True)
    body = "checkpoint: {interval: 1s}\nsource: {file: {path: in}, schema: {id: int64, a: string}}\nsink: {file: {path: out}}"
    with bench.running(bench.pipeline("removed", body, "streaming")) as running:
        total = 0
        for _ in range(4):
            for _ in range(int(20_000 * scale)):
                total += 1
                aside = bench.path("aside")
                aside.write_text(f"id,a\n{total},x\n")
                os.rename(aside, bench.path(f"in/{total}.csv"))
            running.await_rows(total)
            for path in list(bench.path("in").iterdir()):
                path.unlink()
            running.settle()
            rows.append([f"{total:,}", f"{running.rss():.0f}", f"{running.share(8):.1f} %", f"{running.manifest_bytes() / 1000:.0f} KB"])
            say(" ".join(rows[-1]))
    return table("A watched folder whose files are removed when they are read", ["files so far", "MiB", "idle", "manifest of an epoch"], rows)


def columns(bench: Bench, scale: float) -> str:
    """Columns, the same number of cells each time."""
    rows: list[Row] = []
    cells = int(5_000_000 * scale)
    for width in (50, 500, 5_000):
        with open(bench.path("in.csv"), "w") as csv, open(bench.path("in.ndjson"), "w") as ndjson:
            names = [f"c{at}" for at in range(width)]
            csv.write(",".join(names) + "\n")
            for row in range(cells // width):
                values = [(row * 31 + at * 17) % 99_991 for at in range(width)]
                csv.write(",".join(map(str, values)) + "\n")
                ndjson.write(json.dumps(dict(zip(names, values, strict=True)), separators=(",", ":")) + "\n")
        found = []
        for source, sink in (("csv", "csv"), ("ndjson", "ndjson"), ("csv", "parquet"), ("ndjson", "parquet")):
            bench.clear("data", "out")
            manifest = bench.pipeline("wide", f"source: {{file: {{path: in.{source}}}}}\nsink: {{file: {{path: out/, format: {sink}}}}}")
            found.append(str(bench.run(manifest)))
        rows.append([f"{width:,}", *found])
        say(" ".join(rows[-1]))
    head = ["columns", "CSV to CSV", "NDJSON to NDJSON", "CSV to Parquet", "NDJSON to Parquet"]
    return table(f"Columns, {cells:,} cells each time", head, rows)


def members(bench: Bench, scale: float) -> str:
    """Members of a JSON object, the same number of values each time."""
    rows: list[Row] = []
    values = int(2_000_000 * scale)
    manifest = bench.pipeline("members", "source: {file: {path: in.ndjson}}\nsink: {file: {path: out/, format: ndjson}}")
    for width in (50, 500, 5_000):
        found = []
        for shift in (0, width):
            with open(bench.path("in.ndjson"), "w") as out:
                for row in range(values // width):
                    out.write(json.dumps({"o": {f"k{row * shift + at}": row + at for at in range(width)}}) + "\n")
            bench.clear("data", "out")
            found.append(str(bench.run(manifest)))
        rows.append([f"{width:,}", *found])
        say(" ".join(rows[-1]))
    return table(f"Members of a JSON object, {values:,} values each time", ["members", "the same keys", "new keys in each row"], rows)


def steps(bench: Bench, scale: float) -> str:
    """Steps and sinks of one pipeline."""
    rows: list[Row] = []
    source = f"source: {{generator: {{rows: {int(175_000 * scale)}}}}}"
    for number in (10, 100, 500):
        chain = "\n".join(f"  - {{compute: {{c{at}: id + {at}}}}}" for at in range(number))
        sinks = "\n".join(f"  - {{name: s{at}, when: id % {number} = {at}, blackhole: {{}}}}" for at in range(number))
        row = [str(number)]
        for body in (f"{source}\nsteps:\n{chain}\nsink: {{blackhole: {{}}}}", f"{source}\nsinks:\n{sinks}"):
            bench.clear("data")
            manifest = bench.pipeline("steps", body)
            row += [str(bench.call("plan", "-f", manifest)), str(bench.run(manifest, "--parallelism", "1"))]
        rows.append(row)
        say(" ".join(row))
    return table("Steps and sinks", ["number", "`plan`, steps", "`run`, steps", "`plan`, sinks", "`run`, sinks"], rows)


def partitions(bench: Bench, scale: float) -> str:
    """Values of `partitionBy`, mixed in the input."""
    rows: list[Row] = []
    for values in (10, 100, 1_000, 20_000):
        row = [f"{values:,}"]
        for kind in ("ndjson", "parquet"):
            bench.clear("data", "out")
            manifest = bench.pipeline("parts", f"""
source: {{generator: {{rows: {int(175_000 * scale)}}}}}
steps: [{{compute: {{k: user_id % {values}}}}}]
sink: {{file: {{path: out/, format: {kind}, partitionBy: [k]}}}}""")
            row += [str(bench.run(manifest)), f"{count(bench.path('out'), 'part-*'):,}"]
        rows.append(row)
        say(" ".join(row))
    return table("Values of `partitionBy`", ["values", "NDJSON", "files", "Parquet", "files"], rows)


def keys(bench: Bench, scale: float) -> str:
    """Keys that a `dedupe` step knows."""
    rows: list[Row] = []
    for number in (100_000, 1_000_000, 10_000_000):
        number = int(number * scale)
        bench.clear("data")
        step = "dedupe: {key: [id], within: 2d, eventTime: ts, maxKeys: 20000000}"
        load = bench.run(bench.pipeline("load", f"""
checkpoint: {{interval: 1s}}
source: {{generator: {{rows: {number}}}}}
steps: [{{{step}}}]
sink: {{blackhole: {{}}}}"""))
        bench.clear("data")
        # The second source brings the same rows again.
        again = bench.pipeline("again", f"""
checkpoint: {{interval: 1s}}
sources: [{{name: all, generator: {{rows: {number}}}}}, {{name: slow, generator: {{rows: 100000000, rowsPerSecond: 1000}}}}]
steps: [{{from: [all, slow], {step}}}]
sink: {{blackhole: {{}}}}""", "streaming")
        with bench.running(again) as running:
            time.sleep(5 + 2 * load.cpu)
            rows.append([f"{number:,}", str(load), f"{running.share(10):.0f} %", f"{running.rss():.0f}"])
        say(" ".join(rows[-1]))
    return table("Keys of `dedupe`", ["keys", "job that loads them", "1,000 rows/s", "MiB"], rows)


def lookups(bench: Bench, scale: float) -> str:
    """Rows of a lookup table."""
    rows: list[Row] = []
    for number in (100_000, 1_000_000, 5_000_000):
        number = int(number * scale)
        with open(bench.path("users.csv"), "w") as out:
            out.write("user_id,name\n")
            out.writelines(f"{at},user {at}\n" for at in range(number))
        bench.clear("data")
        spent = bench.run(bench.pipeline("lookup", f"""
source: {{generator: {{rows: {int(580_000 * scale)}}}}}
steps: [{{lookup: {{file: {{path: users.csv}}, on: [user_id]}}}}]
sink: {{blackhole: {{}}}}"""))
        rows.append([f"{number:,}", str(spent)])
        say(" ".join(rows[-1]))
    return table("Rows of a lookup table", ["rows", "`run`"], rows)


def records(bench: Bench, scale: float) -> str:
    """Length of the records."""
    rows: list[Row] = []
    for length in (1_000, 100_000, 1_000_000, 5_000_000, 20_000_000, 60_000_000):
        row = [f"{length:,}"]
        for size in (240_000_000, 2_400_000_000):
            _lines(bench.path("in.ndjson"), int(size * scale), length)
            for form in ("ndjson", "lines"):
                bench.clear("data")
                row.append(str(bench.run(bench.pipeline("long", f"""
source: {{file: {{path: in.ndjson, format: {form}, maxRecordBytes: 100MiB}}}}
sink: {{blackhole: {{}}}}"""))))
        rows.append(row)
        say(" ".join(row))
    head = [f"{size * scale:,g} MB of {form}" for size in (240, 2400) for form in ("NDJSON", "lines")]
    return table("Length of the records", ["bytes", *head], rows)


def letters(bench: Bench, scale: float) -> str:
    """Dead letters."""
    rows: list[Row] = []
    for number in (1_000, 100_000, 1_000_000):
        number = int(number * scale)
        bench.clear("data")
        manifest = bench.pipeline("letters", f"""
source: {{generator: {{rows: {number}}}}}
steps: [{{validate: {{rules: {{never: id < 0}}}}}}]
sink: {{blackhole: {{}}}}
dlq: {{maxRatio: 1.0}}""")
        row = [f"{number:,}", str(bench.run(manifest))]
        for verb in (["ls"], ["query", "SELECT count(*) FROM dead_letters"], ["query", "SELECT * FROM dead_letters"]):
            row.append(str(bench.call("dlq", *verb, "--data-dir", "data")))
        manifest.write_text(manifest.read_text().replace("id < 0", "id >= 0"))
        row.append(str(bench.call("dlq", "replay", "-f", manifest, "--data-dir", "data")))
        rows.append(row)
        say(" ".join(row))
    return table("Dead letters", ["letters", "`run`", "`dlq ls`", "`dlq query`, count", "`dlq query`, all rows", "`dlq replay`"], rows)


def epochs(bench: Bench, scale: float) -> str:
    """Epochs of one streaming run, with state, dead letters and a watched folder."""
    rows: list[Row] = []
    bench.clear("data", "in", "out")
    bench.path("in").mkdir()
    manifest = bench.pipeline("epochs", """
checkpoint: {interval: 100ms}
source: {file: {path: in, format: ndjson, pollInterval: 100ms}, schema: {id: int64, user: int64, ts: timestamp}}
steps:
  - {validate: {rules: {most: id % 100 <> 0}}}
  - {dedupe: {key: [user], within: 1h, eventTime: ts, maxKeys: 100000}}
sink: {file: {path: out}}
dlq: {maxRatio: 1.0}""", "streaming")
    chance, number = random.Random(1), 0
    total = int(20_000 * scale)
    with bench.running(manifest) as running:
        began, before = time.monotonic(), running.cpu()
        for tick in range(1, total + 1):
            moment = (datetime(2025, 1, 1, tzinfo=UTC) + timedelta(seconds=tick / 10)).isoformat()
            text = "".join(f'{{"id":{number + at},"user":{chance.randrange(50_000)},"ts":"{moment}"}}\n' for at in range(100))
            number += 100
            bench.path("aside").write_text(text)
            os.rename(bench.path("aside"), bench.path(f"in/{tick:06}.ndjson"))
            time.sleep(max(0.0, began + tick * 0.1 - time.monotonic()))
            if tick % max(total // 10, 1) == 0:
                spent, before = running.cpu() - before, running.cpu()
                sizes = [str(count(bench.path(folder), "*")) for folder in ("data", "out/_conveyor")]
                rows.append([f"{tick:,}", f"{running.rss():.0f}", f"{1000 * spent / (total / 10):.1f}", *sizes,
                             f"{running.manifest_bytes() / 1000:.0f} KB"])
                say(" ".join(rows[-1]))
    head = ["epochs, about", "MiB", "CPU ms an epoch", "files of the data directory", "files of the ledger", "manifest of an epoch"]
    return table("A long streaming run, 100 ms an epoch", head, rows)


def pipelines(bench: Bench, scale: float) -> str:
    """Pipelines of one folder."""
    rows: list[Row] = []
    for number in (100, 300, 1_000):
        number = max(int(number * scale), 1)
        bench.clear("data", "many")
        bench.path("many").mkdir()
        for at in range(number):
            body = "source: {generator: {rows: 10}}\nsink: {blackhole: {}}"
            bench.pipeline(f"p{at}", body).rename(bench.path(f"many/p{at}.yaml"))
        verbs = [bench.call(verb, "-f", "many") for verb in ("validate", "plan")]
        rows.append([f"{number:,}", *map(str, verbs), str(bench.run(bench.path("many")))])
        say(" ".join(rows[-1]))
    return table("Pipelines of one folder", ["pipelines", "`validate`", "`plan`", "`run`"], rows)


def caps(bench: Bench, scale: float) -> str:
    """Memory that the process may have."""
    rows: list[Row] = []
    _lines(bench.path("in.ndjson"), int(1_000_000_000 * scale))
    manifest = bench.pipeline("cap", "source: {file: {path: in.ndjson}}\nsink: {file: {path: out/, format: ndjson}}")
    for mebibytes in (1024, 512, 300, 150):
        bench.clear("data", "out")
        spent = bench.run(manifest, limits=space(mebibytes))
        said = next((line for line in spent.said.splitlines() if line.startswith("error")), "")
        rows.append([f"{mebibytes} MiB", str(spent), said[:100]])
        say(" ".join(rows[-1]))
    return table(f"Private writable memory, {scale:g} GB of NDJSON", ["limit", "`run`", "what it says"], rows)


# `records` is last: it makes this process large, and the peak memory of a child begins at that of its parent.
ALL = [inputs, files, month, removed, columns, members, steps, partitions, keys, lookups, epochs, letters, pipelines, caps, records]
