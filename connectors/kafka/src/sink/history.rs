//! What the ledger says about one sink: its committed value, and how its last transaction ended. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::wire::{OpenPartition, Outcome, ProducerId};

/// Partitions by topic.
pub(super) type Partitions = BTreeMap<String, BTreeSet<i32>>;

/// How far a transaction has come. For one producer epoch, a later variant replaces an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Phase {
    Writing,
    /// An empty transaction repeats the commit markers of the one before. If it is aborted, rows may be lost.
    Recommitting,
    Committed,
    Aborted,
}

/// A record about a transaction. It is written outside of the transaction, so it is readable whatever happens to the markers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) producer: ProducerId,
    pub(super) phase: Phase,
    /// Every partition that may have rows of the transaction.
    pub(super) partitions: Partitions,
}

impl Status {
    fn progress(&self) -> (i16, Phase, usize) {
        (self.producer.epoch, self.phase, self.partitions.values().map(BTreeSet::len).sum())
    }
}

/// The state after the ledger's records and markers, applied in their order.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The last committed value.
    pub(super) value: Option<Bytes>,
    committed_by: Option<ProducerId>,
    /// The last transactional record, until a marker follows it.
    open: Option<(ProducerId, Option<Bytes>)>,
    /// Of the last transaction. Release 0.2 writes none.
    pub(super) status: Option<Status>,
}

impl History {
    /// Applies a record with the sink's key. One outside of a transaction is an operator's, and overrides all before it.
    pub(super) fn apply_record(&mut self, transaction: Option<ProducerId>, value: Option<Bytes>) {
        let Some(producer) = transaction else { return *self = Self { value, ..Self::default() } };
        self.status.take_if(|status| status.producer != producer && !status.producer.fences(producer));
        self.open = Some((producer, value));
    }

    /// Applies a marker. As in Kafka, it ends the open transaction of its producer id, whatever the epoch.
    pub(super) fn apply_marker(&mut self, producer_id: i64, outcome: Outcome) {
        if let Some((producer, value)) = self.open.take_if(|(producer, _)| producer.id == producer_id)
            && outcome == Outcome::Commit
        {
            (self.committed_by, self.value) = (Some(producer), value);
        }
    }

    /// Applies a status unless it is stale. Brokers do not fence these records, so zombies and delayed requests can write them.
    pub(super) fn apply_status(&mut self, new: Status) {
        let fenced = self.open_record().or(self.committed_by).is_some_and(|last| last.fences(new.producer));
        let is_newer = |old: &Status| old.producer.id == new.producer.id && old.progress() > new.progress();
        if !fenced && !self.status.as_ref().is_some_and(is_newer) {
            self.status = Some(new);
        }
    }

    /// The producer of a record that has no marker yet.
    pub(super) fn open_record(&self) -> Option<ProducerId> {
        self.open.as_ref().map(|(producer, _)| *producer)
    }

    /// The producer of the last transaction that the ledger knows of.
    pub(super) fn last_producer(&self) -> Option<ProducerId> {
        self.status.as_ref().map(|status| status.producer).or(self.open_record()).or(self.committed_by)
    }

    pub(super) fn phase(&self) -> Option<Phase> {
        self.status.as_ref().map(|status| status.phase)
    }

