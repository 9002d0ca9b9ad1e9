"""The operator's fields of an EtlPipeline, and what its controller costs."""

import json
import time

from testbed.api import ask
from testbed.layout import AUDIT, Json

from .cluster import shared
from .crashes import exit_after_each_write, operators
from .kubectl import OPERATOR_NAMESPACE, helm_install, kubectl, resource, until
from .load import PIPELINE, assert_same, read_rows, write_rows

MANY = 100


def idle(name: str, **spec: object) -> Json:
    """A pipeline that reads one row, and waits for more."""
    write_rows(shared().files / f"{name}-in/0.ndjson", [{"id": 0, "other": 0}])
    source, sink = ({"name": end, "file": {"path": f"/files/{name}-{end}", "format": "ndjson"}} for end in ("in", "out"))
    return resource("EtlPipeline", name, {"source": source, "sink": sink, "checkpoint": {"interval": "500ms"}, **spec})


def fields(name: str = "fields") -> None:
    """`suspend` stops a pipeline, `restart`, `reset` and `acceptStateLoss` act once, and `deletionPolicy` decides about its state."""
    cluster, space = shared(), shared().space
    ids = lambda: [row["id"] for row in read_rows(cluster.files / f"{name}-out")]
    written = lambda count: until(f"{count} rows", lambda: len(ids()) >= count, lambda: space.status(PIPELINE, name))
    dedupe = lambda key: [{"name": "unique", "dedupe": {"key": key}}]

    def edit(reason: str, **spec: object) -> None:
        space.patch(PIPELINE, name, **spec)
        space.wait(PIPELINE, name, "Ready", reason == "Running", reason)

    space.apply(idle(name, suspend=True, reset="first", steps=dedupe("id")))
    space.wait(PIPELINE, name, "Ready", False, "Suspended")
    assert not ids()
    edit("Running", suspend=False)
    written(1)
    edit("Suspended", suspend=True)
    edit("Running", suspend=False)
    before = cluster.pipeline(name)["incarnation"]
    edit("Running", restart="now")
    assert cluster.pipeline(name)["incarnation"] > before
    edit("Running", reset="second")
    written(2)
    edit("Running", steps=dedupe("other"), acceptStateLoss="yes")
    write_rows(cluster.files / f"{name}-in/1.ndjson", [{"id": 1, "other": 1}])
    written(3)
    edit("acceptStateLoss", steps=dedupe("id"))
    edit("Running", steps=dedupe("other"))
    spec = space.get(PIPELINE, name)["spec"]
    space.delete(PIPELINE, name)
    space.apply(resource("EtlPipeline", name, {**spec, "deletionPolicy": "Delete"}))
    space.wait(PIPELINE, name)
    space.delete(PIPELINE, name)
    assert name not in [item["name"] for item in cluster.ask("overview")["items"]]
    assert_same(name, ids(), [0, 0, 1])


def open_windows() -> None:
    """A deletion that keeps the state keeps its open windows, and one that deletes the state writes them first."""
    cluster, space, name = shared(), shared().space, "windows"
    manifest = idle(name, steps=[{"aggregate": {"window": {"size": "1h"}, "compute": {"total": "count(*)"}}}])
    manifest["spec"]["source"]["eventTime"] = {"column": "seen"}
    write_rows(cluster.files / f"{name}-in/0.ndjson", [{"seen": "2024-01-01T10:00:00Z"}])
    for policy, totals in [("Retain", []), ("Delete", [1])]:
        manifest["spec"]["deletionPolicy"] = policy
        space.apply(manifest)
        space.wait(PIPELINE, name)
        until("an open window", lambda: any(step["open"] for step in cluster.pipeline(name).get("windows", [])))
        space.delete(PIPELINE, name)
        assert [row["total"] for row in read_rows(cluster.files / f"{name}-out")] == totals
    assert name not in [item["name"] for item in cluster.ask("overview")["items"]]


def fields_under_kills() -> None:
    """The same while the operator ends after each write."""
    shared()
    with exit_after_each_write():
        fields("killed-fields")


def too_many_dead_letters() -> None:
    """A pipeline that has paused itself stays paused until it is edited."""
    space, manifest = shared().space, idle("failing", steps=[{"validate": {"rules": ["id < 0"]}}])
    write_rows(shared().files / "failing-in/1.ndjson", [{"id": id, "other": 0} for id in range(5000)])
    space.apply(manifest)
    space.wait(PIPELINE, "failing", "Stalled", True, "dlq-ratio")
    assert space.status(PIPELINE, "failing")["phase"] == "Paused"
    space.patch(PIPELINE, "failing", steps=[])
    space.wait(PIPELINE, "failing")
    space.delete(PIPELINE, "failing")


