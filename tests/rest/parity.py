"""Calls every operation over REST and GraphQL, as every kind of caller: roles and namespaces hold, and both give the same answers.

It runs after guards.py.
"""

import hashlib
import re
import secrets
from collections.abc import Callable
from typing import Any

from client import CERTS, MANIFEST, ONE, URL, Answer, Headers, Operation, ask, bearer, operations, session, until

VIEWER, OPERATOR, ADMIN = range(3)
# The role of each token, and whether it has the dead-letter permission.
TOKENS = {
    "viewer": (VIEWER, False),
    "reader": (VIEWER, True),
    "operator": (OPERATOR, False),
    "repairer": (OPERATOR, True),
    "admin": (ADMIN, True),
    "tenant": (OPERATOR, True),
    "stranger": (OPERATOR, True),
}
# The tokens that are limited to namespaces.
LIMITS = {"tenant": ["default", "more"], "stranger": ["other"]}
# What they may read apart from the paths of their namespaces. A route that is not listed must be refused.
OPEN = "pipelines overview events logs objects sources transforms lookups sinks sidecars services cluster cluster/events /metrics".split()
TYPE = "type { kind name ofType { kind name ofType { kind name ofType { kind name ofType { kind name ofType { kind name } } } } } }"
# Fields that only GraphQL has.
COMPUTED = {"PipelineSummary": {"id", "source", "stages", "sink"}, "ClusterStatus": {"nodes"}}


def needs(operation: Operation) -> tuple[int, bool]:
    """The role that an operation requires, and whether it requires the dead-letter permission."""
    path, reads = operation.path, operation.method == "GET"
    if path == "/v1/cluster/backup" or (path.startswith("/v1/cluster/") and not reads):
        return ADMIN, False
    role = VIEWER if reads or path.startswith("/v1/session") or path.endswith("/query") else OPERATOR
    # The tap is of a fused link.
    return role, path.endswith(("/rows", "/query", "/replay", "/purge", "/tap", "/export", "/trash"))


def within_limit(operation: Operation, name: str) -> bool:
    path = operation.path.removeprefix("/v1/")
    if name not in LIMITS or path.startswith("session"):
        return True
    if "{namespace}" in path or (operation.method == "POST" and path in ("plan", "apply", "objects")):
        return "default" in LIMITS[name]
    return operation.method == "GET" and (path in OPEN or path.startswith("schemas"))


def add_token(role: str, name: str) -> None:
    token = secrets.token_hex(32)
    (CERTS / f"{name}.token").write_text(token)
    limit = "namespaces=" + ",".join(LIMITS[name]) if name in LIMITS else ""
    with (CERTS / "tokens").open("a") as tokens:
        tokens.write(f"{role} {name} {hashlib.sha256(token.encode()).hexdigest()} dead-letters {limit}\n")


def sign_in(name: str) -> Headers:
    code = ask("POST", "/v1/session/codes", bearer(name))[1]["code"]
    answer = session.post(URL + "/v1/session", json={"code": code}, timeout=60)
    assert answer.headers["set-cookie"].endswith("; HttpOnly; SameSite=Strict; Secure")
    assert answer.json()["deadLetters"] == TOKENS[name][1]
    assert answer.json().get("namespaces") == LIMITS.get(name)
    return {"cookie": answer.headers["set-cookie"].split(";")[0], "x-csrf-token": answer.json()["csrfToken"]}


def written(of: dict) -> str:
    return of["name"] or ("[{}]" if of["kind"] == "LIST" else "{}!").format(written(of["ofType"]))


def everything(of: dict) -> str:
    """The selection of all fields of a type."""
    name = written(of).strip("[]!")
    fields = [field for field in TYPES[name].values() if field["name"] not in COMPUTED.get(name, ())]
    return "{" + " ".join(field["name"] + everything(field["type"]) for field in fields) + "}" if fields else ""


def field_of(operation: Operation) -> tuple[str, str]:
    name = operation.described["operationId"]
    if operation.method != "GET":
        return "Mutation", name
    if operation.path.endswith("/events"):
        return "Subscription", name
    return "Query", "clusterStatus" if name == "getCluster" else re.sub("^(get|list|take)(.)", lambda m: m[2].lower(), name)


def over_graphql(operation: Operation, headers: Headers) -> Answer:
    """Status and value of the operation's field. Optional variables are declared and left out."""
    root, name = field_of(operation)
    field = TYPES[root][name]
    declared = ", ".join(f"${a['name']}: {written(a['type'])}" for a in field["args"])
    passed = ", ".join(f"{a['name']}: ${a['name']}" for a in field["args"])
    query = f"{root.lower()}({declared}) {{ {name}({passed}) {everything(field['type'])} }}".replace("()", "")
    variables = operation.values("path") | operation.values("query") | {"input": operation.body(), "validateOnly": True}
    headers = headers | {"accept": "application/json, text/event-stream"}
    status, answer = ask("POST", "/graphql", headers, {"query": query, "variables": variables})
    if status != 200:
        return status, answer
    for error in answer.get("errors", []):
        assert error.get("path") == [name] and "extensions" in error, (query, error)
        return error["extensions"]["status"], error["extensions"] | {"detail": error["message"]}
    return 200, answer["data"][name]


def over_rest(operation: Operation, headers: Headers) -> Answer:
    """The same from REST."""
    status, answer = operation.call(headers)
    if status >= 400:
        return status, {key: value for key, value in answer.items() if key not in ("type", "title")}
    return 200, True if status == 204 else answer["items"] if operation.has("page_token") else answer


