"""Bad rows, corrections, missing columns and growing logs in jobs that run again."""

import pytest

CSV = {"file": {"path": "in/*.csv"}}
TYPED = CSV | {"schema": {"n": "int64"}}
CAST = [{"cast": {"n": "int64"}}]


@pytest.mark.parametrize("total", [[], [{"sql": "SELECT sum(n) AS n FROM input"}]])
@pytest.mark.parametrize(("source", "steps", "correction"), [
    (TYPED, [], "n = 2"),
    (TYPED, [], "raw = '2'"),
    (CSV | {"schema": {"n": "string"}}, CAST, "n = '2'"),
])
def test_corrections_are_applied_again_to_unchanged_rows(source, steps, correction, total, job):
    (job.folder / "in/a.csv").write_text("n\n1\ntwo\n")
    job.define(source, laterRuns="rebuild", steps=steps + total).run()
    job.run("dlq", "replay", "--correct", correction)
    assert job.numbers() == ([3] if total else [1, 2])
    (job.folder / "in/a.csv").write_text("n\n1\nsix\n4\ntwo\n")
    job.run()
    assert (job.numbers(), len(job.dead_letters())) == ([7] if total else [1, 2, 4], 1)


def test_a_used_column_must_be_in_each_csv_file(job):
    (job.folder / "in/a.csv").write_text("n,v,unused\n1,5,x\n")
    (job.folder / "in/b.csv").write_text("n,value\n2,6\n")
    job.define(CSV, laterRuns="rebuild", steps=[{"select": ["n", "v"]}]).fails("optionalColumns: [v]")
    job.spec["source"]["file"] = CSV["file"] | {"optionalColumns": ["v"]}
    job.run()
    assert job.numbers() == [1, 2]


def test_each_run_of_a_job_reads_what_a_log_has_gained(job):
    log = job.folder / "in/app.ndjson"
    job.define({"file": {"path": "in/app*", "format": "ndjson", "follow": True}})
    for text, rotates, rows in ('{"n":0}\n', False, 1), ('{"n":1}\n{"n"', False, 2), (":2}\n", True, 3), ('{"n":3}\n', False, 4), ("", False, 4):
        with log.open("a") as end:
            end.write(text)
        if rotates:
            log.rename(log.with_suffix(".1"))
        job.run()
        assert job.numbers() == list(range(rows))


@pytest.mark.parametrize("part", [{"source": {"stdin": {"format": "ndjson"}}, "mode": "streaming"}, {"sink": {"file": {"path": "o.csv", "existing": "append"}}}])
def test_a_rebuild_that_cannot_work_is_refused_at_planning(part, job):
    job.define(laterRuns="rebuild", **part).fails("cannot-rebuild", "validate")


def test_windows_after_a_left_interval_join_are_published_as_they_close(job):
    job.add({"n": n, "t": f"2026-01-{1 + n // 24:02}T{n % 24:02}:00:00Z"} for n in range(600))
    limit = {"rate_limit": {"rowsPerSecond": 20, "burst": 5}, "parallelism": 1, "capacity": 20}
    join = {"with": "right", "on": ["n"], "within": {"before": "0s", "after": "1m"}, "type": "left", "select": []}
    hourly = {"window": {"size": "1h"}, "compute": {"n": "max(n)"}}
    job.define(steps=[{"from": "left", **limit}, {"join": join}, {"aggregate": hourly}], checkpoint={"interval": "100ms"})
    source = job.spec.pop("source") | {"schema": {"t": "timestamp"}, "eventTime": {"column": "t", "late": "dlq"}}
    job.spec["sources"] = [source | {"name": name} for name in ("left", "right")]
    job.start()
    job.until(job.rows)
    job.kill()
    assert len(job.rows()) < 600
    limit["rate_limit"]["rowsPerSecond"] = 100_000
    job.run()
    assert job.numbers() == list(range(600))
