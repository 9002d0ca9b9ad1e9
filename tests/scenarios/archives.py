"""The archives of what a release has stored, `tests/released/level-N/CASE.tar.xz`, for the files `test_level_N.py`.

Each case handles the rows 0 to 9 with that release, and the rows 10 to 19 with this program.
To make the archives, run such a file with LEAVE=1 and with its release as CONVEYORCTL.
"""

import contextlib
import fcntl
import os
import shutil
import signal
import subprocess
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any
from unittest import mock

from rigs import PASSWORD, PROGRAM, ROOT, Json, Pipeline, Server, numbered

# Importing `rigs` makes this module of `tests` available.
import advice
from servers.common import unprivileged

LEAVES = "LEAVE" in os.environ
END = 10 if LEAVES else 20
NEW = numbered(END - 10, END)
ALL = list(range(END))
REPLACE = {"file": {"path": "out/", "format": "ndjson", "existing": "replace"}}
BEFORE_COMMIT = "epoch-manifest-before"
AFTER_COMMIT = "epoch-committed-not-published"


class Advised(Pipeline):
    """Keeps the behaviour of its release: if a start is refused with `defaults-changed`, it follows the advice and starts again."""

    def run(self, *words: str) -> str:
        assert self.exit_code(*words) == 0, self.log()
        return self.log()

    def fails(self, expected: str, *words: str) -> None:
        assert self.exit_code(*words) != 0 and expected in self.log(), self.log()

    def exit_code(self, *words: str) -> int:
        before = stored(self)
        code = self.start(*words).wait(120)
        if code != advice.EXIT_CODE or advice.CODE not in self.log():
            return code
        advice.assert_unchanged(before, stored(self))
        self.spec = advice.follow(self.spec, advice.advised(self.log()))
        return self.start(*words).wait(120)


def stored(job: Pipeline) -> dict[Path, bytes]:
    return advice.contents(job.folder, "log", "p.yaml")


def refusal(job: Pipeline, code: str, *flags: str) -> str:
    """The error of a run. `plan` must have the same code and list the same settings, and neither may change anything."""
    before = stored(job)
    listed = []
    for verb in "plan", "run":
        assert job.start(verb, *flags).wait(120) == advice.EXIT_CODE and code in job.log(), job.log()
        advice.assert_unchanged(before, stored(job))
        listed.append(advice.listed(job.log()))
    assert listed[0] == listed[1]
    return job.log()


class Archives:
    """The cases of one format level. Their folder and port are fixed, because positions hold whole paths, and plans hold addresses."""

    def __init__(self, level: int, port: int, kind: type[Pipeline] = Pipeline) -> None:
        self.kind = kind
        self.archives = ROOT / f"tests/released/level-{level}"
        self.folder = Path(f"/tmp/conveyor-level-{level}")
        self.lock = Path(__file__).with_name(f"test_level_{level}.py")
        self.port = port
        self.running = contextlib.ExitStack()

    @contextlib.contextmanager
    def opened(self, test: str) -> Iterator[None]:
        """Unpacks the archive of a test, or with LEAVE packs what the test has left."""
        archive = self.archives / test.removeprefix("test_")
        with self.lock.open() as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            shutil.rmtree(self.folder, ignore_errors=True)
            self.folder.mkdir()
            if not LEAVES:
                shutil.unpack_archive(f"{archive}.tar.xz", self.folder)
            with self.running:
                yield
            if LEAVES:
                for stale in self.folder.glob("*/pid"):
                    stale.unlink()
                shutil.make_archive(str(archive), "xztar", self.folder)
            shutil.rmtree(self.folder)

    def server(self, name: str, *settings: str, is_stored: bool = True) -> Server:
        """Starts a server, by default with the data that the archive has for it."""
        data = self.folder / name
        data.mkdir(exist_ok=True)
        server = Server(name, *settings, port=self.port, data=data if is_stored else None)
        self.running.callback(server.close)
        return server

    @contextlib.contextmanager
    def postgres(self) -> Iterator[Any]:
        """A connection. A position needs its replication slot, so the archive has the server's files, which only one major version reads."""
        # The cases of level 4 run without it.
        import psycopg

        data = self.folder / "postgres18/data"
        if not LEAVES:
            data.chmod(0o700)
        if user := unprivileged():
            for path in data.rglob("*"):
                shutil.chown(path, user)
        server = self.server("postgres18")
        url = f"postgres://postgres@127.0.0.1:{server.port}/postgres"
        connection: Any = psycopg.connect(url, autocommit=True)
        with connection:
            if LEAVES:
                # The templates and the log of their creation would be most of the archive.
                connection.execute("ALTER SYSTEM SET wal_recycle = off")
                connection.execute("SELECT pg_reload_conf(); UPDATE pg_database SET datistemplate = false")
                for statement in "DROP DATABASE template0", "DROP DATABASE template1", "SELECT pg_switch_wal()", "CHECKPOINT":
                    connection.execute(statement)
            connection.at = lambda **more: {"postgres": {"url": url, "password": PASSWORD, **more}}
            yield connection
        server.process.send_signal(signal.SIGINT)
        server.process.wait(120)

    def pipeline(self, name: str, rows: Sequence[Json] = ()) -> Pipeline:
        job = self.kind(self.folder / name)
        self.running.callback(job.kill)
        if rows:
            job.add(rows)
        return job


def with_fixed_name(kind: Callable[..., Any], *arguments: Any) -> Any:
    with mock.patch("uuid.uuid4", lambda: uuid.UUID(int=4)):
        return kind(*arguments)


def crash(job: Pipeline, point: str, *words: str) -> None:
    with mock.patch.dict(os.environ, CONVEYOR_CRASH_AT=point):
        assert job.start(*words).wait(120) in (-signal.SIGABRT, -signal.SIGKILL), job.log()


def command(job: Pipeline, *words: str) -> str:
    """Runs a command that takes no manifest, and returns its output."""
    return subprocess.check_output([PROGRAM, *words], cwd=job.folder, text=True)


def has(job: Pipeline, pattern: str, text: str = "") -> bool:
    return any(text.encode() in file.read_bytes() for file in job.folder.glob(pattern))


def has_saved(job: Pipeline, text: str) -> bool:
    return has(job, ".conveyor/**/manifests/*.json", text)
