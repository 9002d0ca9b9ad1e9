//! Pipelines keep running when the leader changes.

use conveyor_model::log::Phase;
use conveyor_model::plan::Mode;
use conveyor_model::{Incarnation, PipelineId};

use super::world::{World, plan};
use crate::testing::{Fake, PATIENCE, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_takes_over_what_runs() {
    let mut world = World::start(3).await;
    let a = Fake::start("a", world.endpoints());
    let b = Fake::start("b", world.endpoints());
    let plan = plan("p", Mode::Streaming);
    world.put(&plan, 0).await;
    let (incarnation, before) = world.commits(&plan.pipeline).await;
    let old = world.leader().await;
    world.close(old).await;
    let new = world.leader().await;
    assert_ne!(new, old);
    let (after, epoch) = world.commits(&plan.pipeline).await;
    assert_eq!(after, incarnation, "nothing was started again");
    assert!(epoch > before);
    let deployed = a.state.lock().deployed.len() + b.state.lock().deployed.len();
    assert_eq!(deployed, 1);
    // The router comes back as a follower, and sidecars that come to it find the leader.
    world.open(old).await;
    let c = Fake::start("c", world.endpoints());
    c.attached().await;
    world.commits(&plan.pipeline).await;
}

/// Waits until the leader says that a pipeline waits for sidecars.
async fn waits(world: &World, id: &PipelineId) {
    let told = async {
        loop {
            let known = world.any().control().get(id).await;
            if known.is_ok_and(|p| p.summary.phase == Phase::Pending && p.summary.reason.is_some()) {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, told).await.expect("it is told that nobody runs it");
}

/// Four pipelines that have committed on two sidecars.
async fn four(world: &World) -> Vec<PipelineId> {
    let mut all = Vec::new();
    for name in ["p1", "p2", "p3", "p4"] {
        let plan = plan(name, Mode::Streaming);
        world.put(&plan, 0).await;
        world.commits(&plan.pipeline).await;
        all.push(plan.pipeline);
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn sidecars_that_come_late_to_a_new_leader_and_one_after_the_other_go_on() {
    let mut world = World::start(3).await;
    let (a, b) = (Fake::start("a", world.endpoints()), Fake::start("b", world.endpoints()));
    a.attached().await;
    b.attached().await;
    let all = four(&world).await;
    let placed = |fake: &Fake| fake.state.lock().deployed.len();
    assert_eq!((placed(&a), placed(&b)), (2, 2));
    // They reach no router for longer than the new leader waits for any.
    a.go_away();
    b.go_away();
    let old = world.leader().await;
    world.close(old).await;
    for id in &all {
        waits(&world, id).await;
        assert_eq!(world.state(id).await.phase, Phase::Running, "what waits is what it was");
    }
    a.come_back().await;
    until("some time alone", || (a.state.lock().beats > 4).then_some(())).await;
    b.come_back().await;
    for id in &all {
        assert_eq!(world.commits(id).await.0, Incarnation(1), "{id} was not started again");
        assert_eq!(world.any().control().get(id).await.expect("known").summary.phase, Phase::Running);
    }
    assert_eq!((placed(&a), placed(&b)), (2, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_to_begin_anew_is_spread_over_all_sidecars_that_come() {
    let world = World::start(1).await;
    let (a, b) = (Fake::start("a", world.endpoints()), Fake::start("b", world.endpoints()));
    a.attached().await;
    b.attached().await;
    let all = four(&world).await;
    drop((a, b));
    for id in &all {
        waits(&world, id).await;
    }
    let a = Fake::start_as("a", "2", world.endpoints());
    a.attached().await;
    until("some time alone", || (a.state.lock().beats > 4).then_some(())).await;
    let b = Fake::start_as("b", "2", world.endpoints());
    for id in &all {
        world.state_when(id, "another start", |s| s.incarnation > Incarnation(1)).await;
        world.commits(id).await;
    }
    assert_eq!((a.state.lock().members.len(), b.state.lock().members.len()), (2, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_lost_together_with_the_leader_begins_anew() {
    let mut world = World::start(3).await;
    let a = Fake::start("a", world.endpoints());
    a.attached().await;
    let plan = plan("p", Mode::Streaming);
    world.put(&plan, 0).await;
    a.runs(&plan.pipeline).await;
    world.commits(&plan.pipeline).await;
    let b = Fake::start("b", world.endpoints());
    b.attached().await;
    let old = world.leader().await;
    drop(a);
    world.close(old).await;
    assert!(b.runs(&plan.pipeline).await.incarnation > Incarnation(1));
    world.commits(&plan.pipeline).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sidecar_that_has_heard_a_higher_term_does_not_attach_to_a_lower_one() {
    let world = World::start(1).await;
    let a = Fake::start("a", world.endpoints());
    a.attached().await;
    until("a word of the leader", || (!a.state.lock().terms.is_empty()).then_some(())).await;
    a.state.lock().terms.clear();
    let before = a.state.lock().attached;
    a.lift_term(1_000_000);
    a.cut();
    // It keeps knocking, and is refused; another one is served meanwhile.
    let b = Fake::start("b", world.endpoints());
    b.attached().await;
    assert_eq!(a.state.lock().attached, before);
    assert!(a.state.lock().terms.is_empty(), "nobody of a lower term was listened to");
}
