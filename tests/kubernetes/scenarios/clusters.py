"""Mistakes in a cluster's spec, the loss of all routers, users' tokens, and monitoring."""

import base64
import hashlib
import re
import ssl
import tempfile
import urllib.error
from http.client import HTTPConnection
from pathlib import Path

from testbed.layout import CONVEYORCTL, call

from .cluster import KIND, Cluster, shared
from .kubectl import CHART, OPERATOR_NAMESPACE, TIMEOUT, Namespace, kubectl, refusal, resource, until
from .load import PIPELINE, under_load


def cluster_mistakes() -> None:
    """A condition names each mistake in a cluster's spec, and correcting the spec is enough."""
    space = Namespace("mistakes")
    space.kubectl("create service clusterip main --tcp=80")
    cluster = Cluster(space, image="misspelled", storage={"storageClassName": "typo"}, store={"storageClassName": "typo"})
    says = lambda name, text: space.wait(KIND, cluster.name, name, saying=text)
    says("Stalled", "the Service main exists")
    space.delete("service", "main")
    says("Progressing", '"typo" not found')
    cluster.patch(storage={"storageClassName": "standard"}, store={"storageClassName": "standard"})
    says("Progressing", "ImagePull")
    cluster.patch(image=None)
    cluster.settle()
    members = cluster.members()
    assert "minReplicas exceeds" in refusal(lambda: cluster.patch(sidecars={"autoscaling": {"minReplicas": 11}}))
    cluster.patch(sidecars={"kind": "DaemonSet"})
    says("Stalled", "a store that every node can use")
    cluster.patch(sidecars=None, store={"claimName": "files"})
    says("Stalled", "StoreChanged")
    # An upgrade stops at the first router that does not start, and a new size restarts nothing.
    uids = lambda: {pod["metadata"]["uid"] for pod in space.all("pod").values()}
    before = uids()
    cluster.patch(store={"claimName": None}, storage={"size": "2Gi"}, env=[{"name": "PARALLELISM", "value": "many"}])
    says("Progressing", "PodsBlocked")
    says("Ready", "Serving")
    cluster.patch(env=None)
    cluster.settle()
    assert len(before - uids()) == 1 and cluster.members() == members, (before, uids())
    # The retained volumes hold a majority only together.
    space.delete(KIND, cluster.name)
    space.apply(resource("EtlRouterCluster", cluster.name, {"replicas": 1}))
    cluster.settle(routers=1)
    assert cluster.members().items() < members.items()
    space.remove()


def conveyorctl(cluster: Cluster, words: str) -> None:
    endpoint = f"https://{cluster.space.get('service', cluster.name)['spec']['clusterIP']}:8080"
    with tempfile.TemporaryDirectory() as work:
        for name, text in cluster.credentials().items():
            Path(work, name).write_text(text)
        call(CONVEYORCTL, *words.split(), "--endpoint", endpoint, "--ca", "ca.crt", "--token-file", "token", cwd=Path(work))


def all_volumes_lost() -> None:
    """No second cluster is created in a used store. After the documented restore, no row is written twice."""
    cluster = Cluster(space := Namespace("lost"), sidecars={"drainSeconds": 5})
    cluster.settle()
    with under_load(cluster, "lost", graceful=False) as load, tempfile.TemporaryDirectory() as backups:
        conveyorctl(cluster, f"backup create --name early --at {backups}")
        load.flows()
        space.kubectl("delete pvc,pod --wait=false --selector app.kubernetes.io/component=router")
        space.wait(KIND, cluster.name, "Stalled", saying="RouterStateLost")
        space.delete(KIND, cluster.name)
        space.delete(PIPELINE, load.name)
        space.kubectl(f"delete pvc --selector app.kubernetes.io/component=router {TIMEOUT}")
        space.delete("configmap", f"{cluster.name}-state")
        space.apply(cluster.manifest)
        cluster.settle()
        conveyorctl(cluster, f"backup restore early --at {backups}")
        space.apply(load.manifest)
    space.remove()


