//! The checks before a pipeline starts: one list for `run`, and for `apply`, `rollback` and `resume` in a cluster.
//!
//! Each check gathers facts through [`Checks`], and passes them to a pure function that decides. The checks run in order, so a
//! target is asked only what the earlier decisions have left open.

mod corrections;
mod input;
mod redelivery;
mod removals;
mod request;
mod results;
pub mod savepoint;
mod sequence;
mod sink_edits;
mod stale_targets;
mod warnings;

use std::time::Duration;

use conveyor_epoch::open_files;
use conveyor_model::log::{Log, PipelineState};
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Mode, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::{Epoch, PipelineId, Result};
use conveyor_store::{Store, StoreLocation};
use futures::future::join_all;

use self::removals::{Orders, Removals};
use self::request::Request;
pub use self::sequence::{Checked, Commands, Host, may_be_outdated};
use crate::answer::if_usable;
pub use crate::codes::RUN_UNFINISHED;
use crate::migration::Accept;
use crate::targets::Targets;

/// How long a server waits for the ledgers of a pipeline's targets.
const TARGETS_WITHIN: Duration = Duration::from_secs(5);

/// Who makes the checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Caller {
    /// `conveyorctl run`. It has locked the data directory, so the pipeline is not running, whatever its phase.
    Run,
    /// A server that answers a request. It does not wait long for a target, since the start does that.
    Server,
}

/// What the checks need. Only the sequence of a start and a rollback change anything.
pub struct Checks<'a> {
    store: &'a Store,
    targets: Targets<'a>,
    caller: Caller,
}

/// A plan that may start.
#[derive(Debug)]
pub struct Admitted {
    /// The plan to store, with the state that it discards.
    pub plan: Plan,
    /// What the user has accepted, with the reset that a rebuild implies.
    pub accept: Accept,
    /// The targets that lack published rows. The user has accepted that.
    pub stale_targets: Vec<String>,
    removals: Removals,
}

impl Admitted {
    /// Whether the reset is limited to some targets. That record names the last epoch, so the log must refuse the plan after another commit.
    fn has_limited_reset(&self) -> bool {
        self.accept.reset && self.removals.limits_reset()
    }
}

/// What a start means for rows that were read earlier.
#[derive(Debug)]
#[non_exhaustive]
pub struct Warning {
    /// Its stable code.
    pub code: &'static str,
    /// What happens.
    pub message: String,
    /// What to do instead.
    pub help: String,
}

impl<'a> Checks<'a> {
    /// Checks against this store and these targets.
    pub fn new(store: &'a Store, targets: Targets<'a>, caller: Caller) -> Self {
        Self { store, targets, caller }
    }

    /// Checks that `plan` can take over from the current plan `old`.
    ///
    /// # Errors
    /// If another log owns the store, state or rows would be lost without consent, or a target would refuse a reset.
    pub async fn admit(
        &self,
        state: &PipelineState,
        old: Option<&Plan>,
        plan: Plan,
        accept: Accept,
    ) -> Result<Admitted> {
        let admitted = self.check_all(self.request(state, old, &plan, accept)).await;
        admitted.map_err(|error| error.in_pipeline(&plan.pipeline))
    }

    /// `given` has the flags of the command, without the reset that a rebuild implies.
    async fn check_all(&self, given: Request<'_>) -> Result<Admitted> {
        let Request { state, old, .. } = given;
        let id = &given.plan.pipeline;
        conveyor_epoch::check_holder(self.store, id, state).await?;
        let accept = given.accept.for_plan(self.store, self.targets.registry, state, old, given.plan).await?;
        let orders = removals::orders(self, given).await?;
        if !accept.reset {
            savepoint::check_complete(id, state)?;
        }

        let mut plan = sink_edits::migrate(self, Request { accept, ..given }).await?;
        let request = self.request(state, old, &plan, accept);
        if accept.reset {
            results::check_reset(self, request).await?;
        } else if let Some(refilling) = results::refill(self, request).await? {
            plan = refilling;
        }

        let request = self.request(state, old, &plan, accept);
        let mut stale_targets = Vec::new();
        if !is_rebuild(&plan) && !accept.reset {
            stale_targets = stale_targets::check(self, request).await?;
            redelivery::check(self, request).await?;
        }
        let removals = removals::list(self, request, orders).await?;
        Ok(Admitted { plan, accept, stale_targets, removals })
    }