def same(before: Any, got: Any, after: Any) -> bool:
    """Whether GraphQL's value is REST's. A scalar that has changed between two REST calls only needs the same type."""
    if all(isinstance(value, dict) for value in (before, got, after)):
        return before.keys() <= got.keys() and all(same(before.get(key), got[key], after.get(key)) for key in got)
    if all(isinstance(value, (list, tuple)) for value in (before, got, after)):
        return len(before) == len(got) == len(after) and all(map(same, before, got, after))
    return got == before or (before is None and got == []) or (before != after and type(got) is type(before))


def check_access(operation: Operation, call: Callable[[Operation, Headers], Answer], changes: bool) -> None:
    what = (call.__name__, operation.method, operation.path)
    for headers in [{}, {"authorization": "Bearer wrong"}, {"cookie": "conveyor-session=wrong"}]:
        assert call(operation, headers)[0] == 401, (what, headers)
    role, dead_letters = needs(operation)
    # router/src/tests/rest/sessions.rs has the cookie's part in signing in and out.
    with_cookie = operation.method == "GET" or not operation.path.startswith("/v1/session")
    for name, (has_role, has_dead_letters) in TOKENS.items():
        for headers in [bearer(name)] + [COOKIES[name]] * with_cookie:
            status, answer = call(operation, headers)
            if has_role >= role and has_dead_letters >= dead_letters and within_limit(operation, name):
                assert name != "stranger" or "guarded" not in str(answer), (what, answer)
                assert status == REFUSED.get(operation.described["operationId"], 200), (what, name, answer)
            else:
                assert status == 403 and answer["code"] == "permission-denied", (what, name, answer)
    if changes and with_cookie:
        for csrf in [None, COOKIES["viewer"]["x-csrf-token"]]:
            status, answer = call(operation, COOKIES["admin"] | {"x-csrf-token": csrf})
            assert status == 403 and answer["code"] == "csrf-token", (what, answer)


def check_answers(operation: Operation) -> None:
    def answers() -> list[Answer]:
        return [call(operation, bearer("admin")) for call in (over_rest, over_graphql, over_rest)]

    assert until(lambda: same(*answers())), (operation.method, operation.path, answers())


# Operations that cannot succeed on one router with a finished pipeline.
REFUSED = {"addRouter": 409, "removeRouter": 404, "restoreBackup": 409, "pausePipeline": 409, "drainPipeline": 409, "tapPipeline": 409}
REFUSED["purgePipelineState"] = 409

add_token("viewer", "reader")
add_token("operator", "tenant")
add_token("operator", "stranger")
add_token("operator", "repairer")
assert until(lambda: ask("GET", "/v1/session", bearer("repairer"))[0] == 200)
COOKIES = {name: sign_in(name) for name in TOKENS}
# The row fails again, so there is both a replay and a dead letter to show.
assert ask("POST", ONE + "/dead-letters/replay", bearer("repairer"), {})[0] == 200
assert until(lambda: ask("GET", ONE + "/dead-letters/replay", bearer("reader"))[1]["state"] != "running")
assert ask("GET", ONE + "/dead-letters/rows", bearer("reader"))[1]["rows"]

for path in "/v1/pipelines /v1/overview /v1/events /v1/logs /v1/objects /v1/sinks /metrics".split():
    assert "guarded" in str(ask("GET", path, bearer("tenant"))), path
assert ask("GET", "/v1/logs?pipeline=guarded", bearer("stranger"))[0] == 403
# A manifest may bring neither an object of another namespace nor a new schema.
for extra in ["Sink, metadata: {name: s, namespace: other}, spec: {blackhole: {}}", "Schema, metadata: {name: s}, spec: {columns: {a: int64}}"]:
    manifest = MANIFEST.read_text() + f"---\n{{apiVersion: etl.router/v1, kind: {extra}}}\n"
    for name, status in [("tenant", 403), ("operator", 200)]:
        answer = ask("PUT", ONE + "?validate_only=true", bearer(name), {"manifest": manifest})
        assert answer[0] == status, answer

introspection = {"query": f"{{ __schema {{ types {{ name fields {{ name {TYPE} args {{ name {TYPE} }} }} }} }} }}"}
schema = ask("POST", "/graphql", bearer("viewer"), introspection)[1]["data"]["__schema"]
TYPES = {of["name"]: {field["name"]: field for field in of["fields"] or []} for of in schema["types"]}

assert "final" in [argument["name"] for argument in TYPES["Mutation"]["drainPipeline"]["args"]]
assert {"open", "waitsFor"} <= TYPES["StepWindows"].keys()

untested = {(root, name) for root in ("Query", "Mutation", "Subscription") for name in TYPES[root]}
guarded = [operation for operation in operations() if operation.path not in ("/healthz", "/readyz")]
for operation in guarded:
    check_access(operation, over_rest, changes=operation.method != "GET")
    if operation.described["operationId"] not in ("metrics", "exportDeadLetters", "signIn", "signOut", "createSignInCode"):
        check_access(operation, over_graphql, changes=True)
        check_answers(operation)
        untested.remove(field_of(operation))
# router/src/tests/rest/graphql.rs has these.
assert untested == {("Mutation", "createPipeline"), ("Subscription", "pipelineStatus")}, untested
print(f"{len(guarded)} operations checked")
