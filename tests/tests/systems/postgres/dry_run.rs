//! A dry run changes nothing on the server.

use serde_json::json;

use super::database::Database;
use crate::rig::{Form, Rig, dry_run_report};

#[test]
fn it_needs_no_slot_and_creates_nothing() {
    let db = Database::with("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2), (3)");
    db.sql("CREATE VIEW many AS SELECT id % 2 AS k, id FROM t");
    // With all slots taken, not even a temporary one can be created.
    db.sql(
        "SELECT pg_create_physical_replication_slot('taken_' || n)
        FROM generate_series(1, current_setting('max_replication_slots')::int) n",
    );
    let objects = || db.sql("SELECT (SELECT count(*) FROM pg_publication), (SELECT count(*) FROM pg_class)");
    let (before, rig) = (objects(), Rig::new(Form::Run, &[]));
    for (source, sink) in [
        (json!({"tables": ["t"]}), json!({"table": "copy", "mode": "changes", "key": ["id"]})),
        (json!({"tables": ["public.*"]}), json!({"table": "{_table}", "mode": "changes"})),
        (json!({"query": "TABLE t", "incremental": "id"}), json!({"table": "copy"})),
    ] {
        let (source, sink) = (db.settings(source), db.settings(sink));
        rig.manifest(&format!(
            "mode: streaming\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, postgres: {sink}}}"
        ));
        let found = dry_run_report(&rig, &[]);
        let rows = found["sinks"][0]["rows"].as_array().expect("rows").iter();
        assert_eq!(
            rows.filter(|row| row["_change"].as_str().is_none_or(|change| change == "insert")).count(),
            3,
            "{found}"
        );
        assert_eq!(found["sources"][0]["ended"], "end");
        assert_eq!(dry_run_report(&rig, &["--limit", "2"])["sinks"][0]["count"], 2);
    }
    let source = db.settings(json!({"query": "SELECT 1 AS k"}));
    let table = db.settings(json!({"table": "many", "mode": "key"}));
    rig.manifest(&format!(
        "mode: job\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, console: {{}}}}\n\
         steps: [{{lookup: {{postgres: {table}, on: k, onMany: all}}}}]"
    ));
    assert_eq!(dry_run_report(&rig, &[])["sinks"][0]["count"], 2, "lookups are read");
    assert_eq!(objects(), before);
}
