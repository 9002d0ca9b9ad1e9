"""Queries that name the tables of a PostgreSQL source, against the database's own answer."""

import os
import subprocess
import time
from pathlib import Path

import psycopg
import pytest
from answers import difference
from queries import COLUMNS, Queries
from rigs import PASSWORD, SEED, until

IN_BERLIN = True
SHOP = """CREATE TYPE state AS ENUM ('new', 'paid');
    CREATE TABLE customers (id serial PRIMARY KEY, name varchar(20), country text, tags text[]);
    CREATE TABLE orders (id serial PRIMARY KEY, customer int, shop text, amount numeric(8, 2), items int, cents bigint, placed timestamptz, state state,
        details json, plain numeric);
    CREATE TABLE log (line text);
    INSERT INTO customers (name, country, tags) SELECT 'n_' || i, nullif('c' || i % 4, 'c3'), ARRAY['a', 't' || i % 2] FROM generate_series(1, 10) i;
    INSERT INTO orders (customer, shop, amount, items, cents, placed, state, details, plain)
        SELECT 1 + i % 9, 's' || i % 4, i + 0.99, nullif(i % 7, 0), i * 101, timestamptz '2026-01-30 00:30+00' + i * interval '1 hour',
            (enum_range(NULL::state))[1 + i % 2], '{"a": 1}', i * 0.5 FROM generate_series(1, 60) i"""
TOTALS = "SELECT shop, count(*) AS n, sum(amount) AS total FROM orders GROUP BY shop"
VIEWS = [
    "SELECT c.id, c.name, count(o.id), sum(o.amount) FROM public.customers c LEFT JOIN orders o ON o.customer = c.id GROUP BY c.id ORDER BY 3 DESC;",
    "SELECT count(*) AS n, round(avg(items), 2) AS mean, coalesce(sum(plain), 0) AS plain FROM orders",
    "SELECT shop, sum(round(amount / 2, 2)) AS half, avg(amount)::int AS whole, sum(cents) / 100 AS euros, sum(items) / 4 AS boxes FROM orders GROUP BY 1",
    "SELECT to_char(placed, 'YYYY-MM') AS month, placed::date AS day, date_trunc('month', placed) AS first, count(*) AS n FROM orders GROUP BY 1, 2, 3",
    "SELECT id, items FROM orders WHERE shop IN ('s1', 's2') AND state = 'paid' ORDER BY items DESC, id LIMIT 5",
    "SELECT country FROM customers WHERE name NOT IN ('n_1', 'x') AND name LIKE 'n\\_%' AND 't1' = ANY (tags)",
    "SELECT shop, jsonb_agg(jsonb_build_object('id', id, 'items', items, 'state', state, 'plain', plain) ORDER BY id) AS lines FROM orders GROUP BY shop",
    "SELECT customers.name || '!' AS name, round(100.0 * count(*) FILTER (WHERE amount > 10) / count(*), 1) AS share, sum(items)::numeric / 7 AS weeks "
    "FROM orders JOIN public.customers ON customer = customers.id WHERE placed + interval '1 day' > '2026-02-01' GROUP BY 1",
    "SELECT id FROM orders WHERE (amount + 0.31) / 3 >= 1.1 AND (amount + 0.31) / 3 BETWEEN 1.1 AND 4.1",
    "SELECT shop, percentile_cont(0.5) WITHIN GROUP (ORDER BY items) AS middle FROM orders GROUP BY 1",
    "SELECT tag, count(*) AS n FROM customers, unnest(tags) AS t (tag) GROUP BY 1",
    "SELECT id, jsonb_build_object('name', name, 'orders', (SELECT coalesce(jsonb_agg(jsonb_build_object('id', o.id) ORDER BY o.id), '[]') "
    "FROM orders o WHERE o.customer = c.id)) AS document FROM customers c",
    "SELECT format('%s-%s: 5%%', shop, items) AS label, concat(id, cents > 2000) AS flag FROM orders",
    "WITH big AS (SELECT customer FROM orders WHERE amount BETWEEN 57.5 AND 99) SELECT id, CASE WHEN id > 5 THEN 'late' END AS kind FROM customers "
    "WHERE id IN (SELECT customer FROM big)",
]


@pytest.fixture
def shop(pg):
    pg.execute(SHOP)
    pg.prepare_threshold = None
    return pg


