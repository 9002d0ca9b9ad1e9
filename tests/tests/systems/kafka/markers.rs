//! Transactions whose markers never reach some partitions, as after a broker is killed during a commit or an abort.
//!
//! A proxy hides partitions from the coordinator, which therefore writes no markers to them, and crashes the committer at each request in turn.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use conveyor_model::manifest::StagedRef;
use conveyor_model::{Epoch, Result};
use conveyor_tests::servers::service::{Kind, Service};
use serde_json::json;
use tokio::sync::Notify;

use super::sink::Driven;
use super::{Peer, SETTINGS, cases, run_cases, runtime};
use crate::systems::rig::assert_each_once;

const PRODUCE: u8 = 0;
const INIT_PRODUCER_ID: u8 = 22;
const ADD_PARTITIONS: u8 = 24;
const END_TXN: u8 = 26;

#[test]
fn lost_markers_neither_duplicate_nor_lose_rows() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let proxy = Arc::new(Proxy::default());
    let _broker = Service::with(Kind::Kafka, |broker, _| {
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
    run_cases(
        &(Peer::new(&address.to_string()), proxy),
        cases![
            a_crash_at_any_request_is_recovered,
            a_user_that_cannot_describe_producers_shares_a_topic,
            a_transaction_that_timed_out_is_written_again,
            an_unknown_outcome_is_refused_until_an_operator_decides,
        ],
    );
}

type Servers = (Peer, Arc<Proxy>);

/// Bytes of an `AddPartitionsToTxn` request, and what replaces them.
type Swap = (Vec<u8>, Vec<u8>);

/// Where the committer crashes: before the request with this number, among those of these kinds.
type Crash = (&'static [u8], usize);

#[derive(Default)]
struct Proxy {
    /// Apply until a transaction ends.
    swaps: Mutex<Vec<Swap>>,
    crash: Mutex<Option<Crash>>,
    crashed: Notify,
}

impl Proxy {
    fn serve(self: &Arc<Self>, mut client: TcpStream, broker: SocketAddr) {
        let Ok(mut broker) = TcpStream::connect(broker) else { return };
        [&client, &broker].iter().for_each(|stream| stream.set_nodelay(true).unwrap());
        let (mut from, mut to, proxy) =
            (broker.try_clone().unwrap(), client.try_clone().unwrap(), self.clone());
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        std::thread::spawn(move || {
            while proxy.forward(&mut client, &mut broker).is_ok() {}
            broker.shutdown(Shutdown::Both)
        });
    }

    fn forward(&self, client: &mut TcpStream, broker: &mut TcpStream) -> std::io::Result<()> {
        let mut size = [0; 4];
        client.read_exact(&mut size)?;
        let mut request = vec![0; u32::from_be_bytes(size) as usize];
        client.read_exact(&mut request)?;
        let (kind, mut crash) = (request[1], self.crash.lock().unwrap());
        if let Some((_, left)) = crash.as_mut().filter(|(kinds, _)| kinds.contains(&kind)) {
            if *left == 0 {
                *crash = None;
                self.crashed.notify_one();
                return Ok(());
            }
            *left -= 1;
        }
        let mut swaps = self.swaps.lock().unwrap();
        for (old, new) in swaps.iter().filter(|_| kind == ADD_PARTITIONS) {
            if let Some(at) = request.windows(old.len()).rposition(|bytes| bytes == old) {
                request[at..at + old.len()].copy_from_slice(new);
            }
        }
        swaps.retain(|_| kind != END_TXN);
        broker.write_all(&[&size[..], &request].concat())
    }
}

/// A sink with four partitions, which writes one part of a hundred rows in each epoch.
struct Faulty<'a> {
    proxy: &'a Proxy,
    sink: Arc<Driven>,
    staged: Vec<StagedRef>,
    epoch: u64,
    incarnation: u64,
}

impl<'a> Faulty<'a> {
    /// The topic's name has four letters, like that of the decoy.
    async fn new((peer, proxy): &'a Servers, topic: &str, transaction_ms: u64) -> Self {
        for name in [topic, "void"] {
            if peer.call(json!(["partitions", name])) == json!({}) {
                peer.create(name, 4);
                peer.call(json!(["create", format!("{name}-ledger"), 1, {"cleanup.policy": "compact"}]));
            }
        }
        let sink = Driven::with(peer, topic, json!({"transaction.timeout.ms": transaction_ms}));
        Self { proxy, staged: sink.stage(80).await, sink, epoch: 0, incarnation: 0 }
    }

    /// Commits the next epoch while markers are lost, and says whether it came to the crash.
    async fn commit(&mut self, swaps: &[Swap], crash: Crash) -> bool {
        (self.epoch, self.incarnation) = (self.epoch + 1, self.incarnation + 1);
        let mut committer = self.sink.committer(self.incarnation).await;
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
    async fn restart(&mut self) -> Result<()> {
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

    fn part(&self) -> &[StagedRef] {
        &self.staged[self.epoch as usize - 1..][..1]
    }
}

/// Hides a whole topic. Its name follows its length plus one.
fn hide(topic: &str) -> Swap {
    let encode = |name: &str| [&[name.len() as u8 + 1], name.as_bytes()].concat();
    (encode(topic), encode(&format!("void{}", &topic[4..])))
}

fn hide_partition_3() -> Swap {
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
