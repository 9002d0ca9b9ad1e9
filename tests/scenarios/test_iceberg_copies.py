"""Copies of PostgreSQL in Iceberg. ICEBERG_SEEDS sets the number of sequences of DDL."""

import os
import sys
from collections import Counter

import pytest
from rigs import PASSWORD, PROGRAM, ROOT, SEED

sys.path.append(str(ROOT / "tests/sequences"))
from postgres_ddl import EQUAL, PATIENCE, TABLES, Database, Sequence  # noqa: E402


class IntoIceberg(Sequence):
    def sink(self, login):
        return self.lake.at("{_table}", mode="changes", formatVersion=self.version)

    def job(self):
        process = self.start("job")
        code = process.wait(PATIENCE)
        self.end(process)
        assert code == 0, "\n".join(self.log)
        for table in self.source.values(TABLES):
            names = [name for name, _, generated, *_ in self.source.columns(table) if not generated]
            theirs = Counter(self.source.sql(f"SELECT {', '.join(names)} FROM {table}"))
            ours = Counter(tuple(row[name] for name in names) for row in self.lake.rows(table))
            assert theirs == ours, "\n".join([*self.log, f"{table} {names}: {theirs - ours} only in the source, {ours - theirs} only in the copy"])
        return EQUAL


@pytest.mark.parametrize("seed", range(SEED, SEED + int(os.environ.get("ICEBERG_SEEDS", 2))))
def test_random_ddl_and_writes(seed, pg, lake, tmp_path):
    sequence = IntoIceberg(PROGRAM, seed, tmp_path, source := Database(pg.url), source)
    sequence.lake, sequence.version = lake, 2 + seed % 2
    sequence.fill()
    for steps in 14, 4:
        sequence.job()
        for _ in range(steps):
            sequence.step()
    sequence.live()
    sequence.job()
    source.connection.close()


def test_a_schema_is_copied_verified_and_copied_again(pg, lake, job):
    pg.execute("""CREATE TABLE kinds (id uuid PRIMARY KEY, b bool, f float8, d numeric(9, 2), n numeric, day date, t time, at timestamptz,
            local timestamp, bytes bytea, j jsonb, list int[], gone text);
        INSERT INTO kinds VALUES (gen_random_uuid(), true, 1e-9, 1.50, 1.500, '0987-06-05', '01:02:03.5', now(), now(), '\\x00ff', '{"a": 1}', '{1,NULL}', 'x');
        INSERT INTO kinds VALUES (gen_random_uuid());
        CREATE TABLE "no key" (v int); ALTER TABLE "no key" REPLICA IDENTITY FULL; INSERT INTO "no key" VALUES (1), (1), (1), (NULL)""")
    job.define(pg.changes("public.*"), lake.at("{_table}", mode="changes", partitionBy=["day(at)"])).run()
    for change in (
        """DELETE FROM "no key" WHERE ctid = '(0,1)' OR v IS NULL; UPDATE kinds SET at = at - interval '2 days'; ALTER TABLE kinds DROP gone""",
        'ALTER TABLE kinds ADD gone text; ALTER TABLE kinds RENAME b TO "B"',
    ):
        pg.execute(change)
        job.run()
        job.run("verify")
    assert lake.rows("no key") == [{"v": 1}] * 2 and [row["gone"] for row in lake.rows("kinds")] == [None] * 2
    lake.table("no key").delete()
    job.fails("no key", "verify")
    lake.catalog.drop_table((lake.namespace, "no key"))
    pg.execute("""INSERT INTO "no key" VALUES (2); DELETE FROM kinds WHERE f > 0""")
    job.fails("was dropped")
    job.run("run", "--reset")
    job.run("verify")


def test_a_result_follows_changes(pg, lake, job):
    pg.execute("CREATE TABLE a (id int PRIMARY KEY, k text); INSERT INTO a VALUES (1, 'x'), (2, NULL), (3, NULL)")
    steps = [{"table": {"key": ["id"]}}, {"sql": "SELECT k, count(*) AS n FROM input GROUP BY k"}]
    job.define(pg.changes("public.a"), lake.at(mode="changes", key=["k"]), steps=steps).run()
    pg.execute("DELETE FROM a WHERE id < 3")
    job.run()
    assert lake.rows() == [{"k": None, "n": 1}]
    pg.execute("UPDATE a SET k = 'y'")
    job.run("run", "--reset")
    assert lake.rows() == [{"k": "y", "n": 1}]
    job.spec["sink"]["iceberg"]["schemaChanges"] = "halt"
    job.fails("already has rows", "run", "--reset")


def test_tables_that_share_a_copy_are_truncated_apart(pg, lake, job):
    pg.execute("CREATE TABLE a (n int PRIMARY KEY); CREATE TABLE b (LIKE a INCLUDING ALL); INSERT INTO a VALUES (1), (2); INSERT INTO b VALUES (1)")
    source = {"postgres": {"url": pg.url, "password": PASSWORD, "tables": ["public.a", "public.b"]}}
    job.define(source, lake.at(mode="changes", key=["_table", "n"])).run()
    pg.execute("TRUNCATE a; INSERT INTO a VALUES (3)")
    job.run()
    assert sorted((row["_table"], row["n"]) for row in lake.rows()) == [("public.a", 3), ("public.b", 1)]


def test_a_catalog_that_is_restored_to_the_middle_of_a_checkpoint_stops_the_copy(pg, lake, job):
    pg.execute("CREATE TABLE a (n int PRIMARY KEY); CREATE TABLE b (LIKE a INCLUDING ALL)")
    job.define(pg.changes("public.*"), lake.at("{_table}", mode="changes")).run()
    job.run()
    saved = lake.table("b").metadata_location
    pg.execute("INSERT INTO a VALUES (1); INSERT INTO b VALUES (1)")
    job.run()
    lake.restore(saved, "b")
    job.fails("restored")
