//! An idempotent producer of finished batches, with or without transactions.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_model::{Error, Result};
use futures::future::join_all;
use krafka::__private::protocol::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic, ApiKey, EndTxnRequest,
    EndTxnResponse, InitProducerIdRequest, InitProducerIdResponse, ProduceResponse, VersionedEncode,
};
use krafka::error::ErrorCode;
use tokio::time::Instant;

use super::batch::{Outcome, ProducerId, RawBatch, set_producer};
use super::client::{Api, Channel, Coordinator};
use super::errors::{check, is_producer_ended, is_unreachable, not_ready, topic_unavailable};
use super::{Client, Topic};
use crate::codes;
use crate::retry::{Retry, retry_until_ready};

/// A request takes no more batches once it reaches this size.
const REQUEST_BYTES: usize = 4 << 20;
const PRODUCE: Api = (ApiKey::Produce, 3, 8);
/// The acknowledgements that a request waits for.
const ALL_REPLICAS: i16 = -1;

/// A batch with its destination.
#[derive(Debug, Clone)]
pub(crate) struct PartitionBatch {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    /// The partition count when this one was chosen; 0 if the rows specified the partition.
    pub(crate) among: i32,
    pub(crate) batch: RawBatch,
}

pub(super) type Partition = (Arc<str>, i32);
type Queues<'a> = BTreeMap<Partition, VecDeque<&'a PartitionBatch>>;

/// A producer. After any error it is unknown what the brokers accepted, so it must be dropped.
pub(crate) struct Producer {
    client: Arc<Client>,
    transactional_id: Option<String>,
    coordinator: String,
    identity: ProducerId,
    /// The next sequence number of each partition that this identity writes.
    sequences: HashMap<Partition, i32>,
    topics: HashMap<Arc<str>, Topic>,
    /// When the open transaction began.
    began: Option<Instant>,
    last_offset: Option<i64>,
}

impl Producer {
    /// A new producer. When this returns, all earlier ones of the transactional id are fenced, and the coordinator has completed their
    /// transactions. Partitions may still lack the markers.
    pub(crate) async fn start(client: Arc<Client>, transactional_id: Option<String>) -> Result<Self> {
        let mut producer = Self { transactional_id, ..Self::plain(client) };
        producer.renew().await?;
        Ok(producer)
    }

    /// A producer that is not idempotent, and so needs no permission on the cluster. A retry may store a batch twice.
    pub(crate) fn plain(client: Arc<Client>) -> Self {
        let (transactional_id, coordinator, sequences, topics, began, last_offset) = Default::default();
        let identity = ProducerId::NONE;
        Self { client, transactional_id, coordinator, identity, sequences, topics, began, last_offset }
    }

    /// Acts as an earlier producer, to end its transaction. Fences none.
    pub(crate) async fn resume(client: Arc<Client>, id: String, identity: ProducerId) -> Result<Self> {
        let coordinator = client.coordinator(Coordinator::Transaction, &id).await?;
        Ok(Self { transactional_id: Some(id), coordinator, identity, ..Self::plain(client) })
    }

    pub(crate) fn id(&self) -> ProducerId {
        self.identity
    }

    /// The first offset of the batch that was acknowledged last.
    pub(crate) fn last_offset(&self) -> Option<i64> {
        self.last_offset
    }

    /// How old the open transaction will be when the brokers take more rows.
    pub(crate) fn age_at_next_write(&self) -> Duration {
        self.began.map_or(Duration::ZERO, |began| began.elapsed() + self.client.throttled())
    }

    /// Checks that this user may describe a transactional id, without fencing any producer.
    pub(crate) async fn probe(client: &Client, transactional_id: &str) -> Result<()> {
        client.coordinator(Coordinator::Transaction, transactional_id).await.map(drop)
    }

    /// Checks write permission with an empty request to a nonexistent partition: brokers authorize first.
    pub(crate) async fn probe_topic(client: &Client, topic: &str) -> Result<()> {
        let answer: ProduceResponse = client.request_any(PRODUCE, &EmptyProduce(topic)).await?;
        let all =
            answer.responses.iter().flat_map(|topic| &topic.partition_responses).map(|one| one.error_code);
        all.filter(|answer| *answer == ErrorCode::TopicAuthorizationFailed)
            .try_for_each(|answer| check(answer, format_args!("write to `{topic}`")))
    }

