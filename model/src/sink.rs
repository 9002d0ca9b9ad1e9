//! The contract of sinks: rows are staged, and become visible only after their epoch's commit.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;

use crate::connector::{ConnectorSpec, Probe, released};
use crate::dead_letter::RowError;
use crate::life::Holder;
use crate::manifest::StagedRef;
use crate::plan::{Delivery, Mode};
use crate::waits::Waiting;
use crate::{Batch, Clock, Epoch, Error, Incarnation, PipelineId, Result};

/// Rows that a sink could not take: indices into the batch given to [`Sink::write`], ascending, with the reason.
pub type Refused = Vec<(usize, RowError)>;

/// One subtask of a sink. Driven by one task, never concurrently.
#[async_trait]
pub trait Sink: Send {
    /// Takes rows. Those refused go to the dead letters; all others are in the next [`Sink::prepare`].
    ///
    /// # Errors
    /// When no row can be taken (a full disk, a target that is gone). `Unavailable` says that the same rows may be given once more.
    /// A sink that has lost rows of before is broken for good: it says so from then on, with any other kind, which ends the
    /// incarnation. The next one reads and writes the epoch's rows again.
    async fn write(&mut self, batch: Batch) -> Result<Refused>;

    /// Closes every object that holds rows, makes it durable, and returns the objects staged since the last call. An
    /// aborted epoch is not undone: the engine keeps the references until an epoch commits. A sink that delivers at
    /// least once flushes and returns nothing.
    ///
    /// # Errors
    /// When the objects cannot be made durable. As for [`Sink::write`], `Unavailable` says that a later call may have them all.
    async fn prepare(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>>;

    /// Bytes written outside so far; for progress display.
    fn bytes(&self) -> u64;

    /// Rows that a write takes in about the time of one, as where each waits for a server's answer. The engine joins smaller batches up to
    /// this size. With 0 it makes batches smaller the longer a write takes.
    fn gathers(&self) -> usize {
        0
    }

    /// Asked after each write: whether the epoch should end before its time, so that the committer can begin. It is a wish, and is lost
    /// while another epoch is under way.
    fn wants_epoch(&mut self) -> bool {
        false
    }

    /// As [`Source::set_waiting`](crate::source::Source::set_waiting), before the first write.
    fn set_waiting(&mut self, _waiting: Waiting) {}
}

/// What a target has of the rows that a pipeline has published, by the target's ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Where readers find them.
    pub place: String,
    /// Rows that are there, also of before the pipeline last began anew.
    pub rows: u64,
    /// Those of them that were published since then.
    pub new: u64,
    /// Rows that were published since then, and that somebody has taken away.
    pub gone: u64,
    /// A run that begins anew takes the place of what is there; otherwise it writes beside it.
    pub replaced: bool,
}

/// Applies committed epochs to the target, one for each sink of a pipeline.
#[async_trait]
pub trait Committer: Send {
    /// The newest epoch that the target's ledger says is applied.
    ///
    /// # Errors
    /// `Corrupt` if the ledger cannot be read, `Unavailable` if the target does not answer.
    async fn ledger(&mut self) -> Result<Option<Epoch>>;

    /// Where the ledger lies, for people.
    fn place(&self) -> Option<String> {
        None
    }

    /// What the target has of the pipeline's rows; `None` where it cannot tell. Changes nothing.
    ///
    /// # Errors
    /// As for [`Committer::ledger`].
    async fn holdings(&mut self) -> Result<Option<Holdings>> {
        Ok(None)
    }

    /// The life of the pipeline that has claimed the target; `None` if none has, or it cannot tell. Changes nothing.
    ///
    /// # Errors
    /// As for [`Committer::ledger`].
    async fn owner(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    /// Takes the target for a start of a pipeline. Called at each start, after [`Committer::ledger`] and before anything is written or
    /// deleted; the same start may call it again. A target that keeps a ledger notes beside it whose it is if nobody's is there yet, and
    /// refuses the pipelines of other logs: those of another life, and copies, which have made other starts. A committer that is
    /// not told serves whoever comes.
    ///
    /// # Errors
    /// `Fenced` with code `target-taken` if the target belongs to another log.
    async fn claim(&mut self, _by: &Holder) -> Result<()> {
        Ok(())
    }

    /// As [`Source::set_waiting`](crate::source::Source::set_waiting), before anything is committed.
    fn set_waiting(&mut self, _waiting: Waiting) {}

    /// Makes the staged objects of a committed epoch visible and writes the epoch into the target's ledger, atomically
    /// for the target's readers. Idempotent: an epoch at or below the ledger changes nothing. `last` says that the
    /// pipeline has finished with this epoch.
    ///
    /// # Errors
    /// `Fenced` if the ledger belongs to a newer incarnation; otherwise the engine tries again.
    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], last: bool) -> Result<()>;
}

