//! The CDC source with standbys, with too few slots, and on version 18.

use conveyor_model::plan::Mode;
use conveyor_tests::servers::service::Kind;
use serde_json::{Value, json};

use super::database::Database;
use super::reading::Reading;
use crate::rig::{Form, MANIFEST, Rig};

const NONE: [&str; 0] = [];

/// The state of the source's position, for tests that change it.
fn position(reading: &mut Reading) -> &mut Value {
    &mut reading.context.restore.get_mut("changes").expect("a position").position.0["at"]
}

#[test]
fn after_a_failover_the_source_continues_only_if_the_standby_had_all_that_was_read() {
    let mut primary =
        Database::of_kind(Kind::Postgres18, "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)");
    primary.sql("SELECT pg_create_physical_replication_slot('standby', true)");
    let mut standby = primary.standby(&[
        "primary_slot_name=standby",
        "hot_standby_feedback=on",
        "wal_retrieve_retry_interval=100",
    ]);
    let rig = Rig::new(Form::Run, &[]);
    let await_replay = |primary: &Database, standby: &Database| {
        let end = primary.sql("SELECT pg_current_wal_flush_lsn()").remove(0);
        standby.wait(&rig, &format!("pg_last_wal_replay_lsn() >= '{end}'"));
    };
    let of_t = || json!({"tables": ["t"]});
    assert_eq!(Reading::new(standby.settings(of_t()), &["id"]).failure(), "postgres-standby");

    let mut reading = Reading::new(primary.settings(of_t()), &["id"]);
    assert_eq!(reading.rest(), ["1"]);
    rig.wait("a lasting copy of the slot", || {
        // The copy becomes permanent only once the slot has passed the standby's own horizon.
        primary.sql("SELECT pg_log_standby_snapshot()");
        reading.rest();
        await_replay(&primary, &standby);
        standby.sql("SELECT pg_sync_replication_slots()");
        standby.sql("SELECT slot_name FROM pg_replication_slots WHERE synced AND NOT temporary").pop()
    });
    let replicated = reading.context.restore.clone();
    standby.service.stop().unwrap();
    primary.sql("INSERT INTO t VALUES (2)");
    assert_eq!(reading.rest(), ["2"]);
    primary.service.stop().unwrap();

    standby.resume();
    reading.context.config = standby.settings(of_t());
    rig.wait("the source to wait for the promotion", || {
        assert_eq!(reading.read().unwrap(), Some(Vec::new()));
        reading.waits.longest().filter(|wait| wait.why.contains("until it is promoted"))
    });
    // The new timeline grows past the position, so that its LSN alone looks valid.
    standby.sql("SELECT pg_promote()");
    standby.sql("CREATE TABLE other AS SELECT generate_series(1, 20000); INSERT INTO t VALUES (3)");
    assert_eq!(reading.failure(), "postgres-other-server");
    reading.context.restore = replicated;
    assert_eq!(reading.rest(), ["3"]);
    assert_eq!(position(&mut reading)["timeline"]["id"], 2);
}

#[test]
fn a_source_that_reads_from_a_standby_follows_its_promotion() {
    let primary = Database::of_kind(
        Kind::Postgres18,
        "CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t",
    );
    let (standby, rig) = (primary.standby(&[]), Rig::new(Form::Run, &[]));
    let settings = standby.settings(json!({"tables": ["t"], "publication": "p", "snapshot": false}));
    let mut reading = Reading::new(settings, &["id"]);
    reading.context.mode = Mode::Streaming;
    rig.wait("the stream", || {
        // A standby needs this record to create a slot.
        primary.sql("SELECT pg_log_standby_snapshot(); SELECT pg_switch_wal()");
        assert_eq!(reading.read().unwrap(), Some(Vec::new()));
        standby.sql("SELECT pid FROM pg_stat_replication WHERE reply_time IS NOT NULL").pop()
    });
    standby.sql("SELECT pg_promote()");
    standby.sql("INSERT INTO t VALUES (1)");
    assert_eq!(reading.take(1).unwrap(), ["1"]);
    reading.interrupt();
    standby.sql("INSERT INTO t VALUES (2)");
    assert_eq!(reading.take(1).unwrap(), ["2"]);
}

