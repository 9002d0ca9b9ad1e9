//! Finds new pipelines that would repeat the output of another, as after a rename, or that follow an unfinished instance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::connector::Registry;
use conveyor_model::log::{Log, Phase, PipelineState};
use conveyor_model::manifest::Manifests as _;
use conveyor_model::plan::{Delivery, Node, NodeInput, Plan, SinkPlan};
use conveyor_model::rebuild::{Clearable, Support, is_rebuild};
use conveyor_model::runs::WriteMode;
use conveyor_model::sink::SinkConnector;
use conveyor_model::{Error, PipelineId, Result};
use conveyor_planner::{Diagnostic, Objects, Outline};
use conveyor_store::Store;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, timeout, timeout_at};

use crate::answer::{Answer, ask, if_usable};
use crate::targets::Targets;
use crate::{codes, instances};

/// Timeout for reading the other pipelines' plans, and again for asking the targets.
const WITHIN: Duration = Duration::from_secs(5);
/// Plans that are read at the same time.
const AT_ONCE: usize = 32;

/// The last plans of the pipelines that have published something, including deleted ones.
type Earlier = BTreeMap<PipelineId, Arc<Plan>>;

/// What the log and the store know about the other pipelines.
#[derive(Default)]
struct History {
    earlier: Earlier,
    /// Why `earlier` lacks a plan, if the store was unavailable.
    store_error: Option<Error>,
    /// The instances that had the same values before the job got another parameter.
    predecessors: Vec<PipelineId>,
    /// The warning about unfinished instances.
    unfinished: Option<Diagnostic>,
}

/// Another pipeline, or a sink of another name, that has written to a target of the plan.
struct Writer {
    pipeline: PipelineId,
    sink: String,
    place: String,
    /// The plan's sink adds rows there, instead of overwriting them by key.
    appends: bool,
    /// The writer's rows are still there, and will stay.
    keeps_rows: Answer<bool>,
}

/// A warning, and whether rows would evidently be doubled.
#[derive(PartialEq)]
struct Finding {
    warning: Diagnostic,
    doubles: bool,
}

/// A warning for each other pipeline whose rows are in a target of this plan, unless it is known to have read other sources. There are
/// none once the pipeline has committed. `known` is `None` before there is a data directory. Best effort: errors are ignored.
pub async fn warnings(
    targets: &Targets<'_>,
    known: Option<(&dyn Log, &Store)>,
    objects: &Objects,
    plan: &Plan,
) -> Vec<Diagnostic> {
    let mut history = History::default();
    if let Some((log, store)) = known {
        if matches!(log.read(&plan.pipeline).await, Ok(Some(state)) if state.committed.is_some()) {
            return Vec::new();
        }
        history = gather_history(targets.registry, log, store, objects, plan).await.unwrap_or_default();
    }
    let writers = gather_writers(targets, &history, objects, plan, false).await;
    findings(targets.registry, objects, plan, history, writers)
        .into_iter()
        .map(|found| found.warning)
        .collect()
}

/// Like [`warnings`], before a plan is registered. It also asks remote targets for their ledgers.
///
/// # Errors
/// `rows-again` if the pipeline is new and would add the same rows to a target a second time; or those of the log and the store.
pub async fn check(
    targets: &Targets<'_>,
    known: (&dyn Log, &Store),
    objects: &Objects,
    plan: &Plan,
) -> Result<Vec<Diagnostic>> {
    let (log, store) = known;
    let state = log.read(&plan.pipeline).await?.unwrap_or_default();
    if state.plan.is_some() || state.committed.is_some() {
        return Ok(warnings(targets, Some(known), objects, plan).await);
    }
    let history = gather_history(targets.registry, log, store, objects, plan).await?;
    if let Some(error) = history.store_error {
        return Err(error);
    }
    let writers = gather_writers(targets, &history, objects, plan, true).await;
    decide(plan, findings(targets.registry, objects, plan, history, writers))
}

