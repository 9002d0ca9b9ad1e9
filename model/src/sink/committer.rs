//! The part of a sink that makes committed rows visible.

use async_trait::async_trait;

use super::abilities::{
    CommitterAbilities, Countable, Holdings, Rebuildable, Resettable, ResultTarget, Revertible,
};
use crate::life::Holder;
use crate::manifest::StagedRef;
use crate::rebuild::Clearable;
use crate::waits::Waiting;
use crate::{Epoch, Result};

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

    /// What it can do for resets, rebuilds, rollbacks and results. A committer that wraps another one forwards this.
    fn abilities(&mut self) -> Option<&mut dyn CommitterAbilities> {
        None
    }

    /// Publishes the staged objects of a committed epoch and records the epoch in the target's ledger,
    /// atomically for the target's readers. Idempotent: an epoch at or below the ledger's is a no-op. `last`
    /// marks the pipeline's final epoch.
    ///
    /// # Errors
    /// `Fenced` if the ledger belongs to a newer incarnation. The engine retries other errors.
    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], last: bool) -> Result<()>;
}

impl dyn Committer + '_ {
    /// See [`CommitterAbilities::as_resettable`].
    pub fn as_resettable(&mut self) -> Option<&mut dyn Resettable> {
        self.abilities()?.as_resettable()
    }

    /// See [`CommitterAbilities::as_rebuildable`].
    pub fn as_rebuildable(&mut self) -> Option<&mut dyn Rebuildable> {
        self.abilities()?.as_rebuildable()
    }

    /// See [`CommitterAbilities::as_revertible`].
    pub fn as_revertible(&mut self) -> Option<&mut dyn Revertible> {
        self.abilities()?.as_revertible()
    }

    /// See [`CommitterAbilities::as_result_target`].
    pub fn as_result_target(&mut self) -> Option<&mut dyn ResultTarget> {
        self.abilities()?.as_result_target()
    }

    /// [`Countable::holdings`], or `None` without that ability.
    ///
    /// # Errors
    /// If the target cannot be read.
    pub async fn holdings(&mut self) -> Result<Option<Holdings>> {
        match self.as_countable() {
            Some(target) => target.holdings().await,
            None => Ok(None),
        }
    }

    /// [`Countable::clearable`], or `None` without that ability.
    ///
    /// # Errors
    /// If the target cannot be read.
    pub async fn clearable(&mut self) -> Result<Option<Clearable>> {
        match self.as_countable() {
            Some(target) => target.clearable().await,
            None => Ok(None),
        }
    }

    fn as_countable(&mut self) -> Option<&mut dyn Countable> {
        self.abilities()?.as_countable()
    }
}
