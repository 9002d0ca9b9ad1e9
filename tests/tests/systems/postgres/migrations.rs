//! A copied schema under migrations, and destinations that reject its rows.

use std::process::Command;

use conveyor_tests::python;
use conveyor_tests::servers::service::PASSWORD;
use serde_json::json;

use super::database::{Database, QUICK, Session};
use crate::rig::{Form, MANIFEST, Rig};

const RUN: [&str; 2] = ["run", MANIFEST];

/// A job that copies these tables, and a session in its destination.
fn job(sql: &str) -> (Database, Session, Rig) {
    let (db, rig) = (Database::with(sql), Rig::new(Form::Run, &[]));
    db.sql("CREATE DATABASE copy");
    let url = format!("{}/copy", db.service.url().rsplit_once('/').expect("a database").0);
    let source = db.settings(json!({"tables": ["public.*"]}));
    let sink = db.settings(json!({"url": url, "table": "{_table}", "mode": "changes"}));
    rig.manifest(&format!(
        "{QUICK}\nmode: job\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, postgres: {sink}}}"
    ));
    let copy = db.session_at(&url);
    (db, copy, rig)
}

fn edit(rig: &Rig, from: &str, to: &str) {
    let text = std::fs::read_to_string(rig.path(MANIFEST)).expect("the manifest");
    std::fs::write(rig.path(MANIFEST), text.replace(from, to)).expect("the manifest is written");
}

/// Makes the job copy only the table `t`, with merged columns.
fn merge_columns(rig: &Rig) {
    edit(rig, "public.*", "t");
    edit(rig, "{_table}", "t");
}

#[test]
fn a_copy_gets_what_alter_table_writes_and_rows_that_shared_a_key() {
    for is_merged in [false, true] {
        let (db, copy, rig) =
            job("CREATE TABLE t (id int PRIMARY KEY, v int); ALTER TABLE t REPLICA IDENTITY FULL");
        if is_merged {
            merge_columns(&rig);
            copy.sql("CREATE TABLE t (id int PRIMARY KEY, v bigint, n int)");
        }
        for sql in [
            "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3), (4, 4)",
            "DELETE FROM t WHERE id = 4; ALTER TABLE t ADD n int DEFAULT 5; ALTER TABLE t ALTER n DROP DEFAULT",
            "ALTER TABLE t ALTER v TYPE bigint USING v * 100",
            "ALTER TABLE t DROP n; ALTER TABLE t ADD n int",
            "ALTER TABLE t RENAME v TO x; ALTER TABLE t RENAME n TO v; ALTER TABLE t RENAME x TO n",
            "ALTER TABLE t DROP CONSTRAINT t_pkey; UPDATE t SET id = id + 1; ALTER TABLE t ADD PRIMARY KEY (id)",
            "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id) DEFERRABLE",
            "UPDATE t SET id = id + 1",
        ] {
            db.sql(sql);
            rig.ok(&RUN);
            let query = "SELECT jsonb_strip_nulls(to_jsonb(t)) FROM t ORDER BY id";
            assert_eq!(copy.sql(query), db.sql(query), "{sql}");
        }
        db.sql("ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (id, n)");
        assert!(!is_merged || rig.refused(&RUN).contains("its primary key has changed"));
    }
}

