//! The contract of sources: a conformance suite for it lives in `connectors`.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use async_trait::async_trait;
use bytes::Bytes;

use crate::connector::{ConnectorSpec, Probe, released};
use crate::dead_letter::{Rejected, RowError};
use crate::plan::Mode;
use crate::predicate::Predicate;
use crate::waits::Waiting;
use crate::{Batch, Clock, Epoch, Error, PipelineId, Positions, Result};

/// What a source delivered in one read.
#[derive(Debug)]
pub enum Read {
    /// Rows, and records that could not become rows.
    Rows(SourceRows),
    /// Nothing now. The source has waited a moment (at most about 100 ms) before saying so.
    Idle,
    /// Nothing ever again: all splits of this subtask are read. In streaming mode only where no new ones can come.
    End,
}

/// Rows of one read. All come from one split.
#[derive(Debug)]
pub struct SourceRows {
    /// The rows, with the schema of [`Source::schema`]; may be empty when all records were rejected or pruned.
    pub batch: Batch,
    /// The split id, as in [`Source::positions`].
    pub split: Arc<str>,
    /// Records that could not become rows: they go to the dead letters.
    pub rejected: Vec<Rejected>,
    /// Rows that a pushed predicate left out.
    pub pruned: u64,
    /// Bytes consumed from outside for this read.
    pub bytes: u64,
}

/// Parts of a source's data that cannot be read and hold up nothing else, such as a stray file in a watched folder.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SetAside {
    /// How many.
    pub count: u64,
    /// The newest of them: what it is, and why it is not read.
    pub newest: Vec<(String, String)>,
}

impl SetAside {
    /// Most that are named.
    pub const NAMED: usize = 10;

    /// Counts those of another subtask, too.
    pub fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.newest.extend(other.newest.iter().take(Self::NAMED.saturating_sub(self.newest.len())).cloned());
    }
}

/// One subtask of a source. Driven by one task, never concurrently.
#[async_trait]
pub trait Source: Send {
    /// Schema of the rows: the projected columns, in the order asked for.
    fn schema(&self) -> SchemaRef;

    /// The next rows. A split that has appeared since `open` is read from its beginning by the subtask that
    /// [`SourceContext::takes`] it, wherever new readers would otherwise begin. Never cancelled by the engine; must return within about 100 ms when there is nothing, so that a
    /// barrier does not wait for input.
    ///
    /// # Errors
    /// What a retry does not mend (a file changed while read, a truncated columnar file). Bad records are not errors.
    async fn read(&mut self) -> Result<Read>;

    /// Where the next read starts, for every split of this subtask: those that it has opened or finished, and from `open` on each
    /// restored one of its share. This alone is what the next start gets, so that a restored split belongs to exactly one subtask,
    /// also where its data is gone or is not wanted now.
    fn positions(&self) -> Positions;

    /// Whether [`Source::positions`] names all that it has to. The first release did not ask for restored splits that a subtask has
    /// not opened yet: for a source that does not say so the engine goes on naming them.
    fn positions_are_whole(&self) -> bool {
        false
    }

    /// Epoch `epoch` with these positions is committed: acknowledge upstream. Level-triggered, may repeat.
    ///
    /// # Errors
    /// If upstream refuses; the engine reports it and goes on, because the commit itself stands.
    async fn committed(&mut self, _epoch: Epoch, _positions: &Positions) -> Result<()> {
        Ok(())
    }

    /// The event time that this subtask has come to, in microseconds since 1970, where the source knows it apart from the rows
    /// that it has delivered: no row still to come is before it, whichever of its columns has the event time.
    fn event_time_us(&self) -> Option<i64> {
        None
    }

    /// Bytes that this subtask is to read in all and has read so far, where known; for progress display.
    fn progress(&self) -> Option<(u64, u64)> {
        None
    }

    /// What this subtask does not read, because it cannot, while it goes on with all else. `None` where there is nothing of the kind.
    fn set_aside(&self) -> Option<&SetAside> {
        None
    }

    /// The newest [version](crate::level) of stored forms that its positions may have; told once, before the first read. Who is not told
    /// writes those of the first release.
    fn set_level(&mut self, _newest: u32) {}

    /// Where this subtask says that it waits for its system, if it does so within a call. What it returns as an error and is asked for again
    /// the engine tells by itself. Given once, before the first read.
    fn set_waiting(&mut self, _waiting: Waiting) {}

    /// Later reads are to deliver at most about so many rows, instead of [`SourceContext::batch_rows`]: what becomes of them takes
    /// long, and a barrier waits for the end of a batch. A source whose batches are fixed by others may go on with those.
    fn set_batch_rows(&mut self, _rows: usize) {}

    /// Asks an unbounded source to stop taking in new data: later reads return [`Read::End`] as soon as what was begun
    /// is delivered. Positions stay valid.
    fn drain(&mut self);
}

