//! Logs and sidecars of earlier releases with routers of this one.

use std::time::Duration;

use conveyor_model::Kind;
use conveyor_model::level::{NEWEST, PREVIOUS};
use conveyor_model::log::Command;
use conveyor_model::plan::{Mode, Plan};
use conveyor_proto::v1;

use super::world::{World, plan};
use crate::control::Accept;
use crate::testing::{Fake, until};

/// Applies a plan as the planner gives it, and returns the format in which it is stored.
async fn stored_format(world: &World, name: &str) -> u32 {
    let plan = Plan { format: NEWEST, ..plan(name, Mode::Streaming) };
    let control = world.any().control();
    control.put(plan.clone(), 0, Accept::default(), false).await.expect("applied");
    control.plan_of(&plan.pipeline, None).await.expect("stored").format
}

/// Puts a plan into the log of router 1 at any level, as a router of an earlier release does.
async fn put_as_earlier_release(world: &World, plan: &Plan) {
    let command = Command::PutPlan {
        pipeline: plan.pipeline.clone(),
        plan: world.store().put_plan(plan).await.expect("stored"),
        expect_version: 0,
        expect_epoch: None,
        reset: false,
        at_us: 0,
    };
    let batch = v1::CommandBatch { commands: vec![(&command).into()], level: 0 };
    let request = v1::RaftRequest {
        cluster: "test".into(),
        from: 1,
        from_disk: "disk-1".into(),
        to: 1,
        to_disk: "disk-1".into(),
        body: Some(v1::raft_request::Body::Propose(batch)),
    };
    world.any().log().serve(&conveyor_proto::encode(&request)).await;
    assert_eq!(world.state(&plan.pipeline).await.version, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_new_is_written_before_the_last_sidecar_can_read_it_and_then_older_ones_are_refused() {
    let mut world = World::start_told(PREVIOUS).await;
    let old = Fake::start_of(PREVIOUS, "old", world.endpoints());
    let plain = plan("plain", Mode::Streaming);
    world.put(&plain, 0).await;
    world.commits(&plain.pipeline).await;

    world.tell(NEWEST);
    world.close(1).await;
    world.open(1).await;
    assert_eq!(world.commits(&plain.pipeline).await.0.0, 1, "the old sidecar goes on");
    let new = Fake::start("new", world.endpoints());
    new.attached().await;
    assert_eq!(stored_format(&world, "during").await, PREVIOUS);
    assert_eq!(world.any().log().level(), PREVIOUS);

    old.go_away();
    until("the next version", || (world.any().log().level() == NEWEST).then_some(())).await;
    assert_eq!(stored_format(&world, "after").await, NEWEST);
    new.runs(&plan("after", Mode::Streaming).pipeline).await;
    old.state.lock().away = false;
    let why = until("a refusal", || old.state.lock().refusal.clone()).await;
    assert!(why.contains("earlier release"), "{why}");
    tokio::time::timeout(Duration::from_secs(20), world.commits(&plain.pipeline))
        .await
        .expect("it has moved");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_log_is_raised_before_anything_starts_or_changes() {
    let mut world = World::start_told(PREVIOUS - 1).await;
    let left = plan("left", Mode::Streaming);
    put_as_earlier_release(&world, &left).await;
    let outdated = Fake::start_of(PREVIOUS - 1, "outdated", world.endpoints());
    let why = until("a refusal", || outdated.state.lock().refusal.clone()).await;
    assert!(why.contains("earlier release"), "{why}");
    let sidecar = Fake::start("new", world.endpoints());
    sidecar.attached().await;

    let other = plan("other", Mode::Streaming);
    let refused = world.any().control().put(other, 0, Accept::default(), false).await.expect_err("too early");
    assert_eq!((refused.kind(), refused.code()), (Kind::Unavailable, "upgrade-under-way"));
    assert_eq!(world.state(&left.pipeline).await.incarnation.0, 0);
    let reason = world.any().control().get(&left.pipeline).await.expect("known").summary.reason;
    assert!(reason.as_ref().is_some_and(|reason| reason.contains("cluster status")), "{reason:?}");

    world.tell(NEWEST);
    world.close(1).await;
    world.open(1).await;
    world.commits(&left.pipeline).await;
    sidecar.runs(&left.pipeline).await;
}
