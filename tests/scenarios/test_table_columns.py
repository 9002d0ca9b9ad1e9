"""The columns of a table as a target: their types and names, and the objects that depend on them."""

import re
from datetime import date

import psycopg
import pytest
from outputs import TABLES
from rigs import PASSWORD, until
from test_views import SHOP, TOTALS, differs, view


def load(job, sink, text, **spec):
    (job.folder / "in/export.csv").write_text(text)
    return job.define({"file": {"path": "in/export.csv"}}, sink, **spec)


def table(pg, **more):
    return {"postgres": {"url": pg.url, "password": PASSWORD, "table": "t", **more}}


@pytest.mark.parametrize(("out", "kind"), [(kind, kind) for kind in TABLES], indirect=["out"])
def test_a_type_stays_while_the_values_fit(out, kind, job, request):
    client = request.getfixturevalue(kind)

    def types(text):
        load(job, out.having(existing="replace"), text).run()
        if kind == "pg":
            return dict(client.execute("SELECT column_name, data_type FROM information_schema.columns WHERE table_name = 't'").fetchall())
        return dict(row[:2] for row in client("DESCRIBE t")) if kind == "ch" else {of.name: of.field_type for of in client.table().schema().fields}

    first = types("n,price,zip,shipped\n1,2.5,AB1,2026-03-01\n")
    assert types("n,price,zip,shipped\n2,3,1.50,\n") == first and out.rows() == [{"n": 2, "price": 3, "zip": "1.50", "shipped": None}]
    wider = types("n,price,zip,shipped,note\n3.5,4,7,soon,x\n")
    assert wider == first | {"n": first["price"], "shipped": first["zip"], "note": first["zip"]}
    assert out.rows() == [{"n": 3.5, "price": 4, "zip": "7", "shipped": "soon", "note": "x"}]


def test_a_view_keeps_working_through_a_night_without_values(pg, job):
    load(job, table(pg, existing="replace"), "id,price,shipped\n1,2.5,2026-03-01\n").run()
    pg.execute("CREATE VIEW report AS SELECT price / 2 AS half, shipped + 3 AS due FROM t")
    load(job, table(pg, existing="replace"), "id,price,shipped\n3,3,\n").run()
    assert pg.execute("TABLE report").fetchall() == [(1.5, None)]
    load(job, table(pg, existing="replace"), "id,price,shipped\n3,free,\n").fails("the view `report` reads it")


def test_clickhouse_keeps_what_users_have_added(ch, job):
    load(job, ch.at(existing="replace"), "n,price,gone\n1,2,x\n").run()
    ch("ALTER TABLE t ADD INDEX by_n n TYPE minmax, ADD CONSTRAINT positive CHECK n > 0, MODIFY COMMENT 'Prices'")
    for _ in range(2):
        load(job, ch.at(existing="replace"), "note,n,price\na,2,2.5\n").run()
        [[statement]] = ch("SHOW CREATE t")
        assert "INDEX by_n" in statement and "CONSTRAINT positive" in statement and "'Prices'" in statement
        assert ch("SELECT * FROM t FORMAT JSONEachRow") == [{"note": "a", "n": 2, "price": 2.5}]


def test_a_created_table_gets_new_columns_until_its_user_alters_it(pg, job):
    def upsert(*columns):
        job.add([{"n": 1} | dict.fromkeys(columns, "x")])
        return job.define({"file": {"path": "in/*.ndjson"}, "schema": {"n": "int64"} | dict.fromkeys(columns, "string")}, table(pg, mode="upsert", key=["n"]))

    upsert().run()
    upsert("a").run()
    assert pg.execute("SELECT n, a FROM t").fetchall() == [(1, "x")]
    pg.execute("ALTER TABLE t RENAME a TO b")
    upsert("a").fails("has no column `a`")


