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

use super::ledger::{Ledger, Noted};
use super::session::Session;
use super::stored;
use super::target::{Packers, Target};
use crate::patience::{Patience, briefly};
use crate::wire::{Packed, topic_away};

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
    patience: Patience,
    holder: Option<Holder>,
    /// The topics were made. One that is deleted later is not made again behind an operator's back.
    ensured: bool,
    /// A producer with what the ledger says. No other can change that without fencing this one.
    session: Option<(Session, Noted)>,
}

impl Transactions {
    /// Touches nothing: a router opens committers only to look.
    pub(super) fn new(
        target: Target,
        ledger: Ledger,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Self {
        let patience = target.config.connection.patience();
        Self { target, ledger, context, staging, patience, holder: None, ensured: false, session: None }
    }

    async fn apply(&mut self, change: Change<'_>) -> Result<()> {
        while let Err(error) = self.attempt(change).await {
            self.patience.pause(error).await?;
        }
        self.patience.done();
        Ok(())
    }

    async fn attempt(&mut self, change: Change<'_>) -> Result<()> {
        let session = self.session.take();
        if !self.ensured {
            self.target.ensure(false).await?;
            briefly(|| self.ledger.ensure(false)).await?;
            self.ensured = true;
        }
        let topic_id = self.topic_id().await?;
        let (mut session, mut noted) = match session {
            Some(session) => session,
            None => {
                let mut reader = self.ledger.reader();
                reader.catch_up().await?;
                // A zombie stops here, before it aborts the transaction of its successor.
                self.decide(&reader.committed()?, &topic_id, change)?;
                let (topic, clock) = (self.target.config.topic.clone(), self.context.clock.clone());
                let session = Session::start(reader, topic, clock, &mut self.patience).await?;
                let noted = session.committed()?;
                (session, noted)
            }
        };
        if let Some(entry) = self.decide(&noted, &topic_id, change)? {
            if let Change::Commit(_, staged) = change {
                self.send(&mut session, staged).await?;
            }
            // Asked again: it must name the topic that has got the last rows.
            noted = Noted { entry, topic_id: self.topic_id().await? };
            session.commit(&noted, &mut self.patience).await?;
        }
        self.session = Some((session, noted));
        Ok(())
    }

    /// The entry to write, unless the change is made already.
    fn decide(&self, noted: &Noted, topic_id: &str, change: Change<'_>) -> Result<Option<Entry>> {
        let entry = match change {
            Change::Commit(epoch, _) => {
                return noted.entry.committed(epoch, self.context.incarnation, self.holder.as_ref());
            }
            Change::Claim(by) if is_gone(noted, topic_id) => Entry::default().claimed(by, ""),
            Change::Claim(by) => {
                noted.entry.claimed(by, "delete the sink's topic, or set another `transactionalIdPrefix`")
            }
        };
        Ok(Some(entry.map_err(|e| e.in_split(self.ledger.place()))?).filter(|entry| *entry != noted.entry))
    }

    /// Sends each staged part while the next is loaded.
    async fn send(&mut self, session: &mut Session, staged: &[StagedRef]) -> Result<()> {
        let (mut known, mut loaded) = (Packers::new(), Vec::<Packed>::new());
        for part in staged {
            let (rows, ()) =
                tokio::try_join!(self.staging.get(part), session.send(&loaded, &mut self.patience))?;
            loaded = self.target.fit(&stored::batches(&rows)?, &mut known).await?;
        }
        session.send(&loaded, &mut self.patience).await
    }

    async fn topic_id(&self) -> Result<String> {
        let Some(name) = &self.target.config.topic else { return Ok(String::new()) };
        Ok(self.target.client.topic(name).await?.ok_or_else(|| topic_away(name))?.id_text())
    }
}

/// Whether the topic that an entry speaks of was deleted: a new one is a new target, free for any pipeline.
fn is_gone(noted: &Noted, topic_id: &str) -> bool {
    !noted.topic_id.is_empty() && noted.topic_id != topic_id
}

#[async_trait]
impl Committer for Transactions {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        let noted = briefly(|| self.ledger.read()).await?.unwrap_or_default();
        let Some(name) = &self.target.config.topic else { return Ok(noted.entry.epoch) };
        let topic_id = briefly(|| self.target.client.topic(name))
            .await?
            .map(|topic| topic.id_text())
            .unwrap_or_default();
        Ok(noted.entry.epoch.filter(|_| !is_gone(&noted, &topic_id)))
    }

    fn place(&self) -> Option<String> {
        Some(self.ledger.place())
    }

    async fn owner(&mut self) -> Result<Option<String>> {
        let noted = briefly(|| self.ledger.read()).await?.unwrap_or_default();
        let is_free = noted.entry.life.is_empty() || is_gone(&noted, &self.topic_id().await?);
        Ok((!is_free).then_some(noted.entry.life))
    }

    async fn claim(&mut self, by: &Holder) -> Result<()> {
        // Brokers that a start cannot reach are reported at once: an edit may have brought their new address.
        briefly(|| self.target.client.topic(&self.ledger.topic)).await?;
        self.apply(Change::Claim(by)).await?;
        self.holder = Some(by.clone());
        Ok(())
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.target.client.tell(&waiting);
        self.patience.tell(waiting);
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _last: bool) -> Result<()> {
        self.apply(Change::Commit(epoch, staged)).await
    }
}
