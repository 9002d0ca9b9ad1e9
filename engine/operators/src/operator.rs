//! The interface between the runtime and the operators.
//!
//! An operator is synchronous and vectorized and never blocks. The runtime owns channels, barriers and dead
//! letters; an operator only decides which rows are emitted, which fail and which are filtered out.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::BooleanArray;
use bytes::Bytes;
use conveyor_model::dead_letter::RowError;
use conveyor_model::facts::StateKey;
use conveyor_model::plan::{Mode, Port};
use conveyor_model::relational::RETRACTION;
use conveyor_model::runs::{LaterRuns, Role};
use conveyor_model::secret::Secrets;
use conveyor_model::step_status::StepStatus;
use conveyor_model::{Batch, Clock, Result, RowCounters, Watermark};
use futures::future::BoxFuture;

use crate::lookups::LookupTables;
use crate::state::{Changes, MemoryBudget};
use crate::window::upserts::Upserts;

/// A state snapshot taken at a barrier, to be serialized while processing continues.
pub struct StateCopy(Box<dyn FnOnce() -> Result<Bytes> + Send>);

impl StateCopy {
    /// A snapshot that `write` serializes.
    pub fn new(write: impl FnOnce() -> Result<Bytes> + Send + 'static) -> Self {
        Self(Box::new(write))
    }

    /// Serializes the snapshot.
    pub fn write(self) -> Result<Bytes> {
        (self.0)()
    }
}

/// Asynchronous work that must complete before an operator can process a batch.
pub type Fetch = BoxFuture<'static, Result<()>>;

/// The values of one key column, in parts.
#[doc(hidden)]
pub type KeyNumbers = Vec<arrow::buffer::ScalarBuffer<i64>>;

/// One step of a chain, running in one subtask.
///
/// Over the operator's lifetime, `rows in + expanded + produced = rows emitted + rows failed + filtered + folded`
/// must hold. Buffered rows that were not counted as folded must be emitted in [`Operator::on_end`] at the latest.
pub trait Operator: Send {
    /// The key of its state in checkpoints, if it runs as the step with this id.
    fn state_key(&self, step: &str) -> StateKey {
        StateKey::step(step)
    }

    /// Returns a fetch that must complete before this batch is processed; an operator has no other way to
    /// wait. Called again after each fetch until it returns `None`.
    fn fetch(&mut self, _batch: &Batch) -> Result<Option<Fetch>> {
        Ok(None)
    }

    /// The size of the last fetch, as a multiple of what takes no longer than the smallest one. The runtime
    /// combines input batches until fetches are large enough.
    fn fetch_load(&self) -> Option<f64> {
        None
    }

    /// Processes a batch. Synchronous and vectorized; never blocks.
    ///
    /// # Errors
    /// Failures that cannot become dead letters. They stop the pipeline.
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()>;

    /// Processes a batch of any input. Only the first step of a node gets other ports than [`Port::Main`].
    fn on_input(&mut self, _port: Port, batch: Batch, out: &mut Emitter) -> Result<()> {
        self.on_batch(batch, out)
    }

    /// Whether the last call that took an [`Emitter`] has more output. If so, the next such call is
    /// [`Operator::next_part`], once the output so far is sent.
    fn has_more(&self) -> bool {
        false
    }

    /// Whether it would drop all further rows.
    fn has_enough(&self) -> bool {
        false
    }

    /// Emits the next part of the output, about one batch.
    fn next_part(&mut self, _out: &mut Emitter) -> Result<()> {
        Ok(())
    }

    /// The watermark of the output, given that of the input. Asked when all parts are emitted.
    fn output_watermark(&self, input: Watermark) -> Watermark {
        input
    }

    /// An epoch ends: emitted rows still belong to it. Also called just before [`Operator::on_end`], and never after.
    fn on_barrier(&mut self, _out: &mut Emitter) -> Result<()> {
        Ok(())
    }

    /// A final drain has ended the input: closes all windows, and moves the step's watermark past them.
    fn on_final(&mut self, _out: &mut Emitter) -> Result<()> {
        Ok(())
    }

    /// Event time has advanced; called before the watermark itself is forwarded.
    fn on_watermark(&mut self, _watermark: Watermark, _out: &mut Emitter) -> Result<()> {
        Ok(())
    }

    /// Tells a step with two inputs which of them to keep for a job's later runs. Called before its state is restored.
    fn keep_input(&mut self, _role: Role, _setting: Option<LaterRuns>) {}

