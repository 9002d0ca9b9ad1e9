"""`dlq.ratioOf: step`: the limit applies to the rows that reach a step, and a failed job stays failed until they are dealt with."""

import subprocess

import pytest
from rigs import PROGRAM

# Of 200 rows, 4 reach the second step, and 3 of them fail.
STEPS = [{"filter": "n % 50 = 0"}, {"name": "positive", "validate": {"rules": ["n > 100"]}}]


def define(job, ratio=0.05, steps=STEPS, **spec):
    return job.define(steps=steps, dlq={"maxRatio": ratio}, **spec)


@pytest.mark.parametrize("way", ["replay", "purge", "raise"])
def test_an_incremental_job_fails_until_its_rows_are_repaired_or_accepted(way, job):
    job.add({"n": n} for n in range(1000, 6000))
    define(job).run()
    job.add({"n": n} for n in range(200))
    job.fails("3 of the 4 rows that reached this step failed")
    job.add({"n": n} for n in range(6000, 11000))
    job.fails("still lacks the rows")
    if way == "replay":
        job.run("dlq", "replay", "--correct", "n = n + 200")
    elif way == "purge":
        subprocess.run([PROGRAM, "dlq", "purge", "--pipeline", "case", "--yes"], cwd=job.folder, check=True)
    define(job, 0.8 if way == "raise" else 0.05).run()
    assert job.numbers() == sorted([150, *range(1000, 11000, 50), *[200, 250, 300] * (way == "replay")])
    define(job).run()


def test_a_rebuild_keeps_its_output_and_a_later_filter_does_not_count(job):
    job.add({"n": n} for n in range(200))
    job.define(steps=STEPS, dlq={"maxRatio": 0.05, "ratioOf": "input"}, laterRuns="rebuild").run()
    define(job, laterRuns="rebuild", steps=[{"validate": {"rules": ["n > 2"]}}, STEPS[0]]).run()
    define(job, laterRuns="rebuild").fails("no output was replaced")
    assert job.numbers() == [50, 100, 150]
