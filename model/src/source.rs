//! Traits for sources. The connector crates provide a conformance suite for them.

mod backlog;
mod connector;
mod earlier;
mod info;
mod listing;
mod moved;
mod records;
mod reread;
mod set_aside;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_schema::SchemaRef;
use async_trait::async_trait;

pub use self::backlog::{Backlog, BacklogGauge};
pub use self::connector::SourceConnector;
pub use self::earlier::{CANNOT_REWIND, EarlierInput, SourceCheckpoint};
pub use self::info::{InputInfo, SourceCapabilities};
pub use self::listing::InputListing;
pub use self::moved::MovedSplit;
pub use self::records::{RecordChange, SavedRecords};
pub(crate) use self::reread::no_rereader;
pub use self::reread::{Reread, Rereader};
pub use self::set_aside::SetAside;
pub use self::usage::{FirstEventTime, Usage};
use crate::connector::Probe;
use crate::dead_letter::Rejected;
use crate::facts::SchemaFact;
pub use crate::input_files::{InputFiles, Sampling};
use crate::plan::Mode;
use crate::predicate::Predicate;
use crate::waits::Waiting;
use crate::{Batch, Clock, Epoch, Error, PipelineId, Positions, Result, codes};

/// The result of one read.
#[derive(Debug)]
pub enum Read {
    /// Rows, and records that could not be parsed.
    Rows(SourceRows),
    /// No data is available. The source has waited briefly (at most about 100 ms) before returning this.
    Idle,
    /// All splits of this subtask are exhausted. In streaming mode, only if no new splits can appear.
    End,
}

/// Rows of one read. All come from one split.
#[derive(Debug)]
pub struct SourceRows {
    /// The rows, with the schema of [`Source::schema`]; may be empty when all records were rejected or pruned.
    pub batch: Batch,
    /// The split id, as in [`Source::positions`].
    pub split: Arc<str>,
    /// Records that could not be parsed; they become dead letters.
    pub rejected: Vec<Rejected>,
    /// Number of rows dropped by a pushed predicate.
    pub pruned: u64,
    /// Input bytes consumed by this read.
    pub bytes: u64,
}

/// One subtask of a source. Driven by one task, never concurrently.
#[async_trait]
pub trait Source: Send {
    /// The schema of the rows: the projected columns, in the requested order.
    fn schema(&self) -> SchemaRef;

    /// Reads the next rows. A split that appears after `open` is read from its beginning, regardless of the
    /// configured start position, by the subtask that [`SourceContext::takes`] it. It must return within
    /// about 100 ms when idle, or it delays barriers: see [`Source::read_is_cancel_safe`].
    ///
    /// # Errors
    /// Failures that a retry cannot fix (a file changed while read, a truncated columnar file). Bad records
    /// are not errors.
    async fn read(&mut self) -> Result<Read>;

    /// Whether the engine may drop a pending [`Source::read`] to handle a barrier or a commit at once. It
    /// then acts as if the read had returned [`Read::Idle`].
    fn read_is_cancel_safe(&self) -> bool {
        false
    }

    /// Polled between reads: whether a client waits for the commit of rows that were read. The engine then
    /// begins an epoch as soon as the previous one is published.
    fn wants_epoch(&self) -> bool {
        false
    }

