"""Sources with `otherFields: keep`, over files, standard input and HTTP."""

import hashlib
import json
import subprocess
import urllib.request

import duckdb
import pytest
from rigs import PROGRAM, reserved_port, serve, until

KEEP = {"file": {"path": "in/*.ndjson"}, "otherFields": "keep"}
MIXED = ['{"id": 1, "code": 404, "user": {"email": "a@b.c", "age": 1.50}}', '{"id":2,"code":"E_BUSY","at":"2026-03-01T00:30:00+01:00"}']


def lines(job, folder="out"):
    return sorted(line for file in job.folder.glob(f"{folder}/**/*.ndjson") for line in file.read_text().splitlines())


def run(job, steps, messages=MIXED, source=KEEP, **more):
    (job.folder / "in/all.ndjson").write_text("\n".join(messages) + "\n")
    return job.define(source, steps=steps, **more).run()


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([], MIXED),
        ([{"compute": {"id": "id + 1", "at": "at + INTERVAL 1 HOUR", "none": "nullif(id, id)"}}, {"filter": "id = 2"}], ['{"id": 2, "code": 404, "user": {"email": "a@b.c", "age": 1.50},"none":null}']),
        ([{"compute": {"user.id": "id"}}, {"filter": "\"user\".id = 2"}], [MIXED[1][:-1] + ',"user":{"id":2}}']),
        ([{"rename": {"user.email": "mail", "code": "status"}}, {"filter": "mail = 'a@b.c'"}], ['{"id": 1, "status": 404, "user": { "age": 1.50},"mail":"a@b.c"}']),
        ([{"compute": {"user.email": 'upper("user".email)'}}], [MIXED[0].replace("a@b.c", "A@B.C"), MIXED[1]]),
        ([{"cast": {"id": "string"}}, {"drop": ["user", "at"]}], ['{"id": "1", "code": 404}', '{"id":"2","code":"E_BUSY"}']),
        ([{"compute": {"mail": "\"user\".email"}}, {"mask": {"mail": "redact", "user.email": "nullify"}}, {"filter": "mail = '***'"}], ['{"id": 1, "code": 404, "user": {"email": null, "age": 1.50},"mail":"***"}']),
        ([{"sql": "SELECT * EXCLUDE (at), id * 2 AS twice FROM input WHERE id = 2"}], ['{"id":2,"code":"E_BUSY","twice":4}']),
        ([{"sql": "SELECT * FROM input QUALIFY row_number() OVER (ORDER BY id) = 1"}], MIXED[:1]),
        ([{"select": ["id"]}], ['{"id":1}', '{"id":2}']),
        ([{"sql": "SELECT DISTINCT * EXCLUDE (code, \"user\", at) FROM input"}], ['{"id":1}', '{"id":2}']),
    ],
)
def test_steps_change_only_their_fields(steps, expected, job):
    printed = run(job, steps)
    assert (lines(job), "warning" in printed.replace("warning[unmasked", "")) == (expected, False), printed


def test_a_default_leaves_the_values_that_are_there(job):
    there = ['{"c":"x","p":1.50}', '{"c":404,"p":10}', '{"c":{"a":1},"p":1e3}']
    run(job, [{"compute": {"c": "coalesce(c, 'none')", "p": "ifnull(p, 0.5)"}}], [*there, '{"c":null}'])
    assert lines(job) == sorted([*there, '{"c":"none","p":0.5}'])


def test_a_default_that_is_changed_afterwards_is_written(job):
    run(job, [{"compute": {"p": "coalesce(p, 1)"}}, {"compute": {"p": "p + 1"}}, {"compute": {"p": "coalesce(p, 0)"}}], ['{"p":5}', "{}"])
    assert lines(job) == ['{"p":2}', '{"p":6}']


@pytest.mark.parametrize(
    ("declared", "field", "advised"),
    [({}, "level", {"level": "string"}), ({"meta.trace": "string"}, "meta.trace", {"meta": "struct<trace: string>"})],
)
def test_a_field_that_no_sampled_message_has_gets_advice(declared, field, advised, job):
    steps = [{"filter": f"{field} IS NULL"}]
    job.add([{"id": 1}])
    job.define(KEEP | ({"schema": declared} if declared else {}), steps=steps).fails("as in `schema: ")
    assert all(f"{name}: {of}" in job.log().replace("'", "") for name, of in advised.items())
    run(job, steps, ['{"id":2,"level":"x","meta":{"trace":"t"}}'], KEEP | {"schema": advised})
    assert lines(job) == ['{"id": 1}']


def test_only_a_used_field_can_fail_a_row(job):
    run(job, [{"sql": "SELECT * FROM input WHERE id > 0"}], source=KEEP | {"schema": {"id": "int64"}}, laterRuns="incremental")
    later = ['{"id":3,"at":{"now":1},"user":7,"new":[]}', '{"id":"four"}']
    (job.folder / "in/later.ndjson").write_text("\n".join(later))
    job.run()
    assert (lines(job), [letter["raw"].decode() for letter in job.dead_letters()]) == (sorted([*MIXED, later[0]]), later[1:])
    job.run("dlq", "replay", "--correct", "id = 4")
    assert '{"id":4}' in lines(job)


