"""Makes the archives in `tests/released/0.2.0` and `level-N`: what a release leaves when it is killed halfway.

Arguments: that release's conveyorctl; `cluster`, which includes a backup, or `run`; and the archive's path without `.tar.xz`.
`tests/released/cluster` has the same pipelines and rows in fewer files, left by 0.1.0.
"""

import os
import re
import shutil
import sys
import time
from collections.abc import Iterable

import fifth
import fourth
import sixth
import third
from small import PLACE, Cluster, Embedded, kill

# Half of the input's rows.
ROWS = 80
# The first rows have a file each. 0.2.0 names only its newest files, so blank ones after them move them into its summary.
EARLY, NAMED = 60, 256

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
PARTS = "out/_conveyor/*.one.out/parts/*"


def streams(archive: str) -> dict[str, tuple[str, str, int]]:
    """The streams that the archives of level 3 and later have too."""
    level = re.search(r"level-(\d+)", archive)
    found: dict[str, tuple[str, str, int]] = {}
    for since, added in (3, third.STREAMS), (4, fourth.STREAMS), (5, fifth.STREAMS), (6, sixth.STREAMS):
        if level and int(level[1]) >= since:
            found |= added
    return found


def add_streams(archive: str) -> None:
    for name, (source, steps, _) in streams(archive).items():
        PIPELINES[name] = ("streaming", source, steps, f"out/{name}", "ndjson")


def file(name: str, ids: Iterable[int]) -> None:
    """Rows that come into the folder at once."""
    rows = (f'{{"id":{i},"at":"2026-01-02T03:{i // 60:02}:{i % 60:02}Z"}}\n' for i in ids)
    (PLACE / "part").write_text("".join(rows) or "\n")
    if "log" in PIPELINES:
        with open(PLACE / "app.log", "a") as log:
            log.write((PLACE / "part").read_text())
    # Archives keep times as floats, in which such a time is exact.
    now = int(time.time() * 64) / 64
    os.utime(PLACE / "part", (now, now))
    (PLACE / "part").rename(PLACE / "in" / f"{name}.ndjson")


def lines(pattern: str) -> int:
    return sum(len(file.read_text().splitlines()) for file in PLACE.glob(pattern))


def saved(name: str) -> str:
    """The newest epoch manifest of a pipeline."""
    return max(PLACE.glob(f"store/pipelines/default/{name}/manifests/*.json")).read_text()


def main() -> None:
    program, what, to = sys.argv[1:]
    has_streams = "level-" in to
    add_streams(to)
    with Embedded(program) if what == "run" else Cluster(program) as cluster:
        (PLACE / "in").mkdir()
        for i in range(EARLY):
            file(f"{i:03}", [i])
        for i in range(0 if has_streams else NAMED):
            file(f"{EARLY - 1:03}_{i:03}", [])
        for name, (mode, source, steps, output, form) in PIPELINES.items():
            text = PIPELINE.format(name=name, mode=mode, source=source, steps=steps, output=output, format=form)
            (PLACE / f"{name}.yaml").write_text(text)
        if has_streams:
            third.prepare(cluster)
            third.run_instances(cluster)
        if isinstance(cluster, Embedded):
            cluster.run_all()
        else:
            cluster.run("apply", *(f"{name}.yaml" for name in PIPELINES if name != "one"))
            # On a busy machine, the job would end before the streams have started.
            for name in PIPELINES.keys() - {"one"}:
                cluster.until(f"a checkpoint of {name}", lambda: any(PLACE.glob(f"store/pipelines/default/{name}/manifests/*.json")))
            cluster.until("the first rows", lambda: lines("out/folder/*.ndjson") == EARLY * 9 // 10)
            cluster.run("apply", "one.yaml")
        come = [range(first, first + 10) for first in range(EARLY, 2 * ROWS, 10)]
        # The job is slow, and tests wait for the rest of it.
        cluster.until("a part of the single file", lambda: lines(PARTS) > (ROWS // 2 if has_streams else ROWS * 5 // 4))
        for ids in come[:2]:
            cluster.until("the rows so far", lambda: lines("out/folder/*.ndjson") == ids[0] * 9 // 10)
            file(f"{ids[0]:03}", ids)
        # Time to stage the rows of the last file.
        time.sleep(0.4)
        kill(cluster.sidecars)
        for ids in come[2:]:
            file(f"{ids[0]:03}", ids)
        if what == "cluster":
            cluster.run("backup", "create", "--at", "backups")
        kill(cluster.routers)
        if not lines(PARTS) or (PLACE / "out/one.csv").exists():
            sys.exit("the single file is not half made: try again")
        if has_streams:
            if not all(".state" in saved(name) for name in streams(to) if name != "log") or not lines("out/log/*.ndjson"):
                sys.exit("a pipeline has no state yet: try again")
        elif '"sketch"' not in saved("folder") or not re.search(r'"dedupe-\w+#', saved("keys")):
            sys.exit("there is no summary of files, or no state in parts: try again")
        os.remove(PLACE / "log.txt")
        shutil.make_archive(to, "xztar", PLACE)


if __name__ == "__main__":
    main()
