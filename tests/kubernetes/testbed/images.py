"""The images that pods can name, with any registry and tag, made of this machine's files.

`conveyor` takes its user, variables, folder and entry point from the Dockerfile. `python` stands for a user's own image, and has our SDK.
"""

import json
import re
import sys
from dataclasses import dataclass, field
from pathlib import Path

from .layout import BED, CONVEYORCTL, OPERATOR, REPOSITORY, call
from .values import Blocked


@dataclass
class Image:
    # This machine's files by their path in the image.
    files: dict[str, str]
    entrypoint: list[str]
    variables: dict[str, str]
    user: int = 0
    workdir: str = "/"
    # Empty folders that belong to the user.
    folders: list[str] = field(default_factory=list)


def conveyor() -> Image:
    stage = (REPOSITORY / "deploy/docker/Dockerfile").read_text().rpartition("\nFROM ")[2]
    said = dict(re.findall(r"^([A-Z]+) (.*)$", stage, re.MULTILINE))
    sources = {"/conveyorctl": CONVEYORCTL, "/conveyor-operator": OPERATOR}
    files = {path: str(source) for path, source in sources.items() if f" {path}\n" in stage and source.exists()}
    # The Dockerfile finds the libraries in the same way.
    libraries = [path for program in files.values() for path in re.findall(r"(/\S+) \(0x", call("ldd", program))]
    # The loader needs its cache if this machine's compiler has its libraries outside the default folders.
    libraries.append("/etc/ld.so.cache")
    variables = dict(pair.split("=", 1) for pair in said["ENV"].split())
    files |= {path: path for path in [*libraries, variables["SSL_CERT_FILE"]] if Path(path).exists()}
    user, folders = int(said["USER"].partition(":")[0]), re.findall(r" /empty (\S+)", stage)
    return Image(files, json.loads(said["ENTRYPOINT"]), variables, user, said["WORKDIR"], folders)


def python() -> Image:
    files = {path: path for path in ("/usr", "/bin", "/lib", "/lib64") if Path(path).exists()}
    variables = {"PATH": "/python/bin:/usr/bin:/bin", "LD_LIBRARY_PATH": "/python/lib", "PYTHONPATH": "/packages:/sdk"}
    files |= {"/python": sys.base_prefix, "/packages": str(BED / "programs/python"), "/sdk": str(REPOSITORY / "sdk/python")}
    return Image(files, ["python3"], variables, folders=["/tmp"])


def pull(name: str) -> Image:
    match name.rpartition("/")[2].partition(":")[0]:
        case "conveyor":
            return conveyor()
        case "python":
            return python()
    raise Blocked("ErrImagePull", f'Failed to pull image "{name}": not found')