def sink(pg, key=(), table="result"):
    return {"postgres": {"url": pg.url, "password": PASSWORD, "table": table, "mode": "changes", "key": list(key)}}


def view(job, pg, sql=TOTALS, key=("shop",), mode="job", table="result"):
    source = {"postgres": {"url": pg.url, "password": PASSWORD, "heartbeat": "300ms"}}
    return job.define(source, sink(pg, key, table), steps=[{"sql": sql}], mode=mode, checkpoint={"interval": "100ms"})


def differs(pg, sql=TOTALS, table="result"):
    answer = pg.execute(sql)
    try:
        found = pg.execute(f"SELECT * FROM {table}")
    except psycopg.errors.UndefinedTable:
        return "no table"
    theirs, ours = ([column.name for column in cursor.description] for cursor in (answer, found))
    if sorted(theirs) != sorted(ours):
        return f"the columns are {ours}"
    return difference([[row[ours.index(name)] for name in theirs] for row in found], answer.fetchall())


def slots(pg):
    return [name for (name,) in pg.execute("SELECT slot_name FROM pg_replication_slots WHERE database = current_database()")]


@pytest.mark.parametrize("is_printed", [False, True])
def test_the_text_of_a_view_gives_its_rows(shop, job, is_printed):
    shop.execute(f"ALTER DATABASE {shop.info.dbname} SET timezone = 'America/New_York'; SET timezone = 'America/New_York'")
    texts = {}
    for number, sql in enumerate(VIEWS):
        shop.execute(f"CREATE VIEW v{number} AS {sql}")
        texts[f"r{number}"] = shop.execute(f"SELECT pg_get_viewdef('v{number}')").fetchone()[0] if is_printed else sql
    del view(job, shop).spec["sink"]
    job.spec["steps"] = [{"name": name, "sql": sql} for name, sql in texts.items()]
    job.spec["sinks"] = [{"name": name, "from": name, **sink(shop, table=name)} for name in texts]
    for change in "SELECT", "DELETE FROM orders WHERE id % 3 = 0; UPDATE orders SET amount = 18.99 WHERE id < 9; DELETE FROM customers WHERE id = 5":
        shop.execute(change)
        job.run()
        assert not {sql: found for name, sql in texts.items() if (found := differs(shop, sql, name))}
    assert job.run("verify").count("equal") == len(VIEWS) and len(slots(shop)) == 1
    shop.execute("UPDATE r1 SET n = n + 1; UPDATE log SET line = 'a table that no query names is not published'")
    job.fails("differs public.r1", "verify")


def test_verify_compares_json_that_is_stored_as_text(shop, job):
    view(job, shop, "SELECT id, details -> 'a' AS part FROM orders", ["id"]).run()
    shop.execute("UPDATE result SET part = ' 1'")
    job.run("verify")
    shop.execute("UPDATE result SET part = '2' WHERE id = 7")
    job.fails("(id)=(7)", "verify")


def test_large_values_partitions_and_groups_that_come_and_go(pg, job):
    """Faults that users of pg_ivm, RisingWave, Materialize and ClickHouse have reported."""
    pg.execute("""CREATE TABLE reviews (id text, year int, who uuid, score int, body text, PRIMARY KEY (id, year)) PARTITION BY LIST (year);
        ALTER TABLE reviews ALTER id SET STORAGE EXTERNAL, ALTER body SET STORAGE EXTERNAL;
        CREATE TABLE one PARTITION OF reviews FOR VALUES IN (1); CREATE TABLE two PARTITION OF reviews FOR VALUES IN (2);
        INSERT INTO reviews SELECT repeat('k', 2500) || i, 1 + i % 2, md5((i % 3)::text)::uuid, 80 + i, repeat('b', 9000 + i) FROM generate_series(1, 20) i""")
    sql = "SELECT who, min(score), max(score), sum(1) AS n, sum(length(body) + length(id)) AS size FROM reviews GROUP BY who HAVING avg(score) > 90"
    view(job, pg, sql, ["who"], "streaming").start()
    for change in (
        "SELECT",
        "UPDATE reviews SET score = score + 9",
        "UPDATE reviews SET id = id || 'x', year = 3 - year WHERE score > 100",
        "ALTER TABLE one REPLICA IDENTITY FULL; UPDATE reviews SET score = 0 WHERE score > 108",
        "CREATE TABLE three (LIKE one); INSERT INTO three VALUES ('a', 3, NULL, 99, ''); ALTER TABLE reviews ATTACH PARTITION three FOR VALUES IN (3)",
        "ALTER TABLE reviews DETACH PARTITION two",
        "TRUNCATE one",
    ):
        pg.execute(change)
        job.until(lambda: not differs(pg, sql))


