"""The joins of a rebuild over large tables, against DuckDB: their order, runtime filters and streaming. SQL_QUERIES sets the number of queries."""

import functools
import os
import random
import re
import signal
import subprocess
import time

import pyarrow.parquet
import pytest
from answers import difference
from queries import Queries
from rigs import PROGRAM, SEED, reserved_port, until
from sql_scripts import script
from sql_tables import plain_tables
from test_sql import BATCH, compare

QUERIES = int(os.environ.get("SQL_QUERIES", 30))


@pytest.mark.parametrize("seed", range(SEED, SEED + QUERIES // BATCH))
def test_seeded_queries_over_tables_that_look_large(seed, job, db):
    """The planner sees many rows, of which a filter leaves few."""
    dice = Queries(seed, [f"(SELECT k, v, s, d FROM '{name}.parquet' WHERE is_real)" for name in "aaabbc"])
    plain_tables(db, dice)
    for name, rows in zip("abc", dice.sample([0, 100_000, 200_000], 3), strict=True):
        real, padding = db.sql(f"SELECT *, true AS is_real FROM {name}").to_arrow_table(), db.sql(f"SELECT 1, 1, '', 1.0, false FROM range({rows})").to_arrow_table()
        with pyarrow.parquet.ParquetWriter(f"{name}.parquet", real.schema) as file:
            file.write_table(real)
            file.write_table(padding.rename_columns(real.schema.names).cast(real.schema))
    compare(job, db, "", [dice.report() for _ in range(BATCH)], "--parallelism", str(1 + seed % 3))


def shop(db):
    """Keys are dense, sparse and text. Some are null, repeat, or have no match."""
    db.execute("""
        CREATE TABLE sales AS SELECT range AS id, nullif(hash(id) % 30000, 7)::INT AS customer, (hash(id + 1) % 900)::BIGINT << 40 AS item,
            'a shop with the number ' || nullif(hash(id + 2) % 60, 3) AS shop, (id % 97)::DECIMAL(9, 2) AS amount FROM range(120000);
        CREATE TABLE customers AS SELECT range % 25000 AS customer, range % 11 AS kind, repeat(md5(range::TEXT), 4) AS note FROM range(26000);
        CREATE TABLE items AS SELECT nullif(range, 5) << 40 AS item, range % 7 AS kind, range::TEXT AS note FROM range(100, 1000);
        CREATE TABLE shops AS SELECT 'a shop with the number ' || range AS shop, range % 5 AS kind, '' AS note FROM range(50)""")
    for name in (names := ["sales", "customers", "items", "shops"]):
        db.execute(f"COPY {name} TO '{name}.parquet' (ROW_GROUP_SIZE 10000)")
    return [{"name": name, "file": {"path": os.path.abspath(f"{name}.parquet"), "rangeBytes": "64KiB"}} for name in names]


def star(dice, sales="sales"):
    joins, tests, notes = "", ["true"], ["''"]
    for key in dice.sample(["customer", "item", "shop"], 3):
        table, on = f"(FROM {key}s WHERE kind {dice.choice(['<', '<>', '>'])} 2) {key}s", f"{key}s.{key} = s.{key}"
        if (kind := dice.choice(["JOIN", "JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "EXISTS", "NOT EXISTS"])).endswith("JOIN"):
            joins += f" {kind} {table} ON {on}"
            notes.append(f"{key}s.note")
        else:
            tests.append(f"{kind} (FROM {table} WHERE {on})")
    if dice.random() < 0.5:
        joins += " ASOF LEFT JOIN (SELECT kind AS day, to_timestamp(customer) AS since, min(note) AS note FROM customers GROUP BY ALL) notes"
        joins += " ON id % 12 = day AND to_timestamp(id) >= since"
        notes.append("notes.note")
    value = dice.choice(["amount", "sum(amount) OVER (PARTITION BY s.shop ORDER BY id ROWS 3 PRECEDING)", "median(amount::DOUBLE) OVER (PARTITION BY s.item)"])
    return f"SELECT id, {value if 'customers ON' not in joins else 'amount'} AS v, concat({', '.join(notes)}) AS note FROM {sales} s{joins} WHERE {' AND '.join(tests)}"


def test_shared_tables_are_scanned_for_each_use(job, db):
    views, dice = "".join(f"CREATE VIEW {one['name']} AS FROM '{one['name']}.parquet';" for one in shop(db)), random.Random(SEED)
    correlated = "SELECT id FROM sales s JOIN items USING (item) WHERE kind = 1 AND amount > (SELECT avg(amount) FROM sales WHERE item = s.item)"
    compare(job, db, views, [(sql, False) for sql in [correlated, *(star(dice) for _ in range(QUERIES // 25))]])
    assert ".scan-2" in script(job, views + correlated, verb="plan").stdout
    # The plan changes with the size of the table.
    db.execute("ALTER TABLE sales RENAME TO all_sales")
    for rows in 5000, 120000, 100:
        db.execute(f"CREATE OR REPLACE TABLE sales AS FROM all_sales LIMIT {rows}; COPY sales TO 'sales.parquet'")
        compare(job, db, views, [(correlated, False)])


def test_a_join_of_few_rows_has_one_subtask_and_skips_row_groups(job, db):
    shop(db)
    views = "CREATE VIEW sales AS FROM 'sales.parquet'; CREATE VIEW customers AS FROM 'customers.parquet';"
    few = "SELECT id, amount, note FROM sales JOIN (SELECT customer + 59990 AS id, note FROM customers WHERE customer < 20) USING (id)"
    many = "SELECT id, note FROM sales JOIN customers ON id % 7 = kind"
    for sql, subtasks in (few, "1"), (many, "3"):
        assert re.findall(r"join-\w+ \((\d) subtask", script(job, views + sql, "--parallelism", "3", verb="plan").stdout) == [subtasks]
    compare(job, db, views, [(few, False), (few.replace("< 20", "< 0"), False)])


@pytest.mark.parametrize("seed", range(SEED, SEED + max(1, QUERIES // 4 // BATCH)))
def test_a_join_whose_duplicates_do_not_matter_only_filters(seed, job, db):
    views, dice = "".join(f"CREATE VIEW {one['name']} AS FROM '{one['name']}.parquet';" for one in shop(db)), random.Random(seed)
    distinct = "SELECT DISTINCT kind FROM sales JOIN customers USING (customer)"
    assert "semi" in script(job, views + distinct, verb="plan").stdout

    def query():
        key, amount = dice.choice(["customer", "item", "shop"]), dice.randrange(97)
        pairs = f"SELECT d.*, s.id FROM {key}s d JOIN sales s ON d.{key} = s.{key} AND {dice.choice(['true', f'amount > {amount}', 'kind <> amount'])}"
        consumer = dice.choice([
            "SELECT DISTINCT kind, note FROM pairs",
            f"SELECT kind, {dice.choice(['max(note)', 'count(DISTINCT note)', 'count(note)', 'min(id)'])} AS v FROM pairs GROUP BY kind",
            f"SELECT id FROM sales WHERE {key} {dice.choice(['', 'NOT'])} IN (SELECT {key} FROM pairs WHERE kind = 1) AND amount IN (SELECT kind FROM pairs)",
            f"SELECT count(*) AS n FROM pairs WHERE {key} IN (SELECT {key} FROM pairs WHERE kind > 1)",
        ])
        return f"WITH pairs AS ({pairs}) {consumer}"

    compare(job, db, views, [(sql, False) for sql in [distinct, *(query() for _ in range(min(BATCH, QUERIES // 4)))]])


def start_node(job, port, number):
    """Node 0 is the router, and the others are sidecars."""
    router = {"RAFT_NODE_ID": 1, "RAFT_PEERS": f"1=127.0.0.1:{port + 1}", "DATA_DIR": "router"}
    own = reserved_port() if number else port
    options = {"SIDECAR_ID": f"sidecar-{number}", "CLUSTER_ENDPOINT": f"127.0.0.1:{port + 1}"} if number else router
    options |= {"HTTP_PORT": own, "GRPC_PORT": own + 1, "CONVEYOR_STORE": job.folder / "store"}
    job.started.append(subprocess.Popen([PROGRAM, "sidecar" if number else "router"], env=os.environ | {name: str(value) for name, value in options.items()}))
    return job.started[-1]


@pytest.mark.parametrize("seed", range(SEED, SEED + max(1, QUERIES // 100)))
@pytest.mark.parametrize("place", ["process", "little memory", "cluster"])
def test_kills_between_checkpoints(place, seed, job, db, monkeypatch):
    dice, out = random.Random(f"{seed} {place}"), job.folder / "out.parquet"
    sql, sources = star(dice), shop(db)
    rows = db.sql(sql).fetchall()
    # The limit keeps the job from ending before its first kill.
    limit = {"rate_limit": {"rowsPerSecond": len(rows) // 4, "burst": 100}, "parallelism": 1, "capacity": 200}
    job.spec = {"mode": "job", "laterRuns": "rebuild", "parallelism": 2, "checkpoint": {"interval": "10ms"}, "sources": sources,
                "steps": [{"sql": sql}, limit], "sink": {"name": "out", "file": {"path": str(out)}}}

    def checkpoints():
        return {name for folder, _, names in os.walk(job.folder) for name in names if "manifest" in folder + name}

    def await_checkpoint(workers):
        """Pauses the workers most of the time, so that a checkpoint covers a part of the input at any speed."""
        def has_passed(before):
            # An optimized build reads all input in about 60 ms, so a turn must be far shorter.
            for number in [signal.SIGCONT, signal.SIGSTOP] * 4:
                for worker in workers:
                    worker.send_signal(number)
                time.sleep(0.008 if number == signal.SIGCONT else 0.016)
            return out.exists() or checkpoints() - before

        until(functools.partial(has_passed, checkpoints()))
        for worker in workers:
            worker.send_signal(signal.SIGCONT)

    if place == "little memory":
        (job.folder / "proc").mkdir()
        (job.folder / "proc/meminfo").write_text(f"MemTotal: {384 * 1024} kB\n")
        monkeypatch.setenv("CONVEYOR_MACHINE_ROOT", str(job.folder))
    if place == "cluster":
        port = reserved_port()
        nodes, endpoint = [start_node(job, port, number) for number in range(3)], f"--endpoint=http://127.0.0.1:{port}"
        until(lambda: re.search("(?s)sidecar-1.*sidecar-2", subprocess.getoutput(f"{PROGRAM} cluster status {endpoint}")))
        job.run("apply", endpoint)
        await_checkpoint(nodes[1:])
        nodes[1].kill()
        assert not out.exists()
        start_node(job, port, 1)
        until(out.exists)
    else:
        for turn in range(4):
            await_checkpoint([job.start()])
            job.kill()
            assert turn > 0 or not out.exists()
        if not out.exists():
            job.run()
    assert not difference(db.sql("FROM 'out.parquet'").fetchall(), rows)


def test_a_row_without_a_match_still_fails(job, db):
    sql = "SELECT count(*) AS n FROM sales JOIN items USING (item) WHERE kind = 1 AND CAST(CASE WHEN id % 1000 = 0 THEN 'x' ELSE '1' END AS INT) = 1"
    job.define(steps=[{"sql": sql}], sources=shop(db)[::2], laterRuns="rebuild").spec.pop("source")
    job.run()
    assert len(job.dead_letters()) == 120


def test_large_parts_of_one_file_keep_their_page_indexes(job, db):
    job.define(shop(db)[0], {"file": {"path": "out.parquet"}}, laterRuns="rebuild", parallelism=2).run()
    assert pyarrow.parquet.ParquetFile("out.parquet").metadata.num_row_groups == 2
    assert pyarrow.parquet.read_table("out.parquet").sort_by("id").to_pylist() == pyarrow.parquet.read_table("sales.parquet").to_pylist()
    compare(job, db, "CREATE VIEW sales AS FROM 'out.parquet';", [("FROM sales WHERE id BETWEEN 109990 AND 110010", False)])


def test_as_of_joins_long_keys_and_filters_of_a_shared_query(job, db):
    views = "".join(f"CREATE VIEW {one['name']} AS FROM '{one['name']}.parquet';" for one in shop(db))
    prices = "(SELECT shop, to_timestamp(nullif(id, 700)) AS since, amount AS price FROM sales WHERE id % 100 = 0) p"
    as_of = [f"SELECT id, price FROM sales s ASOF {kind} JOIN {prices} ON s.shop = p.shop AND to_timestamp(nullif(id, 9)) >= since" for kind in ["", "LEFT"]]
    long_keys = "SELECT shop, upper(note) AS note, kind, count(*) AS n FROM sales LEFT JOIN customers USING (customer) GROUP BY ALL"
    shared = """WITH t AS (SELECT shop, id % 7 AS day, sum(amount) AS total FROM sales GROUP BY ALL)
        SELECT a.shop, a.total - b.total AS growth FROM t a JOIN t b USING (shop) WHERE a.day = 1 AND b.day = 2"""
    ordered = "SELECT id FROM sales ORDER BY shop DESC NULLS FIRST, amount, item DESC, customer, id"
    compare(job, db, views, [*((sql, False) for sql in [*as_of, long_keys, shared]), (ordered, True)])


def test_conditions_move_into_unions_and_left_joins(job, db):
    views = "".join(f"CREATE VIEW {one['name']} AS FROM '{one['name']}.parquet';" for one in shop(db))
    both = "(SELECT id, amount AS v FROM sales {} SELECT customer, kind FROM customers)"
    queries = [f"FROM {both.format(how)} WHERE (id < 50 OR id = 700) AND v > 2.5" for how in ["UNION ALL", "UNION", "EXCEPT ALL", "INTERSECT"]]
    left = "SELECT count(*) AS n, sum(id) AS total FROM sales s LEFT JOIN items i ON s.item = i.item AND id > 99"
    queries += [f"{left} WHERE {test}" for test in ["kind = 1", "kind IS NULL", "kind = 1 OR id < 500", "kind NOT BETWEEN 1 AND 5", "kind IS DISTINCT FROM 1"]]
    queries += [f"{left}, shops WHERE shops.kind = i.kind AND shops.shop = s.shop", "FROM (SELECT customer, count(*) FROM sales GROUP BY ROLLUP (customer)) WHERE customer IS NULL"]
    compare(job, db, views, [(sql, False) for sql in queries])


def test_a_range_of_local_times_skips_row_groups(job, db):
    db.execute("CREATE TABLE times AS SELECT range AS id, TIMESTAMP '2026-03-28' + to_minutes(nullif(id, 1500)) AS t FROM range(20000)")
    db.execute("COPY times TO 'times.parquet' (ROW_GROUP_SIZE 2048); SET TimeZone = 'Europe/Berlin'")
    views = "SET TimeZone = 'Europe/Berlin'; CREATE VIEW times AS FROM 'times.parquet';"
    for test in ["t >= '2026-03-29' AND t < '2026-03-29 02:30:00'", "t IN ('2026-03-28 00:01:00', '2026-04-09')", "t < TIMESTAMPTZ '2026-03-28 05:00:00Z'"]:
        compare(job, db, views, [(f"FROM times WHERE {test}", False)])
    assert "t < timestamp" in script(job, views + "FROM times WHERE t < '2026-03-29'", verb="plan").stdout


def test_local_times_are_compared_in_every_format(job, db):
    db.execute("CREATE TABLE times AS SELECT range AS id, TIMESTAMP '2025-12-30 10:00:00' + to_days(nullif(id, 3)::INT) AS t FROM range(30)")
    db.execute("COPY times TO 'times.csv'; COPY times TO 'times.ndjson' (FORMAT json); COPY times TO 'times.parquet'")
    for file in "times.csv", "times.ndjson", "times.parquet":
        # One query for each script: a source that several queries share gets no condition.
        for test in "t >= '2026-01-15'", "year(t) = 2026":
            compare(job, db, "", [(f"SELECT id FROM '{file}' WHERE {test}", False)])


def test_the_advice_for_a_random_order_gives_a_sample(job, db):
    db.execute("COPY (SELECT range AS id FROM range(1000)) TO 'people.csv'")
    refused = script(job, "FROM 'people.csv' ORDER BY random() LIMIT 10")
    assert refused.returncode != 0 and "not-deterministic" in refused.stderr
    order = re.search("`(ORDER BY .*?)`", refused.stderr)[1]
    compare(job, db, "", [(f"FROM 'people.csv' {order} LIMIT 10", True)])
    assert db.sql("SELECT max(id) - min(id) FROM 'out/0.parquet'").fetchall()[0][0] > 500
