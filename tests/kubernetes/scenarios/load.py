"""A pipeline under a light, continuous load, whose outputs are checked row by row."""

import contextlib
import json
import random
import threading
from collections import Counter
from collections.abc import Iterable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from testbed.layout import NODE_IP, Json, background

from .cluster import Cluster
from .kubectl import exits, resource, until

PIPELINE = "etlpipeline"
FILE_ROWS, FILE_SECONDS = 20, 0.5


def write_rows(file: Path, rows: Iterable[Json]) -> None:
    file.parent.mkdir(exist_ok=True)
    file.with_suffix(".tmp").write_text("".join(json.dumps(row) + "\n" for row in rows))
    file.with_suffix(".tmp").rename(file)


def read_rows(folder: Path) -> list[Json]:
    """A rollback can move a file away after it was listed. Then the folder is listed again."""
    while True:
        with contextlib.suppress(FileNotFoundError):
            return [json.loads(line) for file in folder.glob("*.ndjson") for line in file.read_text().splitlines()]


def assert_same(what: str, actual: Iterable[object], expected: Iterable[object]) -> None:
    got, wanted = Counter(actual), Counter(expected)
    lost, extra = wanted - got, got - wanted
    assert wanted and got == wanted, f"{what}: {lost.total()} lost {list(lost)[:5]}, {extra.total()} extra {list(extra)[:5]}"


class Receiver:
    """The server of an HTTP sink. It drops no duplicates."""

    def __init__(self) -> None:
        rows: list[Json] = []
        tokens: list[str] = []

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                tokens.append(self.headers.get("Authorization", "").removeprefix("Bearer "))
                rows.extend(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                self.send_response_only(204)
                self.end_headers()

        server = ThreadingHTTPServer((NODE_IP, 0), Handler)
        background(server.serve_forever, 60)
        self.rows, self.tokens, self.url = rows, tokens, f"http://{NODE_IP}:{server.server_port}/"


class Load:
    """Every second row repeats an earlier key, so the sink `unique` shows lost state.

    The sinks `all` (exactly once) and `posted` (at least once) come before the `dedupe`, which would hide rows that are read twice.
    """

    def __init__(self, cluster: Cluster, name: str, spec: Json) -> None:
        self.cluster, self.space, self.name = cluster, cluster.space, name
        self.sent: list[Json] = []
        self.receiver, self.stopped = Receiver(), threading.Event()
        self.feeder = threading.Thread(target=self.feed, daemon=True)
        source = {"path": f"/files/{name}-in/*.ndjson", "pollInterval": "250ms"}
        common = {
            "checkpoint": {"interval": "1s"},
            "source": {"name": "numbers", "file": source, "schema": [{"seq": "int64"}, {"item": "int64"}]},
            "steps": self.steps("'first'"),
            "sinks": [
                {"name": "all", "from": "tagged", "file": {"path": f"/files/{name}-all"}},
                {"name": "posted", "from": "tagged", "http": {"url": self.receiver.url}},
                {"name": "unique", "from": "distinct", "file": {"path": f"/files/{name}-unique"}},
            ],
        }
        self.manifest = resource("EtlPipeline", name, common | (spec or {"parallelism": 2}))

    @staticmethod
    def steps(tag: str, key: str = "item") -> list[Json]:
        return [{"name": "tagged", "compute": {"tag": tag}}, {"name": "distinct", "dedupe": {"key": [key]}}]

    def feed(self) -> None:
        draw = random.Random(1)
        while not self.stopped.is_set():
            first = len(self.sent)
            rows = [{"seq": seq, "item": draw.randrange(0, seq, 2) if seq % 2 else seq} for seq in range(first, first + FILE_ROWS)]
            self.sent += rows
            write_rows(self.cluster.files / f"{self.name}-in/{first:08}.ndjson", rows)
            self.stopped.wait(FILE_SECONDS)

    def output(self, sink: str) -> list[Json]:
        return read_rows(self.cluster.files / f"{self.name}-{sink}")

    def status(self) -> Json:
        return self.space.status(PIPELINE, self.name)

    def flows(self, tag: str = "first") -> None:
        """Waits until a row that is sent from now on is committed."""
        after = len(self.sent)
        until(f"new rows with {tag}", lambda: any(row["seq"] >= after and row["tag"] == tag for row in self.output("all")), self.status)

    def spreads(self, subtasks: int) -> None:
        """Waits until it runs with this parallelism, on all sidecars."""
        tasks = lambda: self.cluster.pipeline(self.name)["tasks"]
        until(f"{subtasks} subtasks", lambda: {task["subtask"] for task in tasks()} == set(range(subtasks)), tasks)
        until("tasks on each sidecar", lambda: self.cluster.hosts(self.name) == set(self.cluster.pods("sidecar")), tasks)
        self.flows()

    def check(self, graceful: bool) -> None:
        pairs = lambda rows: [(row["seq"], row["item"]) for row in rows]
        missing = lambda: set(pairs(self.sent)) - set(pairs(self.output("all")))
        until("all rows", lambda: not missing(), lambda: (sorted(missing())[:20], self.status()))
        self.space.delete(PIPELINE, self.name)
        assert_same("all", pairs(self.output("all")), pairs(self.sent))
        assert_same("unique", (row["item"] for row in self.output("unique")), {row["item"] for row in self.sent})
        posted = pairs(self.receiver.rows)
        assert_same("posted", posted if graceful else set(posted), pairs(self.sent))


@contextlib.contextmanager
def under_load(cluster: Cluster, name: str, graceful: bool = True, **spec: object) -> Iterator[Load]:
    """If `graceful`, containers must end with 0, and even the at-least-once sink must get no row twice."""
    load, earlier = Load(cluster, name, spec), len(exits(cluster.space.name))
    load.feeder.start()
    cluster.space.apply(load.manifest)
    load.flows()
    yield load
    load.flows()
    load.stopped.set()
    load.feeder.join()
    load.check(graceful)
    failed = [end for end in exits(cluster.space.name)[earlier:] if end[2]]
    assert not (graceful and failed), failed
