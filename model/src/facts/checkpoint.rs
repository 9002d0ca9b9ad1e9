//! The facts of a checkpoint, and of the acks that it is made from.

use std::collections::BTreeMap;
use std::fmt;

use crate::Epoch;

/// What a node records in each of its acks, so that nothing is inferred from an earlier plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeFact {
    /// The step holds all that its main or left input has had since its state began.
    KeptLeft,
    /// The join holds all that its right input has had since its state began.
    KeptRight,
    /// An earlier run has finished.
    LaterRun,
    /// The sink receives a full result in each run.
    FullResult,
    /// The epoch after this one has all rows of the sink's result.
    WholeAfter(Epoch),
}

/// What an entry of [`TaskAck::state`](crate::manifest::TaskAck::state) holds. `Display` gives the name of its objects in the store.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateKey {
    /// The newest object of the state of the step with this id.
    Step(String),
    /// The newest object of a source's records.
    SourceRecords,
    /// The newest object of the keys that a sink has upserted. The number is a hash of its target and its key columns.
    Written(u64),
    /// A further object of a state.
    Part {
        /// The key of the state's newest object.
        head: Box<StateKey>,
        /// The object's run, counted from the newest.
        age: usize,
        /// The object's index in its run.
        number: usize,
    },
    /// A sink's staged rows, in the object with this name.
    StagedRows(String),
    /// One of the numbered objects with the rows of a sink's open files.
    HeldRows(usize),
    /// The position in the inbox of a step's input.
    Inbox {
        /// The last epoch before the latest reset, which starts new inboxes.
        reset: Epoch,
        /// The name of the input.
        input: String,
    },
    /// Nothing. It makes an otherwise empty [record of a replay](crate::state::ReplayState) differ from those with other numbers.
    Placeholder(u64),
    /// A fact of the task's node. The object is not read.
    Fact(NodeFact),
}

impl StateKey {
    /// The key of the state of the step with this id.
    pub fn step(id: &str) -> Self {
        Self::Step(id.to_owned())
    }

    /// The key of a further object of this state.
    #[must_use]
    pub fn part(&self, age: usize, number: usize) -> Self {
        Self::Part { head: Box::new(self.clone()), age, number }
    }

    /// The id of the step whose state the object belongs to.
    pub fn step_id(&self) -> Option<&str> {
        match self {
            Self::Step(id) => Some(id),
            Self::Part { head, .. } => head.step_id(),
            _ => None,
        }
    }
}

impl fmt::Display for StateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Step(id) => f.write_str(id),
            Self::SourceRecords => f.write_str("source-records:"),
            Self::Written(hash) => write!(f, "written:{hash:016x}"),
            Self::Part { head, .. } => head.fmt(f),
            Self::StagedRows(_) => f.write_str("staged-rows:"),
            Self::HeldRows(_) => f.write_str("held-rows:"),
            Self::Inbox { reset, input } => write!(f, "inbox:{reset}:{input}"),
            Self::Placeholder(number) => write!(f, "placeholder:{number}"),
            Self::Fact(NodeFact::WholeAfter(epoch)) => write!(f, "fact:WholeAfter-{epoch}"),
            Self::Fact(fact) => write!(f, "fact:{fact:?}"),
        }
    }
}

/// The one split that a subtask with records reports in place of the splits in them. `Display` gives its id.
///
/// Its position is `done`, and the engine keeps the subtask's greatest event time in it. Releases that know no
/// records take it for a split that has disappeared, and stop instead of reading everything again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordsSplit {
    /// The number of the subtask.
    pub subtask: u32,
}

impl RecordsSplit {
    /// The split of this subtask.
    pub fn new(subtask: u32) -> Self {
        Self { subtask }
    }
}

/// How many rows have failed at each stage in one run of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunCounts {
    /// The last epoch before the run.
    pub after: Epoch,
    /// The counts since that epoch.
    pub stages: BTreeMap<Stage, Failures>,
}

impl RunCounts {
    /// The counts of a run that begins after this epoch.
    pub fn new(after: Epoch) -> Self {
        Self { after, stages: BTreeMap::new() }
    }

    /// Counts further rows of a stage.
    pub fn add(&mut self, stage: Stage, reached: u64, failed: u64) {
        let counts = self.stages.entry(stage).or_default();
        counts.reached += reached;
        counts.failed += failed;
    }
}

/// A part of a plan whose failures are counted separately.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The connector, the service and the edge conditions of the node with this name.
    Node(String),
    /// The step with this id.
    Step(String),
}

impl Stage {
    /// The stage's name in messages.
    pub fn name(&self) -> &str {
        match self {
            Self::Node(name) | Self::Step(name) => name,
        }
    }
}

/// The counts of one [`Stage`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Failures {
    /// The rows that have reached the stage.
    pub reached: u64,
    /// The rows that have failed in it.
    pub failed: u64,
}

/// What a task counts in an epoch beside its rows and its dead letters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskCounts {
    /// In a job with `dlq.ratioOf: step`: the rows that have reached each step of the task's chain, by its id.
    pub reached: BTreeMap<String, u64>,
    /// In such a job: the rows that have failed, by the id of their step.
    pub failed: BTreeMap<String, u64>,
    /// The rows that have failed, and are therefore left out of a result that follows changes.
    pub left_out: u64,
    /// The rows that were left out of such a result, and have been changed or deleted since.
    pub repaired: u64,
    /// A step has computed such a result from the start, which counts its failed rows again.
    pub is_recomputed: bool,
}

impl TaskCounts {
    /// Adds the counts of another epoch.
    pub fn add(&mut self, other: &Self) {
        for (sums, more) in [(&mut self.reached, &other.reached), (&mut self.failed, &other.failed)] {
            for (id, rows) in more {
                *sums.entry(id.clone()).or_default() += rows;
            }
        }
        self.left_out += other.left_out;
        self.repaired += other.repaired;
        self.is_recomputed |= other.is_recomputed;
    }
}
