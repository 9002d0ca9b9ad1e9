//! A user repairs and edits a pipeline that runs in a cluster.

use std::time::Duration;

use conveyor_tests::bounded;
use serde_json::json;

use super::database::Database;
use crate::rig::{Form, MANIFEST, Rig};

#[test]
fn replays_go_to_the_targets_of_the_cluster_and_a_misfit_edit_is_told() {
    let db = Database::with("CREATE TABLE t (id bigint, p bigint)");
    let mut rig = Rig::new(Form::Cluster, &[]);
    let write = |rig: &Rig, interval: &str, steps: &str| {
        rig.manifest(&format!(
            "mode: streaming\ncheckpoint: {{interval: {interval}}}\ndlq: {{maxRatio: 1.0}}\nsource: {{name: in, file: {{path: '{}'}}}}\n\
             steps: [{steps}]\nsinks: [{{name: table, postgres: {}}}, {{name: files, file: {{path: out, format: ndjson}}}}]",
            rig.path("in/*.csv").display(),
            db.settings(json!({"table": "t"}))
        ));
    };
    std::fs::create_dir(rig.path("in")).unwrap();
    std::fs::write(rig.path("in/a.csv"), "id,p\n1,1\n2,-2\n").unwrap();
    write(&rig, "200ms", "{name: v, validate: {rules: {good: p > 0}}}");
    rig.start();
    rig.wait("the dead letter", || rig.letters().pop());

    write(&rig, "200ms", "{name: v, validate: {rules: {good: id > 0}}}");
    let mut elsewhere = rig.command(&["dlq", "replay", "-f", &rig.path(MANIFEST).display().to_string()]);
    let refused = bounded::run(elsewhere.current_dir(rig.path("in")), Duration::from_secs(120)).unwrap();
    assert!(refused.code == Some(2) && refused.stderr.contains("replay-folder"), "{}", refused.stderr);
    assert!(!rig.path("in/out").exists());
    rig.replay();
    rig.wait("both rows", || (db.sql("SELECT id FROM t ORDER BY id") == ["1", "2"]).then_some(()));

    write(&rig, "1h", "{compute: {other: p}}");
    let said = rig.refused(&["apply", MANIFEST, "--wait", "2m"]);
    assert!(said.contains("has no column `other`"), "{said}");
}
