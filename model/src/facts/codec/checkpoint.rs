//! Stores the facts of a checkpoint among the states and positions of its acks, and among its totals.

use std::collections::BTreeMap;
use std::fmt;

use super::markers;
use crate::facts::{
    CheckpointFacts, MissingRows, NodeFact, RecordsSplit, RunCounts, Stage, StateKey, TaskCount,
};
use crate::manifest::{Manifest, StagedRef};
use crate::state::StateRef;
use crate::{Epoch, Position, RowCounters};

type Totals = BTreeMap<String, RowCounters>;

impl Manifest {
    /// Decodes the checkpoint's facts.
    pub fn facts(&self) -> CheckpointFacts {
        let mut facts = CheckpointFacts { run: RunCounts::of(&self.totals), ..CheckpointFacts::default() };
        for task in &self.tasks {
            for key in task.ack.state.keys() {
                match StateKey::parse(key) {
                    StateKey::Restored(epoch) => facts.restored = Some(epoch),
                    StateKey::UndoneReplay(name) => {
                        facts.undone_replays.insert(name.to_owned());
                    }
                    StateKey::Fact(fact) => {
                        facts.nodes.entry(task.node.clone()).or_default().insert(fact);
                    }
                    _ => {}
                }
            }
        }
        facts
    }

    /// If this is a copy of a savepoint: the last epoch whose output stays.
    pub fn restored_epoch(&self) -> Option<Epoch> {
        self.facts().restored
    }

    /// Whether a sink's node has rows in files that are still open.
    pub fn has_held_rows(&self, node: &str) -> bool {
        let tasks = self.tasks.iter().filter(|task| task.node == node);
        tasks
            .flat_map(|task| task.ack.state.keys())
            .any(|key| matches!(StateKey::parse(key), StateKey::HeldRows(_)))
    }
}

impl<'a> StateKey<'a> {
    /// Decodes a key. One without a known marker is the id of a step.
    pub fn parse(key: &'a str) -> Self {
        match key {
            markers::SOURCE_RECORDS => Self::SourceRecords,
            markers::KEPT_LEFT => Self::Fact(NodeFact::KeptLeft),
            markers::KEPT_RIGHT => Self::Fact(NodeFact::KeptRight),
            markers::LATER_RUN => Self::Fact(NodeFact::LaterRun),
            markers::FULL_RESULT => Self::Fact(NodeFact::FullResult),
            _ => Self::parse_part(key).or_else(|| Self::parse_prefixed(key)).unwrap_or(Self::Step(key)),
        }
    }

    fn parse_part(key: &'a str) -> Option<Self> {
        let (head, place) = key.rsplit_once('#')?;
        let (age, number) = place.split_once('.')?;
        let padded = |text: &str| {
            let is_padded = text.len() >= 6 && text.bytes().all(|byte| byte.is_ascii_digit());
            text.parse::<usize>().ok().filter(|_| is_padded)
        };
        Some(Self::Part { head, age: padded(age)?, number: padded(number)? })
    }

    fn parse_prefixed(key: &'a str) -> Option<Self> {
        let epoch = |text: &str| text.parse().ok().map(Epoch);
        if let Some(object) = key.strip_prefix(markers::STAGED_ROWS) {
            Some(Self::StagedRows(object))
        } else if let Some(number) = key.strip_prefix(markers::HELD_ROWS) {
            number.parse().ok().map(Self::HeldRows)
        } else if let Some(hash) = key.strip_prefix(markers::WRITTEN) {
            u64::from_str_radix(hash, 16).ok().map(Self::Written)
        } else if let Some(last_kept) = key.strip_prefix(markers::RESTORED) {
            epoch(last_kept).map(Self::Restored)
        } else if let Some(name) = key.strip_prefix(markers::UNDONE_REPLAY) {
            Some(Self::UndoneReplay(name))
        } else if let Some(after) = key.strip_prefix(markers::WHOLE_AFTER) {
            Some(Self::Fact(NodeFact::WholeAfter(epoch(after)?)))
        } else {
            let (reset, input) = key.strip_prefix(markers::INBOX)?.split_once(':')?;
            Some(Self::Inbox { reset: epoch(reset)?, input })
        }
    }
}

impl fmt::Display for StateKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Step(id) => f.write_str(id),
            Self::SourceRecords => f.write_str(markers::SOURCE_RECORDS),
            Self::Written(hash) => write!(f, "{}{hash:016x}", markers::WRITTEN),
            Self::Part { head, age, number } => write!(f, "{head}#{age:06}.{number:06}"),
            Self::StagedRows(object) => write!(f, "{}{object}", markers::STAGED_ROWS),
            Self::HeldRows(number) => write!(f, "{}{number:06}", markers::HELD_ROWS),
            Self::Inbox { reset, input } => write!(f, "{}{reset}:{input}", markers::INBOX),
            Self::Restored(last_kept) => write!(f, "{}{last_kept}", markers::RESTORED),
            Self::UndoneReplay(name) => write!(f, "{}{name}", markers::UNDONE_REPLAY),
            Self::Fact(NodeFact::KeptLeft) => f.write_str(markers::KEPT_LEFT),
            Self::Fact(NodeFact::KeptRight) => f.write_str(markers::KEPT_RIGHT),
            Self::Fact(NodeFact::LaterRun) => f.write_str(markers::LATER_RUN),
            Self::Fact(NodeFact::FullResult) => f.write_str(markers::FULL_RESULT),
            Self::Fact(NodeFact::WholeAfter(epoch)) => write!(f, "{}{epoch}", markers::WHOLE_AFTER),
        }
    }
}

