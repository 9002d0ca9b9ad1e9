//! The committer: an epoch's batches and its record in the ledger, in one transaction.
//!
//! After any failure the session is dropped. Starting the next one ends the old transaction one way or the other, and the ledger then says which.

use std::sync::Arc;

use async_trait::async_trait;
use conveyor_connector_sdk::staged::Entry;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::sink::{Committer, SinkContext, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, Result};

use super::ledger::{Ledger, LedgerRecord};
use super::session::Session;
use super::stored;
use super::target::{Packers, Target};
use crate::retry::{Retry, retry_until_ready};
use crate::wire::{PartitionBatch, topic_unavailable};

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
            self.target.ensure(false).await?;
            retry_until_ready(|| self.ledger.ensure(false)).await?;
            self.ensured = true;
        }
        let topic_id = self.topic_id().await?;
        let (mut session, mut state) = match session {
            Some(session) => session,
            None => {
                let mut reader = self.ledger.reader();
                reader.catch_up().await?;
                // A zombie stops here, before it aborts the transaction of its successor.
                self.decide(&reader.committed()?, &topic_id, change)?;
                let (topic, clock) = (self.target.config.topic.clone(), self.context.clock.clone());
                let session = Session::start(reader, topic, clock, &mut self.retry).await?;
                let state = session.committed()?;
                (session, state)
            }
        };
        if let Some(entry) = self.decide(&state, &topic_id, change)? {
            if let Change::Commit(_, staged) = change {
                self.send(&mut session, staged).await?;
            }
            // Fetch the id again: it must be that of the topic that received the last rows.
            state = LedgerRecord { entry, topic_id: self.topic_id().await? };
            session.commit(&state, &mut self.retry).await?;
        }
        self.session = Some((session, state));
        Ok(())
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

    /// Sends each staged part while the next is loaded.
    async fn send(&mut self, session: &mut Session, staged: &[StagedRef]) -> Result<()> {
        let (mut known, mut loaded) = (Packers::new(), Vec::<PartitionBatch>::new());
        for part in staged {
            let (rows, ()) =
                tokio::try_join!(self.staging.get(part), session.send(&loaded, &mut self.retry))?;
            loaded = self.target.fit(&stored::batches(&rows)?, &mut known).await?;
        }
        session.send(&loaded, &mut self.retry).await
    }

    async fn topic_id(&self) -> Result<String> {
        let Some(name) = &self.target.config.topic else { return Ok(String::new()) };
        Ok(self.target.client.topic(name).await?.ok_or_else(|| topic_unavailable(name))?.id_text())
    }
}

/// Whether an entry's topic was deleted. A recreated topic is a new target that any pipeline may claim.
fn is_gone(state: &LedgerRecord, topic_id: &str) -> bool {
    !state.topic_id.is_empty() && state.topic_id != topic_id
}

#[async_trait]
impl Committer for Transactions {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let state = retry_until_ready(|| self.ledger.read()).await?.unwrap_or_default();
        let Some(name) = &self.target.config.topic else { return Ok(state.entry.epoch) };
        let topic_id = retry_until_ready(|| self.target.client.topic(name))
            .await?
            .map(|topic| topic.id_text())
            .unwrap_or_default();
        Ok(state.entry.epoch.filter(|_| !is_gone(&state, &topic_id)))
    }

    fn place(&self) -> Option<String> {
        Some(self.ledger.place())
    }

    async fn owner(&mut self) -> Result<Option<String>> {
        let state = retry_until_ready(|| self.ledger.read()).await?.unwrap_or_default();
        let is_free = state.entry.life.is_empty() || is_gone(&state, &self.topic_id().await?);
        Ok((!is_free).then_some(state.entry.life))
    }

    async fn claim(&mut self, by: &Holder) -> Result<()> {
        // Report unreachable brokers at once on start: an edit may have supplied their new address.
        retry_until_ready(|| self.target.client.topic(&self.ledger.topic)).await?;
        self.apply(Change::Claim(by)).await?;
        self.holder = Some(by.clone());
        Ok(())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.target.client.set_waiting(&waiting);
        self.retry.set_waiting(waiting);
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _last: bool) -> Result<()> {
        self.apply(Change::Commit(epoch, staged)).await
    }
}
