//! Mixed clusters of nodes of the previous release and current ones. Messages to the former are decoded with that
//! release's `.proto` files in `testdata/released`, since one unknown field in the log would halt them.

use std::collections::BTreeSet;

use async_trait::async_trait;
use conveyor_model::Incarnation;
use conveyor_model::level::{NEWEST, PREVIOUS};
use conveyor_model::log::Log as _;
use conveyor_proto::{encode, v1};
use parking_lot::Mutex;
use protox::prost_reflect::prost::Message as _;
use protox::prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage as _, Value,
};

use super::*;
use crate::record::{self, Kind as Record};
use crate::replicated::types::{Batch, batch_from_wire, batch_to_wire};
use crate::replicated::wire;
use crate::{Reply, Rpc, Transport, sealed, segment};

/// The reader of the previous release.
struct Reader(DescriptorPool);

impl Reader {
    fn new() -> Self {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/released");
        let files = protox::compile(["conveyor/v1/raft.proto"], [folder]).expect("the released files");
        Self(DescriptorPool::from_file_descriptor_set(files).expect("they fit together"))
    }

    /// What it does not know of a message.
    fn strange(&self, name: &str, bytes: &[u8]) -> Option<String> {
        let kind = self.0.get_message_by_name(&format!("conveyor.v1.{name}")).expect("a released message");
        match DynamicMessage::decode(kind, bytes) {
            Ok(message) => strange(&message),
            Err(cause) => Some(cause.to_string()),
        }
    }
}

fn strange(message: &DynamicMessage) -> Option<String> {
    if let Some(field) = message.unknown_fields().next() {
        return Some(format!("field {} of {}", field.number(), message.descriptor().full_name()));
    }
    message.fields().find_map(|(field, value)| {
        let one = |value: &Value| match (value, field.kind()) {
            (Value::Message(inner), _) => strange(inner),
            (Value::EnumNumber(number), Kind::Enum(known)) if known.get_value(*number).is_none() => {
                Some(format!("{number} as {}", known.full_name()))
            }
            _ => None,
        };
        match value {
            Value::List(all) => all.iter().find_map(one),
            value => one(value),
        }
    })
}

/// Which nodes are of the previous release, and what they were sent that they do not know.
#[derive(Clone, Default)]
pub(in crate::tests) struct Old(Arc<Mutex<Watched>>);

#[derive(Default)]
struct Watched {
    reader: Option<Reader>,
    nodes: BTreeSet<u64>,
    strange: Vec<String>,
    seen: BTreeSet<&'static str>,
}

impl Old {
    /// The transport of a node, which is looked at on its way to nodes of the previous release.
    pub(super) fn watch(&self, from: u64, inner: Arc<dyn Transport>) -> Arc<dyn Transport> {
        Arc::new(Wire { old: self.clone(), from, inner })
    }

    fn check(&self, node: u64, name: &'static str, bytes: &[u8]) {
        let mut watched = self.0.lock();
        if watched.nodes.contains(&node) {
            let reader = watched.reader.get_or_insert_with(Reader::new);
            let found = reader.strange(name, bytes);
            watched.seen.insert(name);
            watched.strange.extend(found.map(|what| format!("{name} to node {node}: {what}")));
        }
    }
}

struct Wire {
    old: Old,
    from: u64,
    inner: Arc<dyn Transport>,
}

#[async_trait]
impl Transport for Wire {
    async fn call(&self, to: &NodeAddress, rpc: Rpc, request: Vec<u8>) -> Result<Reply> {
        self.old.check(to.id, "RaftRequest", &request);
        if rpc == Rpc::Snapshot {
            let message: v1::RaftRequest = conveyor_proto::decode("request", &request).expect("our own");
            if let Some(v1::raft_request::Body::Snapshot(piece)) = message.body {
                assert!(piece.done && piece.offset == 0, "these snapshots have one piece");
                self.old.check(to.id, "ClusterSnapshot", &piece.data[sealed::HEADER..]);
            }
        }
        let reply = self.inner.call(to, rpc, request).await?;
        self.old.check(self.from, "RaftResponse", &reply.bytes);
        Ok(reply)
    }
}

