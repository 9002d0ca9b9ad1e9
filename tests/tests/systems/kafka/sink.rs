//! The sink: the records that it writes, the rows that it rejects, and its ledger.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use async_trait::async_trait;
use conveyor_connectors::conformance::{SinkCase, TestClock, check_sink};
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::origin::RowIds;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{Committer, SinkConnector, SinkContext, Staging};
use conveyor_model::waits::Waits;
use conveyor_model::{Batch, Epoch, Incarnation, Kind, Origin, PipelineId, Result};
use conveyor_tests::kill::now;
use conveyor_tests::servers::service::Service;
use serde_json::{Value, json};
use tokio::sync::Notify;

use super::{NUMBERS, Peer, assert_says, broker, cases, codes, copy, job, record, rig, run_cases, runtime};
use crate::rig::{MANIFEST, PATIENCE, assert_each_once};

#[test]
fn topics_are_written() {
    let (mut broker, peer) = broker();
    run_cases(
        &peer,
        cases![
            the_contract_is_kept,
            keys_and_compressions_are_those_of_other_clients,
            columns_say_where_a_record_goes,
            what_a_topic_would_refuse_is_a_letter,
            the_size_limit_counts_the_bytes_that_are_stored,
            a_topic_belongs_to_one_data_directory,
            a_zombie_in_the_middle_of_a_transaction_adds_nothing,
            staged_rows_follow_a_topic_that_was_made_again,
            the_ledger_outlasts_compaction_and_the_transactions_of_others,
        ],
    );
    a_new_topic_waits_for_a_broker_that_takes_partitions(&peer);
    a_frozen_broker_is_named_before_its_request_times_out(&peer, &broker);
    a_transaction_outlasts_a_killed_broker(&peer, &mut broker);
}

fn connector() -> Arc<dyn SinkConnector> {
    conveyor_connectors::registry().sinks["kafka"].clone()
}

/// The numbers from 100 times `part` on.
fn hundred(part: i64) -> RecordBatch {
    let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(part * 100..(part + 1) * 100));
    RecordBatch::try_from_iter([("n", numbers)]).unwrap()
}

fn the_contract_is_kept(peer: &Peer) {
    let (config, peer) =
        (json!({"brokers": [peer.brokers], "topic": "suite", "key": "n", "partitions": 3}), peer.clone());
    let read_back = move || {
        Box::pin(std::future::ready(
            peer.numbers("suite").iter().map(|n| format!("n={n}")).collect::<Vec<_>>(),
        )) as _
    };
    let case = SinkCase::new(
        connector(),
        config,
        Mode::Streaming,
        (0..6).map(hundred).collect(),
        Arc::new(read_back),
    );
    runtime().block_on(check_sink(&case));
}

fn keys_and_compressions_are_those_of_other_clients(peer: &Peer) {
    let codecs = ["gzip", "snappy", "lz4", "zstd"];
    peer.create("packed", 7);
    for (at, codec) in codecs.iter().enumerate() {
        peer.call(json!(["feed", "packed", at * 200, at * 200 + 200, {"compression.type": codec}]));
    }
    // The broker compresses these, in Java's own framing.
    peer.call(json!(["configure", "packed", "compression.type", "snappy"]));
    peer.feed("packed", 800..1000);
    let brokers = format!("brokers: ['{}']", peer.brokers);
    let sinks = codecs.map(|c| format!("{{name: {c}, when: n >= 0, kafka: {{{brokers}, topic: {c}, key: k, partitions: 7, compression: {c}}}}}"));
    job(&format!(
        "mode: job\nsources: [{{name: in, kafka: {{{brokers}, topics: [packed]}}}}]\nsinks: [{}]",
        sinks.join(", ")
    ));
    let places = |topic| {
        peer.records(topic)
            .iter()
            .map(|r| (r["key"].to_string(), r["partition"].clone()))
            .collect::<BTreeMap<_, _>>()
    };
    let expected = places("packed");
    for codec in codecs {
        assert_each_once(peer.numbers(codec), 1000);
        assert_eq!(places(codec), expected, "{codec}");
    }
}

fn columns_say_where_a_record_goes(peer: &Peer) {
    peer.create("routed", 1);
    peer.create("other", 3);
    let rows = [
        json!({"n": 0, "to": "other", "p": 2, "h": "x"}),
        json!({"n": 1, "gone": true}),
        json!({"n": 2, "to": "other", "p": 3}),
        json!({"n": 3, "to": "missing"}),
        json!({"n": 4, "to": "conveyor-ledger"}),
    ];
    peer.produce("routed", rows.map(record).into());
    let sink = "key: n, topicColumn: to, partitionColumn: p, tombstoneColumn: gone, headerColumns: {trace: h}, idHeader: id";
    let rig = job(&copy(peer, "job", "routed", ["", sink, ""]));
    let headers = json!({"trace": "x", "id": "in:routed/0:0:0"});
    assert_eq!(
        peer.records("other"),
        [json!({"partition": 2, "key": "0", "value": "{\"n\":0}", "headers": headers})]
    );
    assert_eq!(
        peer.records("routed-out"),
        [json!({"partition": 0, "key": "1", "value": null, "headers": {"id": "in:routed/0:1:0"}})]
    );
    assert_eq!(codes(&rig), ["kafka-partition-missing", "kafka-topic-missing", "kafka-topic-missing"]);
}

