//! The source of a query's rows, and lookups.

use conveyor_tests::kill::now;
use serde_json::json;

use super::database::{Database, QUICK};
use super::reading::Reading;
use crate::rig::{Form, MANIFEST, PATIENCE, Rig};

#[test]
fn ties_and_late_commits_are_read_once() {
    let db = Database::with(
        "CREATE TABLE t (id int, at timestamptz DEFAULT now()); INSERT INTO t VALUES (0, NULL), (1, now()), (1, now())",
    );
    let mut reading = Reading::new(
        db.settings(json!({"mode": "query", "query": "TABLE t -- all", "incremental": "at"})),
        &["id"],
    );
    assert_eq!(reading.rest(), ["0", "1", "1"]);
    db.sql("INSERT INTO t SELECT 2, max(at) FROM t");
    assert_eq!(reading.rest(), ["2"]);

    // This transaction's time is fixed before it has written anything.
    let slow = db.session();
    slow.sql("BEGIN");
    db.sql("INSERT INTO t VALUES (4)");
    let began = now();
    while reading.waits.longest().is_none_or(|wait| !wait.why.contains("open transactions")) {
        assert!(began.elapsed() < PATIENCE, "the source does not wait for the open transaction");
        assert_eq!(reading.read().unwrap(), Some(Vec::new()));
    }
    slow.sql("INSERT INTO t VALUES (3); COMMIT");
    assert_eq!(reading.rest(), ["3", "4"]);

    // More rows with one value than a position lists.
    db.sql("INSERT INTO t SELECT generate_series(0, 12999)");
    let mut rows = reading.take(11_000).unwrap();
    reading.interrupt();
    rows.extend([reading.rest(), reading.rest()].concat());
    crate::rig::assert_each_once(rows.iter().map(|id| id.parse().unwrap()), 13_000);
    db.sql("INSERT INTO t SELECT 13000, max(at) FROM t");
    assert_eq!(reading.failure(), "postgres-query-changed");
    db.sql("UPDATE t SET at = now() WHERE id = 13000");
    assert_eq!(reading.rest(), ["13000"]);

    let mut once = Reading::new(db.settings(json!({"query": "SELECT id FROM t ORDER BY id"})), &["id"]);
    once.take(1).unwrap();
    once.interrupt();
    db.sql("DELETE FROM t WHERE id = 7");
    assert_eq!(once.failure(), "postgres-query-changed");
}

#[test]
fn a_new_column_repeats_no_row() {
    let db = Database::with("CREATE TABLE t (id int, day int); INSERT INTO t VALUES (1, 1)");
    let mut reading = Reading::new(db.settings(json!({"query": "TABLE t", "incremental": "day"})), &["id"]);
    assert_eq!(reading.rest(), ["1"]);
    db.sql("ALTER TABLE t ADD a int; INSERT INTO t VALUES (2, 2)");
    reading.plan(&["id"]);
    assert_eq!(reading.rest(), ["2"]);
    db.sql("ALTER TABLE t ADD b int; INSERT INTO t VALUES (3, 2)");
    reading.plan(&["id"]);
    assert_eq!(reading.failure(), "postgres-query-changed");
    reading.context.config["key"] = json!(["id", "day", "a"]);
    assert_eq!(reading.rest(), ["3"]);
    db.sql("UPDATE t SET id = 4 WHERE id = 3");
    reading.context.config["key"] = json!([]);
    assert_eq!(reading.failure(), "postgres-query-changed");
}

#[test]
fn a_dropped_or_renamed_column_repeats_no_row_and_hides_none() {
    let db =
        Database::with("CREATE TABLE t (a int, b int, id int, day int); INSERT INTO t VALUES (1, 1, 1, 1)");
    let mut reading = Reading::new(db.settings(json!({"query": "TABLE t", "incremental": "day"})), &["id"]);
    assert_eq!(reading.rest(), ["1"]);
    for (change, id) in [("DROP a", "2"), ("RENAME b TO c", "3")] {
        db.sql(&format!("ALTER TABLE t {change}; INSERT INTO t VALUES (1, {id}, {id})"));
        reading.plan(&["id"]);
        assert_eq!(reading.rest(), [id]);
    }
    db.sql("ALTER TABLE t DROP c; UPDATE t SET id = 4 WHERE id = 3");
    reading.plan(&["id"]);
    assert_eq!(reading.failure(), "postgres-query-changed");
    db.sql("UPDATE t SET day = 4 WHERE day = 3");
    assert_eq!(reading.rest(), ["4"]);
}

#[test]
fn lookups_in_bulk_and_by_key_agree_and_are_refreshed() {
    let db = Database::with(
        "CREATE TABLE people (id uuid, region int, name text, PRIMARY KEY (id, region));
        INSERT INTO people SELECT md5(n::text)::uuid, n % 3, 'name ' || n FROM generate_series(1, 900) n;
        CREATE TABLE visits (n serial, who text, area bigint);
        INSERT INTO visits (who, area) SELECT md5(n::text)::uuid, n % 2 FROM generate_series(1, 1200) n;
        INSERT INTO visits (who, area) VALUES ('no ''uuid', 1), (NULL, 1)",
    );
    for mode in ["bulk", "key"] {
        let mut rig = Rig::new(Form::Run, &[]);
        let source =
            db.settings(json!({"query": "TABLE visits", "incremental": "n", "pollInterval": "50ms"}));
        let lookup = db.settings(json!({"table": "people", "mode": mode}));
        let sink = db.settings(json!({"table": format!("by_{mode}")}));
        rig.manifest(&format!(
            "mode: streaming\n{QUICK}\nsource: {{name: in, postgres: {source}}}
steps: [{{lookup: {{postgres: {lookup}, refresh: 500ms, on: {{who: id, area: region}}, select: [name]}}}}]
sink: {{name: out, postgres: {sink}}}"
        ));
        rig.ok(&["plan", "--check", MANIFEST]);
        rig.start();
        db.wait(&rig, &format!("count(*) >= (SELECT count(*) FROM visits) FROM by_{mode}"));
        db.assert_same(
            &format!("by_{mode}"),
            "(SELECT visits.*, name FROM visits LEFT JOIN people ON who = id::text AND area = region)",
        );
        db.sql(&format!("UPDATE people SET name = '{mode}'"));
        let visit = format!(
            "INSERT INTO visits (who, area) VALUES (md5('1')::uuid, 1); SELECT 1 FROM by_{mode} WHERE name = '{mode}'"
        );
        rig.wait("the new name", || db.sql(&visit).pop());
    }
}
