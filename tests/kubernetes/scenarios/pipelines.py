"""What a pipeline means as a resource."""

import json
import shutil
import tempfile
import urllib.request
from pathlib import Path

from testbed.layout import CONVEYORCTL, REPOSITORY, call

from .cluster import shared
from .kubectl import Namespace, refusal, resource, until
from .load import PIPELINE, assert_same, read_rows, write_rows

FORM = """
apiVersion: etl.router/v1
kind: EtlPipeline
metadata: {name: form}
spec:
  source: numbers
  steps: [%s]
  sink:
    name: out
    blackhole: %s
"""


def changed_by_kubectl() -> None:
    """What kubectl would change is refused with the form to write instead, and that form is accepted."""
    space = Namespace("form")
    attempt = lambda step, sink="{}": refusal(lambda: space.kubectl("apply --dry-run=server --filename -", stdin=FORM % (step, sink)))
    # The API server skips a webhook that is not up yet, or slow.
    assert "`NAME: {}`" in until("the webhook", lambda: attempt("", sink=""))
    for changed, advice, kept in [
        ("compute: {n: id}", "in quotes", 'compute: {"n": id}'),
        ("compute: {f: 2.0}", '"2.0"', 'compute: {f: "2.0"}'),
        ("select: {z: id, a: id}", "write a list", "select: [{z: id}, {a: id}]"),
    ]:
        assert advice in (said := until(f"the refusal of {changed}", lambda: attempt(changed))), said
        assert not (said := attempt(kept)), (kept, said)
    space.remove()


def flights_output(folder: Path) -> dict[str, list[str]]:
    """Lines of JSON, which also show the order and the types of the columns."""
    source, sink = {"name": "late", "file": {"path": f"{folder}/late"}}, {"name": "out", "stdout": {"format": "ndjson"}}
    query = "SELECT position, row_index, operator_name, code, message, row_json FROM dead_letters"
    with tempfile.TemporaryDirectory() as work:
        Path(work, "read.yaml").write_text(json.dumps(resource("EtlPipeline", "read", {"mode": "job", "source": source, "sink": sink})))
        return {
            "late": call(CONVEYORCTL, "run", "--quiet", "read.yaml", cwd=Path(work)).splitlines(),
            "very late": (folder / "very-late.ndjson").read_text().splitlines(),
            "dead letters": call(CONVEYORCTL, "dlq", "query", query, "--path", folder / "dlq", "-o", "ndjson", cwd=Path(work)).splitlines(),
        }


def flights() -> None:
    """The flights example gives the same rows and dead letters through kubectl as through `run`."""
    cluster = shared()
    shutil.copytree(REPOSITORY / "examples/flights/data", cluster.files / "flights-in")
    manifest = (REPOSITORY / "examples/kubernetes/flights.yaml").read_text()
    cluster.space.apply(manifest.replace("examples/flights/data", "/files/flights-in").replace("out/flights", "/files/flights"))
    with tempfile.TemporaryDirectory() as work:
        Path(work, "examples").symlink_to(REPOSITORY / "examples")
        call(CONVEYORCTL, "run", "examples/flights/pipeline.yaml", cwd=Path(work))
        expected = flights_output(Path(work, "out/flights"))
    cluster.space.wait(PIPELINE, "late-flights", "Complete")
    for name, lines in flights_output(cluster.files / "flights").items():
        assert_same(name, lines, expected[name])


def schedule() -> None:
    """Each run of a scheduled job reads the files that are new."""
    cluster = shared()
    status = lambda: cluster.space.status(PIPELINE, "scheduled")
    numbers = lambda: [row["run"] for row in read_rows(cluster.files / "scheduled-out")]
    source, sink = {"name": "in", "file": {"path": "/files/scheduled-in/*.ndjson"}}, {"name": "out", "file": {"path": "/files/scheduled-out"}}
    for run in range(3):
        write_rows(cluster.files / f"scheduled-in/{run}.ndjson", [{"run": run}])
        if not run:
            cluster.space.apply(resource("EtlPipeline", "scheduled", {"mode": "job", "schedule": "*/5 * * * * *", "source": source, "sink": sink}))
        until(f"run {run}", lambda: run in numbers(), status)
    assert status()["lastScheduleTime"] < status()["nextScheduleTime"], status()
    cluster.space.delete(PIPELINE, "scheduled")
    assert_same("runs", numbers(), range(3))


