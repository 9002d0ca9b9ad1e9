//! Checks that plans can take over from earlier runs, and reports the effect on rows, before any change.

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_api::removals::Removal;
use conveyor_compile::start::{Admitted, Caller, Checks};
use conveyor_compile::targets::Targets;
use conveyor_compile::{instances, migration, renamed};
use conveyor_engine::{Summary, SystemClock};
use conveyor_model::connector::Registry;
use conveyor_model::facts::NodeFact;
use conveyor_model::log::{Command, Outcome, PipelineState};
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Mode, Plan, SinkPlan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::sink::Holdings;
use conveyor_model::{Clock, Epoch, Error, Life, PipelineId, Result};
use conveyor_planner::{Diagnostic, ObjectKind, StateVerdict};
use conveyor_router::control::Accept;
use conveyor_store::dlq::Era;
use conveyor_store::{DeadLetterReader, Store};
use futures::future::join_all;

use super::open_files;
use crate::args::RunArgs;
use crate::codes;
use crate::commands::with_flags;
use crate::manifests::Loaded;
use crate::node::Node;
use crate::output::talk;

/// A plan that may run.
pub(super) struct Accepted {
    admitted: Admitted,
    /// The state that it follows.
    state: PipelineState,
    /// Whether committed progress is to be discarded.
    reset: bool,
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
        let id = plan.pipeline.clone();
        let (mut state, old) = node.known(&plan, accept.reset).await?;
        let (old, clock) = (old.as_ref(), Arc::new(SystemClock::new()) as Arc<dyn Clock>);
        let targets = Targets { registry, clock: &clock };
        let checks = Checks::new(&node.store, targets, Caller::Run);

        let mut admitted = checks.admit(&state, old, plan.clone(), accept).await.map_err(with_flags)?;
        if let Some(stored) = old
            && checks.must_close_files(&state, stored, &admitted).await?
        {
            open_files::publish(node, registry, stored, state.version, accept).await?;
            state = node.current(&id).await?.0;
            admitted = checks.admit(&state, old, plan, accept).await.map_err(with_flags)?;
        }
        let reset = admitted.accept.reset && state.committed.is_some();
        let effects = Effects {
            missing: Vec::new(),
            removals: checks.removals(&state, old, &admitted.plan, accept).await?,
            follows_a_run: state.newest_published().is_some(),
        };
        let mut accepted = Self { state: state.clone(), reset, warnings: Vec::new(), effects, admitted };
        if !reset && let Some((manifest, before)) = checks.checkpoint(&state, old).await? {
            let diff = migration::diff(&node.store, registry, &state, old, &accepted.admitted.plan).await?;
            let changed =
                diff.states.iter().filter(|s| s.of == ObjectKind::Step && s.verdict != StateVerdict::Keep);
            accepted.warnings.extend(changed.map(|s| format!("warning: {id}: {}: {}", s.what, s.reason)));
            accepted.find_missing_outputs(node, &targets, &before, &manifest, &state).await;
        }
        if let Some(old) = old.filter(|old| reset && !is_rebuild(old)) {
            // Dead letters that cannot be read must not stop a reset.
            accepted.warnings.extend(lost_corrections(node, old, &state).await.ok().flatten());
        }
        if state.committed.is_some() {
            let Admitted { plan, accept, stale_targets, .. } = &accepted.admitted;
            let found = checks.warnings(&state, old, plan, *accept).await?;
            accepted
                .warnings
                .extend(found.iter().map(|one| format!("warning: {}\n  = help: {}", one.message, one.help)));
            accepted.warnings.extend(stale_targets.iter().map(|why| format!("warning: {why}")));
        }
        Ok(accepted)
    }

    /// Checks what a finished job's targets still hold.
    async fn find_missing_outputs(
        &mut self,
        data: &Node,
        targets: &Targets<'_>,
        before: &Plan,
        manifest: &Manifest,
        state: &PipelineState,
    ) {
        // Unpublished output is published at the next start.
        if self.admitted.plan.mode != Mode::Job || !is_complete(data, manifest, state).await {
            return;
        }
        for (node, mut held) in targets.holdings(before, state).await {
            // The run writes a report again.
            if manifest.facts().has(&node, NodeFact::FullResult) {
                continue;
            }
            let sink =
                |plan: &Plan| plan.nodes.iter().find(|n| n.name == node).and_then(|n| n.sink().cloned());
            let Some(now) = sink(&self.admitted.plan) else { continue };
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
                self.effects.missing.push(Output { node, held, is_rereadable });
            }
        }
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
        checks.prepare(&self.state, &self.admitted).await?;
        checks.save_before_edit(node.log.as_ref(), &self.admitted).await?;
        let plan = &self.admitted.plan;
        let version = if self.reset && self.state.plan != Some(Store::reference_of(plan)?) {
            node.put_plan_and_reset(plan, self.state.version).await?
        } else {
            if self.reset {
                reset(node, &plan.pipeline).await?;
            }
            node.put_plan(plan, self.state.version).await?
        };
        Ok((self.admitted.plan, version, self.effects))
    }
}

/// Warns that a reset reads rows again without the corrections with which they were replayed.
async fn lost_corrections(node: &Node, plan: &Plan, state: &PipelineState) -> Result<Option<String>> {
    let reader = DeadLetterReader::open_existing(node.letters_place(plan)?)?;
    let era = Era::new(&Life::from(state).id, state.forgotten.unwrap_or(Epoch(0)));
    let all = reader.replayed_corrections(&plan.pipeline, Some(&era)).await?;
    let rows: u64 = all.iter().map(|(_, rows)| rows).sum();
    let name =
        |sql: &Option<String>| sql.as_ref().map_or("edits by hand".to_owned(), |sql| format!("`{sql}`"));
    let names = Vec::from_iter(BTreeSet::from_iter(all.iter().map(|(note, _)| name(&note.sql)))).join(", ");
    Ok((rows > 0).then(|| {
        format!(
            "warning: {}: the reset reads {rows} corrected rows again without their corrections: {names}\n  \
             = help: if the input still has the wrong values, those rows fail again; then repeat `dlq replay --correct`",
            plan.pipeline
        )
    }))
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
    args: &RunArgs,
) -> Result<Vec<Diagnostic>> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let (targets, known) = (Targets { registry, clock: &clock }, (node.log.as_ref(), node.store.as_ref()));
    let (is_accepted, mut warnings) = (args.accept_state_loss || args.reset, Vec::new());
    for plan in loaded.compiled.iter().map(|compiled| &compiled.plan) {
        // Such a reset is expected to double nothing, but it would not replace the rows of an earlier name.
        let replaces = is_rebuild(plan) || plan.facts().reset_replaces;
        warnings.extend(match args.accept_state_loss || args.reset && !replaces {
            true => renamed::warnings(&targets, Some(known), &loaded.objects, plan).await,
            false => renamed::check(&targets, known, &loaded.objects, plan).await?,
        });
        instances::record(known, registry, (&loaded.objects, plan), is_accepted).await?;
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

async fn reset(node: &Node, id: &PipelineId) -> Result<()> {
    let state = node.log.read(id).await?.unwrap_or_default();
    let at_us = SystemClock::new().wall_us();
    let command =
        Command::Reset { pipeline: id.clone(), expect: state.incarnation, expect_version: None, at_us };
    match node.log.propose(command).await? {
        Outcome::Done => Ok(()),
        other => Err(Error::runtime(codes::RESET_REFUSED, format!("the log refused the reset: {other:?}"))
            .in_pipeline(id)),
    }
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
