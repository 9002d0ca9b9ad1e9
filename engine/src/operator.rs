//! The seam between the runtime and the operators: what an operator is given, and what it may do with it.
//!
//! An operator is synchronous and vectorized and never waits. The runtime owns channels, barriers and dead letters; an
//! operator only says which rows go on, which fail and which are dropped on purpose.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conveyor_model::dead_letter::RowError;
use conveyor_model::secret::Secrets;
use conveyor_model::{Batch, Clock, Result, Watermark};
use futures::future::BoxFuture;

use crate::lookups::LookupTables;
use crate::state::{Changes, MemoryBudget};

/// A state as it was at a barrier, to be written down beside the rows that come next.
pub struct StateCopy(Box<dyn FnOnce() -> Result<Bytes> + Send>);

impl StateCopy {
    /// A state that `write` writes down.
    pub fn new(write: impl FnOnce() -> Result<Bytes> + Send + 'static) -> Self {
        Self(Box::new(write))
    }

    /// Writes it down.
    ///
    /// # Errors
    /// When that is not possible.
    pub fn write(self) -> Result<Bytes> {
        (self.0)()
    }
}

/// What has to be there before an operator can take rows.
pub type Fetch = BoxFuture<'static, Result<()>>;

/// One step of a chain, at work in one subtask.
///
/// For every batch, `rows in + expanded = rows emitted + rows failed + filtered` must hold, summed over the life of the
/// operator; what an operator holds back it must give out at the latest in [`Operator::on_end`].
pub trait Operator: Send {
    /// What has to be fetched before the operator can take these rows: the one thing that rows wait for. Asked once more when it is there,
    /// until there is nothing.
    ///
    /// # Errors
    /// As for `on_batch`.
    fn fetch(&mut self, _batch: &Batch) -> Result<Option<Fetch>> {
        Ok(None)
    }

    /// Takes rows. Synchronous, vectorized, never waits.
    ///
    /// # Errors
    /// What no dead letter can stand for: the pipeline stops.
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()>;

    /// Event time has advanced; called before the watermark itself is forwarded.
    ///
    /// # Errors
    /// As for `on_batch`.
    fn on_watermark(&mut self, _watermark: Watermark, _out: &mut Emitter) -> Result<()> {
        Ok(())
    }

    /// The pipeline drains: what still comes was on its way or held back. May be said more than once.
    fn on_drain(&mut self) {}

    /// Nothing follows in this run: gives out what is held back. After a drain the state is saved behind this, and the next run goes on
    /// from it.
    ///
    /// # Errors
    /// As for `on_batch`.
    fn on_end(&mut self, _out: &mut Emitter) -> Result<()> {
        Ok(())
    }

    /// The state as it is now, `None` for a stateless operator. Rows wait for this: what can be done later belongs into
    /// [`StateCopy`].
    fn snapshot(&mut self) -> Option<StateCopy> {
        None
    }

    /// What has changed of the state since the last call, `None` for an operator whose state is written as a whole each time.
    fn changes(&mut self) -> Option<Changes> {
        None
    }

    /// Takes the snapshots of all earlier subtasks; the operator keeps the keys that belong to its own subtask. Of a state in parts this is the newest
    /// one, which has the facts.
    ///
    /// # Errors
    /// `Corrupt` or `BadInput` when a snapshot cannot be read or has another form.
    fn restore(&mut self, _snapshots: &[Bytes]) -> Result<()> {
        Ok(())
    }

    /// Takes another part of a state, each older than the one before.
    ///
    /// # Errors
    /// As for `restore`.
    fn restore_part(&mut self, _part: &[u8]) -> Result<()> {
        Ok(())
    }

    /// All that was restored is in parts that go on being used: only what changes from here on is a change.
    fn mark_clean(&mut self) {
        #[allow(deprecated, reason = "operators may implement either name")]
        self.is_saved();
    }

    /// The former name of [`Operator::mark_clean`].
    #[deprecated(note = "use `mark_clean`")]
    fn is_saved(&mut self) {}

    /// How long the task is to wait before it takes the next batch; barriers are served meanwhile.
    fn delay(&self) -> Option<Duration> {
        None
    }
}

/// Stable id and name of a step: state and dead letters are found by the id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepInfo {
    /// Stable id.
    pub id: Arc<str>,
    /// Name shown to people.
    pub name: Arc<str>,
}

/// Failing rows of one step's input; one error a row.
#[derive(Debug, Clone)]
pub struct Failed {
    /// The failing rows alone.
    pub rows: Batch,
    /// `errors.len() == rows.num_rows()`.
    pub errors: Vec<RowError>,
}

/// Takes what an operator makes of its input.
#[derive(Debug, Default)]
pub struct Emitter {
    batches: Vec<Batch>,
    failed: Vec<Failed>,
    filtered: u64,
    expanded: u64,
    given_back: Option<Batch>,
}

impl Emitter {
    /// Hands rows on. Empty batches are left out.
    pub fn emit(&mut self, batch: Batch) {
        if !batch.is_empty() {
            self.batches.push(batch);
        }
    }

    /// Gives up rows of the step's input, with one error a row.
    ///
    /// # Panics
    /// If the two differ in length: the operator has lost track of its rows.
    pub fn fail(&mut self, rows: Batch, errors: Vec<RowError>) {
        assert_eq!(rows.num_rows(), errors.len(), "every failing row needs one error");
        if !errors.is_empty() {
            self.failed.push(Failed { rows, errors });
        }
    }

    /// Gives the whole input back, untouched, to be handed in again in two halves: what it would make is too much at
    /// once. Nothing else may have been said of its rows.
    pub fn give_back(&mut self, batch: Batch) {
        self.given_back = Some(batch);
    }

    /// Counts rows dropped on purpose.
    pub fn filtered(&mut self, rows: u64) {
        self.filtered += rows;
    }

    /// Counts rows added by making several of one: `k` rows of one row add `k - 1`.
    pub fn expanded(&mut self, rows: u64) {
        self.expanded += rows;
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
        (std::mem::take(&mut self.filtered), std::mem::take(&mut self.expanded))
    }
}

/// What operators are built with.
#[derive(Clone)]
pub struct BuildContext<'a> {
    /// This subtask's number.
    pub subtask: u32,
    /// Number of subtasks of the node.
    pub parallelism: u32,
    /// The lookup tables, loaded.
    pub lookups: &'a LookupTables,
    /// Turns references into secrets.
    pub secrets: &'a dyn Secrets,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Room for what each step remembers by key.
    pub room: MemoryBudget,
}
