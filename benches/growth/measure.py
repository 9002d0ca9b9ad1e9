"""What the tables of growth share: folders, manifests, and processes that are measured to their end or while they run."""

import os
import pathlib
import re
import resource
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from harness import free_port, metric

Row = list[str]


@dataclass
class Spent:
    """What a process took."""

    cpu: float
    """Seconds, of the user and the system."""
    peak: float
    """MiB of resident memory."""
    ended: int
    """Exit code."""
    said: str

    def __str__(self) -> str:
        return f"{self.cpu:.2f} / {self.peak:.0f}" if self.ended == 0 else f"exit code {self.ended}"


@dataclass
class Bench:
    """A folder of its own and the program to measure in it."""

    program: pathlib.Path
    folder: pathlib.Path
    limit: int
    """Seconds that one run may take."""

    def path(self, name: str) -> pathlib.Path:
        return self.folder / name

    def clear(self, *names: str) -> None:
        for name in names:
            shutil.rmtree(self.path(name), ignore_errors=True)

    def pipeline(self, name: str, body: str, mode: str = "job") -> pathlib.Path:
        """Writes a manifest; `body` is YAML below `spec`, with paths relative to the folder."""
        text = f"apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\nspec:\n  edition: 2\n  mode: {mode}\n"
        path = self.path(f"{name}.yaml")
        path.write_text(text + "".join(f"  {line}\n" for line in body.strip().splitlines()))
        return path

    def call(self, *arguments: str | pathlib.Path, limits: Callable[[], None] | None = None) -> Spent:
        """Runs the program to its end."""
        command = ["nice", "-n", "10", str(self.program), *map(str, arguments)]
        with tempfile.TemporaryFile() as said:
            child = subprocess.Popen(command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                                     stderr=said, preexec_fn=limits)
            stopped = time.monotonic() + self.limit
            while True:
                pid, status, usage = os.wait4(child.pid, os.WNOHANG)
                if pid:
                    break
                if time.monotonic() > stopped:
                    child.kill()
                time.sleep(0.005)
            child.returncode = os.waitstatus_to_exitcode(status)
            said.seek(0)
            text = said.read().decode(errors="replace")
        return Spent(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024, child.returncode, text)

    def run(self, manifest: pathlib.Path, *more: str, limits: Callable[[], None] | None = None) -> Spent:
        """Runs a pipeline to its end, in the data directory `data`."""
        return self.call("run", "-q", "--data-dir", "data", "-f", manifest, *more, limits=limits)

    @contextmanager
    def running(self, manifest: pathlib.Path, *more: str) -> Iterator[Running]:
        """A streaming pipeline while it runs; it is drained at the end."""
        port = free_port()
        with open(self.path("said"), "w") as said:
            command = [str(self.program), "run", "-q", "--data-dir", "data", "--metrics", f"127.0.0.1:{port}", "-f", str(manifest), *more]
            child = subprocess.Popen(command, cwd=self.folder, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=said)
        try:
            yield Running(child, self.path("data"), port)
        finally:
            child.send_signal(signal.SIGINT)
            try:
                child.wait(60)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()


@dataclass
class Running:
    """A process that is measured from outside."""

    child: subprocess.Popen[bytes]
    data: pathlib.Path
    port: int
    """Of its metrics."""

    def _status(self, name: str) -> int:
        text = pathlib.Path(f"/proc/{self.child.pid}/status").read_text()
        found = re.search(rf"^{name}:\s+(\d+)", text, re.M)
        return int(found[1]) if found else 0

    def rss(self) -> float:
        """MiB."""
        return self._status("VmRSS") / 1024

    def cpu(self) -> float:
        """Seconds so far."""
        fields = pathlib.Path(f"/proc/{self.child.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def share(self, seconds: float) -> float:
        """Percent of a core over the next seconds."""
        before, began = self.cpu(), time.monotonic()
        time.sleep(seconds)
        return 100 * (self.cpu() - before) / (time.monotonic() - began)

    def await_rows(self, rows: int, most: float = 600) -> None:
        """Waits until the sources have read so many rows."""
        stopped = time.monotonic() + most
        while metric(("127.0.0.1", self.port), "conveyor_rows_in_total", 'kind="source"') < rows:
            if self.child.poll() is not None or time.monotonic() > stopped:
                raise SystemExit(f"{rows:,} rows were not read:\n{(self.data.parent / 'said').read_text()}")
            time.sleep(0.5)

    def settle(self, seconds: float = 3, most: float = 600) -> None:
        """Waits until the process has had next to nothing to do for some seconds."""
        stopped = time.monotonic() + most
        while time.monotonic() < stopped and self.share(seconds) > 12:
            pass

    def manifest_bytes(self) -> int:
        """Size of the newest manifest of an epoch."""
        found = sorted(self.data.glob("store/pipelines/*/*/manifests/*"), key=lambda path: path.stat().st_mtime)
        return found[-1].stat().st_size if found else 0


def space(mebibytes: int) -> Callable[[], None]:
    """Limits the private writable memory of a process."""
    return lambda: resource.setrlimit(resource.RLIMIT_DATA, (mebibytes << 20, mebibytes << 20))


def count(folder: pathlib.Path, pattern: str) -> int:
    """Files below a folder."""
    return sum(1 for _ in folder.rglob(pattern))


def say(text: str) -> None:
    """Tells how far it is, apart from the tables."""
    print(text, file=sys.stderr, flush=True)


def table(title: str, head: Row, rows: list[Row]) -> str:
    """A table in Markdown."""
    lines = [f"## {title}", "", "| " + " | ".join(head) + " |", "|" + " --- |" * len(head)]
    return "\n".join(lines + ["| " + " | ".join(row) + " |" for row in rows]) + "\n"
