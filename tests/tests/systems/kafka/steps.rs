//! Faults at each step of a commit and of an abort, an epoch in several transactions, a stale ledger, and older request versions.
//!
//! The broker is killed only between a decision and its markers, unless `SYSTEMS_STEPS=all` is set.

use std::cell::RefCell;

use conveyor_model::{Epoch, Result};
use conveyor_tests::servers::service::Service;
use serde_json::json;

use super::markers::{self, Faulty, hide, hide_partition_3};
use super::proxy::{ADD_PARTITIONS, Crash, END_TXN, INIT_PRODUCER_ID, Moment, PRODUCE, Step, WRITE_MARKERS};
use super::{NUMBERS, cases, copy, job, run_cases, runtime};
use crate::rig::assert_each_once;

type Servers = (markers::Servers, RefCell<Service>);

/// In their order. The records are a status, the rows, the ledger's record and the outcome.
const COMMIT: [Step; 9] = [
    (PRODUCE, 0),
    (ADD_PARTITIONS, 0),
    (PRODUCE, 1),
    (ADD_PARTITIONS, 1),
    (PRODUCE, 2),
    (END_TXN, 0),
    (WRITE_MARKERS, 0),
    (PRODUCE, 3),
    (INIT_PRODUCER_ID, 0),
];

/// Of a start that finds a ledger record without a marker, and aborts its transaction.
const ABORT: [Step; 6] =
    [(PRODUCE, 0), (END_TXN, 0), (WRITE_MARKERS, 0), (PRODUCE, 1), (INIT_PRODUCER_ID, 0), (PRODUCE, 2)];

/// Of a start that finds no such record, so that its new producer aborts the transaction.
const FENCE: [Step; 4] = [(INIT_PRODUCER_ID, 0), (WRITE_MARKERS, 0), (INIT_PRODUCER_ID, 1), (PRODUCE, 1)];

/// The steps that follow a crash of the committer at some point, if any.
const ALL: [(Option<Crash>, &[Step]); 3] =
    [(None, &COMMIT), (Some((&[END_TXN], 0)), &ABORT), (Some((&[ADD_PARTITIONS], 1)), &FENCE)];

pub(super) fn run(servers: &Servers) {
    run_cases(
        servers,
        cases![
            a_slow_epoch_continues_after_its_last_transaction,
            a_ledger_that_lacks_the_confirming_write_is_read_again,
            older_request_versions_are_enough,
            the_connection_is_cut_at_each_step,
            the_broker_is_killed_at_a_step,
        ],
    );
}

fn the_connection_is_cut_at_each_step(servers: &Servers) {
    interrupt_steps(servers, "cuts", false, |_, _| true);
}

fn the_broker_is_killed_at_a_step(servers: &Servers) {
    let all = std::env::var("SYSTEMS_STEPS").is_ok_and(|steps| steps == "all");
    interrupt_steps(servers, "kill", true, |steps, at| {
        all || (steps != FENCE && at == ((WRITE_MARKERS, 0), Moment::Before))
    });
}

/// Writes an epoch for each chosen step and moment.
fn interrupt_steps(
    servers: &Servers,
    topic: &str,
    kill: bool,
    chosen: impl Fn(&[Step], (Step, Moment)) -> bool,
) {
    let runtime = runtime();
    let mut sink = runtime.block_on(Faulty::new(&servers.0, topic, 60_000));
    for (crash, steps) in ALL {
        let moments = steps.iter().flat_map(|step| [(*step, Moment::Before), (*step, Moment::After)]);
        for at in moments.filter(|at| chosen(steps, *at)) {
            eprintln!("epoch {}: {at:?} after the crash {crash:?}", sink.epoch + 1);
            runtime.block_on(async {
                if let Some(crash) = crash {
                    assert!(sink.commit(&[], crash).await);
                    interrupt(servers, at, kill, sink.restart()).await;
                } else {
                    let mut committer = sink.next().await;
                    interrupt(servers, at, kill, committer.commit(Epoch(sink.epoch), sink.part(), false))
                        .await;
                }
            });
        }
        assert_each_once(servers.0.0.numbers(topic), sink.epoch * 100);
    }
}