@pytest.mark.parametrize("more", [{}, {"existing": "replace"}, {"mode": "upsert", "key": ["Name"]}])
def test_a_header_with_capitals_loads(pg, job, more):
    pg.execute("CREATE TABLE t (name text PRIMARY KEY, zip text NOT NULL, weight numeric(4, 1))")
    load(job, table(pg, **more), "Name,ZIP,Weight\nada,1.50,2\nbob,,3\n").run()
    assert pg.execute("TABLE t").fetchall() == [("ada", "1.50", 2)] and len(job.dead_letters()) == 1


def test_an_ambiguous_date_is_not_left_to_the_server(pg, job):
    pg.execute("CREATE TABLE t (paid date)")
    load(job, table(pg, existing="replace"), "id,paid\n1,02/03/2026\n", steps=[{"select": ["paid"]}]).start().wait()
    assert not pg.execute("TABLE t").fetchall() and "postgres-ambiguous-date" in job.log()
    job.spec["source"]["file"]["dateOrder"] = "dmy"
    job.run()
    assert pg.execute("TABLE t").fetchall() == [(date(2026, 3, 2),)]


@pytest.mark.parametrize("action", ["", "DEFERRABLE INITIALLY DEFERRED", "ON DELETE CASCADE", "ON DELETE SET NULL"])
def test_a_table_that_others_refer_to_is_merged(pg, job, action):
    pg.execute(f"""CREATE TABLE t (sku text PRIMARY KEY, price int); INSERT INTO t VALUES ('a', 1), ('gone', 2);
        CREATE TABLE lines (sku text REFERENCES t {action}); INSERT INTO lines VALUES ('a')""")

    def both():
        return [pg.execute(f"TABLE {name} ORDER BY 1").fetchall() for name in ("t", "lines")]

    load(job, table(pg, existing="replace"), "sku,price\na,5\nb,6\n").run()
    assert both() == [[("a", 5), ("b", 6)], [("a",)]]
    [[trash]] = pg.execute("SELECT relname FROM pg_class WHERE relname LIKE '%trash%' AND relkind = 'r'").fetchall()
    assert pg.execute(f"TABLE {trash} ORDER BY 1").fetchall() == [("a", 1), ("gone", 2)]
    load(job, table(pg, existing="replace"), "sku,price\nb,7\nc,8\n").fails("still refers to")
    assert both() == [[("a", 5), ("b", 6)], [("a",)]]
    pg.execute("DELETE FROM lines")
    job.run()
    assert both() == [[("b", 7), ("c", 8)], []]


def as_loader(pg, **more):
    """The sink of a user who is no superuser, and has privileges only on `t`."""
    role = pg.info.dbname
    pg.execute(f"CREATE ROLE {role} LOGIN PASSWORD 'conveyor'; GRANT ALL ON t TO {role}; GRANT CREATE ON SCHEMA public TO {role}")
    return table(pg, url=pg.url.replace("postgres@", f"{role}@"), **more)


def contents(pg, *names):
    return [pg.execute(f"TABLE {name} ORDER BY 1").fetchall() for name in names]


PLAIN = "CREATE TABLE t (id int PRIMARY KEY);"
SPLIT = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE part PARTITION OF t DEFAULT;"
REFERRERS = {
    "row security": f"""{PLAIN} CREATE TABLE lines (id int REFERENCES t ON DELETE CASCADE);
        GRANT SELECT ON lines TO PUBLIC; ALTER TABLE lines ENABLE ROW LEVEL SECURITY""",
    "to one partition": f"{SPLIT} CREATE TABLE lines (id int REFERENCES part ON DELETE SET NULL)",
    "to the parent": """CREATE TABLE whole (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE t PARTITION OF whole DEFAULT;
        CREATE TABLE lines (id int REFERENCES whole ON DELETE CASCADE) PARTITION BY RANGE (id); CREATE TABLE rest PARTITION OF lines DEFAULT""",
    "deferred default": f"{PLAIN} CREATE TABLE lines (id int DEFAULT 1 REFERENCES t ON DELETE SET DEFAULT DEFERRABLE INITIALLY DEFERRED)",
}