/// How a source treats a pushed predicate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pushdown {
    /// Ignores it.
    No,
    /// Skips what cannot match (row groups, pages); the filter stays in the plan.
    Prune,
    /// Delivers exactly the rows for which it is true; the filter leaves the plan.
    Exact,
}

/// What can be known of a source before it runs.
#[derive(Debug, Clone)]
pub struct Discovered {
    /// Full schema: declared columns with their types, the others inferred.
    pub schema: SchemaRef,
    /// Whether only the wanted columns are parsed or decoded.
    pub projection: bool,
    /// What happens to a pushed predicate.
    pub predicate: Pushdown,
    /// Notes for `plan`: how the schema was inferred, how many files match.
    pub notes: Vec<String>,
}

/// What a look at a source's data has told.
#[derive(Debug, Clone)]
pub struct Examined {
    /// What rows will come.
    pub discovered: Discovered,
    /// The settings with what the data has told of itself, such as a delimiter: these are planned with.
    pub config: serde_json::Value,
    /// What is probably not as a person wants it, each with the remedy.
    pub warnings: Vec<String>,
}

impl Examined {
    /// A source with this schema that decodes only the projected columns, ignores predicates and infers no settings.
    pub fn new(request: &DiscoverRequest, schema: SchemaRef, notes: Vec<String>) -> Self {
        let discovered = Discovered { schema, projection: true, predicate: Pushdown::No, notes };
        Self { discovered, config: request.config.clone(), warnings: Vec::new() }
    }
}

impl From<Discovered> for Probe {
    fn from(found: Discovered) -> Self {
        let columns = found.schema.fields().len();
        Self::of(std::iter::once(format!("{columns} columns")).chain(found.notes))
    }
}

/// What to look at when a schema is asked for.
#[derive(Debug, Clone)]
pub struct DiscoverRequest {
    /// Name of the source in the manifest.
    pub name: Arc<str>,
    /// The connector's part of the manifest, checked against its [`ConnectorSpec`]: durations in milliseconds, sizes in bytes.
    pub config: serde_json::Value,
    /// Columns whose type the manifest declares, by name. They win over inference.
    pub declared: Vec<arrow_schema::FieldRef>,
    /// Job or streaming.
    pub mode: Mode,
}

/// What a subtask needs to open.
#[derive(Clone)]
pub struct SourceContext {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Name of the source in the manifest.
    pub name: Arc<str>,
    /// The connector's part of the manifest, as in [`DiscoverRequest`].
    pub config: serde_json::Value,
    /// Full schema as discovered when the plan was made.
    pub full_schema: SchemaRef,
    /// Columns to deliver, by name, in this order.
    pub projection: Vec<String>,
    /// Predicate, where [`Discovered::predicate`] is not `No`. Its columns are columns of `full_schema`, which need not
    /// be in `projection`.
    pub predicate: Predicate,
    /// Job or streaming.
    pub mode: Mode,
    /// Rows of one split must be delivered in their order, and one file is one split: the source has an event time.
    pub ordered: bool,
    /// This subtask's number.
    pub subtask: u32,
    /// Number of subtasks.
    pub parallelism: u32,
    /// Rows to aim at in one batch, at first.
    pub batch_rows: usize,
    /// Committed progress of all splits of the source, of whatever subtask.
    pub restore: Positions,
    /// Time.
    pub clock: Arc<dyn Clock>,
}

impl SourceContext {
    /// Whether a split is this subtask's: a rule that every subtask can apply by itself, so that a split that appears while the source
    /// runs (a new partition, a new table) has one reader without an agreement. It depends on the split's id and the number of subtasks alone.
    pub fn takes(&self, split: &str) -> bool {
        (crate::hash::fnv1a(split) >> 32) % u64::from(self.parallelism.max(1)) == u64::from(self.subtask)
    }
}

/// What becomes of a source's positions when its settings change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Survival {
    /// Each means what it meant.
    Whole,
    /// The source goes on with them; the sentence says with which ones it does not.
    Partly(String),
    /// None can be used: the source is read from the start. The sentence says why.
    Lost(String),
}

/// What has become of a record that was rejected once and is read once more.
#[derive(Debug)]
pub struct Reread {
    /// Its rows, with the projected columns.
    pub rows: RecordBatch,
    /// What still is no row, each with its bytes.
    pub rejected: Vec<(RowError, Bytes)>,
}

/// Makes rows of records that a source had rejected, for a replay of dead letters.
pub trait Rereader: Send {
    /// Reads the bytes of one record, as they stood in [`Rejected::bytes`].
    ///
    /// # Errors
    /// What has nothing to do with the record. A record that still cannot be read is in [`Reread::rejected`].
    fn reread(&mut self, record: &Bytes) -> Result<Reread>;
}

/// A kind of source (`file`, `generator`, …): describes its settings, infers schemas, opens subtasks.
///
/// All that is particular to it is said here: who plans, runs or replays a pipeline asks, and knows no setting by name.
///
/// New connectors implement [`TypedSource`](crate::typed::TypedSource), which provides this trait.
#[async_trait]
pub trait SourceConnector: Send + Sync {
    /// Name and settings.
    fn spec(&self) -> &'static ConnectorSpec;