def test_a_stream_reads_a_table_again_only_if_its_used_values_change(shop, job):
    sql = "SELECT name AS shop, sum(amount) AS total FROM orders JOIN customers c ON customer = c.id GROUP BY 1"
    view(job, shop, sql, mode="streaming").start()

    def migrate(*statements):
        for statement in *statements, "UPDATE orders SET amount = amount + 1 WHERE id = 1":
            shop.execute(statement)
        job.until(lambda: not differs(shop, sql))

    migrate()
    for action in "ADD gift bool NOT NULL DEFAULT false", "RENAME items TO pieces", "ALTER details TYPE jsonb", "DROP cents", "ALTER amount SET NOT NULL":
        migrate(f"ALTER TABLE orders {action}")
    migrate("ALTER TABLE customers ALTER name TYPE text", "ALTER TYPE state RENAME VALUE 'new' TO 'open'", "VACUUM FULL orders")
    assert " again" not in job.log()
    migrate("ALTER TABLE orders ALTER amount TYPE numeric(8, 2) USING amount * 2")
    assert job.log().count("`public.orders` is read again") == 1 and "public.customers`" not in job.log()
    migrate("ALTER TABLE orders ALTER amount TYPE numeric(16, 4)", "UPDATE orders SET amount = 123456789.0001 WHERE id = 2")
    migrate("ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD PRIMARY KEY (id, shop)")
    migrate("TRUNCATE result")
    migrate("DROP TABLE result")
    shop.execute("ALTER TABLE orders RENAME amount TO price; UPDATE orders SET pieces = 1")
    assert job.started[-1].wait(60) and "there is no column `amount`" in job.log()
    assert not differs(shop, sql := sql.replace("amount", "price"))
    shop.execute("DELETE FROM orders WHERE id < 9")
    view(job, shop, sql).run()
    assert not differs(shop, sql) and not job.dead_letters()


def test_a_created_table_follows_edits_and_keeps_its_views(shop, job):
    view(job, shop).run()
    shop.execute("CREATE VIEW shops AS SELECT shop FROM result; CREATE VIEW sums AS SELECT total FROM result")
    view(job, shop, "SELECT shop, count(*) AS n FROM orders GROUP BY 1").fails("the view `sums` reads it")
    assert not differs(shop)
    shop.execute("DROP VIEW sums")
    for sql, key in (
        ("SELECT shop, count(*) AS n FROM orders GROUP BY 1", ["shop"]),
        ("SELECT shop, country, sum(amount * 1.19) AS n FROM orders JOIN customers c ON customer = c.id WHERE items > 2 GROUP BY 1, 2", ["shop", "country"]),
        ("SELECT shop FROM orders", []),
        (TOTALS, ["shop"]),
    ):
        shop.execute("DELETE FROM orders WHERE id = (SELECT min(id) FROM orders)")
        view(job, shop, sql, key).run()
        assert not differs(shop, sql)
    for table, flags in ("moved", []), ("result", []), ("result", ["--reset"]):
        shop.execute("DELETE FROM orders WHERE shop = (SELECT min(shop) FROM orders)")
        view(job, shop, table=table).run("run", *flags)
        assert not differs(shop, table=table)
    assert shop.execute("TABLE shops").fetchall() == [("s3",)]


def test_a_dropped_iceberg_table_is_filled_again(shop, lake, job):
    view(job, shop).spec["sink"] = lake.at(mode="changes", key=["shop"])
    job.run()
    for empty in lambda: lake.table().delete(), lambda: lake.catalog.drop_table((lake.namespace, "t")):
        empty()
        shop.execute("DELETE FROM orders WHERE id = (SELECT min(id) FROM orders)")
        job.run()
        assert sorted((row["shop"], row["n"], row["total"]) for row in lake.rows()) == sorted(shop.execute(TOTALS))


