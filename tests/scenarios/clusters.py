"""A cluster of processes on loopback, and a gateway to S3 that counts requests and injects errors."""

import contextlib
import json
import os
import subprocess
import time
import urllib.request
from collections import Counter
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

import pyarrow.fs
from rigs import PROGRAM, Answer, Json, forward, reserved_port, serve, until
from servers.common import release_port


class Gateway:
    """Forwards to an S3 server. While `error` is set, it answers with that status and code. Each write takes `delay` seconds more."""

    def __init__(self, port: int, bucket: str) -> None:
        self.target, self.requests = port, Counter[str]()
        self.error: tuple[int, str] | None = None
        self.delay = 0.0
        self.files = pyarrow.fs.S3FileSystem(endpoint_override=f"http://127.0.0.1:{port}", region="us-east-1", allow_bucket_creation=True)
        self.files.create_dir(bucket)
        url = f"http://127.0.0.1:{serve(self.answer)}"
        self.settings = {"AWS_ENDPOINT_URL": url, "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1", "CONVEYOR_STORE": f"s3://{bucket}/store"}

    def answer(self, request: BaseHTTPRequestHandler, body: bytes) -> Answer:
        self.requests["LIST" if "list-type" in request.path else request.command] += 1
        time.sleep(self.delay if request.command in ("PUT", "POST") else 0)
        if error := self.error:
            return error[0], {}, f"<Error><Code>{error[1]}</Code></Error>".encode()
        return forward(self.target, request, body)

    def published(self, folder: str) -> list[str]:
        found = self.files.get_file_info(pyarrow.fs.FileSelector(folder, recursive=True, allow_not_found=True))
        return [file.path for file in found if file.is_file and "/_conveyor/" not in file.path]

    def ids(self, folder: str) -> list[int]:
        return sorted(json.loads(line)["id"] for path in self.published(folder) for line in self.files.open_input_stream(path).read().splitlines())


class Cluster:
    """Its processes have names such as `router-1` and `sidecar-2`, and write their logs to `folder`."""

    def __init__(self, folder: Path, routers: int = 1, sidecars: int = 1, **settings: str) -> None:
        self.folder, self.ports = folder, [reserved_port() for _ in range(routers)]
        self.processes, self.options = dict[str, subprocess.Popen[bytes]](), dict[str, Json]()
        self.command = [PROGRAM]
        self.reserved = list(self.ports)
        endpoints = ",".join(f"http://127.0.0.1:{port}" for port in self.ports)
        self.settings = os.environ | {"CONVEYOR_ENDPOINT": endpoints, "CONVEYOR_STORE": str(folder / "store")} | settings
        peers = ",".join(f"{n}=127.0.0.1:{port + 1}" for n, port in enumerate(self.ports, 1))
        for n, port in enumerate(self.ports, 1):
            self.start(f"router-{n}", RAFT_NODE_ID=n, RAFT_PEERS=peers, DATA_DIR=f"router-{n}", HTTP_PORT=port, GRPC_PORT=port + 1)
        for n in range(1, sidecars + 1):
            self.add_sidecar(f"sidecar-{n}")

    def start(self, name: str, **options: Any) -> None:
        settings = self.settings | {key: str(value) for key, value in self.options.setdefault(name, options).items()}
        with (self.folder / f"{name}.log").open("a") as log:
            self.processes[name] = subprocess.Popen([*self.command, name.split("-")[0]], cwd=self.folder, env=settings, stdout=log, stderr=log)

    def add_sidecar(self, name: str, **options: Any) -> None:
        own, routers = reserved_port(), ",".join(f"127.0.0.1:{port + 1}" for port in self.ports)
        self.reserved.append(own)
        self.start(name, SIDECAR_ID=name, CLUSTER_ENDPOINT=routers, HTTP_PORT=own, GRPC_PORT=own + 1, **options)
        until(lambda: any(one["id"] == name and one["attached"] for one in self.get("sidecars").get("items", [])))

    def restart(self, name: str, signal: int = 9) -> None:
        self.processes[name].send_signal(signal)
        self.processes[name].wait(180)
        self.start(name)
        until(lambda: self.get("pipelines"))

    def get(self, path: str) -> Any:
        """A document of the REST API, which is empty while no router answers."""
        for port in self.ports:
            with contextlib.suppress(OSError):
                return json.load(urllib.request.urlopen(f"http://127.0.0.1:{port}/v1/{path}", timeout=20))
        return {}

    def pipeline(self, name: str = "case") -> Any:
        return self.get(f"pipelines/default/{name}")

    def await_checkpoints(self, count: int = 2, name: str = "case") -> None:
        epochs = set[int]()

        def has_enough() -> bool:
            epochs.add(self.pipeline(name).get("epoch") or 0)
            return len(epochs - {0}) > count

        until(has_enough)

    def spawn(self, *words: str) -> subprocess.Popen[str]:
        return subprocess.Popen([PROGRAM, *words], cwd=self.folder, env=self.settings, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def ctl(self, *words: str, fails: bool = False) -> str:
        output = (process := self.spawn(*words)).communicate(timeout=300)[0]
        assert bool(process.returncode) == fails, output
        return output

    def apply(self, spec: Json, *flags: str, name: str = "case", fails: bool = False) -> str:
        document = {"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": name}, "spec": spec}
        (self.folder / f"{name}.yaml").write_text(json.dumps(document))
        return self.ctl("apply", f"{name}.yaml", "--wait", "2m", *flags, fails=fails)

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()
        while self.reserved:
            release_port(self.reserved.pop())


def ticks(path: str = "out/", rate: int = 50, **sink: Any) -> Json:
    """A stream with state, which writes the ids 0, 1, 2 and so on."""
    return {"checkpoint": {"interval": "200ms"}, "source": {"name": "in", "generator": {"rowsPerSecond": rate}},
            "steps": [{"select": ["id"]}, {"dedupe": {"key": ["id"]}}], "sink": {"name": "out", "file": {"path": path, "format": "ndjson", **sink}}}


def is_complete(ids: list[int]) -> bool:
    return bool(ids) and sorted(ids) == list(range(len(ids)))
