"""Servers, proxies and runs for the scenarios in this folder. CONVEYORCTL names the program."""

import contextlib
import hashlib
import http.client
import json
import os
import random
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pyarrow.parquet

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests"))
from servers.common import reserved_port  # noqa: E402

SERVICES = str(ROOT / "tests/services")
PROGRAM = os.environ.get("CONVEYORCTL", "conveyorctl")
SIZES = {"ROWS": 3000, "KILLS": 2, "RESTARTS": 1, "SEED": 1}
ROWS, KILLS, RESTARTS, SEED = (int(os.environ.get(f"SYSTEMS_{name}", usual)) for name, usual in SIZES.items())
PASSWORD = {"secret": {"env": "PGPASSWORD"}}
os.environ |= {"PGPASSWORD": "conveyor", "CLICKHOUSE_PASSWORD": "conveyor", "AWS_ACCESS_KEY_ID": "testing", "AWS_SECRET_ACCESS_KEY": "testing"}
Json = dict[str, Any]


def until(holds: Callable[[], Any], seconds: float = 120) -> None:
    end = time.monotonic() + seconds
    while not holds():
        assert time.monotonic() < end, "it did not happen in time"
        time.sleep(0.1)


class Server:
    """One of `tests/services`. It owns the ports after its own, too."""

    def __init__(self, name: str, *settings: str, port: int = 0, data: Path | None = None) -> None:
        self.name, self.port, self.folder = name, port or reserved_port(), tempfile.TemporaryDirectory()
        self.data = data or Path(self.folder.name)
        self.settings = [setting.replace("NEXT_PORT", str(self.port + 1)) for setting in settings]
        self.start()

    def start(self) -> None:
        with tempfile.TemporaryFile() as log:
            self.process = subprocess.Popen([SERVICES, "run", self.name, self.data, str(self.port), *self.settings], stdout=log, stderr=log)
            assert subprocess.call([SERVICES, "ready", self.name, str(self.port)]) == 0, os.pread(log.fileno(), 8000, 0)

    def kill(self) -> None:
        self.process.send_signal(3 if self.name == "postgres" else 9)
        self.process.wait()

    def restart(self) -> None:
        self.kill()
        self.start()

    def close(self) -> None:
        self.kill()
        self.folder.cleanup()


class Proxy:
    """Forwards TCP. `delay` slows it down, and None stops it without closing anything."""

    def __init__(self, target: int) -> None:
        self.target, self.listener = target, socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        self.delay: float | None = 0
        self.open: list[socket.socket] = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            with contextlib.suppress(OSError):
                pair = [self.listener.accept()[0], socket.create_connection(("127.0.0.1", self.target))]
                self.open += pair
                for ends in pair, pair[::-1]:
                    threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                until(lambda: self.delay is not None, 3600)
                time.sleep(self.delay or 0)
                sink.sendall(data)
        with contextlib.suppress(OSError), source:
            sink.shutdown(socket.SHUT_RDWR)

    def cut(self) -> None:
        while self.open:
            with contextlib.suppress(OSError):
                self.open.pop().shutdown(socket.SHUT_RDWR)


Answer = tuple[int, dict[str, str], bytes] | None


