"""A reset holds only for its own targets, and a rebuild resets only itself. RESET_SEEDS sets the number of sequences."""

import json
import os
import random
import subprocess

import pytest
from rigs import PROGRAM, SEED

RESET = "run", "--reset"
ACCEPT = "run", "--accept-state-loss"
DEBUG = {"file": {"path": "debug.csv"}}


def outputs(*kinds):
    return pytest.mark.parametrize("out", kinds, indirect=True)


def folder(name):
    return {"file": {"path": f"{name}/", "format": "ndjson"}}


def deliver(job, n):
    (job.folder / f"in/{n}.ndjson").write_text(f'{{"n":{n}}}\n')


def remove(job, n):
    (job.folder / f"in/{n}.ndjson").unlink()


def incremental(job, sink):
    return job.define(sink=sink, laterRuns="incremental")


def archive(job, sink):
    """The target gets the rows 1 and 2, and is then the only copy of row 1."""
    deliver(job, 1)
    deliver(job, 2)
    incremental(job, sink).run()
    remove(job, 1)


def script(job, name):
    (job.folder / name).write_text("SELECT count(*) AS n FROM 'in/*.ndjson'")
    return subprocess.run([PROGRAM, "run", name], cwd=job.folder, capture_output=True, text=True, check=False)


@outputs("folder")
def test_a_rebuild_leaves_the_job_of_its_name_alone(out, job):
    archive(job, out.sink)
    assert "Rename the script's file" in script(job, "case.sql").stderr
    assert script(job, "look.sql").stdout == "n\n1\n"
    job.define(sink=DEBUG).fails("Give the rebuild another name")
    job.name = "trial"
    job.run()
    job.name = "case"
    deliver(job, 3)
    incremental(job, out.sink).run()
    assert out.numbers() == [1, 2, 3]


@outputs("folder", "csv", "pg")
def test_a_job_returns_after_a_rebuild_has_taken_its_name(out, job):
    archive(job, out.sink)
    job.define(sink=DEBUG).run(*ACCEPT)
    deliver(job, 3)
    incremental(job, out.sink).fails("move the input that they came from away, and add --accept-state-loss")
    job.fails("reset-loses-rows" if "file" in out.sink else "rows-again", *RESET)
    remove(job, 2)
    job.run(*ACCEPT)
    deliver(job, 4)
    job.run()
    assert out.numbers() == [1, 2, 3, 4]


@outputs("folder", "pg")
def test_a_job_replaces_what_it_wrote_as_a_rebuild(out, job):
    for n, kind in enumerate(["incremental", "rebuild", "incremental"]):
        deliver(job, n)
        job.define(sink=out.having(existing="replace") if kind == "rebuild" else out.sink, laterRuns=kind).run()
        assert out.numbers() == list(range(n + 1))


@pytest.mark.parametrize("settings", [{}, {"existing": "replace"}])
@outputs("folder", "parquet")
def test_a_reset_of_a_trial_does_not_reach_the_archive(out, settings, job):
    archive(job, out.having(**settings))
    incremental(job, folder("trial")).run(*RESET)
    deliver(job, 3)
    incremental(job, out.having(**settings)).fails("--accept-state-loss")
    job.fails("reset-loses-rows", *RESET)
    job.run(*ACCEPT)
    deliver(job, 4)
    job.run()
    job.fails("reset-loses-rows", *RESET)
    assert out.numbers() == [1, 2, 3, 4]
    job.run(*RESET, "--accept-state-loss")
    assert out.numbers() == [2, 3, 4]


def test_a_reset_of_a_trial_that_committed_nothing(job, monkeypatch):
    deliver(job, 1)
    incremental(job, folder("out")).run()
    with monkeypatch.context() as patch:
        patch.setenv("CONVEYOR_CRASH_AT", "epoch-begin-before")
        assert incremental(job, folder("trial")).start(*RESET).wait(120) != 0
    incremental(job, folder("out")).fails("to replace them, add --reset")
    job.run(*RESET)
    assert job.numbers() == [1]


def test_a_cluster_has_the_same_rules(job, start_cluster):
    cluster = start_cluster()
    deliver(job, 1)
    deliver(job, 2)
    cluster.apply(incremental(job, folder("out")).spec)
    remove(job, 1)
    assert "name-of-job" in cluster.apply(job.define(sink=DEBUG).spec, fails=True)
    cluster.apply(incremental(job, folder("trial")).spec, "--reset")
    deliver(job, 3)
    cluster.apply(incremental(job, folder("out")).spec, "--accept-state-loss")
    assert job.numbers() == [1, 2, 3]


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("RESET_SEEDS", 2))))
def test_a_folder_loses_rows_only_in_its_own_reset(seed, job):
    dice = random.Random(seed)
    expected = {name: [] for name in "abc"}
    inbox = []
    for n in range(10):
        if inbox and dice.random() < 0.4:
            remove(job, inbox.pop(0))
        deliver(job, n)
        inbox.append(n)
        target = dice.choice("abc")
        act = dice.choice(["run", "run", "reset", "rebuild"])
        if act == "rebuild":
            job.define(sink=DEBUG).run(*ACCEPT)
        incremental(job, folder(target)).run(*ACCEPT, *["--reset"] * (act == "reset"))
        if act == "reset":
            expected[target] = []
        expected[target] += [n] if act == "run" else inbox
        for name, rows in expected.items():
            lines = [line for file in job.folder.glob(f"{name}/*.ndjson") for line in file.read_text().splitlines()]
            assert sorted(json.loads(line)["n"] for line in lines) == sorted(rows), f"{name} after {act} {n} into {target}"