impl Cluster {
    /// Starts a node again as one of the previous release, or of today. What is on its disk is looked at as well.
    async fn restart(&mut self, id: u64, released: bool) {
        self.kill(id).await;
        if released {
            self.old.0.lock().nodes.insert(id);
            self.check_disk(id);
        } else {
            self.old.0.lock().nodes.remove(&id);
        }
        let level = if released { PREVIOUS } else { NEWEST };
        let before = std::mem::replace(&mut self.settings.level, level);
        self.open(id).await.expect("opens");
        self.settings.level = before;
    }

    fn check_disk(&self, id: u64) {
        let disk = &self.disks[&id];
        for name in disk.list(Path::new(DIR)).expect("listed") {
            let bytes = disk.read(&Path::new(DIR).join(&name)).expect("read");
            if name == crate::replicated::machine::FILE {
                self.old.check(id, "ClusterSnapshot", &bytes[sealed::HEADER..]);
            }
            let mut at = segment::HEADER;
            while let Some((found, length)) = bytes.get(at..).and_then(record::read) {
                match found.kind {
                    Record::Entry => self.old.check(id, "LogEntry", found.payload),
                    Record::Head => self.old.check(id, "SegmentHead", found.payload),
                    Record::Vote => self.old.check(id, "Vote", found.payload),
                    Record::Mark | Record::Truncate | Record::Purge => {}
                }
                at += length;
            }
        }
    }

    /// Starts a pipeline at each node, and returns the level of each.
    async fn start_pipelines(&self, n: &mut u8) -> Vec<u32> {
        // Those that run may not know yet that the one that led does not.
        self.leader_among(&self.nodes.keys().copied().collect::<Vec<_>>()).await;
        let mut levels = Vec::new();
        for node in self.nodes.values() {
            *n += 1;
            done(node, put(*n, 0, 1)).await;
            let start = Command::NewIncarnation {
                pipeline: pipeline(*n),
                expect: Incarnation(0),
                assignment: "here".into(),
                reason: String::new(),
                life: format!("life-{n}"),
                at_us: 0,
            };
            assert_eq!(done(node, start).await, Outcome::Incarnation(Incarnation(1)));
            let state = node.read(&pipeline(*n)).await.expect("read").expect("there");
            assert_eq!(state.life, format!("life-{n}"));
            levels.push(node.level());
        }
        levels
    }

    fn nothing_strange(&self) {
        let watched = self.old.0.lock();
        assert!(watched.strange.is_empty(), "nodes of the previous release would end: {:?}", watched.strange);
    }
}

/// Messages that nodes of the first release have sent to each other, one of each kind, are read whole and would be sent the same. A byte
/// says whether it is a request (0) or an answer (1), then come length and message.
#[test]
fn messages_of_the_first_release_are_read_and_written_alike() {
    let all = include_bytes!("../../../testdata/released/messages.bin");
    let (mut at, mut count) = (0, 0);
    while at < all.len() {
        let length = u32::from_le_bytes(record::field(all, at + 1)) as usize;
        let message = &all[at + 5..at + 5 + length];
        let again = if all[at] == 0 { request_again(message) } else { answer_again(message) };
        assert_eq!(again, message, "message {count}");
        (at, count) = (at + 5 + length, count + 1);
    }
    assert_eq!(count, 24);
}

fn request_again(bytes: &[u8]) -> Vec<u8> {
    use v1::raft_request::Body;
    let request: v1::RaftRequest = conveyor_proto::decode("request", bytes).expect("a request");
    let body = match request.body.expect("a body") {
        Body::Append(m) => Body::Append(wire::append_to_wire(&wire::append_from_wire(m).expect("entries"))),
        Body::Vote(m) => {
            Body::Vote(wire::vote_request_to_wire(&wire::vote_request_from_wire(m).expect("a vote")))
        }
        Body::Snapshot(m) => {
            Body::Snapshot(wire::snapshot_to_wire(wire::snapshot_from_wire(m).expect("a piece")))
        }
        Body::Propose(m) => Body::Propose(batch_to_wire(&batch_from_wire(m).expect("commands"))),
        other => other,
    };
    encode(&v1::RaftRequest { body: Some(body), ..request })
}

