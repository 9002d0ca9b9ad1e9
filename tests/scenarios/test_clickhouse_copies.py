"""PostgreSQL's changes in ClickHouse, compared by both servers' own answers and by `verify`."""

import random
import time

import psycopg
import pytest
from rigs import KILLS, PASSWORD, SEED

TYPES = r"""
CREATE TABLE t (id uuid PRIMARY KEY, b bool, f float4, d float8, m numeric(10, 2), x numeric, s text, c char(3), y bytea, j jsonb,
    day date, at timestamptz, local timestamp, clock time, span interval, a text[] DEFAULT '{}');
INSERT INTO t VALUES (gen_random_uuid(), true, 1234567, 1e-5, 1.50, 1.500, 'a "b", \ä', 'a', '\x00ff', '{"a": [1]}',
    '2026-01-02', '2026-01-02 03:04:05.120+02', '2026-01-02 03:04:00', '01:02:03.5', '1 day', '{"a b",NULL,""}');
INSERT INTO t (id, f, d, s) VALUES (gen_random_uuid(), 'NaN', '-Infinity', ''), (gen_random_uuid(), 0.1, 1e15, 'gone')"""


@pytest.mark.parametrize("tables, table", [("public.*", "{_table}"), ("public.t", "t")])
def test_verify_finds_equal_values_and_a_changed_one(tables, table, pg, ch, job):
    pg.execute(TYPES)
    job.define(pg.changes(tables), ch.at(table=f"{ch.database}.{table}", mode="changes", key=["id"] if table == "t" else [])).run()
    job.run("verify")
    pg.execute("DELETE FROM t WHERE s = 'gone'")
    job.run()
    job.run("verify")
    assert ch("SELECT hex(y), toString(at) FROM t FINAL WHERE b") == [["00FF", "2026-01-02 01:04:05.120000"]]
    ch("ALTER TABLE t UPDATE m = 1.51 WHERE b SETTINGS mutations_sync = 1")
    job.fails(str(pg.execute("SELECT id FROM t WHERE b").fetchone()[0]), "verify")


def test_a_late_commit_wins_and_a_deleted_row_stays_deleted(pg, ch, job):
    pg.execute("CREATE TABLE t (k int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)")
    job.define(pg.changes("public.t"), ch.at(mode="changes", key=["k"])).run()
    with psycopg.connect(pg.url) as slow:
        slow.execute("UPDATE t SET n = 30 WHERE k = 3")
        pg.execute("UPDATE t SET n = 10 WHERE k = 1; DELETE FROM t WHERE k = 2")
        job.run()
        slow.execute("UPDATE t SET n = 11 WHERE k = 1")
    job.run()
    ch("OPTIMIZE TABLE t FINAL")
    assert ch.numbers("t FINAL") == [11, 30]
    pg.execute("INSERT INTO t VALUES (4, 4); TRUNCATE t; INSERT INTO t VALUES (2, 5)")
    job.run()
    assert ch.numbers("t FINAL") == [5]
    pg.execute("DELETE FROM t")
    job.fails("rows from before", "run", "--reset")
    ch("TRUNCATE TABLE t")
    job.run()


def test_a_copy_in_postgres_follows_a_renamed_table(pg, job):
    pg.execute("CREATE TABLE a (n int PRIMARY KEY); INSERT INTO a VALUES (1), (2), (3); CREATE TABLE t (n int PRIMARY KEY)")
    sink = {"postgres": {"url": pg.url, "password": PASSWORD, "table": "t", "mode": "changes", "key": ["n"]}}
    numbers = lambda: [n for (n,) in pg.execute("SELECT n FROM t ORDER BY n")]
    job.define(pg.changes("public.a"), sink).run()
    pg.execute("DELETE FROM a WHERE n = 1; ALTER TABLE a RENAME TO b; UPDATE b SET n = 4 WHERE n = 2")
    job.define(pg.changes("public.b"), sink).run()
    assert numbers() == [3, 4]
    pg.execute("TRUNCATE b; INSERT INTO b VALUES (5)")
    job.run()
    assert numbers() == [5]
    pg.execute("TRUNCATE b; ALTER TABLE b RENAME TO c")
    job.define(pg.changes("public.c"), sink).fails("under its former name")


@pytest.mark.parametrize("key, steps", [(["_table", "n"], []), (["n"], [{"compute": {"n": "n + length(_table)"}}]), (None, [])])
def test_a_renamed_table_stops_a_copy_whose_key_has_its_name(key, steps, pg, ch, job):
    pg.execute("CREATE TABLE a (n int PRIMARY KEY); INSERT INTO a VALUES (1); CREATE TABLE t (n int, _table text, PRIMARY KEY (_table, n))")
    sink = ch.at(mode="changes", key=key) if key else {"postgres": {"url": pg.url, "password": PASSWORD, "table": "t", "mode": "changes"}}
    job.define(pg.changes("public.a"), sink, steps=steps).run()
    pg.execute("ALTER TABLE a RENAME TO bb")
    job.define(pg.changes("public.bb"), sink, steps=steps).fails("was renamed")


TWO_TABLES = "CREATE TABLE a (n int PRIMARY KEY); CREATE TABLE b (n int PRIMARY KEY); INSERT INTO a VALUES (1)"


