//! Refuses to replace output whose input the sources no longer have.
//!
//! A reset that keeps such output records that in the store, because a later start may be the one that replaces it.

use std::collections::BTreeMap;

use conveyor_epoch::reset::{one_time_source, upstream};
use conveyor_epoch::source_records;
use conveyor_model::log::{PipelineState, What};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Mode, Node, NodeInput, Plan, SourcePlan};
use conveyor_model::plan_options::PlanOption;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::runs::WriteMode;
use conveyor_model::sink::Holdings;
use conveyor_model::source::{EarlierInput, SavedRecords, SourceContext, Survival};
use conveyor_model::{Error, PipelineId, Result};

use super::Checks;
use super::removals::Removals;
use crate::codes;
use crate::migration::Accept;

/// Why the input of a job that a rebuild has replaced cannot be checked.
pub(super) const DISCARDED_BY_REBUILD: &str =
    "a rebuild of the same name has discarded the record of what was read";

/// Returns the new record of missing input, if it has changed.
pub(super) async fn check(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    plan: &Plan,
    accept: Accept,
    removals: &Removals,
) -> Result<Option<BTreeMap<String, String>>> {
    // A pipeline that was deleted starts over too.
    let starts_over = accept.reset || state.plan.is_none();
    let has_earlier_output = state.forgotten.is_some() || starts_over && state.committed.is_some();
    let was_rebuild = old.is_some_and(is_rebuild);
    if !has_earlier_output {
        return Ok(None);
    }
    let recorded = checks.store.missing_input(&plan.pipeline).await?;
    let mut missing = recorded.clone();
    for (node, sink) in plan.sinks() {
        let is_permitted = removals.permitted.covers(sink, checks.targets.registry);
        let has_kept_rows = removals.with_kept_rows.contains(&sink.name);
        // The output of a rebuild is defined as the result over its current input.
        if was_rebuild && !has_kept_rows {
            continue;
        }
        let is_edited = old.is_none_or(|old| {
            old.sinks().all(|(_, before)| before != sink)
                || PlanOption::ResetReplaces.is_set(old) != PlanOption::ResetReplaces.is_set(plan)
        });
        let may_delete = starts_over || is_permitted && is_edited && recorded.contains_key(&node.name);
        // Every start protects the rows of a source that cannot be read again at all.
        if !may_delete || one_time_source(plan, node, checks.targets.registry).is_some() {
            continue;
        }
        let asked =
            checks.in_time(async { checks.targets.open(plan, (node, sink), state).await?.holdings().await });
        let held = match asked.await {
            Some(Ok(Some(held))) => held,
            Some(Ok(None)) => continue,
            // A target that does not answer may have rows.
            Some(Err(_)) | None => {
                let connector = checks.targets.registry.sinks.get(sink.connector.as_str());
                let replaced = connector
                    .is_some_and(|of| of.write_mode(&sink.config, sink.delivery) == WriteMode::Replace);
                Holdings { place: sink.name.clone(), rows: 1, replaced, ..Holdings::default() }
            }
        };
        let mut why = recorded.get(&node.name).filter(|_| has_kept_rows || held.rows > held.new).cloned();
        if why.is_none() && was_rebuild {
            why = Some(DISCARDED_BY_REBUILD.to_owned());
        } else if why.is_none() && starts_over {
            why = missing_or_unknown(checks, state, old, plan, node).await;
        }
        let Some(why) = why else { continue };
        let deletes_rows = is_permitted && held.replaced && (has_kept_rows || held.rows > 0);
        match (deletes_rows, accept.state_loss) {
            // The rows stay, here or in an earlier target to which the sink may return.
            (false, _) => missing.insert(node.name.clone(), why),
            (true, true) => missing.remove(&node.name),
            (true, false) => return Err(refusal(&held.place, why).at(&sink.name)),
        };
    }
    Ok(Some(missing).filter(|missing| *missing != recorded))
}

pub(super) fn refusal(place: &str, why: String) -> Error {
    Error::bad_input(codes::RESET_LOSES_ROWS, format!("replacing {place} would delete rows that cannot be read again")).because(why)
.help("nothing was changed. To keep the rows, restore the input or give the sink a new path; to delete them, add --accept-state-loss")
}

