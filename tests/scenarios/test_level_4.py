"""Continues what 0.3.0 has stored, in its data directory and in servers. `archives.py` says how the data is made."""

import shutil

import pytest
from archives import ALL, END, LEAVES, NEW, REPLACE, Advised, Archives, refusal, with_fixed_name
from brokers import Nats, RabbitMq, Sqs
from conftest import ClickHouse

LEVEL = Archives(4, port=27440, kind=Advised)
pipeline = LEVEL.pipeline


@pytest.fixture(autouse=True)
def start(request):
    with LEVEL.opened(request.node.name):
        yield LEVEL.server


def test_jobs():
    for name, sql, expected in [
        ("sorted", "SELECT n FROM input ORDER BY n DESC", ALL),
        ("over", "SELECT sum(n) OVER (ORDER BY n) AS n FROM input", [n * (n + 1) // 2 for n in ALL]),
        ("median", "SELECT median(n) AS n FROM input", [(END - 1) / 2]),
        ("joined", "SELECT a.n FROM input a JOIN input b ON a.n + 5 = b.n", ALL[:-5]),
        ("unmatched", "SELECT n FROM input WHERE n + 5 NOT IN (SELECT n FROM input)", ALL[-5:]),
    ]:
        job = pipeline(name, NEW).define(sink=REPLACE, steps=[{"sql": sql}], laterRuns="combined")
        job.run()
        assert job.numbers() == expected, name


def test_script():
    job = pipeline("script", NEW)
    (job.folder / "p.yaml").write_text("name: daily\nscript: COPY (SELECT n, n % 15 AS k FROM 'in/*') TO 'out' (FORMAT csv, PARTITION_BY (k), OVERWRITE_OR_IGNORE)")
    job.run()
    shutil.rmtree(job.folder / "in")
    assert sorted(int(n) for file in job.folder.glob("out/k=*/*") for n in file.read_text().split()[1:]) == ALL[-15:]


def test_inbox():
    """The release leaves a replayed row that the aggregate has not taken yet."""
    steps = [{"validate": {"rules": {"lucky": "n <> 7"}}}, {"aggregate": {"compute": {"n": "sum(n)"}}}]
    job = pipeline("totals", NEW).define(sink=REPLACE, steps=steps)
    assert LEAVES or "`laterRuns: incremental`" in refusal(job, "defaults-changed")
    job.run()
    if LEAVES:
        job.run("dlq", "replay", "--correct", "n = 7000")
    assert job.numbers() == [sum(ALL) - 7 + (0 if LEAVES else 7000)]


def through(sink, source):
    """Writes the new rows, and reads them back."""
    pipeline("write", NEW).define(sink=sink).run()
    (job := pipeline("read").define(source)).run()
    assert job.numbers() == ALL


def changes(sink):
    """Deletes the key 5, or the keys 0 and 15."""
    rows = [row | {"_change": "insert"} for row in NEW] + [{"n": n, "_change": "delete"} for n in ([5] if LEAVES else [0, 15])]
    pipeline("changes", rows).define(sink=sink, steps=[{"table": {"key": ["n"]}}]).run()
    return [n for n in ALL if n not in ([5] if LEAVES else [0, 5, 15])]


def test_clickhouse(start):
    ch = with_fixed_name(ClickHouse, start("clickhouse"))
    through(ch.at(), ch.at(incremental="n", lag="1ms"))
    assert changes(ch.at(table="keyed", mode="changes", key=["n"])) == ch.numbers("keyed FINAL") and ch.numbers() == ALL


def test_iceberg(start):
    from lake import Lake

    lake = with_fixed_name(Lake, start("iceberg").port)
    through(lake.at(), lake.at())
    assert changes(lake.at("keyed", mode="changes", key=["n"])) == sorted(row["n"] for row in lake.rows("keyed")) and lake.numbers() == ALL


def test_nats(start):
    queue = with_fixed_name(Nats, start("nats"))
    through(queue.sink(), queue.source())


def test_rabbitmq(start):
    queue = with_fixed_name(RabbitMq, start("rabbitmq", is_stored=False))
    through(queue.sink(), queue.source())


def test_sqs(start):
    queue = with_fixed_name(Sqs, start("moto", is_stored=False))
    through(queue.sink(), queue.source())
