//! Asks sources whether they still have the input that a pipeline has read.

use std::collections::BTreeMap;

use conveyor_epoch::reset::upstream;
use conveyor_epoch::source_records;
use conveyor_model::connector::Registry;
use conveyor_model::log::{PipelineState, What};
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Mode, Node, Plan, SourcePlan};
use conveyor_model::source::{EarlierInput, SavedRecords, SourceContext, Survival};
use conveyor_model::{Error, Result};

use super::{Checks, Request};
use crate::answer::{Answer, ask, if_usable};

/// The store's record of the sink nodes whose output may be the only copy, each with the reason.
pub(super) type MissingInput = BTreeMap<String, String>;

/// Why the input of a job that a rebuild has replaced cannot be checked.
pub(super) const DISCARDED_BY_REBUILD: &str =
    "a rebuild of the same name has discarded the record of what was read";

/// What has become of the input of a sink's rows.
pub(super) enum Input {
    /// The requested plan is proven to read all of it again, as it was. Only [`verify`] finds that out.
    Complete,
    /// No source reports a loss.
    Available,
    /// The requested plan would not read some of it again. The text says what.
    Gone(String),
    /// A source does not answer, or the checkpoint cannot be read.
    Unknown(Error),
}

impl Input {
    /// Why the output may be the only copy. A source that cannot be asked may lack anything.
    pub(super) fn possible_loss(&self) -> Option<String> {
        match self {
            Self::Complete | Self::Available => None,
            Self::Gone(what) => Some(what.clone()),
            Self::Unknown(error) => Some(format!("the sources cannot be checked: {error}")),
        }
    }
}

/// Asks the sources of a sink. There is no time limit, because a source may have to list or count all its input.
pub(super) async fn gather(checks: &Checks<'_>, request: Request<'_>, sink: &Node) -> Input {
    match first_loss(checks, request, sink).await {
        Ok(None) => Input::Available,
        Ok(Some(what)) => Input::Gone(what),
        Err(error) => Input::Unknown(error),
    }
}

/// Like [`gather`], but it first looks for a proof that the input is complete.
pub(super) async fn verify(checks: &Checks<'_>, request: Request<'_>, sink: &Node) -> Input {
    match ask(None, is_complete(checks, request, sink)).await {
        Answer::Given(true) => Input::Complete,
        Answer::Given(false) | Answer::Missing(_) => gather(checks, request, sink).await,
    }
}

async fn first_loss(checks: &Checks<'_>, request: Request<'_>, sink: &Node) -> Result<Option<String>> {
    let Request { state, old, plan, registry, .. } = request;
    let last = match checks.checkpoint(state, old).await? {
        None => checks.stored_checkpoint(&plan.pipeline).await?,
        last => last,
    };
    let Some((manifest, before)) = last else { return Ok(None) };
    if !before.nodes.iter().any(|node| node.name == sink.name) {
        return Ok(None);
    }
    if let Some(name) = removed_source(checks, request, &manifest, &before, &sink.name).await? {
        return Ok(Some(format!("the source {name} was removed or replaced after its rows were written")));
    }
    for (node, read) in sources_of(&before, &sink.name) {
        let Some(connector) = registry.sources.get(read.connector.as_str()) else { continue };
        let source = successor(read, plan, registry).unwrap_or(read);
        let (context, mut earlier) = saved(checks, &manifest, before.mode, node, source).await?;
        earlier.is_single_run = is_single_run(state, &before);
        let found = match connector.is_rereadable(&read.config) {
            _ if earlier.rows == 0 => None,
            true => connector.find_missing_input(&context, &earlier).await?,
            false => Some("it delivers each row only once".to_owned()),
        };
        if let Some(what) = found {
            return Ok(Some(format!("in the source {}, {what}", read.name)));
        }
    }
    Ok(None)
}

