//! Stops a pipeline before the target of a result that follows changes would keep outdated rows (ADR 44).

use std::collections::BTreeSet;

use conveyor_model::changes::CHANGE;
use conveyor_model::connector::Registry;
use conveyor_model::facts::SchemaFact;
use conveyor_model::plan::{Node, NodeInput, Plan};
use conveyor_model::relational::{KEEPS_PREVIOUS, TABLE, is_keyed_result};
use conveyor_model::replica::continues_result;
use conveyor_model::results::{refilled, reloadable};
use conveyor_model::step::Step;
use conveyor_model::{Error, NodeId};

use crate::codes;

/// Why a row that fails in this step or edge of a node must not become a dead letter, and what to do. `is_record` tells that it
/// is a record that the source has rejected.
pub(crate) fn lost_change(
    plan: &Plan,
    node: NodeId,
    step: &str,
    is_record: bool,
) -> Option<(String, String)> {
    let own = plan.node(node);
    if own.sink().is_some() && step == own.name && is_keyed_result(&own.schema) {
        let help =
            "make the target accept the row, or leave it out of the result with WHERE; then start again";
        return Some((
            "the target rejects a row of the result, and would keep the previous one".into(),
            help.into(),
        ));
    }
    if let NodeInput::Source(source) = &own.input
        && is_record
        && SchemaFact::KEEPS_REJECTED.is_set(&source.full_schema)
    {
        return None;
    }
    let edges = || plan.edges.iter().filter(|edge| !edge.carries_dead_letters());
    let table = match (table_of(own), edges().find(|edge| edge.branch() == step)) {
        (Some(table), _) => Some(table).filter(|table| table.id == step),
        (None, failed) => {
            // Nodes are in topological order.
            let mut reached = BTreeSet::from([failed.map_or(node, |edge| edge.to)]);
            for from in plan.nodes.iter().map(|node| node.id) {
                if reached.contains(&from) {
                    reached.extend(edges().filter(|edge| edge.from == from).map(|edge| edge.to));
                }
            }
            reached.into_iter().find_map(|node| table_of(plan.node(node)))
        }
    }?;
    let repair = match is_record {
        true => "the source's `format` and `schema`",
        false if table.id == step => "the step's `key`",
        false => "move the step after `table`",
    };
    Some((
        format!("a change cannot be applied, so `{}` would keep the previous row", table.name),
        format!(
            "correct the row or {repair}, and start again with `--reset`; to continue with the previous row, give `table` the setting \
             `onLostChange: keep`"
        ),
    ))
}

/// The `table` step of a node, if it needs every change. Without `_change` it has the newest of the rows that have not failed.
fn table_of(node: &Node) -> Option<&Step> {
    node.steps.first().filter(|step| {
        step.op.keyword() == TABLE
            && step.input.index_of(CHANGE).is_ok()
            && step.op.setting(KEEPS_PREVIOUS) != Some(true)
    })
}

/// The sinks of keyed results that do not continue from the checkpoint that `before` has committed, and are not filled again either.
/// They have another target or encoding of keys, or state that they depend on is discarded.
pub(crate) fn starting_over<'p>(before: &Plan, now: &'p Plan, registry: &Registry) -> Vec<&'p str> {
    let (mut discarded, reloadable, refilled) = (BTreeSet::new(), reloadable(now), refilled(now));
    for node in now.nodes.iter().filter(|node| !reloadable.contains_key(&node.name)) {
        let is_discarded = node.steps.iter().any(|step| now.forget.steps.contains(&step.id))
            || matches!(&node.input, NodeInput::Source(source) if now.forget.sources.contains(&source.name))
            || now.inputs(node.id).any(|edge| discarded.contains(&edge.from));
        discarded.extend(is_discarded.then_some(node.id));
    }
    let starting = now.sinks().filter(|(node, sink)| {
        is_keyed_result(&node.schema)
            && (!continues_result(before, sink, registry) || discarded.contains(&node.id))
    });
    starting.map(|(_, sink)| sink.name.as_str()).filter(|sink| !refilled.contains(sink)).collect()
}

/// The error for such a sink whose target this pipeline has written before.
pub(crate) fn outdated_target(sink: &str) -> Error {
    let why = "the target has rows from an earlier version of the pipeline, and this one cannot tell which of them are outdated";
    Error::bad_input(codes::RESULT_TARGET_USED, why)
        .at(sink)
        .help("write to a new table or topic; or empty this one, and start again with `--reset`")
}
