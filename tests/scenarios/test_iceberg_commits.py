"""Commits to an Iceberg catalog that are lost, late, interrupted or overtaken, and its logins."""

import hashlib
import hmac
import json
import shutil
import time
import urllib.parse
import urllib.request

import pyarrow as pa
import pytest
from rigs import PASSWORD, forward, numbered, serve

MODES = {"append": {}, "upsert": {"mode": "upsert", "key": ["n"]}}


def commits(lake):
    return sum("added-records" in snapshot.summary.additional_properties for snapshot in lake.table().snapshots())


@pytest.mark.parametrize("mode", MODES)
def test_a_lost_answer_and_a_late_commit_add_each_file_once(mode, lake, job):
    late = []

    def resent(request, body):
        assert lake.forward(request, body)[0] == 200
        return lake.forward(request, body)

    def held(request, body):
        late.append((request, body))
        return 504, {}, b""

    def overtaken(request, body):
        assert lake.forward(*late.pop())[0] == 200
        return lake.forward(request, body)

    hooks = []
    lake.at_commit(hooks)
    job.define(sink=lake.at(**MODES[mode]))
    for turn, some in enumerate([[resent], [lambda *request: lake.forward(*request) and None], [held, overtaken], [held]]):
        hooks += some
        job.add(numbered(10 * turn, 10 * turn + 10))
        job.run()
        assert not hooks and all(lake.forward(*request)[0] == 409 for request in late)
        assert lake.numbers() == list(range(10 * turn + 10)) and commits(lake) == turn + 1


@pytest.mark.parametrize("mode", MODES)
def test_a_kill_before_and_after_each_request(mode, lake, job):
    left = [0]

    def counted(request, body):
        left[0] -= 2
        answer = lake.forward(request, body) if left[0] != -2 else None
        if left[0] in (-1, -2):
            job.kill()
        return answer

    lake.intercept(counted)
    job.define(sink=lake.at(maintenance={"keepSnapshots": "1ms"}, **MODES[mode]), parallelism=1)
    expected, step = [], 0
    # Only the last requests of a run are those of its commit. A kill in the first ones changes nothing.
    for before_end in [None, None, *range(1, 7)]:
        job.add(numbered(step, step + 4))
        expected = sorted({*expected, *range(step, step + 4)})
        step += 4 if mode == "append" else 2
        if before_end is None:
            left[0] = 1000
            job.run()
            requests = 1000 - left[0]
            continue
        left[0] = requests - before_end
        assert job.start().wait(120) == -9
        left[0] = 1000
        job.run()
        assert lake.numbers() == expected


def test_nothing_repeats_after_its_snapshot_has_expired_and_an_older_log_stops(lake, job):
    def killed(request, body):
        lake.forward(request, body)
        job.kill()

    lake.at_commit(hooks := [])
    job.add(numbered(0, 5))
    job.define(sink=lake.at()).run()
    shutil.copytree(job.folder / ".conveyor", job.folder / "backup")
    job.add(numbered(5, 9))
    hooks.append(killed)
    assert job.start().wait(120) == -9
    lake.table().append(pa.table({"n": [9]}))
    lake.table().maintenance.expire_snapshots().by_ids([one.snapshot_id for one in lake.table().snapshots()[:-1]]).commit()
    job.run()
    shutil.rmtree(job.folder / ".conveyor")
    (job.folder / "backup").rename(job.folder / ".conveyor")
    job.fails("ledger-ahead")
    assert lake.numbers() == list(range(10))


def test_a_catalog_that_was_restored_while_the_sink_was_stopped_stops_it(lake, job):
    job.define(sink=lake.at(), steps=[{"filter": "n > 0"}])
    saved = []
    for n in 1, 0, 2, 0:
        job.add([{"n": n}])
        job.run()
        saved.append(lake.table().metadata_location)
    assert commits(lake) == 2
    lake.restore(saved[1])
    job.add([{"n": 3}])
    job.fails("older copy")
    lake.restore(saved[3])
    job.run()
    assert lake.numbers() == [1, 2, 3]


def test_files_that_were_removed_before_their_commit_stop_the_sink(lake, job):
    lake.at_commit([lambda *_: job.kill()])
    job.add(numbered(0, 5))
    assert job.define(sink=lake.at()).start().wait(120) == -9
    shutil.rmtree(lake.table().location().removeprefix("file://") + "/data")
    job.fails("before its commit")
    assert lake.numbers() == []


