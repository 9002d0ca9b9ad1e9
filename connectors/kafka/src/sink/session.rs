//! A sink's transactional producer, which leaves no transaction hanging.
//!
//! A coordinator can complete a transaction although some partitions never got its marker. The producer's next marker would then decide
//! those rows: an aborted attempt would be committed, or a committed one aborted. So the outcome of each transaction is in the ledger
//! before the next producer epoch erases it at the coordinator, and missing markers are repeated before anything else is written.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::{Clock, Epoch, Error, Result};

use super::history::{Partitions, Phase, Status};
use super::ledger::{Ledger, LedgerRecord, Reader};
use crate::codes;
use crate::retry::Retry;
use crate::wire::{OpenPartition, Outcome, PartitionBatch, Producer, ProducerId, is_producer_ended};

/// After any error it must be dropped.
pub(super) struct Session {
    producer: Producer,
    log: Log,
}

/// The ledger, with a producer that writes statuses outside of transactions.
pub(super) struct Log {
    reader: Reader,
    writer: Producer,
    /// The epoch that is being published.
    epoch: Option<Epoch>,
    clock: Arc<dyn Clock>,
}

impl Session {
    /// Fences all earlier producers of the sink, and ends their last transaction in every partition.
    pub(super) async fn start(mut log: Log, retry: &mut Retry) -> Result<Self> {
        let (client, id) = (log.reader.ledger.client.clone(), log.reader.ledger.key.clone());
        match log.record_outcome(retry).await {
            // Its epoch is over, so the coordinator has no outcome. The ledger may, after the fence.
            Err(error) if is_producer_ended(&error) => {}
            recorded => recorded?,
        }
        let mut session = Self { producer: Producer::start(client, Some(id)).await?, log };
        // An earlier producer may have committed until now.
        session.log.append(None, retry).await?;
        session.settle(retry).await?;
        Ok(session)
    }

    /// The ledger's committed record.
    pub(super) fn committed(&self) -> Result<LedgerRecord> {
        self.log.committed()
    }

    /// Names the epoch that the following transactions publish.
    pub(super) fn set_epoch(&mut self, epoch: Option<Epoch>) {
        self.log.epoch = epoch;
    }

    /// How old the open transaction will be when the brokers take more rows.
    pub(super) fn age_at_next_write(&self) -> Duration {
        self.producer.age_at_next_write()
    }

    /// Adds rows to the transaction.
    pub(super) async fn send(&mut self, batches: &[PartitionBatch], retry: &mut Retry) -> Result<()> {
        if !batches.is_empty() {
            self.announce(batches, retry).await?;
        }
        self.producer.send(batches, retry).await
    }

    /// Commits the rows with this record, and returns when every partition has the marker.
    pub(super) async fn commit(&mut self, state: &LedgerRecord, retry: &mut Retry) -> Result<()> {
        self.announce(&[], retry).await?;
        let record = self.log.reader.ledger.record(state, &*self.log.clock);
        self.producer.send_last(record, retry).await?;
        self.producer.end(Outcome::Commit).await?;
        self.log.set_phase(self.producer.id(), Phase::Committed, retry).await?;
        self.producer.renew().await?;
        self.settle(retry).await
    }

    /// Records the transaction and its partitions before they are written.
    async fn announce(&mut self, batches: &[PartitionBatch], retry: &mut Retry) -> Result<()> {
        let producer = self.producer.id();
        let known = self.log.reader.history.status.as_ref().filter(|status| status.producer == producer);
        let mut partitions = known.map(|status| status.partitions.clone()).unwrap_or_default();
        for batch in batches {
            partitions.entry(batch.topic.to_string()).or_default().insert(batch.partition);
        }
        if known.is_some_and(|status| status.partitions == partitions) {
            return Ok(());
        }
        self.log.write(Status { producer, phase: Phase::Writing, partitions }, retry).await
    }

    /// Makes sure that the last transaction, which the coordinator has completed, is open in no partition.
    async fn settle(&mut self, retry: &mut Retry) -> Result<()> {
        self.log.reader.catch_up().await?;
        if self.log.reader.history.phase() == Some(Phase::Recommitting) {
            return Err(self.log.in_doubt("Kafka may have aborted a part of it after it was committed", &[]));
        }
        let open = self.log.open_partitions().await?;
        let history = &self.log.reader.history;
        if open.is_empty() && history.open_record().is_none() {
            return Ok(());
        }
        // Markers do not end the transactions of another producer id.
        let same_id = history.last_producer().is_some_and(|last| last.id == self.producer.id().id);
        match history.outcome(&open).filter(|_| same_id) {
            None => return self.log.await_others(open, retry).await,
            Some(Outcome::Abort) => {
                self.log.repeat_markers(&mut self.producer, &open, Outcome::Abort).await?
            }
            Some(Outcome::Commit) => {
                self.log.set_phase(self.producer.id(), Phase::Recommitting, retry).await?;
                self.log.repeat_markers(&mut self.producer, &open, Outcome::Commit).await?;
                self.log.set_phase(self.producer.id(), Phase::Committed, retry).await?;
            }
        }
        self.producer.renew().await?;
        self.log.reader.catch_up().await?;
        // Where the owner of an open transaction is unknown, the offset that the marker takes shows that it has arrived.
        let mut left = self.log.open_partitions().await?;
        left.retain(|now| {
            now.epoch.is_some() || open.iter().any(|old| old.partition == now.partition && old.end == now.end)
        });
        if left.is_empty() && self.log.reader.history.open_record().is_none() {
            return Ok(());
        }
        Err(self.log.still_open(&left))
    }
}

