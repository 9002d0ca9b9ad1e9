"""Builds the workspace's test programs with cargo, and lists their tests."""

import json
import os
import subprocess
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
# With these variables, a test need not ask cargo for the programs.
VARIABLES = {"conveyorctl": "CONVEYORCTL", "own-connector": "OWN_CONNECTOR", "conveyor-operator": "CONVEYOR_OPERATOR"}
# They add the programs that `cargo test` leaves out.
FEATURES = "--features=conveyor-tests/fuzz,conveyor-benches/programs"
# The test programs of `tests/tests` whose tests check latencies, and so must not share the processors with others.
LATENCY_PROGRAMS = ("credits", "http2_floods")


@dataclass(frozen=True)
class Program:
    """A built test program."""

    path: str
    # The folder of its crate.
    folder: Path
    # The name of its target in cargo.
    target: str

    def is_whole_system(self, *targets: str) -> bool:
        """Other crates have a test program called `it` too."""
        return self.folder == ROOT / "tests" and self.target in targets


@dataclass(frozen=True)
class Test:
    program: Program
    # Its name in the program.
    function: str

    @property
    def name(self) -> str:
        """A test of a crate begins with the crate's folder, as in `engine/epoch::tests::NAME`."""
        if self.program.is_whole_system("it", "systems"):
            return self.function
        return f"{self.program.folder.relative_to(ROOT)}::{self.function}"


def cargo_build(*options: str) -> list[dict[str, Any]]:
    """Returns cargo's messages about executables. With `--workspace` and a test target, all builds get the same features."""
    command = ["cargo", "build", "--workspace", "--locked", FEATURES, "--message-format=json-render-diagnostics", *options]
    messages = map(json.loads, subprocess.check_output(command, cwd=ROOT).splitlines())
    return [message for message in messages if message.get("executable")]


def build(whole_system: Collection[str], *, crates: bool, options: Collection[str] = ()) -> list[Program]:
    """Builds these test programs of `tests/tests`, what they run, and with `crates` the test programs of all crates."""
    built = cargo_build("--bins", *(f"--test={name}" for name in whole_system))
    if crates:
        built += cargo_build("--tests", *options)
    programs = set()
    for message in built:
        target = message["target"]
        if not message["profile"]["test"]:
            if target["name"] in VARIABLES:
                os.environ.setdefault(VARIABLES[target["name"]], message["executable"])
        elif target["kind"] != ["bench"]:
            programs.add(Program(message["executable"], Path(message["manifest_path"]).parent, target["name"]))
    return sorted(programs, key=lambda program: (program.folder, program.target))


def tests_of(programs: list[Program]) -> list[Test]:
    tests = []
    for program in programs:
        lines = subprocess.check_output([program.path, "--list", "--format=terse"], text=True).splitlines()
        tests += [Test(program, line.removesuffix(": test")) for line in lines]
    return tests
