//! Manifests that are written for kubectl, or have been through it.

use crate::support::{findings, parse, pipeline, plan};

fn resource(step: &str) -> String {
    pipeline(&format!("    - {step}")).replace("kind: ", "kind: Etl")
}

fn advice(text: &str) -> Vec<String> {
    let all = parse(text).diagnostics.into_iter();
    all.filter(|one| one.code == "changed-by-kubectl").filter_map(|one| one.help).collect()
}

#[test]
fn a_list_has_the_plan_of_its_mapping() {
    for step in [
        "compute: <z: year | a: month>",
        "cast: <year: string | month: string>",
        "select: <z: year | a: month>",
        "parse: {column: carrier, format: csv, fields: <z: int64 | a: string>}",
    ] {
        let mapping = resource(&step.replace('<', "{").replace(" |", ",").replace('>', "}"));
        let list = resource(&step.replace('<', "[{").replace(" | ", "}, {").replace('>', "}]"));
        assert_eq!(plan(&mapping), plan(&list));
        assert_eq!((advice(&mapping).len(), advice(&list).len()), (1, 0), "{step}");
    }
    assert!(findings(&resource("compute: [{a: year}, {a: month}]")).contains("duplicate-key"));
}

#[test]
fn on_has_three_names() {
    let table = "---\n{apiVersion: etl.router/v1, kind: EtlLookup, metadata: {name: airlines}, spec: {file: {path: a}}}";
    let with = |keys: &str| resource(&format!("lookup: {{table: airlines, {keys}}}")) + table;
    for keys in ["on: carrier", "match: [{carrier: carrier}]", "'true': carrier"] {
        assert_eq!(plan(&with(keys)), plan(&with("on: [carrier]")));
        assert_eq!(findings(&with(keys)), "");
    }
    assert!(findings(&with("on: carrier, match: carrier")).contains("conflicting-keys"));
    assert!(findings(&with("onMiss: keep")).contains("`on` is missing"));
}

#[test]
fn each_change_has_a_warning_and_only_in_resources() {
    for (step, help) in [
        ("compute: {n: year}", "\"n\""),
        ("compute: {01: year}", "\"01\""),
        ("compute: {'true': year}", "another name"),
        ("compute: {f: 2.0}", "\"2.0\""),
        ("compute: {f: 1_000}", "\"1_000\""),
        ("select: [x, y]", "\"y\""),
        ("{filter: year > 1, parallelism: 010}", "`10`"),
        ("validate: {rules: {b: x, a: z}}", "{name: b, rule: …}"),
        ("lookup: {file: {path: a, nullValues: [NO]}, on: a}", "\"NO\""),
        ("{grpc: {config: {version: 1.10}}}", "\"1.10\""),
        ("grpc:", "`grpc: {}`"),
    ] {
        let found = advice(&resource(step));
        assert!(matches!(&found[..], [one] if one.contains(help)), "{step}: {found:?}");
        assert!(advice(&resource(step).replace("Etl", "")).is_empty(), "{step}");
    }
    assert!(advice(&resource("compute: [{'n': '2.0'}, {2013: \"y\"}]")).is_empty());
}

#[test]
fn what_only_kubernetes_needs_does_not_change_the_plan() {
    let bare = resource("filter: year > 1");
    let full = bare.replace("{name: test}", "{name: test, uid: a, generation: 2, finalizers: [a]}")
        + "  clusterRef: {name: c}\n  schedule: '@daily'\nstatus: {phase: Running}\n\
           --- {apiVersion: etl.router/v1, kind: EtlRouterCluster}\n--- {apiVersion: v1, kind: Secret}\n";
    assert_eq!((plan(&full), findings(&full)), (plan(&bare), String::new()));
    assert!(findings(&full.replace("EtlPipeline", "Pipeline")).contains("write `EtlPipeline`"));
    assert!(parse(&full.replace("{name: c}", "c")).has_errors());
    assert!(parse(&full.replace("Secret", "List")).has_errors());
}

#[test]
fn sql_has_another_key_for_its_zone_than_the_schedule() {
    let bare = resource("filter: year > 1");
    let with = |keys: &str| format!("{bare}{keys}");
    let in_tokyo = plan(&with("  timeZone: Asia/Tokyo\n").replace("kind: Etl", "kind: "));
    assert_ne!(in_tokyo, plan(&bare));
    assert_eq!(plan(&with("  sqlTimeZone: Asia/Tokyo\n")), in_tokyo);
    assert_eq!(plan(&with("  sqlTimeZone: Asia/Tokyo\n  timeZone: Europe/Berlin\n")), in_tokyo);
    assert_eq!(plan(&with("  schedule: '@daily'\n  timeZone: Asia/Tokyo\n")), plan(&bare));
    let without_schedule = with("  timeZone: Asia/Tokyo\n");
    assert!(parse(&without_schedule).has_errors());
    assert!(findings(&without_schedule).contains("rename it to `sqlTimeZone`"));
}