/// Like [`missing_input`]. Sources that cannot be asked may lack anything.
pub(super) async fn missing_or_unknown(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    plan: &Plan,
    sink: &Node,
) -> Option<String> {
    let found = missing_input(checks, state, old, plan, sink).await;
    found.unwrap_or_else(|error| Some(format!("the sources cannot be checked: {error}")))
}

/// A pipeline's newest checkpoint in the store, with its plan. The log has none after a reset or a deletion.
pub(super) async fn stored_checkpoint(
    checks: &Checks<'_>,
    id: &PipelineId,
) -> Result<Option<(Manifest, Plan)>> {
    let Some((_, manifest)) = checks.store.newest(id).await? else { return Ok(None) };
    let Some(reference) = &manifest.plan else { return Ok(None) };
    let plan = checks.store.get_plan(reference).await?;
    Ok(Some((manifest, plan)))
}

/// What the sources of a sink have read, and would not read again under `plan`.
pub(super) async fn missing_input(
    checks: &Checks<'_>,
    state: &PipelineState,
    old: Option<&Plan>,
    plan: &Plan,
    sink: &Node,
) -> Result<Option<String>> {
    let last = match checks.checkpoint(state, old).await? {
        None => stored_checkpoint(checks, &plan.pipeline).await?,
        last => last,
    };
    let Some((manifest, before)) = last else { return Ok(None) };
    let Some(sink) = before.nodes.iter().find(|node| node.name == sink.name) else { return Ok(None) };
    let since_reset = state.history.iter().rev().take_while(|change| change.what != What::Reset);
    let is_single_run =
        before.mode == Mode::Job && since_reset.filter(|change| change.what == What::Start).count() <= 1;
    for node in upstream(&before, sink) {
        let NodeInput::Source(read) = &node.input else { continue };
        let Some(connector) = checks.targets.registry.sources.get(read.connector.as_str()) else { continue };
        let continues = |now: &&SourcePlan| {
            (&now.name, &now.connector) == (&read.name, &read.connector)
                && !matches!(connector.positions_after(&read.config, &now.config), Survival::Lost(_))
        };
        let source = plan.sources().map(|(_, source)| source).find(continues).unwrap_or(read);
        let (context, mut earlier) = saved(checks, &manifest, before.mode, node, source).await?;
        earlier.is_single_run = is_single_run;
        let found = match connector.can_read_again(&read.config) {
            _ if earlier.rows == 0 => None,
            true => connector.missing_input(&context, &earlier).await?,
            false => Some("it delivers each row only once".to_owned()),
        };
        if let Some(what) = found {
            return Ok(Some(format!("in the source {}, {what}", read.name)));
        }
    }
    Ok(None)
}

/// What a checkpoint has of a source's node.
pub(super) async fn saved(
    checks: &Checks<'_>,
    manifest: &Manifest,
    mode: Mode,
    node: &Node,
    source: &SourcePlan,
) -> Result<(SourceContext, EarlierInput)> {
    let (mut restore, mut records) = (BTreeMap::new(), Vec::new());
    for task in manifest.tasks.iter().filter(|task| task.node == node.name) {
        restore.extend(task.ack.positions.clone());
        records.extend(source_records::read(checks.store, &task.ack.state).await?);
    }
    let mut earlier = EarlierInput::default();
    earlier.records = SavedRecords::new(records, false);
    earlier.rows = manifest.totals.get(&node.name).map_or(0, |totals| totals.rows_in);
    earlier.at_us = manifest.written_us;
    let context = SourceContext {
        pipeline: manifest.pipeline.clone(),
        name: source.name.as_str().into(),
        config: source.config.clone(),
        full_schema: source.full_schema.clone(),
        projection: source.projection.clone(),
        predicate: source.predicate.clone(),
        mode,
        ordered: source.event_time.is_some(),
        subtask: 0,
        parallelism: 1,
        batch_rows: 1,
        restore,
        clock: checks.targets.clock.clone(),
    };
    Ok((context, earlier))
}
