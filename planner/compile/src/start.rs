//! The checks before a pipeline starts: one list for `run`, and for `apply`, `rollback` and `resume` in a cluster.

mod clearing;
mod into_rebuild;
mod only_copy;
mod redelivery;
mod removals;
mod results;
pub mod savepoint;
mod sink_edits;
mod stale_targets;

use std::collections::BTreeMap;
use std::time::Duration;

use conveyor_epoch::reset::one_time_source;
use conveyor_model::log::{Log, PipelineState};
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Mode, NodeOutput, Plan};
use conveyor_model::plan_options::PlanOption;
use conveyor_model::rebuild::{depends_on_reset_setting, is_rebuild};
use conveyor_model::runs::{Output, Roles, WriteMode};
use conveyor_model::{Epoch, NodeId, PipelineId, Result};
use conveyor_store::Store;

use self::removals::Removals;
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

/// What the checks need. Only [`Checks::prepare`] changes anything.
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
    /// A new value for [`Store::missing_input`].
    missing_input: Option<BTreeMap<String, String>>,
    /// The nodes of the sinks whose targets are cleared before the reset.
    cleared: Vec<NodeId>,
    removals: Removals,
}

impl Admitted {
    /// Whether the reset is limited to some targets. That record names the last epoch, so the log must refuse the plan after another commit.
    pub fn has_limited_reset(&self) -> bool {
        self.accept.reset && self.removals.unrecorded.is_some()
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
        let given = accept;
        let accept = given.for_plan(self.store, state, old, &plan).await?;
        let removals = if is_rebuild(&plan) {
            into_rebuild::check_name(self, state, old, &plan, given).map(|()| Removals::default())
        } else {
            removals::list(self, state, old, &plan, given).await
        };
        let removals = removals.map_err(|e| e.in_pipeline(id))?;
        if !accept.reset {
            savepoint::check_complete(id, state)?;
        }
        let mut plan = sink_edits::migrate(self, state, old, plan, accept).await?;
        let checked = if accept.reset {
            results::check_reset(self, state, &plan).await
        } else {
            results::refill(self, state, old, &mut plan).await
        };
        checked.map_err(|e| e.in_pipeline(id))?;
        let mut admitted = Admitted {
            plan,
            accept,
            stale_targets: Vec::new(),
            missing_input: None,
            cleared: Vec::new(),
            removals,
        };
        self.check_outputs(state, old, &mut admitted).await.map_err(|e| e.in_pipeline(id))?;
        Ok(admitted)
    }

    async fn check_outputs(
        &self,
        state: &PipelineState,
        old: Option<&Plan>,
        admitted: &mut Admitted,
    ) -> Result<()> {
        let (plan, accept) = (&admitted.plan, admitted.accept);
        if is_rebuild(plan) {
            admitted.missing_input = into_rebuild::check(self, state, old, plan, accept).await?;
            return Ok(());
        }
        if accept.reset {
            admitted.cleared = clearing::choose(self, state, old, plan, accept, &admitted.removals).await?;
        } else {
            admitted.stale_targets = self.check_targets(state, old, plan, accept).await?;
            redelivery::check(self, state, old, plan).await?;
        }
        let mut rest = plan.clone();
        admitted.cleared.iter().for_each(|node| rest.nodes[node.0 as usize].output = NodeOutput::Edges);
        if accept.reset && (state.committed.is_some() || !admitted.cleared.is_empty()) {
            self.in_time(self.targets.take_reset(&rest, state)).await.unwrap_or(Ok(()))?;
        }
        admitted.missing_input =
            only_copy::check(self, state, old, &rest, accept, &admitted.removals).await?;
        Ok(())
    }

