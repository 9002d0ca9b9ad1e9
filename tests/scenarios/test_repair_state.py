"""Replays into aggregates and joins, against totals that Python computes."""

import random
import time
from collections import Counter

import pytest
from rigs import KILLS, SEED, until
from test_repair import TOKENS, apply, query, request

CHECK = {"name": "check", "validate": {"rules": {"positive": "n > 0"}}}
TOTALS = {"name": "totals", "aggregate": {"key": ["k"], "compute": {"n": "sum(n)"}}}
HOURLY = {"name": "totals", "aggregate": TOTALS["aggregate"] | {"window": {"size": "1h"}}}
REPLACE = {"file": {"path": "out/", "format": "ndjson", "existing": "replace"}}
STREAM = {"file": {"path": "in/*.ndjson", "follow": True}, "eventTime": {"column": "t"}, "schema": {"t": "timestamp"}}
REPAIR = "dlq", "replay", "--correct", "n = abs(n)"
IDLE = "run", "--drain-when-idle", "100ms"


def row(k, n, at="10:00"):
    return {"k": k, "n": n, "t": at and f"2024-01-01T{at}:00Z"}


def totals(job):
    return sorted((row["k"], row["n"]) for row in job.rows())


def still_open(job):
    return query(job, "SELECT operator_id, code, n FROM dead_letters WHERE replay_status = 'open' ORDER BY n")


def join(job, sink=None, stream=None, **settings):
    """Joins the rows with `side` 0 to those with `side` 1, each from a source of its own."""
    sources = [{**(stream or {"file": {"path": "in/*.ndjson"}}), "name": name} for name in "ab"]
    steps = [
        {"name": "b1", "from": "b", "filter": "side = 1"}, CHECK | {"name": "right"},
        {"from": "a", "filter": "side = 0"}, CHECK,
        {"name": "pairs", "join": {"with": "right", "on": ["k"], "select": {"n": "m"}, **settings}},
    ]  # fmt: skip
    kind = {"mode": "streaming"} if stream else {"laterRuns": "incremental"}
    del job.define(sink=sink, sources=sources, steps=steps, **kind).spec["source"]
    return lambda: sorted((row["n"], row.get("m")) for row in job.rows())


@pytest.mark.parametrize("kind", ["report", "window"])
def test_each_row_counts_once_through_kills_and_rescaling(job, kind):
    dice, expected = random.Random(SEED), Counter()
    run = ("run",) if kind == "report" else IDLE
    job.define(sink=REPLACE, laterRuns="incremental", steps=[CHECK, TOTALS]) if kind == "report" else job.define(STREAM, steps=[CHECK, HOURLY], mode="streaming")
    for turn in range(2 + KILLS):
        rows = [row(dice.randrange(50), dice.choice([1, -1]) * dice.randrange(1, 10**9)) for _ in range(2000)]
        job.add(rows)
        for one in rows:
            expected[one["k"]] += abs(one["n"])
        job.spec |= {"parallelism": dice.randint(1, 4), "checkpoint": {"interval": "20ms"}}
        for words in [run, *dice.choices([run, REPAIR, REPAIR], k=2)]:
            if turn and dice.random() < 0.5:
                job.start(*words)
                time.sleep(dice.random() * 0.6)
                job.kill()
            else:
                job.run(*words)
    for words in run, REPAIR, run, run + ("--final",) * (kind == "window"):
        job.run(*words)
    assert totals(job) == sorted(expected.items()) and still_open(job) == []


@pytest.mark.parametrize("on_late", ["dlq", "drop"])
def test_only_open_windows_take_rows(job, on_late):
    job.add([row("a", 1), row("a", -2), row("a", 4, "11:00"), row("a", -8, "11:01")])
    job.define(STREAM, steps=[CHECK, {**HOURLY, "aggregate": HOURLY["aggregate"] | {"onLate": on_late}}], mode="streaming").run(*IDLE)
    assert "1 would fail again" in job.run(*REPAIR, "--dry-run")
    job.fails("behind the watermark", *REPAIR)
    job.run(*IDLE, "--final")
    assert totals(job) == [("a", 1), ("a", 12)] and still_open(job) == [("totals", "late", 2)]


