"""Property tests of `aggregate`, `top` and `join` against DuckDB: `window_laws.py SCRIPTED SEEDS|sample FIRST`.

1. The output and the dead letters are SQL's answer, whatever the batches, parallelism, kills, combining and memory budget.
2. The counts of tumbling windows and the dead letters add up to the rows read.
3. Drains change nothing; without late rows a stream with `--final` equals the job; the last update equals the final result.
4. Short windows rolled up equal long ones; `every` equal to `size` is a tumbling window.
5. No step emits a row behind its watermark, even after a restart.
6. State stops growing under a moving watermark: see `state_bounds.py`.
7. Local days leave no gap in any zone.

The seed selects a case and makes all its random choices. `Trial.check` tests laws 1 and 5 for each.
"""

import math
import sys
from collections import Counter
from dataclasses import replace
from itertools import pairwise
from random import Random

from events import DAY
from pipeline import Pipeline, Relation
from scripts import Engine, Violation, require
from steps import Call, Fixed, Session, Window, aggregate, draw_call, draw_key, join, plain, sql, top
from trial import Trial, expected, results, same

COUNT = {"v": plain("count(*)")}


def rows_of(p: Pipeline, name: str) -> Relation:
    rows = p.source(name)
    if p.chance(0.1):
        # Another branch gets the late rows too.
        p.outputs.append(rows)
    return p.filter(rows) if p.chance(0.2) else rows


def any_fixed(p: Pipeline) -> Fixed:
    return Fixed.draw(p, hopping=p.chance(0.45))


def any_window(p: Pipeline) -> Window:
    return Session(p.ticks(1, 2, 5)) if p.chance(0.3) else any_fixed(p)


def last_step(p: Pipeline, rows: Relation, ranks: bool) -> Relation:
    window = None if not rows.time or p.chance(0.2) else any_fixed(p) if ranks else any_window(p)
    if isinstance(window, Session):
        return aggregate(p, rows, window)
    updates = p.streaming and not window or p.chance(0.25)
    return top(p, rows, window, updates=updates) if ranks else aggregate(p, rows, window, updates=updates)


def any_join(p: Pipeline, keep_time: bool = False) -> Relation:
    left = rows_of(p, "a")
    form = "whole" if not p.streaming and not keep_time and p.chance(0.6) else p.random.choice(["interval", "interval", "asOf"])
    return join(p, left, left if p.chance(0.2) else rows_of(p, "b"), form, keep_time=keep_time)


def one_aggregate(trial: Trial, random: Random, ranks: bool = False) -> None:
    p = Pipeline.draw(random)
    if not p.streaming and p.chance(0.3):
        p.late = None
    rows = p.filter(p.source("a"), p.source("b")) if p.chance(0.15) else rows_of(p, "a")
    p.outputs.append(last_step(p, rows, ranks))
    trial.check(p)


def one_top(trial: Trial, random: Random) -> None:
    one_aggregate(trial, random, ranks=True)


def one_join(trial: Trial, random: Random) -> None:
    p = Pipeline.draw(random)
    p.outputs.append(any_join(p))
    trial.check(p)


def many_rows(trial: Trial, random: Random) -> None:
    p = replace(Pipeline.draw(random), wide=True, many=True)
    p.outputs.append(any_join(p) if p.chance(0.4) else last_step(p, p.source("a"), ranks=p.chance(0.3)))
    trial.check(p)


def group_by(trial: Trial, random: Random) -> None:
    p = Pipeline.draw(random, streaming=False)
    p.outputs.append(sql(p, rows_of(p, "a")))
    trial.check(p)


def after_windows(trial: Trial, random: Random) -> None:
    p = Pipeline.draw(random)
    if p.chance(0.2):
        output = last_step(p, top(p, rows_of(p, "a"), any_fixed(p)), ranks=False)
    else:
        rows = aggregate(p, rows_of(p, "a"), any_window(p))
        key = ["window_end", *draw_key(p, rows)[1:]]
        output = top(p, rows, None, key) if p.chance(0.5) else aggregate(p, rows, None, key) if p.chance(0.5) else last_step(p, rows, False)
    p.outputs.append(output)
    trial.check(p)


