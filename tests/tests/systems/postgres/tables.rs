//! The CDC source when tables, partitions and columns change in ways that the stream does not show.

use conveyor_model::plan::Mode;
use serde_json::{Value, json};

use super::database::{Database, QUICK};
use super::reading::Reading;
use crate::rig::{Form, MANIFEST, Rig};

const NONE: [&str; 0] = [];

#[test]
fn no_change_of_a_table_that_was_renamed_away_is_delivered() {
    let db = Database::with(
        "CREATE TABLE plain (id int PRIMARY KEY); CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY HASH (id);
        CREATE TABLE part PARTITION OF parted FOR VALUES WITH (MODULUS 1, REMAINDER 0)",
    );
    for table in ["plain", "parted"] {
        let settings = db.settings(json!({"tables": [table], "slot": table, "heartbeat": 3_600_000}));
        let mut reading = Reading::new(settings, &["_change", "id"]);
        assert_eq!(reading.rest(), NONE);
        reading.context.mode = Mode::Streaming;
        db.sql(&format!("ALTER TABLE {table} RENAME TO away; INSERT INTO away VALUES (1); ALTER TABLE away RENAME TO {table}"));
        assert_eq!(reading.take(1).unwrap(), ["insert|1"]);
        db.sql(&format!("INSERT INTO {table} VALUES (2)"));
        assert_eq!(reading.take(1).unwrap(), ["insert|2"]);
        db.sql(&format!(
            "ALTER TABLE {table} RENAME TO old_{table}; CREATE TABLE {table} (id int PRIMARY KEY); DELETE FROM old_{table}"
        ));
        assert_eq!(reading.take(1).unwrap_err().code(), "postgres-table-replaced");
        // The next start.
        assert_eq!(reading.failure(), "postgres-table-replaced");
    }
}

#[test]
fn large_values_are_fetched_by_the_key_of_the_partitions_or_become_dead_letters() {
    let db = Database::with(
        "CREATE TABLE t (id int NOT NULL, shop text, n int, v text) PARTITION BY LIST (lower(shop));
        ALTER TABLE t ALTER v SET STORAGE EXTERNAL, REPLICA IDENTITY FULL;
        CREATE TABLE a PARTITION OF t (PRIMARY KEY (id)) FOR VALUES IN ('a'); CREATE TABLE b PARTITION OF t (PRIMARY KEY (id)) DEFAULT;
        INSERT INTO t VALUES (1, 'a', 0, repeat('a', 9000)), (1, NULL, 0, repeat('b', 9000)), (2, 'a', 0, 'small')",
    );
    let mut reading = Reading::new(db.settings(json!({"tables": ["t"]})), &["id", "n", "v"]);
    reading.context.batch_rows = 1;
    assert_eq!(reading.take(2).unwrap().len(), 2);
    reading.interrupt();
    db.sql("UPDATE b SET n = 1; DELETE FROM a WHERE id = 1");
    assert_eq!(reading.rest(), [format!("1|1|{}", "b".repeat(9000)).as_str(), "1|null|null", "2|0|small"]);
    db.sql("ALTER TABLE a REPLICA IDENTITY FULL; UPDATE b SET n = 2");
    assert_eq!(reading.rest(), NONE);
    assert_eq!(reading.rejected[0].error.code, "postgres-value-missing");
}

/// A job that reads these tables and discards their rows.
fn job(db: &Database, rig: &Rig, tables: &Value) {
    let source = db.settings(json!({"tables": tables, "ignoreUnsentChanges": true}));
    rig.manifest(&format!(
        "mode: job\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, blackhole: {{}}}}"
    ));
}

