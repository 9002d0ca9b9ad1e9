//! Which edits a sink allows while a checkpoint has the rows of its open files.

use conveyor_model::connector::Registry;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Mode, Node, Plan, SinkPlan};
use conveyor_model::{Error, Result};

use crate::codes;

/// The nodes of the sinks of `before` that keep files open, and whose rows `now` could not write in the same way.
pub fn affected<'p>(before: &'p Plan, now: &Plan, registry: &Registry) -> Vec<&'p str> {
    let is_affected = |(node, sink): &(&Node, &SinkPlan)| {
        let Some(connector) = registry.sinks.get(sink.connector.as_str()) else { return false };
        let continues = |(other, edited): (&Node, &SinkPlan)| {
            let mut settings = connector
                .spec()
                .fields
                .iter()
                .map(|field| field.name)
                .filter(|name| connector.alters_rows(name));
            (&other.name, other.schema.fields(), now.mode) == (&node.name, node.schema.fields(), before.mode)
                && registry.same_target(sink, edited)
                && settings.all(|name| sink.config[name] == edited.config[name])
        };
        before.mode == Mode::Streaming
            && connector.keeps_objects_open(&sink.config)
            && !now.sinks().any(continues)
    };
    before.sinks().filter(is_affected).map(|(node, _)| node.name.as_str()).collect()
}

/// Fails if a checkpoint of `before` has rows of such a sink, unless `now` discards them.
pub fn check(last: &Manifest, before: &Plan, now: &Plan, registry: &Registry) -> Result<()> {
    let mut lost = affected(before, now, registry)
        .into_iter()
        .filter(|node| last.has_held_rows(node) && !now.forget.steps.contains(*node));
    lost.next().map_or(Ok(()), |node| Err(refusal().at(node)))
}

/// The error for an edit that would lose such rows.
pub fn refusal() -> Error {
    Error::bad_input(
        codes::FILES_OPEN,
        "a sink has rows in files that are still open, and the pipeline would not publish them after this change",
    )
    .help(
        "start the pipeline with its previous manifest, and drain it, which publishes them; \
         --accept-state-loss discards them",
    )
}
