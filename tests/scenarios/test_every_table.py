"""The same loads, rebuilds, results and changes of columns in PostgreSQL, ClickHouse and Iceberg. TABLE_SEEDS sets the number of sequences."""

import json
import os
import random
import time
from decimal import Decimal

import pytest
from answers import difference
from outputs import TABLES, records
from rigs import SEED
from test_table_columns import load
from test_views import SHOP, TOTALS, view

pytestmark = pytest.mark.parametrize("out", TABLES, indirect=True)

IN_BERLIN = True
JOINED = "SELECT o.id, c.name, o.amount FROM orders o JOIN customers c ON c.id = o.customer"
QUERIES = [
    (TOTALS, ["shop"]),
    ("SELECT shop, max(items) AS most FROM orders GROUP BY shop", ["shop"]),
    ("SELECT shop, country, sum(amount) AS total FROM orders JOIN customers c ON c.id = customer GROUP BY 1, 2", ["shop", "country"]),
    ("SELECT id, shop AS total FROM orders WHERE items > 2", ["id"]),
    ("SELECT id, amount FROM orders WHERE items > 99", ["id"]),
    (JOINED, ["id"]),
]


@pytest.fixture
def shop(pg):
    pg.execute(SHOP)
    pg.prepare_threshold = None
    return pg


@pytest.fixture
def rows(out, request):
    """The current rows of a table with a key."""
    if "clickhouse" not in out.sink:
        return out.rows
    ch = request.getfixturevalue("ch")
    query = "SELECT * EXCEPT (_version, _deleted) FROM t FINAL SETTINGS output_format_json_quote_decimals = 1 FORMAT JSONEachRow"

    def read():
        decimals = [name for name, kind, *_ in ch("DESCRIBE t") if "Decimal" in kind]
        return [row | {name: row[name] and Decimal(row[name]) for name in decimals} for row in ch(query)]

    return read


def result(job, pg, out, sql, key, mode="job"):
    view(job, pg, sql, mode=mode).spec["sink"] = {"name": "out", **out.having(mode="changes", key=key)}
    return job


def differs(pg, rows, sql):
    theirs, ours = records(pg.execute(sql)), rows()
    if ours and theirs and sorted(ours[0]) != sorted(theirs[0]):
        return f"the columns are {list(ours[0])}"
    return difference(*([[row[name] for name in sorted(row)] for row in some] for some in (ours, theirs)))


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_a_load_adds_columns(out, rows, job, mode):
    for n, columns in enumerate([[], ["note"], []]):
        job.add([{"n": n} | dict.fromkeys(columns, "x")])
        source = {"file": {"path": "in/*.ndjson"}, "schema": {"n": "int64"} | dict.fromkeys(columns, "string")}
        job.define(source, out.having(mode=mode, **({"key": ["n"]} if mode == "upsert" else {}))).run()
    found = rows() if mode == "upsert" else out.rows()
    assert sorted((row["n"], row["note"]) for row in found) == [(0, None), (1, "x"), (2, None)]


@pytest.mark.parametrize("mode", ["append", "upsert"])
def test_a_load_widens_columns(out, rows, job, mode):
    def add(row, **types):
        job.add([row])
        source = {"file": {"path": "in/*.ndjson"}, "schema": {"n": "int64", "large": "int64"} | types}
        return job.define(source, out.having(mode=mode, **({"key": ["n"]} if mode == "upsert" else {}))).run()

    add({"n": 1, "count": 1, "price": 1.5, "weight": 1, "large": 2**53 + 1}, count="int32", price="decimal(4, 2)", weight="int64")
    wide = {"count": "int64", "price": "decimal(9, 2)", "note": "string"}
    add({"n": 2, "count": 2**40, "price": 12345.25}, weight="int64", **wide)
    add({"n": 3, "weight": 2.5}, weight="float64", **wide)
    add({"n": 4, "large": 0.5}, weight="float64", large="float64", **wide)
    found = {row["n"]: row for row in (rows() if mode == "upsert" else out.rows())}
    assert (found[1]["price"], found[2]["price"], int(found[2]["count"]), int(found[1]["large"])) == (1.5, 12345.25, 2**40, 2**53 + 1)
    # Iceberg cannot turn integers into floats, and no table does that if it would round one.
    assert sorted(found) == ([1, 2] if "iceberg" in out.sink else [1, 2, 3]) and len(found) + len(job.dead_letters()) == 4


@pytest.mark.parametrize("more", [{}, {"mode": "upsert", "key": ["N"]}])
def test_a_header_with_capitals_loads(out, rows, job, other, more):
    own = more | {"key": ["n"]} if more else {}
    other.name = "first"
    load(other, out.having(**own), "n,zip\n1,AB1\n", laterRuns="incremental").run()
    load(job, out.having(**more), "N,Zip\n2,1.50\n", laterRuns="incremental").run()
    assert sorted(rows() if more else out.rows(), key=str) == [{"n": 1, "zip": "AB1"}, {"n": 2, "zip": "1.50"}]


