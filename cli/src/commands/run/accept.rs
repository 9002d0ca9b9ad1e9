//! Checks that plans can take over from earlier runs, and reports the effect on rows, before any change.

use std::sync::Arc;

use async_trait::async_trait;
use conveyor_api::removals::Removal;
use conveyor_compile::migration;
use conveyor_compile::start::{Admitted, Caller, Checked, Checks, Host};
use conveyor_compile::targets::Targets;
use conveyor_engine::{Summary, SystemClock};
use conveyor_model::connector::Registry;
use conveyor_model::facts::NodeFact;
use conveyor_model::log::{Log, Outcome, PipelineState};
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Mode, Plan, SinkPlan};
use conveyor_model::sink::Holdings;
use conveyor_model::{Clock, Error, Result};
use conveyor_planner::{Diagnostic, ObjectKind, StateVerdict};
use conveyor_router::control::Accept;
use futures::future::join_all;

use super::open_files;
use crate::codes;
use crate::commands::with_flags;
use crate::manifests::Loaded;
use crate::node::Node;
use crate::output::talk;

/// A plan that may run.
pub(super) struct Accepted {
    checked: Checked,
    /// Notes for the user about rows read earlier.
    warnings: Vec<String>,
    effects: Effects,
}

/// What the checks have found out about the output of earlier runs. The end of the run reports it.
#[derive(Default)]
pub(super) struct Effects {
    /// Outputs of the last run that are partly or wholly missing.
    pub(super) missing: Vec<Output>,
    /// What this run may remove.
    pub(super) removals: Vec<Removal>,
    /// An earlier run has committed.
    pub(super) follows_a_run: bool,
}

/// What a sink's target held from a finished job, before it ran again.
pub(super) struct Output {
    node: String,
    held: Holdings,
    /// A reset could read its rows again.
    is_rereadable: bool,
}

impl Accepted {
    /// Checks whether the plan can take over. Its only change is to publish open files that this plan would lose.
    /// Fails if another log owns the store, state would be lost without consent, or a target would refuse a reset.
    pub(super) async fn check(node: &Node, registry: &Registry, plan: Plan, accept: Accept) -> Result<Self> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let targets = Targets { registry, clock: &clock };
        let checks = Checks::new(&node.store, targets, Caller::Run);
        let host = Local { node, registry, checks: &checks };
        let checked = checks.check_start(&host, &plan, accept, true).await.map_err(with_flags)?;

        let Checked { state, admitted, .. } = &checked;
        let old = checked.old.as_ref();
        let mut effects = Effects {
            missing: Vec::new(),
            removals: checks.removals(state, old, &admitted.plan, accept).await?,
            follows_a_run: state.newest_published().is_some(),
        };
        let mut warnings = Vec::new();
        if !admitted.accept.reset
            && let Some((manifest, before)) = checks.checkpoint(state, old).await?
        {
            // `apply` shows these as part of its diff.
            let diff = migration::diff(&node.store, registry, state, old, &admitted.plan).await?;
            let changed =
                diff.states.iter().filter(|s| s.of == ObjectKind::Step && s.verdict != StateVerdict::Keep);
            warnings.extend(changed.map(|s| format!("warning: {}: {}: {}", plan.pipeline, s.what, s.reason)));
            effects.missing =
                Self::missing_outputs(&admitted.plan, node, &targets, &before, &manifest, state).await;
        }
        if state.committed.is_some() {
            let found =
                checks.warnings(node.store_place(), state, old, &admitted.plan, admitted.accept).await?;
            warnings
                .extend(found.iter().map(|one| format!("warning: {}\n  = help: {}", one.message, one.help)));
            warnings.extend(admitted.stale_targets.iter().map(|why| format!("warning: {why}")));
        }
        Ok(Self { checked, warnings, effects })
    }

    /// The outputs of a finished job that its targets no longer hold.
    async fn missing_outputs(
        plan: &Plan,
        data: &Node,
        targets: &Targets<'_>,
        before: &Plan,
        manifest: &Manifest,
        state: &PipelineState,
    ) -> Vec<Output> {
        let mut missing = Vec::new();
        // Unpublished output is published at the next start.
        if plan.mode != Mode::Job || !is_complete(data, manifest, state).await {
            return missing;
        }
        for (node, mut held) in targets.holdings(before, state).await {
            // The run writes a report again.
            if manifest.has_fact(&node, NodeFact::FullResult) {
                continue;
            }
            let sink =
                |plan: &Plan| plan.nodes.iter().find(|n| n.name == node).and_then(|n| n.sink().cloned());
            let Some(now) = sink(plan) else { continue };
            let same = sink(before).is_some_and(|old| targets.registry.same_target(&now, &old));
            let written = manifest.totals.get(&node).map_or(0, |counters| counters.rows_out);
            if held.rows + held.gone == 0 && written > 0 {
                // The total includes rows that went to earlier targets of the sink.
                let place = |of: &SinkPlan| {
                    targets.registry.sinks.get(&*of.connector)?.target_info(&of.config).description
                };
                let earlier = join_all(state.plans.iter().map(|version| data.store.get_plan(&version.plan)));
                if earlier.await.iter().flatten().filter_map(sink).any(|old| place(&old) != place(&now)) {
                    continue;
                }
                // The ledger was deleted along with the rows.
                held.gone = written;
            }
            if same && held.gone > 0 {
                let is_rereadable = before.sources().all(|(_, of)| {
                    targets
                        .registry
                        .sources
                        .get(&*of.connector)
                        .is_none_or(|connector| connector.is_rereadable(&of.config))
                });
                missing.push(Output { node, held, is_rereadable });
            }
        }
        missing
    }

    /// Prints what the start means for rows that were read earlier.
    pub(super) fn show_warnings(&self) {
        self.warnings.iter().for_each(talk);
    }

    /// Registers the plan, and discards committed progress if a reset was requested.
    /// Fails if the log refuses it.
    pub(super) async fn register(self, node: &Node, registry: &Registry) -> Result<(Plan, u64, Effects)> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let checks = Checks::new(&node.store, Targets { registry, clock: &clock }, Caller::Run);
        let plan = self.checked.admitted.plan.clone();
        let commands = checks.commands(&Local { node, registry, checks: &checks }, self.checked).await?;
        if let Some(reset) = commands.reset {
            let outcome = node.log.propose(reset).await?;
            if outcome != Outcome::Done {
                let why = format!("the log refused the reset: {outcome:?}");
                return Err(Error::runtime(codes::RESET_REFUSED, why).in_pipeline(&plan.pipeline));
            }
        }
        let version = node.propose_plan(&plan.pipeline, commands.put).await?;
        Ok((plan, version, self.effects))
    }
}