/// Refuses a new pipeline that would double rows, or returns its warnings.
fn decide(plan: &Plan, findings: Vec<Finding>) -> Result<Vec<Diagnostic>> {
    if let Some(Finding { warning, .. }) = findings.iter().find(|found| found.doubles) {
        let help = if is_rebuild(plan) {
            "to replace those rows, set `existing: replace` on the sink, or add OVERWRITE_OR_IGNORE to a \
             script's COPY"
        } else {
            warning.help.as_deref().unwrap_or_default()
        };
        return Err(Error::bad_input(codes::ROWS_AGAIN, warning.message.clone())
            .in_pipeline(&plan.pipeline)
            .help(format!("{help}; --accept-state-loss writes them again")));
    }
    Ok(findings.into_iter().map(|found| found.warning).collect())
}

fn findings(
    registry: &Registry,
    objects: &Objects,
    plan: &Plan,
    history: History,
    writers: Vec<Writer>,
) -> Vec<Finding> {
    let id = &plan.pipeline;
    let outline = Outline::of(plan, registry);
    let mut found = Vec::from_iter(history.unfinished.map(|warning| Finding { warning, doubles: false }));
    for Writer { pipeline: other, sink, place, appends, keeps_rows } in writers {
        match keeps_rows {
            Answer::Given(false) => continue,
            // The rows were written, and nothing shows that they are gone.
            Answer::Given(true) | Answer::Missing(_) => {}
        }
        let theirs = history.earlier.get(&other);
        let reads_same_rows = other == *id
            || history.predecessors.contains(&other)
            || theirs.is_some_and(|theirs| is_renamed(registry, objects, id, &outline, theirs));
        let warning = if other == *id {
            renamed_sink_warning(objects, id, &sink, &place)
        } else {
            warning(objects, id, &other, theirs.is_some(), &place)
        };
        let doubles = reads_same_rows && appends && !outline.inputs.is_empty();
        found.extend(warning.map(|warning| Finding { warning, doubles }));
    }
    found.dedup();
    found
}

/// Whether `other` is an instance of the same job as `id` whose parameters select other rows.
fn has_other_rows(
    objects: &Objects,
    id: &PipelineId,
    predecessors: &[PipelineId],
    other: &PipelineId,
) -> bool {
    objects.are_instances(id, other) && objects.selects_by_params(id) && !predecessors.contains(other)
}

async fn gather_history(
    registry: &Registry,
    log: &dyn Log,
    store: &Store,
    objects: &Objects,
    plan: &Plan,
) -> Result<History> {
    let id = &plan.pipeline;
    let outline = Outline::of(plan, registry);
    let predecessors = instances::predecessors(log, store, objects, id).await?;
    let mut all = log.list().await?;
    // Only a warning depends on this answer.
    let unfinished = timeout(WITHIN, unfinished(&all, store, objects, id)).await.ok().flatten();
    // A job can have more instances than are read in time.
    all.sort_by_key(|(other, _)| has_other_rows(objects, id, &predecessors, other));
    let (mut earlier, store_error) = earlier_plans(all, store).await;
    // Other values can select the same rows.
    earlier.retain(|other, theirs| {
        !has_other_rows(objects, id, &predecessors, other) || Outline::of(theirs, registry) == outline
    });
    Ok(History { earlier, store_error, predecessors, unfinished })
}

/// Only if the pipeline `is_new` are remote targets asked for the ledgers of its other sinks.
async fn gather_writers(
    targets: &Targets<'_>,
    history: &History,
    objects: &Objects,
    plan: &Plan,
    is_new: bool,
) -> Vec<Writer> {
    let History { earlier, predecessors, .. } = history;
    let id = &plan.pipeline;
    let outline = Outline::of(plan, targets.registry);
    let mut found = Vec::new();
    let end = Instant::now() + WITHIN;
    let time_left = || Some(end.saturating_duration_since(Instant::now()));
    for (node, sink) in plan.sinks().filter(|(_, sink)| keeps_others_rows(plan, sink, targets.registry)) {
        let Some(connector) = targets.registry.sinks.get(sink.connector.as_str()) else { continue };
        let Some(place) = destination(connector.as_ref(), sink) else { continue };
        let mut others = same_route(targets.registry, &outline, sink, earlier);
        let mut writers = connector.writers(&sink.config).await;
        let product = connector.output_info(&sink.config, &node.schema, plan.mode).product;
        if is_new && writers.is_empty() && product.is_some() {
            match ask(time_left(), other_sinks(targets, plan, (node, sink))).await {
                Answer::Given(names) => writers.extend(names.into_iter().map(|name| (id.clone(), name))),
                // Nothing suggests an earlier run, and a pipeline may be created while its target is down.
                Answer::Missing(_) => {}
            }
        }
        for (other, name) in writers {
            if !earlier.contains_key(&other) && !has_other_rows(objects, id, predecessors, &other) {
                others.push((other, SinkPlan { name, delivery: Delivery::ExactlyOnce, ..sink.clone() }));
            }
        }
        // Under the same two names, the sink finds the ledger and refuses the target.
        others
            .retain(|(other, theirs)| other != id || plan.sinks().all(|(_, ours)| ours.name != theirs.name));
        others.retain(|(other, _)| !is_rebuild(plan) || other != id);
        let appends = connector.write_mode(&sink.config, sink.delivery) != WriteMode::Upsert;
        let is_one_object = product.is_some_and(|product| product.only);
        for (other, theirs) in others {
            let plan = Plan { pipeline: other.clone(), ..plan.clone() };
            let keeps_rows =
                ask(time_left(), keeps_rows(targets, &plan, (node, &theirs), is_one_object)).await;
            found.push(Writer {
                pipeline: other,
                sink: theirs.name,
                place: place.clone(),
                appends,
                keeps_rows,
            });
        }
    }
    found
}