fn what_a_topic_would_refuse_is_a_letter(peer: &Peer) {
    peer.create("strict", 1);
    peer.call(json!(["create", "strict-out", 1, {"max.message.bytes": "1000", "cleanup.policy": "compact"}]));
    // With its key and the batch's header, a value of 927 bytes takes exactly 1000.
    let sized = (925..930).map(|bytes| json!({"key": bytes.to_string(), "value": "\u{ff}".repeat(bytes)}));
    peer.produce("strict", sized.chain([json!({"value": "without a key"})]).collect());
    let rig = job(&copy(peer, "job", "strict", ["format: raw, keyColumn: k", "format: raw, key: k", ""]));
    let sent = peer.records("strict");
    assert_eq!(peer.records("strict-out"), sent[..3]);
    assert_eq!(codes(&rig), ["kafka-key-missing", "kafka-too-large", "kafka-too-large"]);
    peer.call(json!(["configure", "strict-out", "max.message.bytes", "2000"]));
    rig.replay();
    let mut all = peer.records("strict-out");
    all.sort_by_key(|record| record["key"].to_string());
    assert_eq!(all, sent[..5]);
}

fn the_size_limit_counts_the_bytes_that_are_stored(peer: &Peer) {
    peer.create("large", 1);
    let values = ["first".to_owned(), "long".repeat(2000), "last".to_owned()];
    peer.produce("large", values.map(|value| json!({"value": value})).into());
    let spec = copy(peer, "job", "large", ["format: raw", "format: raw, compression: lz4", ""]);
    peer.call(json!(["create", "large-out", 1, {"max.message.bytes": "1000"}]));
    job(&spec);
    assert_eq!(peer.records("large-out"), peer.records("large"));
    peer.call(
        json!(["create", "plain", 1, {"max.message.bytes": "1000", "compression.type": "uncompressed"}]),
    );
    assert_eq!(codes(&job(&spec.replace("large-out", "plain"))), ["kafka-too-large"]);
}

fn a_topic_belongs_to_one_data_directory(peer: &Peer) {
    peer.create("owned", 1);
    peer.feed("owned", 0..2);
    let spec = |sink| copy(peer, "job", "owned", ["", sink, NUMBERS]);
    let first = job(&spec(""));
    let restored = rig(&spec(""));
    let mut backup = std::process::Command::new("cp");
    assert!(
        backup
            .arg("-r")
            .args([first.path(".conveyor"), restored.path(".conveyor")])
            .status()
            .unwrap()
            .success()
    );
    peer.feed("owned", 2..3);
    first.manifest(&spec("compression: lz4").replace("name: out", "name: renamed"));
    first.ok(&["run", MANIFEST, "--accept-state-loss"]);
    assert_eq!(peer.numbers("owned-out"), [0, 1, 2]);
    first.manifest(&spec(""));
    first.ok(&["run", MANIFEST, "--reset"]);
    let stranger = rig(&spec(""));
    for other in [&restored, &stranger] {
        assert_says(&other.refused(&["run", MANIFEST]), "conveyor/default/test/out/owned-out");
    }
    assert_eq!(peer.numbers("owned-out"), [0, 0, 1, 1, 2, 2]);
    peer.call(json!(["delete", "owned-out"]));
    restored.ok(&["run", MANIFEST]);
    assert_eq!(
        peer.numbers("owned-out").last(),
        Some(&2),
        "epochs of the deleted topic hide none of the new one"
    );
    peer.call(json!(["delete", "owned-out"]));
    stranger.ok(&["run", MANIFEST]);
    assert_eq!(peer.numbers("owned-out"), [0, 1, 2]);

    peer.call(json!(["create", "forgetful", 1, {"retention.ms": "86400000"}]));
    assert_says(&rig(&spec("ledgerTopic: forgetful")).refused(&["run", MANIFEST]), "kafka-ledger-expires");
    assert_says(&rig(&spec("properties: {acks: 0}")).refused(&["run", MANIFEST]), "acks");
}

/// A sink that a test drives call by call, and its staged rows.
#[derive(Default)]
pub(super) struct Driven {
    config: Value,
    parts: Mutex<Vec<Vec<RecordBatch>>>,
    /// The part whose next reader signals `stopped` and waits for `resumed`.
    stop_at: Mutex<Option<usize>>,
    stopped: Notify,
    resumed: Notify,
}

