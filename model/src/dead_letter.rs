//! Dead letters: rows that could not be processed, with their full context.

use std::borrow::Cow;
use std::sync::Arc;

use async_trait::async_trait;

use crate::manifest::StagedRef;
use crate::rebuild::EndedRun;
use crate::{Batch, Epoch, Incarnation, Life, PipelineId, Result, RowRef, TaskId};

/// Separates a pipeline's name from the hash of a dead-letter replay. Not allowed in pipeline names.
pub const REPLAY: &str = "--replay-";

/// Why one row failed. `message` never holds a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowError {
    /// Stable code, kebab-case: `cast-failed`, `lookup-miss`, `late`.
    pub code: Cow<'static, str>,
    /// One human-readable sentence.
    pub message: String,
    /// The offending column, if any.
    pub column: Option<Arc<str>>,
}

impl RowError {
    /// An error without a column.
    pub fn new(code: impl Into<Cow<'static, str>>, message: impl Into<String>) -> Self {
        Self { code: code.into(), message: crate::redact::redact(message.into()).into_owned(), column: None }
    }

    /// Sets the column.
    #[must_use]
    pub fn column(mut self, column: &str) -> Self {
        self.column = Some(column.into());
        self
    }
}

/// A record that could not be parsed into a row, with its original bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejected {
    /// Its position in the source.
    pub row: RowRef,
    /// Why it failed.
    pub error: RowError,
    /// The record as read, without its line break.
    pub bytes: Vec<u8>,
}

/// A batch of rows that failed in one step.
#[derive(Debug, Clone)]
pub enum DeadRows {
    /// Unparsed records.
    Raw(Vec<Rejected>),
    /// Rows with the failed step's input schema, and one error per row.
    Typed {
        /// Only the failed rows.
        rows: Batch,
        /// `errors.len() == rows.num_rows()`.
        errors: Vec<RowError>,
    },
}

impl DeadRows {
    /// Number of rows.
    pub fn len(&self) -> usize {
        match self {
            DeadRows::Raw(rows) => rows.len(),
            DeadRows::Typed { errors, .. } => errors.len(),
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Identifies the writer of dead letters; built once per task and incarnation.
#[derive(Debug, Clone)]
pub struct DeadLetterContext {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// Plan version.
    pub plan_version: u64,
    /// Incarnation.
    pub incarnation: Incarnation,
    /// The writing task.
    pub task: TaskId,
    /// The pipeline's life id; empty if the log has none.
    pub life: String,
}

/// One task's dead-letter writer. Buffers a bounded number of rows, then stages them as Parquet objects.
#[async_trait]
pub trait DeadLetters: Send {
    /// Writes rows that failed during `epoch` in the step with stable id `operator` and display name `name`.
    /// `event_time_us` has one entry per row if the source has an event time.
    ///
    /// # Errors
    /// If a full buffer cannot be staged. The pipeline must stop, or the rows would be lost.
    async fn write(
        &mut self,
        operator: &str,
        name: &str,
        rows: DeadRows,
        event_time_us: Option<Vec<Option<i64>>>,
    ) -> Result<()>;

    /// Flushes buffered rows and returns the objects staged since the last call, to be listed in the manifest
    /// of `epoch`.
    ///
    /// # Errors
    /// If the object store write fails.
    async fn stage(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>>;
}

/// Opens dead-letter writers and publishes what they staged. Implemented in `store`.
#[async_trait]
pub trait DeadLetterQueue: Send + Sync {
    /// A writer for one task.
    fn writer(&self, context: DeadLetterContext) -> Box<dyn DeadLetters>;

    /// Makes the staged files of a committed epoch visible under their final names. Idempotent.
    ///
    /// # Errors
    /// If the object store is unavailable or a staged object is missing.
    async fn publish(&self, epoch: Epoch, staged: &[StagedRef]) -> Result<()>;

    /// Deletes files that incarnations of this life before `current` staged but never committed. Call it only
    /// after every committed epoch that may refer to them has been published.
    ///
    /// # Errors
    /// If the object store is unavailable; the next call retries.
    async fn sweep(&self, pipeline: &PipelineId, life: &Life, current: Incarnation) -> Result<()>;

    /// Deletes this life's dead letters up to the epoch `until`, and those of its replays, because a rebuild has read their rows again.
    ///
    /// # Errors
    /// If the object store is unavailable; the next call retries.
    async fn remove_until(&self, _pipeline: &PipelineId, _life: &Life, _until: Epoch) -> Result<()> {
        Ok(())
    }

    /// Like [`Self::remove_until`] for the runs before this one, but keeps the dead letters of runs that still have partitions in a target.
    ///
    /// # Errors
    /// If the object store is unavailable; the next run retries.
    async fn end_rebuild(&self, pipeline: &PipelineId, life: &Life, run: &EndedRun) -> Result<()> {
        if run.since == Epoch(0) {
            return Ok(());
        }
        self.remove_until(pipeline, life, run.since).await
    }

    /// Opens the dead letters again that these replays have taken, and deletes those that they have written. Idempotent.
    ///
    /// # Errors
    /// If the object store is unavailable; the next call retries.
    async fn undo_replays(&self, _pipeline: &PipelineId, _replays: &[PipelineId]) -> Result<()> {
        Ok(())
    }

    /// Deletes this life's dead letters between two epochs, because a rollback reads their rows again.
    ///
    /// # Errors
    /// If the object store is unavailable; the next call retries.
    async fn remove_between(
        &self,
        _pipeline: &PipelineId,
        _life: &Life,
        _after: Epoch,
        _before: Epoch,
    ) -> Result<()> {
        Ok(())
    }

    /// The number of dead letters of the epochs after `since` that are neither replayed nor purged.
    ///
    /// # Errors
    /// If they cannot be read.
    async fn count_open(&self, _pipeline: &PipelineId, _life: &Life, _since: Epoch) -> Result<u64> {
        Ok(0)
    }

    /// The corrections that a rebuild applies again; `None` if it has none.
    ///
    /// # Errors
    /// If they cannot be read.
    async fn corrections(
        &self,
        _pipeline: &PipelineId,
    ) -> Result<Option<Arc<dyn crate::rebuild::Corrections>>> {
        Ok(None)
    }

    /// Compacts the files published by many epochs. Called once all epochs up to `newest`, which staged `of`,
    /// are published. `since` is the last epoch before the pipeline was reset, or 0.
    ///
    /// # Errors
    /// If the object store is unavailable; nothing is lost, and the next call resumes.
    async fn join(
        &self,
        _pipeline: &PipelineId,
        _since: Epoch,
        _newest: Epoch,
        _of: &[StagedRef],
    ) -> Result<()> {
        Ok(())
    }
}