def deletions() -> None:
    """State outlasts the routers' StatefulSet, and a foreground deletion right after a change to Retain sends no row again."""
    cluster = Cluster(space := Namespace("deletions"), replicas=1, sidecars={"replicas": 1}, deletionPolicy="Delete")
    cluster.settle(1, 1)
    members = cluster.members()
    space.kubectl(f"delete statefulset {cluster.name}-router --cascade=foreground {TIMEOUT}")
    cluster.settle(1, 1)
    assert not any(claim["metadata"].get("ownerReferences") for claim in space.all("persistentvolumeclaim").values())
    with under_load(cluster, "deletions") as load:
        cluster.patch(deletionPolicy="Retain")
        space.kubectl(f"delete {KIND} {cluster.name} --cascade=foreground {TIMEOUT}")
        until("the end of all pods", lambda: not space.all("pod"))
        assert space.kubectl("get secrets --output name").split() == [f"secret/{cluster.name}-keys"]
        space.wait(PIPELINE, load.name, status=False, saying="which was deleted")
        space.apply(cluster.manifest)
        cluster.settle(1, 1)
        assert cluster.members() == members
    space.remove()


def own_tokens() -> None:
    """A user's token works, outlasts an invalid edit, and is revoked with its Secret."""
    cluster, token = shared(), "a-token-of-the-test"

    def accepted() -> bool:
        try:
            return bool(cluster.request("cluster/self", cluster.credentials() | {"token": token}))
        except urllib.error.HTTPError as error:
            assert error.code == 401, error
            return False

    def write(lines: str) -> None:
        cluster.space.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "people"}, "stringData": {"tokens": lines}})

    write(line := f"viewer alice {hashlib.sha256(token.encode()).hexdigest()}")
    cluster.patch(security={"tokensSecret": "people"})
    until("the token to work", accepted)
    write("# people\nviewer bob")
    cluster.space.wait(KIND, cluster.name, "CredentialsCurrent", False, "line 2 of the Secret people")
    published = cluster.space.kubectl(f"get secret {cluster.name}-router --output jsonpath={{.data.tokens}}")
    assert base64.b64decode(published).decode().endswith(line)
    cluster.space.delete("secret", "people")
    until("its revocation", lambda: not accepted())
    cluster.patch(security={"tokensSecret": None})


def monitoring() -> None:
    """With the ServiceMonitor's names and credentials, the pods serve each metric of the alert rules."""
    cluster = shared()
    monitor = call("helm", "template", CHART, "--set", f"monitoring.clusters={{{cluster.space.name}/{cluster.name}}}")
    secret = cluster.space.get("secret", re.findall(r"credentials: \{name: ([\w-]+)", monitor)[0])
    ca, token = (base64.b64decode(secret["data"][key]).decode() for key in ("ca.crt", "token"))

    def missing() -> set[str]:
        text = ""
        for component, name in zip(("router", "sidecar"), re.findall(r"serverName: (\S+)", monitor), strict=True):
            for pod in cluster.pods(component).values():
                connection = HTTPConnection(pod["status"]["podIP"], 8080)
                connection.connect()
                connection.sock = ssl.create_default_context(cadata=ca).wrap_socket(connection.sock, server_hostname=name)
                connection.request("GET", "/metrics", headers={"Authorization": f"Bearer {token}"})
                text += connection.getresponse().read().decode()
        used = set(re.findall(r"conveyor_\w+", (CHART / "alerts.yaml").read_text())) - {"conveyor_cluster"}
        return {name for name in used if f"# TYPE {name.removesuffix('_total')} " not in text}

    spec = {"source": {"name": "in", "generator": {"rowsPerSecond": 10}}, "sink": {"name": "out", "blackhole": {}}}
    cluster.space.apply(resource("EtlPipeline", "watched", spec))
    until("all metrics", lambda: not missing(), missing)
    cluster.space.delete(PIPELINE, "watched")


def lease_expires() -> None:
    """A replica takes the Lease from a holder that does not renew it, and reconciles."""
    cluster, lease = shared(), f"--namespace {OPERATOR_NAMESPACE} lease conveyor-operator"
    kubectl(f"patch {lease} --type merge --patch", '{"spec": {"holderIdentity": "gone"}}')
    until("a new holder", lambda: kubectl(f"get {lease} --output jsonpath={{.spec.holderIdentity}}") != "gone")
    cluster.patch(service={"annotations": {"after": "election"}})
    cluster.settle()