#[test]
fn partitions_that_change_outside_the_stream_are_reported_once() {
    let db = Database::with(
        "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE p1 PARTITION OF t FOR VALUES IN (1);
        CREATE TABLE p2 PARTITION OF t FOR VALUES IN (2); CREATE TABLE p3 PARTITION OF t FOR VALUES IN (3)",
    );
    let rig = Rig::new(Form::Run, &[]);
    job(&db, &rig, &json!(["t"]));
    let after = |statements: &str| {
        db.sql(statements);
        let said = rig.ok(&["run", MANIFEST]).stderr;
        let found = said.split("partitions of `public.t` were ").skip(1);
        found.filter_map(|rest| Some(rest.split_once(". ")?.0.to_owned())).collect::<Vec<_>>()
    };
    assert_eq!(after("INSERT INTO t VALUES (1), (2), (3)"), NONE);
    let harmless = "TRUNCATE t; CREATE TABLE p4 PARTITION OF t FOR VALUES IN (4); INSERT INTO t VALUES (1), (2), (3), (4);
        CREATE TABLE p5 (LIKE t); ALTER TABLE t ATTACH PARTITION p5 FOR VALUES IN (5)";
    assert_eq!(after(harmless), NONE);
    let unsent = "TRUNCATE p1; DROP TABLE p2; ALTER TABLE t DETACH PARTITION p3; ALTER TABLE t ATTACH PARTITION p3 FOR VALUES IN (3);
        CREATE TABLE p6 (LIKE t); INSERT INTO p6 VALUES (6); ALTER TABLE t ATTACH PARTITION p6 FOR VALUES IN (6)";
    assert_eq!(
        after(unsent),
        [
            "attached: public.p3, public.p6",
            "detached or dropped: public.p2",
            "truncated or rewritten: public.p1"
        ]
    );
    assert_eq!(after("DELETE FROM t"), NONE);
}

