//! Queries, lookups and sinks through PgBouncer, whose sessions other clients use too.

use conveyor_tests::servers::service::{Kind, Service};
use serde_json::{Value, json};

use super::database::{Database, QUICK};
use crate::rig::{Form, MANIFEST, Rig};

const TABLES: &str = "
    CREATE TYPE mood AS ENUM ('calm');
    CREATE TABLE t (id int PRIMARY KEY, mail text, moods mood[] DEFAULT '{calm}', took interval DEFAULT '1 day');
    INSERT INTO t SELECT n, 'm' || n % 2990 FROM generate_series(0, 2999) n;
    CREATE TABLE checked (id int CHECK (id <> 5), mail text UNIQUE, moods text[], took text, known text);
    CREATE TABLE merged (id int PRIMARY KEY, mail text, moods mood[], took interval, known text)";

/// The session's process, and all that a client can leave in it.
const STATE: &str = "
    SELECT pg_backend_pid()::text UNION ALL SELECT name || '=' || setting FROM pg_settings
    UNION ALL SELECT statement FROM pg_prepared_statements
    UNION ALL SELECT relname FROM pg_class WHERE relpersistence = 't'
    UNION ALL SELECT locktype FROM pg_locks WHERE locktype = 'advisory' ORDER BY 1";

#[test]
fn a_transaction_pooler_passes_all_rows_and_its_session_stays_as_it_was() {
    let db = Database::with(TABLES);
    // All clients share one session.
    let settings = [format!("server={}", db.service.address.port()), "default_pool_size=1".to_owned()];
    let pooler = Service::with(Kind::PgBouncer, |_, _| settings.to_vec()).unwrap();
    let pooled = |mut settings: Value| {
        settings["url"] = pooler.url().into();
        db.settings(settings)
    };
    let application = db.session_at(&pooler.url());
    let before = application.sql(STATE);

    let rig = Rig::new(Form::Run, &[]);
    let source = pooled(json!({"query": "TABLE t", "incremental": "id", "lateCommits": "0s"}));
    let known = pooled(json!({"query": "SELECT id, mail AS known FROM t", "mode": "key"}));
    let (checked, merged) =
        (pooled(json!({"table": "checked"})), pooled(json!({"table": "merged", "mode": "upsert"})));
    rig.manifest(&format!(
        "mode: job\n{QUICK}\nsource: {{name: in, postgres: {source}}}
steps: [{{lookup: {{postgres: {known}, on: {{id: id}}, select: [known]}}}}]
sinks: [{{name: checked, postgres: {checked}}}, {{name: merged, postgres: {merged}}}]"
    ));
    rig.ok(&["plan", "--check", MANIFEST]);
    rig.ok(&["run", MANIFEST]);
    db.assert_same("(SELECT *, mail FROM t)", "merged");
    db.assert_same(
        "(SELECT id, 'P1D' FROM t WHERE id < 2990 AND id <> 5 OR id = 2995)",
        "(SELECT id, took FROM checked)",
    );
    assert_eq!(db.sql("SELECT count(*) FROM conveyor_ledger_refused"), ["0"]);
    assert_eq!(application.sql(STATE), before);

    let changes = pooled(json!({"tables": ["t"]}));
    rig.manifest(&format!(
        "mode: job\nsource: {{name: in, postgres: {changes}}}\nsink: {{name: out, blackhole: {{}}}}"
    ));
    // Newer releases of PgBouncer pass replication on.
    let checked = rig.command(&["plan", "--check", MANIFEST]).output().unwrap();
    let said = String::from_utf8_lossy(&[checked.stdout, checked.stderr].concat()).into_owned();
    assert!(checked.status.success() || said.contains("does not pass replication on"), "{said}");
    assert_eq!(application.sql(STATE)[1..], before[1..]);
}
