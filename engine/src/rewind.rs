//! Discards, at a start, the watermarks that a row from the future has set before its source had `maxAhead`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use conveyor_model::Watermark;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Node, NodeInput, Plan};

use crate::event_time::micros;

/// The latest possible watermark of each source that is beyond it, and of the nodes downstream, by their names.
#[derive(Debug, Default)]
pub(crate) struct Rewind(BTreeMap<String, Watermark>);

impl Rewind {
    pub(crate) fn of(manifest: &Manifest, plan: &Plan) -> Self {
        let mut limits = BTreeMap::<String, Watermark>::new();
        for node in &plan.nodes {
            let inputs =
                plan.inputs(node.id).filter_map(|edge| limits.get(&plan.node(edge.from).name).copied());
            if let Some(limit) = inputs.max().or_else(|| exceeded_limit(manifest, node)) {
                limits.insert(node.name.clone(), limit);
            }
        }
        Self(limits)
    }

    /// The limits for [`Operator::rewind`](crate::operator::Operator::rewind), by the id of the step.
    pub(crate) fn steps(&self, plan: &Plan) -> BTreeMap<String, Watermark> {
        let nodes = plan.nodes.iter().filter_map(|node| Some((node, *self.0.get(&node.name)?)));
        nodes.flat_map(|(node, limit)| node.steps.iter().map(move |step| (step.id.clone(), limit))).collect()
    }

    /// The manifest without the times that exceed the limits. The status of a step stays, as an upper bound.
    pub(crate) fn apply<'m>(&self, manifest: &'m Manifest) -> Cow<'m, Manifest> {
        if self.0.is_empty() {
            return Cow::Borrowed(manifest);
        }
        let mut manifest = manifest.clone();
        for task in &mut manifest.tasks {
            let Some(limit) = self.0.get(&task.node) else { continue };
            task.ack.watermark.take_if(|watermark| *watermark > *limit);
            for split in task.ack.positions.values_mut() {
                split.event_time_max_us.take_if(|time| *time > limit.0);
            }
        }
        Cow::Owned(manifest)
    }
}

/// The limit counts from the time of the manifest, so that all members agree on it.
fn exceeded_limit(manifest: &Manifest, node: &Node) -> Option<Watermark> {
    let NodeInput::Source(source) = &node.input else { return None };
    let limit =
        Watermark(manifest.written_us.saturating_add(micros(source.event_time.as_ref()?.max_ahead_ms?)));
    let mut acks = manifest.tasks.iter().filter(|task| task.node == node.name).map(|task| &task.ack);
    let is_exceeded = acks.any(|ack| {
        ack.watermark > Some(limit)
            || ack.positions.values().any(|split| split.event_time_max_us > Some(limit.0))
    });
    is_exceeded.then_some(limit)
}
