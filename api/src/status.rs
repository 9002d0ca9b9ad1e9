//! The state of pipelines, sidecars and routers, as REST serves it and as routers exchange it.

use std::collections::BTreeMap;

use conveyor_model::log::{Phase, What};
use conveyor_model::{PipelineId, RowCounters};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::views;

/// A pipeline in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(bound = "")]
pub struct PipelineSummary<P = Phase> {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// Plan version.
    pub version: u64,
    /// Where it stands.
    #[schema(value_type = views::Phase)]
    pub phase: P,
    /// Why, where there is something to say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// How often it was started.
    pub incarnation: u64,
    /// Newest committed epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Event time up to which everything is committed, microseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watermark_us: Option<i64>,
    /// Seconds by which that is behind the time of now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watermark_lag_seconds: Option<f64>,
    /// Sidecars that run it now.
    pub sidecars: Vec<String>,
}

impl<P> PipelineSummary<P> {
    /// Its namespace and name.
    pub fn id(&self) -> PipelineId {
        PipelineId::new(&self.namespace, &self.name)
    }
}

/// All that is known of a pipeline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(bound = "")]
pub struct PipelineStatus<P = Phase> {
    /// As in lists.
    #[serde(flatten)]
    #[schema(value_type = PipelineSummary)]
    pub summary: PipelineSummary<P>,
    /// SHA-256 of the plan in hex.
    pub plan_sha256: String,
    /// The epoch between its begin and its commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_epoch: Option<u64>,
    /// Epochs given up in a row.
    pub epochs_failed: u32,
    /// Which task runs where.
    pub tasks: Vec<PlacedTask>,
    /// What the leader sees of it.
    #[serde(flatten)]
    pub live: Live,
}

/// What the leader sees of a pipeline that runs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Live {
    /// Failures in a row since its last commit; of a pipeline that has failed for good, one at least.
    pub failures: u32,
    /// The last one under this leader and this version of the plan, also if it has committed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<String>,
    /// Epochs since this leader drives it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub epochs: Option<EpochStatus>,
    /// Counters by node, since this incarnation's start. Where no tasks run: of all epochs that are committed.
    pub nodes: Vec<NodeStatus>,
    /// Counters by edge since this incarnation's start.
    pub edges: Vec<EdgeStatus>,
}

/// Where a task runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlacedTask {
    /// Number of the node in the plan.
    pub node: u32,
    /// Its name.
    pub name: String,
    /// Subtask.
    pub subtask: u32,
    /// Sidecar.
    pub sidecar: String,
}

/// Epochs of a pipeline.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct EpochStatus {
    /// Committed under this leader.
    pub commits: u64,
    /// Given up under this leader.
    pub failures: u64,
    /// Seconds since the last commit, or since the start where there was none since.
    pub age_seconds: f64,
    /// Seconds from the barrier to the commit of the last one.
    pub last_duration_seconds: f64,
    /// The same of all that were committed under this leader, together.
    pub duration_seconds: f64,
    /// These epochs by how long they took, the shortest first.
    pub durations: Vec<DurationBucket>,
}

/// Epochs that took about as long.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct DurationBucket {
    /// Longest time of this bucket in seconds. The last bucket has none: it holds what took longer than the one before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_most_seconds: Option<f64>,
    /// Epochs that took so long and did not fit into the bucket before.
    pub epochs: u64,
}

/// Counters of a node, of all its subtasks together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Name in the plan.
    pub name: String,
    /// Rows and bytes.
    #[schema(value_type = views::RowCounters)]
    pub counters: RowCounters,
    /// Least watermark of its subtasks, microseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watermark_us: Option<i64>,
    /// Dead letters by code.
    pub rejected: BTreeMap<String, u64>,
    /// A source that has found nothing more to read.
    pub idle: bool,
    /// What a source cannot read and has set aside, while it goes on with all else. Left out where there is nothing of the kind.
    #[serde(default, skip_serializing_if = "SetAsideStatus::is_none")]
    pub set_aside: SetAsideStatus,
    /// What keeps a source or sink from getting on, such as a server that is away. Left out while it gets on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<WaitStatus>,
}