fn keeps_others_rows(plan: &Plan, sink: &SinkPlan, registry: &Registry) -> bool {
    !is_rebuild(plan) || Support::of(sink, registry) == Support::OwnOutput
}

async fn other_sinks(targets: &Targets<'_>, plan: &Plan, sink: (&Node, &SinkPlan)) -> Result<Vec<String>> {
    Ok(targets.open(plan, sink, &PipelineState::default()).await?.other_sinks().await)
}

/// Whether a new pipeline selects the same rows as another. Instances, and pipelines of the same manifests, may do so on purpose
/// to compute something else.
fn is_renamed(registry: &Registry, objects: &Objects, id: &PipelineId, ours: &Outline, other: &Plan) -> bool {
    let theirs = Outline::of(other, registry);
    let is_sibling =
        objects.are_instances(id, &other.pipeline) || objects.pipelines().contains(&other.pipeline);
    let reads_again = other.nodes.iter().any(|node| match &node.input {
        NodeInput::Source(source) => {
            registry.sources.get(source.connector.as_str()).is_some_and(|c| c.is_rereadable(&source.config))
        }
        NodeInput::Edges => false,
    });
    reads_again
        && if is_sibling {
            theirs == *ours
        } else {
            theirs.inputs.is_subset(&ours.inputs) && theirs.conditions == ours.conditions
        }
}

/// A warning about other instances of the same job that have not finished: this one does not take over their rows.
async fn unfinished(
    all: &[(PipelineId, PipelineState)],
    store: &Store,
    objects: &Objects,
    id: &PipelineId,
) -> Option<Diagnostic> {
    let mut names = Vec::new();
    for (other, state) in all.iter().filter(|(other, _)| objects.are_instances(id, other)) {
        let is_done = match &state.committed {
            _ if state.plan.is_none() || other.is_replay() => true,
            Some(_) if state.phase == Phase::Finished => state.is_settled(),
            Some(last) => {
                state.is_settled()
                    && store.read(other, &last.manifest).await.is_ok_and(|epoch| epoch.finished)
            }
            None => false,
        };
        names.extend((!is_done).then_some(other.name.as_str()));
    }
    if names.is_empty() {
        return None;
    }
    let message = format!("this job has not finished with other values: {}", names.join(", "));
    let help =
        "each keeps its progress; unless it is still running, run or apply the job with those values again";
    objects.warning(id, codes::INSTANCE_UNFINISHED, message, help.to_owned())
}

/// The plans that can be read in time. A cluster with more of them must still be able to take a new pipeline.
async fn earlier_plans(all: Vec<(PipelineId, PipelineState)>, store: &Store) -> (Earlier, Option<Error>) {
    let mut reads = Vec::new();
    for (id, state) in all {
        if state.newest_published().is_some() && !id.is_replay() {
            reads.push(last_plan(store, id, state));
        }
    }
    let mut plans = stream::iter(reads).buffer_unordered(AT_ONCE);
    let mut earlier = Earlier::new();
    let mut store_error = None;
    let end = Instant::now() + WITHIN;
    while let Ok(Some(plan)) = timeout_at(end, plans.next()).await {
        match if_usable(plan) {
            Ok(plan) => earlier.extend(plan.flatten()),
            Err(error) => store_error = Some(error),
        }
    }
    store.keep_known_plans(earlier.values());
    (earlier, store_error)
}