    /// Tells a step with windows whether it is part of a job or a stream, unless a stream may write a job's windows again.
    #[doc(hidden)]
    fn set_mode(&mut self, _mode: Mode) {}

    /// The right input of an as-of join is idle, and neither input has had a row for its `idleTimeout`.
    #[doc(hidden)]
    fn on_quiet(&mut self, _out: &mut Emitter) -> Result<()> {
        Ok(())
    }

    /// Tells a step with two inputs that one of them is complete. Called only in a rebuild, which no later run adds rows to.
    #[doc(hidden)]
    fn on_input_end(&mut self, _port: Port) -> Result<()> {
        Ok(())
    }

    /// The values of these key columns in a complete input, for a [`KeyFilter`](conveyor_model::key_filter::KeyFilter).
    /// `None` if there are too many.
    #[doc(hidden)]
    fn key_numbers(&self, _port: Port, _keys: &[usize]) -> Result<Option<Vec<KeyNumbers>>> {
        Ok(None)
    }

    /// Tells a step that writes updates how they reach sinks that upsert.
    #[doc(hidden)]
    fn set_upserts(&mut self, _upserts: Upserts) {}

    /// The pipeline is draining: remaining rows were already in flight or buffered. May be repeated.
    fn on_drain(&mut self) {}

    /// End of input for this run: emits buffered rows. After a drain, the state is saved after this call and
    /// the next run resumes from it.
    fn on_end(&mut self, _out: &mut Emitter) -> Result<()> {
        Ok(())
    }

    /// What the step holds, if it is an `aggregate`, a `top` or a `join`. Asked once in each epoch.
    fn status(&self) -> Option<StepStatus> {
        None
    }

    /// Snapshots the state; `None` for a stateless operator. This blocks processing, so defer what you can to
    /// [`StateCopy`].
    fn snapshot(&mut self) -> Option<StateCopy> {
        None
    }

    /// The changes since the last call; `None` if only full snapshots are supported.
    fn changes(&mut self) -> Option<Changes> {
        None
    }

    /// Restores from the snapshots of all previous subtasks, keeping this subtask's keys. For incremental
    /// state each is the newest part, which carries the metadata.
    ///
    /// # Errors
    /// `Corrupt` or `BadInput` if a snapshot is unreadable or has a different format.
    fn restore(&mut self, _snapshots: &[Bytes]) -> Result<()> {
        Ok(())
    }

    /// After a savepoint was restored: emits all totals again at the next barrier, because the target may have later ones.
    fn repeat_results(&mut self) -> Result<()> {
        Ok(())
    }

    /// Restores a further part of incremental state. Parts arrive newest first.
    fn restore_part(&mut self, _part: &[u8]) -> Result<()> {
        Ok(())
    }

    /// The number of replays whose state it has merged, which it checkpoints; `None` if it merges none.
    fn merged_replays(&mut self) -> Option<&mut u64> {
        None
    }

    /// Merges a part of the state that the same step has saved in a replay of dead letters. Must be idempotent.
    fn merge_replay(&mut self, _part: &[u8]) -> Result<()> {
        Ok(())
    }

    /// Marks the restored state as clean: its parts stay in use, so only later changes need saving.
    fn mark_clean(&mut self) {}

    /// All parts are restored, and marked as clean if they stay in use.
    fn on_restored(&mut self) -> Result<()> {
        Ok(())
    }

    /// Called after [`Operator::on_restored`] if a row from the future has moved the watermark of a source past `limit`.
    /// A step whose own has followed lowers it, as far as it can without writing a result twice.
    fn rewind(&mut self, _limit: Watermark) {}

    /// How long the task should wait before the next batch. Barriers are still handled meanwhile.
    fn delay(&self) -> Option<Duration> {
        None
    }
}

/// A step's stable id, which identifies its state and dead letters, and its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepInfo {
    /// Stable id.
    pub id: Arc<str>,
    /// Display name.
    pub name: Arc<str>,
}

/// Failed rows of a step's input, with one error per row.
#[derive(Debug, Clone)]
pub struct Failed {
    /// Only the failed rows.
    pub rows: Batch,
    /// `errors.len() == rows.num_rows()`.
    pub errors: Vec<RowError>,
}

impl Failed {
    /// Number of rows.
    pub fn count(&self) -> u64 {
        self.errors.len() as u64
    }
}

/// Collects an operator's output.
#[derive(Debug, Default)]
pub struct Emitter {
    batches: Vec<Batch>,
    failed: Vec<Failed>,
    counters: RowCounters,
    given_back: Option<Batch>,
    gaps: Gaps,
}