def test_a_rebuild_follows_its_columns(out, job):
    for text, expected in ("n,gone\n1,x\n", {"n": 1, "gone": "x"}), ("note,n\na,2.5\n", {"note": "a", "n": 2.5}):
        load(job, out.having(existing="replace"), text).run()
        assert out.rows() == [expected]


def test_a_stream_follows_migrations_of_types_and_keys(out, rows, shop, job):
    result(job, shop, out, JOINED, ["id"], "streaming").run("doctor")
    job.start()
    for change in (
        "SELECT",
        "ALTER TABLE orders ALTER amount TYPE numeric(12, 3); UPDATE orders SET amount = 0.125 WHERE id = 1",
        "ALTER TABLE orders ALTER id TYPE bigint; UPDATE orders SET id = 5000000000 WHERE id = 2",
        "DELETE FROM orders WHERE id < 9",
    ):
        shop.execute(change)
        job.until(lambda: is_equal(shop, rows, JOINED))
    job.stop()
    assert not job.dead_letters()


def is_equal(pg, rows, sql):
    try:
        return not differs(pg, rows, sql)
    except Exception as error:
        # The table does not exist yet.
        assert "not exist" in str(error) or "UNKNOWN_TABLE" in str(error), error
        return False


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("TABLE_SEEDS", 1))))
def test_edits_resets_and_kills_of_a_result(out, rows, shop, job, seed):
    dice = random.Random(seed)
    for number, (sql, key) in enumerate(dice.sample(QUERIES, len(QUERIES))):
        shop.execute(f"DELETE FROM orders WHERE id % 17 = {dice.randrange(17)}; UPDATE orders SET items = items + 1 WHERE id % 5 = {dice.randrange(5)}")
        if dice.random() < 0.3:
            shop.execute(f"ALTER TABLE orders ALTER amount TYPE numeric(20, {3 + number}) USING amount / 3")
        result(job, shop, out, sql, key)
        if dice.random() < 0.5:
            job.start()
            time.sleep(dice.random() * 1.5)
            job.kill()
        job.run("run", *(["--reset"] if number == 3 else []))
        assert not differs(shop, rows, sql), sql


def test_what_users_add_to_a_result_stays_through_a_migration(out, rows, shop, job, request):
    result(job, shop, out, TOTALS, ["shop"]).run()
    if "postgres" in out.sink:
        shop.execute("COMMENT ON TABLE t IS 'Sales by shop'; CREATE INDEX by_count ON t (n)")
    elif "clickhouse" in out.sink:
        request.getfixturevalue("ch")("ALTER TABLE t MODIFY COMMENT 'Sales by shop', ADD INDEX by_count n TYPE minmax")
    else:
        request.getfixturevalue("lake").table().transaction().set_properties(comment="Sales by shop", by_count="x").commit_transaction()
    for scale in 3, 4:
        shop.execute(f"ALTER TABLE orders ALTER amount TYPE numeric(12, {scale}) USING amount / 7")
        job.run()
        assert not differs(shop, rows, TOTALS)
    if "postgres" in out.sink:
        kept = shop.execute("SELECT obj_description('t'::regclass), to_regclass('by_count')::text").fetchall()
    elif "clickhouse" in out.sink:
        kept = request.getfixturevalue("ch")("SHOW CREATE t")
        assert request.getfixturevalue("ch")("SHOW TABLES") == [["conveyor_ledger"], ["t"]]
    else:
        kept = request.getfixturevalue("lake").table().properties
    assert "Sales by shop" in json.dumps(kept) and "by_count" in json.dumps(kept)


def test_a_result_leaves_a_table_alone_that_its_user_has_altered(out, rows, shop, job, request):
    result(job, shop, out, TOTALS, ["shop"]).run()
    if "postgres" in out.sink:
        shop.execute("ALTER TABLE t ADD note text")
    elif "clickhouse" in out.sink:
        request.getfixturevalue("ch")("ALTER TABLE t ADD COLUMN note Nullable(String)")
    else:
        from pyiceberg.types import StringType

        request.getfixturevalue("lake").table().update_schema().add_column("note", StringType()).commit()
    job.fails("nothing was changed", "run", "--reset")
    result(job, shop, out, *QUERIES[3]).fails("result-target-used")
    assert not differs(shop, rows, f"SELECT *, NULL AS note FROM ({TOTALS}) totals")


def test_a_combination_works_or_is_refused_before_any_write(out, rows, shop, job):
    keyless = "SELECT count(*) AS n FROM orders"
    cases = [
        (lambda: load(job, out.having(mode="upsert", key=["n"]), "n\n60\n", laterRuns="rebuild"), "rebuil"),
        (lambda: result(job, shop, out, keyless, []), "key"),
    ]
    for number, (define, refusal) in enumerate(cases):
        job.name = f"case-{number}"
        if "postgres" in out.sink:
            define().run("doctor")
            job.run()
            assert not differs(shop, rows, keyless)
            out.delete()
        else:
            for verb in "plan", "doctor", "run":
                define().fails(refusal, verb)