#[test]
fn a_plan_names_unread_children_and_merged_types() {
    let db = Database::with(
        "CREATE TABLE log (id int PRIMARY KEY, at date); CREATE TABLE log_old (PRIMARY KEY (id)) INHERITS (log);
        CREATE TABLE files (id bytea PRIMARY KEY, at date)",
    );
    let rig = Rig::new(Form::Run, &[]);
    let plan = |tables: Value| {
        job(&db, &rig, &tables);
        let outcome = rig.ok(&["plan", MANIFEST]);
        (outcome.stdout + &outcome.stderr).split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let said = plan(json!(["log", "files"]));
    assert!(said.contains("add to `tables`: public.log_old"), "{said}");
    assert!(said.contains("needs a text column `_table`"), "{said}");
    assert!(
        said.contains("`id` is integer in public.log, bytea in public.files") && !said.contains("`at` is"),
        "{said}"
    );
    assert!(rig.ok(&["doctor", MANIFEST]).stdout.contains("public.log_old"));
    let said = plan(json!(["log", "public.log_old"]));
    assert!(!said.contains("inherit") && !said.contains("`id` is"), "{said}");
}

#[test]
fn schema_changes_that_later_ones_have_undone_do_not_halt() {
    let db = Database::with(
        "CREATE TABLE t (id int PRIMARY KEY, cents int, v text); INSERT INTO t VALUES (1, 2, 'a')",
    );
    // A type that is changed and changed back may have altered values.
    let settings = db.settings(json!({"tables": ["t"], "ignoreUnsentChanges": true}));
    let mut reading = Reading::new(settings, &["id", "cents", "v"]);
    reading.rest();
    let mut after = |statements: &str| {
        db.sql(statements);
        reading.plan(&["id", "cents", "v"]);
        reading.rest()
    };
    // The new column's values are not those of the one that it replaces.
    let widen = "ALTER TABLE t ADD wide bigint; UPDATE t SET wide = cents * 100; ALTER TABLE t DROP cents; ALTER TABLE t RENAME wide TO cents";
    assert_eq!(after(widen), ["1|200|a"]);
    assert_eq!(after("ALTER TABLE t ADD wide bigint; UPDATE t SET v = 'b'"), ["1|200|b"]);
    assert_eq!(
        after("UPDATE t SET wide = 7; ALTER TABLE t DROP cents; ALTER TABLE t RENAME wide TO cents"),
        ["1|7|b"]
    );
    let passing = "ALTER TABLE t ADD note text; UPDATE t SET cents = 8; UPDATE t SET cents = 9; ALTER TABLE t DROP note";
    assert_eq!(after(passing), ["1|8|b", "1|9|b"]);
    assert_eq!(
        after(
            "ALTER TABLE t ALTER cents TYPE int; UPDATE t SET cents = 3; ALTER TABLE t ALTER cents TYPE bigint"
        ),
        ["1|3|b"]
    );
    assert_eq!(after("ALTER TABLE t DROP v; UPDATE t SET cents = 4; ALTER TABLE t ADD v text"), ["1|4|null"]);
}

#[test]
fn text_that_is_not_utf8_names_its_table() {
    let db = Database::with("SELECT");
    db.sql("CREATE DATABASE legacy ENCODING 'SQL_ASCII' TEMPLATE template0");
    let url = format!("postgres://postgres@{}/legacy", db.service.address);
    let session = db.session_at(&url);
    session.sql(r"CREATE TABLE names (id int PRIMARY KEY, v text); INSERT INTO names VALUES (1, E'caf\xe9')");
    let mut reading = Reading::new(db.settings(json!({"url": url, "tables": ["names"]})), &["id", "v"]);
    let error = reading.take(1).unwrap_err();
    assert!(error.code() == "postgres-encoding" && error.message().contains("public.names"), "{error}");
    session.sql("UPDATE names SET v = 'café'");
    assert_eq!(reading.rest(), ["1|café"]);
    session.sql(r"INSERT INTO names VALUES (2, E'th\xe9'), (3, 'thé')");
    assert_eq!(reading.rest(), ["3|thé"]);
    assert!(reading.rejected[0].error.message.contains("`v` of `public.names`"), "{:?}", reading.rejected);
    assert_eq!(reading.replayed(), [r"id=2|v=th\xe9"]);
}

#[test]
fn merged_columns_stop_when_rows_change_outside_the_stream() {
    let db = Database::with(
        "CREATE TYPE size AS ENUM ('s'); CREATE TABLE a (id int PRIMARY KEY); CREATE TABLE b (id size PRIMARY KEY);
        CREATE TABLE c (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF c DEFAULT;
        CREATE TABLE d (id text PRIMARY KEY)",
    );
    for (table, statement) in [
        ("a", "ALTER TABLE a ALTER id TYPE int USING -id"),
        ("d", "ALTER TABLE d ALTER id TYPE varchar(20) USING lower(id)"),
        ("b", "ALTER TYPE size RENAME VALUE 's' TO 'small'"),
        ("c", "DROP TABLE part"),
    ] {
        let mut reading = Reading::new(db.settings(json!({"tables": [table], "slot": table})), &["id"]);
        reading.rest();
        db.sql(statement);
        assert_eq!(reading.failure(), "postgres-unsent-changes");
        reading.context.config["ignoreUnsentChanges"] = true.into();
        assert_eq!(reading.rest(), NONE);
    }
}

#[test]
fn no_row_of_a_snapshot_is_late() {
    let db = Database::with(
        "CREATE TABLE t (id int PRIMARY KEY, at timestamptz);
        INSERT INTO t SELECT n, to_timestamp(60 * (3000 - n)) FROM generate_series(1, 3000) n",
    );
    let mut rig = Rig::new(Form::Run, &[]);
    let (source, sink) = (db.settings(json!({"tables": ["t"]})), db.settings(json!({"table": "hours"})));
    rig.manifest(&format!(
        "mode: streaming\n{QUICK}\nsource: {{name: in, postgres: {source}, eventTime: {{column: at, allowedLateness: 1m}}}}
steps: [{{aggregate: {{window: {{size: 1h}}, compute: {{n: count(*)}}}}}}]\nsink: {{name: out, postgres: {sink}}}"
    ));
    rig.start();
    // The end of the snapshot closes all hours but the last.
    db.wait(&rig, "count(*) = 49 FROM hours WHERE n = 60");
}
