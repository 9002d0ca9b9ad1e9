//! Stored objects and waiting pipelines.

use std::time::Duration;

use conveyor_api::objects::Waiting;
use conveyor_model::log::Phase;
use conveyor_model::stored::ObjectKey;
use conveyor_model::{PipelineId, level};
use conveyor_planner::Document;

use super::world::World;
use crate::control::backup::Backup;
use crate::control::objects::{Scope, Submitted};
use crate::control::restore::Choice;
use crate::control::types::PipelineSummary;
use crate::control::{Accept, Apply, Control};
use crate::manifests::{Failure, Selection};
use crate::testing::{Fake, until};

const ONCE: &str = "steps: [{dedupe: {key: [id], within: 1h, eventTime: at}, name: once}]";

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!("apiVersion: etl.router/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n---\n")
}

fn pipeline(name: &str, spec: &str) -> String {
    object(
        "Pipeline",
        name,
        &format!("checkpoint: {{interval: 50ms}}, {spec}, sink: {{out: {{path: {name}}}}}"),
    )
}

fn id(name: &str) -> PipelineId {
    PipelineId::new("default", name)
}

async fn submit(control: &Control, text: &str, accept: Accept) -> Result<Submitted, Failure> {
    let scope = if text.contains("kind: Pipeline") { Scope::Pipelines } else { Scope::Objects };
    let documents = vec![Document { name: "manifest".into(), text: text.to_owned() }];
    let selection = Selection { look_outside: true, ..Selection::default() };
    control.submit(&Apply { documents, selection, accept, ..Apply::default() }, scope, None).await
}

async fn apply(control: &Control, text: &str) -> Submitted {
    submit(control, text, Accept::default()).await.expect("applied")
}

async fn versions(control: &Control) -> Vec<u64> {
    control.list().await.expect("listed").iter().map(|pipeline| pipeline.version).collect()
}

async fn summary(control: &Control, name: &str) -> PipelineSummary {
    control.get(&id(name)).await.expect("known").summary
}