impl StagedRef {
    /// Refers to rows that are staged in an object of the pipeline's store.
    pub fn in_store(object: StateRef, rows: u64) -> Self {
        let reference = serde_json::to_string(&object).expect("a reference has only text and numbers");
        let staged = format!("{}{reference}", markers::STAGED_ROWS);
        Self { staged, publish: object.key, rows, bytes: object.bytes }
    }

    /// The object that [`Self::in_store`] was given; `None` if the sink has staged the rows elsewhere.
    pub fn store_object(&self) -> Option<StateRef> {
        serde_json::from_str(self.staged.strip_prefix(markers::STAGED_ROWS)?).ok()
    }
}

impl Position {
    /// Whether the checkpoint has messages that have left their queue, which a reset would lose.
    pub fn holds_messages(&self) -> bool {
        self.0[markers::HOLDS_MESSAGES] == true
    }

    /// Sets [`Self::holds_messages`] in a position that is a JSON object. `false` leaves only the connector's own keys.
    #[must_use]
    pub fn with_held_messages(mut self, holds_messages: bool) -> Self {
        if let Some(fields) = self.0.as_object_mut() {
            fields.retain(|key, _| key != markers::HOLDS_MESSAGES);
            if holds_messages {
                fields.insert(markers::HOLDS_MESSAGES.to_owned(), true.into());
            }
        }
        self
    }
}

impl RecordsSplit {
    /// `None` for the id of an ordinary split.
    pub fn parse(split: &str) -> Option<Self> {
        let subtask = split.strip_prefix(markers::RECORDS_POSITION)?;
        Some(Self::new(subtask.parse().unwrap_or(0)))
    }
}

impl fmt::Display for RecordsSplit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", markers::RECORDS_POSITION, self.subtask)
    }
}

impl RunCounts {
    /// Decodes the counts among [`Manifest::totals`].
    pub fn of(totals: &Totals) -> Option<Self> {
        let mut run = Self::new(Epoch(totals.get(markers::RUN)?.rows_in));
        for (key, counters) in totals {
            if let Some(stage) = decode_stage(key) {
                run.add(stage, counters.rows_in, counters.filtered);
            }
        }
        Some(run)
    }

    /// Replaces the counts among the totals.
    pub fn store(&self, totals: &mut Totals) {
        Self::remove(totals);
        totals
            .insert(markers::RUN.to_owned(), RowCounters { rows_in: self.after.0, ..RowCounters::default() });
        for (stage, counts) in &self.stages {
            let key = match stage {
                Stage::Node(name) => format!("{}{name}", markers::NODE_COUNTS),
                Stage::Step(id) => format!("{}{id}", markers::STEP_COUNTS),
            };
            // Failed rows go into `filtered`, so that sums of `dead_letters` over all totals stay right.
            let counters =
                RowCounters { rows_in: counts.reached, filtered: counts.failed, ..RowCounters::default() };
            totals.insert(key, counters);
        }
    }

    /// Removes the counts from the totals.
    pub fn remove(totals: &mut Totals) {
        totals.retain(|key, _| key != markers::RUN && decode_stage(key).is_none());
    }
}

fn decode_stage(key: &str) -> Option<Stage> {
    match key.strip_prefix(markers::NODE_COUNTS) {
        Some(name) => Some(Stage::Node(name.to_owned())),
        None => Some(Stage::Step(key.strip_prefix(markers::STEP_COUNTS)?.to_owned())),
    }
}

impl MissingRows {
    /// Decodes the counts among [`Manifest::totals`].
    pub fn of(totals: &Totals) -> Self {
        let count = |(key, counters): (&String, &RowCounters)| {
            Some((key.strip_prefix(markers::MISSING_ROWS)?.to_owned(), counters.filtered))
        };
        Self { steps: totals.iter().filter_map(count).collect() }
    }

    /// Replaces the counts among the totals. They go into `filtered`, as those of [`RunCounts`] do.
    pub fn store(&self, totals: &mut Totals) {
        totals.retain(|key, _| !key.starts_with(markers::MISSING_ROWS));
        for (step, &filtered) in self.steps.iter().filter(|(_, rows)| **rows > 0) {
            let counters = RowCounters { filtered, ..RowCounters::default() };
            totals.insert(format!("{}{step}", markers::MISSING_ROWS), counters);
        }
    }
}

impl<'a> TaskCount<'a> {
    /// Decodes a key. One without a marker is an error code.
    pub fn parse(key: &'a str) -> Self {
        if let Some(step) = key.strip_prefix(markers::REACHED) {
            Self::Reached(step)
        } else if let Some(step) = key.strip_prefix(markers::FAILED) {
            Self::Failed(step)
        } else {
            match key {
                markers::LEFT_OUT => Self::LeftOut,
                markers::REPAIRED => Self::Repaired,
                markers::RECOMPUTED => Self::Recomputed,
                _ => Self::Code(key),
            }
        }
    }
}

impl fmt::Display for TaskCount<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Code(code) => f.write_str(code),
            Self::Reached(step) => write!(f, "{}{step}", markers::REACHED),
            Self::Failed(step) => write!(f, "{}{step}", markers::FAILED),
            Self::LeftOut => f.write_str(markers::LEFT_OUT),
            Self::Repaired => f.write_str(markers::REPAIRED),
            Self::Recomputed => f.write_str(markers::RECOMPUTED),
        }
    }
}
