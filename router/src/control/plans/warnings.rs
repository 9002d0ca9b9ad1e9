//! Warnings about a new pipeline in a cluster.

use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeInput, NodeOutput, Plan};
use conveyor_model::{Epoch, PipelineId};
use conveyor_planner::{Diagnostic, Objects};

use crate::codes;
use crate::control::ledgers::Ahead;

/// The warning for reusing the name of a deleted or unrestored pipeline, whose targets may or may not be
/// empty.
pub(super) fn reused_name_warning(objects: &Objects, id: &PipelineId, epoch: Epoch) -> Option<Diagnostic> {
    let message = format!(
        "there was a pipeline {id} before, until epoch {epoch}: this one reads its sources from the start, and writes all rows again. \
         What that one has published stays, unless a sink replaces it"
    );
    let help = "move the existing output away or give the sinks new targets: otherwise rows are duplicated, and rows since \
     deleted from a source remain";
    objects.warning(id, codes::DELETED_BEFORE, message, help.to_owned())
}

/// The warning for a target that another pipeline of this name has written to, and that this one will refuse.
pub(super) fn foreign_ledger_warning(
    objects: &Objects,
    id: &PipelineId,
    ahead: &Ahead,
) -> Option<Diagnostic> {
    let place = ahead.place.as_ref().map_or(String::new(), |place| format!(" ({place})"));
    let message = format!(
        "the target of the sink {} already has rows of another {id}, from a `run` or another cluster, up to epoch \
         {}{place}: this one will stop instead of writing there",
        ahead.sink, ahead.epoch
    );
    objects.warning(
        id,
        codes::LEDGER_AHEAD,
        message,
        format!("to write all rows again, {}", ahead.start_over),
    )
}

/// Warnings about standard input and output, which belong to whichever sidecar runs the task.
pub(super) fn stdio_warnings(objects: &Objects, plan: &Plan, registry: &Registry) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for node in &plan.nodes {
        if let NodeInput::Source(source) = &node.input
            && registry.sources.get(source.connector.as_str()).is_some_and(|c| c.capabilities().reads_stdin)
        {
            found.push(format!(
                "the source {} reads the standard input of a sidecar, which has none",
                source.name
            ));
        }
        if let NodeOutput::Sink(sink) = &node.output
            && registry.sinks.get(sink.connector.as_str()).is_some_and(|c| c.takes_stdout())
        {
            found.push(format!(
                "the sink {} writes to the standard output of a sidecar: look for its rows in that sidecar's log",
                sink.name
            ));
        }
    }
    let help =
        "`conveyorctl run` has a terminal; in a cluster use files, or `conveyorctl tap` to look at rows";
    let warning = |message| objects.warning(&plan.pipeline, codes::NO_TERMINAL, message, help.to_owned());
    found.into_iter().filter_map(warning).collect()
}
