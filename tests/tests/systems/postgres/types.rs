//! Values of many types go from table to table unchanged, or become dead letters.

use serde_json::json;

use super::database::{Database, QUICK};
use crate::rig::{Form, Rig};

const TABLES: &str = r#"
    CREATE TYPE mood AS ENUM ('sad', 'so so'); CREATE DOMAIN cents AS numeric(9, 2) CHECK (VALUE >= 0);
    CREATE TABLE "Odd ""one" (id serial PRIMARY KEY, yes bool, small int2, big int8, single float4, wide float8, "A text" text, bytes bytea,
        day date, local timestamp, instant timestamptz, clock time, price cents, exact numeric(38, 10), free numeric, uuid uuid,
        doc jsonb, mood mood, moods mood[], numbers int4[], texts text[], blobs bytea[], span interval, address inet, padded char(3));
    CREATE VIEW t AS TABLE "Odd ""one"; CREATE TABLE same (LIKE t, PRIMARY KEY (id));
    ALTER DATABASE postgres SET DateStyle = 'German'; ALTER DATABASE postgres SET TimeZone = 'Asia/Kolkata'; SET IntervalStyle = iso_8601"#;

const ROWS: &str = r#"
    INSERT INTO t VALUES (DEFAULT, true, -32768, -9223372036854775808, 0.1, 0.1::float8 + 0.2, E'tab\t\\N\n\\.\r''é', '\x00ff5c', '0001-01-01',
        '1969-12-31 23:59:59.999999', '2024-02-29 12:00:00.5+05:30', '23:59:59.000001', 1.5, -1234567890123456789012345678.0123456789, 1e50 + 0.10,
        md5('')::uuid, '{"a": [1, "\\"]}', 'so so', '{sad,"so so"}', '{1,NULL}', ARRAY['', 'NULL', NULL, 'a"\,}'], ARRAY['\x01'::bytea],
        '-1 mon 2 days -03:00:00.25', '10.0.0.0/8', 'a');
    INSERT INTO t (single, wide, "A text", bytes, free, numbers) VALUES ('NaN', '-Infinity', '', '', 'NaN', '{}'),
        (3.4028235e38, 1.7976931348623157e308, ' ', NULL, 0, NULL), ('-0', 5e-324, NULL, NULL, NULL, NULL);
    INSERT INTO t (single, wide) SELECT sin(n) * 10 ^ (n % 60 - 30), sin(n) * 10 ^ (n % 60 - 30) FROM generate_series(1, 300) n;
    INSERT INTO t DEFAULT VALUES"#;

/// The columns that the sink sends in binary form.
const PLAIN: &str = "id, yes, small, big, single, wide, bytes, day, local, instant, padded";

#[test]
fn values_survive_snapshot_stream_and_sink() {
    let db = Database::with(&format!("{TABLES}; {ROWS}"));
    let mut rig = Rig::new(Form::Run, &[]);
    let source = db.settings(json!({"tables": [r#""Odd ""one""#]}));
    let [same, made] =
        ["same", "made"].map(|table| db.settings(json!({"table": table, "mode": "changes", "key": ["id"]})));
    let plain = db.settings(json!({"table": "plain"}));
    let spec = |schema: &str| {
        format!(
            "mode: streaming\n{QUICK}\nsource: {{name: in, postgres: {source}, schema: {{{schema}}}}}
steps: [{{name: few, select: [{PLAIN}]}}]
sinks: [{{name: same, from: [in], postgres: {same}}}, {{name: made, from: [in], postgres: {made}}}, {{name: plain, postgres: {plain}}}]"
        )
    };
    rig.manifest(&spec(""));
    rig.start();
    db.wait(&rig, "count(*) > 0 FROM same");
    db.sql(&format!("INSERT INTO t (id, day) VALUES (0, 'infinity'); {ROWS}"));
    db.wait(&rig, "max(id) = (SELECT max(id) FROM t) FROM same");
    rig.drain();
    let letters = rig.letters();
    assert!(matches!(&letters[..], [one] if one["code"] == "postgres-value"), "{letters:#?}");
    rig.manifest(&spec("day: string"));
    rig.replay();
    db.assert_same("t", "same");
    db.assert_same("t", "made");
    db.assert_same(&format!("(SELECT {PLAIN} FROM t)"), "plain");
    let types = db.sql(
        "SELECT DISTINCT pg_typeof(uuid), pg_typeof(doc), pg_typeof(price), pg_typeof(numbers) FROM made",
    );
    assert_eq!(types, ["uuid|jsonb|numeric|integer[]"]);
}