/// Waits until the cluster has the newest level.
async fn upgraded(world: &World) {
    until("the newest level", || {
        world.routers.values().all(|r| r.log().level() >= level::NEWEST).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_of_an_object_changes_all_its_users_or_none() {
    let world = World::start_steady(1).await;
    let _sidecar = Fake::start("a", world.endpoints());
    upgraded(&world).await;
    let control = world.any().control();
    let transform = |spec: &str| object("Transform", "clean", spec);

    apply(control, &pipeline("p", "source: rows, steps: [clean]")).await;
    let waits = summary(control, "p").await;
    assert_eq!((waits.version, waits.phase), (0, Phase::Pending));
    let reason = "it waits until these are applied: the Source `rows`, the Transform or Lookup `clean`";
    assert_eq!(waits.reason.as_deref(), Some(reason));
    assert_eq!(control.pause(&id("p"), "a", None).await.expect_err("no plan").code(), "pipeline-waits");
    apply(control, &(pipeline("private", "source: rows") + &object("Source", "rows", "in: {path: own}")))
        .await;
    apply(control, &object("Source", "rows", "in: {path: a}")).await;
    apply(control, &transform("steps: [{filter: absent > 1}]")).await;
    let failed = summary(control, "p").await;
    assert!(failed.phase == Phase::Failed && failed.reason.expect("why").contains("unknown-column"));
    apply(control, &transform(ONCE)).await;
    apply(control, &pipeline("q", "source: rows, steps: [clean, {filter: name = 'x'}]")).await;
    assert_eq!(versions(control).await, [1, 1, 1]);
    world.commits(&id("p")).await;

    let consent = Accept { state_loss: true, reset: false };
    let broken = submit(control, &transform("steps: [{drop: [name]}]"), consent).await;
    assert!(
        matches!(&broken, Err(Failure::Diagnostics(all)) if all[0].message.contains("default/q")),
        "{broken:?}"
    );
    let edit = transform("steps: [{filter: id > 1}]");
    let lossy = submit(control, &edit, Accept::default()).await;
    assert!(matches!(&lossy, Err(Failure::Error(e)) if e.code() == "state-would-be-lost"), "{lossy:?}");
    assert_eq!(versions(control).await, [1, 1, 1]);
    let done = submit(control, &edit, consent).await.expect("applied");
    assert_eq!((done.objects[0].version, done.pipelines.len()), (3, 2));
    assert_eq!(versions(control).await, [2, 1, 2]);
    assert!(apply(control, &format!("---\n{edit}")).await.pipelines.is_empty(), "it is unchanged");

    // A stored object is also edited by a manifest that has a pipeline.
    let both = pipeline("q", "source: rows, steps: [clean]") + &transform("steps: [{filter: id > 2}]");
    submit(control, &both, consent).await.expect("applied");
    assert_eq!(versions(control).await, [3, 1, 3]);

    let key = ObjectKey::new("Transform", "default", "clean");
    let used = control.delete_object(&key, None, false).await.expect_err("used");
    assert_eq!(used.message(), "Transform/default/clean is used by default/p, default/q");
    control.delete(&id("q"), None, true).await.expect("deleted");
    control.rollback(&id("p"), 2, None, consent, false).await.expect("rolled back");
    control.delete_object(&key, Some(4), false).await.expect("nothing follows it");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_edit_leaves_the_pipeline_running_and_a_new_leader_plans_it() {
    let mut world = World::start_steady(1).await;
    let _sidecar = Fake::start("a", world.endpoints());
    upgraded(&world).await;
    let folder = tempfile::tempdir().expect("a folder");
    let service = folder.path().join("service");
    let control = world.any().control().clone();
    let first = pipeline("p", "source: {name: in, in: {path: a}}");
    apply(&control, &first).await;
    let late = format!(
        "sources: [{{name: in, in: {{path: a}}}}, {{name: late, in: {{path: '{}'}}}}]",
        service.display()
    );
    let late = pipeline("p", &late);
    let reset = submit(&control, &late, Accept { state_loss: false, reset: true }).await;
    assert!(matches!(&reset, Err(Failure::Error(e)) if e.code() == "pipeline-waits"), "{reset:?}");
    apply(&control, &late).await;
    world.commits(&id("p")).await;
    let waits = summary(&control, "p").await;
    assert_eq!((waits.version, waits.waiting.expect("it waits").cause.as_str()), (1, Waiting::SERVICE));

    drop(control);
    world.close(1).await;
    std::fs::write(&service, "").expect("the service is up");
    world.open(1).await;
    world.state_when(&id("p"), "the edit", |state| state.version == 2 && state.phase == Phase::Running).await;
    let control = world.any().control();
    assert_eq!(summary(control, "p").await.waiting, None);

    apply(control, &late.replace("checkpoint:", "enabled: false, checkpoint:")).await;
    world.state_when(&id("p"), "a pause", |state| state.phase == Phase::Paused).await;
    apply(control, &late).await;
    world.commits(&id("p")).await;

    apply(control, &pipeline("off", "enabled: false, source: {in: {path: away}}")).await;
    let off = summary(control, "off").await;
    assert_eq!((off.version, off.phase), (0, Phase::Paused));
    control.delete(&id("off"), None, false).await.expect("deleted");
    assert_eq!(versions(control).await, [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_applies_use_the_newest_object_and_a_backup_restores_them() {
    let mut world = World::start_steady(1).await;
    upgraded(&world).await;
    let control = world.any().control().clone();
    let source = |path: &str| object("Source", "rows", &format!("in: {{path: {path}}}"));
    apply(&control, &source("old")).await;
    let texts = [pipeline("a", "source: rows"), source("new"), pipeline("b", "source: rows")];
    let all = futures::future::join_all(texts.iter().map(|text| apply(&control, text)));
    tokio::time::timeout(Duration::from_secs(120), all).await.expect("all end");
    for name in ["a", "b"] {
        let plan =
            serde_json::to_string(&control.plan_of(&id(name), None).await.expect("a plan")).expect("JSON");
        assert!(plan.contains(r#""path":"new""#), "{plan}");
    }
    apply(&control, &pipeline("waits", "source: absent")).await;
    let before = control.stored().await.expect("read").all.clone();
    let text = serde_json::to_string(&control.backup().await.expect("a backup")).expect("JSON");
    let damaged = Backup::parse(text.replace("path: old", "path: odd").as_bytes());
    assert_eq!(damaged.expect_err("the checksum covers objects").code(), "backup-damaged");

    drop(control);
    world.begin_anew().await;
    upgraded(&world).await;
    let control = world.any().control();
    for _ in 0..2 {
        let backup = Backup::parse(text.as_bytes()).expect("whole");
        let restored = control.restore(backup, &Choice::default(), false).await.expect("restored");
        assert_eq!(restored.pipelines, ["default/a", "default/b", "default/waits"]);
        assert_eq!(control.stored().await.expect("read").all, before);
    }
    assert_eq!(apply(control, &source("newer")).await.pipelines.len(), 2);
}
