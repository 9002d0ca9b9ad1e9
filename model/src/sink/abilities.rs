//! What a committer may be able to do besides committing. Each ability is a trait without defaults, so a sink has all of it or none.

use async_trait::async_trait;

use crate::manifest::StagedRef;
use crate::rebuild::{Claim, Clearable, Receipt, Replacement};
use crate::results::ResultEpoch;
use crate::{Epoch, Incarnation, PipelineId, Result};

/// The abilities of a committer. Each is absent by default.
pub trait CommitterAbilities: Send {
    /// Counting the rows in the target.
    fn as_countable(&mut self) -> Option<&mut dyn Countable> {
        None
    }

    /// Emptying the target for a reset.
    fn as_resettable(&mut self) -> Option<&mut dyn Resettable> {
        None
    }

    /// Replacing the output in a rebuild.
    fn as_rebuildable(&mut self) -> Option<&mut dyn Rebuildable> {
        None
    }

    /// Taking back published rows.
    fn as_revertible(&mut self) -> Option<&mut dyn Revertible> {
        None
    }

    /// Holding a result.
    fn as_result_target(&mut self) -> Option<&mut dyn ResultTarget> {
        None
    }
}

/// How many of a pipeline's published rows a target holds, according to its ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Their location.
    pub place: String,
    /// Rows present, including those from before the last reset.
    pub rows: u64,
    /// Rows present that were published since the last reset.
    pub new: u64,
    /// Rows published since the last reset that have been removed externally.
    pub gone: u64,
    /// Whether a run after a reset replaces the existing rows instead of adding to them.
    pub replaced: bool,
}

/// Counts the rows that a reset or a rebuild would affect. Read-only.
#[async_trait]
pub trait Countable: Send {
    /// Counts the pipeline's rows in the target; `None` if unknown.
    ///
    /// # Errors
    /// If the target cannot be read.
    async fn holdings(&mut self) -> Result<Option<Holdings>>;

    /// What [`Resettable::clear`] or the commit of a rebuild would delete; `None` if the sink cannot tell, or cannot delete it.
    ///
    /// # Errors
    /// If the target cannot be read.
    async fn clearable(&mut self) -> Result<Option<Clearable>>;
}

/// Empties the target, so that the pipeline can start over.
#[async_trait]
pub trait Resettable: Send {
    /// Whether the target may have rows of the epoch after the one that [`ledger`](super::Committer::ledger) has last read.
    /// That is so after an interrupted commit, if the sink cannot write its rows and its ledger in one step.
    fn has_partial_commit(&self) -> bool;

    /// Removes the rows and then the ledger. The caller has checked that the user wants this.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn clear(&mut self) -> Result<()>;
}

/// The committer of a [rebuild](crate::rebuild). Without this ability, an interrupted run starts from the beginning.
#[async_trait]
pub trait Rebuildable: Send {
    /// The incremental jobs whose output it would replace. Read-only.
    ///
    /// # Errors
    /// If the target cannot be read.
    async fn claims(&mut self) -> Result<Vec<Claim>>;

    /// Whether an interrupted run that has staged these objects can continue. Read-only.
    ///
    /// # Errors
    /// If the target cannot be read.
    async fn can_resume(&mut self, staged: &[StagedRef]) -> Result<bool>;

    /// Deletes what the pipeline has staged at the target. Called with the objects of a run that has failed, and without any before
    /// a run that starts from the beginning.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn discard(&mut self, staged: &[StagedRef]) -> Result<()>;

    /// A replay has added this many rows to the target, which the next run may replace like its own.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn adopt_replayed(&mut self, rows: u64) -> Result<()>;

    /// What its commit has done to the earlier output.
    fn replacement(&self) -> Replacement;

    /// What its commit has written, if the target has no ledger that records this. The next run gets it in its context.
    fn receipt(&self) -> Option<Receipt>;
}

/// Takes back published rows, for a rollback to a savepoint or for a report that replaces the last one.
#[async_trait]
pub trait Revertible: Send {
    /// Removes the rows that these replays of dead letters have written. Idempotent.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn remove_replayed(&mut self, replays: &[PipelineId]) -> Result<()>;

    /// Removes the rows of the epochs between these two. A commit of `before` without objects follows. Idempotent.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn remove_between(&mut self, after: Epoch, before: Epoch) -> Result<()>;

    /// Makes the next commit, a job's last, remove all output that earlier incarnations than this one have staged.
    /// Only for sinks with [`WriteMode::Replace`](crate::runs::WriteMode::Replace).
    fn replace_before(&mut self, incarnation: Incarnation);
}

/// The target of a [result](crate::results).
#[async_trait]
pub trait ResultTarget: Send {
    /// Whether the target is missing or has no rows. Read-only.
    ///
    /// # Errors
    /// If the target cannot be read.
    async fn is_empty(&mut self) -> Result<bool>;

    /// Whether the sink has created and filled the target, and can replace its columns and rows in one commit. Read-only.
    ///
    /// # Errors
    /// If the target cannot be read.
    async fn can_replace_result(&mut self) -> Result<bool>;

    /// Describes the epoch of the next commit.
    fn set_result(&mut self, epoch: ResultEpoch);
}
