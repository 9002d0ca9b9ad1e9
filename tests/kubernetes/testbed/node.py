"""Process 1 of a bed: starts all parts. When it ends, the kernel ends every other process and removes the network."""

import os
import threading
from pathlib import Path
import time

from . import control_plane, dns, kubelet, network, provisioner, values
from .api import Watch
from .layout import BED, EXITS, Failure, background, call
from .proxy import Proxy


def abort(failure: threading.ExceptHookArgs) -> None:
    """A bed with a broken part would make its faults look like the product's."""
    threading.__excepthook__(failure)
    os._exit(1)


def raise_priority() -> None:
    """Linux may share the CPU by sessions, and each PostgreSQL backend of other tests is one. All pods together would then get as
    little as one of those, and routers would miss their election timeouts for minutes."""
    try:
        os.nice(-5)
        Path("/proc/self/autogroup").write_text("-10")
    except OSError as error:
        print(f"the priority was not raised in full: {error}")


def main() -> None:
    if os.getpid() != 1:
        raise Failure("this changes mounts and the network, so it runs only through `tests/kubernetes/bed`")
    threading.excepthook = abort
    raise_priority()
    os.umask(0o022)
    call("mount", "--no-mtab", "-t", "tmpfs", "run", "/run")
    EXITS.touch()
    network.start()
    control_plane.start()
    services, slices = values.watch("service"), Watch("/apis/discovery.k8s.io/v1/endpointslices")
    Proxy(services, slices)
    background(dns.serve, services, slices)
    provisioner.start()
    kubelet.start()
    (BED / "ready").touch()
    while True:
        control_plane.check()
        time.sleep(2)


if __name__ == "__main__":
    main()
