"""A client of the router under test, and a valid request for each operation of its OpenAPI document.

Arguments of the scripts: the router's URL, the folder of certificates and tokens, a manifest of the pipeline default/guarded.
ROUTER_ADDRESS is the router's own gRPC address.
"""

import dataclasses
import http.cookiejar
import json
import os
import pathlib
import sys
import time
from collections.abc import Callable
from typing import Any

import requests

Headers = dict[str, Any]
Answer = tuple[int, Any]

URL, CERTS, MANIFEST = sys.argv[1], pathlib.Path(sys.argv[2]), pathlib.Path(sys.argv[3])
ONE = "/v1/pipelines/default/guarded"

session = requests.Session()
# Neither proxies nor authorities of the machine come into it.
session.trust_env = False
session.verify = str(CERTS / "ca.crt")
session.cookies.set_policy(http.cookiejar.DefaultCookiePolicy(allowed_domains=[]))

# Values of required parameters, by name.
VALUES: dict[str, Any] = {"namespace": "default", "name": "guarded", "kind": "Sink", "id": 999, "version": 1, "from": 1, "to": 1, "link": "source:in"}
VALUES["savepoint"] = "kept"
# Bodies, by the last segment of the path.
BODIES: dict[str, Any] = {
    "{name}": {"manifest": MANIFEST.read_text()},
    "apply": {"manifest": MANIFEST.read_text()},
    "plan": {"manifest": MANIFEST.read_text()},
    "objects": {"manifest": "{apiVersion: etl.router/v1, kind: Sink, metadata: {name: guarded}, spec: {blackhole: {}}}"},
    "schemas": {"name": "999", "columns": [{"name": "a", "type": "int64"}]},
    "rollback": {"version": 1},
    "rewind": {"savepoint": "kept"},
    "routers": {"id": 9, "address": os.environ["ROUTER_ADDRESS"]},
    "bootstrap": {"routers": [{"id": 1, "address": os.environ["ROUTER_ADDRESS"]}]},
    "query": {"sql": "select count(*) as n from dead_letters"},
}


def bearer(name: str) -> Headers:
    return {"authorization": "Bearer " + (CERTS / f"{name}.token").read_text().strip()}


def ask(method: str, path: str, headers: Headers | None = None, body: Any = None, query: Any = None) -> Answer:
    """The status and the JSON of a response; of a stream, the data of its first event."""
    with session.request(method, URL + path, headers=headers, json=body, params=query, timeout=60, stream=True) as answer:
        media = answer.headers.get("content-type", "")
        if media == "text/event-stream":
            return answer.status_code, json.loads(next(line for line in answer.iter_lines() if line.startswith(b"data:"))[5:])
        assert answer.ok or media == "application/problem+json", (method, path, answer.text)
        return answer.status_code, answer.json() if media.endswith("json") else answer.text


def until(holds: Callable[[], bool]) -> bool:
    """Whether a condition comes true within a minute."""
    deadline = time.monotonic() + 60
    while not holds():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


@dataclasses.dataclass
class Operation:
    method: str
    path: str
    described: dict

    def has(self, parameter: str) -> bool:
        return any(p["name"] == parameter for p in self.described.get("parameters", []))

    def values(self, place: str) -> dict[str, Any]:
        required = [p for p in self.described.get("parameters", []) if p["required"] and p["in"] == place]
        return {p["name"]: (str if p["schema"]["type"] == "string" else int)(VALUES[p["name"]]) for p in required}

    def body(self) -> Any:
        return BODIES.get(self.path.rsplit("/", 1)[1], {}) if "requestBody" in self.described else None

    def call(self, headers: Headers, validate_only: bool = True) -> Answer:
        query = self.values("query") | ({"validate_only": "true"} if validate_only and self.has("validate_only") else {})
        return ask(self.method, self.path.format(**self.values("path")), headers, self.body(), query)


def operations() -> list[Operation]:
    # A restore is refused before anything else is looked at unless the backup is whole.
    BODIES["restore"] = ask("GET", "/v1/cluster/backup", bearer("admin"))[1]
    paths = ask("GET", "/openapi.json")[1]["paths"]
    return [Operation(method.upper(), path, described) for path in paths for method, described in paths[path].items()]
