"""Tests of `.ci/run`, `tests/suites` and `tests/prerequisites`, with shell scripts in place of what they start."""

import contextlib
import io
import os
import re
import runpy
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import pool
import progress
import timings
from programs import ROOT, Program, Test
from timings import Time

SUITES = runpy.run_path(str(ROOT / "tests/suites"))
TEST_PROGRAM = """
echo "$4" >> "$0.started"
case "$4" in
  hangs) echo so far; sleep 600 & echo $! > "$0.server"; wait ;;
  fails) exit 101 ;;
  killed) kill -9 $$ ;;
  exits) ;;
  ignored) echo 'test result: ok. 0 passed; 0 failed; 1 ignored;' ;;
  *) echo 'test result: ok. 1 passed; 0 failed; 0 ignored;' ;;
esac
"""
STAGE = """
echo "${0##*/} $*" >> started
case "${CARGO_BUILD_WARNINGS:+lints of }${0##*/} $*" in $FAILING) echo the reason; exit 1 ;; esac
"""


class Runner(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.folder)
        self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        self.enterContext(mock.patch.dict(os.environ, RUST_TEST_THREADS="1"))

    def script(self, name: str, text: str) -> str:
        path = self.folder / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"#!/bin/sh\n{text}")
        path.chmod(0o755)
        return str(path)

    def listing(self, names: list[str], target: str = "it") -> list[Test]:
        program = Program(self.script("program", TEST_PROGRAM), ROOT / "tests", target)
        return [Test(program, name) for name in names]

    def failures(self, names: list[str], required: list[str]) -> list[str]:
        tests = self.listing(names)
        outcomes = pool.missing(tests, required) + pool.run(tests, required)
        return [outcome.name for outcome in outcomes if outcome.failure is not None]

    def started(self) -> list[str]:
        return (self.folder / "program.started").read_text().split()

    def test_only_a_test_that_ran_passes(self) -> None:
        wrong = ["fails", "killed", "exits", "ignored"]
        self.assertEqual(self.failures(["passes", *wrong], []), wrong)

    def test_a_listed_test_must_exist(self) -> None:
        self.assertEqual(self.failures(["new_name"], ["old_name"]), ["old_name"])

    def test_listed_tests_start_first_and_then_the_longest(self) -> None:
        with mock.patch("timings.recorded", return_value={"short": Time(2, 0), "long": Time(9, 0), "listed": Time(1, 0)}):
            self.assertEqual(self.failures(["short", "long", "listed"], ["listed"]), [])
        self.assertEqual(self.started(), ["listed", "long", "short"])

    def test_the_tests_of_latencies_run_last(self) -> None:
        pool.run(self.listing(["latency"], "credits") + self.listing(["other"]))
        self.assertEqual(self.started(), ["other", "latency"])

    def test_a_test_that_hangs_is_killed_with_its_server(self) -> None:
        with mock.patch.dict(os.environ, TEST_TIMEOUT="2"):
            (outcome,) = pool.run(self.listing(["hangs"]))
        self.assertIn("so far\n\nThe test was killed after 2 s", str(outcome.failure))
        server = (self.folder / "program.server").read_text().strip()
        state = subprocess.run(["ps", "-o", "stat=", "-p", server], capture_output=True, text=True).stdout
        self.assertIn(state.strip()[:1], ("", "Z"))

    def test_the_parts_have_each_test_once(self) -> None:
        tests = self.listing(list("gbfaced"))
        parts = [SUITES["Part"].parse(f"{number}/3").of(tests) for number in (1, 2, 3)]
        self.assertEqual([[test.name for test in part] for part in parts], [list("adg"), list("be"), list("cf")])

    def test_a_full_run_resumes_with_the_tests_that_have_not_passed(self) -> None:
        with mock.patch.dict(os.environ, CARGO_TARGET_DIR=str(self.folder)), mock.patch("progress.fingerprint", return_value="same"):
            SUITES["run_resumably"](self.listing(["passes", "fails"]), [])
            SUITES["run_resumably"](self.listing(["passes", "fails", "not_reached"]), [])
        self.assertEqual(self.started(), ["passes", "fails", "fails", "not_reached"])

    def test_an_edit_or_another_seed_restarts_a_full_run_and_recorded_times_do_not(self) -> None:
        subprocess.check_call(["git", "init", "--quiet", self.folder])
        (self.folder / "tests/results").mkdir(parents=True)
        (self.folder / "code.rs").write_text("one")
        before = progress.fingerprint(self.folder, {"SEEDS": "1"})
        (self.folder / "tests/results/times-full.tsv").write_text("times")
        self.assertEqual(progress.fingerprint(self.folder, {"SEEDS": "1"}), before)
        self.assertNotEqual(progress.fingerprint(self.folder, {"SEEDS": "2"}), before)
        (self.folder / "code.rs").write_text("two")
        self.assertNotEqual(progress.fingerprint(self.folder, {"SEEDS": "1"}), before)

    def test_a_fault_test_has_the_larger_budget(self) -> None:
        measured = {"plain": Time(30, 30), "fault": Time(30, 30), "waits": Time(300, 3)}
        self.assertEqual(timings.over_budget(measured, ["fault"]), ["plain took 30 CPU seconds, and its budget is 20"])

    def test_an_old_java_is_missing(self) -> None:
        for version, is_enough in ("1.8.0_402", False), ("21.0.4", False), ("25", True), ("26.0.1", True):
            self.script("java", f"echo 'Picked up JDK_JAVA_OPTIONS' >&2; echo 'openjdk version \"{version}\" 2026-04-21' >&2")
            with mock.patch.dict(os.environ, PATH=str(self.folder)):
                self.assertEqual(SUITES["has"]("java"), is_enough, version)

    def test_each_scenario_file_is_run(self) -> None:
        tests = "".join(path.read_text() for path in ROOT.glob("tests/tests/**/*.rs"))
        unused = [path.name for path in ROOT.glob("tests/scenarios/test_*.py") if f'"{path.name}"' not in tests]
        self.assertEqual(unused, [], "name these files in a test of tests/tests/systems/scenarios.rs")

    def test_the_cases_of_full_runs_exist(self) -> None:
        rust = "".join(path.read_text() for path in ROOT.glob("tests/tests/**/*.rs"))
        for case in pool.listed(pool.FULL_ONLY):
            function = case.split("[")[0].split("::")[-1]
            if ".py::" not in case:
                self.assertTrue(f" {function}(" in rust, case)
                continue
            (file,) = ROOT.glob(f"tests/*/{case.split('::')[0]}")
            # pytest omits each case whose name starts with the line.
            ending = "" if "[" in case else r"\w*"
            self.assertEqual(re.findall(rf"def ({function}{ending})\(", file.read_text()), [function], case)
            self.assertTrue(case.endswith("]") or "[" not in case, case)

    def test_no_fault_test_is_only_for_full_runs(self) -> None:
        self.assertEqual(set(pool.listed(pool.FAULTS)) & set(pool.listed(pool.FULL_ONLY)), set())

    def test_a_failed_stage_fails_ci_and_the_others_still_run(self) -> None:
        lints = [f".ci/{path.name}" for path in ROOT.glob(".ci/*")]
        for name in *lints, "bin/cargo", "bin/python3", "tests/prerequisites", "tests/suites":
            self.script(name, STAGE)
        for name in ".ci/run", ".ci/environment":
            shutil.copy(ROOT / name, self.folder / name)
        environment = {"PATH": f"{self.folder}/bin:{os.environ['PATH']}", "CARGO_TARGET_DIR": str(self.folder)}

        def stages(failing: str) -> list[str]:
            started = self.folder / "started"
            started.write_text("")
            done = subprocess.run([self.folder / ".ci/run"], env=environment | {"FAILING": failing}, capture_output=True, text=True)
            self.assertEqual(done.returncode != 0, bool(failing), done)
            self.assertEqual("the reason" in done.stdout, bool(failing), done)
            return sorted(started.read_text().splitlines())

        all_stages = stages("")
        for failing in "suites ", "cargo test*--doc", "lints of suites --build", "lints of cargo build*", "typescript ":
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