def test_a_quiet_stream_takes_rows_while_it_runs(job):
    job.add([row("a", 1), row("a", -2)])
    updates = {"aggregate": TOTALS["aggregate"] | {"emit": "updates"}}
    port = job.define(STREAM, steps=[CHECK, updates], mode="streaming", checkpoint={"interval": "100ms"}).cluster(TOKENS)
    apply(job, port)
    until(lambda: job.rows() and job.dead_letters())
    request(port, "dead-letters/replay", correct="n = -n")
    until(lambda: totals(job) == [("a", 1), ("a", 3)])


def test_both_inputs_of_a_join_take_rows(job, other):
    for one in job, other:
        one.add(row(k, n) | {"side": side} for k, pair in enumerate([(1, 2), (-3, 4), (5, -6), (-7, -8)]) for side, n in enumerate(pair))
    pairs, appended = join(job, REPLACE, type="left"), join(other, type="left")
    job.run(), job.run(*REPAIR), job.run()
    assert pairs() == [(1, 2), (3, 4), (5, 6), (7, 8)]
    other.run(), other.fails("could change results that were appended", *REPAIR), other.run()
    assert appended() == [(1, 2), (3, 4), (5, None), (7, None)] and len(still_open(other)) == 2


def test_rows_that_failed_in_a_join_return_to_their_own_input(job):
    job.add(row(n // 2, n + 1, at) | {"side": n % 2} for n, at in enumerate(["10:00", None, None, "10:00"]))
    pairs = join(job, stream=STREAM, within="1h")
    job.run(*IDLE), job.run("dlq", "replay", "--correct", "t = '2024-01-01T10:05:00Z'"), job.run(*IDLE)
    assert pairs() == [(1, 2), (3, 4)]


def test_appended_totals_take_no_rows(job):
    job.add([row("a", 1), row("a", -2)])
    job.define(steps=[CHECK, TOTALS]).run(), job.fails("no longer holds their state", *REPAIR), job.run()
    assert totals(job) == [("a", 1)] and still_open(job) == [("check", "validate-failed", -2)]


def test_waiting_rows_are_not_lost_in_an_edit_or_doubled_by_a_reset(job, other):
    job.add([row("a", -2)])
    job.define(STREAM, steps=[CHECK, HOURLY], mode="streaming").run(*IDLE), job.run(*REPAIR)
    job.spec["steps"] = [CHECK, HOURLY | {"name": "renamed"}]
    job.run(*IDLE, "--accept-state-loss"), job.run(*IDLE)
    assert still_open(job) == [("totals", "replay-missed", 2)]

    other.add([row("a", 1), row("a", -2)])
    other.define(sink=REPLACE, laterRuns="incremental", steps=[CHECK, TOTALS]).run(), other.run(*REPAIR), other.run("run", "--reset")
    assert totals(other) == [("a", 1)]
    other.run(*REPAIR), other.run()
    assert totals(other) == [("a", 3)]


def test_rows_that_missed_an_edited_self_join_can_be_replayed(job):
    job.add([row(1, 1), row(2, -2)])
    job.define(sink=REPLACE, laterRuns="incremental", steps=[CHECK, {"name": "pairs", "join": {"with": "check", "on": ["k"], "select": {"n": "m"}}}]).run()
    job.run(*REPAIR)
    job.spec["steps"].append({"drop": ["t"]})
    job.run(), job.run("dlq", "replay"), job.run()
    assert totals(job) == [(1, 1), (2, 2)] and still_open(job) == []


def test_replayed_rows_are_not_taken_for_a_table_that_was_delivered_again(job):
    job.add(row(0, n) | {"side": side} for side, n in [(0, 1), (0, -2), (1, 3), (1, -4)])
    pairs = join(job)
    job.run(), job.run(*REPAIR), job.run()
    assert pairs() == [(1, 3), (1, 4), (2, 3), (2, 4)]


def test_a_row_that_has_passed_an_inbox_is_not_corrected_twice(job):
    job.add([row(1, 1), row(2, -2)])
    job.define(sink=REPLACE, laterRuns="incremental", steps=[CHECK, {"name": "pairs", "join": {"with": "check", "on": ["k"], "select": {"n": "m"}}}]).run()
    add = "dlq", "replay", "--correct", "n = n + 10"
    # After an edit the replay does not run the job, so the row waits in the inbox.
    job.spec["dlq"]["maxRetries"] = 5
    job.run(*add)
    job.spec["steps"].append({"drop": ["t"]})
    job.run()
    assert "are skipped" in job.run(*add)
    job.run("dlq", "replay"), job.run()
    assert totals(job) == [(1, 1), (2, 8)]