/// This process as the host of a start. It has locked the data directory, so the pipeline is not running.
struct Local<'a> {
    node: &'a Node,
    registry: &'a Registry,
    checks: &'a Checks<'a>,
}

#[async_trait]
impl Host for Local<'_> {
    fn log(&self) -> &dyn Log {
        self.node.log.as_ref()
    }

    fn check_state(&self, _: &PipelineState) -> Result<()> {
        Ok(())
    }

    async fn close_files(&self, stored: &Plan, next: &Admitted, state: &PipelineState) -> Result<bool> {
        let has_rows = self.checks.must_close_files(state, stored, next).await?;
        if has_rows {
            open_files::publish(self.node, self.registry, stored, state.version, next.accept).await?;
        }
        Ok(has_rows)
    }

    async fn stop_for_reset(&self, _: &Plan, state: PipelineState, _: Accept) -> Result<PipelineState> {
        Ok(state)
    }
}

/// Whether a run has finished and published all rows. Later runs may have been interrupted before they wrote any.
async fn is_complete(data: &Node, last: &Manifest, state: &PipelineState) -> bool {
    let (mut manifest, mut is_published) = (last.clone(), state.is_settled());
    while !(manifest.finished && is_published) {
        let is_empty = manifest.tasks.iter().flat_map(|task| &task.ack.staged).all(|object| object.rows == 0);
        let Some((_, parent)) = manifest.parent.as_ref().filter(|_| is_empty) else { return false };
        let Ok(earlier) = data.store.read(&manifest.pipeline, parent).await else { return false };
        (manifest, is_published) = (earlier, true);
    }
    true
}

/// Refuses new pipelines that would repeat the rows of others, records the values of instances, and returns warnings.
pub(super) async fn check_identities(
    node: &Node,
    loaded: &Loaded,
    registry: &Registry,
    accept: Accept,
) -> Result<Vec<Diagnostic>> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let checks = Checks::new(&node.store, Targets { registry, clock: &clock }, Caller::Run);
    let mut warnings = Vec::new();
    for compiled in &loaded.compiled {
        warnings
            .extend(checks.check_identity(node.log.as_ref(), &loaded.objects, &compiled.plan, accept).await?);
    }
    Ok(warnings)
}

/// Replaces the advice of an error that has stopped a pipeline, if the checks before a start know better.
pub(super) async fn with_advice(node: &Node, registry: &Registry, plan: &Plan, error: Error) -> Error {
    if error.code() != conveyor_model::codes::FILE_CHANGED {
        return error;
    }
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let checks = Checks::new(&node.store, Targets { registry, clock: &clock }, Caller::Run);
    checks.advise_on_changed_file(node.log.as_ref(), plan, error).await
}

/// Checks outputs that were missing before a job ran again. One that still has no rows at all is an error.
///
/// # Errors
/// `output-gone`.
pub(super) fn check_outputs(outputs: &[Output], ended: &Summary) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for Output { node, held, is_rereadable } in outputs.iter().filter(|_| ended.finished) {
        let written =
            ended.nodes.iter().filter(|n| n.name == *node).map(|n| n.counters.rows_out).sum::<u64>();
        let Holdings { place, gone, new, .. } = held;
        let reset = if *is_rereadable {
            "`--reset` writes it again from the start"
        } else {
            "its source cannot deliver those rows again"
        };
        match (new, written) {
            (0, 0) => {
                let why = format!(
                    "{place} held {gone} rows written by this job, but is gone or empty; \
                     there is no new input"
                );
                let otherwise = if *is_rereadable { "" } else { ", and `--reset` continues without them" };
                let advice = format!("put it back where it was; {reset}{otherwise}");
                return Err(Error::runtime(codes::OUTPUT_GONE, why).help(advice));
            }
            (0, _) => warnings.push(format!(
                "warning: {place} held {gone} more rows, but was missing: \
                 it now has only the {written} new ones; {reset}"
            )),
            (_, 0) => {
                let advice = if *is_rereadable { "`--reset` writes all of them again" } else { reset };
                warnings.push(format!(
                    "warning: {gone} rows that this job had written to {place} are gone, \
                     and {new} are there; {advice}"
                ));
            }
            // Removing files while others arrive is deliberate.
            _ => {}
        }
    }
    Ok(warnings)
}