/// How the rows that are left out of a result have changed, apart from the failed rows of the same call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(hidden)]
#[non_exhaustive]
pub struct Gaps {
    /// Rows that the source has rejected, and that `table` lacks for that reason.
    pub left_out: u64,
    /// Rows that were left out, and have been changed or deleted.
    pub repaired: u64,
    /// The result is computed from the start, so all rows that it lacks are counted again.
    pub is_recomputed: bool,
}

impl Emitter {
    /// Emits rows. Empty batches are dropped.
    pub fn emit(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.batches.push(batch);
        }
    }

    /// Fails rows of the step's input, with one error per row.
    ///
    /// # Panics
    /// If the lengths differ, which is a bug in the operator.
    pub fn fail(&mut self, mut rows: Batch, mut errors: Vec<RowError>) {
        assert_eq!(rows.num_rows(), errors.len(), "every failing row needs one error");
        // The row that a retraction takes back has failed in the same way.
        if let Some(marks) = rows.origin().marks().filter(|marks| marks.contains(&RETRACTION)) {
            let is_added = BooleanArray::new(marks.iter().map(|mark| *mark != RETRACTION).collect(), None);
            errors = errors
                .into_iter()
                .zip(is_added.values())
                .filter_map(|(error, kept)| kept.then_some(error))
                .collect();
            self.filtered(is_added.false_count() as u64);
            self.gaps.repaired += is_added.false_count() as u64;
            rows = rows.filter(&is_added).expect("each row has a mark");
        }
        if !errors.is_empty() {
            self.failed.push(Failed { rows, errors });
        }
    }

    /// Returns the whole input unprocessed, to be retried in two halves because its output would be too
    /// large. None of its rows may have been emitted, failed or counted.
    pub fn give_back(&mut self, batch: Batch) {
        self.given_back = Some(batch);
    }

    /// Counts rows dropped on purpose.
    pub fn filtered(&mut self, rows: u64) {
        self.counters.filtered += rows;
    }

    /// Counts rows added by expansion: turning one row into `k` adds `k - 1`.
    pub fn expanded(&mut self, rows: u64) {
        self.counters.expanded += rows;
    }

    /// Counts emitted rows that came too late to be checked for duplicates.
    pub fn unchecked(&mut self, rows: u64) {
        self.counters.unchecked += rows;
    }

    /// Counts input rows taken into state. A partial row counts as the rows that it stands for.
    pub fn folded(&mut self, rows: u64) {
        self.counters.folded += rows;
    }

    /// Counts emitted or failed rows that were made from state.
    pub fn produced(&mut self, rows: u64) {
        self.counters.produced += rows;
    }

    /// Counts late rows, which must also be failed or counted as filtered.
    pub fn late(&mut self, rows: u64) {
        self.counters.late += rows;
    }

    /// Takes all counts since the last call. Emitted and failed rows are not among them.
    pub fn take_counters(&mut self) -> RowCounters {
        std::mem::take(&mut self.counters)
    }

    /// What it has counted for a result that follows changes.
    #[doc(hidden)]
    pub fn gaps(&mut self) -> &mut Gaps {
        &mut self.gaps
    }

    /// Takes the count of unchecked rows since the last call.
    pub fn take_unchecked(&mut self) -> u64 {
        std::mem::take(&mut self.counters.unchecked)
    }

    /// Takes the emitted batches, in order.
    pub fn take_batches(&mut self) -> Vec<Batch> {
        std::mem::take(&mut self.batches)
    }

    /// Takes the failed rows, in order.
    pub fn take_failed(&mut self) -> Vec<Failed> {
        std::mem::take(&mut self.failed)
    }

    /// Takes the input that was given back.
    pub fn take_given_back(&mut self) -> Option<Batch> {
        self.given_back.take()
    }

    /// Takes the counts of rows filtered and expanded since the last call.
    pub fn take_counts(&mut self) -> (u64, u64) {
        (std::mem::take(&mut self.counters.filtered), std::mem::take(&mut self.counters.expanded))
    }
}

/// The context for building operators.
#[derive(Clone)]
pub struct BuildContext<'a> {
    /// This subtask's number.
    pub subtask: u32,
    /// Number of subtasks of the node.
    pub parallelism: u32,
    /// The lookup tables, loaded.
    pub lookups: &'a LookupTables,
    /// Resolves secret references.
    pub secrets: &'a dyn Secrets,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Memory budget for keyed state.
    pub room: MemoryBudget,
}
