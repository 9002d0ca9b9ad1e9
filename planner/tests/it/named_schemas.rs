//! `schemaRef` and documents of the kind Schema.

use conveyor_model::source::Pushdown;
use conveyor_planner::schemas::Version;
use conveyor_planner::{Compiled, Options, compile, diff, explain};
use serde_json::json;

use crate::support::{catalog, findings, parse, registry, schema, show};

pub(crate) fn document(name: &str, spec: &str) -> String {
    format!("---\napiVersion: etl.router/v1\nkind: Schema\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n")
}

/// A pipeline that writes `carrier: string, distance: int64` to a sink with this reference.
fn writing(reference: &str) -> String {
    format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: test}}\nspec:\n  \
         source: {{name: flights, file: {{path: in.csv}}}}\n  steps: [{{select: [carrier, distance]}}]\n  \
         sink: {{name: out, file: {{path: out}}, schemaRef: {reference}}}\n"
    )
}

const TRIPS: &str = "columns: {carrier: string, distance: int64}";

fn in_cluster(text: &str) -> Result<Compiled, String> {
    let (carrier, distance) =
        (json!({"name": "carrier", "type": "string"}), json!({"name": "distance", "type": "int64"}));
    let note = json!({"name": "note", "type": "string", "optional": true});
    let registered: Vec<Version> = serde_json::from_value(json!([
        {"name": "trips", "version": 1, "compatibility": "backward", "columns": [carrier, distance]},
        {"name": "trips", "version": 2, "compatibility": "backward", "columns": [carrier, distance, note]},
    ]))
    .expect("two versions");
    let mut objects = parse(text).objects;
    objects.use_registered(&registered);
    compile(&objects, &objects.pipelines()[0], &catalog(Pushdown::No), &Options::default())
        .map_err(|all| show(&all))
}

#[test]
fn the_plan_records_the_version_that_a_reference_stands_for() {
    let next = document("trips", "columns: {carrier: string, distance: int64, at: date}, optional: [at]");
    for (reference, more, version) in [
        ("trips", "", 2),
        ("{name: trips, version: 0}", "", 2),
        ("{name: trips, version: 1}", "", 1),
        ("trips", &document("trips", TRIPS), 1),
        ("trips", &next, 3),
        ("{name: trips, version: 2}", &next, 2),
    ] {
        let compiled = in_cluster(&(writing(reference) + more)).unwrap();
        assert_eq!(json!(compiled.plan.schemas), json!({"trips": [version]}), "{reference} {more}");
        assert!(explain(&compiled).contains(&format!("schema trips: version {version}")));
    }
    let [old, new] =
        ["{name: trips, version: 1}", "trips"].map(|one| in_cluster(&writing(one)).unwrap().plan);
    let changed = diff(Some(&old), &new, &registry());
    assert!(changed.to_string().contains("schemas.trips") && changed.loses_state().is_empty(), "{changed}");
    for (text, said) in [
        (writing("{name: trips, version: 3}"), "has no version 3; its newest is 2"),
        (writing("other"), "the cluster has no schema `other`"),
        (writing("trips") + &document("trips", "columns: {carrier: date}"), "error[schema-incompatible]"),
    ] {
        let found = in_cluster(&text).unwrap_err();
        assert!(found.contains(said), "{found}");
    }
}

#[test]
fn mistakes_are_reported_without_a_cluster() {
    let with = |spec: &str| writing("trips") + &document("trips", spec);
    let pinned = |spec: &str| writing("{name: trips, version: 4}") + &document("trips", spec);
    assert_eq!(findings(&with(TRIPS)), "");
    assert_eq!(findings(&pinned(&format!("version: 4, {TRIPS}"))), "");
    let other = "columns: {distance: int32, at: date}";
    for (text, said) in [
        (writing("trips"), "the manifests have no schema `trips`"),
        (pinned(TRIPS), "add `version: 4`"),
        (with(other), "`distance` is int64, not int32"),
        (with(other), "it lacks the column `at`"),
        (with(other), "the schema has no column `carrier`"),
        (with("columns: {}"), "it has no columns"),
        (with("columns: {carrier: string}, optional: [carier]"), "did you mean `carrier`?"),
        (with(TRIPS) + &document("trips", TRIPS), "two Schemas"),
        (document("trips, namespace: a", TRIPS), "belongs to the whole cluster"),
        (with(TRIPS).replace("in.csv}", "in.csv}, schema: {a: int8}, schemaRef: trips"), "are both given"),
        (with(other).replace("in.csv}", "in.csv}, schemaRef: trips"), "the source `flights` does not match"),
    ] {
        let found = findings(&text);
        assert!(found.contains(said), "{said}: {found}");
    }
}

#[test]
fn sources_and_lookups_declare_the_columns_and_a_pipeline_is_sent_with_its_schemas() {
    let text = writing("trips").replace("in.csv}", "in.csv}, schemaRef: trips").replace(
        "{select: [carrier, distance]}",
        "{lookup: {file: {path: a.csv}, schemaRef: airlines, on: carrier}}",
    );
    let airlines = document("airlines", "columns: {carrier: string}");
    let parsed =
        parse(&[text.clone(), document("trips", TRIPS), airlines, document("unused", TRIPS)].concat());
    assert_eq!(show(&parsed.diagnostics), "");
    let id = &parsed.objects.pipelines()[0];
    let wanted = parsed.objects.discoveries(id);
    assert_eq!(wanted.sources[0].1.declared, schema("carrier: string, distance: int64").fields().to_vec());
    assert_eq!(wanted.lookups[0].1.declared, schema("carrier: string").fields().to_vec());
    assert_eq!(parsed.objects.parts()[id].len(), 3);
    let unresolved = parse(&text).objects.discoveries(id);
    assert!(unresolved.sources.is_empty() && unresolved.lookups.is_empty());
}
