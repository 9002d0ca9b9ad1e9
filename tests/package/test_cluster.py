"""The client against three routers and two sidecars, with TLS and tokens."""

import os
import signal
import subprocess
from pathlib import Path

import conveyorctl as conveyor
import pyarrow as pa
import pytest
from conveyorctl import _flight
from support import ROOT, written


@pytest.fixture
def cluster(tmp_path):
    environment = {**os.environ, "CONVEYORCTL": conveyor.binary(), "CONVEYOR_LOCAL": str(tmp_path / "cluster"), "CONVEYOR_PORT": "6100"}
    script = ROOT / "deploy/local/cluster"
    try:
        subprocess.run(["bash", "-ec", '"$0" up --sidecars 2; eval "$("$0" env)"; "$CONVEYORCTL" context set prod', script], env=environment, check=True)
        yield conveyor.connect("prod")
    finally:
        subprocess.run([script, "down"], env=environment, check=True)


def test_a_cluster(cluster, tmp_path, monkeypatch):
    Path("in.csv").write_text("id\n1\nx\n")
    job = conveyor.Pipeline("job", mode="job", dlq={"maxRatio": 1}).source("in", file={"path": tmp_path / "in.csv"})
    cluster.apply(job.cast(id="int64").sink("out", file={"path": tmp_path / "job"})).wait("3m")
    assert written(folder="job") == [1] and len(cluster.pipeline("job").dead_letters()) == 1
    letters = cluster.pipeline("job").dead_letters(fields=True).to_pandas()
    assert cluster.pipeline("job").replay(edited=letters.assign(id="2")).written == 1 and written(folder="job") == [1, 2]
    for wrong, cause in ((job.filter("di > 0"), "di"), (job.python(lambda batch: batch), "only in this process")):
        with pytest.raises(conveyor.InvalidError, match=cause):
            cluster.apply(wrong.sink("out", blackhole={}))
    cluster.pipeline("job").delete()

    cluster.apply(conveyor.Pipeline("shop").source("in", flight={}, schema={"id": "int64"}).sink("out", file={"path": tmp_path / "out"})).wait("3m")
    assert [one["name"] for one in cluster.pipelines()] == ["shop"]
    shop = cluster.pipeline("shop")
    tap = shop.tap("in->out", limit=1)
    assert shop.feed("in", pa.table({"id": [0]})) == 1 and written() == [0] and len(tap.read_all()) == 1

    # The sidecar dies after a commit whose acknowledgement the client does not get.
    send = _flight._Feed._send
    pids = dict(line.split()[:2] for line in Path("cluster/pids").read_text().splitlines())

    class LostAnswer:
        def __init__(self, reader):
            self.reader = reader

        def read(self):
            self.reader.read()
            os.kill(int(pids[shop.status()["sidecars"][0]]), signal.SIGKILL)
            monkeypatch.setattr(_flight._Feed, "_send", send)

    monkeypatch.setattr(_flight._Feed, "_send", lambda feed, writer, reader: send(feed, writer, LostAnswer(reader)))
    for ids in (range(1, 50), range(50, 60)):
        assert shop.feed("in", pa.Table.from_batches(pa.table({"id": ids}).to_batches(1)), producer="till") == len(ids)
    assert written() == list(range(60))
    shop.pause()
    with pytest.raises(conveyor.InvalidError, match="resume"):
        shop.feed("in", pa.table({"id": [0]}))
    assert shop.resume().wait("3m")["phase"] == "running"


def test_a_finished_job_is_applied_again(cluster, tmp_path, caplog):
    def job(name):
        return conveyor.Pipeline(name, mode="job").source("in", file={"path": tmp_path / "*.csv"}).sink("out", file={"path": tmp_path / name})

    Path("file.yaml").write_text(job("file").to_yaml())
    for number in (1, 2):
        Path(f"{number}.csv").write_text(f"id\n{number}\n")
        cluster.apply("file.yaml").wait("3m")
        cluster.apply(job("built")).wait("3m")
    assert written(folder="built") == [1, 2]
    assert written(folder="file") == [1] and "rerun=True" in caplog.text
    cluster.apply("file.yaml", rerun=True).wait("3m")
    assert written(folder="file") == [1, 2]
