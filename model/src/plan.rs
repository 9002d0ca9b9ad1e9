//! The plan: a DAG of nodes that the engine runs, serializable, without secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use arrow_schema::{FieldRef, SchemaRef};
use serde::{Deserialize, Serialize};

use crate::credit::{Capacity, MAX_DRAIN_TIME, MIN_DRAIN_TIME};
use crate::dropped::Omitted;
use crate::facts::{EdgeRole, FailedAt, PlanFacts};
use crate::predicate::Predicate;
use crate::step::Step;
use crate::{Epoch, NodeId, PipelineId};

/// Whether a pipeline ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Run, drain, exit.
    Job,
    /// Run indefinitely.
    #[default]
    Streaming,
}

/// The delivery guarantee.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Delivery {
    /// Sinks write immediately; rows after the last commit may be duplicated after a crash.
    AtLeastOnce,
    /// Sinks stage rows and publish them after the commit.
    #[default]
    ExactlyOnce,
}

/// All that the engine needs to run a pipeline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Plan {
    /// The [level](crate::level) of its stored form. Two plans that differ only in this are the same plan.
    pub format: u32,
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Job or streaming.
    pub mode: Mode,
    /// The requested delivery guarantee.
    pub delivery: Delivery,
    /// Time between epochs.
    pub checkpoint_interval_ms: u64,
    /// Nodes in topological order; `nodes[i].id == NodeId(i)`.
    pub nodes: Vec<Node>,
    /// Edges in a fixed order.
    pub edges: Vec<Edge>,
    /// Tables that lookup steps use, by name.
    pub lookups: BTreeMap<String, LookupPlan>,
    /// Dead letters.
    pub dlq: DlqPlan,
    /// State of earlier versions that this one discards, with the user's consent.
    #[serde(default, skip_serializing_if = "Forget::is_empty")]
    pub forget: Forget,
    /// Where its tasks may run, and how they are spread.
    #[serde(default, skip_serializing_if = "Wishes::are_none")]
    pub placement: Wishes,
    /// The versions of named schemas that it was checked against. Only a record: their columns are in the nodes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schemas: BTreeMap<String, BTreeSet<u64>>,
    /// The settings and properties that belong to no node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub facts: PlanFacts,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A pipeline's placement constraints.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Wishes {
    /// Only sidecars with all of these labels.
    pub labels: BTreeMap<String, String>,
    /// Put each node on a different sidecar if there are enough, instead of co-locating neighbours.
    pub spread: bool,
}

impl Wishes {
    /// Whether there are no constraints.
    pub fn are_none(&self) -> bool {
        *self == Self::default()
    }
}

/// State that a changed plan discards. Applies to epochs committed by an earlier version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Forget {
    /// Sources that are read from the start.
    pub sources: BTreeSet<String>,
    /// Ids of steps that restart with empty state.
    pub steps: BTreeSet<String>,
    /// The targets that are filled again.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub refills: BTreeSet<Refill>,
    /// The removed sinks whose last checkpoint may stay unpublished.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub abandoned_sinks: BTreeSet<String>,
}

/// The order to write a sink's whole result again.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Refill {
    /// The name of the sink.
    pub sink: String,
    /// The last epoch before the order. It makes the plan differ from an earlier one that has refilled the same sink.
    pub after: Epoch,
}

impl Forget {
    /// Whether everything is kept.
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }

    /// Adds everything that `other` discards.
    pub fn extend(&mut self, other: Forget) {
        self.sources.extend(other.sources);
        self.steps.extend(other.steps);
        self.refills.extend(other.refills);
        self.abandoned_sinks.extend(other.abandoned_sinks);
    }
}

impl Plan {
    /// The sources with their nodes.
    pub fn sources(&self) -> impl Iterator<Item = (&Node, &SourcePlan)> {
        self.nodes.iter().filter_map(|node| Some((node, node.source()?)))
    }

    /// The sinks with their nodes.
    pub fn sinks(&self) -> impl Iterator<Item = (&Node, &SinkPlan)> {
        self.nodes.iter().filter_map(|node| Some((node, node.sink()?)))
    }

