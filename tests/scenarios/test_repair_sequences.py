"""Damaged rows in a random pipeline with branches, which is edited and then repaired through kills. REPAIR_SEEDS sets the number of sequences.

The oracle is a Python function for each step.
"""

import hashlib
import json
import os
import random
import time
from collections import namedtuple

import pytest
from rigs import SEED
from test_repair import query

SEEDS = range(SEED, SEED + int(os.environ.get("REPAIR_SEEDS", 6)))
Step = namedtuple("Step", "spec run")
Branch = namedtuple("Branch", "when takes steps")
REPAIRS = {
    "code = 'cast-failed'": "n = replace(n, 'x', '')",
    "code <> 'cast-failed' AND n < 0": "n = -n",
    "code <> 'cast-failed' AND n > 0 AND country = lower(country)": "country = upper(country)",
}
CONDITIONS = {None: lambda row: True, "n > 5": lambda row: row["n"] > 5, "n <= 5": lambda row: row["n"] <= 5}


class Failed(Exception):
    pass


def check(row):
    if row["n"] <= 0 or not row["country"].isupper():
        raise Failed
    return row


def without(row, name):
    return {key: value for key, value in row.items() if key != name}


CHECK = Step({"validate": {"rules": {"positive": "n > 0", "upper": "country = upper(country)"}}}, check)
CLEAN = Step({"compute": {"country": "upper(country)"}}, lambda row: row | {"country": row["country"].upper()})
CHOICES = {
    "total": lambda k: Step({"compute": {"total": f"n * price + {k}"}}, lambda row: row | {"total": row["n"] * row["price"] + k}),
    "skip": lambda k: Step({"filter": f"n <> {k}"}, lambda row: row if row["n"] != k else None),
    "abroad": lambda k: Step({"filter": "country <> 'FR'"}, lambda row: row if row["country"] != "FR" else None),
    "hide": lambda k: Step({"mask": {"mail": "hash"}}, lambda row: row | {"mail": hashlib.sha256(row["mail"].encode()).hexdigest()}),
    "label": lambda k: Step({"sql": f"SELECT *, country || '-{k}' AS label FROM input"}, lambda row: row | {"label": f"{row['country']}-{k}"}),
    "remark": lambda k: Step({"rename": {"note": "remark"}}, lambda row: without(row, "note") | {"remark": row["note"]}),
    "spread": lambda k: Step({"compute": {"twice": f"{k} * n"}, "parallelism": 2}, lambda row: row | {"twice": k * row["n"]}),
}