    /// Writes batches, in order per partition, and returns once all in-sync replicas have them.
    pub(crate) async fn send(&mut self, batches: &[PartitionBatch], retry: &mut Retry) -> Result<()> {
        // Before a transaction begins, so that the pause does not count against its timeout.
        self.await_quota(Channel::Produce).await;
        self.send_on(Channel::Produce, batches, retry).await
    }

    /// Writes the last record of a transaction, without waiting for a quota.
    pub(crate) async fn send_last(&mut self, record: PartitionBatch, retry: &mut Retry) -> Result<()> {
        self.send_on(Channel::LastRecord, &[record], retry).await
    }

    async fn await_quota(&self, channel: Channel) {
        let pause = self.client.throttled();
        if channel == Channel::Produce && !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    async fn send_on(
        &mut self,
        channel: Channel,
        batches: &[PartitionBatch],
        retry: &mut Retry,
    ) -> Result<()> {
        let mut queues = Queues::new();
        for packed in batches {
            queues.entry((packed.topic.clone(), packed.partition)).or_default().push_back(packed);
        }
        self.add_partitions(queues.keys().cloned().collect()).await?;
        while !queues.is_empty() {
            self.await_quota(channel).await;
            match self.round(channel, &mut queues).await {
                Ok(()) => retry.on_progress(),
                // A batch resent with the same sequence number is stored only once.
                Err(error) if is_unreachable(&error) || error.code() == codes::KAFKA_NOT_READY => {
                    self.topics.clear();
                    retry.pause(error).await?;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Ends the transaction; the markers follow. Repeating it with the same outcome succeeds until the epoch changes.
    pub(crate) async fn end(&self, outcome: Outcome) -> Result<()> {
        let Some(transactional_id) = self.transactional_id.clone() else { return Ok(()) };
        let ProducerId { id: producer_id, epoch: producer_epoch } = self.identity;
        let committed = outcome == Outcome::Commit;
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        let answer: EndTxnResponse =
            self.client.request(&self.coordinator, (ApiKey::EndTxn, 0, 3), &request).await?;
        let action = if committed { "commit a transaction" } else { "abort a transaction" };
        self.client.check_routed(answer.error_code, action)
    }

    /// Aborts the transaction unless it is committed, and says which it is.
    ///
    /// A transaction that times out is aborted under the next epoch. `next_is_unused` promises that no other one has that epoch.
    pub(crate) async fn resolve(mut self, next_is_unused: bool) -> Result<Outcome> {
        for outcome in [Outcome::Abort, Outcome::Commit] {
            match self.end(outcome).await {
                Err(error) if is_producer_ended(&error) && (next_is_unused || outcome == Outcome::Abort) => {}
                ended => return ended.map(|()| outcome),
            }
        }
        self.identity.epoch = self.identity.epoch.saturating_add(1);
        self.end(Outcome::Abort).await.map(|()| Outcome::Abort)
    }

    /// Takes the next epoch. This waits until the coordinator has completed the transaction, and no late request of it can become a part
    /// of the next.
    pub(crate) async fn renew(&mut self) -> Result<()> {
        (self.coordinator, self.identity) = retry_until_ready(|| self.next_identity()).await?;
        self.sequences.clear();
        self.began = None;
        Ok(())
    }

    async fn next_identity(&self) -> Result<(String, ProducerId)> {
        let request = InitProducerIdRequest {
            transactional_id: self.transactional_id.clone(),
            transaction_timeout_ms: self.client.settings.properties.transaction_ms,
            producer_id: self.identity.id,
            producer_epoch: self.identity.epoch,
            enable_2pc: false,
            keep_prepared_txn: false,
        };
        let api = (ApiKey::InitProducerId, 0, 4);
        let Some(id) = &self.transactional_id else {
            let answer: InitProducerIdResponse = self.client.request_any(api, &request).await?;
            check(answer.error_code, "start an idempotent producer")?;
            return Ok((String::new(), ProducerId { id: answer.producer_id, epoch: answer.producer_epoch }));
        };
        let coordinator = self.client.coordinator(Coordinator::Transaction, id).await?;
        let mut version = 0;
        let write = |agreed, out: &mut BytesMut| {
            version = agreed;
            request.encode_versioned(agreed, out)
        };
        let answer: InitProducerIdResponse =
            self.client.request_with(coordinator.as_str(), Channel::Other, api, write).await?;
        let (old, new) = (self.identity, ProducerId { id: answer.producer_id, epoch: answer.producer_epoch });
        // Before version 3 a fenced producer gets a new epoch too. Only the gap shows that another one came in between.
        let gap = old != ProducerId::NONE && new != ProducerId { epoch: old.epoch.saturating_add(1), ..old };
        let code = match answer.error_code {
            ErrorCode::None if version < 3 && gap => ErrorCode::ProducerFenced,
            code => code,
        };
        self.client.check_routed(code, format_args!("use the transactional id `{id}`"))?;
        Ok((coordinator, new))
    }

    /// Adds partitions to the transaction before they are first written.
    pub(crate) async fn add_partitions(&mut self, mut new: Vec<Partition>) -> Result<()> {
        new.retain(|key| !self.sequences.contains_key(key));
        self.sequences.extend(new.iter().map(|key| (key.clone(), 0)));
        let Some(transactional_id) = self.transactional_id.clone().filter(|_| !new.is_empty()) else {
            return Ok(());
        };
        self.began.get_or_insert_with(Instant::now);
        let topics = new
            .chunk_by(|a, b| a.0 == b.0)
            .map(|run| AddPartitionsToTxnTopic {
                name: run[0].0.to_string(),
                partitions: run.iter().map(|key| key.1).collect(),
            })
            .collect();
        let ProducerId { id: producer_id, epoch: producer_epoch } = self.identity;
        let request = AddPartitionsToTxnRequest { transactional_id, producer_id, producer_epoch, topics };
        let answer: AddPartitionsToTxnResponse =
            self.client.request(&self.coordinator, (ApiKey::AddPartitionsToTxn, 0, 3), &request).await?;
        let mut all: Vec<_> = answer
            .results
            .iter()
            .flat_map(|t| t.partitions.iter().map(|p| (&t.name, p.partition, p.error_code)))
            .collect();
        all.cold_sort_by_key(|(.., answer)| *answer == ErrorCode::OperationNotAttempted);
        all.into_iter().try_for_each(|(topic, partition, answer)| {
            self.client.check_routed(answer, format_args!("write to `{topic}/{partition}`"))
        })
    }

    /// Sends each leader one request with the first batch of its partitions, and dequeues those stored.
    async fn round(&mut self, channel: Channel, queues: &mut Queues<'_>) -> Result<()> {
        let mut requests = BTreeMap::<i32, (usize, Vec<&PartitionBatch>)>::new();
        for queue in queues.values() {
            let (bytes, batches) = requests.entry(self.leader(queue[0]).await?).or_default();
            if *bytes < REQUEST_BYTES {
                *bytes += queue[0].batch.bytes().len();
                batches.push(queue[0]);
            }
        }
        let sent: Vec<_> =
            requests.iter().map(|(leader, (_, batches))| self.produce(*leader, channel, batches)).collect();
        let mut outcome = Ok(());
        for stored in
            join_all(sent).await.into_iter().flat_map(|answer| answer.unwrap_or_else(|e| vec![Err(e)]))
        {
            let Ok((key, offset)) = stored else {
                outcome = outcome.and(stored.map(drop));
                continue;
            };
            let packed =
                queues.get_mut(&key).and_then(VecDeque::pop_front).expect("it was sent from its queue");
            self.last_offset = Some(offset);
            let sequence = self.sequences.entry(key).or_default();
            *sequence = sequence.wrapping_add(packed.batch.count()) & i32::MAX;
        }
        queues.retain(|_, queue| !queue.is_empty());
        outcome
    }

    async fn leader(&mut self, PartitionBatch { topic, partition, .. }: &PartitionBatch) -> Result<i32> {
        let of = |topic: &Topic| topic.leaders.get(*partition as usize).copied();
        if let Some(leader) = self.topics.get(topic).and_then(of) {
            return Ok(leader);
        }
        let found = self.client.topic(topic).await?.ok_or_else(|| topic_unavailable(topic))?;
        let leader = of(&found);
        self.topics.insert(topic.clone(), found);
        leader.ok_or_else(|| {
            let why = format!("the topic `{topic}` no longer has a partition {partition}");
            Error::unavailable(codes::KAFKA_PARTITION_AWAY, why).help("add partitions to it")
        })
    }

    /// For each batch, its partition and first offset if it was stored.
    async fn produce(
        &self,
        leader: i32,
        channel: Channel,
        batches: &[&PartitionBatch],
    ) -> Result<Vec<Result<(Partition, i64)>>> {
        let address = self.client.leader(leader, &batches[0].topic)?;
        let write = |_, out: &mut BytesMut| {
            self.write_request(batches, out);
            Ok(())
        };
        let answer: ProduceResponse =
            self.client.request_with(address.as_str(), channel, PRODUCE, write).await?;
        self.client.throttle(answer.throttle_time_ms);
        let all = answer
            .responses
            .iter()
            .flat_map(|t| t.partition_responses.iter().map(|p| ((&*t.name, p.index), p)));
        let all: HashMap<_, _> = all.collect();
        let stored = |PartitionBatch { topic, partition, .. }: &&PartitionBatch| {
            let action = format_args!("write to `{topic}/{partition}`");
            let answer = all.get(&(&**topic, *partition)).ok_or_else(|| not_ready(action))?;
            if answer.error_code != ErrorCode::DuplicateSequenceNumber {
                self.client.check_routed(answer.error_code, action)?;
            }
            Ok(((topic.clone(), *partition), answer.base_offset))
        };
        Ok(batches.iter().map(stored).collect())
    }

    /// Hand-encoded, so that each batch is copied once and stamped in place.
    fn write_request(&self, batches: &[&PartitionBatch], out: &mut BytesMut) {
        text(out, self.transactional_id.as_deref());
        out.put_i16(ALL_REPLICAS);
        out.put_i32(self.client.settings.properties.request_ms as i32);
        let topics = || batches.chunk_by(|a, b| a.topic == b.topic);
        out.put_i32(topics().count() as i32);
        out.reserve(batches.iter().map(|packed| packed.batch.bytes().len() + packed.topic.len() + 16).sum());
        for run in topics() {
            text(out, Some(&run[0].topic));
            out.put_i32(run.len() as i32);
            for PartitionBatch { topic, partition, batch, .. } in run {
                out.put_i32(*partition);
                out.put_i32(batch.bytes().len() as i32);
                let at = out.len();
                out.put_slice(batch.bytes());
                let sequence = self.sequences[&(topic.clone(), *partition)];
                set_producer(&mut out[at..], self.identity, sequence, self.transactional_id.is_some());
            }
        }
    }
}

/// A request to write no records to a topic.
struct EmptyProduce<'a>(&'a str);

impl VersionedEncode for EmptyProduce<'_> {
    fn encode_versioned(&self, _version: i16, out: &mut impl BufMut) -> krafka::Result<()> {
        let (timeout_ms, topics, partitions, partition, bytes) = (1000, 1, 1, i32::MAX, 0);
        text(out, None);
        out.put_i16(ALL_REPLICAS);
        [timeout_ms, topics].into_iter().for_each(|number| out.put_i32(number));
        text(out, Some(self.0));
        [partitions, partition, bytes].into_iter().for_each(|number| out.put_i32(number));
        Ok(())
    }
}

/// Appends a nullable string in the encoding of the older request versions.
pub(super) fn text(out: &mut impl BufMut, text: Option<&str>) {
    out.put_i16(text.map_or(-1, |text| text.len() as i16));
    out.put_slice(text.unwrap_or_default().as_bytes());
}