def test_a_typed_sink_gets_the_changed_columns(job):
    steps = [{"mask": {"user.email": "hash"}}, {"drop": ["user.age", "code", "at"]}]
    job.define(KEEP, steps=steps)
    job.spec["sinks"] = [job.spec.pop("sink"), {"name": "table", "file": {"path": "t.parquet"}}]
    (job.folder / "in/all.ndjson").write_text("\n".join(MIXED))
    planned = job.run("plan")
    assert "`out` gets each message with its other fields" in planned and "`table` gets only known columns" in planned
    job.run()
    digest = hashlib.sha256(b"a@b.c").hexdigest()
    assert duckdb.sql(f"FROM '{job.folder}/t.parquet' ORDER BY id").fetchall() == [(1, {"email": digest}), (2, None)]
    assert lines(job) == [f'{{"id": 1, "user": {{"email": "{digest}"}}}}', '{"id":2}']


def test_branches_and_sources_are_united(job):
    (job.folder / "other.ndjson").write_text('{"id":3,"more":1.0}\n')
    (job.folder / "in/all.ndjson").write_text(MIXED[1])
    steps = [{"name": "a", "from": "in", "compute": {"a": "1"}}, {"name": "b", "from": "other", "compute": {"b": "2"}}]
    job.define(KEEP, {"file": {"path": "out/"}, "from": ["a", "b"], "when": "id > 1"}, steps=steps)
    job.spec["sources"] = [job.spec.pop("source"), {"name": "other", "file": {"path": "other.ndjson", "nameColumn": "file"}, "otherFields": "keep"}]
    job.run()
    assert lines(job) == [MIXED[1][:-1] + ',"a":1}', '{"id":3,"more":1.0,"file":"other.ndjson","b":2}']


def test_a_computed_partition_stays_out_of_the_message(job):
    run(job, [{"compute": {"odd": "id % 2"}}], sink={"file": {"path": "out/", "partitionBy": ["odd"]}})
    assert (lines(job, "out/odd=1"), lines(job, "out/odd=0")) == (MIXED[:1], MIXED[1:])


def test_mistakes_are_reported(job):
    assert "`user.emial` was not seen in any message" in run(job, [{"mask": {"user.emial": "hash"}}])
    (job.folder / "in/all.csv").write_text("id\n1\n")
    job.define({"file": {"path": "in/all.csv"}, "otherFields": "keep"}).fails("needs plain JSON objects")


def test_a_correction_is_masked_and_cannot_replace_the_message(job):
    steps = [{"mask": {"email": "hash"}}, {"validate": {"rules": [{"name": "known", "rule": "id > 0 AND email IS NOT NULL"}]}}]
    run(job, steps, ['{"id":0,"email":"a","x":1.0}'], laterRuns="incremental")
    job.fails("correct its fields", "dlq", "replay", "--correct", """_conveyor_message = '{"email":"clear"}'""")
    job.run("dlq", "replay", "--correct", "id = 1", "--correct", "email = 'b'")
    assert lines(job) == [f'{{"id":1,"email":"{hashlib.sha256(b"b").hexdigest()}","x":1.0}}']


def test_a_pipeline_test_compares_columns(job):
    job.define(KEEP, steps=[{"drop": ["user.email", "unknown"]}, {"compute": {"user.id": "id"}}]).start("check").wait()
    spec = {"pipeline": "case", "given": {"in": [{"id": 1, "user": {"email": "a", "age": 2}}]}, "expect": {"out": [{"id": 1, "user": {"age": 2, "id": 1}}]}}
    with (job.folder / "p.yaml").open("a") as file:
        file.write("\n---\n" + json.dumps({"apiVersion": "etl.router/v1", "kind": "Test", "metadata": {"name": "t"}, "spec": spec}))
    job.spec = {}
    job.run("test")


def test_standard_input_needs_no_schema(job):
    job.define({"stdin": {}, "otherFields": "keep"}, {"stdout": {}}, steps=[{"compute": {"env": "'prod'"}}]).run("plan")
    done = subprocess.run([PROGRAM, "run", "p.yaml"], cwd=job.folder, input="\n".join(MIXED), capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == [line[:-1] + ',"env":"prod"}' for line in MIXED]


def test_webhooks_are_forwarded(job):
    received, port = [], reserved_port()
    target = serve(lambda _, body: received.append(body.decode()) or (200, {}, b""))
    source = {"http": {"listen": f"127.0.0.1:{port}"}, "otherFields": "keep", "schema": {"id": "int64"}}
    sink = {"http": {"url": f"http://127.0.0.1:{target}/{{id}}", "format": "object"}}
    job.define(source, sink, mode="streaming", checkpoint={"interval": "100ms"}).start()

    def post(body):
        try:
            return urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/", body.encode(), {"content-type": "application/json"}))
        except urllib.error.URLError as error:
            assert isinstance(error.reason, ConnectionRefusedError), error

    messages = [MIXED[0], '{"data":[{"a":1}],"id":2}']
    for body in messages:
        job.until(lambda body=body: post(body))
    until(lambda: len(received) == 2)
    assert received == messages