/// What a sink makes outside, by the settings alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Product {
    /// Name of an object, as a source of the same connector knows it.
    pub name: String,
    /// Whether it is the only one: a second sink that makes it would take its place.
    pub only: bool,
}

/// Keeps rows until their epoch is committed, for targets that show at once what they are given: a database, a queue.
///
/// [`Sink::prepare`] puts the rows here and returns the references, [`Committer::commit`] gets them and writes them to the target in one
/// transaction with the ledger. What is here is durable, is read by any process of the pipeline, and goes by itself when it can no longer be
/// needed.
#[async_trait]
pub trait Staging: Send + Sync {
    /// Keeps rows of one schema, about as many as fit into memory twice.
    ///
    /// # Errors
    /// If the store does not take them.
    async fn put(&self, rows: &[RecordBatch]) -> Result<StagedRef>;

    /// The rows of a reference.
    ///
    /// # Errors
    /// `Corrupt` if they are not there as they were.
    async fn get(&self, staged: &StagedRef) -> Result<Vec<RecordBatch>>;
}

/// For who looks at a target and commits nothing.
pub struct NoStaging;

#[async_trait]
impl Staging for NoStaging {
    async fn put(&self, _rows: &[RecordBatch]) -> Result<StagedRef> {
        Err(Error::runtime("no-staging", "this process only looks at the target"))
    }

    async fn get(&self, _staged: &StagedRef) -> Result<Vec<RecordBatch>> {
        Err(Error::runtime("no-staging", "this process only looks at the target"))
    }
}

/// A sink that is about to be opened, for a try of its connection.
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

/// Memory that a subtask of a sink may hold for itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Held {
    /// Bytes at most.
    pub bytes: u64,
    /// The setting that makes them fewer.
    pub setting: Option<&'static str>,
}

/// What a subtask needs to open.
#[derive(Clone)]
pub struct SinkContext {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Name of the sink in the manifest.
    pub name: Arc<str>,
    /// The connector's part of the manifest, checked: durations in milliseconds, sizes in bytes.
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
    /// For a committer: epochs up to this one were committed before the pipeline was reset. What they published stays, and is
    /// no part of what this run makes.
    pub forgotten: Option<Epoch>,
    /// Time.
    pub clock: Arc<dyn Clock>,
}

/// A kind of sink (`file`, `blackhole`, …).
///
/// All that is particular to it is said here: who plans, runs or replays a pipeline asks, and knows no setting by name.
///
/// New connectors implement [`TypedSink`](crate::typed::TypedSink), which provides this trait.
#[async_trait]
pub trait SinkConnector: Send + Sync {
    /// Name and settings.
    fn spec(&self) -> &'static ConnectorSpec;

    /// The best delivery that it can give; `plan` says when that is less than was asked for.
    fn delivery(&self) -> Delivery;

    /// Whether it writes to the process's standard output, where nothing else may stand between its rows.
    fn takes_stdout(&self) -> bool {
        false
    }

    /// Checks settings against the schema of the rows, before anything runs and without touching the target.
    ///
    /// # Errors
    /// `BadInput`, for example a column type that the format cannot hold or a `partitionBy` column that does not exist.
    fn check(&self, config: &serde_json::Value, schema: &SchemaRef, mode: Mode) -> Result<()>;

    /// Columns by which the target knows a row again. Rows that are equal in them come to one subtask, in the order in which the source
    /// has read them; otherwise an older change could overtake a newer one. None by default. Asked for settings that
    /// [`SinkConnector::check`] has passed.
    fn keeps_together(&self, _config: &serde_json::Value) -> Vec<String> {
        Vec::new()
    }

    /// Whether one subtask has to see all rows, in the order in which each subtask of the source has read them: what the target makes
    /// of a row depends on rows of other keys.
    fn is_serial(&self, _config: &serde_json::Value) -> bool {
        false
    }

    /// What it makes where other sinks and sources may meet it. Asked for settings that [`SinkConnector::check`] has passed.
    fn product(&self, _config: &serde_json::Value, _schema: &SchemaRef, _mode: Mode) -> Option<Product> {
        None
    }