def deletion_without_sidecars() -> None:
    """A pipeline cannot drain. Its resource still goes away, and its state is kept."""
    cluster, manifest = shared(), idle("stuck", deletionTimeout="3s")
    ids = lambda: [row["id"] for row in read_rows(cluster.files / "stuck-out")]
    cluster.space.apply(manifest)
    until("the first row", ids)
    cluster.patch(sidecars={"replicas": 0})
    cluster.settle(sidecars=0)
    cluster.space.delete(PIPELINE, "stuck")
    cluster.patch(sidecars={"replicas": 2})
    cluster.space.apply(manifest)
    write_rows(cluster.files / "stuck-in/1.ndjson", [{"id": 1, "other": 1}])
    until("the second row", lambda: 1 in ids(), lambda: cluster.space.status(PIPELINE, "stuck"))
    cluster.space.delete(PIPELINE, "stuck")
    assert_same("stuck", ids(), [0, 1])
    cluster.settle()


def deletion_timeout() -> None:
    """A resource goes away although its cluster does not answer, and the pipeline is stopped when it does."""
    cluster, space = shared(), shared().space
    space.apply(idle("late", deletionTimeout="3s"))
    space.wait(PIPELINE, "late")
    space.apply(resource("ResourceQuota", "none", {"hard": {"pods": "0"}}))
    until("the quota", lambda: space.status("resourcequota", "none"))
    space.kubectl("delete pod", *cluster.pods("router"))
    until("the outage in the status", lambda: space.status(PIPELINE, "late")["phase"] == "Unknown")
    space.delete(PIPELINE, "late")
    space.delete("resourcequota", "none")

    # Kubernetes doubles its delay after each refused pod, up to 17 minutes. A change of the StatefulSet makes it try at once.
    def has_routers() -> bool:
        space.kubectl(f"annotate statefulset main-router --overwrite retried={time.time_ns()}")
        return len(cluster.pods("router")) == 3

    until("the pods of the routers", has_routers)
    cluster.settle()
    until("the stop", lambda: cluster.pipeline("late")["phase"] == "paused")


def webhook_down() -> None:
    """When the operator returns, it refuses what its webhook has missed, and stops a pipeline whose resource was removed by force."""
    cluster, space = shared(), shared().space
    space.apply(idle("forced"))
    space.wait(PIPELINE, "forced")
    kubectl(f"--namespace {OPERATOR_NAMESPACE} delete deployment conveyor-operator")
    try:
        until("the end of the operator", lambda: not operators())
        space.apply(idle("unchecked", steps=[{"compute": {"f": 2.0}}], checkpoint={"intervall": "1s"}))
        space.kubectl(f"patch {PIPELINE} forced --type merge --patch", '{"metadata": {"finalizers": null}}')
        space.delete(PIPELINE, "forced")
    finally:
        helm_install()
    for advice in ("in quotes", "intervall"):
        space.wait(PIPELINE, "unchecked", "Stalled", True, advice)
    space.delete(PIPELINE, "unchecked")
    until("the stop", lambda: cluster.pipeline("forced")["phase"] == "paused")


def many_pipelines() -> None:
    """A hundred jobs finish. While another one comes and goes, the operator makes no request about them."""
    space = shared().space
    path = f"/apis/etl.router/v1/namespaces/{space.name}/etlpipelines"
    spec = {"mode": "job", "deletionPolicy": "Delete", "source": {"generator": {"rows": 1}}, "sink": {"blackhole": {}}}
    phases = lambda: [item.get("status", {}).get("phase") for name, item in space.all(PIPELINE).items() if name.startswith("many-")]
    for number in range(MANY):
        ask("POST", path, resource("EtlPipeline", f"many-{number}", spec))
    for count in range(20, MANY + 1, 20):
        until(f"{count} finished jobs", lambda: phases().count("Finished") >= count, lambda: set(phases()))
    space.apply(resource("EtlPipeline", "another", spec))
    space.wait(PIPELINE, "another", "Complete")
    since = AUDIT.stat().st_size
    space.delete(PIPELINE, "another")
    space.apply(resource("EtlPipeline", "another", spec))
    space.wait(PIPELINE, "another", "Complete")
    requests = [json.loads(line)["requestURI"] for line in AUDIT.read_bytes()[since:].split(b"\n")[:-1]]
    assert any("/another" in uri for uri in requests) and not any("/many-" in uri for uri in requests), requests
    ask("DELETE", path)
    for count in range(MANY - 20, -1, -20):
        until(f"at most {count} jobs", lambda: len(phases()) <= count)