    /// The node with this id.
    ///
    /// # Panics
    /// If the plan has no such node: ids come from this plan.
    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }

    /// Edges that end at a node.
    pub fn inputs(&self, id: NodeId) -> impl Iterator<Item = &Edge> {
        self.edges.iter().filter(move |e| e.to == id)
    }

    /// Edges that start at a node.
    pub fn outputs(&self, id: NodeId) -> impl Iterator<Item = &Edge> {
        self.edges.iter().filter(move |e| e.from == id)
    }

    /// Target time for a receiver to drain its window. A barrier queues behind a window on every edge of its
    /// path, and should get through in under two checkpoint intervals.
    pub fn drain_time(&self) -> Duration {
        let mut before = vec![0u32; self.nodes.len()];
        for node in &self.nodes {
            let longest = self.inputs(node.id).map(|e| before[e.from.0 as usize] + 1).max();
            before[node.id.0 as usize] = longest.unwrap_or(0);
        }
        let edges = before.into_iter().max().unwrap_or(0).max(1);
        let share = Duration::from_millis(self.checkpoint_interval_ms) / (2 * edges);
        share.clamp(MIN_DRAIN_TIME, MAX_DRAIN_TIME)
    }
}

/// A node: what its tasks read from, the fused steps, and what they write to.
///
/// `input` -> `steps` one after the other in one task -> `output`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// Its index in [`Plan::nodes`].
    pub id: NodeId,
    /// Unique name, stable under unrelated edits: that of the source, the first step or the sink.
    pub name: String,
    /// Number of subtasks.
    pub parallelism: u32,
    /// Where rows come from.
    pub input: NodeInput,
    /// Steps run in the task, in order.
    pub steps: Vec<Step>,
    /// Where rows go.
    pub output: NodeOutput,
    /// Schema after the last step.
    pub schema: SchemaRef,
}

impl Node {
    /// The source that it reads, if it has one.
    pub fn source(&self) -> Option<&SourcePlan> {
        if let NodeInput::Source(source) = &self.input { Some(source) } else { None }
    }

    /// The sink that it writes, if it has one.
    pub fn sink(&self) -> Option<&SinkPlan> {
        if let NodeOutput::Sink(sink) = &self.output { Some(sink) } else { None }
    }

    /// The ids of its stages, in the order that rows pass them: `source:NAME`, `step:ID` and `sink:NAME`, or
    /// `merge:NODE` if it has none of those.
    pub fn stage_ids(&self) -> Vec<String> {
        let mut ids = Vec::new();
        if let NodeInput::Source(source) = &self.input {
            ids.push(format!("source:{}", source.name));
        }
        ids.extend(self.steps.iter().map(|step| format!("step:{}", step.id)));
        if let NodeOutput::Sink(sink) = &self.output {
            ids.push(format!("sink:{}", sink.name));
        }
        if ids.is_empty() {
            ids.push(format!("merge:{}", self.name));
        }
        ids
    }
}

/// Where a node's rows come from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeInput {
    /// From a source.
    Source(Box<SourcePlan>),
    /// From the edges that end at the node, as they arrive.
    Edges,
}

/// Where a node's rows go.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeOutput {
    /// To the edges that start at the node: each edge whose condition holds gets the row.
    Edges,
    /// To a sink.
    Sink(Box<SinkPlan>),
}

/// A source of a plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SourcePlan {
    /// Name in the manifest.
    pub name: String,
    /// Connector.
    pub connector: String,
    /// Its validated settings; secrets are references.
    pub config: serde_json::Value,
    /// Full schema as declared and inferred.
    pub full_schema: SchemaRef,
    /// Columns that are read.
    pub projection: Vec<String>,
    /// Predicate pushed down to the connector.
    pub predicate: Predicate,
    /// Event time.
    pub event_time: Option<EventTime>,
    /// What is not counted as dropped if the schema lacks it.
    #[serde(default, skip_serializing_if = "Omitted::is_empty")]
    pub omitted: Omitted,
    /// Retry policy for reads that fail with `Unavailable`.
    pub retry: Retry,
}

/// Event time of a source.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EventTime {
    /// A timestamp (or date) column.
    pub column: String,
    /// The watermark of a split trails its largest event time by this much. A row is late if its event time is before
    /// the watermark that its split had just before the row, which makes lateness independent of batches and subtasks.
    pub allowed_lateness_ms: u64,
    /// A split without rows for this long does not hold back the watermark.
    pub idle_timeout_ms: Option<u64>,
    /// What happens to late rows.
    pub late: Late,
    /// While there is nothing to read, the watermark follows the clock at this distance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_lag_ms: Option<u64>,
    /// A row whose event time is further ahead of the clock is a dead letter, and moves no watermark.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_ahead_ms: Option<u64>,
}