#[test]
fn generated_columns_on_version_18_leave_the_application_working() {
    let db = Database::of_kind(
        Kind::Postgres18,
        "CREATE TABLE t (id int PRIMARY KEY, price int, gross int GENERATED ALWAYS AS (price + 1) STORED);
        CREATE TABLE v (id int PRIMARY KEY, half int GENERATED ALWAYS AS (id / 2) VIRTUAL);
        ALTER TABLE t REPLICA IDENTITY FULL; ALTER TABLE v REPLICA IDENTITY FULL; INSERT INTO t VALUES (1, 10)",
    );
    let new = |table: &str| Reading::new(db.settings(json!({"tables": [table]})), &["id"]);
    assert_eq!(new("v").failure(), "postgres-replica-identity");
    assert_eq!(db.sql("DELETE FROM v; SELECT pubname FROM pg_publication"), NONE);
    let mut reading = new("t");
    reading.plan(&["id", "price"]);
    assert_eq!(reading.rest(), ["1|10"]);
    db.sql("UPDATE t SET price = 20");
    assert_eq!(reading.rest(), ["1|20"]);

    // The publication, the slot and the position as 0.2.0 left them.
    let slot = position(&mut reading)["slot"].as_str().unwrap().to_owned();
    db.sql(&format!("ALTER PUBLICATION {slot} SET (publish_generated_columns = none); SELECT pg_drop_replication_slot('{slot}')"));
    let lsn =
        db.sql(&format!("SELECT lsn - '0/0' FROM pg_create_logical_replication_slot('{slot}', 'pgoutput')"));
    let saved = position(&mut reading).clone();
    let int = json!({"oid": 23, "modifier": -1});
    let table = json!({"oid": saved["tables"]["public.t"]["oid"], "copied": "all", "columns": {"id": int, "price": int}, "numbers": {"id": 1, "price": 2}});
    *position(&mut reading) = json!({
        "system": saved["system"], "slot": slot, "lsn": lsn[0].parse::<u64>().unwrap(), "skip": 0, "until": null,
        "tables": {"public.t": table},
    });
    db.sql("INSERT INTO t VALUES (2, 30)");
    assert_eq!(reading.rest(), ["2|30"]);
    assert_eq!(
        db.sql("UPDATE t SET price = 40 WHERE id = 2; SELECT failover FROM pg_replication_slots"),
        ["t"]
    );
    assert_eq!(reading.rest(), ["2|40"]);
}

#[test]
fn too_few_slots_are_reported_before_anything_is_created() {
    let db = Database::with(
        "CREATE TABLE t (id int PRIMARY KEY);
        SELECT pg_create_physical_replication_slot('other_' || n) FROM generate_series(2, current_setting('max_replication_slots')::int) n",
    );
    let rig = Rig::new(Form::Run, &[]);
    let source = db.settings(json!({"tables": ["t"]}));
    rig.manifest(&format!(
        "mode: job\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, blackhole: {{}}}}"
    ));
    for command in ["doctor", "run"] {
        let said = rig.refused(&[command, MANIFEST]);
        assert!(said.contains("too few replication slots"), "{said}");
    }
    assert_eq!(db.sql("SELECT pubname FROM pg_publication UNION SELECT slot_name FROM pg_replication_slots WHERE plugin <> ''"), NONE);
    db.sql("SELECT pg_drop_replication_slot('other_2')");
    rig.ok(&["run", MANIFEST]);
    // A source that has its slot needs no other.
    db.sql("SELECT pg_create_physical_replication_slot('other_2')");
    rig.ok(&["plan", "--check", MANIFEST]);
    rig.ok(&["run", MANIFEST]);
}
