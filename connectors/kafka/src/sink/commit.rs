//! The committer: an epoch's batches and its record in the ledger, in one transaction, or in several if it takes too long.
//!
//! After any failure the session is dropped. Starting the next one ends the old transaction one way or the other, and the ledger then says which.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_connector_sdk::staged::Entry;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::results::ResultEpoch;
use conveyor_model::sink::{Committer, CommitterAbilities, ResultTarget, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Result};

use super::ledger::{Ledger, LedgerRecord, Partial};
use super::session::{Log, Session};
use super::stored;
use super::target::{Packers, Target};
use crate::retry::{Retry, retry_over_failover};
use crate::wire::{PartitionBatch, topic_unavailable};

/// A transaction takes no more rows once this fraction of its timeout has passed.
const TIMEOUT_SHARE: u32 = 4;
/// Bytes that are sent between two looks at the time, for each millisecond of the timeout. At 128 kB/s they take a quarter of it.
const STEP_BYTES_PER_MS: usize = 32;

/// What a transaction is for.
#[derive(Clone, Copy)]
enum Change<'a> {
    Claim(&'a Holder),
    Commit(Epoch, &'a [StagedRef]),
}

pub(super) struct Transactions {
    target: Target,
    ledger: Ledger,
    context: SinkContext,
    staging: Arc<dyn Staging>,
    retry: Retry,
    holder: Option<Holder>,
    /// Whether the topics were created. One that an operator deletes later is not silently recreated.
    ensured: bool,
    /// A producer and the ledger's state, which no other producer can change without fencing this one.
    session: Option<(Session, LedgerRecord)>,
}

impl Transactions {
    /// Has no side effects: a router opens committers just to inspect them.
    pub(super) fn new(
        target: Target,
        ledger: Ledger,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Self {
        let retry = target.config.connection.retry();
        Self { target, ledger, context, staging, retry, holder: None, ensured: false, session: None }
    }

    async fn apply(&mut self, change: Change<'_>) -> Result<()> {
        while let Err(error) = self.attempt(change).await {
            self.retry.pause(error).await?;
        }
        self.retry.done();
        Ok(())
    }

    async fn attempt(&mut self, change: Change<'_>) -> Result<()> {
        let session = self.session.take();
        if !self.ensured {
            self.ensure().await?;
        }
        let topic_id = self.topic_id().await?;
        let epoch = match change {
            Change::Claim(_) => None,
            Change::Commit(epoch, _) => Some(epoch),
        };
        let (mut session, mut state) = match session {
            Some(session) => session,
            None => {
                let log = Log::open(&self.ledger, epoch, self.context.clock.clone(), &mut self.retry).await?;
                // A zombie stops here, before it aborts the transaction of its successor.
                self.decide(&log.committed()?, &topic_id, change)?;
                let session = Session::start(log, &mut self.retry).await?;
                let state = session.committed()?;
                (session, state)
            }
        };
        session.set_epoch(epoch);
        if epoch.is_none() && is_keyed_result(&self.context.schema) && self.starts_anew(&state, &topic_id) {
            self.target.check_empty().await?;
        }
        if let Some(entry) = self.decide(&state, &topic_id, change)? {
            let partial = match change {
                Change::Claim(_) => state.partial.filter(|_| !is_gone(&state, &topic_id)),
                Change::Commit(epoch, staged) => {
                    let from = state.partial.filter(|partial| partial.epoch == epoch);
                    let from = from.unwrap_or(Partial { epoch, parts: 0, batches: 0 });
                    let meanwhile = Entry { epoch: state.entry.epoch, ..entry.clone() };
                    self.send(&mut session, staged, from, &meanwhile).await?;
                    None
                }
            };
            state = self.commit_with(&mut session, entry, partial).await?;
        }
        self.session = Some((session, state));
        Ok(())
    }

    async fn ensure(&mut self) -> Result<()> {
        retry_over_failover(&self.target.client, || self.target.ensure(false)).await?;
        retry_over_failover(&self.target.client, || self.ledger.ensure(false)).await?;
        if let Some(warning) = self.ledger.replica_warning().await? {
            tracing::warn!("{warning}");
        }
        self.ensured = true;
        Ok(())
    }

    /// Whether the topic has nothing from this run, not even an aborted transaction.
    fn starts_anew(&self, state: &LedgerRecord, topic_id: &str) -> bool {
        let newest = state.partial.map(|partial| partial.epoch).or(state.entry.epoch);
        state.entry.life.is_empty()
            || is_gone(state, topic_id)
            || newest.is_some() && newest <= self.context.forgotten
    }

    /// Commits the open transaction with this record.
    async fn commit_with(
        &mut self,
        session: &mut Session,
        entry: Entry,
        partial: Option<Partial>,
    ) -> Result<LedgerRecord> {
        // Fetch the id again: it must be that of the topic that received the last rows.
        let state = LedgerRecord { entry, topic_id: self.topic_id().await?, partial };
        session.commit(&state, &mut self.retry).await?;
        self.retry.done();
        Ok(state)
    }

    /// The entry to write, unless the change is already applied.
    fn decide(&self, state: &LedgerRecord, topic_id: &str, change: Change<'_>) -> Result<Option<Entry>> {
        let entry = match change {
            Change::Commit(epoch, _) => {
                return state.entry.committed(epoch, self.context.incarnation, self.holder.as_ref());
            }
            Change::Claim(by) if is_gone(state, topic_id) => Entry::default().claimed(by, ""),
            Change::Claim(by) => {
                state.entry.claimed(by, "delete the sink's topic, or set another `transactionalIdPrefix`")
            }
        };
        Ok(Some(entry.map_err(|e| e.in_split(self.ledger.place()))?).filter(|entry| *entry != state.entry))
    }

    /// Sends what follows `next`, each staged part while the one after it is loaded. `meanwhile` is the entry until the epoch is complete.
    async fn send(
        &mut self,
        session: &mut Session,
        staged: &[StagedRef],
        mut next: Partial,
        meanwhile: &Entry,
    ) -> Result<()> {
        let (staging, mut known) = (self.staging.clone(), Packers::new());
        let mut loaded = load(&*staging, staged.get(next.parts)).await?;
        while next.parts < staged.len() {
            let following = load(&*staging, staged.get(next.parts + 1));
            let sent = self.send_part(session, &loaded, next, meanwhile, &mut known);
            let (batches, ()) = tokio::try_join!(following, sent)?;
            (loaded, next.parts, next.batches) = (batches, next.parts + 1, 0);
        }
        Ok(())
    }

    /// Sends the rest of a part, and commits in between whenever the transaction has used its share of the timeout.
    async fn send_part(
        &mut self,
        session: &mut Session,
        part: &[PartitionBatch],
        mut next: Partial,
        meanwhile: &Entry,
        known: &mut Packers,
    ) -> Result<()> {
        let timeout_ms = self.target.config.connection.properties.transaction_ms as usize;
        let share = Duration::from_millis(timeout_ms as u64) / TIMEOUT_SHARE;
        while next.batches < part.len() {
            if session.age_at_next_write() >= share {
                self.commit_with(session, meanwhile.clone(), Some(next)).await?;
            }
            let step = first_step(&part[next.batches..], timeout_ms * STEP_BYTES_PER_MS);
            session.send(&self.target.fit(step, known).await?, &mut self.retry).await?;
            next.batches += step.len();
        }
        Ok(())
    }

    async fn read(&self) -> Result<LedgerRecord> {
        Ok(retry_over_failover(&self.target.client, || self.ledger.read()).await?.unwrap_or_default())
    }

    async fn topic_id(&self) -> Result<String> {
        let Some(name) = &self.target.config.topic else { return Ok(String::new()) };
        Ok(self.target.client.topic(name).await?.ok_or_else(|| topic_unavailable(name))?.id_text())
    }
}

async fn load(staging: &dyn Staging, part: Option<&StagedRef>) -> Result<Vec<PartitionBatch>> {
    let Some(part) = part else { return Ok(Vec::new()) };
    stored::batches(&staging.get(part).await?)
}

/// The first batches that can be sent at once, which is one for each partition, within `max_bytes` but at least one.
fn first_step(batches: &[PartitionBatch], max_bytes: usize) -> &[PartitionBatch] {
    let (mut partitions, mut bytes) = (HashSet::new(), 0);
    for (at, packed) in batches.iter().enumerate() {
        bytes += packed.batch.bytes().len();
        if !partitions.insert((&packed.topic, packed.partition)) || (at > 0 && bytes > max_bytes) {
            return &batches[..at];
        }
    }
    batches
}

/// Whether an entry's topic was deleted. A recreated topic is a new target that any pipeline may claim.
fn is_gone(state: &LedgerRecord, topic_id: &str) -> bool {
    !state.topic_id.is_empty() && state.topic_id != topic_id
}

#[async_trait]
impl Committer for Transactions {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let state = self.read().await?;
        let Some(name) = &self.target.config.topic else { return Ok(state.entry.epoch) };
        let topic_id = retry_over_failover(&self.target.client, || self.target.client.topic(name))
            .await?
            .map(|topic| topic.id_text())
            .unwrap_or_default();
        Ok(state.entry.epoch.filter(|_| !is_gone(&state, &topic_id)))
    }

    fn place(&self) -> Option<String> {
        Some(self.ledger.place())
    }

    async fn other_sinks(&mut self) -> Vec<String> {
        // A sink that has written under its own name is refused for that record.
        if self.ledger().await.is_ok_and(|epoch| epoch.is_some()) {
            return Vec::new();
        }
        let keys = async { self.ledger.other_keys(&self.topic_id().await?).await }.await.unwrap_or_default();
        let is_sink =
            |key: &str, name: &str| self.target.config.transactional_id(&self.context.pipeline, name) == key;
        keys.iter()
            .filter_map(|key| key.rsplit('/').nth(1).filter(|name| is_sink(key, name)))
            .map(str::to_owned)
            .collect()
    }

    async fn owner(&mut self) -> Result<Option<String>> {
        let state = self.read().await?;
        let is_free = state.entry.life.is_empty() || is_gone(&state, &self.topic_id().await?);
        Ok((!is_free).then_some(state.entry.life))
    }

    async fn claim(&mut self, by: &Holder) -> Result<()> {
        // Report unreachable brokers at once on start: an edit may have supplied their new address.
        retry_over_failover(&self.target.client, || self.target.client.topic(&self.ledger.topic)).await?;
        self.apply(Change::Claim(by)).await?;
        self.holder = Some(by.clone());
        Ok(())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.target.client.set_waiting(&waiting);
        self.retry.set_waiting(waiting);
    }

    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        Some(self)
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _last: bool) -> Result<()> {
        self.apply(Change::Commit(epoch, staged)).await
    }
}

impl CommitterAbilities for Transactions {
    /// Only with a single topic.
    fn as_result_target(&mut self) -> Option<&mut dyn ResultTarget> {
        self.target.config.topic.as_ref()?;
        Some(self)
    }
}

#[async_trait]
impl ResultTarget for Transactions {
    async fn is_empty(&mut self) -> Result<bool> {
        let Some(name) = &self.target.config.topic else { return Ok(false) };
        self.target.is_empty(name).await
    }

    async fn can_replace_result(&mut self) -> Result<bool> {
        Ok(false)
    }

    fn set_result(&mut self, _: ResultEpoch) {}
}