    /// How many requests of clients got an error, by its code.
    fn refused_requests(&self) -> BTreeMap<&'static str, u64> {
        BTreeMap::new()
    }

    /// The resume position of every split of this subtask: those it has opened or finished and, from `open`
    /// onwards, every restored split assigned to it. The next start gets nothing else, so exactly one subtask
    /// must report each restored split, even if its data is gone or no longer selected.
    fn positions(&self) -> Positions;

    /// Whether [`Source::positions`] is complete. The first release did not require it to list restored
    /// splits that are not yet open, so the engine carries those forward unless this returns true.
    fn positions_are_whole(&self) -> bool {
        false
    }

    /// Whether this subtask keeps [records](SavedRecords). If not, those that were saved are dropped.
    fn keeps_records(&self) -> bool {
        false
    }

    /// Takes the changes of its records since the last call. Called at each barrier, with no read between it and
    /// [`Source::positions`].
    fn take_record_changes(&mut self) -> Vec<RecordChange> {
        Vec::new()
    }

    /// Whether records have changed, so that an epoch is needed although no rows arrive.
    fn has_record_changes(&self) -> bool {
        false
    }

    /// Called after `epoch` commits with these positions, to ack upstream. Level-triggered; may repeat.
    ///
    /// # Errors
    /// If upstream refuses. The engine reports the error and continues, because the commit is unaffected.
    async fn committed(&mut self, _epoch: Epoch, _positions: &Positions) -> Result<()> {
        Ok(())
    }

    /// A source-provided watermark, in microseconds since 1970, if the source knows one independently of its
    /// rows: no later row is older, whichever column holds the event time.
    fn event_time_us(&self) -> Option<i64> {
        None
    }

    /// The earliest event time with which a split begins that is known but not opened yet; `i64::MIN` if that
    /// time is unknown, `None` without such splits. It holds back the watermark.
    fn unopened_event_time_us(&self) -> Option<i64> {
        None
    }

    /// Takes the records of the last read that exist nowhere else after the commit, each with its position. A row that fails in a
    /// later step has its record in its dead letter.
    fn take_originals(&mut self) -> Vec<(u64, bytes::Bytes)> {
        Vec::new()
    }

    /// Whether the rows so far end inside a transaction. The engine then keeps reading, and delays checkpoints and drains.
    fn is_in_transaction(&self) -> bool {
        false
    }

    /// Whether the rows of the last read are part of a snapshot, whose order says nothing about time. None of them is
    /// late. Until the snapshot ends, [`Source::unopened_event_time_us`] should hold back the watermark.
    fn is_in_snapshot(&self) -> bool {
        false
    }

    /// This subtask's total bytes and bytes read so far, if known; for progress display.
    fn progress(&self) -> Option<(u64, u64)> {
        None
    }

    /// Measures this subtask's share of the unread input; the shares add up to the source's backlog. Called
    /// once, before the first read.
    fn backlog(&mut self) -> Option<BacklogGauge> {
        None
    }

    /// Whether input for the next read is known to exist. All of that read then counts as busy time, including
    /// its waits for a server or a thread; otherwise only the time that it computes does.
    fn has_input(&self) -> bool {
        false
    }

    /// Whether an open split has rows that are not read yet, or the source cannot find that out at the moment. Neither
    /// `idleTimeout` nor `maxLag` lets windows close ahead of such a split.
    fn is_behind(&self, _split: &str) -> bool {
        false
    }

    /// The age of the answer on which [`Self::is_behind`] rests, counted from its request. Rows may have arrived since then, so
    /// `idleTimeout` and `maxLag` leave out that time.
    fn unconfirmed_for(&self, _split: &str) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    /// Unreadable input that this subtask has skipped; `None` if there is none.
    fn set_aside(&self) -> Option<&SetAside> {
        None
    }

    /// Provides a handle for reporting waits on the external system within a call; the engine itself reports
    /// errors that it retries. Called once, before the first read.
    fn set_waiting(&mut self, _waiting: Waiting) {}

    /// Limits later reads to about this many rows, overriding [`SourceContext::batch_rows`], because
    /// processing is slow and barriers wait for the current batch. A source that cannot control its batch
    /// size may ignore it.
    fn set_batch_rows(&mut self, _rows: usize) {}

    /// Offers filters, each with its column. The source may count the rows that they drop as pruned, but must still reject
    /// the same records. Called before the first read.
    #[doc(hidden)]
    fn set_key_filters(&mut self, _filters: &[(String, crate::key_filter::KeyFilter)]) {}

    /// Asks an unbounded source to stop reading new data: reads return [`Read::End`] once pending data is
    /// delivered. Positions stay valid.
    fn drain(&mut self);

    /// Called when the task stops or fails, so that the source can return what it holds, such as leases. It is cancelled after a
    /// few seconds, and is not called after a crash.
    async fn close(&mut self) {}
}

/// How a source treats a pushed predicate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pushdown {
    /// Ignores it.
    No,
    /// Skips what cannot match (row groups, pages); the filter stays in the plan.
    Prune,
    /// Delivers exactly the matching rows; the filter is removed from the plan.
    Exact,
}

/// What is known about a source before it runs.
#[derive(Debug, Clone)]
pub struct Discovered {
    /// Full schema: declared columns with their types, the others inferred.
    pub schema: SchemaRef,
    /// Whether only the projected columns are parsed or decoded.
    pub projection: bool,
    /// What happens to a pushed predicate.
    pub predicate: Pushdown,
    /// Notes for `plan`: how the schema was inferred, how many files match.
    pub notes: Vec<String>,
}