class Shape:
    """A trunk and a branch for each sink. Either the trunk checks the rows, or branches do."""

    def __init__(self, dice):
        self.dice = dice
        conditions = dice.choice([[None], [None, None], ["n > 5", "n <= 5"], [None, "n > 5", "n <= 5"]])
        self.trunk, self.branches = {}, {f"s{at}": Branch(when, CONDITIONS[when], {}) for at, when in enumerate(conditions)}
        for name in dice.sample(sorted(CHOICES), dice.randint(2, 6)):
            self.add(name)
        checked = [self.trunk] if dice.random() < 0.5 else [branch.steps for branch in self.branches.values()]
        # A branch without a check keeps the damaged rows.
        for steps in checked[dice.random() < 0.4 and len(checked) > 1 and conditions[0] is None :]:
            self.insert(steps, "check", CHECK, dice.randint(len(steps) // 2, len(steps)))

    def lists(self):
        return [self.trunk, *(branch.steps for branch in self.branches.values())]

    @staticmethod
    def insert(steps, name, step, at):
        items = list(steps.items())
        steps.clear()
        steps.update([*items[:at], (name, step), *items[at:]])

    def add(self, name):
        steps = self.dice.choice([self.trunk, self.trunk, *self.lists()])
        self.insert(steps, name, CHOICES[name](self.dice.randint(1, 9)), self.dice.randint(0, len(steps)))

    def edit(self):
        name = self.dice.choice(sorted(CHOICES))
        steps = next((steps for steps in self.lists() if name in steps), None)
        if self.dice.random() < 0.3:
            self.insert(self.trunk, "clean", CLEAN, 0)
        elif steps is None:
            self.add(name)
        elif self.dice.random() < 0.3:
            del steps[name]
        else:
            steps[name] = CHOICES[name](self.dice.randint(1, 9))

    def define(self, job, mode):
        steps, sinks, fork = [], [], "in"
        for name, step in self.trunk.items():
            steps.append({"name": name, "from": fork, **step.spec})
            fork = name
        for sink, branch in self.branches.items():
            last = fork
            for name, spec in [*[("way", {"filter": branch.when})] * bool(branch.when), *((name, step.spec) for name, step in branch.steps.items())]:
                steps.append({"name": f"{sink}-{name}", "from": last, **spec})
                last = f"{sink}-{name}"
            sinks.append({"name": sink, "from": last, "file": {"path": f"{sink}/", "format": "ndjson"}})
        job.define({"file": {"path": "in/*.csv"}, "schema": {"n": "int64"}}, steps=steps, sinks=sinks, laterRuns=mode)
        del job.spec["sink"]

    def result(self, sink, record):
        """The row that a sink gets, or None."""
        branch, row = self.branches[sink], record
        if isinstance(row["n"], str):
            raise Failed
        for run in [*(step.run for step in self.trunk.values()), lambda row: row if branch.takes(row) else None, *(step.run for step in branch.steps.values())]:
            row = row and run(row)
        return row

    def outcome(self, sink, record):
        try:
            return self.result(sink, record)
        except Failed:
            return Failed


def damaged(dice, record):
    return record | dice.choice([{}, {}, {"n": -record["n"]}, {"n": f"x{record['n']}"}, {"country": record["country"].lower()}])


def replay(job, dice, *words):
    for _ in range(dice.randint(0, 2)):
        process = job.start("dlq", "replay", *words)
        while process.poll() is None and "re-enter" not in job.log():
            time.sleep(0.002)
        time.sleep(dice.random() * 0.06)
        process.kill()
        assert process.wait() in (0, -9), job.log()
    assert "skip the steps" not in job.run("dlq", "replay", *words)


def written(job, sink):
    rows = [json.loads(line) for file in job.folder.glob(f"{sink}/*.ndjson") for line in file.read_text().splitlines()]
    assert len({row["id"] for row in rows}) == len(rows), f"{sink} has a row twice"
    return {row["id"]: row for row in rows}


@pytest.mark.parametrize("seed", SEEDS)
def test_a_repaired_row_is_written_as_a_corrected_input_gives_it(seed, job):
    dice, mode = random.Random(seed), ["incremental", "rebuild"][seed % 2]
    clean = [{"id": id, "n": dice.randint(1, 9), "price": dice.randint(1, 50), "country": dice.choice(["DE", "FR", "AT"]), "mail": f"u{id}@x", "note": f"t{id}"} for id in range(120)]
    given = [damaged(dice, record) for record in clean]
    (job.folder / "in/orders.csv").write_text("".join(",".join(map(str, line)) + "\n" for line in [clean[0], *(record.values() for record in given)]))
    shape = Shape(dice)
    shape.define(job, mode)
    job.run()
    first = {sink: [shape.outcome(sink, record) for record in given] for sink in shape.branches}
    has_failed = [any(outcomes[id] is Failed for outcomes in first.values()) for id in range(len(given))]
    for _ in range(dice.randint(1, 3)):
        shape.edit()
    shape.define(job, mode)
    for condition, correction in dice.sample(sorted(REPAIRS.items()), len(REPAIRS)):
        replay(job, dice, "--where", condition, "--correct", correction)
    assert query(job, "SELECT count(*) FROM dead_letters WHERE replay_status = 'open'") == [(0,)]
    job.run()
    for sink in shape.branches:
        expected = {}
        for id, before in enumerate(first[sink]):
            if mode == "rebuild":
                expected[id] = shape.outcome(sink, clean[id] if has_failed[id] else given[id])
            else:
                # An incremental job never takes back a row.
                expected[id] = before if isinstance(before, dict) or not has_failed[id] else shape.result(sink, clean[id])
        assert written(job, sink) == {id: row for id, row in expected.items() if isinstance(row, dict)}, json.dumps(job.spec["steps"])
