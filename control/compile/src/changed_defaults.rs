//! The check `defaults-changed`: protects what a pipeline has stored under the defaults of a release up to format level 6.
//!
//! A manifest never inherits an earlier value, because it would then give different results in different data directories.

mod advice;
mod calls;

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use conveyor_model::connector::Registry;
use conveyor_model::facts::SqlDialect;
use conveyor_model::log::{Log, PipelineState};
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Mode, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::sink::SinkRequest;
use conveyor_model::{PipelineId, Result};
use conveyor_planner::{Catalog, ChangedSettings, Diagnostic, Objects};
use conveyor_store::Store;

use self::advice::Change;
use crate::answer::if_usable;

/// The last plan format of the releases that had other defaults.
const LAST_WITH_OTHER_DEFAULTS: u32 = 6;

/// What the check knows of earlier runs.
#[derive(Debug, Clone, Default)]
pub struct EarlierRuns {
    /// The plans of such releases under which pipelines have last committed. A new instance has that of the job's newest instance.
    plans: BTreeMap<PipelineId, Plan>,
    /// Those of the pipelines to which `onReset` applies in this start.
    resetting: BTreeSet<PipelineId>,
}

impl EarlierRuns {
    /// Reads the plans for the pipelines of these manifests. `is_reset` says whether the start is a reset.
    ///
    /// # Errors
    /// If the log or the store is unavailable.
    pub async fn read(objects: &Objects, log: &dyn Log, store: &Store, is_reset: bool) -> Result<Self> {
        let mut earlier = Self::default();
        for id in objects.pipelines() {
            let found = match log.read(&id).await?.filter(has_run) {
                Some(state) => Some((id.clone(), state)),
                None => newest_instance(objects, &id, log).await?,
            };
            let Some((owner, state)) = found else { continue };
            // A running pipeline may have deleted that checkpoint already. Other checks report damage, out of which a reset is the way.
            let mut checkpoint = None;
            if let Some(committed) = &state.committed {
                checkpoint = if_usable(store.read(&owner, &committed.manifest).await)?;
            }
            let reference = checkpoint.as_ref().and_then(|last| last.plan.as_ref()).or(state.plan.as_ref());
            let Some(reference) = reference else { continue };
            let Some(plan) = if_usable(store.get_plan(reference).await)? else { continue };
            earlier.add(id.clone(), plan);
            if owner == id
                && earlier.plans.contains_key(&id)
                && (is_reset || has_open_reset(&id, &state, checkpoint.as_ref(), store).await?)
            {
                earlier.resetting.insert(id);
            }
        }
        Ok(earlier)
    }

    /// Notes the plan under which a pipeline has last committed, if it is of such a release.
    pub fn add(&mut self, id: PipelineId, plan: Plan) {
        if plan.format <= LAST_WITH_OTHER_DEFAULTS {
            self.plans.insert(id, plan);
        }
    }
}

/// Whether a pipeline has committed, also before a reset.
fn has_run(state: &PipelineState) -> bool {
    state.plan.is_some() && (state.committed.is_some() || state.forgotten.is_some())
}

/// Whether an earlier reset has yet to finish, or has kept rows whose input is gone.
async fn has_open_reset(
    id: &PipelineId,
    state: &PipelineState,
    last: Option<&Manifest>,
    store: &Store,
) -> Result<bool> {
    if state.forgotten.is_none() {
        return Ok(false);
    }
    let is_finished = state.is_settled() && last.is_some_and(|last| last.finished);
    Ok(!is_finished || !store.missing_input(id).await?.is_empty())
}

/// If `id` is an instance: the instance of the same job that has changed last, among those that have run.
async fn newest_instance(
    objects: &Objects,
    id: &PipelineId,
    log: &dyn Log,
) -> Result<Option<(PipelineId, PipelineState)>> {
    let Some(instance) = objects.instances().find(|one| one.id(&one.named_by) == *id) else {
        return Ok(None);
    };
    let job = &instance.job;
    let mut all = log.list().await?;
    all.retain(|(other, state)| {
        let is_of_job = other == job || conveyor_model::instance::is_of(&job.name, &other.name);
        other.namespace == job.namespace && is_of_job && !other.is_replay() && has_run(state)
    });
    Ok(all.into_iter().max_by_key(|(_, state)| state.history.last().map(|change| change.at_us)))
}

/// Compiles plans that are only compared.
#[async_trait]
pub(crate) trait Trials: Sync {
    /// The plan of a pipeline; `None` if its manifest has errors. The first trial fills `catalog`, and later ones reuse it.
    async fn plan(&self, objects: &Objects, id: &PipelineId, catalog: &mut Option<Catalog>) -> Option<Plan>;
}