fn answer_again(bytes: &[u8]) -> Vec<u8> {
    use v1::raft_response::Body;
    let answer: v1::RaftResponse = conveyor_proto::decode("answer", bytes).expect("an answer");
    let body = match answer.body.expect("a body") {
        Body::Append(m) => {
            Body::Append(wire::append_reply_to_wire(&wire::append_reply_from_wire(m).expect("a reply")))
        }
        Body::Vote(m) => {
            Body::Vote(wire::vote_reply_to_wire(&wire::vote_reply_from_wire(m).expect("a vote")))
        }
        Body::Propose(m) => {
            let again = |o: v1::Outcome| v1::Outcome::from(&Outcome::try_from(o).expect("an outcome"));
            Body::Propose(v1::Outcomes { outcomes: m.outcomes.into_iter().map(again).collect() })
        }
        other => other,
    };
    encode(&v1::RaftResponse { body: Some(body) })
}

/// A message with something in every field; of the fields that exclude each other, `choice` goes for the outermost ones.
fn full(kind: &MessageDescriptor, choice: Option<&FieldDescriptor>) -> DynamicMessage {
    let mut message = DynamicMessage::new(kind.clone());
    for field in
        kind.fields().filter(|f| f.containing_oneof().is_none_or(|o| o.is_synthetic()) || choice == Some(f))
    {
        let one = match field.kind() {
            // A command inside another one needs a kind too.
            Kind::Message(inner) => {
                Value::Message(full(&inner, inner.get_field_by_name("put_plan").as_ref()))
            }
            Kind::Enum(known) => {
                Value::EnumNumber(known.values().map(|v| v.number()).max().expect("a value"))
            }
            Kind::String => Value::String("x".into()),
            Kind::Bool => Value::Bool(true),
            Kind::Uint32 => Value::U32(7),
            Kind::Uint64 => Value::U64(7),
            Kind::Sint64 => Value::I64(7),
            other => panic!("{other:?} in a command"),
        };
        message.set_field(&field, if field.is_list() { Value::List(vec![one]) } else { one });
    }
    message
}

#[test]
fn no_command_has_a_field_that_the_previous_release_lacks() {
    let files =
        protox::compile(["conveyor/v1/log.proto"], [concat!(env!("CARGO_MANIFEST_DIR"), "/../proto/proto")]);
    let today =
        DescriptorPool::from_file_descriptor_set(files.expect("today's files")).expect("they fit together");
    let kind = today.get_message_by_name("conveyor.v1.Command").expect("a command");
    let released = Reader::new();
    for which in kind.fields() {
        let bytes = full(&kind, Some(&which)).encode_to_vec();
        let command = conveyor_proto::decode_command(&bytes).expect("every field is read");
        assert_eq!(conveyor_proto::encode_command(&command), bytes, "every field is kept: {}", which.name());
        assert_eq!(released.strange("Command", &bytes), None, "{}", which.name());
    }
}

