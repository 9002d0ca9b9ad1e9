"""Applies a pipeline, an object and a schema. Then asks for every change that takes `If-Match`, with a stale version."""

from client import BODIES, ONE, ask, bearer, operations, until

OPERATOR = bearer("operator")

# A new cluster takes a moment to support stored objects.
assert until(lambda: ask("POST", "/v1/objects", OPERATOR, BODIES["objects"])[0] == 200)
assert ask("POST", "/v1/schemas", OPERATOR, BODIES["schemas"])[0] == 201
# JSON Schema counts 1.0 as an integer.
for version, status in [(1.0, 200), (1.5, 400)]:
    answer = ask("POST", "/v1/schemas", OPERATOR, BODIES["schemas"] | {"version": version})
    assert answer[0] == status, answer
for condition, status in [({"if-none-match": "*"}, 201), ({"if-none-match": "*"}, 412), ({"if-match": '"1"'}, 200)]:
    answer = ask("PUT", ONE, OPERATOR | condition, BODIES["plan"])
    assert answer[0] == status, answer
assert until(lambda: ask("GET", ONE, OPERATOR)[1]["phase"] == "finished"), ask("GET", ONE, OPERATOR)
assert ask("POST", ONE + "/savepoints", OPERATOR, {"name": "kept"})[0] == 200

changes = [operation for operation in operations() if operation.has("if-match")]
for operation in changes:
    for condition in [{"if-match": '"99"'}] + [{"if-none-match": "*"}] * operation.has("if-none-match"):
        answer = operation.call(bearer("admin") | condition, validate_only=False)
        assert answer[0] == 412, (operation.method, operation.path, condition, answer)

after = ask("GET", ONE, OPERATOR)[1]
assert (after["version"], after["phase"]) == (1, "finished"), after
print(f"{len(changes)} operations checked")