def test_a_start_waits_for_a_migration_that_replaces_the_key(shop, job):
    shop.execute("ALTER TABLE orders DROP CONSTRAINT orders_pkey, ADD PRIMARY KEY (id, cents)")
    with shop.transaction():
        shop.execute("ALTER TABLE orders ALTER id TYPE bigint")
        view(job, shop, mode="streaming").start()
        job.until(lambda: shop.execute("SELECT 1 FROM pg_locks WHERE relation = 'orders'::regclass AND NOT granted").fetchall())
    job.until(lambda: not differs(shop))


def test_a_table_of_the_user_is_never_emptied_or_altered(shop, job):
    shop.execute("CREATE TABLE result (shop text PRIMARY KEY, place bigint UNIQUE, note text)")
    sql = "SELECT shop, sum(amount) AS total FROM orders GROUP BY 1"
    sql = f"SELECT * FROM (SELECT shop, row_number() OVER (ORDER BY total) AS place FROM ({sql}) t) t WHERE place < 9"
    assert "no column `note`" in view(job, shop, sql).run()
    job.fails("nothing was changed", "run", "--reset")
    shop.execute("UPDATE orders SET amount = -amount")
    job.run()
    assert not differs(shop, sql, "(SELECT shop, place FROM result) r")
    view(job, shop, sql, ["place"]).fails("result-target-used")
    shop.execute("TRUNCATE result")
    job.run()
    assert not differs(shop, sql, "(SELECT shop, place FROM result) r")


def test_a_lost_slot_is_replaced_and_none_is_left_behind(shop, job):
    view(job, shop).run()
    shop.execute(f"SELECT pg_drop_replication_slot('{slots(shop)[0]}'); DELETE FROM orders WHERE shop = 's1'")
    job.run()
    assert not differs(shop)
    job.spec["source"]["name"] = "renamed"
    assert slots(shop)[0] in job.run("doctor")
    job.spec["source"]["postgres"]["slot"] = "mine"
    job.run()
    assert slots(shop) == ["mine"] and not differs(shop)
    shop.execute(view(job, shop).run().split("for it: run `")[1].split("`")[0])
    assert len(slots(shop)) == 1 and not differs(shop)


def test_mistakes_are_explained_and_a_dry_run_leaves_nothing(shop, job):
    view(job, shop, "SELECT * FROM order_s").fails("did you mean `orders`")
    for built in "jsonb_agg(details)", "jsonb_build_object('a', details)":
        view(job, shop, f"SELECT {built} FROM orders", []).fails("read-as-text")
    view(job, shop, "SELECT count(*) FROM log", []).fails("give the table a primary key")
    assert "s3" in view(job, shop).run("run", "--dry-run") and not slots(shop)


def test_a_cluster_plans_again_by_itself(shop, job, start_cluster):
    cluster = start_cluster(sidecars=2)
    cluster.apply(view(job, shop, mode="streaming").spec)
    for change in "SELECT", "ALTER TABLE orders ALTER amount TYPE numeric(14, 3) USING amount / 7", "TRUNCATE result":
        shop.execute(change)
        until(lambda: not differs(shop))
    sql = "SELECT shop, items, max(cents) AS most FROM orders GROUP BY 1, 2"
    cluster.apply(view(job, shop, sql, ["shop", "items"], "streaming").spec)
    until(lambda: not differs(shop, sql))
    shop.execute("ALTER TABLE orders DROP cents")
    until(lambda: "there is no column `cents`" in cluster.ctl("describe", "case"))
    shop.execute("ALTER TABLE orders ADD cents int DEFAULT 4")
    until(lambda: not differs(shop, sql))


