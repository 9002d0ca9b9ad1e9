//! Kafka to Kafka while the engine is killed and brokers restart.

use serde_json::json;

use super::failover::Servers;
use super::{NUMBERS, Peer, broker, copy};
use crate::rig::{Form, Rig, Sizes, Turn, assert_each_once};

fn start(form: Form, peer: &Peer, topic: &str, delivery: &str) -> Rig {
    peer.create(topic, 5);
    let spec = copy(
        peer,
        "streaming",
        topic,
        ["", "key: k, partitions: 3, properties: {batch.size: 2000}", NUMBERS],
    );
    let mut rig = Rig::new(form, &[]);
    rig.manifest(&format!("{spec}parallelism: 2\ndelivery: {delivery}"));
    rig.start();
    rig
}

fn await_committed(rig: &Rig, peer: &Peer, topic: &str, rows: u64) {
    rig.wait("the group's offsets", || {
        (peer.call(json!(["group_offsets", "conveyor.default.test.in", topic])) == rows).then_some(())
    });
}

fn assert_once_and_in_order(mut rig: Rig, peer: &Peer, rows: u64) {
    await_committed(&rig, peer, "once", rows);
    rig.drain();
    let sequence = peer.sequence("once-out");
    assert_each_once(sequence.iter().copied(), rows);
    let mut newest = [None; 97];
    for n in sequence {
        assert!(newest[n as usize % 97].replace(n) < Some(n), "row {n} comes behind a later one of its key");
    }
}

/// Kills the engine while the rows from `first` on are fed.
fn kill_engine(rig: &mut Rig, peer: &Peer, topic: &str, first: u64, sizes: Sizes) {
    rig.storm(Sizes { restarts: 0, ..sizes }, |turn| {
        if let Turn::Feed(rows) = turn {
            peer.feed(topic, first + rows.start..first + rows.end);
        }
    });
    await_committed(rig, peer, topic, first + sizes.rows);
}

#[test]
fn a_run_and_its_only_broker_are_killed() {
    let ((mut broker, peer), sizes) = (broker(), Sizes::from_env());
    let mut rig = start(Form::Run, &peer, "once", "exactly_once");
    // A starting run exits if a broker is down, so kill the broker between storms, while rows flow.
    let rounds = sizes.restarts.max(1);
    let share = sizes.rows / rounds;
    for round in 0..rounds {
        let (first, most) = (round * share, share - share / 5);
        let storm =
            Sizes { rows: most, kills: sizes.kills.div_ceil(rounds), seed: sizes.seed + round, ..sizes };
        kill_engine(&mut rig, &peer, "once", first, storm);
        peer.feed("once", first + most..first + share);
        broker.kill().unwrap();
        rig.wait("the reason", || rig.waits().filter(|why| why.contains("kafka-unreachable")));
        broker.resume().unwrap();
        peer.call(json!(["await_partitions", "once", 5]));
    }
    assert_once_and_in_order(rig, &peer, share * rounds);

    let mut rig = start(Form::Run, &peer, "often", "at_least_once");
    peer.feed("often", 0..100);
    await_committed(&rig, &peer, "often", 100);
    kill_engine(&mut rig, &peer, "often", 100, sizes);
    let mut numbers = peer.numbers("often-out");
    assert_eq!(numbers[100], 100, "rows that were committed before the first kill come once");
    numbers.dedup();
    assert_each_once(numbers, 100 + sizes.rows);
}

pub(super) fn a_cluster_is_killed_while_leaders_change((peer, brokers): &Servers) {
    let (sizes, second) = (Sizes::from_env(), &mut brokers.borrow_mut().all[1]);
    let mut rig = start(Form::Cluster, peer, "once", "exactly_once");
    rig.storm(sizes, |turn| match turn {
        Turn::Feed(rows) => peer.feed("once", rows),
        Turn::Restart => second.stop().and_then(|()| second.resume()).unwrap(),
    });
    assert_once_and_in_order(rig, peer, sizes.rows);
}