/// What happens to late rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Late {
    /// Processed like any other row.
    #[default]
    Keep,
    /// Dropped on purpose, and counted.
    Drop,
    /// To the dead letters.
    Dlq,
}

/// A sink of a plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SinkPlan {
    /// Name in the manifest.
    pub name: String,
    /// Connector.
    pub connector: String,
    /// Its validated settings; secrets are references.
    pub config: serde_json::Value,
    /// The guarantee that this sink can give.
    pub delivery: Delivery,
    /// Retries of writes and commits after an `Unavailable` error.
    pub retry: Retry,
}

/// A retry policy with exponential backoff from `base_ms` up to `max_ms`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Retry {
    /// Attempts after the first.
    pub max_retries: u32,
    /// First delay.
    pub base_ms: u64,
    /// Longest delay.
    pub max_ms: u64,
}

impl Default for Retry {
    fn default() -> Self {
        Self { max_retries: 3, base_ms: 100, max_ms: 10_000 }
    }
}

/// How rows are partitioned across the subtasks of the receiving node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Partition {
    /// Subtask i to subtask i; both nodes have the same parallelism.
    Forward,
    /// Each batch goes to the next subtask in turn.
    RoundRobin,
    /// By a hash of these columns, so that equal keys reach the same subtask.
    Hash(Vec<String>),
}

/// An edge between two nodes: `from.parallelism x to.parallelism` channels, or one each for `Forward`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Edge {
    /// Stable name, such as `from->to`: see [`EdgeName`](crate::facts::EdgeName).
    pub name: String,
    /// Sending node.
    pub from: NodeId,
    /// Receiving node.
    pub to: NodeId,
    /// Partitioning.
    pub partition: Partition,
    /// Boolean SQL over the sender's schema; only rows for which it is true take this edge.
    pub when: Option<String>,
    /// `(output name, column)` sent; `None` sends all columns.
    pub projection: Option<Vec<(String, String)>>,
    /// Schema of what is sent.
    pub schema: SchemaRef,
    /// Maximum bytes in flight on one channel.
    pub window_bytes: u64,
    /// What it carries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: EdgeRole,
    /// The limit of each channel that follows from its receiver's `capacity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub capacity: Option<Capacity>,
}

impl Edge {
    /// Whether it leads to the pipeline's `dlq.sink`.
    pub fn carries_dead_letters(&self) -> bool {
        self.role == EdgeRole::DeadLetters
    }

    /// The input that it leads to.
    pub fn port(&self) -> Port {
        match self.role {
            EdgeRole::Right => Port::Right,
            EdgeRole::Partial => Port::Partial,
            EdgeRole::Main | EdgeRole::DeadLetters => Port::Main,
        }
    }

    /// The dead-letter name for rows whose edge condition raised an error; they still take all other matching
    /// edges. Older dead letters use the plain edge name, and their rows took no edge at all.
    pub fn branch(&self) -> String {
        FailedAt::Condition(&self.name).to_string()
    }
}

/// Which input of the first step of a node an edge leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Port {
    /// The only input of most steps, and the left one of a `join`.
    Main,
    /// The right input of a `join`.
    Right,
    /// Rows for an `aggregate` that their sender has combined.
    Partial,
}

/// A lookup table of a plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LookupPlan {
    /// Connector.
    pub connector: String,
    /// Its validated settings.
    pub config: serde_json::Value,
    /// Declared columns.
    pub declared: Vec<FieldRef>,
    /// Columns used.
    pub projection: Vec<String>,
    /// Schema of the whole table.
    pub schema: SchemaRef,
    /// How often the table is reloaded.
    pub refresh_ms: Option<u64>,
}

/// Dead letters of a plan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DlqPlan {
    /// Whether failing rows are kept; if not, the first one stops the pipeline.
    pub enabled: bool,
    /// Local folder or object-store URL; `None` means in the store, beside the pipeline's state.
    pub path: Option<String>,
    /// Maximum number of replays per row.
    pub max_retries: u32,
    /// The pipeline stops if more than this fraction (0 to 1) of rows fails within a minute.
    pub max_ratio: f64,
    /// Whether to read columns that no step or sink needs, so that dead letters contain whole rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole_rows: bool,
    /// Store settings for `path` (`connector::STORE_FIELDS`); unset ones come from the environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<serde_json::Value>,
}
