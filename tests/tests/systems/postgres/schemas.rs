//! The source with patterns: tables that come, change and go; and publications with filters.

use std::collections::BTreeSet;

use conveyor_model::plan::Mode;
use serde_json::json;

use super::database::Database;
use super::reading::Reading;

const COLUMNS: [&str; 3] = ["_change", "_table", "_row"];

/// Changes without the schema `public` and the quotes of JSON.
fn short(rows: &[String]) -> String {
    rows.join(" ").replace("public.", "").replace('"', "")
}

/// Runs `sql`, and has the server count its rows at once. Only these counts show an update or a delete in a table without a key.
fn change(db: &Database, sql: &str) {
    db.sql(sql);
    db.sql("SELECT pg_stat_force_next_flush()");
}

/// The tables whose first `create` has been read. Further ones announce a change of the table, or the phases of a new copy.
#[derive(Default)]
struct Created(BTreeSet<String>);

impl Created {
    fn without_announcements(&mut self, mut rows: Vec<String>) -> Vec<String> {
        rows.retain(|row| !row.starts_with("create|") || self.0.insert(row.clone()));
        rows
    }
}

#[test]
fn tables_come_change_and_go_while_the_source_is_down() {
    let db = Database::with(
        "CREATE TABLE a (id int PRIMARY KEY, v text); ALTER TABLE a ALTER v SET STORAGE EXTERNAL;
        INSERT INTO a VALUES (1, 'x'), (2, 'y'); CREATE TABLE log (n numeric); CREATE UNLOGGED TABLE cache (id int);
        CREATE TABLE tmp_1 (id int); CREATE TABLE conveyor_ledger (id int);
        CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE p0 PARTITION OF p DEFAULT",
    );
    let mut reading = Reading::new(db.settings(json!({"tables": ["*.*"], "exclude": ["tmp_*"]})), &COLUMNS);
    reading.context.batch_rows = 1;
    let mut created = Created::default();
    assert_eq!(
        short(&created.without_announcements(reading.take(2).unwrap())),
        "create|a|{} insert|a|{id:1,v:x}"
    );
    reading.interrupt();
    for (sql, expected) in [
        ("UPDATE a SET v = 'z'", "update|a|{id:1,v:z} insert|a|{id:2,v:z} create|log|{} create|p|{}"),
        (
            "INSERT INTO log VALUES (1.10); UPDATE log SET n = 'NaN'; INSERT INTO p VALUES (1); CREATE TABLE b AS SELECT 7 AS id",
            "insert|log|{n:1.10} insert|p|{id:1} create|b|{} insert|b|{id:7} truncate|log|{} insert|log|{n:NaN}",
        ),
        (
            "UPDATE a SET v = repeat('L', 9000) WHERE id = 1; UPDATE a SET id = 3 WHERE id = 1; ALTER TABLE log REPLICA IDENTITY FULL",
            "update|a|{id:1,v:LARGE} delete|a|{id:1,v:null} insert|a|{id:3,v:LARGE} truncate|log|{} insert|log|{n:NaN}",
        ),
        (
            "DELETE FROM log; DELETE FROM a WHERE id = 3; ALTER TABLE a DROP v, ADD w date; UPDATE a SET w = 'infinity'",
            "delete|log|{n:NaN} delete|a|{id:3,w:null} update|a|{id:2,w:infinity}",
        ),
        (
            "ALTER TABLE p ADD d int DEFAULT 5; ALTER TABLE p ALTER d DROP DEFAULT; ALTER TABLE a RENAME w TO x; ALTER TABLE b RENAME TO c",
            "truncate|a|{} insert|a|{id:2,x:infinity} create|c|{} insert|c|{id:7} truncate|p|{} insert|p|{id:1,d:5}",
        ),
        (
            "ALTER TABLE a ADD y int; UPDATE a SET y = 1; ALTER TABLE a RENAME y TO z;
            CREATE TABLE b (id int); DROP TABLE c; CREATE TABLE c (id int)",
            "update|a|{id:2,x:infinity,y:1} truncate|a|{} insert|a|{id:2,x:infinity,z:1} truncate|b|{} truncate|c|{}",
        ),
        ("DROP TABLE a, b, c, log, p", ""),
    ] {
        change(&db, sql);
        let rows = created.without_announcements(reading.rest());
        assert_eq!(short(&rows).replace(&"L".repeat(9000), "LARGE"), expected, "{sql}");
    }
}

