//! Later runs of jobs that write to a table.

use std::fs;

use serde_json::json;

use super::database::Database;
use crate::rig::{Form, MANIFEST, Rig};

const SOURCE: &str = "mode: job\nsource: {name: in, file: {path: '*.csv'}}";

#[test]
fn an_upserted_report_covers_all_input_and_stops_before_it_leaves_an_outdated_row() {
    let db = Database::with("CREATE TABLE t (shop text PRIMARY KEY, total bigint)");
    let rig = Rig::new(Form::Run, &[]);
    let sink = db.settings(json!({"table": "t", "mode": "upsert"}));
    let step = "sql: SELECT lower(shop) AS shop, sum(n) AS total FROM input GROUP BY 1 HAVING sum(n) < 9";
    let spec = format!("{SOURCE}\nsteps:\n- {step}\nsink: {{name: out, postgres: {sink}}}");
    let version_of_b = || db.sql("SELECT xmin FROM t WHERE shop = 'b'");
    rig.manifest(&spec);
    fs::write(rig.path("1.csv"), "shop,n\na,1\nb,2\n").unwrap();
    rig.ok(&["run", MANIFEST]);
    let unchanged = version_of_b();
    fs::write(rig.path("2.csv"), "shop,n\na,4\n").unwrap();
    rig.ok(&["run", MANIFEST]);
    assert_eq!(version_of_b(), unchanged);
    fs::write(rig.path("3.csv"), "shop,n\na,4\nc,3\n").unwrap();
    assert!(rig.refused(&["run", MANIFEST]).contains("result-outdated"));
    assert_eq!(db.sql("TABLE t ORDER BY 1"), ["a|5", "b|2"]);
    rig.manifest(&format!("laterRuns: lenient\n{spec}"));
    rig.ok(&["run", MANIFEST]);
    assert_eq!(db.sql("TABLE t ORDER BY 1"), ["a|5", "b|2", "c|3"]);
}

#[test]
fn a_renamed_sink_of_another_data_directory_appends_no_row_twice() {
    let db = Database::with("CREATE TABLE t (n bigint)");
    let rig = Rig::new(Form::Run, &[]);
    let sink = db.settings(json!({"table": "t"}));
    fs::write(rig.path("1.csv"), "n\n1\n").unwrap();
    rig.manifest(&format!("{SOURCE}\nsink: {{name: old, postgres: {sink}}}"));
    rig.ok(&["run", MANIFEST]);
    rig.manifest(&format!("{SOURCE}\nsink: {{name: new, postgres: {sink}}}"));
    assert!(rig.refused(&["run", MANIFEST, "--data-dir", "other"]).contains("rows-again"));
    db.sql("TRUNCATE t");
    rig.ok(&["run", MANIFEST, "--data-dir", "other"]);
    assert_eq!(db.sql("TABLE t"), ["1"]);
}

#[test]
fn updates_stop_before_they_leave_an_outdated_row() {
    let total = "aggregate: {key: [shop], emit: updates, compute: {n: sum(n)}}";
    let top = "top: {orderBy: [n DESC], limit: 2, emit: updates, as: place}";
    for (steps, key, last, kept) in [
        (format!("- {total}\n- filter: n < 9"), "shop", "a,9", ["a|1", "b|5"]),
        (format!("- {top}\n- filter: n < 9"), "place", "c,9", ["b|2", "b|3"]),
    ] {
        let db = Database::with("");
        let rig = Rig::new(Form::Run, &[]);
        let sink = db.settings(json!({"table": "t", "mode": "upsert", "key": [key]}));
        let spec = format!("{SOURCE}\nsteps:\n{steps}\nsink: {{name: out, postgres: {sink}}}");
        rig.manifest(&spec);
        for (file, rows) in [("1.csv", "a,1\nb,2"), ("2.csv", "b,3")] {
            fs::write(rig.path(file), format!("shop,n\n{rows}\n")).unwrap();
            rig.ok(&["run", MANIFEST]);
        }
        fs::write(rig.path("3.csv"), format!("shop,n\n{last}\n")).unwrap();
        assert!(rig.refused(&["run", MANIFEST]).contains("[result-outdated]"), "{steps}");
        assert_eq!(db.sql("SELECT shop, n FROM t ORDER BY 1, 2"), kept);
        rig.manifest(&format!("laterRuns: lenient\n{spec}"));
        rig.ok(&["run", MANIFEST]);
    }
}
