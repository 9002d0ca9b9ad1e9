//! Starts results whose `table` steps or targets have to be filled again (ADR 50).
//!
//! A step without state is the only record of that. The first checkpoint waits until its table is read, so a crash changes nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_model::connector::Registry;
use conveyor_model::facts::NodeFact;
use conveyor_model::facts::StateKey;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Node, Plan, SourcePlan};
use conveyor_model::relational::{CONSOLIDATE, Incremental, TABLE, is_keyed_result};
use conveyor_model::results::{self, ResultEpoch, SourceTable};
use conveyor_model::{Epoch, Result};

/// The `table` and `consolidate` steps that start without state. All members find the same ones.
#[derive(Debug, Default)]
pub(crate) struct EmptySteps {
    ids: BTreeSet<String>,
    /// The epoch that the pipeline starts from.
    after: Option<Epoch>,
    /// That epoch is the copy of a savepoint, so the targets may have later results.
    is_restored: bool,
}

impl EmptySteps {
    pub(crate) fn new(last: Option<&Manifest>, plan: &Plan, plan_version: u64) -> Self {
        let has_state = |id: &String| {
            last.is_some_and(|last| {
                let is_discarded = last.plan_version < plan_version && plan.forget.steps.contains(id);
                !is_discarded
                    && last.tasks.iter().any(|task| task.ack.state.contains_key(&StateKey::step(id)))
            })
        };
        let steps = plan
            .nodes
            .iter()
            .filter_map(results::first)
            .filter(|step| [TABLE, CONSOLIDATE].contains(&step.op.keyword()));
        Self {
            ids: steps.map(|step| step.id.clone()).filter(|id| !has_state(id)).collect(),
            after: last.map(|last| last.epoch),
            is_restored: last.is_some_and(|last| last.restored.is_some()),
        }
    }

    /// Makes the other steps compute all results again, if there are such steps or a savepoint was restored.
    pub(crate) fn recompute(&self, plan: &mut Arc<Plan>) {
        if (self.ids.is_empty() && !self.is_restored) || !results::can_repeat(plan) {
            return;
        }
        for step in Arc::make_mut(plan).nodes.iter_mut().flat_map(|node| &mut node.steps) {
            if let Some(mut settings) = step.op.incremental() {
                settings.always_recomputes = true;
                step.op.set(Incremental::SETTING, settings);
            }
        }
    }

    /// The tables that a source has to read again; `None` if it cannot do that.
    pub(crate) fn missing_tables(&self, source: &SourcePlan) -> Option<Vec<String>> {
        let all = Some(SourceTable::all(&source.full_schema)).filter(|all| !all.is_empty())?;
        Some(
            all.into_iter()
                .filter(|table| !table.steps.is_disjoint(&self.ids))
                .map(|table| table.name)
                .collect(),
        )
    }

    /// The fact of a sink whose next epoch has its whole result.
    pub(crate) fn whole_result(&self, plan: &Plan, node: &Node) -> Option<NodeFact> {
        node.sink().filter(|_| is_keyed_result(&node.schema))?;
        let is_empty = self.ids.contains(&results::consolidation(plan, node)?.id);
        is_empty.then_some(NodeFact::WholeAfter(self.after.unwrap_or_default()))
    }
}

/// Tells each running total which calls it had under `before`, the plan of the checkpoint.
pub(crate) fn add_stored_calls(before: &Plan, plan: &mut Arc<Plan>) -> Result<()> {
    for was in before.nodes.iter().filter_map(results::running_total) {
        let mut steps = Arc::make_mut(plan).nodes.iter_mut().flat_map(|node| &mut node.steps);
        if let Some(step) = steps.find(|step| step.id == was.id && step.op.incremental().is_some()) {
            step.op.set(conveyor_model::step::STORED_CALLS, conveyor_operators::call_ids(was)?);
        }
    }
    Ok(())
}

/// What a checkpoint says of the result of the sink in the node with this name.
pub(crate) fn result_epoch(plan: &Plan, node: &str, checkpoint: &Manifest) -> Option<ResultEpoch> {
    let sink = plan.nodes.iter().find(|one| one.name == node && is_keyed_result(&one.schema))?;
    let parent = checkpoint.parent.as_ref().map_or(Epoch(0), |(epoch, _)| *epoch);
    let mut epoch = ResultEpoch::default();
    epoch.rows = results::rows(plan, sink, checkpoint);
    epoch.is_whole = checkpoint.restored.is_none() && checkpoint.has_fact(node, NodeFact::WholeAfter(parent));
    epoch.is_reloadable = epoch.is_whole && results::can_reload(plan);
    Some(epoch)
}

/// Frees what the sources of the previous plan no longer need, such as a replication slot, or warns of it.
pub(crate) async fn release_sources(before: &Plan, now: &Plan, registry: &Registry) {
    for (_, source) in before.sources() {
        let Some(replica) =
            registry.sources.get(source.connector.as_str()).and_then(|of| of.replica_support())
        else {
            continue;
        };
        if let Some(warning) = replica.release(source, now).await {
            tracing::warn!(source = %source.name, "{warning}");
        }
    }
}
