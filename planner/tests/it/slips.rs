//! Beginner mistakes in YAML and SQL: each message gives the line, the cause and the correction.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, TimeUnit};
use conveyor_model::source::{Discovered, Pushdown};

use crate::support::*;

/// The diagnostics for a pipeline over orders; `spec` is the text under `spec:`.
fn said(spec: &str) -> String {
    let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    let columns = [
        ("id", DataType::Int64),
        ("unit price", DataType::Float64),
        ("ship-to", DataType::Utf8View),
        ("note", DataType::Utf8View),
        ("day", DataType::Date32),
        ("at", time),
    ];
    let fields: Vec<Field> = columns.into_iter().map(|(name, kind)| Field::new(name, kind, true)).collect();
    let orders = Discovered {
        schema: Arc::new(Schema::new(fields)),
        projection: true,
        predicate: Pushdown::No,
        notes: Vec::new(),
    };
    let mut catalog = catalog(Pushdown::No);
    catalog.sources.insert("orders".into(), orders);
    findings_with(
        &format!("apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: test}}\nspec:\n{spec}"),
        &catalog,
    )
}

fn with_step(step: &str) -> String {
    said(&format!(
        "  source: {{name: orders, file: {{path: in.csv}}}}\n  steps:\n    - {step}\n  sink: {{name: out, file: {{path: out}}}}\n"
    ))
}

/// Asserts a single diagnostic for a step, with its line and suggested fix.
fn checked(step: &str, help: &str) {
    let said = with_step(step);
    let findings = said.matches("error[").count() + said.matches("warning[").count();
    assert!(
        findings == 1 && said.contains("test.yaml:7:") && said.contains(help),
        "{step} -> {help}\n{said}"
    );
}

#[test]
fn texts_that_yaml_takes_for_something_else() {
    for (step, help) in [
        ("filter: note = 'a: b'", "write `    - filter: \"note = 'a: b'\"`"),
        ("filter: note = 'a #1'", "write `- filter: \"note = 'a #1'\"`"),
        ("filter: 'JFK' = note", "write `    - filter: \"'JFK' = note\"`"),
        ("filter: [id > 1, id < 5]", "write it as text: \"id > 1 AND id < 5\""),
        ("filter: {id > 1}", "write it as text: \"id > 1\""),
        ("filter id > 1", "a colon is missing: `filter: id > 1`"),
        ("-filter: id > 1", "write `- filter`"),
        ("compute: total = id * 2", "write `{total: id * 2}`"),
        ("compute: total: id * 2", "write `    - compute: {total: id * 2}`"),
        ("select: id, note", "write `[id, note]`"),
        ("dedupe: id", "write `{key: id}`"),
        ("cast: {id: varchar}", "write `string`"),
    ] {
        checked(step, help);
    }
    let tag = with_step("filter: !note");
    assert!(tag.contains("test.yaml:7:") && tag.contains("NOT to negate a condition"), "{tag}");
}

#[test]
fn conditions_of_somebody_who_is_new_to_sql() {
    for (condition, help) in [
        ("unit price > 3", "write `- filter: '\"unit price\" > 3'`"),
        (
            "ship-to = 'x' AND unit price > 3",
            "write `- filter: '\"ship-to\" = ''x'' AND \"unit price\" > 3'`",
        ),
        ("day > '01.05.2026'", "write '2026-05-01'"),
        ("at >= '05/01/2026'", "write '2026-01-05' or '2026-05-01'"),
        ("at >= '1.5.2026 12:00'", "write '2026-05-01 12:00:00'"),
        ("day between '1.5.2026' and '2026-06-01'", "write '2026-05-01'"),
        ("id == 1 && note = 'x'", "write AND"),
        ("note = active", "write 'active'"),
        ("note = \"active\"", "text needs single quotes: 'active'"),
        ("id > 1,5", "use a dot as the decimal point"),
        ("note = ‘JFK’", "plain single quotes"),
        ("id in (1,2", "each ( needs a matching )"),
        ("id > 1 AND", "the expression is incomplete"),
        ("note contains 'x'", "LIKE '%part%'"),
        ("note = 'it's'", "'it''s'"),
        ("id = null", "write IS NULL"),
    ] {
        checked(&format!("filter: {condition}"), help);
    }
}

#[test]
fn keys_that_stand_where_they_do_not_belong() {
    const SOURCE: &str = "  source: {name: orders, file: {path: in.csv}}\n";
    const SINK: &str = "  sink: {file: {path: out.csv}}\n";
    for (spec, place, help) in [
        (
            format!("  source:\n    name: orders\n    file:\n    path: in.csv\n{SINK}"),
            ":8:5",
            "`file: {path: …}`",
        ),
        (format!("  source: {{path: in.csv}}\n{SINK}"), ":5:12", "`file: {path: …}`"),
        (format!("{SOURCE}  sink: {{file: out.csv}}\n"), ":6:16", "write `{path: out.csv}`"),
        (format!("{SOURCE}  sink: out.csv\n"), ":6:9", "write `file: {path: out.csv}`"),
        (format!("{SOURCE}{SINK}mode: job\n"), ":7:1", "it belongs under `spec:`"),
        (format!("{SOURCE}  steps:\n    filter: id > 1\n{SINK}"), ":7:5", "`- filter: …`"),
        (
            format!("{SOURCE}  steps:\n    - filter: id > 1\n   - filter: id > 2\n{SINK}"),
            ":8:4",
            "write `    - filter: id > 2`",
        ),
        (format!("{SOURCE}   mode: job\n{SINK}"), ":6:4", "write `  mode: job`"),
        (
            format!("{SOURCE}  sink: {{file: {{path: out.csv, partitionBy: note}}}}\n"),
            ":6:45",
            "write `[note]`",
        ),
        (
            format!("  source: {{name: orders, file: {{path: in.csv, header: yes}}}}\n{SINK}"),
            ":5:55",
            "write `true`",
        ),
        (format!("  checkpoint: 10s\n{SOURCE}{SINK}"), ":5:15", "write `{interval: 10s}`"),
    ] {
        let said = said(&spec);
        assert!(
            said.contains(&format!("test.yaml{place}")) && said.contains(help),
            "{spec} -> {help}\n{said}"
        );
    }
}
