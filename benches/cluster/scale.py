"""What limits the size of a cluster. Each part prints one table row for each program that is given:

    python3 benches/cluster/scale.py pipelines [PROGRAM...]   an apply next to 10 and to 1,000 pipelines, and the leader's CPU
    python3 benches/cluster/scale.py starved [PROGRAM...]     commits and elections of routers that run 0.1 s of every 0.7 s
    python3 benches/cluster/scale.py rescale [PROGRAM...]     the state that sidecars read when the parallelism changes
    python3 benches/cluster/scale.py checkpoints [PROGRAM...] the bytes and CPU of a checkpoint that changes little, at two sizes of state
    python3 benches/cluster/scale.py credits [PROGRAM...]     the credits and the memory of two sidecars with a keyed edge of 64 subtasks
    python3 benches/cluster/scale.py job [PROGRAM...]         the wall time of a short job on one sidecar, against `run`
    python3 benches/cluster/scale.py threads [PROGRAM...]     the most threads of a job that writes 3,000 and 12,000 partitions

Without a program, it measures the release build. All sidecars are real processes.
"""

import argparse
import contextlib
import json
import os
import pathlib
import random
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "compare"))
from harness import build, free_port, fresh, machine, measure, table  # noqa: E402
from local import Routers, cpu_of, memory_of, wait  # noqa: E402

Json = dict[str, Any]


def manifest(name: str, **spec: Any) -> str:
    return json.dumps({"apiVersion": "etl.router/v1", "kind": "Pipeline", "metadata": {"name": name}, "spec": {"edition": 2, **spec}})


class Cluster:
    """Three routers and some sidecars, without TLS."""

    def __init__(self, routers: Routers, sidecars: list[subprocess.Popen[bytes]], folder: pathlib.Path) -> None:
        self.routers, self.sidecars, self.folder = routers, sidecars, folder
        self.leader = wait("a leader", lambda: (routers.request("/v1/cluster") or {}).get("leader"))
        wait("all sidecars", lambda: sum(one["attached"] for one in self.listed("sidecars")) == len(sidecars))

    def get(self, path: str) -> Json:
        return self.routers.request(f"/v1/{path}", router=self.leader) or {}

    def listed(self, kind: str) -> list[Json]:
        page = self.get(f"{kind}?page_size=1000")
        return list(page.get("items", []))

    def apply(self, name: str, **spec: Any) -> float:
        """Returns the seconds that it takes."""
        began = time.monotonic()
        self.routers.request(f"/v1/pipelines/default/{name}", {"manifest": manifest(name, **spec)}, self.leader)
        return time.monotonic() - began

    def manifest(self, name: str) -> pathlib.Path:
        """That of the newest checkpoint."""
        return max(self.folder.glob(f"store/**/{name}/manifests/*.json"))

    def totals(self, name: str) -> Json:
        return dict(json.loads(self.manifest(name).read_text())["totals"])

    def await_rows(self, name: str, rows: int) -> None:
        def written() -> int:
            return sum(node["counters"]["rowsIn"] for node in self.get(f"pipelines/default/{name}/status").get("nodes", []) if node["name"] == "out")

        wait("all rows", lambda: written() >= rows, patience=600, every=0.5)


@contextlib.contextmanager
def cluster(program: pathlib.Path, sidecars: int) -> Iterator[Cluster]:
    folder = fresh("scale")
    with Routers(program, folder) as routers, contextlib.ExitStack() as stack:
        started = []
        for number in range(sidecars):
            settings = {"SIDECAR_ID": f"s{number}", "CLUSTER_ENDPOINT": ",".join(routers.grpc), "CONVEYOR_STORE": str(folder / "store")}
            settings |= {"GRPC_PORT": str(free_port()), "HTTP_PORT": str(free_port())}
            log = stack.enter_context((folder / f"s{number}.log").open("w"))
            started.append(stack.enter_context(subprocess.Popen([program, "sidecar"], env=os.environ | settings, cwd=folder, stdout=log, stderr=log)))
            stack.callback(started[-1].kill)
        yield Cluster(routers, started, folder)


