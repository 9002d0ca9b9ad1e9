//! Transactions whose markers never reach some partitions, as after a broker is killed during a commit or an abort.
//!
//! A proxy hides partitions from the coordinator, which therefore writes no markers to them, and crashes the committer at each request in turn.

use std::cell::RefCell;
use std::net::TcpListener;
use std::sync::Arc;

use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::Committer;
use conveyor_model::{Epoch, Result};
use conveyor_tests::servers::service::{Kind, Service};
use serde_json::json;

use super::proxy::{ADD_PARTITIONS, Crash, END_TXN, INIT_PRODUCER_ID, PRODUCE, Proxy, Swap};
use super::sink::Driven;
use super::{Peer, SETTINGS, cases, run_cases, runtime, steps};
use crate::rig::assert_each_once;

#[test]
fn lost_markers_neither_duplicate_nor_lose_rows() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let proxy = Arc::new(Proxy::default());
    let broker = Service::with(Kind::Kafka, |broker, _| {
        let proxy = proxy.clone();
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|client| proxy.serve(client, broker))
        });
        let own = [
            &format!("advertised.listeners=PLAINTEXT://{address}"),
            "transaction.partition.verification.enable=false",
            "transaction.abort.timed.out.transaction.cleanup.interval.ms=200",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "allow.everyone.if.no.acl.found=true",
        ];
        SETTINGS.into_iter().chain(own).map(String::from).collect()
    })
    .unwrap();
    let servers = (Peer::new(&address.to_string()), proxy);
    run_cases(
        &servers,
        cases![
            a_crash_at_any_request_is_recovered,
            a_user_that_cannot_describe_producers_shares_a_topic,
            a_transaction_that_timed_out_is_written_again,
            an_unknown_outcome_is_refused_until_an_operator_decides,
        ],
    );
    steps::run(&(servers, RefCell::new(broker)));
}

pub(super) type Servers = (Peer, Arc<Proxy>);

/// A sink with four partitions, which writes one part of a hundred rows in each epoch.
pub(super) struct Faulty<'a> {
    proxy: &'a Proxy,
    pub(super) sink: Arc<Driven>,
    staged: Vec<StagedRef>,
    pub(super) epoch: u64,
    /// How many parts an epoch has instead.
    pub(super) parts: usize,
    incarnation: u64,
}

impl<'a> Faulty<'a> {
    /// The topic's name has four letters, like that of the decoy.
    pub(super) async fn new((peer, proxy): &'a Servers, topic: &str, transaction_ms: u64) -> Self {
        for name in [topic, "void"] {
            if peer.call(json!(["partitions", name])) == json!({}) {
                peer.create(name, 4);
                peer.call(json!(["create", format!("{name}-ledger"), 1, {"cleanup.policy": "compact"}]));
            }
        }
        let sink = Driven::with(peer, topic, json!({"transaction.timeout.ms": transaction_ms}));
        Self { proxy, staged: sink.stage(80).await, sink, epoch: 0, parts: 1, incarnation: 0 }
    }

    /// Begins the next epoch with a new committer.
    pub(super) async fn next(&mut self) -> Box<dyn Committer> {
        (self.epoch, self.incarnation) = (self.epoch + 1, self.incarnation + 1);
        self.sink.committer(self.incarnation).await
    }

    /// Commits the next epoch while markers are lost, and says whether it came to the crash.
    pub(super) async fn commit(&mut self, swaps: &[Swap], crash: Crash) -> bool {
        let mut committer = self.next().await;
        *self.proxy.swaps.lock().unwrap() = swaps.to_vec();
        *self.proxy.crash.lock().unwrap() = Some(crash);
        let crashed = tokio::select! {
            done = committer.commit(Epoch(self.epoch), self.part(), false) => done.map(|()| false).unwrap(),
            () = self.proxy.crashed.notified() => true,
        };
        self.proxy.swaps.lock().unwrap().clear();
        *self.proxy.crash.lock().unwrap() = None;
        crashed
    }

    /// Commits the last epoch again, as a new start does.
    pub(super) async fn restart(&mut self) -> Result<()> {
        self.incarnation += 1;
        let mut committer = self.sink.try_committer(self.incarnation).await?;
        committer.commit(Epoch(self.epoch), self.part(), false).await
    }

