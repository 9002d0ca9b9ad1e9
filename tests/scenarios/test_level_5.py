"""Continues what 0.4.0 has stored, in its data directory and in servers. `archives.py` says how the data is made.

Making the data needs a build with crash points. The checks under `if LEAVES` ensure that an archive has the form that its case is about.
"""

import json
import shutil
import time
import urllib.request
from xml.etree import ElementTree

import pytest
from archives import AFTER_COMMIT, ALL, BEFORE_COMMIT, END, LEAVES, NEW, REPLACE, Advised, Archives, command, crash, has, has_saved, with_fixed_name
from brokers import Nats
from conftest import ClickHouse
from outputs import output
from rigs import numbered, serve

LEVEL = Archives(5, port=27460, kind=Advised)
API_PORT = 27458
WEB_PORT = 27459
pipeline = LEVEL.pipeline

OLD = numbered(0, 10)
DEDUPE = {"dedupe": {"key": ["n"]}}
OFTEN = {"interval": "100ms"}


@pytest.fixture(autouse=True)
def start(request):
    with LEVEL.opened(request.node.name):
        yield LEVEL.server


def test_rebuilds():
    """Without `existing`, a rebuild replaces only the files that it recognizes as its own."""
    for kind in "csv", "folder":
        job = pipeline(kind, NEW)
        out = output(kind, job.folder, None)
        job.define(sink=out.sink, laterRuns="rebuild").run()
        assert out.numbers() == ALL, kind

    job = pipeline("partitions", NEW)
    out = output("partitions", job.folder, None)
    job.define(sink=out.having(existing="replacePartitions"), steps=[{"compute": {"shop": "n % 15"}}]).run()
    shutil.rmtree(job.folder / "in")
    assert out.numbers() == ALL[-15:]

    job = pipeline("script", NEW)
    (job.folder / "p.yaml").write_text("name: daily\nscript: COPY (SELECT sum(n) AS n FROM 'in/*') TO 'out/t.csv'")
    job.run()
    assert output("csv", job.folder, None).numbers() == [sum(ALL)]


def test_rebuild_killed_while_reading():
    """An unpacked file has another inode, so its run starts again. The run over a web server's file continues."""
    content = "".join(f'{{"n":{n}}}\n' for n in range(400)).encode()

    def answer(request, _):
        headers = {"ETag": '"1"', "Last-Modified": "Thu, 01 Jan 2026 00:00:00 GMT", "Accept-Ranges": "bytes"}
        if "Range" not in request.headers:
            return 200, headers, content
        first, last = request.headers["Range"].removeprefix("bytes=").split("-")
        part = content[int(first) : int(last or len(content)) + 1]
        return 206, headers | {"Content-Range": f"bytes {first}-{int(first) + len(part) - 1}/{len(content)}"}, part

    slow = {"rate_limit": {"rowsPerSecond": 200, "burst": 10}, "parallelism": 1, "capacity": 20}
    steps = [slow, {"sql": "SELECT n, now() AS started FROM input"}]
    for name, path in ("local", "all.ndjson"), ("web", f"http://127.0.0.1:{serve(answer, port=WEB_PORT)}/all.ndjson"):
        job = pipeline(name, NEW)
        if LEAVES:
            job.define(laterRuns="rebuild").run()
            (job.folder / "all.ndjson").write_bytes(content)
        # With today's defaults the plan would be another one, whose run starts again.
        job.define({"file": {"path": path, "requireColumns": False}}, laterRuns="rebuild", dialect="datafusion", checkpoint=OFTEN, steps=steps)
        if LEAVES:
            del job.spec["source"]["file"]["requireColumns"]
            crash(job, f"{AFTER_COMMIT}:3")
            assert job.numbers() == ALL and has(job, "out/**/*.staged", '"n"')
            assert has(job, ".conveyor/**/input-version") and has(job, ".conveyor/**/run-start")
            continue
        read = int(job.run().split(" source ")[1].split()[2])
        assert (0 < read < 400) == (name == "web"), job.log()
        assert job.numbers() == list(range(400))
        assert len({row["started"] for row in job.rows()}) == 1
        assert not has(job, "out/**/*.staged")


def test_rebuild_killed_while_replacing():
    job = pipeline("job", NEW).define(laterRuns="rebuild")
    job.run()
    assert job.numbers() == ALL
    if LEAVES:
        crash(job, "file-publish-after-rename")
        assert job.numbers() == sorted(2 * ALL)


def jobs_whose_reset_replaces(rows):
    yield pipeline("by-edition", rows).define(edition=2)
    yield pipeline("by-setting", rows).define(sink=REPLACE)