/// The refusal of a pipeline whose behaviour would change through a setting that its manifest leaves out.
///
/// # Errors
/// If a target has to be asked, and does not answer.
pub(crate) async fn check(
    objects: &mut Objects,
    id: &PipelineId,
    earlier: &EarlierRuns,
    registry: &Registry,
    trials: &dyn Trials,
) -> Result<Option<Diagnostic>> {
    let Some(stored) = earlier.plans.get(id) else { return Ok(None) };
    let Some(omitted) = objects.omitted_settings(id, registry) else { return Ok(None) };
    let suspects = suspects(stored, omitted, earlier.resetting.contains(id));
    let mut changes = calls::changes(stored, &objects.given_calls(id));
    changes.extend(suspects.later_runs.then(Change::later_runs));

    let mut variants = Variants { objects, id, registry, trials, omitted, suspects, catalog: None };
    let found = variants.changes(stored).await;
    objects.use_earlier_defaults(id, omitted, ChangedSettings::default());
    changes.extend(found?);
    Ok(advice::refusal(objects, id, &changes))
}

/// The omitted settings whose earlier default the stored plan has.
fn suspects(stored: &Plan, omitted: ChangedSettings, is_reset: bool) -> ChangedSettings {
    let was_incremental = stored.mode == Mode::Job && !is_rebuild(stored);
    ChangedSettings {
        later_runs: omitted.later_runs && was_incremental,
        on_reset: omitted.on_reset && is_reset && was_incremental && !stored.facts.reset_replaces,
        dialect: omitted.dialect && stored.facts.dialect == SqlDialect::DataFusion,
        time_zone: omitted.time_zone && stored.facts.zone.is_none(),
    }
}

/// Compiles a manifest with earlier defaults and with today's.
struct Variants<'a> {
    objects: &'a mut Objects,
    id: &'a PipelineId,
    registry: &'a Registry,
    trials: &'a dyn Trials,
    omitted: ChangedSettings,
    suspects: ChangedSettings,
    /// The sources are examined once, so that the plans differ only by the settings.
    catalog: Option<Catalog>,
}

impl Variants<'_> {
    /// The changes that only a plan can show.
    async fn changes(&mut self, stored: &Plan) -> Result<Vec<Change>> {
        let current = self.plan(false, false).await;
        // Queries of a database's tables have always had its dialect and its zone.
        let is_of_database = self.omitted.dialect
            && current.as_ref().is_some_and(|plan| plan.facts.dialect == SqlDialect::Postgres);
        let dialect = self.suspects.dialect && !is_of_database;
        let time_zone = self.suspects.time_zone
            && current
                .as_ref()
                .is_none_or(|plan| plan.facts.zone.is_some() && plan.facts.dialect != SqlDialect::Postgres);
        let earlier =
            if dialect || time_zone { self.plan(dialect, time_zone).await } else { current.clone() };
        // A manifest that does not compile with the earlier defaults was not written for them.
        let Some(earlier) = earlier else { return Ok(Vec::new()) };

        let mut changes = Vec::new();
        if !has_same_steps(&earlier, current) {
            let needs_dialect =
                dialect && (!time_zone || !has_same_steps(&earlier, self.plan(false, true).await));
            let needs_zone =
                time_zone && (!needs_dialect || !has_same_steps(&earlier, self.plan(true, false).await));
            changes.extend(needs_dialect.then(Change::dialect));
            changes.extend(needs_zone.then(Change::time_zone));
        }
        changes.extend((self.suspects.on_reset && earlier.facts.reset_replaces).then(Change::on_reset));
        changes.extend(self.changes_of_sinks(stored, &earlier).await?);
        Ok(changes)
    }

    /// The plan with the earlier defaults of these settings, and of `laterRuns` if that has changed; `None` if it has errors.
    async fn plan(&mut self, dialect: bool, time_zone: bool) -> Option<Plan> {
        let earlier = ChangedSettings { dialect, time_zone, ..self.suspects };
        self.objects.use_earlier_defaults(self.id, self.omitted, earlier);
        self.trials.plan(self.objects, self.id, &mut self.catalog).await
    }

    async fn changes_of_sinks(&self, stored: &Plan, plan: &Plan) -> Result<Vec<Change>> {
        let mut changes = Vec::new();
        for (node, sink) in plan.sinks() {
            let before = stored.sinks().find(|(_, before)| before.name == sink.name);
            let given = self.objects.given_sink_settings(self.id, &sink.name);
            let connector = self.registry.sinks.get(sink.connector.as_str());
            let replica = connector.and_then(|connector| connector.replica_support());
            let (Some((_, before)), Some(given), Some(replica)) = (before, given, replica) else { continue };
            let request = SinkRequest::of(plan, node, sink);
            let changed = replica.changed_default(&request, given, &before.config).await;
            let changed = changed.map_err(|error| error.in_pipeline(self.id).at(&sink.name))?;
            changes.extend(changed.map(|changed| Change::of_sink(sink, changed)));
        }
        Ok(changes)
    }
}

/// Whether `other` exists, and differs at most in the rules that it records for SQL from outside the plan.
fn has_same_steps(plan: &Plan, other: Option<Plan>) -> bool {
    other.is_some_and(|other| Plan { facts: plan.facts.clone(), ..other } == *plan)
}
