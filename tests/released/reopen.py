"""Opens what a release left halfway, ends it, and looks at every row.

Arguments: conveyorctl; the folder or archive in `tests/released`; and `run`, `cluster`, or `backup` for a new cluster that restores the backup.
"""

import collections
import json
import pathlib
import re
import sys

import third
from leave import PIPELINES, ROWS, add_streams, streams
from small import PLACE, Cluster, Embedded, advice


def rows(output: str) -> collections.Counter[int]:
    """How often each number was published."""
    place = PLACE / output
    files = [f for f in place.iterdir() if f.is_file()] if place.is_dir() else [place] if place.exists() else []
    lines = (re.sub(r"\D", "", line) for file in files for line in file.read_text().splitlines())
    return collections.Counter(int(digits) for digits in lines if digits)


def expected(name: str) -> set[int]:
    if stream := streams("level-6").get(name):
        return set(range(stream[2]))
    return set(range(ROWS)) if name == "keys" else {i for i in range(2 * ROWS) if i % 10 != 3}


def over(cluster: Cluster) -> bool:
    return all(p["phase"] in ("paused", "finished") for p in json.loads(cluster.run("get", "-o", "json")))


def follow_advice(place: Embedded) -> None:
    """Only `run` compiles the manifests again. A cluster continues its stored plans."""
    refused = {name for name in PIPELINES if place.follow_advice(f"{name}.yaml", "--data-dir", ".conveyor", "--store", "store")}
    # The job with a single file would become a rebuild, and the stream would divide in another way.
    if missed := (PIPELINES.keys() & {"one", "old-dialect"}) - refused:
        sys.exit(f"not refused: {sorted(missed)}")


def apply_again(cluster: Cluster) -> None:
    """`apply` refuses a manifest of the release as `run` does, and accepts it with the settings that it advises."""
    manifest = PLACE / "old-dialect.yaml"
    try:
        cluster.run("apply", "-f", manifest.name)
    except RuntimeError as refusal:
        assert advice.CODE in str(refusal), refusal
        advice.follow_in_file(manifest, advice.advised(str(refusal)))
    else:
        sys.exit("`apply` has changed the dialect of a stream")
    cluster.run("apply", "-f", manifest.name)


def main() -> None:
    program, left, what = sys.argv[1:]
    but = [f"router-{n}" for n in (1, 2)] if what == "backup" else []
    kind = Embedded if what == "run" else Cluster
    add_streams(left)
    with kind(program, pathlib.Path(__file__).parent / left, but) as cluster:
        if len(rows("out/folder")) in (0, len(expected("folder"))):
            sys.exit("it was not left halfway")
        if what == "backup":
            [backup] = (PLACE / "backups/backups").iterdir()
            cluster.run("backup", "restore", backup.stem, "--at", "backups")
        process = None
        if isinstance(cluster, Embedded):
            follow_advice(cluster)
            process = cluster.run_all()
        elif "old-dialect" in PIPELINES:
            apply_again(cluster)
        for name, (_, _, _, output, _) in PIPELINES.items():
            cluster.until(f"the last row of {name}", lambda: len(rows(output)) >= len(expected(name)))
        # What else they would write comes with the last epoch.
        if process:
            process.terminate()
            cluster.until("exit code 0", lambda: process.poll() == 0)
        else:
            for name in PIPELINES.keys() - {"one"}:
                cluster.run("pause", name)
            cluster.until("the end of all", lambda: over(cluster))
        for name, (_, _, _, output, _) in PIPELINES.items():
            found = rows(output)
            if set(found) != expected(name) or set(found.values()) != {1}:
                sys.exit(f"{name}: {sorted(found.items())}")
        if "level-" in left:
            cluster.follow_advice("nightly.txt", "--data-dir", "jobs", watched="jobs")
            third.run_instances(cluster)
            if rows("out/nightly") != collections.Counter(range(2 * ROWS)):
                sys.exit(f"instances: {sorted(rows('out/nightly').items())}")
            if not process and "stored" not in cluster.run("get", "objects"):
                sys.exit("the stored object is gone")
        count = "SELECT count(*) AS n, count(DISTINCT row_json) AS rows FROM dead_letters"
        for name in ("folder", "one"):
            [letters] = json.loads(cluster.run("dlq", "query", count, "--path", f"dlq/{name}", "-o", "json"))
            if letters != {"n": ROWS // 5, "rows": ROWS // 5}:
                sys.exit(f"dead letters of {name}: {letters}")
    print("every row is there once")


main()