def serve(answer: Callable[[BaseHTTPRequestHandler, bytes], Answer], certs: Path | None = None, port: int = 0) -> int:
    """Starts an HTTP server and returns its port. Without an answer, it closes the connection."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            if found := answer(self, self.rfile.read(int(self.headers.get("content-length", 0)))):
                self.send_response_only(found[0])
                for header in {"Content-Length": str(len(found[2])), **found[1]}.items():
                    self.send_header(*header)
                with contextlib.suppress(OSError):
                    self.end_headers()
                    self.wfile.write(found[2])

        do_DELETE = do_GET = do_HEAD = do_PUT = do_POST

    ThreadingHTTPServer.request_queue_size = 256
    server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
    if certs:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certs / "router-1.crt", certs / "router-1.key")
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def forward(port: int, request: BaseHTTPRequestHandler, body: bytes) -> Answer:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        connection.request(request.command, request.path, body, dict(request.headers))
        response = connection.getresponse()
        headers = {name: value for name, value in response.getheaders() if name.lower() not in ("transfer-encoding", "connection")}
        return response.status, headers, response.read()


class Pipeline:
    """A manifest in a folder of its own. By default it reads `in` and writes `out`, as NDJSON."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.spec, self.started = folder, Json(), list[subprocess.Popen[bytes]]()
        self.name, self.lookups = "case", dict[str, Json]()
        (folder / "in").mkdir(parents=True, exist_ok=True)

    def define(self, source: Json | None = None, sink: Json | None = None, **spec: Any) -> Pipeline:
        source = {"name": "in", **(source or {"file": {"path": "in/*.ndjson"}})}
        sink = {"name": "out", **(sink or {"file": {"path": "out/", "format": "ndjson"}})}
        self.spec = {"mode": "job", "source": source, "sink": sink, "dlq": {"path": "dlq", "maxRatio": 1}, **spec}
        return self

    def add(self, rows: Any) -> None:
        (self.folder / f"in/{time.time_ns()}.ndjson").write_text("".join(json.dumps(row) + "\n" for row in rows))

    def start(self, *words: str) -> subprocess.Popen[bytes]:
        if self.spec:
            objects = [("Pipeline", self.name, self.spec), *(("Lookup", *lookup) for lookup in self.lookups.items())]
            documents = [{"apiVersion": "etl.router/v1", "kind": kind, "metadata": {"name": name}, "spec": spec} for kind, name, spec in objects]
            (self.folder / "p.yaml").write_text("\n---\n".join(json.dumps(document, ensure_ascii=False) for document in documents))
        with (self.folder / "log").open("w") as log:
            self.started.append(subprocess.Popen([PROGRAM, *(words or ["run"]), "-f", "p.yaml"], cwd=self.folder, stdout=log, stderr=log))
        return self.started[-1]

    def cluster(self, lines: dict[str, str], certs: Path | None = None) -> int:
        """Starts a router and a sidecar, and returns the port of the API. Each token is a key of `lines`, eight times."""
        port, tokens = reserved_port(), self.folder / "tokens"
        tokens.write_text("".join(line.format(hashlib.sha256(token.encode() * 8).hexdigest()) + "\n" for token, line in lines.items()))
        roles: dict[str, Json] = {
            "router": {"RAFT_NODE_ID": 1, "RAFT_PEERS": f"1=127.0.0.1:{port + 1}", "DATA_DIR": "router", "GRPC_PORT": port + 1, "HTTP_PORT": port},
            "sidecar": {"SIDECAR_ID": "sidecar-1", "CLUSTER_ENDPOINT": f"127.0.0.1:{port + 1}", "GRPC_PORT": port + 2, "HTTP_PORT": port + 3},
        }
        for role, options in roles.items():
            options |= {"TLS_CA": certs / "ca.crt", "TLS_CERT": certs / f"{role}-1.crt", "TLS_KEY": certs / f"{role}-1.key"} if certs else {}
            options |= {"TOKENS_FILE": tokens, "CONVEYOR_STORE": self.folder / "store"}
            self.started.append(subprocess.Popen([PROGRAM, role], cwd=self.folder, env=os.environ | {name: str(value) for name, value in options.items()}))
        return port

    def log(self) -> str:
        return (self.folder / "log").read_text()

    def run(self, *words: str) -> str:
        assert self.start(*words).wait(120 + ROWS / 200) == 0, self.log()
        return self.log()

    def fails(self, expected: str, *words: str) -> None:
        assert self.start(*words).wait(120) != 0 and expected in self.log(), self.log()

    def until(self, holds: Callable[[], Any]) -> None:
        until(lambda: self.started[-1].poll() is not None or holds())
        assert self.started[-1].poll() is None, self.log()

    def stop(self) -> None:
        self.started[-1].terminate()
        assert self.started[-1].wait(120) == 0, self.log()

    def kill(self) -> None:
        for process in self.started:
            process.kill()
            process.wait()

    def rows(self) -> list[Json]:
        return [json.loads(line) for file in sorted(self.folder.glob("out/*.ndjson")) for line in file.read_text().splitlines()]

    def numbers(self) -> list[int]:
        return sorted(row["n"] for row in self.rows())

    def dead_letters(self) -> list[Json]:
        return [row for file in self.folder.glob("dlq/pipeline=*/**/*.parquet") for row in pyarrow.parquet.ParquetFile(file).read().to_pylist()]

    def mebibytes(self) -> float:
        return int(Path(f"/proc/{self.started[-1].pid}/status").read_text().split("RssAnon:")[1].split()[0]) / 1024

    def decision(self, verb: str) -> Json:
        """The setting that the last `clickhouse-in-doubt` offers."""
        return {f"{verb}Insert": self.log().split(f"`{verb}Insert: ")[-1].split("`")[0]}

    def advised_step(self, column: str) -> Json:
        """The `compute` step that the last command has printed."""
        return {"compute": {column: json.loads(self.log().split(f"`compute: {{{column}: ")[1].split("}`")[0])}}

    def disturb(self, rows: int, progress: Callable[[], Any], restart: Callable[[], None]) -> None:
        """Runs the job to its end under kills and restarts of the server, each after it has made progress."""
        dice, faults = random.Random(SEED), ["kill"] * KILLS + ["restart"] * RESTARTS
        dice.shuffle(faults)
        limit = {"rowsPerSecond": max(1, rows // (2 * len(faults) + 28)), "burst": max(1, rows // 400)}
        self.spec |= {"checkpoint": {"interval": "100ms"}, "steps": [{"rate_limit": limit, "parallelism": 1, "capacity": 4 * limit["burst"]}]}

        def advance() -> None:
            before = progress()
            self.until(lambda: progress() != before)

        self.start()
        for fault in faults:
            advance()
            time.sleep(dice.random() / 2)
            if fault == "restart":
                restart()
            # `run` does not start without its server. Only those tries have numbers, or end with nothing but the error.
            if fault == "kill" or "try_number" in self.log() or "-unavailable]" in self.log() and "will try again" not in self.log():
                self.kill()
                self.start()
        advance()
        self.kill()
        limit["rowsPerSecond"] = 10_000_000
        self.run()

    def stays_flat(self, proxy: Proxy, progress: Callable[[], Any]) -> None:
        """Runs an endless source while the server is slow, and then silent."""
        self.spec |= {"mode": "streaming", "checkpoint": {"interval": "1s"}, "source": {"name": "in", "generator": {}}}
        proxy.delay, seconds = 0.02, float(os.environ.get("SYSTEMS_OUTAGE", 3))
        self.start()
        self.until(progress)
        for proxy.delay in 0.2, None:
            time.sleep(seconds / 3)
            before = self.mebibytes()
            time.sleep(seconds)
            print(f"delay {proxy.delay}: {before:.0f} MiB, then {self.mebibytes():.0f}")
            assert self.mebibytes() < before + 24
        proxy.delay, seen = 0, progress()
        self.until(lambda: progress() != seen)


def numbered(start: int, end: int) -> list[Json]:
    return [{"n": n} for n in range(start, end)]
