//! What the CDC source delivers, and when it refuses to continue.

use std::sync::Arc;

use conveyor_connectors::conformance::{SourceCase, check_source};
use conveyor_connectors::postgres::PostgresSource;
use conveyor_model::plan::Mode;
use serde_json::json;

use super::database::{Database, QUICK};
use super::reading::{Reading, runtime};
use crate::rig::{Form, MANIFEST, Rig};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v text); ALTER TABLE t ALTER v SET STORAGE EXTERNAL; INSERT INTO t VALUES (1, 'a')";
const NONE: [&str; 0] = [];

#[test]
fn sources_keep_the_contract() {
    let db = Database::with(
        "CREATE TABLE t (id int PRIMARY KEY, tie int, day date);
        INSERT INTO t SELECT n, nullif(n / 3, 0), CASE n WHEN 4 THEN date 'infinity' ELSE date '2024-01-01' + n END FROM generate_series(1, 6) n",
    );
    for settings in [
        json!({"tables": ["t"]}),
        json!({"query": "TABLE t;"}),
        json!({"query": "TABLE t", "incremental": "tie"}),
    ] {
        let case = SourceCase::new(Arc::new(PostgresSource), db.settings(settings));
        runtime().block_on(check_source(&case.expect_rows(5).expect_rejected(1)));
    }
}

#[test]
fn an_interrupted_snapshot_goes_on_with_each_row_once() {
    let db = Database::with(
        "CREATE TYPE size AS ENUM ('small', 'large'); CREATE TABLE t (size size, id int, v text, PRIMARY KEY (size, id));
        INSERT INTO t VALUES ('small', 2, 'a'), ('small', 10, 'b'), ('small', 11, 'c'), ('large', 1, 'd'), ('large', 3, 'e');
        CREATE TABLE bag (id int); ALTER TABLE bag REPLICA IDENTITY FULL; INSERT INTO bag SELECT n / 3 FROM generate_series(0, 29) n",
    );
    let mut reading = Reading::new(db.settings(json!({"tables": ["t"]})), &["_change", "id", "v"]);
    reading.context.batch_rows = 2;
    assert_eq!(reading.take(2).unwrap(), ["insert|2|a", "insert|10|b"]);
    reading.interrupt();
    db.sql(
        "UPDATE t SET v = 'new' WHERE id = 2; UPDATE t SET v = 'new' WHERE id = 1; DELETE FROM t WHERE id = 3;
        UPDATE t SET id = 9 WHERE id = 11; UPDATE t SET id = 12 WHERE id = 10",
    );
    assert_eq!(
        reading.rest(),
        ["update|2|new", "insert|9|c", "delete|10|null", "insert|12|b", "insert|1|new"]
    );

    // A table that is added later, has no key, and has equal rows.
    reading.context.config["tables"] = json!(["t", "bag"]);
    let mut changes = reading.take(12).unwrap();
    reading.interrupt();
    db.sql("UPDATE bag SET id = id + 5 WHERE id % 2 = 0");
    changes.extend(reading.rest());
    let mut rows = Vec::new();
    for (change, row) in changes.iter().map(|change| change.split_once('|').unwrap()) {
        match change {
            "insert" => rows.push(row),
            _ => drop(rows.remove(
                rows.iter().position(|there| *there == row).expect("only delivered rows are deleted"),
            )),
        }
    }
    rows.sort_unstable();
    assert_eq!(rows, db.sql("SELECT id || '|null' FROM bag ORDER BY 1"));
}

#[test]
fn a_transaction_can_be_interrupted_after_each_change() {
    let db = Database::with(
        "CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (5);
        CREATE TABLE high PARTITION OF t DEFAULT; INSERT INTO t VALUES (1, 'a')",
    );
    let settings = db.settings(json!({"tables": ["t"], "snapshot": false}));
    let mut reading = Reading::new(settings, &["_seq", "_change", "id", "v"]);
    assert_eq!(reading.rest(), NONE);
    db.sql("UPDATE t SET v = 'b'; UPDATE t SET id = 7; TRUNCATE t; INSERT INTO t VALUES (2, '')");
    reading.context.batch_rows = 1;
    for expected in ["0|update|1|b", "1|delete|1|null", "2|insert|7|b", "3|truncate|null|null", "4|insert|2|"]
    {
        assert_eq!(reading.take(1).unwrap(), [expected]);
        reading.interrupt();
    }
    assert_eq!(reading.rest(), NONE);
}

#[test]
fn large_unchanged_values_follow_the_policy() {
    let db = Database::with(&format!("{TABLE}; ALTER TABLE t ADD n int; UPDATE t SET v = repeat('x', 9000)"));
    let large = "x".repeat(9000);
    let mut reading =
        Reading::new(db.settings(json!({"tables": ["t"], "toast": "halt"})), &["n", "v", "_missing"]);
    reading.rest();
    db.sql("UPDATE t SET n = 1");
    assert_eq!(reading.failure(), "postgres-value-missing");
    reading.context.config["toast"] = json!("dlq");
    assert_eq!(reading.rest(), NONE);
    assert_eq!(reading.rejected[0].error.code, "postgres-value-missing");
    assert_eq!(reading.replayed(), NONE);
    db.sql("ALTER TABLE t REPLICA IDENTITY FULL; UPDATE t SET n = 2; ALTER TABLE t REPLICA IDENTITY DEFAULT");
    assert_eq!(reading.rest(), [format!("2|{large}|null")]);
    reading.context.config["toast"] = json!("fetch");
    db.sql("UPDATE t SET n = 3; UPDATE t SET id = 2");
    assert_eq!(reading.rest(), ["3|null|v", "null|null|null", &format!("3|{large}|null")]);
}

