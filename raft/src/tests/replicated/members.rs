//! Membership: learners, voters, removal, lost disks and nodes of other clusters.

use conveyor_model::Kind;
use conveyor_model::log::{Log, Outcome};

use super::*;
use crate::{Reach, Role};

async fn fourth(seed: u64) -> (Cluster, u64) {
    let mut cluster = Cluster::start(3, seed, settings()).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    for n in 0..40u8 {
        done(cluster.node(leader), put(n, 0, 1)).await;
    }
    cluster.create(4, "disk-4").await;
    (cluster, leader)
}

fn role(cluster: &Cluster, of: u64, asked: u64) -> Option<Role> {
    let members = cluster.node(asked).status().members;
    members.into_iter().find(|m| m.member.id == of).map(|m| m.role)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_learns_then_votes_then_leaves() {
    let (mut cluster, leader) = fourth(11).await;
    let node = cluster.node(leader);
    node.add_learner(&member(4)).await.expect("added");
    node.add_learner(&member(4)).await.expect("again is the same");
    let moved = NodeAddress { address: "node-4-moved".into(), ..member(4) };
    node.add_learner(&moved).await.expect("it has moved");
    assert!(node.status().members.iter().any(|m| m.member == moved));
    assert_eq!(role(&cluster, 4, leader), Some(Role::Learner));
    assert_eq!(cluster.node(4).list().await.expect("a learner reads too").len(), 40);
    node.promote(4).await.expect("promoted");
    assert_eq!(role(&cluster, 4, leader), Some(Role::Voter));
    cluster.converge().await;
    let others: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
    cluster.kill(others[0]).await;
    assert_eq!(done(cluster.node(leader), put(0, 1, 2)).await, Outcome::PlanVersion(2));
    cluster.node(leader).remove(others[0]).await.expect("removed");
    assert_eq!(role(&cluster, others[0], leader), None);
    cluster.converge().await;
    cluster.node(leader).remove(leader).await.expect("a leader may remove itself");
    let rest = [others[1], 4];
    cluster.kill(leader).await;
    let next = cluster.leader_among(&rest).await;
    assert_eq!(done(cluster.node(next), put(0, 2, 3)).await, Outcome::PlanVersion(3));
    cluster.converge().await;
}

/// Waits until a node finds that another one answers, or that it does not.
async fn until_found(node: &ReplicatedLog, of: u64, what: impl Fn(Reach) -> bool) {
    let found = async {
        while !node.status().members.iter().any(|m| m.member.id == of && what(m.reach)) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(PATIENCE, found).await.expect("in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_knows_who_answers_and_how_long_the_others_have_not() {
    let mut cluster = Cluster::start(3, 15, settings()).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    let others: Vec<u64> = [1, 2, 3].into_iter().filter(|id| *id != leader).collect();
    for id in &others {
        until_found(cluster.node(leader), *id, |r| r == Reach::Answers).await;
    }
    cluster.kill(others[0]).await;
    let silent = |r| matches!(r, Reach::Silent(since) if since >= 2 * settings().election.1);
    until_found(cluster.node(leader), others[0], silent).await;
    until_found(cluster.node(leader), others[1], |r| r == Reach::Answers).await;
    until_found(cluster.node(others[1]), others[0], |r| r == Reach::Unknown).await;
    cluster.open(others[0]).await.expect("opens");
    until_found(cluster.node(leader), others[0], |r| r == Reach::Answers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_on_an_older_copy_of_its_disk_is_left_alone_and_stops_nobody() {
    let mut cluster = Cluster::start(3, 19, settings()).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    let [old, other] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        panic!("three nodes");
    };
    cluster.kill(old).await;
    let copy = cluster.disks[&old].copy();
    cluster.open(old).await.expect("opens");
    for n in 0..10u8 {
        done(cluster.node(leader), put(n, 0, 1)).await;
    }
    cluster.converge().await;
    cluster.kill(old).await;
    cluster.disks.insert(old, copy);
    cluster.open(old).await.expect("it cannot know");
    let ignored = |r| matches!(r, Reach::Silent(since) if since >= 2 * settings().election.1);
    until_found(cluster.node(leader), old, ignored).await;
    until_found(cluster.node(leader), other, |r| r == Reach::Answers).await;
    assert_eq!(done(cluster.node(leader), put(0, 1, 2)).await, Outcome::PlanVersion(2));
    assert_eq!(cluster.leader_among(&[leader, other]).await, leader);
    cluster.node(leader).remove(old).await.expect("removed");
    cluster.kill(old).await;
    cluster.converge().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_lost_its_disk_is_refused_under_its_old_id_and_joins_under_a_new_one() {
    let (mut cluster, leader) = fourth(12).await;
    let lost = [1, 2, 3].into_iter().find(|id| *id != leader).expect("three nodes");
    cluster.kill(lost).await;
    // The same id on an empty disk: it must never vote.
    cluster.create(lost, "another-disk").await;
    let wait = cluster.node(lost).raft().wait(Some(PATIENCE));
    wait.metrics(|m| m.running_state.is_err(), "halted").await.expect("halts when a member speaks to it");
    let error = cluster.node(lost).list().await.expect_err("halted");
    assert_eq!((error.kind(), error.code()), (Kind::Fenced, "node-disk-lost"), "{error}");
    let status = cluster.node(lost).status();
    assert_eq!((status.term, status.last), (0, None), "it has taken no part");
    let known = cluster.node(leader).add_learner(&member(lost)).await.expect_err("refused");
    assert_eq!(known.code(), "node-id-known", "{known}");
    cluster.kill(lost).await;
    // As it should be done: out with the old id, in with a new one.
    let node = cluster.node(leader);
    node.add_learner(&member(4)).await.expect("added");
    node.promote(4).await.expect("promoted");
    node.remove(lost).await.expect("removed");
    assert_eq!(done(node, put(0, 1, 2)).await, Outcome::PlanVersion(2));
    cluster.converge().await;
    assert_eq!(cluster.node(4).list().await.expect("listed").len(), 40);
    // Also after it was removed, so long ago that only snapshots record it.
    for n in 1..40u8 {
        done(cluster.node(leader), put(n, 1, 2)).await;
    }
    cluster.converge().await;
    let rest: Vec<u64> = [1, 2, 3, 4].into_iter().filter(|id| *id != lost).collect();
    for id in &rest {
        cluster.kill(*id).await;
        cluster.open(*id).await.expect("opens");
    }
    cluster.create(lost, "yet-another-disk").await;
    let leader = cluster.leader_among(&rest).await;
    let known = cluster.node(leader).add_learner(&member(lost)).await.expect_err("refused");
    assert_eq!(known.code(), "node-id-known", "{known}");
}

#[tokio::test(flavor = "multi_thread")]
async fn strangers_are_refused() {
    let (cluster, leader) = fourth(13).await;
    let stranger = Identity { cluster: "another".into(), ..identity(9, "disk-9") };
    let disk = SimDisk::default();
    create_on(Arc::new(disk.clone()), Path::new(DIR), &stranger).expect("created");
    let transport = cluster.network.transport(9);
    let node = ReplicatedLog::open_on(
        Arc::new(disk),
        Path::new(DIR),
        settings(),
        transport,
        conveyor_model::level::NEWEST,
        None,
    );
    let node = Arc::new(node.await.expect("opens"));
    cluster.network.attach(&node);
    let error = cluster.node(leader).add_learner(&member(9)).await.expect_err("another cluster");
    assert_eq!((error.kind(), error.code()), (Kind::Fenced, "node-refused"), "{error}");
    let error = node.bootstrap(&[member(9), member(4)]).await.expect_err("another cluster");
    assert_eq!(error.code(), "node-refused", "{error}");
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_refused_with_the_reason() {
    let (cluster, leader) = fourth(14).await;
    let error = cluster.node(leader).promote(4).await.expect_err("no learner yet");
    assert_eq!((error.kind(), error.code()), (Kind::BadInput, "membership-refused"), "{error}");
    let follower = [1, 2, 3].into_iter().find(|id| *id != leader).expect("three nodes");
    let error = cluster.node(follower).add_learner(&member(4)).await.expect_err("does not lead");
    assert_eq!(error.code(), "not-leader");
    assert!(error.help_text().is_some_and(|help| help.contains(&format!("node {leader} at"))), "{error}");
    let error = cluster.node(leader).bootstrap(&[member(1), member(2)]).await.expect_err("made already");
    assert_eq!(error.code(), "cluster-exists", "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_router_is_not_removed_while_another_one_is_away() {
    let mut cluster = Cluster::start(3, 16, settings()).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    let [away, healthy] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else {
        panic!("three nodes");
    };
    cluster.kill(away).await;
    let silent = |r| matches!(r, Reach::Silent(_));
    until_found(cluster.node(leader), away, silent).await;
    let node = cluster.node(leader);
    let error = node.remove(healthy).await.expect_err("nobody could agree any more");
    assert_eq!((error.kind(), error.code()), (Kind::Fenced, "majority-would-be-lost"), "{error}");
    assert_eq!(done(node, put(0, 0, 1)).await, Outcome::PlanVersion(1), "nothing was changed");
    node.remove(away).await.expect("the one that is away may go");
    assert_eq!(done(node, put(0, 1, 2)).await, Outcome::PlanVersion(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_members_that_was_left_halfway_is_ended_by_the_leader() {
    let cluster = Cluster::start(3, 17, settings()).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    let goes = [1, 2, 3].into_iter().find(|id| *id != leader).expect("three nodes");
    let raft = cluster.node(leader).raft();
    let change = openraft::ChangeMembers::RemoveVoters([goes].into());
    let wait = raft.wait(Some(PATIENCE));
    let both =
        |m: &openraft::RaftMetrics<_, _>| m.membership_config.membership().get_joint_config().len() == 2;
    // The initiator of the change disappears after its first entry.
    tokio::select! {
        biased;
        seen = wait.metrics(both, "both sets vote") => drop(seen.expect("in time")),
        done = raft.change_membership(change, false) => panic!("too fast for this test: {done:?}"),
    }
    assert!(cluster.node(leader).status().next_voters.is_some());
    let one =
        |m: &openraft::RaftMetrics<_, _>| m.membership_config.membership().get_joint_config().len() == 1;
    raft.wait(Some(PATIENCE)).metrics(one, "one set votes").await.expect("in time");
    assert_eq!(role(&cluster, goes, leader), None);
    assert_eq!(cluster.node(leader).status().next_voters, None);
}
