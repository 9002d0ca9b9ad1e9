"""Changes of the routers and of the whole cluster under load."""

from testbed.api import send
from testbed.container import log_file
from testbed.layout import Json

from .cluster import KIND, Cluster, shared
from .kubectl import TIMEOUT, exits, kubectl, refusal, until
from .load import PIPELINE, under_load


def scale(cluster: Cluster, *counts: int) -> None:
    """The first three routers must keep running, and each new one must have a new id."""
    uids = lambda: [cluster.pods("router")[f"{cluster.name}-router-{nth}"]["metadata"]["uid"] for nth in range(3)]
    first, used = uids(), set(cluster.members().values())
    for count in counts:
        before = cluster.members()
        cluster.patch(replicas=count)
        cluster.settle(routers=count)
        added = {id for pod, id in until("members", cluster.members).items() if pod not in before}
        assert not added & used and uids() == first, (added, used)
        used |= added


def lose_volume(cluster: Cluster, pod: str) -> None:
    before = until("members", cluster.members)
    cluster.space.kubectl(f"delete --wait=false persistentvolumeclaim/raft-{pod} pod/{pod}")
    until(f"a new id of {pod}", lambda: cluster.members().get(pod) not in (None, before[pod]), lambda: cluster.status)
    cluster.settle()
    assert until("members", cluster.members) | {pod: before[pod]} == before


def spread(cluster: Cluster) -> None:
    """Routers that are scheduled while a shared claim is provisioned go to the node of its first pod, and their volumes keep them there."""
    nodes = lambda: {name: pod["spec"]["nodeName"] for name, pod in cluster.pods("router").items()}
    for pod in nodes():
        if list(nodes().values()).count(nodes()[pod]) > 1:
            lose_volume(cluster, pod)
    assert len(set(nodes().values())) == 3, nodes()


def roll(cluster: Cluster, image: str) -> None:
    members, earlier = cluster.members(), len(exits(cluster.space.name))
    is_new = lambda pod: pod["spec"]["containers"][0]["image"] == image
    handovers = lambda pod: log_file(cluster.space.name, pod, "router").read_text().count("has taken over the lead")

    def serves(pod: Json) -> bool:
        return "deletionTimestamp" not in pod["metadata"] and pod["status"]["phase"] == "Running"

    def replaced() -> bool:
        serving = [pod for pod in cluster.pods("router").values() if serves(pod)]
        assert len(serving) >= 2, "two routers are down at once"
        return sum(map(is_new, serving)) == 3

    start, before = cluster.ask("cluster"), {pod: handovers(pod) for pod in members}
    cluster.patch(image=image)
    until("new routers", replaced, lambda: cluster.status)
    cluster.settle()
    order = [pod for pod, _, _ in exits(cluster.space.name)[earlier:] if pod in members]
    assert sorted(order) == sorted(members), order
    if members[order[-1]] != start["leader"]:
        # That is right only if a busy machine has caused an election, and neither of the others led when it was stopped.
        assert cluster.ask("cluster")["term"] > start["term"] and all(handovers(pod) == before[pod] for pod in order[:2]), order
    assert cluster.members() == members and all(map(is_new, cluster.pods("sidecar").values()))


def scale_routers() -> None:
    """From three routers to 5, 3, 5 and 3."""
    with under_load(shared(), "routers") as load:
        scale(load.cluster, 5, 3, 5, 3)


def scale_both() -> None:
    """Two routers and a sidecar are added at the same time, and removed again. The pipeline rescales with its state."""
    with under_load(shared(), "both", parallelismPerSidecar=1) as load:
        for routers, sidecars in [(5, 3), (3, 2)]:
            load.cluster.patch(replicas=routers, sidecars={"replicas": sidecars})
            load.cluster.settle(routers, sidecars)
            load.spreads(sidecars)


def lost_volume() -> None:
    """The leader loses its volume, and returns as a new member."""
    with under_load(shared(), "volume") as load:
        lose_volume(load.cluster, load.cluster.leader())


def upgrade() -> None:
    """A new image replaces all pods: the routers one at a time, the leader last."""
    with under_load(shared(), "upgrade") as load:
        roll(load.cluster, "conveyor:next")


def node_drained() -> None:
    """The leader's node is drained. While its router is away, the disruption budget protects the other two."""
    spread(shared())
    with under_load(shared(), "drained") as load:
        cluster, leader = load.cluster, load.cluster.leader()
        node = cluster.pods("router")[leader]["spec"]["nodeName"]
        other = min(set(cluster.pods("router")) - {leader})
        try:
            kubectl(f"drain {node} --delete-emptydir-data {TIMEOUT}")
            load.flows()
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": other}}
            assert "disruption budget" in refusal(lambda: send("POST", f"/api/v1/namespaces/{load.space.name}/pods/{other}/eviction", eviction))
        finally:
            kubectl(f"uncordon {node}")
        cluster.settle()


def cluster_created_again() -> None:
    """A deleted cluster keeps its volumes, and its pipelines resume when it is created again."""
    with under_load(shared(), "cluster") as load:
        cluster, members = load.cluster, load.cluster.members()
        load.space.delete(KIND, cluster.name)
        until("the end of all pods", lambda: not load.space.all("pod"))
        load.space.wait(PIPELINE, load.name, status=False, saying="Cluster")
        load.space.apply(cluster.manifest)
        cluster.settle()
        assert cluster.members() == members
