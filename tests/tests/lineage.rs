//! `conveyorctl lineage`: every kind of step, the names of datasets, and OpenLineage events.

use std::fs;

use conveyor_tests::binary;
use conveyor_tests::failure::succeed;
use serde_json::{Value, json};

const ROW: &str =
    r#"{"a": 1, "b": 2, "text": "n=1", "at": "2020-01-01T00:00:00Z", "tags": [1], "geo": {"x": 1, "y": 2}}"#;
const READS: &str = "file: {path: in.ndjson}, schema: {at: timestamp}";

fn lineage(spec: &str, format: &str) -> String {
    let folder = tempfile::tempdir().expect("a folder");
    let manifest = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec: {{mode: job, {spec}}}\n---\n\
         apiVersion: etl.router/v1\nkind: Sink\nmetadata: {{name: failed}}\nspec: {{blackhole: {{}}}}\n---\n\
         apiVersion: etl.router/v1\nkind: Lookup\nmetadata: {{name: t}}\nspec: {{file: {{path: t.csv}}}}\n"
    );
    for (name, text) in [("p.yaml", manifest.as_str()), ("in.ndjson", ROW), ("t.csv", "k,v\n1,x\n")] {
        fs::write(folder.path().join(name), text).expect("a file");
    }
    let mut command = binary::command().expect("the program");
    let output = succeed(command.args(["lineage", "p.yaml", "-o", format]).current_dir(&folder));
    String::from_utf8(output.expect(spec).stdout).expect("text")
}

/// The lines of the columns and rows, without their steps.
fn origins(spec: &str) -> String {
    let text = lineage(spec, "text").replace("source:in.", "");
    let lines = text.lines().filter_map(|line| line.strip_prefix("  ")?.split(" (").next());
    lines.map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect::<Vec<_>>().join("; ")
}

#[test]
fn a_column_is_followed_through_every_kind_of_step() {
    let lookup = |more| format!("{{lookup: {{table: t, on: {{a: k}}, {more}}}}}");
    let keys = "join lookup:t.k; join a";
    for (steps, column, expected) in [
        ("{filter: b > 1}", "a", "identity a; (rows) filter b"),
        ("{compute: {a: b, b: a}}, {filter: b * 2 > 1}", "a", "identity b; (rows) filter a"),
        (
            "{compute: {c: CASE WHEN a > 1 THEN b END}}, {cast: {c: string}}",
            "c",
            "transformation b; conditional a",
        ),
        ("{compute: {c: 1 + 1}}", "c", "from no column"),
        ("{drop: [b]}, {rename: {a: b}}, {rate_limit: {rowsPerSecond: 9}}", "b", "identity a"),
        (
            "{compute: {c: text}}, {mask: {text: hash}}, {compute: {c: c || text}}",
            "c",
            "transformation text; transformation text, masked",
        ),
        ("{parse: {column: text, format: key_value, fields: {a: int64}}}", "a", "transformation text"),
        ("{flatten: {columns: [geo]}}", "geo_y", "transformation geo"),
        ("{flatten: {explode: tags}}", "tags", "transformation tags"),
        ("{validate: {rules: {positive: b > 0}}}", "a", "identity a; (rows) filter b"),
        ("{dedupe: {key: [b]}}", "a", "identity a; (rows) filter b"),
        (
            "{sql: SELECT UNNEST(tags) AS c FROM input WHERE a > b}",
            "c",
            "transformation tags; (rows) filter a; filter b; filter tags",
        ),
        (&lookup("onMiss: drop"), "v", &format!("identity lookup:t.v; {keys}; (rows) {keys}")),
        (&lookup("result: prefix, as: t_"), "t_v", &format!("identity lookup:t.v; {keys}")),
        (&lookup("result: nest, as: c"), "c", &format!("transformation lookup:t.v; {keys}")),
    ] {
        let spec = format!(
            "source: {{name: in, {READS}}}, steps: [{steps}, {{select: [{column}]}}], sink: {{name: out, blackhole: {{}}}}"
        );
        assert_eq!(origins(&spec), format!("{column} {expected}"), "{steps}");
    }
}