@pytest.mark.parametrize("kind", REFERRERS)
def test_a_rebuild_changes_no_row_that_refers_to_its_table(pg, job, kind):
    pg.execute(f"{REFERRERS[kind]}; INSERT INTO t VALUES (1), (2), (3); INSERT INTO lines VALUES (1), (2)")
    sink = as_loader(pg, existing="replace")
    load(job, sink, "id\n1\n4\n").fails("`lines` still refers to")
    assert contents(pg, "t", "lines") == [[(1,), (2,), (3,)], [(1,), (2,)]]
    assert not pg.execute("SELECT FROM pg_class WHERE relname LIKE 'conveyor%trash%'").fetchall()
    load(job, sink, "id\n1\n2\n4\n").run()
    assert contents(pg, "t", "lines") == [[(1,), (2,), (4,)], [(1,), (2,)]]


@pytest.mark.parametrize(("action", "has_items"), [("ON DELETE CASCADE", True), ("", True), ("ON DELETE CASCADE", False)])
def test_a_child_survives_the_parent_that_it_has_left(pg, job, action, has_items):
    pg.execute(f"""CREATE TABLE t (id int PRIMARY KEY, parent int REFERENCES t {action}, note text DEFAULT 'new');
        INSERT INTO t VALUES (1, NULL, 'old'), (2, 1, 'old'), (3, 2, 'old');
        CREATE TABLE items (id int {"REFERENCES t ON DELETE CASCADE" * has_items}); INSERT INTO items VALUES (3)""")
    sink = table(pg, existing="replace", mode="upsert")
    before = contents(pg, "t", "items")
    load(job, sink, "id,parent\n2,1\n3,2\n").fails("still refers to")
    assert contents(pg, "t", "items") == before
    load(job, sink, "id,parent\n4,\n2,4\n3,2\n").run()
    assert contents(pg, "t", "items") == [[(2, 4, "old"), (3, 2, "old"), (4, None, "new")], [(3,)]]


def test_a_rebuild_frees_unique_values_and_keeps_those_that_are_referred_to(pg, job):
    pg.execute("""CREATE TABLE t (id int PRIMARY KEY, code text UNIQUE); INSERT INTO t VALUES (1, 'a'), (2, 'b');
        CREATE TABLE lines (code text REFERENCES t (code) ON UPDATE SET NULL); INSERT INTO lines VALUES ('a')""")
    load(job, table(pg, existing="replace"), "id,code\n1,c\n3,b\n").fails("would delete or change rows of `lines`")
    assert contents(pg, "t", "lines") == [[(1, "a"), (2, "b")], [("a",)]]
    load(job, table(pg, existing="replace"), "id,code\n1,a\n3,b\n").run()
    assert contents(pg, "t", "lines") == [[(1, "a"), (3, "b")], [("a",)]]


def test_a_rebuild_does_not_delete_what_the_server_does_not_count(pg, job):
    pg.execute(f"""{PLAIN} CREATE TABLE lines (id int REFERENCES t ON DELETE CASCADE); INSERT INTO t VALUES (1), (2), (3);
        INSERT INTO lines VALUES (1); ALTER DATABASE {pg.info.dbname} SET track_counts = off""")
    # A superuser turns the counters on.
    load(job, table(pg, existing="replace"), "id\n2\n3\n").fails("still refers to")
    sink = as_loader(pg, existing="replace")
    load(job, sink, "id\n1\n2\n3\n4\n").run()
    load(job, sink, "id\n1\n").fails("track_counts = off")
    assert contents(pg, "t", "lines") == [[(1,), (2,), (3,), (4,)], [(1,)]]
    pg.execute(re.search("`(ALTER ROLE .*?)`", job.log())[1])
    job.run()
    assert contents(pg, "t", "lines") == [[(1,)], [(1,)]]


