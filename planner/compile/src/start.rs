//! The checks before a pipeline starts: one list for `run`, and for `apply`, `rollback` and `resume` in a cluster.

mod only_copy;
mod stale_targets;

use std::collections::BTreeMap;
use std::time::Duration;

use conveyor_model::Result;
use conveyor_model::log::PipelineState;
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Mode, Plan};
use conveyor_model::relational::is_script;
use conveyor_model::runs::{Output, Roles, WriteMode};
use conveyor_store::Store;

use crate::codes;
use crate::migration::{self, Accept};
use crate::targets::{self, Targets};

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

/// What the checks need. They change nothing.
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
    /// What the user has accepted, with the reset that a script implies.
    pub accept: Accept,
    /// The targets that lack published rows. The user has accepted that.
    pub stale_targets: Vec<String>,
    /// A new value for [`Store::missing_input`].
    missing_input: Option<BTreeMap<String, String>>,
}

impl Admitted {
    /// Saves what later checks need. Call it before the log takes the plan or the reset.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn record(&self, store: &Store) -> Result<()> {
        let Some(missing) = self.missing_input.clone() else { return Ok(()) };
        store.put_missing_input(&self.plan.pipeline, missing).await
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
        let id = &plan.pipeline.clone();
        conveyor_epoch::check_holder(self.store, id, state).await?;
        let accept = accept.for_plan(self.store, state, old, &plan).await?;
        let plan = migration::migrate(self.store, self.targets.registry, state, old, plan, accept).await?;
        let mut stale_targets = Vec::new();
        if !accept.reset {
            stale_targets = self.check_targets(state, old, &plan, accept).await?;
        } else if state.committed.is_some() {
            let taken = self.in_time(self.targets.take_reset(&plan, state)).await;
            taken.unwrap_or(Ok(())).map_err(|e| e.in_pipeline(id))?;
        }
        let missing_input =
            only_copy::check(self, state, old, &plan, accept).await.map_err(|e| e.in_pipeline(id))?;
        Ok(Admitted { plan, accept, stale_targets, missing_input })
    }

    /// The part of [`Checks::admit`] that can fail for an unchanged plan without a reset.
    ///
    /// # Errors
    /// `output-gone`, or the store's errors.
    pub async fn resume(&self, state: &PipelineState, plan: &Plan) -> Result<()> {
        self.check_targets(state, Some(plan), plan, Accept::default()).await.map(drop)
    }

    /// The warnings for a start of `plan`: rows that a reset writes twice, or that an edit does not reach.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn warnings(
        &self,
        state: &PipelineState,
        old: Option<&Plan>,
        plan: &Plan,
        accept: Accept,
    ) -> Result<Vec<Warning>> {
        if accept.for_plan(self.store, state, old, plan).await?.reset {
            let doubled = self.in_time(self.targets.doubled(plan, old, state)).await.into_iter().flatten();
            return Ok(doubled
                .map(|(message, help)| Warning { code: codes::ROWS_STAY, message, help })
                .collect());
        }
        let roles = Roles::of(plan, self.targets.registry);
        let mut sinks = plan.sinks().map(|(node, _)| roles.get(node.id));
        let replaces_all =
            sinks.all(|role| role.output() == Output::FullResult && role.write_mode != WriteMode::Append);
        // Editing a deployed stream is routine: the change applies from then on.
        if replaces_all || self.caller == Caller::Server && plan.mode == Mode::Streaming {
            return Ok(Vec::new());
        }
        let Some((manifest, before)) = self.checkpoint(state, old).await? else { return Ok(Vec::new()) };
        let rows = before
            .sources()
            .filter_map(|(node, _)| manifest.totals.get(&node.name))
            .map(|of| of.rows_in)
            .sum();
        let edited = targets::edited(
            &plan.pipeline,
            rows,
            &conveyor_planner::edits(&before, plan, self.targets.registry),
        );
        Ok(Vec::from_iter(edited.map(|(message, help)| Warning { code: codes::EDITED, message, help })))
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

    /// Refuses targets that were restored from an older copy, or returns them if that is accepted.
    async fn check_targets(
        &self,
        state: &PipelineState,
        old: Option<&Plan>,
        plan: &Plan,
        accept: Accept,
    ) -> Result<Vec<String>> {
        if self.caller == Caller::Server && migration::can_commit(state) {
            return Ok(Vec::new());
        }
        let (manifest, before) = match self.checkpoint(state, old).await {
            // A failed script has not published its last checkpoint.
            Ok(Some((manifest, before))) if !(manifest.finished && is_script(&before)) => (manifest, before),
            // The start reports a damaged checkpoint.
            Err(error) if error.kind() != conveyor_model::Kind::Corrupt => return Err(error),
            _ => return Ok(Vec::new()),
        };
        let stale = self
            .in_time(stale_targets::find(self, &before, plan, &manifest, state))
            .await
            .unwrap_or_default();
        match stale.first().filter(|_| !accept.state_loss) {
            Some(why) => Err(stale_targets::refusal(why).in_pipeline(&plan.pipeline)),
            None => Ok(stale),
        }
    }

    /// `None` if the targets do not answer in time.
    async fn in_time<T>(&self, asking: impl Future<Output = T>) -> Option<T> {
        match self.caller {
            Caller::Run => Some(asking.await),
            Caller::Server => tokio::time::timeout(TARGETS_WITHIN, asking).await.ok(),
        }
    }
}