    /// Whether the pipeline has rows in open files that the stored plan `old` has to publish, in a start that is drained at once.
    /// `next` is what follows. Check the request again after that start.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn must_close_files(&self, state: &PipelineState, old: &Plan, next: &Admitted) -> Result<bool> {
        if old.mode != Mode::Streaming {
            return Ok(false);
        }
        let Some((last, before)) = if_usable(self.checkpoint(state, Some(old)).await)?.flatten() else {
            return Ok(false);
        };
        if !next.accept.reset {
            let affected = open_files::affected(&before, &next.plan, self.targets.registry);
            return Ok(affected.into_iter().any(|node| last.has_held_rows(node)));
        }
        // A reset reads the rows again if it can. They would then arrive twice, also in a folder that the user has emptied.
        let request = self.request(state, Some(old), &next.plan, next.accept);
        for (node, _) in before.sinks().filter(|(node, _)| last.has_held_rows(&node.name)) {
            if input::gather(self, request, node).await.possible_loss().is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a target of the stored plan does not answer.
    pub async fn has_dead_target(&self, state: &PipelineState, plan: &Plan) -> bool {
        join_all(plan.sinks().map(|sink| sink_edits::is_dead(self, state, plan, sink))).await.contains(&true)
    }

    /// Clears the targets that a reset replaces, and saves what later checks need. Call it before the log takes the plan or the reset.
    ///
    /// # Errors
    /// Those of the targets and the store.
    pub(crate) async fn prepare(&self, state: &PipelineState, admitted: &Admitted) -> Result<()> {
        admitted.removals.apply(self, state, &admitted.plan, admitted.accept.reset).await
    }

    /// Retains the last checkpoint as a savepoint, if a plan is about to replace the current one.
    ///
    /// # Errors
    /// Those of the log and the store.
    async fn save_before_edit(&self, log: &dyn Log, Admitted { plan, .. }: &Admitted) -> Result<()> {
        let id = &plan.pipeline;
        let mut tried = None;
        while !is_rebuild(plan)
            && let Some(state) = log.read(id).await?
            && !self.store.is_same_plan(state.plan.as_ref(), plan).await?
            && let Some(last) = state.committed.filter(|last| tried.replace(last.epoch) != Some(last.epoch))
        {
            match self.store.save_before_edit(id, state.version + 1, &last.manifest).await {
                Ok(false) => {}
                // A reset is the way out of a damaged checkpoint.
                Err(error) if error.kind() != conveyor_model::Kind::Corrupt => return Err(error),
                _ => break,
            }
        }
        Ok(())
    }

    /// Deletes the checkpoints, savepoints and state of a deleted pipeline.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn purge(&self, id: &PipelineId, state: &PipelineState) -> Result<()> {
        // Without its positions, nothing else would show that its output may be the only copy.
        if let Some(plan) = self.last_plan(id).await?
            && !is_rebuild(&plan)
        {
            let mut missing = self.store.missing_input(id).await?;
            missing.extend(plan.sinks().map(|(node, _)| {
                (node.name.clone(), "the record of what was read has been purged".to_owned())
            }));
            self.store.put_missing_input(id, missing).await?;
        }
        self.store.purge(id, Epoch(state.next_epoch.saturating_sub(1)), state.incarnation).await
    }

    /// The part of [`Checks::admit`] that can fail for an unchanged plan without a reset.
    ///
    /// # Errors
    /// `output-gone`, or the store's errors.
    pub async fn resume(&self, state: &PipelineState, plan: &Plan) -> Result<()> {
        savepoint::check_complete(&plan.pipeline, state)?;
        let request = self.request(state, Some(plan), plan, Accept::default());
        if is_rebuild(plan) {
            return removals::list(self, request, Orders::default()).await.map(drop);
        }
        stale_targets::check(self, request).await.map_err(|error| error.in_pipeline(&plan.pipeline))?;
        redelivery::check(self, request).await
    }

    /// The warnings for a start of `plan`: rows that a reset writes twice, or that an edit does not reach. `place` is that of the store.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn warnings(
        &self,
        place: &StoreLocation,
        state: &PipelineState,
        old: Option<&Plan>,
        plan: &Plan,
        accept: Accept,
    ) -> Result<Vec<Warning>> {
        let mut all = Vec::new();
        if let Some(stored) = old.filter(|stored| !is_rebuild(stored) && state.committed.is_some())
            && accept.for_plan(self.store, self.targets.registry, state, old, plan).await?.reset
        {
            // Dead letters that cannot be read must not stop a reset.
            all.extend(corrections::lost_by_reset(place, stored, state).await.ok().flatten());
        }
        all.extend(warnings::list(self, self.request(state, old, plan, accept)).await?);
        Ok(all)
    }

    /// The last checkpoint and its plan. `old` is the current plan.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn checkpoint(
        &self,
        state: &PipelineState,
        old: Option<&Plan>,
    ) -> Result<Option<(Manifest, Plan)>> {
        let Some((committed, old)) = state.committed.as_ref().zip(old) else { return Ok(None) };
        let manifest = self.store.read(&old.pipeline, &committed.manifest).await?;
        let plan = match manifest.plan.as_ref().filter(|plan| Some(*plan) != state.plan.as_ref()) {
            Some(reference) => self.store.get_plan(reference).await?,
            None => old.clone(),
        };
        Ok(Some((manifest, plan)))
    }

    /// A pipeline's newest checkpoint in the store, with its plan. The log has none after a reset or a deletion.
    async fn stored_checkpoint(&self, id: &PipelineId) -> Result<Option<(Manifest, Plan)>> {
        let Some((_, manifest)) = self.store.newest(id).await? else { return Ok(None) };
        let Some(reference) = &manifest.plan else { return Ok(None) };
        let plan = self.store.get_plan(reference).await?;
        Ok(Some((manifest, plan)))
    }

    /// The plan of a pipeline's newest checkpoint in the store, unless either is damaged.
    async fn last_plan(&self, id: &PipelineId) -> Result<Option<Plan>> {
        Ok(if_usable(self.stored_checkpoint(id).await)?.flatten().map(|(_, plan)| plan))
    }

    fn request<'r>(
        &'r self,
        state: &'r PipelineState,
        old: Option<&'r Plan>,
        plan: &'r Plan,
        accept: Accept,
    ) -> Request<'r> {
        Request { registry: self.targets.registry, caller: self.caller, state, old, plan, accept }
    }

    /// Like [`Self::time_limit`], unless the start is refused without the answer. A large target would then never pass.
    fn time_limit_unless(&self, needs_answer: bool) -> Option<Duration> {
        self.time_limit().filter(|_| !needs_answer)
    }

    /// How long the caller waits for an answer.
    fn time_limit(&self) -> Option<Duration> {
        match self.caller {
            Caller::Run => None,
            Caller::Server => Some(TARGETS_WITHIN),
        }
    }
}
