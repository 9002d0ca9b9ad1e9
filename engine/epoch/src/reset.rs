//! Protects rows that a reset would destroy although their source cannot deliver them again.

use std::collections::BTreeSet;

use conveyor_model::connector::Registry;
use conveyor_model::facts::message::Remark;
use conveyor_model::plan::{Node, NodeInput, Plan};
use conveyor_model::{Error, Result};

use crate::codes;

/// A node and all that lead to it.
pub fn upstream<'a>(plan: &'a Plan, node: &Node) -> Vec<&'a Node> {
    let (mut left, mut seen) = (vec![node.id], BTreeSet::from([node.id]));
    while let Some(id) = left.pop() {
        left.extend(plan.inputs(id).map(|edge| edge.from).filter(|from| seen.insert(*from)));
    }
    seen.into_iter().map(|id| plan.node(id)).collect()
}

/// The name of a source at or before this node that cannot be read again.
pub fn one_time_source<'a>(plan: &'a Plan, node: &Node, registry: &Registry) -> Option<&'a str> {
    upstream(plan, node).into_iter().find_map(|node| {
        let NodeInput::Source(source) = &node.input else { return None };
        let connector = registry.sources.get(source.connector.as_str())?;
        (!connector.is_rereadable(&source.config)).then_some(source.name.as_str())
    })
}

/// Refuses to replace `rows` rows of such a source in `place`.
///
/// # Errors
/// `reset-loses-rows`, unless there are none.
pub fn check_replace(source: &str, place: &str, rows: u64) -> Result<()> {
    if rows == 0 {
        return Ok(());
    }
    let help =
        "remove `existing: replace` to keep them; or move them away first, if they are no longer needed";
    Err(loses_rows(source, &format!("the {rows} earlier rows in {place}")).help(help))
}

/// The error for a reset that would destroy `what`.
pub fn loses_rows(source: &str, what: &str) -> Error {
    let why =
        format!("starting over would delete {what}, and the source {source} cannot read its rows again");
    Error::bad_input(codes::RESET_LOSES_ROWS, why)
}

/// The error for a target whose ledger has checkpoints that the log lacks. `start_over` is the advice of its committer.
pub fn ledger_ahead(start_over: &str) -> Error {
    Error::fenced(codes::LEDGER_AHEAD, "the output has rows from a run that this pipeline has no record of")
        .because("its data directory was deleted, is an older copy, or is not the one that wrote them")
        .help(format!("use that data directory. {}, {start_over}", Remark::StartOver))
}