    /// Whether it reads the process's standard input, which can be read once.
    fn takes_stdin(&self) -> bool {
        false
    }

    /// Whether it would read the [`Product`](crate::sink::Product) of a sink of the same connector, by its name.
    fn reads(&self, _config: &serde_json::Value, _product: &str) -> bool {
        false
    }

    /// Looks at the outside world and says what rows will come.
    ///
    /// # Errors
    /// `BadInput` if nothing matches or the data has another form than the settings say; `Unavailable` otherwise.
    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered>;

    /// The same with what the data tells of its shape, and warnings.
    ///
    /// # Errors
    /// As for `discover`.
    async fn examine(&self, request: &DiscoverRequest) -> Result<Examined> {
        let discovered = self.discover(request).await?;
        Ok(Examined { discovered, config: request.config.clone(), warnings: Vec::new() })
    }

    /// The same for a source that goes on from these positions: what it has set aside has no part in its columns.
    ///
    /// # Errors
    /// As for `discover`.
    async fn examine_on(&self, request: &DiscoverRequest, _restore: &Positions) -> Result<Examined> {
        self.examine(request).await
    }

    /// Whether its system states the columns, as a database does. Each start then takes them as they are; columns that rest on a sample
    /// stay as the pipeline began with them.
    fn states_columns(&self) -> bool {
        false
    }

    /// Whether it finds its columns by their names, so that the planner may keep them in the order of an earlier run.
    fn reads_by_name(&self, _config: &serde_json::Value) -> bool {
        false
    }

    /// Whether rows of one key can come to different subtasks although the data has an order, as the parts of a file do. Before a sink that
    /// needs that order, such a source gets one subtask unless it names its own `parallelism`.
    fn scatters_keys(&self) -> bool {
        false
    }

    /// Settings that [`SourceConnector::examine`] adds to those that are written.
    fn inferred_settings(&self) -> &'static [&'static str] {
        #[expect(deprecated, reason = "connectors may implement the old name")]
        self.finds()
    }

    /// The old name of [`Self::inferred_settings`].
    #[deprecated(note = "renamed to `inferred_settings`")]
    fn finds(&self) -> &'static [&'static str] {
        &[]
    }

    /// What tells the data from all other that the connector could read, however it is reached: a source of another name with the same
    /// place reads the same rows once more. By default as [`SinkConnector::target`](crate::sink::SinkConnector::target).
    fn place(&self, config: &serde_json::Value) -> serde_json::Value {
        released::target(config)
    }

    /// What becomes of saved positions when settings change; both are as the plans have them. By default a change of `format` or
    /// `compression` loses them, and after any other the splits that are still there go on.
    fn positions_after(&self, before: &serde_json::Value, after: &serde_json::Value) -> Survival {
        released::positions_after(before, after)
    }

    /// Whether another value of this setting makes other rows of the same data. It does not where the setting says which data is read,
    /// or how fast.
    fn alters_rows(&self, _setting: &str) -> bool {
        true
    }

    /// Settings that a process of an earlier release would pass over or take for something else, each with its value where only that is
    /// new: a cluster does not run such a plan until all its processes know them. For connectors that are delivered with Conveyor.
    fn settings_needing_upgrade(&self, config: &serde_json::Value) -> Vec<String> {
        #[expect(deprecated, reason = "connectors may implement the old name")]
        self.newer(config)
    }

    /// The old name of [`Self::settings_needing_upgrade`].
    #[deprecated(note = "renamed to `settings_needing_upgrade`")]
    fn newer(&self, _config: &serde_json::Value) -> Vec<String> {
        Vec::new()
    }

    /// Tries the real connection: whether the data is there and may be read. Leaves nothing behind. By default this is a
    /// [`SourceConnector::discover`].
    ///
    /// # Errors
    /// As for `discover`, with what is missing (the address, a right, a version) and how to get it.
    async fn probe(&self, request: &DiscoverRequest) -> Result<Probe> {
        Ok(self.discover(request).await?.into())
    }

    /// Reads records of `split` once more that a source with these settings has rejected. Of the context, `config`, `full_schema`,
    /// `projection`, `predicate` and `batch_rows` count.
    ///
    /// # Errors
    /// `BadInput` where the connector does not keep the bytes of what it rejects.
    fn rereader(&self, context: &SourceContext, _split: &str) -> Result<Box<dyn Rereader>> {
        Err(no_rereader(self.spec().name, context))
    }

    /// Opens one subtask.
    ///
    /// # Errors
    /// As for `discover`; also when a restored position no longer exists.
    async fn open(&self, context: SourceContext) -> Result<Box<dyn Source>>;
}

pub(crate) fn no_rereader(name: &str, context: &SourceContext) -> Error {
    let why = format!("the connector `{name}` cannot read rejected records once more");
    Error::bad_input("no-rereader", why)
        .at(&context.name)
        .help("correct them at their origin, where they are read again")
}
