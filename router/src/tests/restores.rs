//! Restores into a new cluster: large ones, ones that outlast the request, and ones whose router is lost.

use std::time::Duration;

use conveyor_model::PipelineId;
use conveyor_model::life::Holder;
use conveyor_model::log::{Command, Log as _, Outcome, PipelineState, RESTORED_AHEAD, What};
use conveyor_model::manifest::Manifests as _;
use conveyor_model::plan::{Mode, NodeOutput, Plan};
use futures::{StreamExt as _, stream};

use super::connectors::ASKED;
use super::world::{World, plan};
use crate::control::backup::Backup;
use crate::control::restore::Choice;
use crate::control::restore::under_way::{RestorePhase, RestoreStatus};
use crate::control::{Accept, Control};

/// More than could be asked one after the other in the time that a request has.
const MANY: usize = 700;

/// A pipeline whose target takes its time.
fn slow(name: &str) -> Plan {
    let mut plan = plan(name, Mode::Streaming);
    let NodeOutput::Sink(sink) = &mut plan.nodes[2].output else { panic!("the last node is the sink") };
    sink.config = serde_json::json!({ "path": "slow" });
    plan
}

/// A backup of this many pipelines, in a cluster that has lost them.
async fn lost(world: &mut World, count: usize) -> Backup {
    let control = world.any().control().clone();
    let put = |n: usize| {
        let control = control.clone();
        async move { control.put(slow(&format!("p{n}")), 0, Accept::default(), false).await }
    };
    let all: Vec<_> = stream::iter((0..count).map(put)).buffer_unordered(64).collect().await;
    for put in all {
        put.expect("it is applied");
    }
    let backup = control.backup().await.expect("a backup");
    drop(control);
    world.begin_anew().await;
    backup
}

async fn waited(control: &Control, within: Duration, backup: &Backup) -> RestoreStatus {
    let done = control.restore_within(within, backup.clone(), Choice::default(), false).await;
    done.expect("no other goes on")
}

#[tokio::test(flavor = "multi_thread")]
async fn hundreds_of_pipelines_with_slow_targets_are_restored_while_others_ask_how_far_it_is() {
    let mut world = World::start_steady(3).await;
    let backup = lost(&mut world, MANY).await;
    let [asked, other, _] = world.routers.values().collect::<Vec<_>>()[..] else { panic!("three routers") };
    assert!(other.control().restore_status().await.is_none());
    let first = waited(asked.control(), Duration::ZERO, &backup).await;
    assert_eq!((first.phase, first.restored), (RestorePhase::Checking, None));
    let seen = other.control().restore_status().await.expect("it goes on");
    assert_eq!(seen.backup, first.backup);
    let busy = asked.control().restore_within(Duration::ZERO, backup.clone(), Choice::default(), true).await;
    assert_eq!(busy.expect_err("another one goes on").code(), "restore-busy");

    // Asked again, it is the same restore.
    let last = waited(asked.control(), crate::testing::PATIENCE, &backup).await;
    assert_eq!((last.phase, last.problem), (RestorePhase::Done, None));
    assert_eq!(last.began_at_us, first.began_at_us);
    let all = MANY as u64;
    assert_eq!((last.pipelines, last.checked, last.entered), (all, all, all));
    assert_eq!(last.restored.expect("done").pipelines.len(), MANY);
    let known = world.any().log().list().await.expect("listed");
    assert_eq!(known.iter().filter(|(_, state)| state.plan.is_some()).count(), MANY);
    let most = ASKED.lock().1;
    assert!((24..=64).contains(&most), "{most} targets were asked at the same time");
    assert!(world.store().open_restores().await.expect("listed").is_empty(), "nothing is left to do");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_whose_router_is_lost_halfway_is_ended_by_the_leader() {
    let world = World::start(1).await;
    let mut entries = Vec::new();
    for name in ["one", "two"] {
        let plan = Some(world.store().put_plan(&plan(name, Mode::Streaming)).await.expect("stored"));
        let state = PipelineState { version: 1, next_epoch: 1, plan, ..PipelineState::default() };
        entries.push(
            serde_json::json!({ "namespace": "default", "name": name, "state": state, "overDeleted": null }),
        );
    }
    let state: PipelineState = serde_json::from_value(entries[0]["state"].clone()).expect("a state");
    let order = serde_json::json!({ "format": 1, "backup": "backup b", "atUs": 7, "pipelines": entries });
    world.store().begin_restore(order.to_string().into()).await.expect("noted");
    // It has come as far as the first one.
    let first = Command::RestorePipeline {
        pipeline: PipelineId::new("default", "one"),
        state: Box::new(state),
        backup: "backup b".into(),
        over_deleted: None,
        at_us: 7,
    };
    assert_eq!(world.propose(first).await, Outcome::Done);
    let second = PipelineId::new("default", "two");
    let state = world.state_when(&second, "the other one", |s| s.plan.is_some()).await;
    assert!(state.history.iter().any(|c| c.what == What::Restore && c.reason == "backup b"));
    let ended = async {
        while !world.store().open_restores().await.expect("listed").is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(crate::testing::PATIENCE, ended).await.expect("the note is gone");
}

/// Starts a pipeline, as a cluster does that is lost before it commits.
async fn start(world: &World, id: &PipelineId) -> PipelineState {
    let pipeline = id.clone();
    let expect = world.state(id).await.incarnation;
    let (assignment, reason, life) = (String::new(), String::new(), format!("start-after-{expect}"));
    let start = Command::NewIncarnation { pipeline, expect, assignment, reason, life, at_us: 0 };
    assert!(matches!(world.propose(start).await, Outcome::Incarnation(_)));
    let state = world.state(id).await;
    let ours =
        Holder { life: state.life.clone(), incarnation: state.incarnation, start: state.start.clone() };
    assert_eq!(world.store().hold(id, &ours).await.expect("claimed"), ours);
    state
}

#[tokio::test(flavor = "multi_thread")]
async fn each_restore_of_one_backup_fences_the_clusters_before_it() {
    let mut world = World::start(1).await;
    let plan = plan("again", Mode::Streaming);
    let id = plan.pipeline.clone();
    world.put(&plan, 0).await;
    let mut before = start(&world, &id).await;
    let backup = world.any().control().backup().await.expect("a backup");
    for _ in 0..3 {
        world.begin_anew().await;
        world.any().control().restore(backup.clone(), &Choice::default(), false).await.expect("restored");
        let now = start(&world, &id).await;
        assert!(now.incarnation.0 > before.incarnation.0 + RESTORED_AHEAD, "{now:?} after {before:?}");
        assert!(now.next_epoch >= before.next_epoch + RESTORED_AHEAD, "{now:?} after {before:?}");
        let old = conveyor_epoch::check_holder(&world.store(), &id, &before).await;
        assert_eq!(old.expect_err("it is fenced").code(), "store-taken");
        before = now;
    }
    // A pipeline that is left out can be applied again.
    world.begin_anew().await;
    let without = Choice { except: [id.clone()].into(), ..Choice::default() };
    world.any().control().restore(backup, &without, false).await.expect("restored");
    world.any().control().put(plan, 0, Accept::default(), false).await.expect("the store is its own");
    assert!(world.state(&id).await.next_epoch >= before.next_epoch + RESTORED_AHEAD);
}
