"""Changes go through kubectl and Helm, as a user's do. Waiting reads from watches."""

import functools
import json
import secrets
import time
from collections.abc import Callable

from testbed.api import Watch, ask
from testbed.layout import EXITS, REPOSITORY, Failure, Json, call

# Only a failing test waits this long.
PATIENCE_SECONDS = 240
TIMEOUT = f"--timeout={PATIENCE_SECONDS}s"
CHART = REPOSITORY / "deploy/kubernetes/chart"
OPERATOR_NAMESPACE = "conveyor-system"


def until[T](what: str, found: Callable[[], T | None], state: Callable[[], object] = str) -> T:
    """Returns the first true value of `found`. `state` describes a failure."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (value := found()):
        if time.monotonic() > deadline:
            raise Failure(f"timed out waiting for {what}: {state()}")
        time.sleep(0.2)
    return value


def kubectl(words: str, *more: str, stdin: str = "") -> str:
    return call("kubectl", *words.split(), *more, stdin=stdin, cwd=REPOSITORY)


def refusal(action: Callable[[], object]) -> str:
    """The message with which an action fails; empty if it succeeds."""
    try:
        action()
    except Failure as failure:
        return str(failure)
    return ""


def resource(kind: str, name: str, spec: Json) -> Json:
    return {"apiVersion": "etl.router/v1" if kind.startswith("Etl") else "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def helm_install(*options: str) -> None:
    place = ["--namespace", OPERATOR_NAMESPACE, "--create-namespace"]
    call("helm", "upgrade", "--install", "conveyor", CHART, *place, "--reset-values", "--wait", TIMEOUT, *options)


@functools.cache
def install_operator() -> None:
    helm_install()


@functools.cache
def watch(kind: str) -> Watch:
    return Watch(f"/apis/etl.router/v1/{kind}s" if kind.startswith("etl") else f"/api/v1/{kind}s")


def condition(item: Json, name: str) -> Json:
    """Empty unless the status describes the current spec."""
    status = item.get("status", {})
    if "observedGeneration" in status and status["observedGeneration"] != item["metadata"]["generation"]:
        return {}
    return next((each for each in status.get("conditions", []) if each["type"] == name), {})


def exits(namespace: str) -> list[tuple[str, str, int]]:
    """Pod, container and exit code of the containers that have ended, in order."""
    lines = (line.split() for line in EXITS.read_text().splitlines())
    return [(pod, container, int(code)) for _, space, pod, container, code in lines if space == namespace]


class Namespace:
    """A new namespace that admits only pods of the `restricted` security standard. Kinds are in lower case."""

    created: list[str] = []

    def __init__(self, prefix: str) -> None:
        install_operator()
        self.name = f"{prefix}-{secrets.token_hex(2)}"
        self.created.append(self.name)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        ask("POST", "/api/v1/namespaces", {"metadata": {"name": self.name, "labels": labels}})

    def kubectl(self, words: str, *more: str, stdin: str = "") -> str:
        return kubectl(f"--namespace {self.name} {words}", *more, stdin=stdin)

    def change(self, words: str, *more: str, stdin: str = "") -> None:
        """Returns when the watches have seen the change, so that an old status is not taken for the new one."""
        answer = json.loads(self.kubectl(words, *more, "--output=json", stdin=stdin))
        for item in answer.get("items", [answer]):
            kind, name = item["kind"].lower(), item["metadata"]["name"]
            version = lambda of: int(of["metadata"]["resourceVersion"]) if of else 0
            until(f"{kind} {name}", lambda: version(self.get(kind, name)) >= version(item))

    def apply(self, manifest: str | Json) -> None:
        self.change("apply --filename -", stdin=manifest if isinstance(manifest, str) else json.dumps(manifest))

    def patch(self, kind: str, name: str, **spec: object) -> None:
        self.change(f"patch {kind} {name} --type merge --patch", json.dumps({"spec": spec}))

    def delete(self, kind: str, name: str) -> None:
        self.kubectl(f"delete {kind} {name} {TIMEOUT}")

    def get(self, kind: str, name: str) -> Json:
        return watch(kind).items.get((self.name, name), {})

    def all(self, kind: str) -> dict[str, Json]:
        return {name: item for (namespace, name), item in watch(kind).items.items() if namespace == self.name}

    def status(self, kind: str, name: str) -> Json:
        return self.get(kind, name).get("status", {})

    def wait(self, kind: str, name: str, wanted: str = "Ready", status: bool = True, saying: str = "") -> None:
        """Waits for a condition whose reason or message contains `saying`."""

        def holds() -> bool:
            found = condition(self.get(kind, name), wanted)
            return found.get("status") == str(status) and saying in f"{found.get('reason')}: {found.get('message')}"

        until(f"{wanted}={status} {saying} of {kind} {name}", holds, lambda: self.status(kind, name))

    def remove(self) -> None:
        kubectl(f"delete namespace {self.name} --wait=false")
