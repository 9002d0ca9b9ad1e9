"""Remembers which tests of a full run have passed, so that the run can resume."""

import hashlib
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from programs import ROOT


def fingerprint(root: Path, settings: Mapping[str, str]) -> str:
    """A hash of these settings and of all files of a checkout, except the recorded times."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", ":!tests/results/times*.tsv"]
    names = subprocess.check_output(command, cwd=root, text=True).split("\0")
    digest = hashlib.sha256(repr(sorted(settings.items())).encode())
    for name in sorted(names):
        if (root / name).is_file():
            digest.update(name.encode() + hashlib.sha256((root / name).read_bytes()).digest())
    return digest.hexdigest()[:16]


class Progress:
    """A file with one passed test on each line."""

    def __init__(self, file: Path) -> None:
        self.file = file

    @classmethod
    def of_checkout(cls, settings: Mapping[str, str]) -> Self:
        """After any edit, or with other seeds, no test has passed yet."""
        folder = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target") / "conveyor-tests"
        folder.mkdir(parents=True, exist_ok=True)
        return cls(folder / f"passed-{fingerprint(ROOT, settings)}.txt")

    def passed(self) -> set[str]:
        return set(self.file.read_text().splitlines()) if self.file.exists() else set()

    def add(self, name: str) -> None:
        with self.file.open("a") as lines:
            lines.write(f"{name}\n")