#[async_trait]
impl Staging for Driven {
    async fn put(&self, rows: &[RecordBatch]) -> Result<StagedRef> {
        let mut parts = self.parts.lock().unwrap();
        parts.push(rows.to_vec());
        Ok(StagedRef { staged: (parts.len() - 1).to_string(), publish: String::new(), rows: 0, bytes: 0 })
    }

    async fn get(&self, staged: &StagedRef) -> Result<Vec<RecordBatch>> {
        let part: usize = staged.staged.parse().unwrap();
        if self.stop_at.lock().unwrap().take_if(|at| *at == part).is_some() {
            self.stopped.notify_one();
            self.resumed.notified().await;
        }
        Ok(self.parts.lock().unwrap()[part].clone())
    }
}

impl Driven {
    fn new(peer: &Peer, topic: &str) -> Arc<Self> {
        Self::with(peer, topic, json!({}))
    }

    pub(super) fn with(peer: &Peer, topic: &str, properties: Value) -> Arc<Self> {
        let config = json!({"brokers": [peer.brokers], "topic": topic, "key": "n", "partitions": 4, "ledgerTopic": format!("{topic}-ledger"), "retryTimeout": 600_000, "properties": properties});
        Arc::new(Self { config, ..Self::default() })
    }

    fn context(&self, incarnation: u64) -> SinkContext {
        SinkContext {
            pipeline: PipelineId::new("default", "driven"),
            name: "out".into(),
            config: self.config.clone(),
            schema: hundred(0).schema(),
            incarnation: Incarnation(incarnation),
            mode: Mode::Streaming,
            delivery: Delivery::ExactlyOnce,
            subtask: 0,
            parallelism: 1,
            forgotten: None,
            clock: Arc::new(TestClock::default()),
            rebuild: None,
            earlier_output: Default::default(),
        }
    }

    /// Stages this many parts of a hundred rows.
    pub(super) async fn stage(self: &Arc<Self>, parts: i64) -> Vec<StagedRef> {
        let (mut sink, mut staged) =
            (connector().open(self.context(1), self.clone()).await.unwrap(), Vec::new());
        for part in 0..parts {
            let origin = Origin::new("in".into(), "split".into(), RowIds::Range { start: 0, len: 100 });
            assert_eq!(sink.write(Batch::new(hundred(part), origin)).await.unwrap(), []);
            staged.extend(sink.prepare(Epoch(1)).await.unwrap());
        }
        staged
    }

    pub(super) async fn committer(self: &Arc<Self>, incarnation: u64) -> Box<dyn Committer> {
        self.try_committer(incarnation).await.unwrap()
    }

    pub(super) async fn try_committer(self: &Arc<Self>, incarnation: u64) -> Result<Box<dyn Committer>> {
        let mut committer = connector().committer(self.context(incarnation), self.clone()).await?;
        let holder = Holder {
            life: "life".into(),
            incarnation: Incarnation(incarnation),
            start: incarnation.to_string(),
        };
        committer.claim(&holder).await?;
        Ok(committer)
    }
}

fn a_zombie_in_the_middle_of_a_transaction_adds_nothing(peer: &Peer) {
    let sink = Driven::new(peer, "zombie");
    runtime().block_on(async {
        let staged = sink.stage(4).await;
        *sink.stop_at.lock().unwrap() = Some(2);
        let mut zombie = sink.committer(1).await;
        let (outcome, mut successor) = tokio::join!(zombie.commit(Epoch(1), &staged[..3], false), async {
            sink.stopped.notified().await;
            let mut successor = sink.committer(2).await;
            successor.commit(Epoch(1), &staged[..3], false).await.unwrap();
            sink.resumed.notify_one();
            successor
        });
        assert_eq!(outcome.unwrap_err().kind(), Kind::Fenced);
        successor.commit(Epoch(2), &staged[3..], false).await.unwrap();
    });
    assert_each_once(peer.numbers("zombie"), 400);
}

fn staged_rows_follow_a_topic_that_was_made_again(peer: &Peer) {
    let sink = Driven::new(peer, "remade");
    runtime().block_on(async {
        let (staged, mut committer) = (sink.stage(3).await, sink.committer(1).await);
        committer.commit(Epoch(1), &staged[2..], false).await.unwrap();
        peer.call(json!(["delete", "remade"]));
        peer.call(json!(["create", "remade", 2, {"max.message.bytes": "200"}]));
        committer.commit(Epoch(2), &staged[..2], false).await.unwrap();
    });
    assert_each_once(peer.numbers("remade"), 200);
}