def finishes_reset(point, is_listed):
    """A plain run replaces the files from before the reset, whether or not the sink has listed them."""
    for job in jobs_whose_reset_replaces(NEW):
        job.run()
        assert job.numbers() == ALL, job.folder
        if LEAVES:
            crash(job, point, "run", "--reset")
            assert has(job, "out/**/earlier-*.json") == is_listed


def test_reset_killed_at_its_start():
    finishes_reset("epoch-incarnation-after", is_listed=False)


def test_reset_killed_before_its_commit():
    finishes_reset(BEFORE_COMMIT, is_listed=False)


def test_reset_killed_while_replacing():
    finishes_reset("file-clean-before-delete", is_listed=True)


def test_reset_finished():
    """The input is gone, so rows would be lost if the reset took effect again."""
    for job in jobs_whose_reset_replaces(NEW):
        job.run()
        if LEAVES:
            job.run("run", "--reset")
            shutil.rmtree(job.folder / "in")
        assert job.numbers() == ALL, job.folder


def test_reset_with_missing_input():
    job = pipeline("job", NEW)
    if LEAVES:
        job.define().run()
        shutil.rmtree(job.folder / "in")
        pipeline("job", [{"n": -1}])
        job.run("run", "--reset")
        assert has(job, ".conveyor/**/missing-input.json")
    else:
        job.define(sink=REPLACE).fails("reset-loses-rows", "run", "--reset")
        job.define().run()
    assert job.numbers() == [-1, *ALL]


def test_savepoints():
    """A bad version drops the odd rows. The rollback is left to this program, or is committed but not published, or is finished."""
    good = [DEDUPE, {"name": "check", "filter": "n >= 0"}]
    bad = [DEDUPE, {"name": "check", "filter": "n % 2 = 0"}]
    for stage in "saved", "committed", "finished":
        job = pipeline(stage)
        if LEAVES:
            job.add(numbered(0, 5))
            job.define(steps=good).run()
            command(job, "savepoint", "create", "case", "good")
            job.add(OLD)
            job.define(steps=bad).run()
            assert job.numbers() == [0, 1, 2, 3, 4, 6, 8]
            if stage != "saved":
                command(job, "rollback", "case", "--savepoint", "before-v2")
                assert has_saved(job, "#restored:")
            if stage == "finished":
                job.define(steps=good).run()
                assert has(job, "out/_conveyor/**/*.json", "removedAfter")
            continue
        if stage == "saved":
            command(job, "rollback", "case", "--savepoint", "good")
        job.add(OLD + NEW)
        job.define(steps=good).run()
        assert job.numbers() == ALL, stage


def test_open_files():
    """The checkpoint has the only copy of the first rows."""
    job = pipeline("stream", NEW)
    out = output("partitions", job.folder, None)
    job.define(sink=out.having(rollTime="1h"), steps=[{"compute": {"shop": "n % 3"}}], mode="streaming", edition=2, checkpoint=OFTEN)
    if LEAVES:
        job.start()
        job.until(lambda: has_saved(job, "#held-rows:"))
        # The commit follows the manifest.
        time.sleep(2)
        job.kill()
        assert not out.rows()
        shutil.rmtree(job.folder / "in")
        return
    job.run("run", "--drain-when-idle", "2s")
    assert sorted((row["n"], row["shop"]) for row in out.rows()) == [(n, n % 3) for n in ALL]


def test_corrections():
    """A rebuild applies the stored corrections of a record that its source rejects, and of a row that fails in a step."""
    for name, kind, steps, correction in ("source", "int64", [], "raw = '7'"), ("step", "string", [{"cast": {"n": "int64"}}], "n = '7'"):
        job = pipeline(name)
        (job.folder / "in/a.csv").write_text("n\n" + "".join("seven\n" if n == 7 else f"{n}\n" for n in ALL))
        job.define({"file": {"path": "in/*.csv"}, "schema": {"n": kind}}, steps=steps, laterRuns="rebuild").run()
        if LEAVES:
            job.run("dlq", "replay", "--correct", correction)
            assert has(job, "**/reapplied/**/*.parquet")
        else:
            assert not job.dead_letters()
        assert job.numbers() == ALL, name


def test_step_ratio():
    """The job stays failed until its row is repaired."""
    job = pipeline("job", NEW).define(steps=[{"filter": "n % 5 = 0"}, {"validate": {"rules": ["n > 0"]}}], edition=2, dlq={"maxRatio": 0.3})
    if LEAVES:
        job.fails("1 of the 2 rows")
        assert has_saved(job, "#step ")
        return
    job.fails("still lacks the rows")
    job.run("dlq", "replay", "--correct", "n = 1")
    job.run()
    assert job.numbers() == [1, 5, 10, 15]