async fn upgraded_in(order: [u64; 3], seed: u64) {
    let old = Settings { level: PREVIOUS, ..settings() };
    let mut cluster = Cluster::start(3, seed, old).await;
    cluster.old.0.lock().nodes.extend(order);
    let mut n = 0;
    assert_eq!(cluster.start_pipelines(&mut n).await, [PREVIOUS; 3]);
    // The first one there and back.
    cluster.restart(order[0], false).await;
    assert_eq!(cluster.start_pipelines(&mut n).await, [PREVIOUS; 3]);
    cluster.restart(order[0], true).await;
    for (upgraded, id) in (1..).zip(order) {
        cluster.restart(id, false).await;
        if upgraded == 3 {
            break;
        }
        // Under leaders of both kinds, and with one that was down for so long that it needs a snapshot.
        let away = order[2];
        cluster.kill(away).await;
        for _ in 0..8 {
            assert_eq!(cluster.start_pipelines(&mut n).await, [PREVIOUS; 2]);
        }
        cluster.restart(away, true).await;
        cluster.converge().await;
        assert_eq!(cluster.start_pipelines(&mut n).await, [PREVIOUS; 3]);
    }
    cluster.reaches_level(NEWEST).await;
    assert_eq!(cluster.start_pipelines(&mut n).await, [NEWEST; 3]);
    cluster.converge().await;
    cluster.nothing_strange();
    let seen = cluster.old.0.lock().seen.clone();
    let all = ["ClusterSnapshot", "LogEntry", "RaftRequest", "RaftResponse", "SegmentHead", "Vote"];
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), all);
    for id in order {
        cluster.kill(id).await;
        cluster.open(id).await.expect("opens");
    }
    assert!(cluster.nodes.values().all(|node| node.level() == NEWEST), "the level outlasts a restart");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_the_previous_release_and_of_today_live_together_in_each_order() {
    for (order, seed) in [[1, 2, 3], [3, 2, 1], [2, 3, 1]].into_iter().zip(31..) {
        upgraded_in(order, seed).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_log_takes_no_command_until_an_absent_member_is_removed() {
    let mut cluster = Cluster::start(3, 34, Settings { level: PREVIOUS - 1, ..settings() }).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    cluster.node(leader).raft().client_write(Batch::of(vec![put(0, 0, 1)])).await.expect("written");
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    cluster.settings.level = NEWEST;
    for id in 1..=2 {
        cluster.open(id).await.expect("opens");
    }
    cluster.leader_among(&[1, 2]).await;
    let propose = |id| cluster.node(id).propose(put(0, 1, 2));
    for refused in <[_; 2]>::from(tokio::join!(propose(1), propose(2))) {
        let error = refused.expect_err("node 3 may be of an earlier release");
        assert_eq!((error.kind(), error.code()), (conveyor_model::Kind::Unavailable, "upgrade-under-way"));
    }
    let leader = cluster.leader_among(&[1, 2]).await;
    cluster.node(leader).remove(3).await.expect("the members can change");
    assert_eq!(propose(1).await.expect("it waits for the raise"), Outcome::PlanVersion(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_read_the_log_is_not_taken() {
    let mut cluster = Cluster::start(3, 35, settings()).await;
    let leader = cluster.leader_among(&[1, 2, 3]).await;
    cluster.settings.level = PREVIOUS;
    cluster.create(4, "disk-4").await;
    let error = cluster.node(leader).add_learner(&member(4)).await.expect_err("it would end");
    assert_eq!(error.code(), "node-too-old", "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_a_field_of_a_later_version_ends_nobody() {
    use v1::raft_request::Body;
    let cluster = Cluster::start(3, 36, settings()).await;
    let node = cluster.node(2);
    let ask = async |cluster: &str, body: Body| {
        let request = v1::RaftRequest {
            cluster: cluster.into(),
            from: 1,
            from_disk: "disk-1".into(),
            to: 2,
            to_disk: "disk-2".into(),
            body: Some(body),
        };
        // Field 100, a number: 1.
        let request = [encode(&request), vec![0xa0, 0x06, 0x01]].concat();
        let answer: v1::RaftResponse =
            conveyor_proto::decode("answer", &node.serve(&request).await.bytes).expect("an answer");
        match answer.body {
            Some(v1::raft_response::Body::Failure(failure)) => failure.kind(),
            other => panic!("{other:?}"),
        }
    };
    let propose = || Body::Propose(v1::CommandBatch { commands: vec![(&put(0, 0, 1)).into()], level: 0 });
    let heartbeat = || Body::Append(v1::AppendEntries::default());
    for body in [propose(), heartbeat(), Body::Hello(v1::Hello {}), Body::ReadIndex(v1::ReadIndex {})] {
        assert_eq!(ask("test", body).await, v1::FailureKind::Unreadable);
    }
    let entries = || v1::AppendEntries { entries: vec![v1::PlacedEntry::default()], ..Default::default() };
    assert_eq!(
        ask("another", Body::Append(entries())).await,
        v1::FailureKind::Refused,
        "no stranger ends it"
    );
    assert_eq!(done(node, put(0, 0, 1)).await, Outcome::PlanVersion(1), "it goes on");
    assert_eq!(ask("test", Body::Append(entries())).await, v1::FailureKind::Unreadable);
    let error = node.list().await.expect_err("the log holds what it cannot read");
    assert_eq!(error.code(), "proto-unknown", "{error}");
}
