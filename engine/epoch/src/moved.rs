//! Recognizes by its ledger that a sink's new target is its old one at another address, as after a failover.

use conveyor_model::Result;
use conveyor_model::connector::{Purpose, Registry};
use conveyor_model::manifest::{Manifest, Manifests};
use conveyor_model::plan::{Node, Plan, SinkPlan};
use conveyor_model::sink::Committer;

/// The sinks of `now` that have the name and connector of one in `before`, and whose target differs only in its address.
///
/// A ledger alone does not prove a move: the single files of one folder share theirs.
pub fn candidates<'p>(before: &Plan, now: &'p Plan, registry: &Registry) -> Vec<(&'p Node, &'p SinkPlan)> {
    let differs = |sink: &SinkPlan| {
        let Some(connector) = registry.sinks.get(sink.connector.as_str()) else { return false };
        let descriptor = connector.descriptor();
        before.sinks().any(|(_, old)| {
            let mut moved = old.clone();
            for name in descriptor.names_for(Purpose::Address) {
                if let Some((address, new)) = moved.config.get_mut(name).zip(sink.config.get(name)) {
                    *address = new.clone();
                }
            }
            old.name == sink.name && !registry.same_target(old, sink) && registry.same_target(&moved, sink)
        })
    };
    now.sinks().filter(|(_, sink)| differs(sink)).collect()
}

/// Whether a target has an epoch that only the old target has got: the `last` one or, if that may be unpublished, the one before it.
pub async fn is_same(
    target: &mut dyn Committer,
    life: &str,
    last: &Manifest,
    is_settled: bool,
    manifests: &dyn Manifests,
) -> Result<bool> {
    let mut required = last.epoch;
    if let Some((epoch, parent)) = last.parent.as_ref().filter(|_| !is_settled)
        && manifests
            .read(&last.pipeline, parent)
            .await
            .is_ok_and(|parent| parent.plan_version == last.plan_version)
    {
        required = *epoch;
    }
    Ok(target.ledger().await? >= Some(required) && target.owner().await?.as_deref() == Some(life))
}