impl Log {
    /// Reads the ledger to an end that a write has confirmed: a broker that was replaced as its leader still serves reads.
    pub(super) async fn open(
        ledger: &Ledger,
        epoch: Option<Epoch>,
        clock: Arc<dyn Clock>,
        retry: &mut Retry,
    ) -> Result<Self> {
        let mut log =
            Self { reader: ledger.reader(), writer: Producer::plain(ledger.client.clone()), epoch, clock };
        log.append(None, retry).await?;
        log.reader.catch_up().await?;
        Ok(log)
    }

    /// The ledger's committed record.
    pub(super) fn committed(&self) -> Result<LedgerRecord> {
        self.reader.committed()
    }

    /// Ends a transaction whose outcome the ledger does not show, under its own producer epoch, and records how it ended.
    async fn record_outcome(&mut self, retry: &mut Retry) -> Result<()> {
        let (ledger, history) = (&self.reader.ledger, &self.reader.history);
        let Some(last) = history.last_producer() else { return Ok(()) };
        let resume = || Producer::resume(ledger.client.clone(), ledger.key.clone(), last);
        let phase = match history.phase() {
            Some(Phase::Recommitting) => {
                let open = self.open_partitions().await?;
                self.repeat_markers(&mut resume().await?, &open, Outcome::Commit).await?;
                Phase::Committed
            }
            None | Some(Phase::Writing) if history.open_record().is_some() => {
                match resume().await?.resolve(history.status.is_some()).await? {
                    Outcome::Commit => Phase::Committed,
                    Outcome::Abort => Phase::Aborted,
                }
            }
            _ => return Ok(()),
        };
        self.set_phase(last, phase, retry).await
    }

    /// Writes markers to these partitions and the ledger, with a transaction that has no records.
    async fn repeat_markers(
        &self,
        by: &mut Producer,
        open: &[OpenPartition],
        outcome: Outcome,
    ) -> Result<()> {
        let ledger = (self.reader.ledger.topic.clone(), 0);
        by.add_partitions(open.iter().map(|open| open.partition.clone()).chain([ledger]).collect()).await?;
        by.end(outcome).await
    }

    /// Without a known outcome nothing can be repaired: waits until the open transactions have ended, which shows that they were others'.
    async fn await_others(&self, mut open: Vec<OpenPartition>, retry: &mut Retry) -> Result<()> {
        if self.reader.history.open_record().is_some() || open.iter().any(|open| open.epoch.is_some()) {
            return Err(
                self.in_doubt("it is still open, and Kafka cannot tell or repeat how it ended", &open)
            );
        }
        while !open.is_empty() {
            retry.pause(self.still_open(&open)).await?;
            let now = self.open_partitions().await?;
            open.retain(|old| now.iter().any(|now| now.partition == old.partition && now.stable < old.end));
        }
        Ok(())
    }

    /// The partitions of the last transaction; without a status, all of the sink's topic.
    async fn partitions(&self) -> Result<Partitions> {
        if let Some(status) = &self.reader.history.status {
            return Ok(status.partitions.clone());
        }
        let Some(name) = &self.reader.ledger.target else { return Ok(Partitions::new()) };
        let topic = self.reader.ledger.client.topic(name).await?;
        Ok(topic.map(|topic| (name.clone(), (0..topic.partitions()).collect())).into_iter().collect())
    }

    async fn open_partitions(&self) -> Result<Vec<OpenPartition>> {
        let (client, mut open) = (&self.reader.ledger.client, Vec::new());
        let Some(last) = self.reader.history.last_producer() else { return Ok(open) };
        for (name, partitions) in self.partitions().await? {
            let Some(topic) = client.topic(&name).await? else { continue };
            let partitions: Vec<i32> = partitions.range(..topic.partitions()).copied().collect();
            open.extend(client.open_partitions(&topic, &partitions, last.id).await?);
        }
        Ok(open)
    }

    async fn set_phase(&mut self, producer: ProducerId, phase: Phase, retry: &mut Retry) -> Result<()> {
        self.write(Status { producer, phase, partitions: self.partitions().await? }, retry).await
    }

    async fn write(&mut self, status: Status, retry: &mut Retry) -> Result<()> {
        self.append(Some(&status), retry).await?;
        self.reader.history.apply_status(status);
        Ok(())
    }

    /// Writes a record outside of transactions. Every later read must reach it.
    async fn append(&mut self, status: Option<&Status>, retry: &mut Retry) -> Result<()> {
        self.writer.send(&[self.reader.ledger.note(self.epoch, status, &*self.clock)], retry).await?;
        self.reader.confirmed = self.writer.last_offset();
        Ok(())
    }

    fn still_open(&self, open: &[OpenPartition]) -> Error {
        let why = format!("a transaction that may be the sink's is still open in {}", self.names(open));
        Error::unavailable(codes::KAFKA_TRANSACTION_OPEN, why).help(
            "if other producers write transactions there, grant the sink Read on the topic; otherwise see `kafka-transactions.sh find-hanging`",
        )
    }

    fn in_doubt(&self, cause: &str, open: &[OpenPartition]) -> Error {
        let why = "the sink's last transaction is in doubt: to continue could lose or duplicate its rows";
        Error::corrupt(codes::KAFKA_TRANSACTION_IN_DOUBT, why)
            .in_split(self.reader.ledger.place())
            .because(format!("{cause}; see {}", self.names(open)))
            .help("docs/systems/kafka.md says how to resolve it, under \"Hanging transactions\"")
    }

    /// These partitions, or else the ledger's.
    fn names(&self, open: &[OpenPartition]) -> String {
        let names: Vec<_> =
            open.iter().map(|open| format!("`{}/{}`", open.partition.0, open.partition.1)).collect();
        if names.is_empty() { format!("`{}/0`", self.reader.ledger.topic) } else { names.join(", ") }
    }
}
