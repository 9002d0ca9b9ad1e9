"""What a result takes from PostgreSQL's catalog: views, users' functions, collations, unique keys and the digits of numbers."""

import json
import re
import shutil

import pytest
from answers import difference
from test_views import differs, sink, view

USERS = """CREATE TABLE users (id int PRIMARY KEY, email text NOT NULL UNIQUE, nick text UNIQUE, name varchar(20), balance numeric, joined timestamptz);
    INSERT INTO users VALUES (1, 'a@x', NULL, ' iPad ', 19.99, '2026-05-15 12:00+00'), (2, 'b@x', NULL, 'Zune', 0.49, '2026-03-29 00:30+00'),
        (3, 'c@x', 'c', 'eBook', NULL, NULL)"""


@pytest.fixture
def shop(pg):
    pg.execute(f"{USERS}; ALTER DATABASE {pg.info.dbname} SET timezone = 'Europe/Berlin'; SET timezone = 'Europe/Berlin'")
    pg.prepare_threshold = None
    return pg


def test_a_query_names_views_of_views(shop, job):
    shop.execute("""CREATE SCHEMA "Reports";
        CREATE VIEW "Reports"."Active" AS SELECT id, trim(name) AS name, coalesce(balance, 0) AS balance, joined FROM users WHERE id < 9;
        CREATE VIEW bills AS SELECT id, name, balance, (date_trunc('month', joined) + interval '1 month')::date AS due,
            joined + interval '2 hours' AS expires FROM "Reports"."Active" """)
    sql = "WITH users AS (SELECT * FROM bills) SELECT * FROM users"
    for change in (
        "SELECT",
        "UPDATE users SET id = 9 WHERE id = 1; UPDATE users SET balance = 7.125 WHERE id = 3",
        """CREATE OR REPLACE VIEW "Reports"."Active" AS SELECT id, trim(name) AS name, coalesce(balance, 1) AS balance, joined FROM users""",
    ):
        shop.execute(change)
        view(job, shop, sql, ["id"]).run()
        assert not differs(shop, sql)
    assert "equal" in job.run("verify")


def test_a_mistake_in_a_view_names_it(shop, job):
    shop.execute("CREATE VIEW listed AS SELECT id, quote_ident(name) FROM users; CREATE VIEW numbered AS SELECT id FROM users WHERE id < ALL (ARRAY[1])")
    view(job, shop, "SELECT * FROM numbered", ["id"]).fails("in the view `numbered`")
    view(job, shop, "SELECT * FROM listed", ["id"]).fails("quote_ident")


def test_a_users_function_is_not_replaced_by_a_built_in_one(shop, job):
    shop.execute("""CREATE FUNCTION joined(text, text) RETURNS text STRICT LANGUAGE sql AS $$ SELECT $1 || ' / ' || $2 $$;
        CREATE AGGREGATE group_concat(text) (sfunc = joined, stype = text);
        CREATE FUNCTION array_compact(text[]) RETURNS text[] LANGUAGE sql AS 'SELECT $1';
        CREATE VIEW emails AS SELECT group_concat(email ORDER BY id) AS list FROM users""")
    for sql in "SELECT group_concat(email ORDER BY id) AS list FROM users", "SELECT * FROM emails":
        view(job, shop, sql, []).fails("`group_concat` is a function of the database's users")
    view(job, shop, "SELECT string_agg(email, ' / ' ORDER BY id) AS list FROM users WHERE 'x' = ANY (string_to_array(email, '@'))", []).run()
    assert not differs(shop, "TABLE emails")


@pytest.mark.parametrize(("sql", "warns"), [
    ("SELECT id FROM users ORDER BY name LIMIT 2", True),
    ("SELECT min(upper(name::text)) AS first FROM users", True),
    ("SELECT id FROM users WHERE name || '!' > 'f'", True),
    ("SELECT name, max(email) AS last FROM users WHERE length(name) > 3 AND name <> 'x' GROUP BY name ORDER BY name", False),
])
def test_an_order_that_depends_on_a_collation_is_named(shop, job, sql, warns):
    shop.execute('ALTER TABLE users ALTER name TYPE varchar(20) COLLATE "en-x-icu"')
    said = view(job, shop, sql, []).run("plan")
    assert ("other-collation" in job.run("run", "--quiet")) == warns
    assert ("`users.name` by its bytes, and the database by the collation en-x-icu" in said, "collation" in said) == (warns, warns)


def test_a_unique_column_is_a_key_unless_it_can_be_null(shop, job):
    view(job, shop, "SELECT nick, name FROM users", ["nick"]).fails("key-not-unique")
    sql = "SELECT email, name FROM users"
    swap = "UPDATE users SET email = 'x' WHERE id = 1; UPDATE users SET email = 'a@x' WHERE id = 2; UPDATE users SET email = 'b@x' WHERE id = 1"
    for change in "SELECT", swap:
        shop.execute(change)
        view(job, shop, sql, ["email"]).run()
        assert not differs(shop, sql)