def test_inline_state(start):
    """The server keeps nothing, so the archive has a copy of the bucket."""
    endpoint = f"http://127.0.0.1:{start('moto', is_stored=False).port}"

    def request(method, key="", body=None):
        headers = {"Content-Type": "application/octet-stream", "Authorization": "AWS4-HMAC-SHA256 Credential=testing/20260101/us-east-1/s3/aws4_request"}
        with urllib.request.urlopen(urllib.request.Request(f"{endpoint}/state/{key}", body, headers, method=method)) as answer:
            return answer.read()

    job = pipeline("job", numbered(0, END)).define(steps=[DEDUPE])
    bucket = job.folder / "bucket"
    request("PUT")
    for file in bucket.rglob("*"):
        if file.is_file():
            request("PUT", file.relative_to(bucket), file.read_bytes())
    job.run("run", "--store", "s3://state/store", "--store-settings", f"endpoint={endpoint},region=us-east-1,machineIdentity=false")
    assert job.numbers() == ALL
    if LEAVES:
        for key in ElementTree.fromstring(request("GET")).iterfind(".//{*}Key"):
            (bucket / key.text).parent.mkdir(parents=True, exist_ok=True)
            (bucket / key.text).write_bytes(request("GET", key.text))
        assert has(job, "bucket/**/manifests/*.json", "inline:")


def test_saved_messages(start):
    """Failed starts have moved a message from the queue into a checkpoint."""
    received = []

    def answer(_, body):
        received.append(json.loads(body)["n"])
        return 401 if LEAVES else 200, {}, b"{}"

    queue = with_fixed_name(Nats, start("nats"), "workqueue")
    job = pipeline("job").define(queue.source(), {"http": {"url": f"http://127.0.0.1:{serve(answer, port=API_PORT)}", "format": "object"}})
    queue.publish(NEW)
    if LEAVES:
        config = {"durable_name": "c", "ack_policy": "explicit", "max_deliver": 6, "ack_wait": 2 * 10**9}
        queue.api("CONSUMER.CREATE", {"stream_name": queue.name, "config": config}, ".c")
        for _ in range(8):
            job.fails("401")
        assert has_saved(job, "holdsMessages") and queue.count() < len(NEW)
        # The server stores the state of its consumers with a delay, or when it stops.
        queue.server.process.terminate()
        queue.server.process.wait(120)
        return
    job.run()
    assert sorted(received) == ALL


def test_clickhouse(start):
    ch = with_fixed_name(ClickHouse, start("clickhouse"))
    for kind in "incremental", "rebuild":
        pipeline(kind, NEW).define(sink=ch.at(table=kind), laterRuns=kind).run()
        assert ch.numbers(kind) == ALL, kind


def test_iceberg_folder():
    from pyiceberg.table import StaticTable

    for kind in "incremental", "rebuild":
        job = pipeline(kind, NEW).define(sink={"iceberg": {"catalog": {"path": "lake"}, "table": "shop.t"}}, laterRuns=kind)
        job.run()
        table = StaticTable.from_metadata(str(job.folder / "lake/shop/t"), {"s3.region": "us-east-1"})
        assert sorted(table.scan().to_arrow()["n"].to_pylist()) == ALL, kind


@pytest.fixture
def database():
    with LEVEL.postgres() as connection:
        yield connection


def test_postgres(database):
    """A rebuilt table, and a result and a copy whose source table got a column with a default."""

    def rows(sql):
        return sorted(database.execute(sql).fetchall())

    pipeline("rebuild", NEW).define(sink=database.at(table="rebuilt"), laterRuns="rebuild").run()
    assert rows("TABLE rebuilt") == [(n,) for n in ALL]

    sql = "SELECT n % 3 AS k, sum(n) AS total FROM shop.t GROUP BY 1"
    result = pipeline("result").define(database.at(slot="result"), database.at(table="result", mode="changes", key=["k"]), steps=[{"sql": sql}])
    copy = pipeline("copy").define(database.at(slot="copy", tables=["shop.*"]), database.at(table="public.{_table}", mode="changes"))
    copy.name = "copy"
    changes = ["INSERT INTO shop.t SELECT generate_series(10, 19); DELETE FROM shop.t WHERE n = 4"]
    if LEAVES:
        changes = [
            "CREATE SCHEMA shop; CREATE TABLE shop.t (n int PRIMARY KEY); INSERT INTO shop.t SELECT generate_series(0, 8)",
            "ALTER TABLE shop.t ADD v int DEFAULT 7; INSERT INTO shop.t VALUES (9, 1); TRUNCATE result",
        ]
    for change in changes:
        database.execute(change)
        result.run()
        copy.run()
        assert rows("SELECT k, total FROM result") == rows(sql)
    assert rows("SELECT n, v FROM public.t") == rows("TABLE shop.t")