    /// What parts of output have to agree in that only the end of a job puts together: after an edit, parts of another form are not
    /// put together with those that follow. `None` where nothing is left unfinished. Asked for settings that
    /// [`SinkConnector::check`] has passed.
    fn unfinished(
        &self,
        _config: &serde_json::Value,
        _schema: &SchemaRef,
        _mode: Mode,
    ) -> Option<serde_json::Value> {
        None
    }

    /// Where people find rows of an unfinished job that only its end puts together, to go on behind "rows committed so far stay in the
    /// old target, ". `None` where all that is committed is in its place.
    fn unfinished_place(&self, _config: &serde_json::Value, _mode: Mode) -> Option<&'static str> {
        None
    }

    /// What tells the target from all others that the connector could write to, however it is reached: a table and its server, but no
    /// password. Rows that were committed for one target never go to another. By default this is `path`, or where there is none all
    /// settings but secrets.
    fn target(&self, config: &serde_json::Value) -> serde_json::Value {
        released::target(config)
    }

    /// Where people find the rows, in a few words and without secrets.
    fn destination(&self, _config: &serde_json::Value) -> Option<String> {
        None
    }

    /// Whether another value of this setting makes other rows of the same data. It does not where the setting says where or how fast
    /// rows are written.
    fn alters_rows(&self, _setting: &str) -> bool {
        true
    }

    /// The settings with which replayed dead letters are written to the same target: they come in addition to what is there.
    fn for_replay(&self, config: serde_json::Value) -> serde_json::Value {
        config
    }

    /// Whether readers of the target find the columns' types there: then a column keeps its type from run to run.
    fn writes_types(&self, _config: &serde_json::Value, _schema: &SchemaRef, _mode: Mode) -> bool {
        false
    }

    /// Memory that a subtask may hold beyond the rows on their way to it.
    fn memory_estimate(&self, config: &serde_json::Value) -> Held {
        #[expect(deprecated, reason = "connectors may implement the old name")]
        self.holds(config)
    }

    /// The old name of [`Self::memory_estimate`].
    #[deprecated(note = "renamed to `memory_estimate`")]
    fn holds(&self, _config: &serde_json::Value) -> Held {
        Held::default()
    }

    /// As [`SourceConnector::settings_needing_upgrade`](crate::source::SourceConnector::settings_needing_upgrade).
    fn settings_needing_upgrade(&self, config: &serde_json::Value) -> Vec<String> {
        #[expect(deprecated, reason = "connectors may implement the old name")]
        self.newer(config)
    }

    /// The old name of [`Self::settings_needing_upgrade`].
    #[deprecated(note = "renamed to `settings_needing_upgrade`")]
    fn newer(&self, _config: &serde_json::Value) -> Vec<String> {
        Vec::new()
    }

    /// Tries the real connection: whether the target is there, or can be made, and may be written. Leaves nothing behind. By default
    /// nothing is tried, which the empty answer says.
    ///
    /// # Errors
    /// With what is missing (the address, a right, a version) and how to get it.
    async fn probe(&self, _request: &SinkRequest) -> Result<Probe> {
        Ok(Probe::default())
    }

    /// Opens one subtask. One that keeps rows outside its target until their commit is opened by [`SinkConnector::open_staged`] instead.
    ///
    /// # Errors
    /// When the target cannot be written.
    async fn open(&self, context: SinkContext) -> Result<Box<dyn Sink>> {
        Err(not_opened(self.spec(), &context))
    }

    /// Opens the committer of a sink; as for [`SinkConnector::open`].
    ///
    /// # Errors
    /// When the target cannot be reached.
    async fn committer(&self, context: SinkContext) -> Result<Box<dyn Committer>> {
        Err(not_opened(self.spec(), &context))
    }

    /// Opens one subtask that may keep rows in `staging`.
    ///
    /// # Errors
    /// As for `open`.
    async fn open_staged(&self, context: SinkContext, _staging: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        self.open(context).await
    }

    /// Opens the committer of a sink whose subtasks keep rows in `staging`.
    ///
    /// # Errors
    /// As for `committer`.
    async fn committer_staged(
        &self,
        context: SinkContext,
        _staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        self.committer(context).await
    }
}

fn not_opened(spec: &ConnectorSpec, context: &SinkContext) -> Error {
    let why = format!(
        "the sink connector `{}` has neither `open` nor `open_staged`, or no committer to it",
        spec.name
    );
    Error::runtime("sink-not-opened", why).at(&context.name)
}