/// A wait for a system outside.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaitStatus {
    /// Why, as a sentence.
    pub reason: String,
    /// For how long.
    pub seconds: f64,
}

/// Parts of a source's data that cannot be read and hold up nothing else, such as stray files in a watched folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SetAsideStatus {
    /// How many.
    pub count: u64,
    /// The newest of them.
    pub newest: Vec<SetAsideFile>,
}

/// One of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SetAsideFile {
    /// What it is: the URL of a file.
    pub name: String,
    /// Why it is not read.
    pub reason: String,
}

impl SetAsideStatus {
    fn is_none(&self) -> bool {
        self.count == 0
    }
}

/// Counters of an edge, of all its channels together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct EdgeStatus {
    /// Name in the plan.
    pub name: String,
    /// Rows sent.
    pub rows: u64,
    /// Bytes of credit spent.
    pub bytes: u64,
    /// Batches sent.
    pub batches: u64,
    /// Credit left, in bytes.
    pub credits_available: u64,
    /// Credit granted and not yet given back, in bytes.
    pub window_bytes: u64,
    /// Seconds that senders waited for credit, all together: the edge with most is the slow one.
    pub starved_seconds: f64,
    /// Tasks that send on it.
    #[serde(default)]
    pub senders: u32,
}

/// A sidecar.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SidecarStatus {
    /// Its id.
    pub id: String,
    /// Which start of the process.
    pub boot: String,
    /// `host:port` of its Arrow Flight service.
    pub endpoint: String,
    /// Version of conveyor that it runs.
    pub version: String,
    /// Newest version of stored forms that it can read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_version: Option<u32>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Source connectors.
    pub sources: Vec<String>,
    /// Sink connectors.
    pub sinks: Vec<String>,
    /// Lookup connectors.
    pub lookups: Vec<String>,
    /// Processors.
    pub cores: u32,
    /// Memory that its tasks may take, in bytes.
    pub memory_bytes: u64,
    /// Resident memory of its process, in bytes.
    pub resident_bytes: u64,
    /// It has a stream to the leader now.
    pub attached: bool,
    /// It takes nothing new and wants to go.
    pub draining: bool,
    /// Milliseconds until its lease ends.
    pub lease_ms: u64,
    /// Tasks that it was given.
    pub tasks: u32,
    /// Pipelines that it runs, as `namespace/name`.
    pub pipelines: Vec<String>,
    /// Services found on the ports beside it.
    pub services: Vec<ServiceStatus>,
}

/// A service beside a sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceStatus {
    /// `host:port`.
    pub address: String,
    /// `arrow-flight`, `grpc` or `tcp`.
    pub protocol: String,
    /// Names of gRPC services, or of flights.
    pub names: Vec<String>,
}

/// The routers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// Name of the cluster.
    pub cluster: String,
    /// The router that says so.
    pub node: u64,
    /// Its term.
    pub term: u64,
    /// The leader, if a majority follows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<u64>,
    /// Last entry of its log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_entry: Option<u64>,
    /// Last entry that it has applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied_entry: Option<u64>,
    /// Last entry in its snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_entry: Option<u64>,
    /// Version of what the routers write into their log. It rises once all of them know the next one; from then on none of them can be
    /// given back an earlier version of the program.
    #[serde(default = "first_log_version")]
    pub log_version: u32,
    /// While a change of who votes is being made: the routers that vote after it. Until then it takes a majority of them as well as of those
    /// before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_voters: Option<Vec<u64>>,
    /// Seconds since this router got anything agreed, where it leads, somebody waits, and it takes too long.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standstill_seconds: Option<u64>,
    /// All routers.
    pub routers: Vec<RouterStatus>,
}

