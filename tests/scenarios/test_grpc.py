"""The gRPC control API, through grpcurl."""

import json
import subprocess

import pytest
from rigs import ROOT, SERVICES, until

HEAD = "apiVersion: etl.router/v1\nmetadata: {name: numbers}\n"
SINK = HEAD + "kind: Sink\nspec: {blackhole: {}}\n"
PIPELINE = HEAD + "kind: Pipeline\nspec: {mode: streaming, source: {name: in, generator: {rowsPerSecond: 10}}, sink: numbers}\n"
TOKENS = {"operator": "operator a {}", "viewer": "viewer b {}", "tenant": "operator c {} namespaces=other"}


class Client:
    def __init__(self, port, *options):
        self.command = [subprocess.check_output([SERVICES, "programs", "grpcurl"], text=True).strip() + "/bin/grpcurl", *options]
        self.address = f"localhost:{port}"

    def words(self, method, token="operator", **request):
        login = ["-H", f"authorization: Bearer {token * 8}"] if token else []
        return [*self.command, *login, "-d", json.dumps(request), self.address, f"conveyor.api.v1.Control/{method}"]

    def __call__(self, method, **request):
        """The response, or the text of the error."""
        done = subprocess.run(self.words(method, **request), capture_output=True, text=True)
        return done.stderr if done.returncode else json.loads(done.stdout)


@pytest.fixture(params=["tls", "plain"])
def api(request, certs, job):
    port = job.cluster(TOKENS, certs if request.param == "tls" else None)
    # One client uses reflection, the other the published file.
    published = ["-plaintext", "-import-path", ROOT / "proto/proto", "-proto", "conveyor/api/v1/control.proto"]
    client = Client(port, *["-cacert", certs / "ca.crt"] if request.param == "tls" else published)
    until(lambda: client("ListPipelines") == {}, 60)
    return client


def test_a_pipeline_is_applied_watched_and_deleted(api, job):
    for kind in "Pipelines", "Objects":
        job.started.append(subprocess.Popen(api.words(f"Watch{kind}", token="viewer"), stdout=(job.folder / kind).open("w")))
    sees = lambda text, kind="Pipelines": until(lambda: text in (job.folder / kind).read_text())
    assert api("PlanObjects", manifest=SINK)["objects"] and api("ListObjects") == {}
    api("ApplyObjects", manifest=SINK)
    sees("blackhole", "Objects")
    for token, code in (None, "Unauthenticated"), ("wrong", "Unauthenticated"), ("viewer", "PermissionDenied"), ("tenant", "PermissionDenied"):
        assert code in api("Apply", manifest=PIPELINE, token=token)
    assert "line 4" in api("Apply", manifest=PIPELINE.replace("rowsPer", "rowPer"))
    (planned,) = api("Plan", manifest=PIPELINE)["pipelines"]
    assert "NotFound" in api("GetPipeline", name="numbers")
    applied = api("Apply", manifest=PIPELINE, pipeline={"name": "numbers", "expected_version": 0}, plan_sha256=planned["planSha256"])
    assert applied["pipelines"][0]["version"] == "1"
    sees('"running"')
    assert len(api("ListPipelines", page_size=1)["items"]) == 1 and api("ListPipelines", token="tenant") == {}
    assert api("GetObject", kind="Sink", name="numbers")["usedBy"] == ["default/numbers"]
    assert "InvalidArgument" in api("GetPipeline", name="numbers/status")
    assert "Aborted" in api("PausePipeline", name="numbers", expected_version=7)
    for method, phase in ("Pause", "paused"), ("Resume", "running"), ("Drain", "paused"):
        assert api(f"{method}Pipeline", name="numbers")["name"] == "numbers"
        until(lambda: api("GetPipeline", name="numbers")["phase"] == phase)
    renamed = PIPELINE.replace("name: in", "name: other")
    assert api("Plan", manifest=renamed)["pipelines"][0]["changes"]["stateLoss"]
    assert "FailedPrecondition" in api("DeleteObject", kind="Sink", name="numbers")
    assert api("DeletePipeline", name="numbers") == api("DeleteObject", kind="Sink", name="numbers") == {}
    sees('"deleted"')
    sees('"deleted"', "Objects")