def after_join(trial: Trial, random: Random) -> None:
    p = Pipeline.draw(random)
    if p.chance(0.3):
        left, right = rows_of(p, "a"), rows_of(p, "b")
        first, second = random.sample(["interval", "asOf"], 2)
        p.outputs.append(join(p, join(p, left, right, first, keep_time=True), right, second))
    else:
        p.outputs.append(last_step(p, any_join(p, keep_time=p.chance(0.8)), ranks=p.chance(0.4)))
    trial.check(p)


def window_join(trial: Trial, random: Random) -> None:
    p = Pipeline.draw(random)
    window, key = any_fixed(p), p.some(["k", "g"], 0, 1)
    left, right = (aggregate(p, rows_of(p, name), window, key) for name in "ab")
    p.outputs.append(join(p, left, right, "window", random.sample([*key, "window_end"], len(key) + 1)))
    trial.check(p)


def inexact_results_repeat(trial: Trial, random: Random) -> None:
    """Law 1, where DuckDB's answer is only close."""
    p = Pipeline.draw(random)
    calls = {"total": plain("sum(wild)"), "mean": plain("avg(wild)"), "price": plain("avg(d)"), "ids": Call("approx_distinct(id)", "count(id)")}
    p.outputs = [output := aggregate(p, p.source("a"), any_window(p), ["g"], calls=calls)]
    first, second = (results(trial.run(p), output) for _ in range(2))
    same("two schedules", first, second)
    exact = {row[:3]: row[3:] for row in expected(output)}
    same("groups", [row[:3] for row in first], list(exact))
    for row in first:
        for have, want, (relative, absolute) in zip(row[3:], exact[row[:3]], [(1e-12, 0), (1e-12, 0), (0, 1e-5), (0.05, 1)]):
            close = have == want or None not in (have, want) and math.isclose(have, want, rel_tol=relative, abs_tol=absolute)
            require(close, f"{row} is not close to {exact[row[:3]]}")


def counts_add_up(trial: Trial, random: Random) -> None:
    """Law 2."""
    p = replace(Pipeline.draw(random), late=random.choice(["keep", "keep", "dlq"]), on_late="dlq")
    p.outputs = [output := aggregate(p, p.source("a"), Fixed.draw(p, hopping=False), calls=COUNT)]
    outcome = trial.check(p)
    counted, letters, read = sum(row[-1] for row in results(outcome, output)), len(outcome["letters"]), sum(map(len, p.rows["a"]))
    require(counted + letters == read, f"{counted} counted and {letters} dead letters, but {read} rows read")


def stream_equals_job(trial: Trial, random: Random) -> None:
    """Law 3: both must equal the same table."""
    p = Pipeline.draw(random, streaming=True)
    p.lateness = p.disorder + 1
    p.outputs.append(any_join(p) if p.chance(0.4) else last_step(p, p.source("a"), ranks=p.chance(0.3)))
    trial.check(p, ["drain", "drain"])
    trial.check(replace(p, streaming=False), [])


def drain_keeps_open_windows(trial: Trial, random: Random) -> None:
    """Law 3: after a drain, exactly the windows that the watermark has reached are written."""
    p = Pipeline.draw(random, streaming=True)
    rows = p.source("a")
    p.outputs = [output := top(p, rows, any_fixed(p)) if p.chance(0.3) else aggregate(p, rows, any_window(p))]
    newest = min(max((row["t"] for row in split if row["t"] is not None), default=-2**62) for split in p.rows["a"])
    watermark = newest - p.lateness * p.timeline.tick
    same(f"windows up to {watermark}", results(trial.run(p, close=False), output), expected(output, f"window_end <= {watermark}"))


def last_update_is_final(trial: Trial, random: Random) -> None:
    """Law 3."""
    p = Pipeline.draw(random)
    rows, window = p.source("a"), any_fixed(p) if p.streaming else None
    key, calls = draw_key(p, rows), {name: draw_call(p, rows.columns, may_overflow=False) for name in "xy"}
    p.outputs = [aggregate(p, rows, window, key, updates, calls) for updates in (True, False)]
    outcome = trial.check(p)
    same("last updates", *(results(outcome, output) for output in p.outputs))