#[test]
fn changed_columns_follow_the_policy() {
    let db = Database::with(TABLE);
    let mut reading = Reading::new(db.settings(json!({"tables": ["t"]})), &["id", "v"]);
    reading.rest();
    db.sql("INSERT INTO t VALUES (2); ALTER TABLE t ADD a int; INSERT INTO t VALUES (3, 'c', 30)");
    assert_eq!(reading.failure(), "postgres-schema-changed");
    reading.plan(&["id", "a"]);
    assert_eq!(reading.rest(), ["2|null", "3|30"]);

    db.sql("ALTER TABLE t ALTER a TYPE text, ADD b int; INSERT INTO t VALUES (4, 'd', 'forty', 400)");
    reading.context.config["schemaChanges"] = json!("dlq");
    assert_eq!(reading.rest(), NONE);
    assert!(
        reading.rejected[0].error.message.ends_with("`a` is string now, `b` is new"),
        "{:?}",
        reading.rejected
    );
    reading.context.config["schemaChanges"] = json!("evolve");
    reading.plan(&["a", "b", "_extra"]);
    assert_eq!(reading.replayed(), ["a=forty|b=400|_extra=null"]);

    db.sql("ALTER TABLE t DROP a, ADD c int; INSERT INTO t VALUES (5, 'e', 500, 5000)");
    assert_eq!(reading.rest(), [r#"null|500|{"c":"5000"}"#]);
    reading.context.config["schemaChanges"] = json!("halt");
    db.sql("ALTER TABLE t DROP b, DROP c; INSERT INTO t VALUES (6)");
    assert_eq!(reading.failure(), "postgres-schema-changed");
}

#[test]
fn lost_changes_stop_the_source() {
    let db = Database::with(&format!("{TABLE}; CREATE TABLE bare (id int)"));
    let new = |table: &str| Reading::new(db.settings(json!({"tables": [table], "slot": "s"})), &["id"]);
    assert_eq!(new("bare").failure(), "postgres-replica-identity");
    assert_eq!(db.sql("UPDATE bare SET id = 1; SELECT slot_name FROM pg_replication_slots"), NONE);

    let (mut first, mut second) = (new("t"), new("t"));
    assert_eq!(first.rest(), ["1"]);
    db.sql("INSERT INTO t VALUES (2)");
    assert_eq!(second.rest(), ["1", "2"]);
    assert_eq!(first.failure(), "postgres-slot-ahead");
    db.sql(&format!("DROP TABLE t; {TABLE}"));
    assert_eq!(second.failure(), "postgres-table-replaced");
    db.sql("DROP PUBLICATION s");
    assert_eq!(new("t").failure(), "postgres-publication");
    db.sql("SELECT pg_drop_replication_slot('s')");
    assert_eq!(second.failure(), "postgres-slot-gone");
    second.context.restore.get_mut("changes").unwrap().position.0["at"]["system"] = json!("1");
    assert_eq!(second.failure(), "postgres-other-server");
    assert_eq!(new("t").rest(), ["1"]);
}

#[test]
fn a_stream_that_is_not_read_stays_alive_confirms_nothing_and_lets_the_server_stop() {
    let mut db = Database::with(TABLE);
    let rig = Rig::new(Form::Run, &[]);
    let mut reading = Reading::new(db.settings(json!({"tables": ["t"]})), &["id"]);
    reading.rest();
    let confirmed = db.sql("SELECT confirmed_flush_lsn FROM pg_replication_slots");
    db.sql("INSERT INTO t SELECT n, repeat('x', 1000) FROM generate_series(2, 20001) n");
    reading.context.mode = Mode::Streaming;
    let mut rows = reading.take(1).unwrap();
    for _ in 0..4 {
        let last = db.sql("SELECT coalesce(max(reply_time), '-infinity') FROM pg_stat_replication").remove(0);
        db.wait(&rig, &format!("max(reply_time) > '{last}' FROM pg_stat_replication"));
    }
    assert_eq!(db.sql("SELECT confirmed_flush_lsn FROM pg_replication_slots"), confirmed);
    db.service.stop().unwrap();
    db.resume();
    rows.extend(reading.take(20_000 - rows.len()).unwrap());
    assert!(rows.into_iter().eq((2..20_002).map(|id| id.to_string())));
}

#[test]
fn the_slot_of_a_quiet_table_advances_and_a_reset_copies_again() {
    let db = Database::with(TABLE);
    let mut rig = Rig::new(Form::Run, &[]);
    let source = db.settings(json!({"tables": ["public.t"], "mode": "changes", "heartbeat": "200ms"}));
    let sink = db.settings(json!({"table": "log"}));
    let spec =
        format!("{QUICK}\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, postgres: {sink}}}");
    rig.manifest(&format!("mode: streaming\n{spec}"));
    rig.start();
    db.wait(&rig, "count(*) = 1 FROM log");
    db.sql("CREATE TABLE busy AS SELECT generate_series(1, 10000)");
    let end = db.sql("SELECT pg_current_wal_lsn()").remove(0);
    db.wait(&rig, &format!("confirmed_flush_lsn >= '{end}' FROM pg_replication_slots"));
    rig.drain();
    db.sql("UPDATE t SET v = 'b'");
    rig.manifest(&format!("mode: job\n{spec}"));
    rig.ok(&["run", MANIFEST, "--reset"]);
    assert_eq!(
        db.sql("SELECT _change, _table, v FROM log ORDER BY v"),
        ["insert|public.t|a", "insert|public.t|b"]
    );
    db.wait(&rig, "count(*) = 1 FROM pg_replication_slots");
}

#[test]
fn changes_from_before_a_column_was_renamed_keep_its_values() {
    let db = Database::with(TABLE);
    let mut reading = Reading::new(db.settings(json!({"tables": ["t"]})), &["id", "v"]);
    reading.rest();
    db.sql("INSERT INTO t VALUES (2, 'b'); ALTER TABLE t RENAME v TO w; INSERT INTO t VALUES (3, 'c')");
    reading.plan(&["id", "w"]);
    assert_eq!(reading.rest(), ["2|b", "3|c"]);
}

#[test]
fn a_copy_follows_its_columns_and_says_what_it_has_lost() {
    let db = Database::with(
        "CREATE TABLE t (id int PRIMARY KEY, v text, n int, x int); INSERT INTO t VALUES (1, 'a', 1), (2, 'b', 2)",
    );
    let rig = Rig::new(Form::Run, &[]);
    let copy_to = |table: &str| {
        let source = db.settings(json!({"tables": ["t"]}));
        let sink = db.settings(json!({"table": table, "mode": "changes", "key": ["id"]}));
        rig.manifest(&format!(
            "mode: job\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, postgres: {sink}}}"
        ));
    };
    copy_to("public.t");
    assert!(rig.refused(&["plan", MANIFEST]).contains("reads what the sink `out` writes"));
    copy_to("copy");
    rig.ok(&["run", MANIFEST]);
    for change in ["RENAME v TO w", "DROP x", "ALTER n TYPE bigint"] {
        db.sql(&format!("UPDATE t SET n = n + 1; ALTER TABLE t {change}; ALTER TABLE copy {change}; UPDATE t SET n = n + 1 WHERE id = 1"));
        rig.ok(&["run", MANIFEST]);
        db.assert_same("t", "copy");
    }
    db.sql("DROP TABLE copy");
    for _ in 0..2 {
        assert!(rig.refused(&["run", MANIFEST]).contains("would lack its earlier rows"));
    }
    let said = rig.ok(&["run", MANIFEST, "--reset"]).stderr;
    assert!(said.contains("is taken over") && !said.contains("its earlier rows"), "{said}");
    db.assert_same("t", "copy");
}

#[test]
fn deletes_and_truncations_take_no_other_rows_along() {
    let tree = |name: &str| {
        format!("CREATE TABLE {name} (id int PRIMARY KEY, up int REFERENCES {name} ON DELETE CASCADE)")
    };
    let db = Database::with(&format!(
        "{}; {}; INSERT INTO tree VALUES (1, NULL), (2, 1), (3, NULL), (4, 2);
        CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY); INSERT INTO a VALUES (1); INSERT INTO b VALUES (2), (3);
        CREATE TABLE ab (id int PRIMARY KEY, _table text, note text DEFAULT 'new')",
        tree("tree"),
        tree("twin")
    ));
    for (tables, target, changes, wanted) in [
        (
            json!(["tree"]),
            "twin",
            "UPDATE tree SET up = 3 WHERE id = 2; DELETE FROM tree WHERE id = 1",
            "2:3 3 4:2",
        ),
        (
            json!(["a", "b"]),
            "ab",
            "UPDATE ab SET note = 'old'; DELETE FROM b WHERE id = 3; INSERT INTO b VALUES (3); TRUNCATE a; INSERT INTO a VALUES (4)",
            "2:old 3:new 4:new",
        ),
    ] {
        let rig = Rig::new(Form::Run, &[]);
        let source = db.settings(json!({"tables": tables, "slot": target}));
        let sink = db.settings(json!({"table": target, "mode": "changes"}));
        rig.manifest(&format!(
            "mode: job\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, postgres: {sink}}}"
        ));
        rig.ok(&["run", MANIFEST]);
        db.sql(changes);
        rig.ok(&["run", MANIFEST]);
        let other = if target == "ab" { "note" } else { "up" };
        assert_eq!(
            db.sql(&format!("SELECT concat_ws(':', id, {other}) FROM {target} ORDER BY id")).join(" "),
            wanted
        );
    }
}
