//! Steps that are stored by keyword. The planner's tests write `example-plan.json` from a manifest; these run it.

use conveyor_model::plan::Plan;

use crate::operators::testing::build_error;
use crate::testing::plans::World;

/// The planner's plan, with one edit of its text.
fn plan(from: &str, to: &str) -> Plan {
    serde_json::from_str(&include_str!("example-plan.json").replace(from, to)).expect("a plan")
}

#[tokio::test]
async fn a_planned_extension_runs() {
    let world = World::new(1, 6, 4);
    assert!(world.run(&plan(r#""connector":"file""#, r#""connector":"memory""#)).await.unwrap().finished);
    let ids: Vec<i64> = world.rows("out").into_iter().map(|(_, id)| id).collect();
    assert_eq!(ids, [0, 1, 2, 3, 3, 3]);
}

#[test]
fn an_unknown_step_or_setting_is_refused() {
    for (from, to, named) in
        [("example", "other", "`other`"), (r#""max":3"#, r#""max":3,"min":1"#, "`example`")]
    {
        let error = build_error(&plan(from, to).nodes[0].steps[0]);
        assert_eq!(error.code(), "plan-mismatch");
        assert!(error.message().contains(named), "{error}");
    }
}

#[test]
fn an_unknown_property_is_refused() {
    let text = include_str!("example-plan.json").replace(r#""stateful""#, r#""ports":2,"stateful""#);
    assert!(serde_json::from_str::<Plan>(&text).unwrap_err().to_string().contains("ports"));
}
