//! Queries, defaults and values mean what they mean in psql, whatever the database's settings are.

use serde_json::json;

use super::database::Database;
use super::reading::Reading;
use crate::rig::{Form, MANIFEST, Rig};

const LOCAL: &str = "
    ALTER DATABASE postgres SET TimeZone = 'Asia/Kathmandu'; ALTER DATABASE postgres SET DateStyle = 'SQL, DMY'";

#[test]
fn queries_and_tables_keep_the_zone_and_the_order_of_dates() {
    let db = Database::with(&format!(
        r#"{LOCAL}; CREATE TABLE t (id int, at timestamptz);
        INSERT INTO t VALUES (1, '2025-06-30 20:00Z'), (2, '0001-01-01 00:00Z'), (3, '9999-12-31 23:59:59Z');
        CREATE TABLE copy (id int, at timestamptz, day date, took text, written date, made timestamp DEFAULT now());
        CREATE TABLE wall (wall timestamptz); CREATE TABLE "Copy2" (id int)"#
    ));
    let rig = Rig::new(Form::Run, &[]);
    let job = |query: &str, table: &str| {
        let (source, sink) = (db.settings(json!({"query": query})), db.settings(json!({"table": table})));
        rig.manifest(&format!(
            "mode: job\nsource: {{name: in, postgres: {source}}}\nsink: {{name: out, postgres: {sink}}}"
        ));
    };
    job(
        "SELECT *, min(at::date) FILTER (WHERE id = 1) OVER () AS day, '1 day'::interval::text AS took, '02/03/25' AS written FROM t",
        "copy",
    );
    rig.ok(&["run", MANIFEST]);
    db.assert_same("t", "(SELECT id, at FROM copy)");
    let values = "SELECT DISTINCT day, took, written, made > now() AT TIME ZONE 'UTC' + '5 hours' FROM copy";
    assert_eq!(db.sql(values), ["2025-07-01|1 day|2025-03-02|t"]);

    job("SELECT timestamp '2025-07-01 05:45' AS wall", "wall");
    rig.ok(&["run", "--reset", MANIFEST]);
    assert_eq!(db.sql("SELECT wall = '2025-07-01 00:00Z' FROM wall"), ["t"]);

    job("SELECT 1 AS id", "Copy2");
    let said = rig.refused(&["plan", "--check", MANIFEST]);
    assert!(said.contains(r#"table: 'public."Copy2"'"#), "{said}");

    job(r#"SELECT 4 AS "ID""#, "t");
    rig.ok(&["run", "--reset", MANIFEST]);
    assert_eq!(db.sql("SELECT max(id) FROM t"), ["4"]);
}

#[test]
fn a_position_from_another_time_zone_reads_no_row_again() {
    let db = Database::with(
        "CREATE TABLE t (id int, at timestamptz); INSERT INTO t VALUES (1, '2025-01-01 00:00Z')",
    );
    let mut reading = Reading::new(db.settings(json!({"query": "TABLE t", "incremental": "at"})), &["id"]);
    assert_eq!(reading.rest(), ["1"]);
    // Release 0.2.0 read in UTC, and did not record it.
    for state in reading.context.restore.values_mut() {
        state.position.0["at"].as_object_mut().unwrap().remove("style").unwrap();
    }
    db.sql(&format!("{LOCAL}; INSERT INTO t VALUES (2, '2025-01-01 00:00Z')"));
    assert_eq!(reading.rest(), ["2"]);
    db.sql("INSERT INTO t VALUES (3, '2025-01-01 00:00Z'), (4, '2025-01-02 00:00Z')");
    assert_eq!(reading.rest(), ["3", "4"]);
    db.sql("ALTER DATABASE postgres SET TimeZone = 'America/Lima'; INSERT INTO t VALUES (5, '2025-01-02 00:00Z')");
    assert_eq!(reading.rest(), ["5"]);
}
