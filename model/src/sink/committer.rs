//! The part of a sink that makes committed rows visible.

use async_trait::async_trait;

use crate::life::Holder;
use crate::manifest::StagedRef;
use crate::rebuild::{Claim, Clearable, Receipt, Replacement};
use crate::trash::Retention;
use crate::waits::Waiting;
use crate::{Epoch, Incarnation, PipelineId, Result};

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

/// Applies committed epochs to the target. Each sink of a pipeline has one.
#[async_trait]
pub trait Committer: Send {
    /// The newest epoch recorded as applied in the target's ledger.
    ///
    /// # Errors
    /// `Corrupt` if the ledger cannot be read, `Unavailable` if the target is unreachable.
    async fn ledger(&mut self) -> Result<Option<Epoch>>;

    /// The ledger's location, for display.
    fn place(&self) -> Option<String> {
        None
    }

    /// What a user whose log no longer matches the ledger has to do. Continues "To write all rows again, ".
    fn start_over(&self) -> String {
        "give the sink a new target, or move this one away together with its ledger".to_owned()
    }

    /// Counts the pipeline's rows in the target; `None` if unknown. Read-only.
    ///
    /// # Errors
    /// As for [`Committer::ledger`].
    async fn holdings(&mut self) -> Result<Option<Holdings>> {
        Ok(None)
    }

    /// The life id of the pipeline that has claimed the target; `None` if unclaimed or unknown. Read-only.
    ///
    /// # Errors
    /// As for [`Committer::ledger`].
    async fn owner(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    /// Claims the target for a start of a pipeline. Called at every start, after [`Committer::ledger`] and
    /// before any write or delete; must be idempotent. A target with a ledger records its first owner next to
    /// it and rejects pipelines of other logs: those with another life id, and copies whose starts have
    /// diverged. If this is never called, the committer does not check ownership.
    ///
    /// # Errors
    /// `Fenced` with code `target-taken` if the target belongs to another log.
    async fn claim(&mut self, _by: &Holder) -> Result<()> {
        Ok(())
    }

    /// Like [`Source::set_waiting`](crate::source::Source::set_waiting); called before the first commit.
    fn set_waiting(&mut self, _waiting: Waiting) {}

    /// Makes the next commit, a job's last, remove all output that earlier incarnations than this one have staged.
    /// Only for sinks with [`WriteMode::Replace`](crate::runs::WriteMode::Replace).
    fn replace_before(&mut self, _incarnation: Incarnation) {}

    /// Says that the pipeline's last reset was ordered for other targets, so the output from before it must stay. Called before
    /// anything is read or committed.
    fn keep_earlier_output(&mut self) {}

    /// Says that the sources have all input of the output from before the last reset, so a sink that replaces this output needs no
    /// [trash](crate::trash). Called before anything is committed. It does not apply to [`Self::clear`].
    fn supersede_earlier_output(&mut self) {}

    /// Sets how long removed output stays in the [trash](crate::trash). Called before anything is removed.
    fn set_trash_retention(&mut self, _retention: Retention) {}

    /// The other sinks of a pipeline with this name that have a ledger at this target; empty if unknown. Read-only.
    async fn other_sinks(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Checks that the ledger, as [`Self::ledger`] has last read it, has an epoch that was published there.
    ///
    /// # Errors
    /// If the target has lost it, as in a failover. The error must say how to continue without it.
    fn check_has(&self, _epoch: Epoch) -> Result<()> {
        Ok(())
    }

    /// For a [result](crate::results): whether the target is missing or has no rows; `None` if the sink cannot tell. Read-only.
    ///
    /// # Errors
    /// As for [`Committer::ledger`].
    async fn is_empty(&mut self) -> Result<Option<bool>> {
        Ok(None)
    }

    /// For a result: whether the sink has created and filled the target, and can replace its columns and rows in one commit. Read-only.
    ///
    /// # Errors
    /// As for [`Committer::ledger`].
    async fn can_replace_result(&mut self) -> Result<bool> {
        Ok(false)
    }

    /// For a result: describes the epoch of the next commit.
    fn set_result(&mut self, _epoch: crate::results::ResultEpoch) {}

    /// For a rebuild: a replay has added this many rows to the target, which the next run may replace like its own.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn adopt_replayed(&mut self, _rows: u64) -> Result<()> {
        Ok(())
    }

    /// What [`Self::clear`] would delete; `None` if the sink cannot do that. Read-only.
    ///
    /// # Errors
    /// As for [`Committer::ledger`].
    async fn clearable(&mut self) -> Result<Option<Clearable>> {
        Ok(None)
    }

    /// Whether the target may have rows of the epoch after the one that [`Self::ledger`] has last read.
    /// That is so after an interrupted commit, if the sink cannot write its rows and its ledger in one step.
    fn has_partial_commit(&self) -> bool {
        false
    }

    /// Removes the rows and then the ledger, so that the pipeline can start over. The caller has checked that the user wants this.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn clear(&mut self) -> Result<()> {
        Ok(())
    }

    /// In a [rebuild](crate::rebuild): the incremental jobs whose output it would replace. Read-only.
    ///
    /// # Errors
    /// As for [`Committer::ledger`].
    async fn claims(&mut self) -> Result<Vec<Claim>> {
        Ok(Vec::new())
    }

    /// In a rebuild: whether an interrupted run that has staged these objects can continue. Read-only.
    ///
    /// # Errors
    /// As for [`Committer::ledger`].
    async fn can_resume(&mut self, _staged: &[StagedRef]) -> Result<bool> {
        Ok(false)
    }

    /// In a rebuild: deletes what the pipeline has staged at the target. Called with the objects of a run that has failed, and
    /// without any before a run that starts from the beginning.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn discard(&mut self, _staged: &[StagedRef]) -> Result<()> {
        Ok(())
    }

    /// In a rebuild: what its commit has done to the earlier output.
    fn replacement(&self) -> Replacement {
        Replacement::Superseded
    }

    /// In a rebuild: what its commit has written, if the target has no ledger that records this. The next run gets it in its settings.
    fn receipt(&self) -> Option<Receipt> {
        None
    }

    /// For a rollback to a savepoint: removes the rows that these replays of dead letters have written, if it can. Idempotent.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn remove_replayed(&mut self, _replays: &[PipelineId]) -> Result<()> {
        Ok(())
    }

    /// For a rollback to a savepoint: removes the rows of the epochs between these two, if it can. A commit of `before` without
    /// objects follows. Idempotent.
    ///
    /// # Errors
    /// If the target cannot be written.
    async fn remove_between(&mut self, _after: Epoch, _before: Epoch) -> Result<()> {
        Ok(())
    }

    /// Publishes the staged objects of a committed epoch and records the epoch in the target's ledger,
    /// atomically for the target's readers. Idempotent: an epoch at or below the ledger's is a no-op. `last`
    /// marks the pipeline's final epoch.
    ///
    /// # Errors
    /// `Fenced` if the ledger belongs to a newer incarnation. The engine retries other errors.
    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], last: bool) -> Result<()>;
}
