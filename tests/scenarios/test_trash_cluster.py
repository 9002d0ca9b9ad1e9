"""A cluster shows removals and the trash, and publishes committed rows before a rollback, or a forced reset or deletion."""

import json
import urllib.request
import uuid

import pytest
from clusters import Gateway, is_complete, ticks
from rigs import reserved_port, until
from test_trash import numbers, only_input, post, trashed, webhooks


def test_the_trash_of_a_pipeline(job, start_cluster):
    cluster = start_cluster()
    for name, n in ("first", 1), ("second", 2):
        only_input(job, [{"n": n}])
        cluster.apply(job.define(sink={"file": {"path": "out/", "format": "ndjson", "existing": "replace"}}).spec, name=name)

    def entries(*selection):
        return json.loads(cluster.ctl("trash", "list", "-o", "json", *selection))

    described = cluster.ctl("describe", "second")
    assert "the rebuild replaces all rows" in described and "1 file, " in described, described
    [entry] = entries()
    assert (entries("--pipeline", "first"), entries("--pipeline", "second")) == ([], [entry])
    cluster.ctl("trash", "restore", entry["id"], "--to", "back")
    assert numbers(job.folder / "back") == [1]
    assert "unknown-trash-entry" in cluster.ctl("trash", "purge", entry["id"], "--pipeline", "first", fails=True)
    cluster.ctl("trash", "purge", entry["id"])
    assert (entries("--path", "out"), job.numbers()) == ([], [2])


def test_a_forced_reset_publishes_acknowledged_webhooks(job, start_cluster):
    cluster, port = start_cluster(), reserved_port()
    source = {"http": {"listen": f"127.0.0.1:{port}"}, "schema": {"n": "int64"}}
    sink = {"file": {"path": "out/", "format": "ndjson", "rollTime": "1h"}}
    spec = job.define(source, sink, mode="streaming", checkpoint={"interval": "200ms"}).spec
    cluster.apply(spec)
    for n in 0, 1:
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{port}/", json.dumps({"n": n}).encode(), {"content-type": "application/json"}))
    assert job.rows() == []
    cluster.apply(spec, "--reset", "--accept-state-loss")
    assert job.numbers() == [0, 1]


ROLLBACK = "rollback", "case", "--savepoint", "before-v2", "--accept-state-loss"


def deploy_a_bad_rule(cluster, token=None):
    """Returns the port. The rows 0 and 1 are in an open file at the savepoint. Of the later rows, 3 and 5 fail."""
    port = reserved_port()
    cluster.apply(webhooks(port))
    post(port, 0, 1)
    cluster.apply(webhooks(port, "n % 2 = 0", token))
    post(port, 2, 3, 4, 5)
    return port


@pytest.mark.parametrize("store", ["folder", "bucket"])
def test_a_rollback_keeps_acknowledged_rows(store, job, server, start_cluster, monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    cluster = start_cluster(**Gateway(server("moto").port, "rollback").settings if store == "bucket" else {})
    port = deploy_a_bad_rule(cluster)
    assert "dead letters: the 2 since the savepoint are moved to the trash" in cluster.ctl(*ROLLBACK)
    post(port, 6)
    cluster.ctl("pause", "case", "--wait", "2m")
    assert job.numbers() == [0, 1, 6]
    rows, letters = trashed(job.folder, cluster.ctl)
    assert ({*rows} - {0, 1}, letters) == ({2, 4}, [3, 5])

    # The second one finds a checkpoint that the first has left unpublished.
    for _ in range(2):
        cluster.ctl(*ROLLBACK)
        assert cluster.pipeline()["phase"] == "paused"
    cluster.ctl("resume", "case")
    post(port, 7)
    cluster.ctl("pause", "case", "--wait", "2m")
    assert job.numbers() == [0, 1, 7]
    rows, letters = trashed(job.folder, cluster.ctl)
    assert ({*rows} - {0, 1}, letters) == ({2, 4, 6}, [3, 5])


def test_a_rollback_waits_for_an_edit_that_lets_a_failed_pipeline_publish(job, start_cluster):
    cluster = start_cluster()
    token = job.folder / "token"
    port = deploy_a_bad_rule(cluster, token)
    token.unlink()
    cluster.restart("sidecar-1")
    until(lambda: cluster.pipeline()["phase"] == "failed", 30)
    assert "not published yet: the open files of the sink out" in cluster.ctl(*ROLLBACK, fails=True)
    assert (cluster.pipeline()["phase"], cluster.pipeline()["version"]) == ("failed", 2)
    cluster.apply(webhooks(port, "n % 2 = 0"))
    cluster.ctl(*ROLLBACK)
    post(port, 6)
    cluster.ctl("pause", "case", "--wait", "2m")
    assert job.numbers() == [0, 1, 6]
    rows, letters = trashed(job.folder, cluster.ctl)
    assert ({*rows} - {0, 1}, letters) == ({2, 4}, [3, 5])


@pytest.fixture
def open_files(server, start_cluster, monkeypatch):
    """A cluster whose pipeline has rows in an open file, the gateway to its bucket, and its folder there."""
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    gateway = Gateway(server("moto").port, "open")
    cluster = start_cluster()
    connection = {"endpoint": gateway.settings["AWS_ENDPOINT_URL"], "region": "us-east-1", "allowHttp": True}
    folder = f"open/{uuid.uuid4()}"
    cluster.apply(ticks(f"s3://{folder}/", rollTime="1h", **connection))
    cluster.await_checkpoints(3)
    return cluster, gateway, folder


def test_a_forced_deletion_does_not_discard_open_files_for_a_slow_target(open_files):
    cluster, gateway, folder = open_files
    gateway.delay = 12
    assert "still publishing" in cluster.ctl("delete", "case", "--force", fails=True)
    gateway.delay = 0
    cluster.ctl("delete", "case", "--force")
    assert is_complete(gateway.ids(folder))


def test_a_forced_deletion_does_not_wait_for_a_target_that_fails(open_files):
    cluster, gateway, _ = open_files
    gateway.error = 503, "SlowDown"
    cluster.ctl("delete", "case", "--force")
    until(lambda: cluster.get("pipelines")["items"] == [])