/// The result of sniffing a source's data.
#[derive(Debug, Clone)]
pub struct Examined {
    /// The schema and pushdown support.
    pub discovered: Discovered,
    /// The settings, extended with detected ones such as the delimiter. The plan uses these.
    pub config: serde_json::Value,
    /// Likely mistakes, each with a suggested fix.
    pub warnings: Vec<String>,
}

impl Examined {
    /// A source with this schema that decodes only the projected columns, ignores predicates and infers no settings.
    pub fn new(request: &DiscoverRequest, schema: SchemaRef, notes: Vec<String>) -> Self {
        let discovered = Discovered { schema, projection: true, predicate: Pushdown::No, notes };
        Self { discovered, config: request.config.clone(), warnings: Vec::new() }
    }

    /// Says that the records are JSON objects, if the request asks. `outside` has the columns that are not among their fields.
    #[must_use]
    pub fn of_messages(mut self, request: &DiscoverRequest, outside: Vec<String>) -> Self {
        if request.keeps_other_fields {
            SchemaFact::HAS_MESSAGES.set(Arc::make_mut(&mut self.discovered.schema), &outside);
        }
        self
    }
}

impl From<Discovered> for Probe {
    fn from(found: Discovered) -> Self {
        let columns = found.schema.fields().len();
        Self::of(std::iter::once(format!("{columns} columns")).chain(found.notes))
    }
}

/// The input of schema discovery.
#[derive(Debug, Clone)]
pub struct DiscoverRequest {
    /// Name of the source in the manifest.
    pub name: Arc<str>,
    /// Its settings, validated against its [spec](SourceConnector::spec): durations in milliseconds, sizes in bytes.
    pub config: serde_json::Value,
    /// Columns whose type the manifest declares. They override inference.
    pub declared: Vec<arrow_schema::FieldRef>,
    /// Job or streaming.
    pub mode: Mode,
    /// The source has `otherFields: keep`. Declared columns then select nothing, and there may be no column at all. A connector that
    /// reads JSON objects answers with [`Examined::of_messages`].
    pub keeps_other_fields: bool,
    /// The names in `FROM` that may be tables of a source that [offers some](crate::replica::ReplicaSource::offers_tables).
    pub queried_tables: Vec<String>,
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
    /// Set with event time: each split must be delivered in order, and each file is one split.
    pub ordered: bool,
    /// This subtask's number.
    pub subtask: u32,
    /// Number of subtasks.
    pub parallelism: u32,
    /// Initial target number of rows per batch.
    pub batch_rows: usize,
    /// Committed positions of all splits of the source, across all subtasks.
    pub restore: Positions,
    /// What the pipeline does with the rows.
    pub usage: Usage,
    /// The clock.
    pub clock: Arc<dyn Clock>,
}

impl SourceContext {
    /// Removes the predicate, for a caller that evaluates it. The columns that only it needs are added to the projection.
    pub fn take_predicate(&mut self) -> Predicate {
        let predicate = std::mem::take(&mut self.predicate);
        for column in predicate.all.iter().map(|condition| condition.column().to_owned()) {
            if !self.projection.contains(&column) {
                self.projection.push(column);
            }
        }
        predicate
    }
}

impl SourceContext {
    /// Whether a split is assigned to this subtask. Depends only on the split id and the number of subtasks,
    /// so a new split (a partition or table) gets exactly one reader without coordination.
    pub fn takes(&self, split: &str) -> bool {
        (crate::hash::fnv1a(split) >> 32) % u64::from(self.parallelism.max(1)) == u64::from(self.subtask)
    }
}

/// Whether a source's saved positions survive a change of its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Survival {
    /// All positions stay valid.
    Whole,
    /// The source resumes from them; the text describes the exceptions.
    Partly(String),
    /// No position is usable, so the source starts over. The text gives the reason.
    Lost(String),
}

/// The error of a source that refuses a dry run.
pub fn no_dry_run(context: &SourceContext, why: &str) -> Error {
    Error::bad_input(codes::NO_DRY_RUN, format!("a dry run cannot read this source: {why}"))
        .at(&context.name)
        .help("give sample rows in a `kind: Test`, and run `conveyorctl test`")
}
