//! Registering named schemas, alone and as part of an apply.

use conveyor_model::{PipelineId, level};
use conveyor_planner::Document;
use conveyor_planner::schemas::{Column, Draft};
use serde_json::json;

use super::world::World;
use crate::control::objects::Scope;
use crate::control::{Apply, Control, schemas};
use crate::manifests::Selection;
use crate::testing::{Fake, until};

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!("apiVersion: etl.router/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n---\n")
}

async fn is_applied(control: &Control, scope: Scope, text: String) -> bool {
    let documents = vec![Document { name: "manifest".into(), text }];
    let selection = Selection { look_outside: true, ..Selection::default() };
    control
        .submit(&Apply { documents, selection, ..Apply::default() }, scope, None)
        .await
        .inspect_err(|why| eprintln!("refused: {why:?}"))
        .is_ok()
}

async fn count(control: &Control, name: &str) -> usize {
    schemas::versions(&control.stored().await.unwrap(), name).unwrap().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_is_registered_with_the_change_that_brings_it_or_not_at_all() {
    let world = World::start_steady(1).await;
    let _sidecar = Fake::start("a", world.endpoints());
    let control = world.any().control();
    until("the newest level", || (world.any().log().level() >= level::NEWEST).then_some(())).await;
    let source = |more: &str| object("Source", "rows", &format!("in: {{path: a}}{more}"));
    let pipeline = object("Pipeline", "p", "source: rows, sink: {out: {path: b}}");
    assert!(is_applied(control, Scope::Objects, source("")).await);
    assert!(is_applied(control, Scope::Pipelines, pipeline).await);
    let edit = |columns: &str| source(", schemaRef: ids") + &object("Schema", "ids", columns);
    assert!(!is_applied(control, Scope::Objects, edit("columns: {id: date}")).await);
    assert_eq!(count(control, "ids").await, 0);
    assert!(is_applied(control, Scope::Objects, edit("columns: {id: int64}")).await);
    assert_eq!(count(control, "ids").await, 1);
    let plan = control.plan_of(&PipelineId::new("default", "p"), None).await.unwrap();
    assert_eq!(json!(plan.schemas), json!({"ids": [1]}));

    // Concurrent callers get a version each, and equal drafts the same one.
    let drafts = ["a", "b", "c", "a"].map(|name| Draft {
        name: "many".into(),
        version: None,
        compatibility: None,
        columns: vec![Column { name: name.into(), type_name: "int8".into(), optional: true }],
    });
    let each = drafts.iter().map(|draft| control.register_schema(draft, None, false));
    let all = futures::future::try_join_all(each).await.unwrap();
    assert_eq!((count(control, "many").await, &all[0].0), (3, &all[3].0));
}