/// Cuts the connection at a step of `work`, or kills and restarts the broker there. `work` must recover by itself.
async fn interrupt(
    ((_, proxy), broker): &Servers,
    at: (Step, Moment),
    kill: bool,
    work: impl Future<Output = Result<()>>,
) {
    *proxy.cut.lock().unwrap() = Some(at);
    let mut work = std::pin::pin!(work);
    // The coordinator sends markers in the background, but no commit or start ends before they are written.
    tokio::select! {
        ended = &mut work => panic!("{at:?} was not reached: {ended:?}"),
        () = proxy.reached.notified() => {}
    }
    if kill {
        broker.borrow_mut().kill().unwrap();
    }
    proxy.release();
    if kill {
        broker.borrow_mut().resume().unwrap();
    }
    work.await.unwrap();
}

fn a_slow_epoch_continues_after_its_last_transaction((servers @ (peer, proxy), _): &Servers) {
    runtime().block_on(async {
        let mut sink = Faulty::new(servers, "slow", 10_000).await;
        sink.parts = 3;
        // A claim writes five records, and a status precedes the rows. The pause is a quarter of the timeout.
        *proxy.throttle.lock().unwrap() = Some(((PRODUCE, 6), 2500));
        // The first part is committed with lost markers, which are repeated. The rest is written and not committed.
        assert!(sink.commit(&[hide_partition_3(), hide("slow-ledger")], (&[END_TXN], 2)).await);
        assert_each_once(peer.numbers("slow"), 100);
        assert_eq!(sink.sink.committer(1).await.ledger().await.unwrap(), None, "the epoch is not complete");
        sink.restart().await.unwrap();
        assert_each_once(peer.numbers("slow"), 300);
        let formats: Vec<_> =
            peer.rows("slow-ledger").iter().filter_map(|row| row["format"].as_u64()).collect();
        assert_eq!(formats, [1, 2, 2, 1], "a claim, the first part, the next claim, and the rest");
    });
}

fn a_ledger_that_lacks_the_confirming_write_is_read_again((servers @ (peer, proxy), _): &Servers) {
    runtime().block_on(async {
        let mut sink = Faulty::new(servers, "aged", 60_000).await;
        sink.next().await.commit(Epoch(1), sink.part(), false).await.unwrap();
        // Two responses make one read. A start reads the ledger twice before it decides what to write.
        *proxy.stale_offsets.lock().unwrap() = 6;
        sink.restart().await.unwrap();
        assert_eq!(std::mem::take(&mut *proxy.stale_offsets.lock().unwrap()), 0);
        assert_each_once(peer.numbers("aged"), 100);
    });
}

fn older_request_versions_are_enough(((peer, proxy), _): &Servers) {
    // Produce, Fetch, ListOffsets, Metadata, OffsetCommit, FindCoordinator, CreateTopics, InitProducerId and DescribeConfigs.
    let kinds = [0, 1, 2, 3, 8, 10, 19, 22, 32];
    for (topic, newest) in
        [("redpanda", [7, 11, 4, 7, 7, 3, 5, 3, 2]), ("oldest", [3, 4, 2, 4, 2, 1, 4, 1, 1])]
    {
        peer.create(topic, 2);
        peer.feed(topic, 0..10);
        *proxy.versions.lock().unwrap() = kinds.into_iter().zip(newest).collect();
        job(&copy(peer, "job", topic, ["", "", NUMBERS]));
        proxy.versions.lock().unwrap().clear();
        assert_each_once(peer.numbers(&format!("{topic}-out")), 10);
        assert_eq!(peer.call(json!(["group_offsets", "conveyor.default.test.in", topic])), 10);
    }
}