def test_a_truncate_stops_at_rows_without_the_name_of_their_table(pg, ch, job):
    pg.execute(TWO_TABLES)
    ch("CREATE TABLE t (n Int32, _version UInt64, _deleted UInt8) ENGINE = ReplacingMergeTree(_version, _deleted) ORDER BY n")
    job.define(pg.changes("public.a"), ch.at(mode="changes", key=["n"])).run()
    ch("ALTER TABLE t ADD COLUMN _table String")
    pg.execute("TRUNCATE a")
    job.fails("have no name in `_table`")
    ch("TRUNCATE t")
    pg.execute("INSERT INTO a VALUES (3)")
    job.run("run", "--reset")
    assert ch.numbers("t FINAL") == [3]


@pytest.mark.parametrize("edit", ["INSERT INTO b VALUES (1)", "DROP TABLE b; ALTER TABLE a RENAME TO b"])
def test_another_table_name_stops_a_copy_until_it_is_reset(edit, pg, ch, job):
    pg.execute(TWO_TABLES)
    sink = ch.at(mode="changes", key=["n"])
    job.define(pg.changes("public.a"), sink).run()
    pg.execute(edit)
    job.define(pg.changes("public.b"), sink).fails("its key does not keep the rows")
    assert ch("SELECT n, _table FROM t FINAL") == [[1, "public.a"]]
    ch("DROP TABLE t")
    job.run("run", "--reset")
    pg.execute("UPDATE b SET n = 2")
    job.run()
    assert ch("SELECT n, _table FROM t FINAL") == [[2, "public.b"]]


def test_a_truncate_from_one_of_two_sources_stops(pg, ch, job):
    pg.execute(TWO_TABLES)
    job.define(sink=ch.at(mode="changes", key=["_table", "n"])).spec.pop("source")
    job.spec["sources"] = [{"name": t, "postgres": pg.changes(f"public.{t}")["postgres"] | {"slot": pg.info.dbname + t}} for t in "ab"]
    job.run()
    pg.execute("TRUNCATE a; INSERT INTO a VALUES (7)")
    job.fails("a truncate has no order")
    ch("DROP TABLE t")
    job.run("run", "--reset")
    assert ch.numbers("t FINAL") == [7]


def test_several_tables_need_their_name_in_the_key(pg, ch, job):
    pg.execute(TWO_TABLES)
    source = pg.changes("public.a")
    source["postgres"]["tables"].append("public.b")
    job.define(source, ch.at(mode="changes", key=["n"])).run()
    pg.execute("INSERT INTO b VALUES (1)")
    job.fails("its key does not keep the rows")
    ch("DROP TABLE t")
    job.define(source, ch.at(mode="changes", key=["_table", "n"])).run("run", "--reset")
    pg.execute("INSERT INTO a VALUES (2), (3); INSERT INTO b VALUES (2); DELETE FROM a WHERE n = 2; TRUNCATE a")
    job.run()
    assert ch.numbers("t FINAL") == [1, 2]
    sink = ch.at(mode="changes", key=["_table", "n"])
    job.define(pg.changes("public.a"), sink).run()
    pg.execute("DELETE FROM b WHERE n = 1")
    job.define(source, sink).fails("2 rows of `public.b` from before")
    ch("INSERT INTO t (_table, n, _version, _deleted) SELECT _table, n, _version + 1, 1 FROM t FINAL WHERE _table = 'public.b'")
    job.run()
    assert ch.numbers("t FINAL") == [2]


STATEMENTS = [
    "INSERT INTO {t} (k, n) SELECT i, i FROM generate_series({i}00, {i}20) i",
    "UPDATE {t} SET n = {i} WHERE k::int % 3 = {i} % 3",
    "UPDATE {t} SET k = -k::int WHERE k::int % 7 = 1",
    "DELETE FROM {t} WHERE k::int % 5 = {i} % 5",
    "INSERT INTO log VALUES (1), (1)",
    "TRUNCATE {t}, log; INSERT INTO {t} (k) VALUES (0)",
    "ALTER TABLE {t} ADD c{i} int DEFAULT {i}",
    "ALTER TABLE {t} DROP n; ALTER TABLE {t} ADD n int",
    "ALTER TABLE {t} ALTER n TYPE text",
    "ALTER TABLE {t} ALTER k TYPE bigint",
    "ALTER TABLE {t} RENAME n TO r{i}; ALTER TABLE {t} ADD n int",
]


def test_a_schema_follows_random_changes_and_migrations(pg, ch, job):
    dice = random.Random(SEED)
    pg.execute("CREATE TABLE a (k int PRIMARY KEY, n int); CREATE TABLE b (LIKE a INCLUDING ALL); CREATE TABLE log (n int)")
    job.define(pg.changes("public.*"), ch.at(table=ch.database + ".{_table}", mode="changes"), checkpoint={"interval": "100ms"}).run()
    for turn in range(2 * KILLS):
        for i, statement in enumerate([STATEMENTS[0], *dice.choices(STATEMENTS, k=7)], 10 * turn + 1):
            pg.execute(statement.format(t=dice.choice("ab"), i=i))
        job.start()
        time.sleep(2 * dice.random())
        job.kill()
        job.run()
        for table in "a", "b", "log":
            theirs = pg.execute(f"SELECT * FROM {table} ORDER BY 1")
            names = ", ".join(column.name for column in theirs.description)
            assert ch(f"SELECT {names} FROM {table} {'FINAL' * (table != 'log')} ORDER BY 1") == [list(row) for row in theirs], turn
    pg.execute("ALTER TABLE log ALTER n TYPE uuid USING gen_random_uuid()")
    job.run()
    job.run("verify")
    job.fails("rows from before", "run", "--reset")
