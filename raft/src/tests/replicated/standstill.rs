//! A leader either commits or is replaced.

use std::time::Duration;

use conveyor_model::log::{Log, Outcome};

use super::*;

/// Proposes at a node that cannot reach the others, until its log has the entry.
async fn leave_waiting(cluster: &Cluster, node: u64, command: Command) {
    let log = cluster.nodes[&node].clone();
    let before = log.status().last;
    tokio::spawn(async move { log.propose(command).await });
    let wait = cluster.node(node).raft().wait(Some(PATIENCE));
    wait.metrics(|m| m.last_log_index > before, "has the entry").await.expect("in time");
}

/// Lets a node stand for election until it leads.
async fn until_leads(cluster: &Cluster, wanted: u64) {
    let all: Vec<u64> = cluster.nodes.keys().copied().collect();
    loop {
        let leader = cluster.leader_among(&all).await;
        if leader == wanted {
            return;
        }
        let rest: Vec<u64> = all.iter().copied().filter(|id| *id != leader).collect();
        cluster.network.partition(&[leader], &rest);
        cluster.leader_among(&rest).await;
        cluster.network.heal();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_was_caught_up_by_a_snapshot_can_lead_again() {
    let cluster = Cluster::start(3, 21, settings()).await;
    let old = cluster.leader_among(&[1, 2, 3]).await;
    let rest: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != old).collect();
    // Its followers do not hear of these two entries, and it never hears what became of them.
    cluster.network.partition(&[old], &rest);
    for n in 100..102 {
        leave_waiting(&cluster, old, put(n, 0, 1)).await;
    }
    let next = cluster.leader_among(&rest).await;
    for n in 0..60 {
        assert_eq!(done(cluster.node(next), put(n, 0, 1)).await, Outcome::PlanVersion(1));
    }
    let covered = cluster.node(old).status().last.expect("a log") + 1;
    let wait = cluster.node(next).raft().wait(Some(PATIENCE));
    wait.metrics(|m| m.purged.is_some_and(|p| p.index > covered), "purged").await.expect("in time");
    cluster.network.heal();
    cluster.converge().await;
    until_leads(&cluster, old).await;
    for n in 60..70 {
        assert_eq!(done(cluster.node(old), put(n, 0, 1)).await, Outcome::PlanVersion(1));
    }
    cluster.converge().await;
    let all = cluster.node(old).list().await.expect("listed");
    assert_eq!(all.len(), 70, "what was never agreed is not there");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_gets_nothing_agreed_makes_room_for_another() {
    let quick = Settings { answer_within: Duration::from_secs(4), ..settings() };
    let cluster = Cluster::start(3, 22, quick).await;
    let old = cluster.leader_among(&[1, 2, 3]).await;
    assert_eq!(done(cluster.node(old), put(0, 0, 1)).await, Outcome::PlanVersion(1));
    // Whatever blocks its queue, heartbeats continue, so no other node would start an election.
    let held = cluster.node(old).hold_queue().await;
    let stuck = cluster.nodes[&old].clone();
    let stuck = tokio::spawn(async move { stuck.propose(put(1, 0, 1)).await });
    let rest: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != old).collect();
    let next = cluster.leader_among(&rest).await;
    assert!(!cluster.node(old).leadership().leads);
    assert_eq!(done(cluster.node(next), put(2, 0, 1)).await, Outcome::PlanVersion(1));
    drop(held);
    // It may still reach the new leader, and must not do so while states are compared.
    drop(stuck.await.expect("no panic"));
    cluster.converge().await;
    assert_eq!(cluster.node(old).status().standstill, None);
}
