//! Publishes an epoch that an earlier plan version committed but may not have published. This uses the
//! earlier plan, since the current one may have different sinks or targets.

use std::collections::BTreeSet;

use conveyor_model::Result;
use conveyor_model::connector::Registry;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{NodeOutput, Plan, SinkPlan};

use crate::config::{EngineComponents, PreviousPlan};
use crate::member::Portion;
use crate::metrics::Metrics;
use crate::publish::{Publisher, sinks};

/// Publishes this member's share of an epoch that `before` has committed. Idempotent.
///
/// # Errors
/// As [`Publisher::publish`].
pub(crate) async fn publish(
    before: &PreviousPlan,
    part: &Portion,
    components: &EngineComponents,
    metrics: &Metrics,
    manifest: &Manifest,
) -> Result<()> {
    let share = share(&before.plan, part);
    let dlq = (part.member == 0).then(|| before.dlq.clone());
    let attempt = async |plan: &Plan| {
        let mut publisher = Publisher::open(plan, &share, dlq.clone(), part, components, metrics).await?;
        publisher.claim(&part.holder()).await?;
        publisher.publish(manifest).await
    };
    let Some(renewed) = renewed(&before.plan, &part.plan, &components.registry) else {
        return attempt(&before.plan).await;
    };
    match attempt(&before.plan).await {
        Ok(()) => Ok(()),
        Err(error) => {
            tracing::warn!(%error, "an epoch cannot be published with the settings that it was committed under; trying the current ones");
            attempt(&renewed).await
        }
    }
}

/// When nothing is pending, lets the targets of `before` that current sinks may keep writing to record their
/// plan. Targets that no longer exist are ignored.
pub(crate) async fn note(
    before: &PreviousPlan,
    part: &Portion,
    components: &EngineComponents,
    metrics: &Metrics,
) {
    let mut share = share(&before.plan, part);
    let stays = |node: &str| {
        let mut of_before = sinks(&before.plan);
        let name = of_before.find(|(n, _)| n.name == node).map(|(_, sink)| &sink.name);
        name.is_some_and(|name| sinks(&part.plan).any(|(_, now)| now.name == *name))
    };
    share.retain(|node| stays(node));
    let noted = async {
        let mut publisher = Publisher::open(&before.plan, &share, None, part, components, metrics).await?;
        publisher.claim_known(&part.holder()).await
    };
    if let Err(error) = noted.await {
        tracing::warn!(%error, "a target of the previous plan does not answer; nothing remains to be published to it");
    }
}

/// This member's sink nodes in `before`: those it publishes now, by sink name. Member 0 takes the rest.
fn share(before: &Plan, part: &Portion) -> BTreeSet<String> {
    let mine = |sink: &SinkPlan| match sinks(&part.plan).find(|(_, now)| now.name == sink.name) {
        Some((node, _)) => part.publishes.contains(&node.name),
        None => part.member == 0,
    };
    sinks(before).filter(|(_, sink)| mine(sink)).map(|(node, _)| node.name.clone()).collect()
}

/// The previous plan with current settings, such as new credentials, for sinks whose target is unchanged.
/// `None` if nothing differs.
fn renewed(before: &Plan, now: &Plan, registry: &Registry) -> Option<Plan> {
    let mut plan = before.clone();
    let mut changed = false;
    for node in &mut plan.nodes {
        let NodeOutput::Sink(sink) = &mut node.output else { continue };
        let same = |now: &&SinkPlan| now.name == sink.name && registry.same_target(now, sink);
        if let Some(now) = sinks(now).map(|(_, s)| s).find(same).filter(|now| now.config != sink.config) {
            sink.config = now.config.clone();
            changed = true;
        }
    }
    changed.then_some(plan)
}

#[cfg(test)]
mod tests {
    use conveyor_epoch::testing::PlanBuilder;
    use conveyor_model::plan::Mode;
    use serde_json::json;

    use super::*;
    use crate::testing::plans::World;

    fn plan(config: serde_json::Value) -> Plan {
        let mut plan = PlanBuilder::new(Mode::Job, crate::testing::schema());
        plan.sink("out", 1);
        let NodeOutput::Sink(sink) = &mut plan.0.nodes[0].output else { unreachable!("it is a sink") };
        sink.config = config;
        plan.0
    }

    #[test]
    fn settings_of_now_are_tried_only_for_the_same_target() {
        let registry = World::new(1, 0, 1).components().registry;
        let renewed = |before: &Plan, now: &Plan| renewed(before, now, &registry);
        let before = plan(json!({"path": "a", "key": "old"}));
        assert_eq!(renewed(&before, &before), None);
        let key = plan(json!({"path": "a", "key": "new"}));
        assert_eq!(renewed(&before, &key), Some(key));
        assert_eq!(renewed(&before, &plan(json!({"path": "b", "key": "new"}))), None);
    }
}