def test_a_rebuild_deletes_no_row_that_it_cannot_read(pg, job):
    pg.execute(f"""{PLAIN} INSERT INTO t VALUES (1); ALTER TABLE t ENABLE ROW LEVEL SECURITY;
        CREATE POLICY adds ON t FOR INSERT WITH CHECK (true); CREATE POLICY deletes ON t FOR DELETE USING (true)""")
    load(job, as_loader(pg, existing="replace"), "id\n2\n").fails("`FOR SELECT`")
    assert contents(pg, "t") == [[(1,)]]
    pg.execute("CREATE POLICY reads ON t FOR SELECT USING (true)")
    trash = re.search(r"SELECT \* FROM ([^`]*)", job.run())[1]
    assert contents(pg, "t", trash) == [[(2,)], [(1,)]]


def test_a_reset_changes_no_row_that_refers_to_a_partition(pg, job):
    pg.execute(f"{SPLIT} CREATE TABLE lines (id int REFERENCES part ON DELETE CASCADE)")
    job.add([{"id": 1}])
    job.define(sink=table(pg)).run()
    pg.execute("INSERT INTO lines VALUES (1)")
    job.fails("would delete or change rows of `lines`", "run", "--reset")
    assert contents(pg, "t", "lines") == [[(1,)], [(1,)]]
    pg.execute("DELETE FROM lines")
    job.run("run", "--reset")
    assert contents(pg, "t") == [[(1,)]]


def test_only_a_truncate_from_the_log_of_a_source_cascades(pg, job):
    pg.execute(f"{SPLIT} CREATE TABLE lines (id int CONSTRAINT link REFERENCES part ON DELETE CASCADE)")
    job.define({"file": {"path": "in/*.ndjson"}, "schema": {"id": "int64", "_change": "string", "_lsn": "int64"}}, table(pg, mode="changes"))
    pg.execute("INSERT INTO t VALUES (1); INSERT INTO lines VALUES (1)")
    job.add([{"_change": "truncate", "_lsn": 7}, {"_change": "insert", "id": 2}])
    job.run()
    pg.execute("INSERT INTO lines VALUES (2)")
    job.add([{"_change": "insert", "id": 3}, {"_change": "truncate"}, {"_change": "insert", "id": 2}, {"_change": "insert", "id": 4}])
    job.fails("would delete or change rows of `lines`")
    assert contents(pg, "t", "lines") == [[(2,)], [(2,)]]
    pg.execute("ALTER TABLE lines DROP CONSTRAINT link")
    job.run()
    assert contents(pg, "t", "lines") == [[(2,), (4,)], [(2,)]]


def test_an_edit_that_waits_for_a_report_lets_others_read(pg, job):
    pg.execute(SHOP)
    pg.prepare_threshold = None
    view(job, pg).run()
    edited = TOTALS.replace("AS total", "AS total, max(items) AS most")
    with psycopg.connect(pg.url) as report:
        report.execute("TABLE result")
        view(job, pg, edited, mode="streaming").start()
        until(lambda: pg.execute("SELECT FROM pg_locks WHERE NOT granted AND relation = 'result'::regclass").fetchall() != [])
        pg.execute("SET lock_timeout = '60s'")
        assert not differs(pg)
    job.until(lambda: not differs(pg, edited))


def test_a_column_that_a_view_reads_stays_and_takes_the_rows_that_fit(pg, job):
    for kind, values in ("int64", [1]), ("float64", [2, 2.5]):
        job.add({"n": n} for n in values)
        said = job.define({"file": {"path": "in/*.ndjson"}, "schema": {"n": kind}}, table(pg)).run()
        pg.execute("CREATE OR REPLACE VIEW report AS TABLE t")
    assert pg.execute("TABLE report ORDER BY 1").fetchall() == [(1,), (2,)] and len(job.dead_letters()) == 1
    assert "cannot become double precision" in said


def test_a_rebuild_keeps_an_indexed_column_whose_case_changes(pg, job):
    load(job, table(pg, existing="replace"), "id,Name\n1,a\n").run()
    pg.execute('CREATE INDEX by_name ON t ("Name")')
    load(job, table(pg, existing="replace"), "id,name\n2,b\n").run()
    assert pg.execute("""SELECT id, "Name", to_regclass('by_name') IS NOT NULL FROM t""").fetchall() == [(2, "b", True)]