def parameters() -> None:
    """A job writes each day once, whatever the order of its values, and a schedule gives each run its time."""
    cluster = shared()
    status = lambda: cluster.space.status(PIPELINE, "daily")
    written = lambda folder: [row["n"] for row in read_rows(cluster.files / folder)]
    write_rows(cluster.files / "days.ndjson", [{"n": n, "day": f"2026-03-0{n}"} for n in (1, 2, 3)])
    job = {"mode": "job", "source": {"name": "in", "file": {"path": "/files/days.ndjson"}, "schema": {"day": "date"}}}
    daily = {"params": {"day": {"type": "date"}}, "steps": [{"filter": "day = ${params.day}"}], "sink": {"file": {"path": "/files/daily"}}}
    for n in (1, 2, 1, 3):
        cluster.space.apply(resource("EtlPipeline", "daily", job | daily | {"values": {"day": f"2026-03-0{n}"}}))
        cluster.space.wait(PIPELINE, "daily", "Complete")
        until(f"day {n}", lambda: n in written("daily"), status)
    cluster.space.delete(PIPELINE, "daily")
    assert_same("days", written("daily"), [1, 2, 3])

    timed = {"params": {"at": {"type": "timestamp"}}, "values": {"at": "${schedule.time}"}, "schedule": "*/5 * * * * *"}
    rest = {"steps": [{"filter": "n = 1 AND day < CAST(${params.at} AS DATE)"}, {"compute": {"n": "${params.at}"}}],
            "sink": {"file": {"path": "/files/timed"}}}
    cluster.space.apply(resource("EtlPipeline", "timed", job | timed | rest))
    until("two runs", lambda: len(written("timed")) >= 2, lambda: cluster.space.status(PIPELINE, "timed"))
    cluster.space.delete(PIPELINE, "timed")
    assert_same("runs", written("timed"), set(written("timed")))


def missed_runs() -> None:
    """A day without files is passed over and reported when they arrive. A day beyond `historyLimit` is not written again."""
    cluster, space, name = shared(), shared().space, "yearly"
    status = lambda: space.status(PIPELINE, name)
    years = lambda: [row["year"] for row in read_rows(cluster.files / "yearly-out")]
    deliver = lambda year: write_rows(cluster.files / f"yearly-in/{year}-01-01.ndjson", [{"year": year}])
    deliver(2021)
    deliver(2023)
    when = {"schedule": "0 0 0 1 1 * 2021-2023", "timeZone": "Asia/Tokyo", "scheduleFrom": "2020-06-01T00:00:00Z", "historyLimit": 1}
    job = {"mode": "job", "params": {"day": {}}, "values": {"day": "${schedule.date}"}}
    ends = {"source": {"file": {"path": "/files/yearly-in/${params.day}.ndjson"}}, "sink": {"file": {"path": "/files/yearly-out"}}}
    space.apply(resource("EtlPipeline", name, {**when, **job, **ends}))
    until("the last year", lambda: 2023 in years(), status)
    space.wait(PIPELINE, name, saying="2021-12-31T15:00:00Z had no input")
    deliver(2022)
    space.wait(PIPELINE, name, "Stalled", saying="RunsIncomplete")
    space.patch(PIPELINE, name, restart="late")
    until("the late year", lambda: 2022 in years() and "missedRuns" not in status(), status)
    until("one instance", lambda: sum(item["name"].startswith(name) for item in cluster.ask("overview")["items"]) == 1)
    space.patch(PIPELINE, name, values={"day": "2021-01-01"}, restart="again")
    space.wait(PIPELINE, name, "Stalled", saying="deleted-before")
    space.delete(PIPELINE, name)
    assert_same("years", years(), [2021, 2022, 2023])


def http_source() -> None:
    """An HTTP source has a Service, which follows it to another sidecar and is deleted with the pipeline."""
    cluster, space = shared(), shared().space
    source = {"name": "orders", "http": {"listen": "0.0.0.0:9000", "insecure": True}, "schema": {"id": "int64"}}
    space.apply(resource("EtlPipeline", "inbox", {"source": source, "sink": {"name": "out", "file": {"path": "/files/inbox"}}}))
    status = lambda: space.status(PIPELINE, "inbox")
    url = f"http://{until('the Service', lambda: space.get('service', 'inbox-orders'), status)['spec']['clusterIP']}:9000/"

    def post(id: int) -> bool:
        headers = {"Content-Type": "application/json", "Idempotency-Key": str(id)}
        try:
            urllib.request.urlopen(urllib.request.Request(url, json.dumps({"id": id}).encode(), headers), timeout=10).close()
        except OSError:
            return False
        return True

    for id in range(20):
        if id == 10:
            space.kubectl("delete pod", *cluster.hosts("inbox"))
        until(f"the answer to row {id}", lambda: post(id), status)
    space.delete(PIPELINE, "inbox")
    assert_same("inbox", (row["id"] for row in read_rows(cluster.files / "inbox")), range(20))
    until("the deletion of the Service", lambda: not space.get("service", "inbox-orders"))
    cluster.settle()
