"""Makes `tests/released/cluster`: what a cluster of an earlier release leaves when it is killed halfway, and a backup of it.

Arguments: that release's conveyorctl, and a folder that is not there yet.
"""

import os
import shutil
import sys

from small import PLACE, Cluster, kill

# Half of the input's rows.
ROWS = 80

PIPELINE = """\
apiVersion: etl.router/v1
kind: Pipeline
metadata: {{name: {name}}}
spec:
  mode: {mode}
  parallelism: 1
  checkpoint: {{interval: 500ms}}
  source:
    name: in
{source}
  steps:
{steps}
  sink: {{name: out, file: {{path: {output}, format: {format}}}}}
  dlq: {{maxRatio: 1.0, path: 'dlq/{name}'}}
"""
FILES = "    file: {path: 'in/*.ndjson', pollInterval: 100ms}\n    schema: {id: int64, at: timestamp}"
NUMBERS = f"    generator: {{rows: {2 * ROWS}, rowsPerSecond: 20}}"
# Every tenth row is a dead letter.
SMALL = "    - validate: {rules: {small: id % 10 <> 3}, onFail: dlq}\n    - select: [id]"
# Each key is there twice, so that the second half needs the state of the first.
KEYS = (
    f"    - compute: {{id: id % {ROWS}}}\n"
    "    - dedupe: {key: [id], within: 24h, eventTime: at}\n    - select: [id]"
)
PIPELINES = {
    "folder": ("streaming", FILES, SMALL, "out/folder", "ndjson"),
    "keys": ("streaming", FILES, KEYS, "out/keys", "ndjson"),
    "one": ("job", NUMBERS, SMALL, "out/one.csv", "csv"),
}


def file(first: int) -> None:
    """Ten rows that come into the folder at once."""
    rows = (f'{{"id":{i},"at":"2026-01-02T03:{i // 60:02}:{i % 60:02}Z"}}\n' for i in range(first, first + 10))
    (PLACE / "part").write_text("".join(rows))
    (PLACE / "part").rename(PLACE / "in" / f"{first:03}.ndjson")


def published() -> int:
    return sum(len(file.read_text().splitlines()) for file in (PLACE / "out/folder").glob("*.ndjson"))


def main() -> None:
    program, to = sys.argv[1:]
    with Cluster(program) as cluster:
        (PLACE / "in").mkdir()
        for name, (mode, source, steps, output, form) in PIPELINES.items():
            text = PIPELINE.format(name=name, mode=mode, source=source, steps=steps, output=output, format=form)
            (PLACE / f"{name}.yaml").write_text(text)
            cluster.run("apply", "-f", f"{name}.yaml")
        come = iter(range(0, 2 * ROWS, 10))
        cluster.until("half of the rows", lambda: file(next(come)) or published() > ROWS // 2)  # type: ignore[func-returns-value]
        kill(cluster.sidecars)
        for first in come:
            file(first)
        cluster.run("backup", "create", "--at", "backups")
        kill(cluster.routers)
        if not list((PLACE / "out/_conveyor").glob("*.one.out/parts/*")) or (PLACE / "out/one.csv").exists():
            sys.exit("the single file is not half made: try again")
        os.remove(PLACE / "log.txt")
        shutil.copytree(PLACE, to)


if __name__ == "__main__":
    main()
