"""Repairs that start from the source record, those that cannot, and the corrections and purges that a rebuild applies again."""

import json
import re
import subprocess

import pytest
from rigs import PROGRAM
from test_repair import dlq, query

CHECK = {"name": "check", "validate": {"rules": {"positive": "n > 0"}}}
FLIP = "dlq", "replay", "--correct", "n = -n"


def define(job, lines, *steps, **spec):
    (job.folder / "in/a.csv").write_text("".join(f"{line}\n" for line in ["n,price,mail", *lines]))
    return job.define({"file": {"path": "in/*.csv"}, "schema": {"n": "int64"}}, steps=list(steps), **spec)


def values(job, column="n"):
    return sorted(row[column] for row in job.rows())


def corrections(job):
    return json.loads(dlq(job, "corrections", "-o", "json"))


def open_letters(job):
    return query(job, "SELECT count(*) FROM dead_letters WHERE replay_status = 'open'")[0][0]


def test_a_corrected_row_meets_earlier_filters_and_gets_columns_that_were_not_read(job):
    define(job, ["1,5,a", "-2,5,b", "-3,5,c"], {"filter": "n <> 2"}, {"select": ["n"]}, CHECK).run()
    job.spec["steps"][1]["select"].append("mail")
    assert "2 dead letters re-enter at in, from the records that failed at check" in job.run(*FLIP)
    assert sorted(job.rows(), key=str) == [{"n": 1}, {"n": 3, "mail": "c"}] and open_letters(job) == 0


def test_the_dry_run_names_the_skipped_steps_if_the_input_is_gone(job):
    define(job, ["-2,5,a"], {"name": "hide", "mask": {"mail": "hash"}}, CHECK).run()
    assert "skip" not in job.run(*FLIP, "--dry-run")
    (job.folder / "in/a.csv").write_text("n,price,mail\n-2,5,other\n")
    assert "skip the steps `hide`, because their dead letters lack columns" in job.run(*FLIP, "--dry-run")
    job.run(*FLIP)
    assert values(job, "mail")[0].startswith("ca978112")


def test_a_repaired_row_does_not_meet_its_own_key_in_dedupe(job):
    define(job, ["1,5,a", "-2,5,b", "3,5,b"], {"dedupe": {"key": ["mail"]}}, {"compute": {"total": "n * price"}}, CHECK).run()
    job.spec["steps"][1]["compute"]["total"] += " + 1"
    job.run(*FLIP)
    assert values(job, "total") == [5, 11]


def test_a_replay_in_which_rows_fail_again_says_how_many_were_written(job):
    define(job, ["-1,5,a", "0,5,b", "x,5,c"], CHECK).run()
    job.fails("line 4", "dlq", "replay", "--correct", "n = CASE WHEN CAST(n AS VARCHAR) = 'x' THEN 'y' ELSE replace(CAST(n AS VARCHAR), '-', '') END")
    assert re.search(r"sink +out +in +1 +out +1 ", job.log()) and values(job) == [1]


@pytest.mark.parametrize("last", [[], [{"aggregate": {"key": ["mail"], "compute": {"total": "sum(total)"}}}]])
def test_a_rebuild_applies_a_correction_to_edited_steps_until_it_is_undone(last, job):
    define(job, ["1,5,a", "-2,5,b"], {"compute": {"total": "n * price"}}, CHECK, *last, laterRuns="rebuild").run()
    job.run(*FLIP)
    assert values(job, "total") == [5, 10]
    job.spec["steps"][0]["compute"]["total"] += " + 1"
    job.run()
    assert values(job, "total") == [6, 11] and open_letters(job) == 0
    (listed,) = corrections(job)
    assert (listed["correction"], listed["rows"], listed["appliesAgain"]) == ("n = -n", 1, True)
    dlq(job, "corrections", "--undo", listed["id"])
    job.run()
    assert values(job, "total") == [6] and open_letters(job) == 1


def test_the_later_of_two_corrections_before_a_run_counts(job):
    define(job, ["1,5,a", "-2,5,b"], {"mask": {"mail": "hash"}}, CHECK, {"aggregate": {"compute": {"n": "sum(n)"}}}, laterRuns="rebuild").run()
    job.spec["steps"].insert(0, {"filter": "n < 100"})
    for correction in "n = 20", "n = 20", "n = 30":
        job.run("dlq", "replay", "--correct", correction)
    assert [one["correction"] for one in corrections(job)] == ["n = 20", "n = 30"]
    job.run()
    assert values(job) == [31]


def test_a_purged_row_stays_purged_in_a_rebuild(job):
    define(job, ["1,5,a", "-2,5,secret", "x,5,secret"], CHECK, laterRuns="rebuild").run()
    dlq(job, "purge", "--pipeline", "case", "--yes")
    job.spec["dlq"]["maxRatio"] = 0
    job.run()
    assert values(job) == [1] and open_letters(job) == 0
    assert not any(b"secret" in file.read_bytes() for file in job.folder.glob("dlq/**/*") if file.is_file())
    job.spec["dlq"]["maxRatio"] = 1
    dlq(job, "corrections", "--undo", corrections(job)[0]["id"])
    job.run()
    assert open_letters(job) == 2


def test_a_published_correction_cannot_be_undone_and_a_reset_names_it(job):
    define(job, ["1,5,a", "-2,5,b"], CHECK).run()
    job.run(*FLIP)
    undo = subprocess.run([PROGRAM, "dlq", "corrections", "--undo", corrections(job)[0]["id"]], cwd=job.folder, capture_output=True, text=True)
    assert undo.returncode == 2 and "correction-published" in undo.stderr
    assert "1 corrected rows again without their corrections: `n = -n`" in job.run("run", "--reset")
    assert values(job) == [1] and "corrections" not in job.run("run", "--reset")


@pytest.mark.parametrize("out", ["pg", "ch", "lake"], indirect=True)
def test_a_table_is_rebuilt_after_a_replay(out, job):
    define(job, ["1,5,a", "-2,5,b"], CHECK, sink=out.sink, laterRuns="rebuild").run()
    job.run(*FLIP)
    job.run()
    assert sorted(row["n"] for row in out.rows()) == [1, 2]


def test_queries_of_dead_letters_use_the_dialect_of_the_pipeline(job):
    define(job, ["-3,5,a", "-4,5,b"], CHECK).run()
    assert query(job, "SELECT n / 2 AS half, n // 2 AS whole FROM dead_letters ORDER BY n") == [(-2, -2), (-1.5, -1)]
    job.run(*FLIP, "--where", "n / 2 = -1.5")
    assert values(job) == [3]


def test_a_condition_reads_a_field_that_no_step_needs(job):
    define(job, ["-1,5,a", "-2,5,b", "x,5,c", "-4,5,d"], CHECK, {"select": ["n"]}).run()
    job.run(*FLIP, "--where", "mail = 'b'")
    dlq(job, "purge", "--where", "mail IN ('a', 'c')", "--yes")
    assert values(job) == [2] and open_letters(job) == 1
    (job.folder / "in/a.csv").unlink()
    assert "have not kept `mail`" in job.run(*FLIP, "--where", "mail = 'd'")