    /// Clears the targets that a reset replaces, and saves what later checks need. Call it before the log takes the plan or the reset.
    ///
    /// # Errors
    /// Those of the targets and the store.
    pub async fn prepare(&self, state: &PipelineState, admitted: &Admitted) -> Result<()> {
        let (plan, after) =
            (&admitted.plan, PipelineState { forgotten: state.newest_published(), ..state.clone() });
        for sink in plan.sinks().filter(|(node, _)| admitted.cleared.contains(&node.id)) {
            self.targets.open(plan, sink, &after).await?.clear().await.map_err(|e| e.at(&sink.1.name))?;
        }
        admitted.removals.record(self, &plan.pipeline).await?;
        let Some(missing) = admitted.missing_input.clone() else { return Ok(()) };
        self.store.put_missing_input(&plan.pipeline, missing).await
    }

    /// Retains the last checkpoint as a savepoint, if a plan is about to replace the current one.
    ///
    /// # Errors
    /// Those of the log and the store.
    pub async fn save_before_edit(&self, log: &dyn Log, Admitted { plan, .. }: &Admitted) -> Result<()> {
        let (id, mut tried) = (&plan.pipeline, None);
        while !is_rebuild(plan)
            && let Some(state) = log.read(id).await?
            && state.plan != Some(Store::reference_of(plan)?)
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
        if let Ok(Some((_, plan))) = only_copy::stored_checkpoint(self, id).await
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
        if is_rebuild(plan) {
            return into_rebuild::check(self, state, Some(plan), plan, Accept::default()).await.map(drop);
        }
        self.check_targets(state, Some(plan), plan, Accept::default()).await?;
        redelivery::check(self, state, Some(plan), plan).await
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
        if is_rebuild(plan) {
            return Ok(Vec::new());
        }
        if accept.for_plan(self.store, state, old, plan).await?.reset {
            let doubled = self.in_time(self.targets.doubled(plan, old, state)).await.into_iter().flatten();
            return Ok(doubled
                .map(|(message, help)| Warning { code: codes::ROWS_STAY, message, help })
                .collect());
        }
        let plan = &migration::aligned(old, plan.clone());
        let mut all = self.earlier_rows(state, old, plan).await?;
        if let Some(old) = old.filter(|_| state.committed.is_some()) {
            all.extend(self.ignored_settings(old, plan));
            all.extend(sink_edits::warnings(self, state, old, plan).await);
        }
        Ok(all)
    }

    /// Warns of edited settings that saved positions overrule.
    fn ignored_settings(&self, old: &Plan, plan: &Plan) -> Vec<Warning> {
        let pairs = plan.sources().filter_map(|(_, now)| {
            let (_, was) =
                old.sources().find(|(_, was)| (&was.name, &was.connector) == (&now.name, &now.connector))?;
            let mut settings =
                self.targets.registry.sources.get(now.connector.as_str())?.start_settings().iter();
            Some((&now.name, settings.find(|setting| was.config[setting] != now.config[setting])?))
        });
        Vec::from_iter(pairs.map(|(source, setting)| Warning {
  code: codes::EDITED,
  message: format!("the source {source} continues from its saved positions; the new `{setting}` applies only where it has none"),
  help: format!("`rollback --savepoint` returns to earlier positions, and `--reset` begins at `{setting}`"),
 }))
    }

    /// Warns of an edit that does not reach the rows that were read.
    async fn earlier_rows(
        &self,
        state: &PipelineState,
        old: Option<&Plan>,
        plan: &Plan,
    ) -> Result<Vec<Warning>> {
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
        let would_double =
            !PlanOption::ResetReplaces.is_set(plan) && depends_on_reset_setting(plan, self.targets.registry);
        let first = if would_double {
            ". Add `onReset: replace` to the spec first, so that they replace the earlier ones"
        } else {
            ""
        };
        Ok(Vec::from_iter(edited.map(|(message, help)| Warning {
            code: codes::EDITED,
            message,
            help: match plan.sinks().find_map(|(node, _)| one_time_source(plan, node, self.targets.registry))
            {
                Some(source) => {
                    format!("the source {source} cannot read those rows again, not even with `--reset`")
                }
                None => help + first,
            },
        })))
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
            Ok(Some(last)) => last,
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