@pytest.mark.parametrize("kind", ["result", "copy"])
def test_readers_see_only_whole_transactions(pg, job, kind):
    pgbench = Path(pg.execute("SELECT setting FROM pg_config WHERE name = 'BINDIR'").fetchone()[0]) / "pgbench"
    subprocess.run([pgbench, "-iq", pg.url], check=True, capture_output=True)
    accounts = int(os.environ.get("PGBENCH_ACCOUNTS", 30_000))
    pg.execute(f"DELETE FROM pgbench_accounts WHERE aid > {accounts}")
    transaction = subprocess.check_output([pgbench, "--show-script=tpcb-like"], stderr=subprocess.STDOUT, text=True)
    (job.folder / "transaction.sql").write_text(transaction.replace("100000 * :scale", str(accounts)))
    sums = "SELECT " + ", ".join(f"(SELECT sum({t[0]}balance) FROM public.pgbench_{t}) AS {t}" for t in ("accounts", "tellers", "branches"))
    view(job, pg, sums, [], table="result" if kind == "result" else "copy.{_table}")
    if kind == "copy":
        job.spec["steps"], job.spec["source"]["postgres"]["tables"] = [], ["public.*"]
    job.run()
    job.spec["mode"], read, seen = "streaming", "TABLE result" if kind == "result" else sums.replace("public.", "copy."), set()
    large = "UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid <= 30000; UPDATE pgbench_tellers SET tbalance = tbalance + 3000; "
    writes = subprocess.Popen([pgbench, "-nT600", "-R100", "-f", job.folder / "transaction.sql", pg.url])
    job.started.append(writes)
    for change in "SELECT", large + "UPDATE pgbench_branches SET bbalance = bbalance + 30000", "ALTER TABLE pgbench_tellers ADD note text DEFAULT 'x'":
        stream, goal = job.start(), len(seen) + 10
        pg.execute(change)
        job.until(lambda goal=goal: seen.add(tuple(pg.execute(read).fetchall())) or len(seen) >= goal)
        time.sleep(0.05)
        stream.kill()
        stream.wait()
    job.kill()
    assert all(len(rows) == 1 and len(set(rows[0])) == 1 for rows in seen), seen
    job.spec["mode"] = "job"
    job.run()
    job.run("verify")


def test_the_connection_test_adds_up_the_slots_of_all_sources(shop, job):
    job.define(sink={"blackhole": {}}).spec.pop("source")
    job.spec["sources"] = [{"name": f"s{n}", "postgres": {"url": shop.url, "password": PASSWORD, "tables": ["orders"]}} for n in range(10)]
    job.fails("needs 11 more", "doctor")


def test_a_new_table_does_not_stall_the_others_behind_an_open_transaction(pg, job):
    pg.execute("CREATE TABLE a (n int PRIMARY KEY); INSERT INTO a VALUES (1); CREATE SCHEMA copy")
    source = {"postgres": pg.changes("public.*")["postgres"] | {"heartbeat": "200ms"}}
    job.define(source, sink(pg, table="copy.{_table}"), mode="streaming", checkpoint={"interval": "100ms"}).start()
    job.until(lambda: not differs(pg, "TABLE a", "copy.a"))
    with psycopg.connect(pg.url) as slow:
        slow.execute("INSERT INTO a VALUES (2)")
        pg.execute("CREATE TABLE b (n int PRIMARY KEY); INSERT INTO b VALUES (1)")
        job.until(lambda: "open write transactions" in job.log())
        pg.execute("INSERT INTO a VALUES (3)")
        job.until(lambda: not differs(pg, "TABLE a", "copy.a"))
    job.until(lambda: not differs(pg, "TABLE b", "copy.b") and not differs(pg, "TABLE a", "copy.a"))


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("CHANGE_SEEDS", 1))))
def test_generated_views_work_as_printed(pg, job, seed):
    dice = Queries(seed, ["a", "b"], for_changes=True)
    pg.execute(f"CREATE TABLE a (id serial PRIMARY KEY, {COLUMNS}); CREATE TABLE b (LIKE a INCLUDING ALL)")
    names = [f"r{number}" for number in range(8)]
    for name in names:
        pg.execute(f"CREATE VIEW v{name} AS {dice.query(dice.randrange(2))}")
    del view(job, pg).spec["sink"]
    job.spec["steps"] = [{"name": name, "sql": pg.execute(f"SELECT pg_get_viewdef('v{name}')").fetchone()[0]} for name in names]
    job.spec["sinks"] = [{"name": name, "from": name, **sink(pg, table=name)} for name in names]
    for _ in range(2):
        for table in "ab":
            pg.execute(f"DELETE FROM {table} WHERE id % 3 = 0")
            pg.cursor().executemany(f"INSERT INTO {table} (k, v, s, d) VALUES (%s, %s, %s, %s)", [dice.row() for _ in range(20)])
        job.run()
        assert not {step["sql"]: found for step in job.spec["steps"] if (found := differs(pg, f"TABLE v{step['name']}", step["name"]))}
