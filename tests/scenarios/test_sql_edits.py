"""Random edits of streaming queries. `plan` announces what happens to the state, and DuckDB computes the result that follows from that."""

import copy
import json
import os
import random
from dataclasses import dataclass, field

import pytest
from rigs import SEED

SEEDS = range(SEED, SEED + int(os.environ.get("EDIT_SEEDS", 1)))
KINDS, BATCH = ["sale", "refund", "fee", "tax"], 48
FUNCTIONS = {"total": "sum(v)", "most": "max(v)", "least": "min(w)", "n": "count(*)"}


@dataclass
class Query:
    """`branches` and `functions` have the id of the first row that each has seen."""

    family: str
    branches: dict = field(default_factory=lambda: {"sale": 0, "refund": 0})
    functions: dict = field(default_factory=lambda: {"total": 0})
    keys: list = field(default_factory=lambda: ["k", "g"])
    wrapped: bool = False
    having: str = ""

    def branch(self, kind, oracle):
        since, keys = self.branches[kind], ", ".join(self.keys)
        rows = f"u = '{kind}'" + (f" AND id >= {since}" if oracle else "")
        if self.family == "over":
            return f"SELECT '{kind}' AS kind, id, sum(v) OVER (PARTITION BY {keys} ORDER BY t) AS total FROM e WHERE {rows}"
        if self.family == "join":
            on = " AND ".join(f"a.{key} = b.{key}" for key in self.keys)
            side = f"(SELECT * FROM e WHERE {rows})"
            return f"SELECT '{kind}' AS kind, a.id, b.v FROM {side} a JOIN {side} b ON {on} AND b.t BETWEEN a.t AND a.t + INTERVAL '10 minutes'"
        # A function is null in the windows that were open before it was added.
        calls = [f"CASE WHEN min(id) >= {first} THEN {FUNCTIONS[name]} END AS {name}" if oracle else f"{FUNCTIONS[name]} AS {name}"
                 for name, first in self.functions.items()]
        table, window = ("e", "hour(t)") if oracle else ("tumble(e, INTERVAL '1 hour')", "window_end")
        return f"SELECT '{kind}' AS kind, k, {', '.join(calls)} FROM {table} WHERE {rows} GROUP BY {keys}, {window} {self.having}"

    def sql(self, oracle=False):
        text = " UNION ALL ".join(self.branch(kind, oracle) for kind in self.branches)
        return f"WITH inner_query AS ({text}) SELECT * FROM inner_query" if self.wrapped else text

    def edit(self, dice, now):
        """Returns whether the state is still right."""
        def shuffled(items):
            return dict(dice.sample(list(items.items()), len(items)))

        match dice.choice(["branch", "branch", "order", "keys", "with", "other key", *["function", "having"] * (self.family == "aggregate")]):
            case "branch":
                self.branches = shuffled({dice.choice(KINDS): now} | self.branches)
            case "order":
                self.branches = dict(reversed(self.branches.items()))
            case "keys":
                self.keys.reverse()
            case "with":
                self.wrapped = not self.wrapped
            case "function":
                self.functions = shuffled({dice.choice(list(FUNCTIONS)): now} | self.functions)
            case "having":
                is_kept = dice.random() < 0.5
                self.having = f"HAVING sum({'v' if is_kept else 'w'}) > 150"
                return is_kept
            case _:
                self.keys = ["k", "w"]
                return False
        return True


