"""A small cluster without certificates, at a place and addresses of its own: positions name files by their whole paths, and routers keep
the addresses of each other. So there can be only one at a time."""

import fcntl
import json
import os
import pathlib
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterable

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
import advice  # noqa: E402

PLACE = pathlib.Path("/tmp/conveyor-released")
PROCESSES = 2
GRPC, HTTP = "27431", "27432"
PATIENCE = 90


class Cluster:
    """Runs in PLACE, which is gone afterwards."""

    routers: list[subprocess.Popen[bytes]]
    sidecars: list[subprocess.Popen[bytes]]

    def __init__(self, program: str, filled_from: pathlib.Path | None = None, but: Iterable[str] = ()) -> None:
        # Another user may own the file, and a lock needs only permission to read it.
        lock = pathlib.Path(f"{PLACE}.lock")
        self.turn = lock.open("r" if lock.exists() else "w")
        fcntl.flock(self.turn, fcntl.LOCK_EX)
        shutil.rmtree(PLACE, ignore_errors=True)
        if filled_from and filled_from.is_file():
            shutil.unpack_archive(filled_from, PLACE)
        elif filled_from:
            shutil.copytree(filled_from, PLACE)
        for name in but:
            shutil.rmtree(PLACE / name)
        PLACE.mkdir(exist_ok=True)
        self.program, self.routers, self.sidecars = os.path.abspath(program), [], []

    def __enter__(self) -> Cluster:
        addresses = [f"127.77.0.{n}:{GRPC}" for n in range(1, PROCESSES + 1)]
        peers = ",".join(f"{n}={address}" for n, address in enumerate(addresses, 1))
        for n in range(1, PROCESSES + 1):
            own = {"RAFT_NODE_ID": str(n), "RAFT_PEERS": peers, "BIND_ADDRESS": f"127.77.0.{n}", "DATA_DIR": f"router-{n}"}
            self.routers.append(self.start("router", own))
        for n in range(1, PROCESSES + 1):
            own = {"SIDECAR_ID": f"sidecar-{n}", "CLUSTER_ENDPOINT": ",".join(addresses), "BIND_ADDRESS": f"127.77.1.{n}"}
            self.sidecars.append(self.start("sidecar", own | {"WORKER_THREADS": "1", "DISCOVERY_PORTS": f"{GRPC}-{GRPC}"}))
        self.until("all sidecars", self.attached)
        return self

    def __exit__(self, *_: object) -> None:
        kill(self.sidecars + self.routers)
        shutil.rmtree(PLACE, ignore_errors=True)
        self.turn.close()

    def start(self, verb: str, settings: dict[str, str], *arguments: str) -> subprocess.Popen[bytes]:
        environment = os.environ | settings | {"GRPC_PORT": GRPC, "HTTP_PORT": HTTP, "CONVEYOR_STORE": "store"}
        with open(PLACE / "log.txt", "a") as log:
            return subprocess.Popen([self.program, verb, *arguments], cwd=PLACE, env=environment, stdout=log, stderr=log)

    def run(self, *arguments: str) -> str:
        """What `conveyorctl` prints as a client of the cluster."""
        endpoints = ",".join(f"http://127.77.0.{n}:{HTTP}" for n in range(1, PROCESSES + 1))
        environment = os.environ | {"CONVEYOR_ENDPOINT": endpoints, "CONVEYOR_CONTEXTS": "none.json"}
        done = subprocess.run([self.program, *arguments], cwd=PLACE, env=environment, capture_output=True, text=True)
        if done.returncode:
            raise RuntimeError(f"{arguments}: {done.stderr}")
        return done.stdout

    def follow_advice(self, manifest: str, *flags: str, watched: str = ".") -> bool:
        """Adds the settings that keep the behaviour of the release, if `run` refuses the manifest without them. Returns whether it did.

        The refusal must leave the folder `watched` as it is.
        """

        def attempt(verb: str) -> subprocess.CompletedProcess[str]:
            command = [self.program, verb, "-f", manifest, *flags]
            environment = os.environ | {"CONVEYOR_CONTEXTS": "none.json"}
            return subprocess.run(command, cwd=PLACE, env=environment, capture_output=True, text=True, timeout=PATIENCE)

        before = advice.contents(PLACE / watched)
        planned = attempt("plan")
        if planned.returncode == 0:
            return False
        assert planned.returncode == advice.EXIT_CODE and advice.CODE in planned.stderr, planned.stderr
        settings = advice.advised(planned.stderr)
        refused = attempt("run")
        assert refused.returncode == advice.EXIT_CODE and advice.advised(refused.stderr) == settings, refused.stderr
        advice.assert_unchanged(before, advice.contents(PLACE / watched))
        advice.follow_in_file(PLACE / manifest, settings)
        return True

    def attached(self) -> bool:
        try:
            status = json.loads(self.run("cluster", "status", "-o", "json"))
        except RuntimeError:
            return False
        return sum(sidecar["attached"] for sidecar in status[0]["sidecars"]) == PROCESSES

    def until(self, what: str, there: Callable[[], bool]) -> None:
        end = time.monotonic() + PATIENCE
        while not there():
            if time.monotonic() > end:
                log = (PLACE / "log.txt").read_text().splitlines()
                self.__exit__()
                sys.exit("\n".join([*log[-60:], f"{what} did not come"]))
            time.sleep(0.2)


class Embedded(Cluster):
    """The same place without routers and sidecars, for `conveyorctl run`."""

    def __enter__(self) -> Embedded:
        return self

    def run_all(self) -> subprocess.Popen[bytes]:
        """Starts all manifests in PLACE. The process is killed with the sidecars."""
        self.sidecars.append(self.start("run", {}, *sorted(file.name for file in PLACE.glob("*.yaml"))))
        return self.sidecars[-1]


def kill(processes: Iterable[subprocess.Popen[bytes]]) -> None:
    for process in processes:
        process.kill()
        process.wait()
