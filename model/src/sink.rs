//! Traits for sinks. Rows are staged, and become visible only after their epoch commits.

mod abilities;
mod committer;
mod info;
mod staging;

use std::sync::Arc;

use arrow_schema::{Field, SchemaRef};
use async_trait::async_trait;

pub use self::abilities::{
    CommitterAbilities, Countable, Holdings, Rebuildable, Resettable, ResultTarget, Revertible,
};
pub use self::committer::Committer;
pub use self::info::{OutputInfo, TargetInfo};
pub use self::staging::{NoStaging, Staging};
use crate::connector::{ConnectorSpec, Descriptor, Probe, released, wrapped};
use crate::dead_letter::RowError;
use crate::manifest::StagedRef;
use crate::plan::{Delivery, Mode, Retry, SinkPlan};
use crate::rebuild::{EarlierOutput, Rebuild, Support};
use crate::runs::WriteMode;
use crate::service::ServiceRef;
use crate::waits::Waiting;
use crate::{Batch, Clock, Epoch, Error, Incarnation, PipelineId, Result, codes};

/// Rows that a sink rejected: ascending indices into the batch passed to [`Sink::write`], with the reasons.
pub type Refused = Vec<(usize, RowError)>;

/// One subtask of a sink. Driven by one task, never concurrently.
#[async_trait]
pub trait Sink: Send {
    /// Writes rows. Rejected ones become dead letters; all others are covered by the next [`Sink::prepare`].
    ///
    /// # Errors
    /// If no row can be written (disk full, target gone). `Unavailable` means that the same rows may be
    /// retried. A sink that has lost earlier rows must fail every later call with another kind. That ends the
    /// incarnation, and the next one reads and writes the epoch's rows again.
    async fn write(&mut self, batch: Batch) -> Result<Refused>;

    /// Closes all open objects, makes them durable, and returns those staged since the last call. An aborted
    /// epoch is not rolled back: the engine keeps the references until an epoch commits. An at-least-once
    /// sink flushes and returns nothing.
    ///
    /// # Errors
    /// If the objects cannot be made durable. As for [`Sink::write`], `Unavailable` allows a retry.
    async fn prepare(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>>;

    /// Bytes written to the target so far, for progress display.
    fn bytes(&self) -> u64;

    /// Preferred batch size for a sink whose write time barely depends on the row count, as with one round
    /// trip per write. The engine coalesces up to this size. With 0, it shrinks batches as writes get slower.
    fn gathers(&self) -> usize {
        0
    }

    /// Polled after each write: whether to end the epoch early, so that the committer can start. Only a hint,
    /// and ignored while another epoch is in progress.
    fn wants_epoch(&mut self) -> bool {
        false
    }

    /// How much longer its objects should stay open; `None` ends them at the next checkpoint. Polled after each write and at each
    /// checkpoint. Until then the engine does not call [`Sink::prepare`]. It saves the rows with its checkpoints instead, and writes
    /// them again after a restart.
    fn open_for(&self) -> Option<std::time::Duration> {
        None
    }

    /// Like [`Source::set_waiting`](crate::source::Source::set_waiting); called before the first write.
    fn set_waiting(&mut self, _waiting: Waiting) {}

    /// Says how often, and after which delays, a row that the target rejects for now is sent again before it is
    /// [`Refused`]. Called before the first write.
    fn set_row_retry(&mut self, _retry: Retry) {}
}

/// The output that a sink creates, derived from its settings alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Product {
    /// The name of an output object, as a source of the same connector would see it.
    pub name: String,
    /// Whether it is exclusive: a second sink with the same output would overwrite it.
    pub only: bool,
}

/// Describes a sink for a connection test.
#[derive(Debug, Clone)]
pub struct SinkRequest {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Name of the sink in the manifest.
    pub name: Arc<str>,
    /// The connector's part of the manifest, checked.
    pub config: serde_json::Value,
    /// Schema of the rows.
    pub schema: SchemaRef,
    /// Job or streaming.
    pub mode: Mode,
    /// Exactly once or at least once.
    pub delivery: Delivery,
}

impl SinkRequest {
    /// The request for the sink of a node.
    pub fn of(plan: &crate::plan::Plan, node: &crate::plan::Node, sink: &crate::plan::SinkPlan) -> Self {
        Self {
            pipeline: plan.pipeline.clone(),
            name: sink.name.as_str().into(),
            config: sink.config.clone(),
            schema: node.schema.clone(),
            mode: plan.mode,
            delivery: sink.delivery,
        }
    }
}

/// An estimate of the memory that a sink subtask buffers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Held {
    /// Upper bound in bytes.
    pub bytes: u64,
    /// The setting that lowers it.
    pub setting: Option<&'static str>,
}

