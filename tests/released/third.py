"""What format level 3 added, for `leave.py` and `reopen.py`: window and join state, followed logs, stored objects, instances of jobs."""

from small import PLACE, Cluster, Embedded

TIMED = "    file: {path: 'in/*.ndjson', pollInterval: 100ms}\n    schema: {id: int64, at: timestamp}\n    eventTime: {column: at}"
LOG = "    file: {path: app.log, format: ndjson, follow: true, pollInterval: 100ms}\n    schema: {id: int64, at: timestamp}"
# A key has one row in each half of the input, so each result needs the state of the first half.
KEY = "    - compute: {k: id % 80}\n"
TWICE = "compute: {n: count(*)}}\n    - filter: n = 2\n    - select: [k]"
ID = "\n    - select: [id]"
# For each pipeline: its source, its steps, and how many numbers from 0 on it writes.
STREAMS = {
    "totals": (TIMED, KEY + "    - aggregate: {key: [k], emit: updates, " + TWICE, 80),
    "windows": (TIMED, KEY + "    - aggregate: {key: [k], window: {size: 2m}, " + TWICE, 40),
    "ranks": (TIMED, KEY + "    - top: {key: [k], window: {size: 2m}, orderBy: [id], limit: 1}" + ID, 80),
    "pairs": (
        TIMED,
        "    - {name: keyed, compute: {k: id % 80}}\n"
        "    - join: {with: keyed, on: [k], within: {before: 0s, after: 1h}, select: {id: later}, where: later > id}" + ID,
        80,
    ),
    "log": (LOG, "    - select: [id]", 160),
}
JOB = """\
apiVersion: etl.router/v1
kind: Pipeline
metadata: {name: nightly}
spec:
  mode: job
  params: {rest: {type: int64, default: 0}}
  source: {name: in, file: {path: 'in/*.ndjson'}, schema: {id: int64, at: timestamp}}
  steps: [{filter: 'id % 2 = ${params.rest}'}, {select: [id]}]
  sink: {name: out, file: {path: out/nightly, format: ndjson}}
"""
SINK = "{apiVersion: etl.router/v1, kind: Sink, metadata: {name: stored}, spec: {blackhole: {}}}"


def prepare(cluster: Cluster) -> None:
    """Stores an object, and the manifest of a job where `run` and `apply` of the folder do not find it."""
    (PLACE / "nightly.txt").write_text(JOB)
    if not isinstance(cluster, Embedded):
        (PLACE / "sink.txt").write_text(SINK)
        cluster.run("apply", "-f", "sink.txt")


def run_instances(cluster: Cluster) -> None:
    """Runs the job with its default and with another value. Together they write each row."""
    for values in ([], ["--set", "rest=1"]):
        cluster.run("run", "-f", "nightly.txt", "--data-dir", "jobs", *values)