#[test]
fn merges_conditions_and_dead_letters_are_followed() {
    let found = origins(&format!(
        "sources: [{{name: in, {READS}, eventTime: {{column: at}}}}, {{name: two, {READS}, eventTime: {{column: at}}}}], \
         merge: {{strategy: event_time}}, steps: [{{dedupe: {{key: [b], within: 1h}}}}, {{select: [a]}}], \
         sinks: [{{name: out, when: a > 1, blackhole: {{}}}}]"
    ));
    assert_eq!(
        found.replace("source:", ""),
        "a identity a; identity two.a; (rows) filter a; filter at; filter b; filter two.a; filter two.at; filter two.b; \
         sort at; sort two.at"
    );
    let found = origins(
        "source: {name: in, file: {path: t.csv}}, steps: [{mask: {v: hash}}], sink: {name: out, blackhole: {}}, \
         dlq: {sink: failed}",
    );
    assert!(found.contains("v transformation v, masked"), "{found}");
    assert!(found.contains("record transformation k; transformation v; "), "{found}");
}

#[test]
fn an_event_has_the_facet_of_column_lineage() {
    let spec = "source: {name: in, file: {path: t.csv}}, steps: [{filter: k > 0}, {name: hide, mask: {v: hash}}], \
                sink: {name: out, blackhole: {}}";
    let event: Value = serde_json::from_str(&lineage(spec, "openlineage")).expect("JSON");
    assert_eq!(event["job"], json!({"namespace": "conveyor://default", "name": "p"}));
    assert_eq!(event["outputs"][0]["name"], "p.sink.out");
    let (facet, name) = (&event["outputs"][0]["facets"]["columnLineage"], &event["inputs"][0]["name"]);
    assert!(name.as_str().is_some_and(|name| name.starts_with('/') && name.ends_with("/t.csv")), "{name}");
    let masked =
        json!({"type": "DIRECT", "subtype": "TRANSFORMATION", "description": "hide", "masking": true});
    let field = json!({"namespace": "file", "name": name, "field": "v", "transformations": [masked]});
    assert_eq!(facet["fields"]["v"]["inputFields"], json!([field]));
    let (tested, how) = (&facet["dataset"][0]["field"], &facet["dataset"][0]["transformations"][0]);
    assert_eq!([tested, &how["type"], &how["subtype"]], ["k", "INDIRECT", "FILTER"]);
}

#[test]
fn datasets_have_conventional_names_without_credentials() {
    for (connector, config, expected) in [
        ("file", json!({"path": "s3://b/in/**/*.csv", "paths": ["in/a?.csv"]}), "s3://b in, file in/a?.csv"),
        ("file", json!({"path": "https://host/a.csv?s3cret"}), "https://host a.csv"),
        ("file", json!({"path": "az://box/a.csv?sig=s3cret"}), "az://box a.csv"),
        ("file", json!({"path": "s3://key:s3cret@b/a"}), ""),
        (
            "kafka",
            json!({"brokers": ["k:1", "l:1"], "topics": ["a", "b", "c*"]}),
            "kafka://k:1 a, kafka://k:1 b",
        ),
        (
            "postgres",
            json!({"url": "postgres://me:s3cret@db/shop", "table": "T"}),
            "postgres://db:5432 shop.public.t",
        ),
        ("postgres", json!({"url": {"secret": {"env": "PATH"}}, "table": "t"}), ""),
        ("http", json!({"url": "https://host/_bulk", "bulk": {"index": "logs"}}), "https://host logs"),
        ("http", json!({"url": "https://host/logs/_bulk", "bulk": {}}), "https://host logs"),
        ("http", json!({"url": "https://me:s3cret@host/v1/{id}?key=s3cret"}), "https://host /v1/{id}"),
    ] {
        let all = conveyor_connectors::datasets(connector, &config, false);
        let names: Vec<_> = all.iter().map(|one| format!("{} {}", one.namespace, one.name)).collect();
        assert_eq!(names.join(", "), expected, "{config}");
    }
}
