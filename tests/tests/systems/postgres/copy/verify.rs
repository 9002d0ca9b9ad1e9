//! `verify`, and what `cutover` refuses.

use serde_json::{Value, json};

use super::{Pair, RUN};
use crate::rig::{Form, MANIFEST, Rig};

const CUTOVER: [&str; 2] = ["cutover", MANIFEST];

#[test]
fn differences_are_named_and_repaired_before_a_cutover() {
    let (pair, rig) = (Pair::new(), Rig::new(Form::Run, &[]));
    let Pair { shop, reports, .. } = &pair;
    shop.sql(
        r#"CREATE TABLE parts (key serial PRIMARY KEY, "a 'b'" text DEFAULT '', range json, image oid);
        INSERT INTO parts (range) SELECT '{"a":  1}' FROM generate_series(1, 3000);
        CREATE TABLE tags (name text); INSERT INTO tags VALUES ('x'), ('x'), ('x');
        CREATE MATERIALIZED VIEW counts AS SELECT count(*) FROM parts"#,
    );
    shop.sql("UPDATE parts SET image = lo_from_bytea(7000, 'png') WHERE key = 1");
    pair.copy_schema(&rig);
    pair.manifest(&rig, &[("streaming", "job")]);
    shop.sql("ALTER TABLE tags REPLICA IDENTITY FULL");
    assert!(rig.refused(&CUTOVER).contains("3000 rows, 0 in the copy"));
    rig.ok(&RUN);
    rig.ok(&["verify", MANIFEST]);

    reports.sql(
        r#"UPDATE parts SET "a 'b'" = NULL WHERE key = 5; UPDATE parts SET key = 4000 WHERE key = 70;
        DELETE FROM tags; INSERT INTO tags VALUES ('x')"#,
    );
    let said = rig.refused(&["verify", MANIFEST, "-o", "json"]);
    let found: Value = serde_json::Deserializer::from_str(&said).into_iter().next().unwrap().unwrap();
    let key = |key: &str, difference: &str| json!({"key": key, "difference": difference});
    assert_eq!(
        found[0]["keys"],
        json!([key("(5)", "changed"), key("(70)", "missing"), key("(4000)", "extra")])
    );
    assert_eq!(found[1]["keys"], json!([key("(x)", "missing")]));
    assert!(rig.refused(&["verify", MANIFEST, "--table", "part"]).contains("nothing-to-verify"));
    rig.ok(&["verify", MANIFEST, "--recopy", "parts", "--recopy", "public.tags"]);
    rig.ok(&RUN);
    rig.ok(&["verify", MANIFEST]);

    shop.sql("ALTER TABLE tags ALTER name SET DEFAULT 'y'");
    let said = rig.refused(&CUTOVER);
    assert!(
        said.contains("lacks the large objects of image") && said.contains("the default of name"),
        "{said}"
    );
    let dump = rig.path("objects.sql").display().to_string();
    pair.client("pg_dump", "shop", &["--data-only", "--blobs", "--exclude-table=*.*", "-f", &dump]);
    pair.load("reports", &dump);
    reports.sql("ALTER TABLE tags ALTER name SET DEFAULT 'y'");
    rig.ok(&CUTOVER);
    assert_eq!(reports.sql("TABLE counts"), ["3000"]);
    shop.sql("INSERT INTO tags VALUES ('late')");
    assert!(rig.refused(&CUTOVER).contains("missing (name)=(late)"));
    rig.ok(&["cutover", MANIFEST, "--no-verify"]);
}