/// What a subtask needs to open.
#[derive(Clone)]
pub struct SinkContext {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Name of the sink in the manifest.
    pub name: Arc<str>,
    /// The connector's validated settings, with durations in milliseconds and sizes in bytes.
    pub config: serde_json::Value,
    /// Schema of the rows.
    pub schema: SchemaRef,
    /// Fencing token.
    pub incarnation: Incarnation,
    /// Job or streaming.
    pub mode: Mode,
    /// Exactly once or at least once.
    pub delivery: Delivery,
    /// This subtask's number; 0 for a committer.
    pub subtask: u32,
    /// Number of subtasks.
    pub parallelism: u32,
    /// The last epoch committed before a reset. Output up to it remains in the target but does not belong to this run.
    pub forgotten: Option<Epoch>,
    /// Set in a [rebuild](crate::rebuild), for a sink that can replace rows.
    pub rebuild: Option<Rebuild>,
    /// What becomes of the output of earlier runs.
    pub earlier_output: EarlierOutput,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

/// A sink connector (`file`, `blackhole`, …).
///
/// It holds all connector-specific behaviour: the planner, engine and replay know no setting by name. New
/// connectors implement [`TypedSink`](crate::typed::TypedSink), which provides this trait.
#[async_trait]
pub trait SinkConnector: Send + Sync {
    /// Name and settings.
    fn spec(&self) -> &'static ConnectorSpec;

    /// What its settings mean, and what it can do. A connector that wraps another one forwards this.
    fn descriptor(&self) -> Descriptor {
        wrapped::descriptor(self.spec())
    }

    /// Its support for copies, if it has any.
    fn replica_support(&self) -> Option<&dyn crate::replica::ReplicaSink> {
        None
    }

    /// The user's service that these settings name, if the connector talks to one.
    fn service(&self, _config: &serde_json::Value) -> Option<ServiceRef> {
        None
    }

    /// Asks the [service](SinkConnector::service) whether it takes these rows, and returns the settings extended with detected ones.
    /// The plan uses these. Only called for sinks that name a service.
    ///
    /// # Errors
    /// `Unavailable` if it cannot be reached; `BadInput` if it is no sink, or rejects the settings or the rows.
    async fn describe(&self, request: &SinkRequest) -> Result<serde_json::Value> {
        Ok(request.config.clone())
    }

    /// The strongest delivery guarantee it supports with these settings; `plan` reports when that is weaker than requested.
    fn delivery(&self, config: &serde_json::Value) -> Delivery;

    /// For a sink that writes at the commit: the rows that each source task of a job may read before the first commit has shown the
    /// target's speed. A target that is made for large inserts can start higher.
    fn first_epoch_rows(&self) -> u64 {
        crate::progress::FIRST_EPOCH_ROWS
    }

    /// Whether its committer sends the rows, so that a commit takes longer the more rows it has. The engine
    /// then limits epochs to what the target takes in part of a checkpoint interval.
    fn writes_at_commit(&self, _config: &serde_json::Value, _delivery: Delivery) -> bool {
        false
    }

    /// The checkpoint interval below which `plan` warns of a stream, because each commit burdens the target.
    fn shortest_interval(&self) -> Option<std::time::Duration> {
        None
    }

    /// Whether it writes to standard output, in which case nothing else may be printed there.
    fn takes_stdout(&self) -> bool {
        false
    }

    /// Checks settings against the schema of the rows, before anything runs and without touching the target.
    ///
    /// # Errors
    /// `BadInput`, for example a column type that the format cannot hold or a `partitionBy` column that does not exist.
    fn check_schema(&self, config: &serde_json::Value, schema: &SchemaRef, mode: Mode) -> Result<()>;

    /// The setting with which the destination of a row is chosen by a column. `plan` warns about `{column}` in any other.
    fn routes_by(&self) -> Option<&'static str> {
        None
    }

