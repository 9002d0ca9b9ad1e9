//! The checkpoints of a rebuild: they collect its staged output, and the last one decides whether that is published.
//!
//! The decision depends only on the totals of that checkpoint, so every process makes the same one.

use conveyor_model::facts::StateKey;
use conveyor_model::manifest::{Manifest, NamedAck, TaskAck};
use conveyor_model::plan::{Node, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::relational::{SORT, is_script};
use conveyor_model::{Error, RowCounters};

use crate::reset::upstream;
use crate::{codes, failed_results};

/// The error of a rebuild that has read all its input and has too many dead letters; `None` for other plans. `totals` gets a node's name.
pub fn failure(plan: &Plan, totals: impl Fn(&str) -> RowCounters) -> Option<Error> {
    if !is_rebuild(plan) {
        return None;
    }
    let of_sink = plan.sinks().find_map(|(node, _)| too_many(plan, node, &totals));
    let (error, otherwise) = match of_sink.or_else(|| failed_results::check(plan, &totals)) {
        Some(error) if is_script(plan) => (error, "the script"),
        Some(error) => (error, "raise `dlq.maxRatio`"),
        None if is_script(plan) => {
            (incomplete(plan, &totals)?, "leave them out with `read_csv('…', ignore_errors = true)`")
        }
        None => (incomplete(plan, &totals)?, "remove their source from `dlq.strictSources`"),
    };
    Some(error.help(format!(
        "no output was replaced. `conveyorctl dlq show` lists the rows: fix them, or {otherwise}"
    )))
}

/// The [`failure`] that a checkpoint of this plan records.
pub fn failure_at(plan: &Plan, checkpoint: &Manifest) -> Option<Error> {
    let totals = |node: &str| checkpoint.totals.get(node).copied().unwrap_or_default();
    let of_step = || crate::step_ratio::failure(plan, checkpoint.run.as_ref()?);
    (checkpoint.finished && is_rebuild(plan)).then(|| failure(plan, totals).or_else(of_step))?
}

/// Applies `dlq.maxRatio` to the rows on their way to one sink. The error names the node in which most of them failed.
fn too_many(plan: &Plan, sink: &Node, totals: impl Fn(&str) -> RowCounters) -> Option<Error> {
    let (mut read, mut most, mut failed) = (0, 0, 0);
    for node in upstream(plan, sink) {
        let own = totals(&node.name);
        read += node.source().map_or(0, |_| own.rows_in);
        // A join or an UNNEST makes more rows than were read.
        most = own.produced.max(own.rows_in).max(most);
        failed += own.dead_letters;
    }
    let (rows, allowed) = (read.max(most).max(failed), 100.0 * plan.dlq.max_ratio);
    let why = format!("{failed} of {rows} rows failed, and at most {allowed:.1} % may");
    let worst = upstream(plan, sink).into_iter().max_by_key(|node| totals(&node.name).dead_letters)?;
    (failed as f64 > plan.dlq.max_ratio * rows as f64)
        .then(|| Error::runtime(codes::DLQ_RATIO, why).at(&worst.name))
}

/// Finds rows of strict sources that are missing from the input of a step whose results depend on many rows.
fn incomplete(plan: &Plan, totals: impl Fn(&str) -> RowCounters) -> Option<Error> {
    let strict = &plan.facts.strict_sources;
    let is_strict = |node: &&Node| upstream(plan, node).iter().any(|one| strict.contains(&one.id));
    plan.nodes.iter().find_map(|folding| {
        folding.steps.first().filter(|step| step.folds_rows() && step.op.keyword() != SORT)?;
        let before_it = |node: &Node| match totals(&node.name) {
            own if node.id == folding.id => own.dead_letters.min(own.rows_in.saturating_sub(own.folded)),
            own => own.dead_letters,
        };
        let failed: u64 = upstream(plan, folding).into_iter().filter(is_strict).map(before_it).sum();
        let why = format!(
            "{failed} rows failed before a join, an aggregate or a window, so the result would be wrong"
        );
        (failed > 0).then(|| Error::runtime(codes::RESULT_INCOMPLETE, why))
    })
}

/// The acks of a checkpoint whose staged output is still unpublished at the next one.
pub(crate) fn unpublished(plan: &Plan, checkpoint: Option<&Manifest>) -> Vec<NamedAck> {
    let tasks = checkpoint.filter(|_| is_rebuild(plan)).into_iter().flat_map(|of| &of.tasks);
    tasks.filter(|task| !task.ack.staged.is_empty()).cloned().collect()
}

/// Adds that output to the next ack of the same task. A rebuild never continues under another plan, so the tasks are the same.
pub(crate) fn carry(unpublished: &[NamedAck], next: &mut TaskAck) {
    if let Some(NamedAck { ack, .. }) = unpublished.iter().find(|earlier| earlier.ack.task == next.task) {
        next.staged.splice(..0, ack.staged.iter().cloned());
        next.state
            .extend(ack.state.clone().into_iter().filter(|(key, _)| matches!(key, StateKey::StagedRows(_))));
    }
}
