//! What a first step reads, and which of its conditions a source gets.

use std::sync::Arc;

use conveyor_model::predicate::OptionalConditions;
use conveyor_model::source::Pushdown;
use conveyor_model::statistics::Statistics;
use conveyor_planner::{Catalog, Options};

use crate::support::*;

const FILTER: &str = "filter: distance > 0\n      name: far";
const JOIN: &str = "join: {with: more, on: [carrier], select: {note: remark}}";

/// A job with the sources `flights` and `more`.
fn two_sources(steps: &[&str]) -> String {
    pipeline(&format!("    - {}", steps.join("\n    - "))).replace(
        "source: {name: flights, file: {path: in.csv}}",
        "sources: [{name: flights, file: {path: in.csv}}, {name: more, file: {path: more.csv}}]",
    )
}

fn assert_first_reads(sources: &str, steps: &[&str]) {
    let implicit = two_sources(steps);
    let explicit = implicit.replacen("    - ", &format!("    - from: {sources}\n      "), 1);
    assert_eq!(plan(&implicit), plan(&explicit), "{steps:?}");
}

#[test]
fn a_joined_source_stays_out_of_the_first_step() {
    assert_first_reads("flights", &[JOIN]);
    assert_first_reads("flights", &[FILTER, JOIN]);
    assert_first_reads("flights", &["sql: SELECT dest FROM input JOIN more USING (carrier)"]);
    assert_first_reads(
        "flights",
        &[FILTER, "sql: WITH more AS (FROM more) SELECT dest FROM far JOIN more USING (carrier)"],
    );
    assert_first_reads(
        "flights",
        &[FILTER, "{from: more, join: {with: far, on: [carrier], select: [dest]}}"],
    );
    let notes = "{name: notes, from: more, select: [carrier, note]}";
    assert_first_reads("flights", &[FILTER, notes, "{from: far, join: {with: notes, on: [carrier]}}"]);
}

#[test]
fn other_unions_keep_all_sources() {
    assert_first_reads("[flights, more]", &[FILTER]);
    assert_first_reads("[flights, more]", &[FILTER, &JOIN.replace("more", "far")]);
    assert_first_reads("[flights, more]", &[FILTER, "sql: WITH more AS (FROM input) FROM more"]);
    let explicit = format!("{FILTER}\n      from: [flights, more]");
    assert_ne!(plan(&two_sources(&[&explicit, JOIN])), plan(&two_sources(&[FILTER, JOIN])));
}

#[test]
fn joining_every_source_asks_for_from() {
    let other = "join: {with: flights, on: [carrier], select: {dest: target}}";
    assert!(findings(&two_sources(&[FILTER, JOIN, other])).contains("warning[missing-from]"));
    assert!(findings(&two_sources(&[JOIN, other])).contains("error[missing-from]"));
}

#[test]
fn only_a_source_that_declares_local_times_gets_them() {
    let text = pipeline("    - filter: placed >= TIMESTAMP '2026-01-15 00:00:00'")
        .replace("mode: job", "mode: job\n  laterRuns: rebuild\n  dialect: datafusion")
        .replace("out.csv", "out.csv, options: {existing: replace}");
    let objects = parse(&text).objects;
    let pushed = |catalog: &Catalog| {
        let compiled =
            conveyor_planner::compile(&objects, &objects.pipelines()[0], catalog, &Options::default());
        compiled.unwrap().plan.nodes[0].source().unwrap().predicate.all.len()
    };
    let mut catalog = catalog(Pushdown::Exact);
    let mut columns = schema("placed: timestamp_local");
    Statistics::default().attach(Arc::make_mut(&mut columns));
    catalog.sources.get_mut("flights").unwrap().schema = columns.clone();
    assert_eq!(pushed(&catalog), 0);
    OptionalConditions::LocalTimes.declare(Arc::make_mut(&mut columns));
    catalog.sources.get_mut("flights").unwrap().schema = columns;
    assert_eq!(pushed(&catalog), 1);
}
