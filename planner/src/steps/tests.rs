//! The step of CONTRIBUTING.md, from its manifest to the plan that the engine's tests run.

pub(super) mod example;
#[allow(dead_code, reason = "shared with the integration tests")]
#[path = "../../tests/it/support.rs"]
mod support;

use conveyor_model::level;
use conveyor_model::plan::Plan;
use conveyor_model::source::Pushdown;
use expect_test::{expect, expect_file};

use self::support::{assert_sound, catalog, findings, parse, pipeline, plan, registry, schema};
use crate::{Options, StateVerdict, compile, diff, edits};

#[test]
fn an_extension_is_planned_for_the_engine() {
    let mut catalog = catalog(Pushdown::No);
    catalog.sources.get_mut("flights").unwrap().schema = schema("id: int64, t: timestamp");
    let objects = parse(&pipeline("    - example: {column: id, max: 3}")).objects;
    let plan = compile(&objects, &objects.pipelines()[0], &catalog, &Options::default()).unwrap().plan;
    assert_sound(&plan);
    assert_eq!(plan.format, level::NEWEST);
    let stored = serde_json::to_string(&plan).unwrap() + "\n";
    expect_file!["../../../engine/src/tests/example-plan.json"].assert_eq(&stored);
}

#[test]
fn an_extension_is_checked_and_its_column_is_read() {
    assert!(
        findings(&pipeline("    - example: {column: carrier}")).contains("`carrier` is string, not int64")
    );
    assert!(findings(&pipeline("    - example: {colum: carrier}")).contains("did you mean `column`?"));
    let plan = plan(&pipeline("    - example: {column: distance}\n    - select: [carrier]"));
    assert!(plan.nodes[0].steps[0].input.field_with_name("distance").is_ok());
}

#[test]
fn edits_are_shown_by_keyword_even_if_the_step_is_unknown() {
    let capped =
        |max: u8| plan(&pipeline(&format!("    - {{name: cap, example: {{column: distance, max: {max}}}}}")));
    let (old, new, registry) = (capped(1), capped(2), registry());
    assert_eq!(diff(Some(&old), &new, &registry).objects[0].fields[0].path, "example.max");
    expect!["`example distance at most 1` became `example distance at most 2`"]
        .assert_eq(&edits(&old, &new, &registry).join("\n"));

    let foreign = |plan: &Plan| -> Plan {
        let text = serde_json::to_string(plan).unwrap().replace("example", "other");
        serde_json::from_str(&text.replace(r#""stateful":false"#, r#""stateful":true"#)).unwrap()
    };
    let (old, new) = (foreign(&old), foreign(&new));
    assert!(edits(&old, &new, &registry)[0].starts_with(r#"`other {"column":"distance","max":1}`"#));
    let verdict =
        |new| diff(Some(&old), new, &registry).states.iter().find(|s| s.name == "cap").unwrap().verdict;
    assert_eq!((verdict(&old), verdict(&new)), (StateVerdict::Keep, StateVerdict::Drop));
}

#[test]
fn keywords_are_unique() {
    let keywords: std::collections::BTreeSet<_> = super::KINDS.iter().map(|kind| kind.key.name).collect();
    assert_eq!(keywords.len(), super::KINDS.len());
}