#[test]
fn a_row_that_failed_in_a_step_is_not_replayed_over_a_newer_one() {
    for mode in ["separate", "changes", "upsert"] {
        let (db, copy, rig) = job("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1)");
        if mode != "separate" {
            merge_columns(&rig);
            edit(&rig, r#""changes""#, &format!("{mode}, key: [id]"));
        }
        edit(
            &rig,
            "mode: job",
            "mode: job\n  steps: [{name: v, validate: {rules: {r: _change <> 'insert'}}}]",
        );
        rig.ok(&RUN);
        db.sql("UPDATE t SET v = 2; INSERT INTO t VALUES (2, 2)");
        rig.ok(&RUN);
        edit(&rig, "'insert'", "''");
        rig.replay();
        assert_eq!(copy.sql("SELECT id, v FROM t ORDER BY id"), ["1|2", "2|2"], "{mode}");
        edit(&rig, r#""table":"#, r#"replayOverwrites: true, "table":"#);
        rig.replay();
        assert_eq!(copy.sql("SELECT id, v FROM t ORDER BY id"), ["1|1", "2|2"], "{mode}");
    }
}

#[test]
fn a_destination_that_has_lost_epochs_stops_each_start() {
    let (db, copy, rig) = job("CREATE TABLE t (id int PRIMARY KEY)");
    rig.ok(&RUN);
    copy.sql("UPDATE conveyor_ledger SET epoch = 0 WHERE sink = 'out'");
    db.sql("INSERT INTO t VALUES (1)");
    let said = rig.refused(&["run", MANIFEST, "--accept-state-loss"]);
    assert!(said.contains("postgres-ledger-behind"), "{said}");
    edit(&rig, "mode: job", "mode: job\n  steps: [{filter: _change <> ''}]");
    assert!(rig.refused(&["run", MANIFEST, "--accept-state-loss"]).contains("postgres-ledger-behind"));
    copy.sql(said.split('`').find(|part| part.starts_with("DELETE")).unwrap());
    rig.ok(&RUN);
    assert_equal(&db, &copy, "t");
}

#[test]
fn merged_columns_stop_at_a_partition_that_came_and_went() {
    let (db, copy, rig) = job("CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id)");
    copy.sql("CREATE TABLE t (id int PRIMARY KEY)");
    merge_columns(&rig);
    rig.ok(&RUN);
    db.sql("CREATE TABLE t1 PARTITION OF t FOR VALUES IN (1); INSERT INTO t VALUES (1)");
    rig.ok(&RUN);
    db.sql("CREATE TABLE t2 PARTITION OF t FOR VALUES IN (2); INSERT INTO t VALUES (2); DROP TABLE t2");
    assert!(rig.refused(&RUN).contains("postgres-unsent-changes"));
}

#[test]
fn a_key_in_two_partitions_loses_no_row() {
    let (db, copy, rig) =
        job("CREATE TABLE p (id text, k int) PARTITION BY LIST (k); ALTER TABLE p REPLICA IDENTITY FULL;
        CREATE TABLE p1 PARTITION OF p (PRIMARY KEY (id)) FOR VALUES IN (1);
        CREATE TABLE p2 PARTITION OF p (PRIMARY KEY (id)) FOR VALUES IN (2);
        INSERT INTO p VALUES ('a', 1), ('a', 2), ('b', 1), ('c', 1), ('d', 1)");
    let full = "ALTER TABLE public.p1 REPLICA IDENTITY FULL; ALTER TABLE public.p2 REPLICA IDENTITY FULL";
    for (sql, is_refused) in [
        ("", true),
        ("DELETE FROM p2", false),
        ("UPDATE p SET k = 2 WHERE id = 'c'; DELETE FROM p WHERE id = 'd'", false),
        (
            "INSERT INTO p VALUES ('a', 2), ('b', 2); DELETE FROM p WHERE (id, k) IN (('a', 1), ('b', 2))",
            false,
        ),
        ("UPDATE p SET id = 'a' WHERE id = 'b'", true),
        (full, false),
        ("DELETE FROM p1", false),
    ] {
        db.sql(sql);
        if is_refused {
            let said = rig.refused(&RUN);
            assert!(said.contains(full), "{said}");
        } else {
            rig.ok(&RUN);
            assert_eq!(copy.sql("TABLE p ORDER BY 1, 2"), db.sql("TABLE p ORDER BY 1, 2"), "{sql}");
        }
    }
}

#[test]
fn empty_tables_and_composite_types_follow_the_source() {
    let (db, copy, rig) =
        job("CREATE TYPE pair AS (a int); CREATE TABLE t (id int PRIMARY KEY, v int, p pair[])");
    rig.ok(&RUN);
    // As after a kill before the first checkpoint, the table exists and the source does not know of it.
    db.sql("ALTER TABLE t ALTER v TYPE text; INSERT INTO t VALUES (1, 'x', '{(1)}')");
    rig.ok(&["run", MANIFEST, "--reset"]);
    assert_eq!(copy.sql("TABLE t"), ["1|x|{(1)}"]);
    db.sql("INSERT INTO t VALUES (2, 'y', '{(2)}'); ALTER TYPE pair ADD ATTRIBUTE b text");
    db.sql("INSERT INTO t VALUES (3, 'z', ARRAY[(3, 'b')::pair])");
    rig.ok(&RUN);
    assert_eq!(copy.sql("TABLE t ORDER BY id"), db.sql("TABLE t ORDER BY id"));
}

/// Asserts that these tables have the same rows, columns, `NOT NULL` and defaults.
#[track_caller]
fn assert_equal(db: &Database, copy: &Session, tables: &str) {
    for table in tables.split(' ') {
        let query = format!(
            "SELECT to_jsonb(t)::text FROM {table} t ORDER BY 1;
            SELECT column_name, udt_name, is_nullable, column_default FROM information_schema.columns WHERE table_name = '{table}' ORDER BY 1"
        );
        assert_eq!(copy.sql(&query), db.sql(&query), "{table}");
    }
}

#[test]
fn an_existing_schema_follows_migrations() {
    let schema = include_str!("migrations/schema.sql");
    let (db, copy, rig) = job(schema);
    copy.sql(schema);
    db.sql(include_str!("migrations/rows.sql"));
    rig.ok(&RUN);
    include_str!("migrations/changes.sql").lines().for_each(|line| drop(db.sql(line)));
    rig.ok(&RUN);
    let tables =
        "scaled filled derived renamed labelled parted part_2 swapped keyed slim parent child strict added";
    assert_equal(&db, &copy, tables);
    assert_eq!(copy.sql("SELECT convalidated FROM pg_constraint WHERE contype = 'f'"), ["t"]);
    assert_eq!(copy.sql("SELECT enum_range(NULL::colour)"), ["{red,teal}"]);
    assert_eq!(rig.letters().len(), 0);
}

#[test]
fn a_rebuild_that_fails_keeps_the_old_rows_and_can_be_continued() {
    let (db, copy, rig) =
        job("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT generate_series(1, 3000), 1");
    rig.ok(&RUN);
    copy.sql("CREATE VIEW total AS SELECT sum(v) FROM t; ALTER TABLE t ADD CONSTRAINT low CHECK (v < 3000)");
    // The rows take several checkpoints, and only the last one is rejected.
    db.sql("ALTER TABLE t ALTER v TYPE bigint USING id");
    for (code, repair) in [
        ("postgres-rebuild", "DROP VIEW total"),
        ("postgres-refused-at-commit", "ALTER TABLE t DROP CONSTRAINT low"),
    ] {
        let said = rig.refused(&RUN);
        assert!(said.contains(code) && said.contains("`public.t`"), "{said}");
        assert_eq!(copy.sql("SELECT count(*), max(v) FROM t"), ["3000|1"]);
        copy.sql(repair);
    }
    db.sql("DELETE FROM t WHERE id > 5");
    rig.ok(&RUN);
    assert_equal(&db, &copy, "t");

    db.sql("DELETE FROM t WHERE id = 1");
    rig.ok(&["run", MANIFEST, "--reset"]);
    assert_equal(&db, &copy, "t");
    copy.sql("DROP TABLE t");
    db.sql("UPDATE t SET v = 0 WHERE id = 2");
    assert!(rig.refused(&RUN).contains("would lack its earlier rows"));
}

#[test]
fn rejected_rows_are_dead_letters_and_can_be_replayed() {
    let (db, copy, rig) = job(
        "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t SELECT n, n % 1500 FROM generate_series(1, 1503) n",
    );
    copy.sql("CREATE TABLE t (id int PRIMARY KEY CHECK (id <> 9), v int UNIQUE)");
    rig.ok(&RUN);
    assert_eq!(rig.letters().len(), 4);
    copy.sql("ALTER TABLE t DROP CONSTRAINT t_id_check, DROP CONSTRAINT t_v_key");
    rig.replay();
    assert_equal(&db, &copy, "t");
}

#[test]
fn a_replay_undoes_no_newer_change() {
    for is_merged in [false, true] {
        let (db, copy, rig) =
            job("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (0, -1), (9, 9)");
        copy.sql("CREATE TABLE t (id int PRIMARY KEY, v int CHECK (v > 0))");
        if is_merged {
            merge_columns(&rig);
        }
        for sql in [
            "",
            "TRUNCATE t; INSERT INTO t SELECT generate_series(1, 5), -1; UPDATE t SET v = 1 WHERE id = 1",
            "UPDATE t SET v = 2 WHERE id = 2; DELETE FROM t WHERE id = 3; UPDATE t SET v = -4 WHERE id = 4",
        ] {
            db.sql(sql);
            rig.ok(&RUN);
        }
        assert_eq!(rig.letters().len(), 7);
        copy.sql("ALTER TABLE t DROP CONSTRAINT t_v_check");
        rig.replay();
        assert_eq!(copy.sql("TABLE t ORDER BY id"), ["1|1", "2|2", "4|-4", "5|-1"]);
    }
}

#[test]
fn a_log_gets_the_unread_changes_before_a_new_snapshot() {
    let db = Database::with(
        "CREATE TABLE a (id int PRIMARY KEY, v text); CREATE TABLE p (id int PRIMARY KEY) PARTITION BY LIST (id);
        CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1); CREATE TABLE p2 PARTITION OF p FOR VALUES IN (2)",
    );
    let (rig, source) = (Rig::new(Form::Run, &[]), db.settings(json!({"tables": ["public.*"]})));
    rig.manifest(&format!(
        "mode: job\nparallelism: 1\nsource: {{name: in, postgres: {source}}}\nsink: {{stdout: {{format: lines}}}}
steps: [{{sql: \"SELECT _change || regexp_replace(_row, '[^0-9]', '', 'g') AS line FROM input WHERE _change <> 'create'\"}}]"
    ));
    for (sql, expected) in [
        ("", ""),
        ("TRUNCATE a; INSERT INTO a VALUES (1); ALTER TABLE a ADD n int", "truncate insert1"),
        ("VACUUM FULL a; ALTER TABLE a ALTER n SET DEFAULT 0", ""),
        ("UPDATE a SET n = 2; ALTER TABLE a ALTER n TYPE int USING 3", "update12 truncate insert13"),
        (
            "ALTER TABLE a ADD o int DEFAULT 4; ALTER TABLE a ALTER o DROP DEFAULT; VACUUM FULL a",
            "truncate insert134",
        ),
        (
            "ALTER TABLE a ADD q int DEFAULT 5; VACUUM FULL a; ALTER TABLE a ALTER q DROP DEFAULT",
            "truncate insert1345",
        ),
        (
            "UPDATE a SET n = 6; ALTER TABLE a RENAME n TO m; UPDATE a SET m = 7",
            "update1645 update1745 truncate insert1745",
        ),
        (
            "UPDATE a SET m = 8; ALTER TABLE a ALTER m DROP DEFAULT, ALTER m TYPE bool USING NULL",
            "update1845 truncate insert145",
        ),
        ("UPDATE a SET o = 2; ALTER TABLE a ADD r int DEFAULT 9", "update125 truncate insert1259"),
        ("DELETE FROM a; DROP TABLE a; CREATE TABLE a (id int PRIMARY KEY)", "delete1 truncate"),
        ("INSERT INTO a VALUES (2); ALTER TABLE a RENAME TO b; UPDATE b SET id = 3", "insert2 insert3"),
        ("INSERT INTO b VALUES (4); DROP TABLE b", "insert4"),
        ("CREATE TYPE e AS ENUM (); CREATE TABLE c (id e PRIMARY KEY)", ""),
        (
            "ALTER TYPE e ADD VALUE '1'; INSERT INTO c VALUES ('1'); ALTER TYPE e RENAME VALUE '1' TO '2'",
            "insert1 truncate insert2",
        ),
        ("INSERT INTO p VALUES (1), (2); DROP TABLE p1", "insert1 insert2 truncate insert2"),
        (
            "CREATE TABLE p3 PARTITION OF p DEFAULT; INSERT INTO p VALUES (3), (4); DROP TABLE p3",
            "insert3 insert4 truncate insert2",
        ),
    ] {
        sql.split("; ").for_each(|statement| drop(db.sql(statement)));
        assert_eq!(Vec::from_iter(rig.ok(&RUN).stdout.lines()).join(" "), expected, "{sql}");
    }
}

#[test]
fn a_new_table_may_have_a_new_label_as_its_default() {
    let (db, copy, rig) = job("CREATE TYPE size AS ENUM ('s'); CREATE TABLE a (id size PRIMARY KEY)");
    rig.ok(&RUN);
    db.sql("ALTER TYPE size ADD VALUE 'm'");
    db.sql("DROP TABLE a; CREATE TABLE b (id size PRIMARY KEY DEFAULT 'm')");
    rig.ok(&RUN);
    assert_equal(&db, &copy, "b");
    db.sql("ALTER TYPE size ADD VALUE 'l'");
    db.sql("DROP TABLE b; CREATE TABLE c (id text PRIMARY KEY DEFAULT 'l'::size)");
    rig.ok(&RUN);
    assert_equal(&db, &copy, "c");
}

#[test]
fn a_job_stops_at_rows_that_are_not_logged() {
    let (db, copy, rig) = job("CREATE TABLE p (id int PRIMARY KEY) PARTITION BY LIST (id)");
    rig.ok(&RUN);
    for (name, columns, root) in [("t", "(id int PRIMARY KEY)", "t"), ("p1", "PARTITION OF p DEFAULT", "p")] {
        db.sql(&format!("CREATE UNLOGGED TABLE {name} {columns}; INSERT INTO {name} VALUES (1)"));
        assert!(rig.refused(&RUN).contains("postgres-unsent-changes"));
        db.sql(&format!("ALTER TABLE {name} SET LOGGED"));
        rig.ok(&RUN);
        assert_equal(&db, &copy, root);
    }
}

#[test]
fn a_table_without_an_identity_is_copied_again_after_a_delete() {
    let (db, copy, rig) = job("CREATE TABLE t AS SELECT generate_series(1, 3) AS n");
    rig.ok(&RUN);
    db.session().sql("DELETE FROM t WHERE n = 2");
    db.wait(&rig, "pg_stat_get_tuples_deleted('t'::regclass) = 1");
    rig.ok(&RUN);
    assert_equal(&db, &copy, "t");
}

#[test]
fn random_migrations_leave_an_equal_copy_or_stop() {
    let (db, rig) = (Database::with(""), Rig::new(Form::Run, &[]));
    let mut script = Command::new(python::with("psycopg==3.3.11 psycopg-binary==3.3.11").unwrap());
    script.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/sequences/postgres_ddl.py"));
    script.arg(rig.command(&[]).get_program()).args(["--seeds", "3"]);
    let output = script.env("POSTGRES_URL", db.service.url()).env("PGPASSWORD", PASSWORD).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