def pipelines(program: pathlib.Path, arguments: argparse.Namespace) -> list[str]:
    """Each pipeline has one row a second and a checkpoint every 10 s. The measured ones write to folders, so they are compared with all others."""
    source = {"name": "in", "generator": {"rowsPerSecond": 1}}
    with cluster(program, 2) as running:
        count, medians = 0, []
        for size in 10, arguments.pipelines:
            for number in range(count, size):
                running.apply(f"p{number}", source=source, sink={"name": "out", "blackhole": {}})
            wait("a commit of each", lambda: all(one.get("epoch") for one in running.listed("pipelines")), patience=600, every=1)
            sinks = [{"name": "out", "file": {"path": str(running.folder / f"out-{size}-{number}")}} for number in range(9)]
            medians.append(statistics.median(running.apply(f"m{size}-{at}", source=source, sink=sink) for at, sink in enumerate(sinks)))
            count = size
        leader = running.routers.processes[running.leader].pid
        before = cpu_of(leader)
        time.sleep(arguments.seconds)
        share = (cpu_of(leader) - before) / arguments.seconds
    return [*(f"{median * 1000:.0f} ms" for median in medians), f"{share:.0%}"]


def starved(program: pathlib.Path, arguments: argparse.Namespace) -> list[str]:
    """One pipeline with a checkpoint every 250 ms. Each router is suspended for 0.6 s of every 0.7 s, at a phase of its own."""
    with cluster(program, 1) as running:
        running.apply("p", checkpoint={"interval": "250ms"}, source={"name": "in", "generator": {"rowsPerSecond": 10}}, sink={"name": "out", "blackhole": {}})

        def progress() -> tuple[int, int]:
            return wait("a commit", lambda: running.get("pipelines/default/p").get("epoch")), wait("a term", lambda: running.get("cluster").get("term"))

        before, end = progress(), time.monotonic() + arguments.seconds
        processes = list(running.routers.processes.values())
        phases = random.Random(1).sample(range(7), len(processes))
        for tick in range(10 * arguments.seconds):
            for process, phase in zip(processes, phases):
                process.send_signal(signal.SIGCONT if tick % 7 == phase else signal.SIGSTOP)
            time.sleep(max(end - time.monotonic(), 0) / (10 * arguments.seconds - tick))
        for process in processes:
            process.send_signal(signal.SIGCONT)
        after = progress()
    return [str(now - then) for now, then in zip(after, before)]


def write_keys(program: pathlib.Path, path: pathlib.Path, first: int, end: int) -> None:
    keys = f"COPY (SELECT md5(CAST(range AS VARCHAR)) AS id FROM range({first}, {end})) TO '{path.name}'"
    subprocess.run([program, "sql", keys], cwd=path.parent, check=True, capture_output=True)


