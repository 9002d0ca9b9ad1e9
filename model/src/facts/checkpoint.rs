//! The facts of a checkpoint, and of the acks that it is made from.

use std::collections::{BTreeMap, BTreeSet};

use crate::Epoch;

/// What [`Manifest::facts`](crate::manifest::Manifest::facts) reads.
///
/// No one writer knows them all: tasks add [`StateKey`]s to their acks, and the control loop adds [`RunCounts`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckpointFacts {
    /// If the checkpoint is a copy of a savepoint: the last epoch whose output stays.
    pub restored: Option<Epoch>,
    /// If it is such a copy: the names of the replays of dead letters that the rollback undoes.
    pub undone_replays: BTreeSet<String>,
    /// What the nodes have recorded, by their names.
    pub nodes: BTreeMap<String, BTreeSet<NodeFact>>,
    /// The counts of a job with `dlq.ratioOf: step`.
    pub run: Option<RunCounts>,
}

impl CheckpointFacts {
    /// Whether the node with this name has recorded a fact.
    pub fn has(&self, node: &str, fact: NodeFact) -> bool {
        self.nodes.get(node).is_some_and(|facts| facts.contains(&fact))
    }
}

/// What a node records in each of its acks, so that nothing is inferred from an earlier plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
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

/// What an entry of [`TaskAck::state`](crate::manifest::TaskAck::state) holds. `Display` gives its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateKey<'a> {
    /// The newest object of the state of the step with this id.
    Step(&'a str),
    /// The newest object of a source's records.
    SourceRecords,
    /// The newest object of the keys that a sink has upserted. The number is a hash of its target and its key columns.
    Written(u64),
    /// A further object of a state.
    Part {
        /// The key of the state's newest object.
        head: &'a str,
        /// The object's run, counted from the newest.
        age: usize,
        /// The object's index in its run.
        number: usize,
    },
    /// A sink's staged rows, in the object with this name.
    StagedRows(&'a str),
    /// One of the numbered objects with the rows of a sink's open files.
    HeldRows(usize),
    /// The position in the inbox of a step's input.
    Inbox {
        /// The last epoch before the latest reset, which starts new inboxes.
        reset: Epoch,
        /// The name of the input.
        input: &'a str,
    },
    /// [`CheckpointFacts::restored`]. The object is not read.
    Restored(Epoch),
    /// One of [`CheckpointFacts::undone_replays`]. The object is not read.
    UndoneReplay(&'a str),
    /// A fact of the task's node. The object is not read.
    Fact(NodeFact),
}

impl<'a> StateKey<'a> {
    /// The id of the step whose state the object belongs to.
    pub fn step(self) -> Option<&'a str> {
        match self {
            Self::Step(id) => Some(id),
            Self::Part { head, .. } => Self::parse(head).step(),
            _ => None,
        }
    }
}

/// The one split that a subtask with records reports in place of the splits in them. `Display` gives its id.
///
/// Its position is `done`, and the engine keeps the subtask's greatest event time in it. Releases that know no
/// records take it for a split that has disappeared, and stop instead of reading everything again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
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
#[non_exhaustive]
pub struct Failures {
    /// The rows that have reached the stage.
    pub reached: u64,
    /// The rows that have failed in it.
    pub failed: u64,
}

/// What a number among the error codes of a task's report counts. `Display` gives its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TaskCount<'a> {
    /// The dead letters with this error code.
    Code(&'a str),
    /// The rows that have reached the step with this id.
    Reached(&'a str),
    /// The rows that have failed in the step with this id.
    Failed(&'a str),
    /// The rows that have failed, and are therefore left out of a result that follows changes.
    LeftOut,
    /// The rows that were left out of such a result, and have been changed or deleted since.
    Repaired,
    /// The steps that have computed such a result from the start, which counts its failed rows again.
    Recomputed,
}

/// The rows that are left out of results at a checkpoint, because they have failed and their source still has them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingRows {
    /// By the id of the last step that follows changes and that they have reached.
    pub steps: BTreeMap<String, u64>,
}