fn the_ledger_outlasts_compaction_and_the_transactions_of_others(peer: &Peer) {
    let settings = json!({"cleanup.policy": "compact", "segment.ms": "1", "delete.retention.ms": "1", "min.cleanable.dirty.ratio": "0"});
    peer.call(json!(["create", "kept-ledger", 1, settings]));
    let (sink, key) = (Driven::new(peer, "kept"), "conveyor/default/driven/out/kept");
    runtime().block_on(async {
        let staged = sink.stage(2).await;
        sink.committer(1).await.commit(Epoch(1), &staged[..1], false).await.unwrap();
        rig("").wait("a compacted ledger", || {
            peer.produce("kept-ledger", json!([{"key": "other", "value": "x"}]));
            (peer.records("kept-ledger").iter().filter(|record| record["key"] == key).count() == 1).then_some(())
        });
        peer.call(json!(["produce", "kept-ledger", [{"key": "other", "value": "open"}], {"transactional.id": "other"}]));
        // The state left by a committer that is killed right before its commit.
        let uncommitted = json!({"format": 1, "life": "life", "incarnation": 1, "start": "1", "epoch": 2, "topicId": ""});
        peer.call(json!(["produce", "kept-ledger", [{"key": key, "value": uncommitted.to_string()}], {"transactional.id": key}]));
        for incarnation in [2, 3] {
            let mut committer = sink.committer(incarnation).await;
            assert_eq!(committer.ledger().await.unwrap(), Some(Epoch(incarnation - 1)));
            committer.commit(Epoch(2), &staged[1..], false).await.unwrap();
        }
    });
    assert_each_once(peer.numbers("kept"), 200);
}

fn a_frozen_broker_is_named_before_its_request_times_out(peer: &Peer, broker: &Service) {
    let (sink, waits) = (Driven::new(peer, "frozen"), Waits::default());
    let signal = |name: &str| {
        let sent =
            std::process::Command::new("kill").args([name, &broker.process().unwrap().to_string()]).status();
        assert!(sent.unwrap().success());
    };
    runtime().block_on(async {
        let (staged, mut committer) = (sink.stage(1).await, sink.committer(1).await);
        committer.set_waiting(waits.place());
        signal("-STOP");
        let first_reason = async {
            let why = reason(&waits, "").await;
            signal("-CONT");
            Ok(why)
        };
        let ((), why) = tokio::try_join!(committer.commit(Epoch(1), &staged, false), first_reason).unwrap();
        assert_says(&why, "is not responding");
        assert_eq!(waits.longest(), None);
    });
    assert_each_once(peer.numbers("frozen"), 100);

    let rig = rig(&copy(peer, "job", "frozen", ["", "", NUMBERS]));
    signal("-STOP");
    let said = rig.refused(&["plan", "--check", MANIFEST]);
    signal("-CONT");
    assert_says(&said, &format!("the broker {} does not answer", peer.brokers));
    assert!(!said.contains("no-answer"), "{said}");
}

fn a_new_topic_waits_for_a_broker_that_takes_partitions(peer: &Peer) {
    let sink = Driven::new(peer, "fenced");
    peer.call(json!(["cordon", true]));
    runtime().block_on(async {
        let mut staging = pin!(sink.stage(1));
        assert!(tokio::time::timeout(Duration::from_secs(1), &mut staging).await.is_err());
        peer.call(json!(["cordon", false]));
        let staged = staging.await;
        sink.committer(1).await.commit(Epoch(1), &staged, false).await.unwrap();
    });
    assert_each_once(peer.numbers("fenced"), 100);
}

/// Waits until the sink gives a reason for waiting that contains `words`.
async fn reason(waits: &Waits, words: &str) -> String {
    let began = now();
    loop {
        if let Some(wait) = waits.longest().filter(|wait| wait.why.contains(words)) {
            return wait.why;
        }
        assert!(began.elapsed() < PATIENCE, "the sink gives no such reason: {:?}", waits.longest());
        tokio::task::yield_now().await;
    }
}

fn a_transaction_outlasts_a_killed_broker(peer: &Peer, broker: &mut Service) {
    let (sink, waits) = (Driven::new(peer, "outage"), Waits::default());
    runtime().block_on(async {
        let (staged, mut committer) = (sink.stage(4).await, sink.committer(1).await);
        committer.set_waiting(waits.place());
        *sink.stop_at.lock().unwrap() = Some(2);
        let outage = async {
            sink.stopped.notified().await;
            broker.kill().unwrap();
            sink.resumed.notify_one();
            reason(&waits, "does not answer").await;
            broker.resume().unwrap();
            Ok(())
        };
        tokio::try_join!(committer.commit(Epoch(1), &staged, false), outage).unwrap();
        assert_eq!(waits.longest(), None);
    });
    assert_each_once(peer.numbers("outage"), 400);
}