def test_a_rewrite_between_search_and_commit_brings_no_row_back(lake, job):
    def rewritten(request, body):
        lake.table().overwrite(lake.table().scan().to_arrow())
        return lake.forward(request, body)

    lake.at_commit(hooks := [])
    job.add({"_change": "insert", "n": n, "v": 0} for n in range(4))
    job.define(sink=lake.at(mode="changes", key=["n"])).run()
    job.add([{"_change": "delete", "n": 0}, {"_change": "update", "n": 1, "v": 1}])
    hooks += [rewritten] * 2
    job.run()
    assert not hooks and sorted((row["n"], row["v"]) for row in lake.rows()) == [(1, 1), (2, 0), (3, 0)]


def test_tokens_and_vended_keys_expire_in_a_run(lake, server, job, other):
    s3, issued, valid = server("moto").port, [], {}
    urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{s3}/{lake.namespace}", method="PUT"))

    def issue(kind, seconds):
        issued.append(kind)
        valid[secret := f"{kind}-secret-{len(issued)}"] = time.time() + seconds
        return secret

    def store(request, body):
        is_valid = valid.get(request.headers["x-amz-security-token"], 0) > time.time()
        return forward(s3, request, body) if is_valid else (403, {}, b"<Error><Code>ExpiredToken</Code></Error>")

    def catalog(request, body):
        if request.path == "/token":
            return 200, {}, json.dumps({"access_token": issue("token", 3), "expires_in": 3600}).encode()
        if valid.get(request.headers["authorization"].removeprefix("Bearer "), 0) < time.time():
            return 419, {}, b""
        status, _, answer = lake.forward(request, body)
        if "metadata" in (answer := json.loads(answer)) and request.headers["x-iceberg-access-delegation"] == "vended-credentials":
            token = issue("keys", 4)
            keys = {"s3.access-key-id": "vended", "s3.secret-access-key": token, "s3.session-token": token, "s3.endpoint": endpoint}
            keys["s3.session-token-expires-at-ms"] = str(int(valid[token] * 1000))
            answer["storage-credentials"] = [{"prefix": "s3://", "config": {}}, {"prefix": f"s3://{lake.namespace}/", "config": keys}]
        return status, {}, json.dumps(answer).encode()

    endpoint = f"http://127.0.0.1:{serve(store)}"
    lake.intercept(catalog)
    login = {"url": lake.url, "oauth": {"tokenUrl": f"{lake.url}/token", "clientId": "me", "clientSecret": PASSWORD}}
    job.add(numbered(0, 60))
    sink = lake.at(catalog=login, properties={"write.data.path": f"s3://{lake.namespace}/data"})
    job.define(sink=sink, checkpoint={"interval": "5s"}, steps=[{"rate_limit": {"rowsPerSecond": 10, "burst": 5}}]).run()
    assert issued.count("token") > 2
    other.define(lake.at(catalog=login)).run()
    assert other.numbers() == list(range(60))
    assert not any(b"-secret-" in file.read_bytes() for file in job.folder.rglob("*") if file.is_file())


def test_a_token_a_signature_and_a_prefix(lake, job):
    def signature(request, body):
        scope, names = (request.headers["authorization"].split(name)[1].split(",")[0] for name in ("Credential=testing/", "SignedHeaders="))
        path, _, query = request.path.partition("?")
        headers = "".join(f"{name}:{request.headers[name]}\n" for name in names.split(";"))
        canonical = "\n".join([request.command, urllib.parse.quote(path), query, headers, names, hashlib.sha256(body).hexdigest()])
        key = b"AWS4testing"
        for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{request.headers['x-amz-date']}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
            key = hmac.digest(key, part.encode(), "sha256")
        return "/eu-west-1/glue/" in scope and f"Signature={key.hex()}"

    def catalog(request, body):
        said = request.headers["authorization"] or ""
        if not (said == "Bearer conveyor" or "Credential" in said and said.endswith(signature(request, body))):
            return 401, {}, b'{"error": {"message": "who are you"}}'
        if request.path == "/base/v1/config?warehouse=a%3Ab":
            return 200, {}, b'{"defaults": {}, "overrides": {"prefix": "a%3Ab"}}'
        request.path = request.path.replace("/base/v1/a%3Ab/", "/v1/")
        return lake.forward(request, body)

    lake.intercept(catalog)
    base = {"url": f"{lake.url}/base/", "warehouse": "a:b"}
    job.add(numbered(0, 1))
    job.define(sink=lake.at(catalog=base)).fails("who are you")
    for n, login in enumerate([{"token": PASSWORD}, {"sigv4": {"service": "glue", "region": "eu-west-1"}}], 1):
        job.add(numbered(n, n + 1))
        job.define(sink=lake.at(catalog=base | login)).run()
    assert lake.numbers() == [0, 1, 2]
