"""The operator ends at the worst moments, or is not there."""

import contextlib
from collections.abc import Iterator

from testbed.container import EXIT_AFTER_WRITES
from testbed.layout import call

from . import routers
from .cluster import KIND, Cluster, shared
from .kubectl import OPERATOR_NAMESPACE, Namespace, exits, helm_install, until, watch
from .load import PIPELINE, under_load


def operators() -> int:
    return sum(namespace == OPERATOR_NAMESPACE for namespace, _ in watch("pod").items)


@contextlib.contextmanager
def exit_after_each_write() -> Iterator[None]:
    """Writes to the API server and to the routers both count."""
    helm_install("--set", "replicas=1", "--set-json", 'extraArgs=["--exit-after-writes=1"]')
    until("the end of the old operator", lambda: operators() == 1)
    earlier = len(exits(OPERATOR_NAMESPACE))
    try:
        yield
        codes = [code for _, _, code in exits(OPERATOR_NAMESPACE)[earlier:]]
        assert len(codes) >= 10 and set(codes) == {EXIT_AFTER_WRITES}, codes
        print(f"the operator ended {len(codes)} times")
    finally:
        helm_install()


def operator_killed() -> None:
    """The operator ends after each write, while a cluster and a pipeline are created, edited and deleted."""
    space = Namespace("crashes")
    with exit_after_each_write():
        cluster = Cluster(space, deletionPolicy="Delete")
        cluster.settle()
        with under_load(cluster, "crashes") as load:
            space.patch(PIPELINE, load.name, steps=load.steps("'second'"))
            load.flows("second")
            space.delete(PIPELINE, load.name)
            space.apply(load.manifest)
        space.delete(KIND, cluster.name)
        until("the deletion of its volumes", lambda: set(space.all("persistentvolumeclaim")) == {"files"})
    space.remove()


def operator_killed_in_changes() -> None:
    """The same while routers are added, removed, replaced and upgraded."""
    with under_load(shared(), "changes") as load, exit_after_each_write():
        routers.scale(load.cluster, 5, 3)
        routers.lose_volume(load.cluster, load.cluster.leader())
        routers.roll(load.cluster, "conveyor:other")


def operator_removed() -> None:
    """Pipelines keep running after `helm uninstall`, and a new operator restarts nothing."""
    with under_load(shared(), "removed") as load:
        ended = exits(load.space.name)
        call("helm", "uninstall", "conveyor", "--namespace", OPERATOR_NAMESPACE)
        until("the end of the operator", lambda: not operators())
        load.flows()
        load.space.patch(PIPELINE, load.name, parallelism=1)
        helm_install()
        load.space.wait(PIPELINE, load.name)
    load.cluster.settle()
    assert exits(load.space.name) == ended
