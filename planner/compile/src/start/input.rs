//! Asks sources whether they still have the input that a pipeline has read.

use std::collections::BTreeMap;

use conveyor_epoch::reset::upstream;
use conveyor_epoch::source_records;
use conveyor_model::log::What;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Mode, Node, NodeInput, SourcePlan};
use conveyor_model::source::{EarlierInput, SavedRecords, SourceContext, Survival};
use conveyor_model::{Error, Result};

use super::{Checks, Request};

/// The store's record of the sink nodes whose output may be the only copy, each with the reason.
pub(super) type MissingInput = BTreeMap<String, String>;

/// Why the input of a job that a rebuild has replaced cannot be checked.
pub(super) const DISCARDED_BY_REBUILD: &str =
    "a rebuild of the same name has discarded the record of what was read";

/// What has become of the input of a sink's rows.
pub(super) enum Input {
    /// No source reports a loss.
    Available,
    /// The requested plan would not read some of it again. The text says what.
    Gone(String),
    /// A source does not answer, or the checkpoint cannot be read.
    Unknown(Error),
}

impl Input {
    /// Why the output may be the only copy. A source that cannot be asked may lack anything.
    pub(super) fn possible_loss(self) -> Option<String> {
        match self {
            Self::Available => None,
            Self::Gone(what) => Some(what),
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

async fn first_loss(checks: &Checks<'_>, request: Request<'_>, sink: &Node) -> Result<Option<String>> {
    let Request { state, old, plan, .. } = request;
    let last = match checks.checkpoint(state, old).await? {
        None => checks.stored_checkpoint(&plan.pipeline).await?,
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
    };
    Ok((context, earlier))
}