def event(id, seconds, **values):
    time = f"2026-01-01T{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}Z"
    return {"id": id, "u": KINDS[id % 4], "k": id // 4 % 2, "g": id // 8 % 3, "t": time, **values}


def define(job, sql, **spec):
    schema = dict.fromkeys(["id", "k", "g", "v", "w"], "int64") | {"u": "string", "t": "timestamp"}
    sinks = [{"name": name, "from": input, "file": {"path": name + "/", "format": "ndjson"}} for name, input in [("out", "q"), ("seen", "e")]]
    source = {"name": "e", "file": {"path": "in/*.ndjson", "pollInterval": "100ms"}, "schema": schema, "eventTime": {"column": "t"}}
    job.spec = {"checkpoint": {"interval": "100ms"}, "source": source, "steps": [{"name": "q", "sql": sql}], "sinks": sinks, **spec}


def read(job, rows, *flags):
    job.add(rows)
    job.start("run", *flags)
    job.until(lambda: any(f'"id":{rows[-1]["id"]},' in file.read_text() for file in job.folder.glob("seen/*.ndjson")))
    job.stop()


def same_rows(job, result):
    assert sorted(json.dumps([row.get(name) for name in result.columns]) for row in job.rows()) == sorted(map(json.dumps, result.fetchall()))


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("family", ["aggregate", "over", "join"])
def test_random_edits(family, seed, job, db):
    dice, query = random.Random(f"{seed} {family}"), Query(family)
    for now in range(0, 5 * BATCH, BATCH):
        if now:
            edited = copy.deepcopy(query)
            is_right = edited.edit(dice, now)
            define(job, edited.sql())
            announced = "\n".join(line for line in job.run("plan").splitlines() if line.startswith("  state "))
            context = f"{query.sql()}\n{edited.sql()}\n{announced}"
            assert ("state dropped" not in announced and "state rebuilt" not in announced) == is_right, context
            assert ("null" in announced) or edited.functions.keys() == query.functions.keys(), context
            if is_right:
                query = edited
            else:
                job.fails("--accept-state-loss")
        define(job, query.sql(), parallelism=dice.randint(1, 3))
        read(job, [event(id, id, v=dice.randrange(99), w=dice.randrange(99)) for id in range(now, now + BATCH)])
    read(job, [event(id, id, v=90, w=1) for id in range(4000, 4000 + BATCH)], "--final")
    db.execute("CREATE TABLE e AS FROM 'in/*.ndjson'")
    same_rows(job, db.sql(query.sql(oracle=True)))


def test_a_running_total_gets_another_column(job):
    for id, more in enumerate(["", "u,"]):
        define(job, f"SELECT id, {more} sum(v) OVER (PARTITION BY k ORDER BY t) AS total FROM e")
        read(job, [event(n, n, v=2**n) for n in (2 * id, 2 * id + 1)], *["--final"] * id)
    assert sorted(row["total"] for row in job.rows()) == [1, 3, 7, 15]


def test_over_forgets_only_the_keys_that_no_frame_reaches(job, db):
    sql = "SELECT id, sum(v) OVER (PARTITION BY k ORDER BY t RANGE BETWEEN INTERVAL '1 minute' PRECEDING AND CURRENT ROW) AS total FROM e"
    dice, sizes = random.Random(SEED), []
    for turn, ids in enumerate([range(4000), range(4000, 4001), range(4001, 40000), range(40000, 40001)]):
        # A rescale rewrites the state without its deleted records.
        define(job, sql, parallelism=1 + turn % 2)
        read(job, [event(id, id, k=id - dice.randrange(90), v=id) for id in ids], *["--final"] * (turn == 3))
        tasks = json.loads(max(job.folder.glob(".conveyor/**/manifests/*.json")).read_text())["tasks"]
        sizes.append(sum(part["bytes"] for task in tasks for part in task.get("ack", task).get("state", {}).values()))
    db.execute("CREATE TABLE e AS FROM 'in/*.ndjson'")
    same_rows(job, db.sql(sql))
    assert 0 < sizes[3] < 2 * sizes[1] + 200_000


def test_a_value_is_not_made_up_from_an_aggregate_that_was_not_kept(job):
    sql = "SELECT k, sum(v) AS total {} FROM tumble(e, INTERVAL '1 hour') GROUP BY k, window_end"
    define(job, sql.format(""))
    read(job, [event(0, 0, v=5, w=5)])
    for added in "coalesce(sum(w), 0)", "CASE WHEN max(v) > 3 THEN 'alert' ELSE 'ok' END", "greatest(max(w), sum(v))", "concat('n=', count(*))", "list_sum([sum(v), sum(w)])":
        define(job, sql.format(f", {added} AS added"))
        assert "which was not kept" in job.run("plan"), added
    define(job, sql.format(", coalesce(sum(v), 0) AS kept, round(sum(w) / 2) AS added"))
    read(job, [event(1, 1, v=1, w=1)], "--final")
    assert [(row["kept"], row.get("added")) for row in job.rows()] == [(6, None)]