    /// Further settings in which the sink fills in `{column}` or placeholders of its own.
    fn template_settings(&self) -> &'static [&'static str] {
        &[]
    }

    /// Likely mistakes in settings that passed [`SinkConnector::check_schema`], each with a suggested fix.
    fn likely_mistakes(&self, _config: &serde_json::Value, _schema: &SchemaRef) -> Vec<String> {
        Vec::new()
    }

    /// What the settings say about the destination. Only called with settings that passed [`SinkConnector::check_schema`].
    fn target_info(&self, _config: &serde_json::Value) -> TargetInfo {
        TargetInfo::default()
    }

    /// What it makes of rows with this schema. Only called with settings that passed [`SinkConnector::check_schema`].
    fn output_info(&self, _config: &serde_json::Value, _schema: &SchemaRef, _mode: Mode) -> OutputInfo {
        OutputInfo::default()
    }

    /// What it does with the rows of a job's earlier runs.
    fn write_mode(&self, _config: &serde_json::Value, _delivery: Delivery) -> WriteMode {
        WriteMode::Append
    }

    /// Whether it uses [`Sink::open_for`] with these settings.
    fn keeps_objects_open(&self, _config: &serde_json::Value) -> bool {
        false
    }

    /// Whether [`Revertible::remove_between`] removes its rows. Its committer must then have that ability.
    fn can_roll_back(&self, _config: &serde_json::Value) -> bool {
        false
    }

    /// How it takes part in a [rebuild](crate::rebuild).
    fn rebuilds(&self, _config: &serde_json::Value) -> Support {
        Support::Never
    }

    /// The columns of an existing table, whose types inferred ones may follow. Empty if there is no table, or if its columns follow
    /// the rows.
    ///
    /// # Errors
    /// If the target cannot be asked.
    async fn target_columns(&self, _config: &serde_json::Value) -> Result<Vec<Field>> {
        Ok(Vec::new())
    }

    /// The local folder that it writes to, if any. In a cluster, all sidecars that run the sink must share it, which
    /// they check with the file `_conveyor/folder-id` in it.
    fn local_folder(&self, _config: &serde_json::Value) -> Option<String> {
        None
    }

    /// Whether two values of [`TargetInfo::identity`] name the same target. By default they must be equal.
    fn same_target(&self, one: &serde_json::Value, other: &serde_json::Value) -> bool {
        one == other
    }

    /// The pipelines, each with the name of its sink, that have a ledger at this target. Used to warn of a renamed pipeline, also when
    /// planning, so it must not use the network. Empty if that cannot be determined.
    async fn writers(&self, _config: &serde_json::Value) -> Vec<(PipelineId, String)> {
        Vec::new()
    }

    /// Whether changing this setting changes the rows written for the same data. False for settings that only
    /// control where or how fast they are written.
    fn alters_rows(&self, _setting: &str) -> bool {
        true
    }

    /// Tests that the target exists or can be created, and is writable, leaving nothing behind. The default
    /// tests nothing and returns an empty result.
    ///
    /// # Errors
    /// Should say what is missing (the address, a permission, a version) and how to fix it.
    async fn test_connection(&self, _request: &SinkRequest) -> Result<Probe> {
        Ok(Probe::default())
    }

    /// Prepares the target for writes by an application, for `cutover`, and returns a line for each thing
    /// that it did. `sources` has the connector and settings of each source. By default it does nothing.
    ///
    /// # Errors
    /// If a system cannot be reached, or a permission is missing.
    async fn prepare_cutover(
        &self,
        _request: &SinkRequest,
        _sources: &[(String, serde_json::Value)],
    ) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Opens one subtask that may stage rows in `staging`.
    ///
    /// # Errors
    /// If the target is not writable.
    async fn open(&self, context: SinkContext, _staging: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        Err(not_opened(self.spec(), &context))
    }

    /// Opens the committer of a sink whose subtasks stage rows in `staging`.
    ///
    /// # Errors
    /// If the target cannot be reached.
    async fn committer(
        &self,
        context: SinkContext,
        _staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        Err(not_opened(self.spec(), &context))
    }
}

impl dyn SinkConnector + '_ {
    /// The [identity](TargetInfo::identity) of the destination, or the one that its settings imply.
    pub fn target(&self, config: &serde_json::Value) -> serde_json::Value {
        self.target_info(config).identity.unwrap_or_else(|| released::target(config))
    }

    /// Adjusts the settings so that replayed dead letters are appended to the same target.
    pub fn for_replay(&self, mut config: serde_json::Value) -> serde_json::Value {
        for (setting, value) in self.target_info(&config).replay_overrides {
            config[setting] = value;
        }
        config
    }

    /// [`TargetInfo::parts_location`], which only a job has.
    pub fn unfinished_place(&self, config: &serde_json::Value, mode: Mode) -> Option<&'static str> {
        self.target_info(config).parts_location.filter(|_| mode == Mode::Job)
    }
}

/// The error for a sink whose connector has promised what its committer cannot do. `ability` names the trait.
pub fn missing_ability(sink: &SinkPlan, ability: &str) -> Error {
    let why = format!("the committer of the connector `{}` lacks the ability `{ability}`", sink.connector);
    Error::runtime(codes::SINK_NOT_OPENED, why)
        .at(&sink.name)
        .because("the connector says that it can remove rows, which would stay in the target")
        .help(format!("implement `{ability}`, and return it through `Committer::abilities`"))
}

fn not_opened(spec: &ConnectorSpec, context: &SinkContext) -> Error {
    let why = format!("the sink connector `{}` does not implement both `open` and `committer`", spec.name);
    Error::runtime(codes::SINK_NOT_OPENED, why).at(&context.name)
}