def rescale(program: pathlib.Path, arguments: argparse.Namespace) -> list[str]:
    """A `dedupe` on 6 sidecars. The ratio is that of all bytes that the sidecars read to the size of the state."""
    ratios = []
    with cluster(program, 6) as running:
        write_keys(program, running.folder / "in.csv", 0, arguments.keys)

        def start(parallelism: int) -> None:
            steps = [{"dedupe": {"key": ["id"]}, "parallelism": parallelism}]
            source = {"name": "in", "file": {"path": str(running.folder / "*.csv")}}
            running.apply("p", placement={"spread": True}, checkpoint={"interval": "1s"}, source=source, steps=steps, sink={"name": "out", "blackhole": {}})

        def read_bytes() -> int:
            return sum(int(pathlib.Path(f"/proc/{one.pid}/io").read_text().split()[1]) for one in running.sidecars)

        def await_start(version: int) -> None:
            wait("the start", lambda: any(one["what"] == "start" and one["version"] == version for one in running.get("pipelines/default/p/history")["changes"]))
            wait("its state", lambda: running.get("pipelines/default/p")["phase"] == "running")

        def await_quiet() -> None:
            # Compactions would count as reading, so it waits until the sidecars are quiet.
            last = 0
            while (now := read_bytes()) - last > 1_000_000:
                last = now
                time.sleep(3)

        def state_bytes() -> int:
            # An idle pipeline takes no checkpoint, so the state would still be that of the previous parallelism.
            epoch = running.get("pipelines/default/p")["epoch"]
            (running.folder / f"after-{epoch}.csv").write_text(f"id\nafter-{epoch}\n")
            wait("a checkpoint", lambda: running.get("pipelines/default/p")["epoch"] > epoch)
            await_quiet()
            running.routers.request("/v1/pipelines/default/p/savepoints", {}, running.leader, "POST")
            return int(running.get("pipelines/default/p/savepoints")["items"][-1]["stateBytes"])

        start(6)
        running.await_rows("p", arguments.keys)
        for version, parallelism in (2, 3), (3, 6), (4, 5):
            size, before = state_bytes(), read_bytes()
            start(parallelism)
            await_start(version)
            await_quiet()
            ratios.append(f"{(read_bytes() - before) / size:.1f}")
        known = running.totals("p")
        write_keys(program, running.folder / "again.csv", 0, 100_000)
        wait("the repeated keys", lambda: running.totals("p")["in"]["rowsIn"] == known["in"]["rowsIn"] + 100_000)
        if running.totals("p")["out"]["rowsIn"] != known["out"]["rowsIn"]:
            raise SystemExit("a rescale has lost keys")
    return ratios


def checkpoints(program: pathlib.Path, arguments: argparse.Namespace) -> list[str]:
    """A `dedupe` that gets one new key for each checkpoint, after a tenth of the keys and after all. The CPU is that of all processes."""
    cells = []
    with cluster(program, 1) as running:
        source = {"name": "in", "file": {"path": str(running.folder / "*.csv")}}
        pids, end = [process.pid for process in [*running.routers.processes.values(), *running.sidecars]], 0
        for keys in arguments.keys // 10, arguments.keys:
            write_keys(program, running.folder / f"{keys}.csv", end, end := keys)
            running.apply("p", checkpoint={"interval": "200ms"}, source=source, steps=[{"dedupe": {"key": ["id"], "maxKeys": 2 * arguments.keys}}], sink={"name": "out", "blackhole": {}})
            running.await_rows("p", keys)
            time.sleep(10)
            first, before = running.get("pipelines/default/p")["epoch"], sum(map(cpu_of, pids))
            for number in range(5 * arguments.seconds):
                (running.folder / f"{keys}-{number}.csv").write_text(f"id\nnew-{keys}-{number}\n")
                time.sleep(0.2)
            cpu = (sum(map(cpu_of, pids)) - before) / (running.get("pipelines/default/p")["epoch"] - first)
            cells += [f"{running.manifest('p').stat().st_size:,}", f"{1000 * cpu:.1f} ms"]
    return cells


def credits(program: pathlib.Path, arguments: argparse.Namespace) -> list[str]:
    """A generator and a `dedupe`, each with 64 subtasks. The sum of all windows is the most that the edge may hold."""
    with cluster(program, 2) as running:
        source = {"name": "in", "generator": {}}
        steps = [{"compute": {"key": "id % 100000"}}, {"dedupe": {"key": ["key"]}}]
        running.apply("p", parallelism=64, placement={"spread": True}, source=source, steps=steps, sink={"name": "out", "blackhole": {}})
        running.await_rows("p", 1)
        time.sleep(arguments.seconds)
        peak = max(memory_of(sidecar.pid, "VmHWM") for sidecar in running.sidecars)
        granted = max(edge["windowBytes"] for edge in running.get("pipelines/default/p/status")["edges"])
        return [f"{granted >> 20} MiB", f"{peak:.0f} MiB"]


