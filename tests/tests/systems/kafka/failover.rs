//! Three brokers: replicas of the ledger, leaders that change, a stale broker and an unclean election.

use std::cell::RefCell;
use std::process::Command;

use conveyor_tests::failure::succeed;
use conveyor_tests::servers::brokers::Brokers;
use serde_json::json;

use super::kills::a_cluster_is_killed_while_leaders_change;
use super::{NUMBERS, Peer, SETTINGS, assert_says, cases, copy, job, rig, run_cases};
use crate::rig::{MANIFEST, Rig, assert_each_once};

pub(super) type Servers = (Peer, RefCell<Brokers>);

#[test]
fn three_brokers_fail_over() {
    let own = [
        "default.replication.factor=2",
        "leader.imbalance.check.interval.seconds=2",
        "broker.session.timeout.ms=6000",
    ];
    let brokers = Brokers::start(&[&SETTINGS[..], &own[..]].concat()).unwrap();
    let peer = Peer::new(&[1, 2, 0].map(|at| brokers.all[at].url()).join(","));
    run_cases(
        &(peer, RefCell::new(brokers)),
        cases![
            the_ledger_is_replicated_like_the_topic,
            a_cluster_is_killed_while_leaders_change,
            // Last, because they leave brokers dead and frozen.
            the_history_of_a_partition_is_checked,
            a_frozen_broker_does_not_hold_up_the_others,
        ],
    );
}

fn the_ledger_is_replicated_like_the_topic((peer, _): &Servers) {
    peer.create("safe", 1);
    peer.call(json!(["place", "safe-out", [1, 2, 3], {"min.insync.replicas": "2"}]));
    let spec = |ledger: &str| copy(peer, "job", "safe", ["", &format!("ledgerTopic: {ledger}"), NUMBERS]);
    let said = job(&spec("made")).ok(&["doctor", MANIFEST]).stdout;
    assert!(!said.contains("warning"), "{said}");
    assert_eq!(peer.call(json!(["replicas", "made"])), 3);
    assert_eq!(peer.call(json!(["setting", "made", "min.insync.replicas"])), "2");

    peer.call(json!(["place", "thin", [1], {"cleanup.policy": "compact"}]));
    assert_says(&rig(&spec("thin")).ok(&["doctor", MANIFEST]).stdout, "`thin` has 1 of the 3 replicas");
}

fn the_history_of_a_partition_is_checked((peer, brokers): &Servers) {
    let brokers = &mut *brokers.borrow_mut();
    peer.call(json!(["await_brokers", 3]));
    peer.call(json!(["place", "log", [3, 2], {"unclean.leader.election.enable": "true"}]));
    peer.call(json!(["place", "log-out", [1]]));
    peer.call(json!(["place", "log-ledger", [3, 1], {"cleanup.policy": "compact"}]));
    peer.call(json!(["place", "other", [2, 1]]));
    peer.call(json!(["place", "other-out", [1]]));
    peer.feed("other", 0..5);
    let (first, third) = (Peer::new(&brokers.all[0].url()), brokers.all[2].url());
    // The first address is that of the broker that goes stale.
    let spec = |source: &str| {
        copy(&first, "job", "log", [source, "ledgerTopic: log-ledger", NUMBERS])
            .replace("brokers: [", &format!("brokers: ['{third}', "))
    };
    peer.feed("log", 0..10);
    let copier = job(&spec("group: ''"));

    brokers.isolate(Some(3));
    first.call(json!(["await_leader", "log", 2]));
    first.feed("log", 10..20);
    for _ in 0..2 {
        let said = copier.ok(&["run", MANIFEST]).stderr;
        assert!(!said.contains("older copy"), "{said}");
        assert_each_once(first.numbers("log-out"), 20);
    }

    // The cluster still names the dead broker as the leader when this run starts.
    brokers.all[1].kill().unwrap();
    job(&(copy(&first, "job", "other", ["group: ''", "", NUMBERS]) + "delivery: at_least_once"));
    assert_each_once(first.numbers("other-out"), 5);

    // The only replica that is left has the first ten records.
    brokers.isolate(None);
    first.call(json!(["await_leader", "log", 3]));
    assert_truncation_is_noticed(&copier, &first);
    copier.manifest(&spec("group: '', onDataLoss: continue"));
    copier.ok(&["run", MANIFEST]);
    assert_each_once(first.numbers("log-out"), 35);
}

/// Both while the partition is shorter than the saved offset, and after it has grown beyond it.
fn assert_truncation_is_noticed(copier: &Rig, peer: &Peer) {
    let message = "was read up to offset 20, and has lost its records from offset 10 on";
    assert_says(&copier.refused(&["run", MANIFEST]), message);
    peer.feed("log", 20..35);
    assert_says(&copier.refused(&["run", MANIFEST]), message);
}

fn a_frozen_broker_does_not_hold_up_the_others((_, brokers): &Servers) {
    let [first, _, third] = &mut brokers.borrow_mut().all;
    let peer = Peer::new(&first.url());
    for topic in ["alone", "alone-out"] {
        peer.call(json!(["place", topic, [1]]));
    }
    peer.feed("alone", 0..5);
    // The frozen broker is asked first, and no request to it times out.
    let patient = "properties: {request.timeout.ms: 3600000, socket.connection.setup.timeout.ms: 3600000}";
    let spec = copy(&peer, "job", "alone", [&format!("group: '', {patient}"), "", NUMBERS]).replacen(
        "brokers: [",
        &format!("brokers: ['{}', ", third.url()),
        1,
    );
    succeed(Command::new("kill").args(["-STOP", &third.process().unwrap().to_string()])).unwrap();
    job(&(spec + "delivery: at_least_once"));
    // The peer may pick this broker too, and would wait for it.
    third.kill().unwrap();
    assert_each_once(peer.numbers("alone-out"), 5);
}
