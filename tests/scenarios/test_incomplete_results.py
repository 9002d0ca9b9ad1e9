"""A result that lacks failed rows says so until they are repaired. CHANGE_SEEDS sets the number of sequences."""

import json
import os
import random
import re
import time

import pytest
from rigs import SEED, until
from test_views import differs, view

PAYMENTS = """CREATE TABLE payments (id int PRIMARY KEY, shop int, amount numeric(8, 2), parts int);
    INSERT INTO payments SELECT i, i % 3, i, 1 FROM generate_series(1, 30) i"""
# The source cannot convert NaN, and the query cannot divide by zero.
TOTALS = "SELECT shop, sum(amount) AS total, sum(100 / parts) AS shares FROM payments GROUP BY shop"
FAILS = "amount = 'NaN' OR parts = 0"


@pytest.fixture
def shop(pg):
    pg.execute(PAYMENTS)
    pg.prepare_threshold = None
    return pg


def missing(said):
    found = re.search(r"the result is incomplete: it lacks (\d+) row", said)
    return int(found[1]) if found else 0


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("CHANGE_SEEDS", 1))))
def test_each_run_counts_the_rows_that_still_fail(shop, job, seed):
    dice, sql = random.Random(seed), TOTALS
    changes = [
        *(f"UPDATE payments SET {change} WHERE id % 7 = {{}}" for change in ("amount = 'NaN'", "amount = 2", "parts = 0", "parts = 2", "id = id + 700")),
        "DELETE FROM payments WHERE id % 14 = {}",
    ]
    shop.execute("UPDATE payments SET amount = 'NaN' WHERE id < 5; UPDATE payments SET parts = 0 WHERE id BETWEEN 4 AND 9")
    for event in ["first", *dice.sample(["nothing", "edit", "reset", "kill", "migrate", "rescale"], 6), "truncate"]:
        for change in dice.sample(changes, 2 if event != "nothing" else 0):
            shop.execute(change.format(dice.randrange(7)))
        if event == "edit":
            sql = sql.replace("AS shares", "AS shares, count(*) AS n")
        if event in ("migrate", "truncate"):
            shop.execute("ALTER TABLE payments ALTER amount TYPE numeric(8, 2) USING amount * 2" if event == "migrate" else "TRUNCATE payments")
        parallelism = 3 if event == "rescale" else dice.randint(1, 2)
        view(job, shop, sql).spec["parallelism"] = parallelism
        if event == "kill":
            job.start()
            time.sleep(dice.random())
            job.kill()
        said = job.run("run", *(["--reset"] if event == "reset" else []), *dice.choice([[], ["--quiet"]]))
        assert missing(said) == shop.execute(f"SELECT count(*) FROM payments WHERE {FAILS}").fetchone()[0], (event, said)
        assert not differs(shop, sql.replace("GROUP BY", f"WHERE NOT ({FAILS}) GROUP BY"))


def test_a_group_whose_total_overflows_is_missing_until_it_fits(pg, job):
    pg.execute("CREATE TABLE payments (id int PRIMARY KEY, shop int, amount numeric(38, 0)); INSERT INTO payments VALUES (1, 1, 9e37), (2, 1, 9e37), (3, 2, 1)")
    view(job, pg, sql := "SELECT shop, sum(amount) AS total FROM payments GROUP BY shop")
    for change, rows in ("SELECT", 1), ("UPDATE payments SET amount = 8e37 WHERE id = 1", 1), ("DELETE FROM payments WHERE id = 1", 0):
        pg.execute(change)
        assert missing(job.run()) == rows
    assert not differs(pg, sql)


def test_the_status_in_a_cluster_shows_it(shop, job, start_cluster):
    cluster = start_cluster(sidecars=2)
    cluster.apply(view(job, shop, TOTALS, mode="streaming").spec | {"parallelism": 2})
    shop.execute("UPDATE payments SET amount = 'NaN' WHERE id < 3; UPDATE payments SET parts = 0 WHERE id = 9")
    until(lambda: missing(cluster.ctl("describe", "case")) == 3)
    assert sum(map(int, re.findall(r'"missingRows": (\d+)', json.dumps(json.loads(cluster.ctl("describe", "case", "-o", "json")))))) == 3
    shop.execute("UPDATE payments SET amount = 1, parts = 1")
    until(lambda: not differs(shop, TOTALS) and not missing(cluster.ctl("describe", "case")))