def job(program: pathlib.Path, _: argparse.Namespace) -> list[str]:
    """A filter over 500 MB of NDJSON, from the apply until it has finished. A new leader first waits a second for more sidecars."""
    data = fresh("scale-input")
    rows = "COPY (SELECT range AS id, md5(CAST(range AS VARCHAR)) AS name, range % 1000 / 10 AS price FROM range(7000000)) TO 'in.ndjson'"
    subprocess.run([program, "sql", rows], cwd=data, check=True, capture_output=True)

    def spec() -> Json:
        sink = {"name": "out", "file": {"path": str(fresh("scale-output")), "format": "ndjson"}}
        return {"mode": "job", "source": {"name": "in", "file": {"path": str(data / "in.ndjson")}}, "steps": [{"filter": "price > 50"}], "sink": sink}

    def alone() -> float:
        (data / "job.yaml").write_text(manifest("p", **spec()))
        return measure([program, "run", data / "job.yaml", "--data-dir", fresh("scale-data")])["wall"]

    def applied(running: Cluster, name: str) -> float:
        settings, began = spec(), time.monotonic()
        running.apply(name, **settings)
        wait("the job's end", lambda: running.get(f"pipelines/default/{name}").get("phase") == "finished", every=0.02)
        return time.monotonic() - began

    alone()
    with cluster(program, 1) as running:
        first = applied(running, "first")
        later, own = (statistics.median(side) for side in zip(*((applied(running, f"p{turn}"), alone()) for turn in range(5))))
    return [f"{own:.2f} s", f"{first / own:.2f}", f"{later / own:.2f}"]


def threads(program: pathlib.Path, _: argparse.Namespace) -> list[str]:
    return [str(most_threads(program, partitions)) for partitions in (3000, 12_000)]


def most_threads(program: pathlib.Path, partitions: int) -> int:
    folder, most = fresh("scale"), 0
    query = f"COPY (SELECT range % {partitions} AS part, range AS n FROM range(300000)) TO 'out' (FORMAT parquet, PARTITION_BY (part))"
    (folder / "job.sql").write_text(query)
    with subprocess.Popen([program, "run", "job.sql", "--quiet"], cwd=folder) as process:
        while process.poll() is None:
            with contextlib.suppress(OSError):
                most = max(most, len(os.listdir(f"/proc/{process.pid}/task")))
            time.sleep(0.005)
    if len(list(folder.glob("out/part=*"))) != partitions:
        raise SystemExit("the job has not written all partitions")
    return most


PARTS: dict[str, tuple[Callable[[pathlib.Path, argparse.Namespace], list[str]], list[str]]] = {
    "pipelines": (pipelines, ["an apply next to 10", "next to all", "the leader's share of a core"]),
    "starved": (starved, ["epochs", "elections"]),
    "rescale": (rescale, ["from 6 to 3", "from 3 to 6", "from 6 to 5"]),
    "checkpoints": (checkpoints, ["manifest bytes at a tenth", "CPU", "manifest bytes at all keys", "CPU"]),
    "credits": (credits, ["credits of the edge", "peak memory of a sidecar"]),
    "job": (job, ["`run`", "the first job of a new cluster, against that", "later jobs"]),
    "threads": (threads, ["3,000 partitions", "12,000"]),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=PARTS)
    parser.add_argument("programs", nargs="*", type=pathlib.Path)
    parser.add_argument("--pipelines", type=int, default=1000)
    parser.add_argument("--keys", type=int, default=16_000_000, help="of `rescale` and `checkpoints`")
    parser.add_argument("--seconds", type=int, default=40, help="how long a measurement lasts")
    arguments = parser.parse_args()
    part, head = PARTS[arguments.part]
    programs = arguments.programs or [build("conveyor-cli", "conveyorctl")]
    print(machine() + "\n\n" + table(["program", *head], [[program.name, *part(program.resolve(), arguments)] for program in programs]))


if __name__ == "__main__":
    main()