/// The log forgets the plan of a deleted pipeline, but its last epoch names it.
async fn last_plan(
    store: &Store,
    id: PipelineId,
    state: PipelineState,
) -> Result<Option<(PipelineId, Arc<Plan>)>> {
    let reference = match state.plan {
        None => store.newest(&id).await?.and_then(|(_, last)| last.plan),
        current => current,
    };
    let Some(reference) = reference else { return Ok(None) };
    Ok(Some((id, store.known_plan(&reference).await?)))
}

/// A sink's target in words. `None` for one that needs no address, such as the console, and so keeps no rows.
fn destination(connector: &dyn SinkConnector, sink: &SinkPlan) -> Option<String> {
    let has_address = connector.spec().fields.iter().any(|field| field.required);
    let unnamed = || has_address.then(|| format!("the target of the sink {}", sink.name));
    connector.target_info(&sink.config).description.or_else(unnamed)
}

/// The earlier pipelines that share a source with this plan and wrote to this sink's target. Each comes with this sink, under the name
/// and guarantee that it had there.
fn same_route(
    registry: &Registry,
    ours: &Outline,
    sink: &SinkPlan,
    earlier: &Earlier,
) -> Vec<(PipelineId, SinkPlan)> {
    let mut found = Vec::new();
    for (id, other) in earlier {
        let shares_source = || !Outline::of(other, registry).inputs.is_disjoint(&ours.inputs);
        for (_, theirs) in
            other.sinks().filter(|(_, theirs)| registry.same_target(theirs, sink) && shares_source())
        {
            let name = theirs.name.clone();
            let delivery = theirs.delivery;
            found.push((id.clone(), SinkPlan { name, delivery, ..sink.clone() }));
        }
    }
    found
}

/// Whether a sink's rows are still in its target, and will stay there. True if the target cannot tell.
async fn keeps_rows(
    targets: &Targets<'_>,
    plan: &Plan,
    sink: (&Node, &SinkPlan),
    is_one_object: bool,
) -> Result<bool> {
    let mut committer = targets.open(plan, sink, &PipelineState::default()).await?;
    if if_usable(committer.clearable().await)?.flatten() == Some(Clearable::Table(0)) {
        return Ok(false);
    }
    let held = committer.holdings().await?;
    // In a folder, a pipeline replaces only its own files.
    Ok(held.is_none_or(|held| held.rows > 0 && !(held.replaced && is_one_object)))
}

fn renamed_sink_warning(objects: &Objects, id: &PipelineId, sink: &str, place: &str) -> Option<Diagnostic> {
    let message = format!(
        "{place} has rows that {id} wrote through the sink {sink}, with state that is not here; it reads its sources from the start \
         and writes them again"
    );
    let help = "use the earlier data directory or cluster; otherwise give the sink another target, or remove the \
                earlier rows. Rows whose input is gone do not come back, so copy them first";
    objects.warning(id, codes::ROWS_AGAIN, message, help.to_owned())
}

fn warning(
    objects: &Objects,
    id: &PipelineId,
    other: &PipelineId,
    is_known: bool,
    place: &str,
) -> Option<Diagnostic> {
    let message = match is_known {
        true => format!(
            "{other} has already written rows of the same source to {place}; {id} is a new pipeline, so it reads the source from \
             the start and writes them again"
        ),
        false => format!(
            "{place} has rows of {other}, from another data directory or cluster; if {id} reads the same source, it writes them \
             again"
        ),
    };
    let undo = match objects.are_instances(id, other) {
        true => format!(
            "use the values and defaults of {other}, and make its value the default of a new parameter,"
        ),
        false => format!("if you renamed it, keep the name {other}"),
    };
    let help = format!(
        "{undo} to resume where it stopped, provided that its state still exists; otherwise remove \
         the earlier rows, or give the sink another target. Rows whose input is gone do not come back, so copy them first"
    );
    objects.warning(id, codes::ROWS_AGAIN, message, help)
}
