"""Corrections of columns from which others were derived, edited exports, and the reports that they belong to."""

import csv
import hashlib
import json

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from rigs import until
from test_repair import TOKENS, apply, dlq, orders, query, request

POSITIVE = {"name": "check", "validate": {"rules": {"positive": "n > 0"}}}


def test_derived_columns_are_computed_again_or_refused(job):
    job.add({"q": q, "price": 5, "shop": 1} for q in (-3, -4, -6))
    (job.folder / "shops.csv").write_text("shop,town\n1,a\n2,b\n")
    job.lookups["shops"] = {"file": {"path": "shops.csv"}}
    steps = [{"compute": {"total": "q * price"}}, {"rename": {"q": "n"}}, {"sql": "SELECT *, 60 // total AS part FROM input"}, {"lookup": {"table": "shops", "on": ["shop"]}}]
    job.define(steps=[*steps, POSITIVE]).run()
    # A correction of a computed column re-enters at the failed step.
    job.fails("`part` cannot be computed", "dlq", "replay", "--correct", "n = 1, total = 0")
    job.fails('`"town" = "town"`', "dlq", "replay", "--correct", "n = -n, total = 6, shop = 2")
    job.run("dlq", "replay", "--where", "n = -3", "--correct", 'n = -n, shop = 2, "town" = "town"')
    job.run("dlq", "replay", "--where", "n = -4", "--correct", "n = -n, total = 6")
    job.run("dlq", "replay", "--correct", "n = -n, shop = 2")
    found = sorted((row["n"], row["total"], row["part"], row["town"]) for row in job.rows())
    assert found == [(3, 15, 4, "a"), (4, 6, 10, "a"), (6, 30, 2, "b")]


@pytest.mark.parametrize("runs", ["incremental", "rebuild"])
def test_corrected_values_are_masked_once(runs, job):
    job.add([{"n": 1, "mail": "ada@x"}, {"n": -2, "mail": None}, {"n": -3, "mail": "ada@x"}, {"n": -4, "mail": "typo"}, {"n": -5, "mail": "typo"}])
    steps = [{"mask": {"mail": "hash"}}, {"rename": {"mail": "contact"}}, {"compute": {"tag": "left(contact, 5)"}}, POSITIVE | {"parallelism": 3}]
    job.define(steps=steps, laterRuns=runs).run()
    job.fails("correct the column that it comes from", "dlq", "replay", "--correct", "n = -n, tag = 'ada@x'")
    job.fails("in clear text", "dlq", "replay", "--where", "n = -4", "--correct", "n = -n, contact = contact || '@x'")
    job.run("dlq", "replay", "--where", "n = -4", "--correct", "n = -n, contact = 'ada@x'")
    job.run("dlq", "replay", "--where", "n > -4", "--correct", "n = -n, contact = coalesce(contact, 'ada@x')")
    dlq(job, "export", file := job.folder / "failed.ndjson", "--where", "n = -5")
    file.write_text(json.dumps(json.loads(file.read_text()) | {"n": 5, "contact": "ada@x"}))
    job.run("dlq", "replay", "--from", file)
    job.run()
    digest = hashlib.sha256(b"ada@x").hexdigest()
    assert sorted((row["n"], row["contact"], row["tag"]) for row in job.rows()) == [(n, digest, digest[:5]) for n in range(1, 6)]


def test_a_corrected_member_is_masked(job):
    job.add([{"n": n, "who": {"mail": mail, "town": "a"}} for n, mail in [(-1, "ada@x"), (-2, None)]])
    job.define(steps=[{"mask": {"who.mail": "hash"}}, POSITIVE]).run()
    job.run("dlq", "replay", "--correct", "n = -n, who = named_struct('mail', coalesce(who['mail'], 'ada@x'), 'town', 'b')")
    assert [row["who"] for row in job.rows()] == [{"mail": hashlib.sha256(b"ada@x").hexdigest(), "town": "b"}] * 2


@pytest.mark.parametrize("form", ["ndjson", "parquet", "csv", "excel.csv"])
def test_an_edited_export_is_replayed(form, job):
    orders(job, ["-1,1.50,NA,007", "-2,x,AT,=1+1", '-3,3.50,,"a;b"'], [{"compute": {"double": "2 * n"}}, POSITIVE]).run()
    dlq(job, "export", file := job.folder / f"failed.{form}", *["--spreadsheet"] * (form == "excel.csv"))
    read = {"ndjson": lambda: map(json.loads, file.open()), "parquet": lambda: pq.read_table(file).to_pylist()}.get(form, lambda: csv.DictReader(file.open()))
    rows = [row | {"n": -int(row["n"]), "amount": row["amount"].replace("x", "2.50")} for row in read()]
    if form == "parquet":
        pq.write_table(pa.Table.from_pylist(rows), file)
    elif form == "ndjson":
        file.write_text("".join(json.dumps(row) + "\r\n" for row in rows), "utf-8-sig")
    else:
        with file.open("w", encoding="utf-8" if form == "csv" else "utf-8-sig", newline="") as out:
            csv.writer(out, delimiter="," if form == "csv" else ";").writerows([rows[0].keys(), *(row.values() for row in rows)])
    job.run("dlq", "replay", "--from", file)
    found = sorted((row["n"], row["double"], float(row["amount"]), row.get("country") or "", row["code"]) for row in job.rows())
    assert found == [(1, 2, 1.5, "NA", "007"), (2, 4, 2.5, "AT", "=1+1"), (3, 6, 3.5, "", "a;b")]


def test_a_replay_through_the_api_updates_a_finished_report(job):
    orders(job, ["1,1,AT,x", "-2,1,AT,order-7"], [POSITIVE, {"aggregate": {"compute": {"n": "sum(n)"}}}])
    job.spec["sink"]["file"]["existing"] = "replace"
    job.spec["laterRuns"] = "incremental"
    apply(job, port := job.cluster(TOKENS))
    until(lambda: json.load(request(port, "status"))["phase"] == "finished")
    listed = json.load(request(port, "dead-letters/rows?fields=true"))
    letter = dict(zip((column["name"] for column in listed["columns"]), listed["rows"][0]))
    assert (letter["column_name"], letter["source_line"]) == ("n", "-2,1,AT,order-7")
    request(port, "dead-letters/replay", correct="n = -n")
    until(lambda: (status := json.load(request(port, "status")))["phase"] == "finished" and status["incarnation"] > letter["incarnation"])
    assert job.numbers() == [3]


def test_the_greatest_of_numbers_that_are_text(job):
    orders(job, ["-1,94.50,AT,a", "-2,432.00,DE,b", "3,-,AT,c"], [POSITIVE]).run()
    assert query(job, "SELECT max(TRY_CAST(amount AS DOUBLE)) AS a, max(n) AS n, max(country) AS c FROM dead_letters") == [(432, 3, "DE")]
    assert query(job, "SELECT max(amount) FROM (SELECT TRY_CAST(amount AS DOUBLE) AS amount FROM dead_letters)") == [(432,)]
    assert query(job, "SELECT max(amount), min(amount) FROM dead_letters") == [("432.00", "94.50")]
