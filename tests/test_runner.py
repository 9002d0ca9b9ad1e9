"""Tests of `.ci/run`, `tests/pool.py` and `tests/prerequisites`, with shell scripts in place of what they start."""

import contextlib
import io
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import pool
from pool import ROOT

TEST_PROGRAM = """
echo "$3" >> "$0.started"
case "$3" in
  fails) exit 101 ;;
  killed) kill -9 $$ ;;
  exits) ;;
  ignored) echo 'test result: ok. 0 passed; 0 failed; 1 ignored;' ;;
  *) echo 'test result: ok. 1 passed; 0 failed; 0 ignored;' ;;
esac
"""
STAGE = """
echo "${0##*/} $*" >> started
case "${0##*/} $*" in $FAILING) echo the reason; exit 1 ;; esac
"""


class Runner(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.folder)

    def script(self, name: str, text: str) -> str:
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"#!/bin/sh\n{text}")
        path.chmod(0o755)
        return str(path)

    def failures(self, names: list[str], required: list[str]) -> list[str]:
        program = self.script("program", TEST_PROGRAM)
        with contextlib.redirect_stdout(io.StringIO()), mock.patch.dict(os.environ, RUST_TEST_THREADS="1"):
            outcomes = pool.run([pool.Test(program, name) for name in names], required)
        return [outcome.name for outcome in outcomes if outcome.failure is not None]

    def test_only_a_test_that_ran_passes(self) -> None:
        wrong = ["fails", "killed", "exits", "ignored"]
        self.assertEqual(self.failures(["passes", *wrong], []), wrong)

    def test_a_listed_test_must_exist(self) -> None:
        self.assertEqual(self.failures(["new_name"], ["old_name"]), ["old_name"])

    def test_listed_tests_start_first_and_then_the_longest(self) -> None:
        with mock.patch("pool.recorded", return_value={"short": (2, 0), "long": (9, 0), "listed": (1, 0)}):
            self.assertEqual(self.failures(["short", "long", "listed"], ["listed"]), [])
        self.assertEqual((self.folder / "program.started").read_text().split(), ["listed", "long", "short"])

    def test_each_scenario_file_is_run(self) -> None:
        tests = "".join(path.read_text() for path in ROOT.glob("tests/tests/**/*.rs"))
        unused = [path.name for path in ROOT.glob("tests/scenarios/test_*.py") if f'"{path.name}"' not in tests]
        self.assertEqual(unused, [], "name these files in a test of tests/tests/systems/scenarios.rs")

    def test_the_cases_of_full_runs_exist(self) -> None:
        sources = [*ROOT.glob("tests/tests/systems/**/*.rs"), *ROOT.glob("tests/*/test_*.py")]
        tests = "".join(path.read_text() for path in sources)
        for case in pool.listed(pool.FULL_ONLY):
            function = case.split("[")[0].split("::")[-1]
            self.assertTrue(f" {function}(" in tests, case)
            # pytest omits each case whose name starts with the line.
            self.assertTrue(case.endswith("]") or ".py" not in case, case)

    def test_a_failed_stage_fails_ci_and_the_others_still_run(self) -> None:
        lints = [f".ci/{path.name}" for path in ROOT.glob(".ci/*")]
        for name in *lints, "bin/cargo", "bin/python3", "tests/prerequisites", "tests/suites":
            self.script(name, STAGE)
        shutil.copy(ROOT / ".ci/run", self.folder / ".ci/run")
        environment = {"PATH": f"{self.folder}/bin:{os.environ['PATH']}", "CARGO_TARGET_DIR": str(self.folder)}

        def stages(failing: str) -> list[str]:
            started = self.folder / "started"
            started.write_text("")
            done = subprocess.run([self.folder / ".ci/run"], env=environment | {"FAILING": failing}, capture_output=True, text=True)
            self.assertEqual(done.returncode != 0, bool(failing), done)
            self.assertEqual("the reason" in done.stdout, bool(failing), done)
            return sorted(started.read_text().splitlines())

        all_stages = stages("")
        for failing in "suites ", "cargo test*--no-fail-fast", "cargo clippy*--all-targets*", "typescript ":
            self.assertEqual(stages(failing), all_stages)

    def test_missing_tools_are_named_together(self) -> None:
        for tool in "gzip", "nice", "prlimit", "setpriv":
            self.script(tool, "")

        def missing() -> list[str]:
            command = [str(shutil.which("bash")), str(ROOT / "tests/prerequisites")]
            done = subprocess.run(command, env={"PATH": str(self.folder)}, capture_output=True, text=True)
            self.assertEqual(done.returncode != 0, bool(done.stderr))
            return [line.split()[0].rstrip(",") for line in done.stderr.splitlines()[1:]]

        self.assertEqual(missing(), ["curl", "kill", "python3"])
        self.script("curl", "")
        self.script("kill", "")
        self.script("python3", f'exec "{sys.executable}" "$@"')
        self.assertEqual(missing(), [])


if __name__ == "__main__":
    unittest.main()