def windows_roll_up(trial: Trial, random: Random) -> None:
    """Law 4. No row is late, since one can be late for its minute but not for its hour."""
    p = Pipeline.draw(random)
    p.lateness = p.disorder + 1
    rows, long = p.source("a"), Fixed.draw(p, hopping=False)
    key, calls = draw_key(p, rows), {"v": plain("sum(v)"), "id": plain("max(id)")}
    short = aggregate(p, rows, Fixed(p.timeline.tick // (2 if long.zone else 1)), key, calls=calls)
    ways = [(rows, long), (short, long), (rows, replace(long, every=long.size))]
    p.outputs = [aggregate(p, source, window, key, calls=calls) for source, window in ways]
    outcome = trial.check(p)
    direct, rolled_up, hopping = (results(outcome, output) for output in p.outputs)
    same("rolled up", rolled_up, direct)
    same("`every` equal to `size`", hopping, direct)


def local_days_leave_no_gap(trial: Trial, random: Random) -> None:
    """Law 7, with a row in every quarter of an hour around a change of the clocks."""
    p = Pipeline.draw(random, zoned=True)
    times = range(p.timeline.middle - DAY, p.timeline.middle + 2 * DAY, DAY // 96)
    rows = p.source("a", [[{"id": number, "t": time} for number, time in enumerate(times)]])
    p.outputs = [output := aggregate(p, rows, Fixed(DAY, zone=p.timeline.zone), [], calls=COUNT)]
    days = sorted(results(trial.check(p), output))
    require(all(day[1] == following[0] for day, following in pairwise(days)), f"a gap or overlap in {days}")
    require(sum(count for _, _, count in days) == len(times), f"{days} do not count {len(times)} rows")


CASES = [one_aggregate] * 5 + [one_join] * 5 + [one_top] * 3 + [after_windows, after_join] * 2 + [
    window_join, group_by, inexact_results_repeat, counts_add_up, stream_equals_job, drain_keeps_open_windows, last_update_is_final,
    windows_roll_up, local_days_leave_no_gap,
]

# The seeds of the ordinary run.
SAMPLE = [*range(40), 43, 44, 60, 69, 174]
# Each of these must occur in them and in any 300 seeds, or the generator has stopped testing it.
REQUIRED = {
    "tumbling", "hopping", "session", "zone", "updates", "top", "ties", "GROUP BY", "SELECT DISTINCT", "count rows", "count", "distinct",
    "sum", "avg", "min", "max", "bool_and", "bool_or", "first_value", "last_value", "expression", "inner asOf join", "left asOf join",
    "combining", "rescale with state", "rows read again", "rows after a watermark", "overflow in aggregate", "cast-failed in aggregate", "cast-failed in join",
    *(f"{kind} {form} join" for kind in ("inner", "left", "full") for form in ("interval", "window", "whole")),
    *(f"{what} in {step}" for what in ("late", "event-time-null", "spill") for step in ("aggregate", "top", "join")),
}


def main() -> None:
    engine, count, first = Engine(sys.argv[1]), sys.argv[2], int(sys.argv[3])
    seeds = SAMPLE if count == "sample" else list(range(first, first + int(count)))
    features: Counter[str] = Counter()
    failed = []
    for seed in seeds:
        trial, case = Trial(engine), many_rows if seed % 100 == 99 else CASES[seed % len(CASES)]
        try:
            case(trial, Random(seed))
        except Violation as violation:
            failed.append(seed)
            print(f"seed {seed}, {case.__name__}: {violation}\n{trial.description}\n", flush=True)
        features.update(trial.features)
    print(f"{len(seeds)} seeds exercised:", ", ".join(f"{name} {count}" for name, count in sorted(features.items())))
    if failed:
        sys.exit(f"failed seeds: {failed}; repeat one with WINDOWS_FIRST={failed[0]} WINDOWS_SEEDS=1")
    if (count == "sample" or len(seeds) >= 300) and (unused := REQUIRED - set(features)):
        sys.exit(f"no seed exercised {sorted(unused)}")


if __name__ == "__main__":
    main()