    /// How the last transaction ended, after its producer was fenced; `None` if that is not certain.
    pub(super) fn outcome(&self, open: &[OpenPartition]) -> Option<Outcome> {
        let Some(status) = &self.status else {
            // Every transaction has an epoch of its own, and every committed one has a record in the ledger.
            let committed = self.committed_by.filter(|_| self.open.is_none())?.epoch;
            let all = |holds: fn(&i16, &i16) -> bool| {
                open.iter().all(|partition| partition.epoch.is_some_and(|epoch| holds(&epoch, &committed)))
            };
            return all(i16::eq).then_some(Outcome::Commit).or(all(i16::gt).then_some(Outcome::Abort));
        };
        match status.phase {
            Phase::Committed => Some(Outcome::Commit),
            Phase::Aborted => Some(Outcome::Abort),
            Phase::Recommitting => None,
            Phase::Writing if self.open.is_some() => status.partitions.is_empty().then_some(Outcome::Abort),
            Phase::Writing if self.committed_by == Some(status.producer) => Some(Outcome::Commit),
            Phase::Writing => Some(Outcome::Abort),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Abort, Commit};
    use super::Phase::{Aborted, Committed, Recommitting, Writing};
    use super::*;

    /// What the ledger holds; the numbers are producer epochs.
    #[derive(Clone, Copy)]
    enum Logged {
        Record(i16),
        Marker(Outcome),
        State(i16, Phase),
        ByHand,
    }
    use Logged::{ByHand, Marker, Record, State};

    fn status(epoch: i16, phase: Phase) -> Status {
        Status {
            producer: ProducerId { id: 7, epoch },
            phase,
            partitions: [("t".into(), [0, 2].into())].into(),
        }
    }

    /// After a committed transaction of epoch 1.
    fn history(log: &[Logged]) -> History {
        let mut history = History::default();
        for logged in [Record(1), Marker(Commit)].iter().chain(log) {
            match *logged {
                Record(epoch) => {
                    history.apply_record(Some(ProducerId { id: 7, epoch }), Some(epoch.to_string().into()));
                }
                Marker(outcome) => history.apply_marker(7, outcome),
                State(epoch, phase) => history.apply_status(status(epoch, phase)),
                ByHand => history.apply_record(None, Some("by hand".into())),
            }
        }
        history
    }

    fn outcome(log: &[Logged], epochs: &[Option<i16>]) -> Option<Outcome> {
        let open = |&epoch| OpenPartition { partition: ("t".into(), 0), stable: 0, end: 1, epoch };
        history(log).outcome(&epochs.iter().map(open).collect::<Vec<_>>())
    }

    #[test]
    fn the_outcome_is_that_of_the_marker_or_the_status_and_never_a_guess() {
        let after_writing = |log: &[Logged]| outcome(&[&[State(2, Writing)], log].concat(), &[None]);
        assert_eq!(after_writing(&[]), Some(Abort), "the record precedes the commit");
        assert_eq!(after_writing(&[Record(2), Marker(Commit)]), Some(Commit));
        assert_eq!(after_writing(&[Record(2), Marker(Abort)]), Some(Abort));
        assert_eq!(after_writing(&[Record(2)]), None);
        assert_eq!(after_writing(&[Record(2), State(2, Committed)]), Some(Commit));
        assert_eq!(after_writing(&[Record(2), State(2, Aborted)]), Some(Abort));
        assert_eq!(after_writing(&[Record(2), State(2, Committed), State(3, Recommitting)]), None);
        assert_eq!(after_writing(&[Record(2), State(3, Recommitting), State(3, Committed)]), Some(Commit));
    }

    #[test]
    fn a_transaction_without_rows_can_always_be_aborted() {
        let mut history = history(&[Record(2)]);
        history.apply_status(Status { partitions: Partitions::new(), ..status(2, Writing) });
        assert_eq!(history.outcome(&[]), Some(Abort));
    }

    #[test]
    fn stale_statuses_are_ignored() {
        assert_eq!(outcome(&[State(3, Writing), State(2, Committed)], &[None]), Some(Abort));
        assert_eq!(outcome(&[Record(2), State(2, Committed), State(2, Writing)], &[None]), Some(Commit));
        // Compaction has left only the stale one.
        assert_eq!(outcome(&[State(1, Writing)], &[None]), Some(Commit));
        assert_eq!(outcome(&[Record(3), Marker(Commit), State(2, Writing)], &[None]), None);
        let mut history = history(&[State(2, Writing)]);
        history.apply_status(Status { partitions: Partitions::new(), ..status(2, Writing) });
        assert_eq!(history.status, Some(status(2, Writing)));
    }

    #[test]
    fn without_a_status_only_producer_epochs_tell_the_outcome() {
        assert_eq!(outcome(&[], &[Some(1), Some(1)]), Some(Commit));
        assert_eq!(outcome(&[], &[Some(2), Some(3)]), Some(Abort));
        for epochs in [[Some(1), Some(2)], [Some(2), None], [Some(0), Some(0)]] {
            assert_eq!(outcome(&[], &epochs), None);
        }
        assert_eq!(outcome(&[State(1, Committed), Record(2)], &[Some(2)]), None, "after a downgrade");
    }

    #[test]
    fn only_a_commit_of_its_producer_or_an_operator_changes_the_value() {
        let mut open = history(&[Record(2)]);
        open.apply_marker(8, Commit);
        assert_eq!(open.value.unwrap(), "1");
        assert_eq!(history(&[Record(2), Marker(Abort), Marker(Commit)]).value.unwrap(), "1");
        assert_eq!(history(&[Record(2), State(3, Recommitting), Marker(Commit)]).value.unwrap(), "2");
        let overridden = history(&[Record(2), State(3, Recommitting), ByHand, Marker(Commit)]);
        assert_eq!((overridden.last_producer(), overridden.value.unwrap()), (None, "by hand".into()));
    }

    #[test]
    fn the_stored_form_of_a_status_is_stable() {
        let stored = r#"{"producer":{"id":7,"epoch":2},"phase":"recommitting","partitions":{"t":[0,2]}}"#;
        assert_eq!(serde_json::to_string(&status(2, Recommitting)).unwrap(), stored);
    }
}