#[test]
fn a_running_source_follows_new_tables_columns_and_labels() {
    let db = Database::with("CREATE TYPE size AS ENUM ('s'); CREATE TABLE a (id int PRIMARY KEY, s size[])");
    let settings = db.settings(json!({"tables": ["public.*"], "heartbeat": 3_600_000}));
    let mut reading = Reading::new(settings, &["_row", "_definition"]);
    reading.context.mode = Mode::Streaming;
    reading.take(1).unwrap();
    for (alter, values, expected) in [
        ("", "1", "types:[{schema:public,name:size,kind:{enum:[s]}}]"),
        ("ALTER TYPE size ADD VALUE 'm'", "2, '{m}'", "{enum:[s,m]}"),
        ("ALTER TABLE a ADD n numeric(4, 1)", "3, NULL, 2", "{id:3,s:null,n:2.0}"),
    ] {
        db.sql(alter);
        db.sql(&format!("INSERT INTO a VALUES ({values})"));
        let mut rows = Vec::new();
        while rows.is_empty() {
            // An announcement has no row.
            rows.extend(reading.take(1).unwrap().into_iter().filter(|row| !row.starts_with("{}|")));
        }
        assert!(rows.len() == 1 && short(&rows).contains(expected), "{rows:?}");
    }
    reading.interrupt();
    reading.context.config["heartbeat"] = 50.into();
    reading.plan(&COLUMNS);
    let mut created = Created(["create|public.a|{}".to_owned()].into());
    for (sql, expected) in [
        ("TRUNCATE a", "truncate|a|{}"),
        ("CREATE TABLE b (id int PRIMARY KEY); INSERT INTO b VALUES (1)", "create|b|{} insert|b|{id:1}"),
        ("DROP TABLE a; DELETE FROM b", "delete|b|{id:1}"),
        ("ALTER TABLE b DROP CONSTRAINT b_pkey", "truncate|b|{}"),
        ("INSERT INTO b VALUES (2); DELETE FROM b", "insert|b|{id:2} truncate|b|{}"),
    ] {
        change(&db, sql);
        let mut rows = Vec::new();
        while rows.len() < expected.split(' ').count() {
            rows.extend(created.without_announcements(reading.take(1).unwrap()));
        }
        assert_eq!(short(&rows), expected, "{sql}");
    }
}

#[test]
fn snapshots_honour_column_lists_and_row_filters() {
    let db = Database::of_kind(
        conveyor_tests::servers::service::Kind::Postgres18,
        "CREATE TABLE t (id int PRIMARY KEY, v text, secret text); INSERT INTO t VALUES (1, 'a', 's'), (5, 'b', 's');
        CREATE TABLE other (id int, twice int GENERATED ALWAYS AS (2 * id)); ALTER TABLE other REPLICA IDENTITY FULL;
        CREATE PUBLICATION p FOR TABLE t (id, v) WHERE (id > 2)",
    );
    let settings = |table, slot| db.settings(json!({"tables": [table], "publication": "p", "slot": slot}));
    let mut merged = Reading::new(settings("t", "merged"), &["_change", "id", "v"]);
    let mut separate = Reading::new(settings("*", "separate"), &COLUMNS);
    assert!(merged.context.full_schema.index_of("secret").is_err());
    assert_eq!(merged.rest(), ["insert|5|b"]);
    assert_eq!(short(&separate.rest()), "create|t|{} insert|t|{id:5,v:b}");
    db.sql("UPDATE t SET id = 3 WHERE id = 1; UPDATE t SET id = 2 WHERE id = 5");
    assert_eq!(merged.rest(), ["insert|3|a", "delete|5|null"]);
    assert_eq!(short(&separate.rest()), "insert|t|{id:3,v:a} delete|t|{id:5,v:null}");
    db.sql("ALTER PUBLICATION p SET TABLE t (id, v) WHERE (id < 3)");
    assert_eq!(merged.failure(), "postgres-table-replaced");
    assert_eq!(short(&separate.rest()), "create|t|{} truncate|t|{} insert|t|{id:2,v:b} create|t|{}");

    // The server would refuse this delete if the source published it.
    let mut own = Reading::new(db.settings(json!({"tables": ["other"], "separateTables": true})), &COLUMNS);
    own.rest();
    change(&db, "INSERT INTO other VALUES (1); DELETE FROM other");
    assert_eq!(short(&own.rest()), "insert|other|{id:1} create|other|{} truncate|other|{} create|other|{}");
}
