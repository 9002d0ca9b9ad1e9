//! Permissions, passwords, TLS, and a server that is down or full.

use serde_json::{Value, json};

use super::database::{Database, QUICK};
use crate::rig::{Form, MANIFEST, Rig, assert_each_once};

const SETUP: &str =
    "CREATE USER app PASSWORD 'first-s3cret'; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (0)";
const GRANTS: [&str; 4] = [
    "ALTER USER app REPLICATION",
    "GRANT CREATE ON SCHEMA public TO app",
    "ALTER TABLE t OWNER TO app",
    "GRANT CREATE ON DATABASE postgres TO app",
];

/// A pipeline that appends the changes of `t` to `log` as the user `app`, with further settings.
fn pipeline(db: &Database, rig: &Rig, mut settings: Value) {
    std::fs::write(rig.path("password"), "first-s3cret").expect("the password is written");
    settings["url"] = format!("postgres://app@{}/postgres", db.service.address).into();
    settings["password"] = json!({"secret": {"file": rig.path("password")}});
    let (mut source, mut sink) = (settings.clone(), settings);
    (source["tables"], sink["table"]) = (json!(["t"]), json!("log"));
    rig.manifest(&format!("mode: streaming\n{QUICK}\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, postgres: {sink}}}"));
}

#[track_caller]
fn assert_check_says(rig: &Rig, words: &str) {
    let said = rig.refused(&["plan", "--check", MANIFEST]);
    assert!(said.contains(words) && !said.contains("s3cret"), "{said}");
}

#[test]
fn a_check_names_what_is_missing_and_leaves_nothing_behind() {
    let (mut db, rig) = (Database::with(SETUP), Rig::new(Form::Run, &[]));
    pipeline(&db, &rig, json!({}));
    for grant in GRANTS {
        assert_check_says(&rig, "lacks a privilege");
        db.sql(grant);
    }
    rig.ok(&["plan", "--check", MANIFEST]);
    let all = "SELECT tablename FROM pg_tables WHERE schemaname = 'public' UNION SELECT pubname FROM pg_publication UNION \
        SELECT slot_name FROM pg_replication_slots";
    assert_eq!(db.sql(all), ["t"]);
    db.sql("ALTER USER app PASSWORD 'other'");
    assert_check_says(&rig, "password authentication failed");
    db.service.stop().unwrap();
    assert_check_says(&rig, "cannot be reached");
}

#[test]
fn connections_are_encrypted_and_certificates_checked() {
    let (mut db, mut rig) =
        (Database::with(&format!("{SETUP}; {}", GRANTS.join("; "))), Rig::new(Form::Run, &[]));
    let [ours, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    std::fs::write(rig.path("ca.pem"), other.cert.pem()).unwrap();
    pipeline(&db, &rig, json!({"tls": {"caCert": "ca.pem"}}));
    assert_check_says(&rig, "does not support TLS");
    assert_check_says(&rig, "`sslmode=disable`");
    let rules = "hostssl all app 127.0.0.1/32 scram-sha-256\nhost all postgres 127.0.0.1/32 scram-sha-256\n"
        .to_owned();
    let model = std::fs::metadata(db.service.path("data/PG_VERSION")).unwrap();
    for (name, text) in [
        ("server.crt", ours.cert.pem()),
        ("server.key", ours.signing_key.serialize_pem()),
        ("pg_hba.conf", rules),
    ] {
        let path = db.service.path("data").join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, model.permissions()).unwrap();
        std::os::unix::fs::chown(&path, Some(std::os::unix::fs::MetadataExt::uid(&model)), None).unwrap();
    }
    db.sql("ALTER SYSTEM SET ssl = on");
    db.service.stop().unwrap();
    db.resume();
    assert_check_says(&rig, "invalid peer certificate");
    assert_check_says(&rig, "add `alwaysVerify: false` next to `url`");
    std::fs::write(rig.path("ca.pem"), ours.cert.pem()).unwrap();
    rig.start();
    db.wait(&rig, "count(*) = 1 FROM log");
    db.sql("INSERT INTO t VALUES (1)");
    db.wait(&rig, "count(*) = 2 FROM log");
}

#[test]
fn a_pipeline_waits_for_the_server_says_why_and_catches_up() {
    let (mut db, mut rig) =
        (Database::with(&format!("{SETUP}; {}", GRANTS.join("; "))), Rig::new(Form::Run, &[]));
    pipeline(&db, &rig, json!({}));
    rig.start();
    db.wait(&rig, "count(*) = 1 FROM log");
    let waits_for = |words: &str| rig.wait(words, || rig.waits().filter(|why| why.contains(words)));

    db.sql("ALTER USER app PASSWORD 'second-s3cret'");
    db.service.stop().unwrap();
    waits_for("cannot be reached");
    db.resume();
    db.sql("INSERT INTO t VALUES (1)");
    waits_for("no longer accepts the login");
    std::fs::write(rig.path("password"), "second-s3cret").unwrap();
    db.wait(&rig, "count(*) = 2 FROM log");

    // The error of a full disk, at the very end of a commit.
    db.sql(
        "CREATE FUNCTION no_room() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE disk_full; END $$;
        CREATE TRIGGER no_room BEFORE UPDATE ON conveyor_ledger EXECUTE FUNCTION no_room(); INSERT INTO t VALUES (2)",
    );
    waits_for("53100");
    db.sql("DROP FUNCTION no_room CASCADE");
    db.wait(&rig, "count(*) >= 3 FROM log");
    rig.wait("the end of the wait", || rig.waits().is_none().then_some(()));
    rig.drain();
    assert_each_once(db.sql("SELECT id FROM log").iter().map(|id| id.parse().unwrap()), 3);
    assert!(!rig.said().contains("s3cret"));
}