impl ClusterStatus {
    /// A number that differs where other routers take part, or in another role (FNV-1a, cut to what fits in an ETag).
    pub fn tag(&self) -> u64 {
        let text: String =
            self.routers.iter().map(|r| format!("{} {} {}\n", r.id, r.address, r.role)).collect();
        conveyor_model::hash::fnv1a(text) % 10_000_000_000_000_000
    }
}

/// What routers of the first release write, who do not say so.
fn first_log_version() -> u32 {
    1
}

/// The role of a router that votes.
pub const VOTER: &str = "voter";

/// A router.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouterStatus {
    /// Its id.
    pub id: u64,
    /// `host:port` of its gRPC service.
    pub address: String,
    /// `voter` or `learner`.
    pub role: String,
    /// Last entry that it is known to have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub matched_entry: Option<u64>,
    /// Entries of the leader's log that it is not known to have yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_entries: Option<u64>,
    /// Whether it answers the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub answers: Option<bool>,
    /// Seconds since it last did, where it does not; at most since this leader leads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silent_seconds: Option<u64>,
    /// Newest version of the log that it can read, as far as it has told the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_version: Option<u32>,
}

/// Something that has happened to a pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(bound = "")]
pub struct HistoryEntry<W = What, P = Phase> {
    /// When, microseconds since 1970.
    pub at_us: i64,
    /// What.
    #[schema(value_type = views::What)]
    pub what: W,
    /// Plan version after it.
    pub version: u64,
    /// Incarnation after it.
    pub incarnation: u64,
    /// Phase after it.
    #[schema(value_type = views::Phase)]
    pub phase: P,
    /// Why.
    pub reason: String,
}

/// A version of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct VersionEntry {
    /// The version.
    pub version: u64,
    /// SHA-256 of the plan in hex.
    pub plan_sha256: String,
    /// When, microseconds since 1970.
    pub at_us: i64,
}

/// What the log remembers of a pipeline, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(bound = "")]
pub struct History<W = What, P = Phase> {
    /// Changes.
    #[schema(value_type = Vec<HistoryEntry>)]
    pub changes: Vec<HistoryEntry<W, P>>,
    /// Versions to which it can be rolled back.
    pub versions: Vec<VersionEntry>,
}

/// A line of the log of a process.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LogLine {
    /// When, microseconds since 1970.
    pub at_us: i64,
    /// Who says it: `router 1` or a sidecar's name.
    pub process: String,
    /// `error`, `warn` or `info`.
    pub level: String,
    /// `namespace/name` of the pipeline that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<String>,
    /// Name of the node in the plan that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// What it says.
    pub text: String,
}

/// Which lines are wanted.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct LineFilter {
    /// Those about this pipeline, `namespace/name`.
    pub pipeline: Option<String>,
    /// Those about this node of it.
    pub step: Option<String>,
    /// Those of this process.
    pub process: Option<String>,
    /// Those later than this, microseconds since 1970.
    pub after_us: Option<i64>,
    /// At most so many, the newest.
    pub limit: usize,
}

impl LineFilter {
    /// Whether a line is wanted.
    pub fn picks(&self, line: &LogLine) -> bool {
        let same = |wanted: &Option<String>, is: Option<&String>| wanted.is_none() || wanted.as_ref() == is;
        same(&self.pipeline, line.pipeline.as_ref())
            && same(&self.step, line.step.as_ref())
            && same(&self.process, Some(&line.process))
            && self.after_us.is_none_or(|after| line.at_us > after)
    }
}

/// What came of a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Restored {
    /// Pipelines with a plan, as `namespace/name`.
    pub pipelines: Vec<String>,
    /// Those that were not wanted. Their numbers are kept, so that none is given again.
    pub left_out: Vec<String>,
    /// Name of the backup in the histories: the start of its SHA-256.
    pub backup: String,
}
