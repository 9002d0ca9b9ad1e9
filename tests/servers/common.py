"""What `tests/services` knows of each server."""

import contextlib
import os
import pwd
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

PASSWORD = "conveyor"


class Failure(Exception):
    """What went wrong, for the person who called."""


@dataclass(frozen=True)
class Service:
    """How one server is had, started and asked."""

    version: str
    # Fills an empty folder with the programs.
    install: Callable[[Path], None]
    # The server's command, from: programs, its own folder, port, settings.
    command: Callable[[Path, Path, int, list[str]], list[str]]
    ready: Callable[[int], bool]
    addresses: Callable[[int], list[str]]
    # PostgreSQL does not run as root.
    unprivileged: bool = False
    stop: signal.Signals = signal.SIGTERM


def call(*command: str | Path, user: str | None = None) -> None:
    """Runs a command; its output is part of the failure."""
    if not shutil.which(str(command[0])):
        raise Failure(f"`{command[0]}` is missing: install it and call this again")
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, user=user, cwd="/")
    if done.returncode:
        raise Failure(f"{' '.join(map(str, command))} ended with {done.returncode}:\n{done.stdout}")


def install_conda(folder: Path, *packages: str) -> None:
    call("micromamba", "create", "-y", "-q", "-p", folder / "conda", "--override-channels", "-c", "conda-forge", *packages)
    (folder / "bin").symlink_to("conda/bin")


def listens(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=5):
        return True
    return False


# The file descriptors that reserve ports, by port.
CLAIMS: dict[int, int] = {}


def reserved_port() -> int:
    """A port that no test gets while this process, or the server that it becomes, lives. tests/src/ports.rs has the rule."""
    for port in range(18_000, 27_000, 50):
        with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as claim:
            claim.bind(("127.0.0.1", port))
            socket.create_server(("127.0.0.1", port)).close()
            CLAIMS[port] = claim.detach()
            os.set_inheritable(CLAIMS[port], True)
            return port
    raise Failure("all ports from 18000 to 27000 on loopback are taken")


def release_port(port: int) -> None:
    """Ends a reservation early, so that a long series of tests does not run out of ports."""
    os.close(CLAIMS.pop(port))


def install_maven(folder: Path, *artifacts: str) -> None:
    """Copies each `group:name:version[:classifier]`, and what it needs at run time, to `libs`."""
    tags = "groupId", "artifactId", "version", "classifier"
    parts = ("".join(f"<{tag}>{value}</{tag}>" for tag, value in zip(tags, one.split(":"), strict=False)) for one in artifacts)
    (folder / "pom.xml").write_text(
        f"""<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
        <groupId>test</groupId><artifactId>server</artifactId><version>1</version>
        <dependencies>{"".join(f"<dependency>{part}</dependency>" for part in parts)}</dependencies></project>"""
    )
    libraries = f"-DoutputDirectory={folder / 'libs'}"
    call("mvn", "-q", "-B", "-f", folder / "pom.xml", "dependency:copy-dependencies", "-DincludeScope=runtime", libraries)


def unprivileged() -> str | None:
    """For root: the user as whom PostgreSQL runs."""
    if os.geteuid():
        return None
    names = [entry.pw_name for entry in pwd.getpwall()]
    return "postgres" if "postgres" in names else "nobody"