    /// Crashes before each request of a commit and of the repair that follows, and once not at all.
    async fn crash_everywhere(&mut self, swaps: &[Swap]) {
        let mut request = 0;
        while self.commit(swaps, (&[PRODUCE, ADD_PARTITIONS, END_TXN], request)).await {
            self.restart().await.unwrap();
            request += 1;
        }
        assert!(request > 7, "a commit takes 7 requests, and markers were repeated after it");
        // Counted apart, because timing decides how often it is retried.
        assert!(self.commit(swaps, (&[INIT_PRODUCER_ID], 0)).await);
        self.restart().await.unwrap();
    }

    pub(super) fn part(&self) -> &[StagedRef] {
        &self.staged[(self.epoch as usize - 1) * self.parts..][..self.parts]
    }
}

/// Hides a whole topic. Its name follows its length plus one.
pub(super) fn hide(topic: &str) -> Swap {
    let encode = |name: &str| [&[name.len() as u8 + 1], name.as_bytes()].concat();
    (encode(topic), encode(&format!("void{}", &topic[4..])))
}

pub(super) fn hide_partition_3() -> Swap {
    (vec![0, 0, 0, 2, 0, 0, 0, 3], vec![0, 0, 0, 2, 0, 0, 0, 2])
}

fn a_crash_at_any_request_is_recovered(servers: &Servers) {
    runtime().block_on(async {
        let mut sink = Faulty::new(servers, "rows", 60_000).await;
        let (target, ledger) = (hide("rows"), hide("rows-ledger"));
        for swaps in [
            vec![target.clone()],
            vec![ledger.clone()],
            vec![target, ledger.clone()],
            vec![hide_partition_3(), ledger],
        ] {
            sink.crash_everywhere(&swaps).await;
            assert_each_once(servers.0.numbers("rows"), sink.epoch * 100);
        }
    });
}

fn a_user_that_cannot_describe_producers_shares_a_topic(servers @ (peer, _): &Servers) {
    let allow = |operation: &str| {
        peer.call(json!(["allow", "ANONYMOUS", "TOPIC", "ours", [operation], "LITERAL"]));
        // Once the broker has a later topic, it has this permission.
        peer.create(operation, 1);
    };
    runtime().block_on(async {
        let mut sink = Faulty::new(servers, "ours", 60_000).await;
        allow("WRITE");
        let records: Vec<_> =
            (0..4).map(|partition| json!({"partition": partition, "value": "open"})).collect();
        peer.call(json!(["produce", "ours", records, {"transactional.id": "other"}]));
        sink.crash_everywhere(&[hide_partition_3()]).await;
        peer.call(json!(["end", "other", false]));
        allow("READ");
        assert_each_once(peer.numbers("ours"), sink.epoch * 100);
    });
}

fn a_transaction_that_timed_out_is_written_again(servers @ (peer, _): &Servers) {
    runtime().block_on(async {
        let mut sink = Faulty::new(servers, "late", 2000).await;
        assert!(sink.commit(&[hide_partition_3(), hide("late-ledger")], (&[END_TXN], 0)).await);
        peer.call(json!(["await_stable", "late", 0]));
        sink.restart().await.unwrap();
        assert_each_once(peer.numbers("late"), 100);

        // The transaction that repeats the commit markers times out, and takes the rows of partition 3 with it.
        assert!(sink.commit(&[hide_partition_3()], (&[END_TXN], 1)).await);
        peer.call(json!(["await_stable", "late", 3]));
        assert_eq!(sink.restart().await.unwrap_err().code(), "kafka-transaction-in-doubt");
    });
}

fn an_unknown_outcome_is_refused_until_an_operator_decides(servers @ (peer, _): &Servers) {
    let key = "conveyor/default/driven/out/lost";
    runtime().block_on(async {
        let mut sink = Faulty::new(servers, "lost", 60_000).await;
        // After the commit and before its status. Another producer then erases the outcome at the coordinator.
        assert!(sink.commit(&[hide("lost-ledger")], (&[PRODUCE], 3)).await);
        peer.call(json!(["produce", "void", [], {"transactional.id": key}]));
        assert_eq!(sink.restart().await.unwrap_err().code(), "kafka-transaction-in-doubt");
        let value =
            json!({"format": 1, "life": "life", "incarnation": 1, "start": "1", "epoch": 1, "topicId": ""});
        peer.produce("lost-ledger", json!([{"key": key, "value": value.to_string()}]));
        sink.restart().await.unwrap();
        assert_each_once(peer.numbers("lost"), 100);
    });
}