@pytest.mark.parametrize("is_first", [True, False])
def test_a_number_with_more_digits_never_leaves_a_total(shop, job, is_first):
    sql = "SELECT count(*) AS n, round(sum(balance), 2) AS total FROM users"
    view(job, shop, sql, [])
    if not is_first:
        job.run()
    shop.execute("UPDATE users SET balance = balance / 1.19")
    job.fails("postgres-digits")
    assert is_first or shop.execute("SELECT n FROM result").fetchall() == [(3,)]
    column, kind = re.search(r'set `schema: \{(\S+): (".*?")\}`', job.log()).groups()
    job.spec["source"]["schema"] = {column: json.loads(kind)}
    job.run()
    assert not differs(shop, sql)


@pytest.mark.parametrize("is_first", [True, False])
def test_a_publication_of_all_tables_does_not_stop_deletes(shop, job, is_first):
    sql = "SELECT id, name FROM users"
    view(job, shop, sql, ["id"])
    if not is_first:
        job.run()
    for change in "CREATE PUBLICATION of_another_tool FOR ALL TABLES", "DELETE FROM users WHERE id = 1":
        shop.execute(change)
        job.run()
    assert not differs(shop, sql)


def test_a_join_is_kept_in_clickhouse(shop, ch, job):
    shop.execute("CREATE TABLE orders (id int PRIMARY KEY, buyer int); INSERT INTO orders VALUES (1, 1), (2, 1), (3, 2)")
    sql = "SELECT o.id, u.name FROM orders o JOIN users u ON u.id = o.buyer"
    view(job, shop, sql).spec["sink"] = {"name": "out", **ch.at(mode="changes", key=["id"])}
    for change in "SELECT", "UPDATE users SET name = 'eve' WHERE id = 1; DELETE FROM orders WHERE id = 3":
        shop.execute(change)
        job.run()
        assert not difference(ch("SELECT id, name FROM t FINAL"), shop.execute(sql).fetchall())


def test_a_renamed_table_and_a_lost_data_directory_need_no_truncate(shop, job, other):
    sql = "SELECT id, name FROM users"
    view(job, shop, sql, ["id"]).run()
    shop.execute("ALTER TABLE result RENAME TO live; DELETE FROM users WHERE id = 1")
    other.name = "stranger"
    view(other, shop, sql, ["id"], table="live").fails("already has rows")
    view(job, shop, sql, ["id"], table="live").run()
    assert not differs(shop, sql, "live")
    shutil.rmtree(job.folder / ".conveyor")
    shop.execute("DELETE FROM users WHERE id = 2")
    job.fails("ledger-ahead")
    shop.execute(job.log().split("run `")[-1].split("`")[0])
    job.run()
    assert not differs(shop, sql, "live")


def test_products_of_plain_numbers_are_exact(shop, job):
    shop.execute("""CREATE TABLE lines (id int PRIMARY KEY, price numeric, count numeric, discount numeric, tax numeric);
        INSERT INTO lines VALUES (1, 19.99, 3, 0.15, 0.19), (2, 250000, 4, 0, 0.075), (3, NULL, 1, 0, 0);
        CREATE VIEW gross AS SELECT id, price * count * (1 - discount) AS net, (price * count) * ((1 - discount) * (1 + tax)) AS paid FROM lines""")
    sql = "SELECT sum(net) AS net, sum(paid) AS paid FROM gross"
    view(job, shop, sql, []).run()
    assert not differs(shop, sql) and not job.dead_letters()
    shop.execute("UPDATE lines SET price = 0.1234567, count = 0.1234567 WHERE id = 1")
    assert "incomplete" in job.run() and "round it first" in str(job.dead_letters())


def test_an_interval_column_is_added_after_the_advised_cast(shop, job):
    shop.execute("""ALTER TABLE users ADD period interval;
        UPDATE users SET joined = '2026-03-28 23:30', period = (ARRAY['1 year 1 month', '1 day 03:00:00.5', '-2 days -01:30'])[id]::interval""")
    view(job, shop, "SELECT id, joined + period AS ends FROM users", ["id"]).fails("CAST(… AS INTERVAL)")
    view(job, shop, sql := "SELECT id, joined + CAST(period AS INTERVAL) AS ends FROM users", ["id"]).run()
    assert not differs(shop, sql)


def test_a_result_whose_input_may_be_gone_is_not_replaced_without_its_state(pg, job):
    job.add([{"id": 1}])
    job.define(sink=sink(pg, ["id"]), steps=[{"table": {"key": ["id"]}}]).run()
    for folder in ".conveyor", "in":
        shutil.rmtree(job.folder / folder)
    (job.folder / "in").mkdir()
    job.add([{"id": 2}])
    pg.execute("DELETE FROM conveyor_ledger")
    job.fails("already has rows")
    assert pg.execute("TABLE result").fetchall() == [(1,)]
