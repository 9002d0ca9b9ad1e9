//! Edits of running, stopped and paused pipelines: required confirmations, kept state and resumption.

use conveyor_model::log::{Command, Expected, Outcome, Phase, PipelineState};
use conveyor_model::plan::Mode;
use conveyor_model::{Error, Incarnation, PipelineId};
use conveyor_planner::Document;

use super::world::{World, plan};
use crate::control::{Accept, Apply, ApplyResult, Control};
use crate::manifests::Selection;
use crate::testing::Fake;

/// A pipeline with these sources, one after the other.
fn apply(sources: &[&str]) -> Apply {
    let sources: String =
        sources.iter().map(|s| format!("    - {{name: {s}, in: {{path: {s}}}}}\n")).collect();
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  checkpoint: {{interval: 20ms}}\n  \
         sources:\n{sources}  sink: {{out: {{path: b}}}}\n"
    );
    Apply {
        documents: vec![Document { name: "p.yaml".into(), text }],
        selection: Selection { look_outside: true, ..Selection::default() },
        ..Apply::default()
    }
}

async fn done(control: &Control, apply: Apply) -> ApplyResult {
    control.apply(apply).await.expect("compiled").pop().expect("one pipeline")
}

async fn version(control: &Control, apply: Apply) -> u64 {
    done(control, apply).await.outcome.expect("applied")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_comes_back_is_agreed_to_and_an_unchanged_manifest_is_no_new_version() {
    let world = World::start(1).await;
    let _sidecar = Fake::start("a", world.endpoints());
    let control = world.any().control();
    let id = PipelineId::new("default", "p");
    assert_eq!(version(control, apply(&["one", "two"])).await, 1);
    world.commits(&id).await;
    let mut without = apply(&["one"]);
    without.accept.state_loss = true;
    assert_eq!(version(control, without).await, 2);
    assert!(!control.plan_of(&id, None).await.expect("kept").forget.is_empty());
    assert_eq!(version(control, apply(&["one"])).await, 2, "what was given up is not part of the manifest");

    let refused =
        control.rollback(&id, 1, None, Accept::default(), false).await.expect_err("rows come twice");
    assert_eq!(refused.code(), "state-would-be-lost");
    assert!(refused.to_string().contains("positions of the source two"), "{refused}");
    let refused = done(control, apply(&["one", "two"])).await;
    assert_eq!(refused.planned.diff.loses_state().len(), 1, "`plan` says so, too");
    assert_eq!(refused.outcome.expect_err("rows come twice").code(), "state-would-be-lost");
    let agreed = Accept { state_loss: true, reset: false };
    assert_eq!(control.rollback(&id, 1, None, agreed, false).await.expect("agreed"), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_stopped_by_itself_is_tried_again_and_what_is_paused_stays_so() {
    let world = World::start(1).await;
    let _sidecar = Fake::start("a", world.endpoints());
    let control = world.any().control();
    let id = PipelineId::new("default", "p");
    assert_eq!(version(control, apply(&["one"])).await, 1);
    world.commits(&id).await;
    for (phase, by_engine) in [(Phase::Failed, false), (Phase::Paused, true)] {
        let set = Command::SetPhase {
            pipeline: id.clone(),
            incarnation: world.state(&id).await.incarnation,
            phase,
            reason: "3 of 4 rows failed".into(),
            published: false,
            by_engine,
            expect: Expected::default(),
            at_us: 0,
        };
        assert_eq!(world.propose(set).await, Outcome::Done);
        assert_eq!(version(control, apply(&["one"])).await, 1);
        world.state_when(&id, "a new start", |s| s.phase == Phase::Running).await;
    }

    control.pause(&id, "alice", None).await.expect("taken");
    world.state_when(&id, "a pause", |s| s.phase == Phase::Paused).await;
    let mut anew = apply(&["one"]);
    anew.accept.reset = true;
    let mut other = apply(&["two"]);
    other.accept.reset = true;
    for apply in [apply(&["one"]), anew, other] {
        let done = done(control, apply).await;
        assert_eq!((done.outcome.is_ok(), done.planned.phase), (true, Some(Phase::Paused)));
        assert_eq!(world.state(&id).await.reason, "paused by alice");
    }
    assert_eq!(world.state(&id).await.committed, None, "it begins again once it is resumed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_that_comes_out_otherwise_than_it_was_seen_is_refused() {
    let world = World::start(1).await;
    let control = world.any().control();
    let id = PipelineId::new("default", "p");
    let seen = |documents: &Apply| {
        let (documents, selection) = (documents.documents.clone(), documents.selection.clone());
        async move { control.plan(&documents, &selection).await.expect("planned").remove(0).sha256 }
    };
    let (one, two) = (seen(&apply(&["one"])).await, seen(&apply(&["two"])).await);
    let with = |sha256: &str| Apply { seen: [(id.clone(), sha256.to_owned())].into(), ..apply(&["one"]) };
    let refused = done(control, with(&two)).await.outcome.expect_err("another plan");
    assert_eq!(refused.code(), "plan-differs");
    assert!(control.list().await.expect("listed").is_empty(), "nothing was applied");
    assert_eq!(version(control, with(&one)).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_runs_however_the_one_before_it_ended_meanwhile() {
    let world = World::start(1).await;
    let sidecar = Fake::start("a", world.endpoints());
    let mut job = plan("p", Mode::Job);
    let id = job.pipeline.clone();
    sidecar.state.lock().finish.insert(id.clone());
    world.put(&job, 0).await;
    world.state_when(&id, "the end", |s| s.is_settled()).await;
    // The client applying this saw the job running, and disconnects before the response.
    job.checkpoint_interval_ms += 1;
    assert_eq!(world.put(&job, 1).await, Outcome::PlanVersion(2));
    let ended = |s: &PipelineState| s.phase == Phase::Finished && s.is_settled();
    world.state_when(&id, "the end of the second", |s| ended(s) && s.incarnation == Incarnation(2)).await;

    sidecar.state.lock().fail.insert(id.clone(), || Error::bad_input("no-good", "the plan is no good"));
    job.checkpoint_interval_ms += 1;
    assert_eq!(world.put(&job, 2).await, Outcome::PlanVersion(3));
    world.state_when(&id, "the failure", |s| s.phase == Phase::Failed).await;
    sidecar.state.lock().fail.clear();
    job.checkpoint_interval_ms += 1;
    assert_eq!(world.put(&job, 3).await, Outcome::PlanVersion(4));
    world.state_when(&id, "the end of the fixed one", ended).await;
}