/// Whether the requested plan is proven to read all input of a sink's rows again, as it was. A source that cannot tell is no proof.
async fn is_complete(checks: &Checks<'_>, request: Request<'_>, sink: &Node) -> Result<bool> {
    let Request { state, old, plan, registry, .. } = request;
    let Some((manifest, before)) = checks.checkpoint(state, old).await? else { return Ok(false) };
    let sources = sources_of(&before, &sink.name);
    if sources.is_empty() || has_rows_of_removed_nodes(&manifest, &before) {
        return Ok(false);
    }
    let requested = sources_of(plan, &sink.name);
    for (node, read) in sources {
        let Some(connector) = registry.sources.get(read.connector.as_str()) else { return Ok(false) };
        let Some((_, source)) = requested.iter().find(|(_, now)| continues(read, now, registry)) else {
            return Ok(false);
        };
        let can_tell = connector.descriptor().abilities.finds_all_missing_input;
        if !can_tell(&source.config) || !connector.is_rereadable(&source.config) {
            return Ok(false);
        }
        let (context, mut earlier) = saved(checks, &manifest, before.mode, node, source).await?;
        earlier.is_single_run = is_single_run(state, &before);
        earlier.must_be_unchanged = true;
        if earlier.rows > 0 && connector.find_missing_input(&context, &earlier).await?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether one start of a job has read all input since the last reset.
fn is_single_run(state: &PipelineState, plan: &Plan) -> bool {
    let since_reset = state.history.iter().rev().take_while(|change| change.what != What::Reset);
    plan.mode == Mode::Job && since_reset.filter(|change| change.what == What::Start).count() <= 1
}

/// The sources that lead to the node with this name.
fn sources_of<'p>(plan: &'p Plan, name: &str) -> Vec<(&'p Node, &'p SourcePlan)> {
    let Some(last) = plan.nodes.iter().find(|node| node.name == name) else { return Vec::new() };
    upstream(plan, last).into_iter().filter_map(|node| Some((node, node.source()?))).collect()
}

/// Whether the source `now` takes over the positions of the source `was`.
fn continues(was: &SourcePlan, now: &SourcePlan, registry: &Registry) -> bool {
    let Some(connector) = registry.sources.get(was.connector.as_str()) else { return false };
    now.name == was.name
        && now.connector == was.connector
        && !matches!(connector.positions_after_edit(&was.config, &now.config), Survival::Lost(_))
}

/// The source of `plan` that takes over the positions of `was`.
pub(super) fn successor<'p>(was: &SourcePlan, plan: &'p Plan, registry: &Registry) -> Option<&'p SourcePlan> {
    plan.sources().map(|(_, source)| source).find(|now| continues(was, now, registry))
}

/// Whether `plan` reads the input of `was`, also under another name.
fn still_reads(was: &SourcePlan, plan: &Plan, registry: &Registry) -> bool {
    let Some(connector) = registry.sources.get(was.connector.as_str()) else { return true };
    let place = connector.place(&was.config);
    successor(was, plan, registry).is_some()
        || plan
            .sources()
            .any(|(_, now)| now.connector == was.connector && connector.place(&now.config) == place)
}

/// The name of a source whose rows have gone to the sink since the last reset, and whose positions the checkpoint no longer has.
async fn removed_source(
    checks: &Checks<'_>,
    request: Request<'_>,
    manifest: &Manifest,
    before: &Plan,
    sink: &str,
) -> Result<Option<String>> {
    let Request { state, plan, registry, .. } = request;
    // Only a node that is gone shows that its rows were read. A later source of the same name adds to the same count.
    let was_read = |node: &Node| {
        manifest.totals.get(&node.name).is_some_and(|totals| totals.rows_in > 0)
            && before.nodes.iter().all(|now| now.name != node.name)
    };
    if !has_rows_of_removed_nodes(manifest, before) {
        return Ok(None);
    }
    for version in &state.plans {
        let Some(earlier) = if_usable(checks.store.get_plan(&version.plan).await)? else { continue };
        for (node, source) in sources_of(&earlier, sink) {
            if was_read(node)
                && !still_reads(source, before, registry)
                && !still_reads(source, plan, registry)
            {
                return Ok(Some(source.name.clone()));
            }
        }
    }
    Ok(None)
}

/// The totals of a node stay when an edit removes it, until the next reset. The log keeps only the newest plans.
fn has_rows_of_removed_nodes(manifest: &Manifest, plan: &Plan) -> bool {
    manifest
        .totals
        .iter()
        .any(|(name, rows)| rows.rows_in > 0 && plan.nodes.iter().all(|node| node.name != *name))
}

/// What a checkpoint has of a source's node.
pub(super) async fn saved(
    checks: &Checks<'_>,
    manifest: &Manifest,
    mode: Mode,
    node: &Node,
    source: &SourcePlan,
) -> Result<(SourceContext, EarlierInput)> {
    let mut restore = BTreeMap::new();
    let mut records = Vec::new();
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
        usage: Default::default(),
    };
    Ok((context, earlier))
}
