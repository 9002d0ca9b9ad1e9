//! Publishes an epoch that an earlier plan version committed but may not have published. This uses the
//! earlier plan, since the current one may have different sinks or targets.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conveyor_epoch::moved;
use conveyor_model::connector::Registry;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{NodeOutput, Plan, SinkPlan};
use conveyor_model::results::refilled;
use conveyor_model::{Kind, Result};
use serde_json::Value;

use crate::config::{EngineComponents, PreviousPlan};
use crate::member::Portion;
use crate::metrics::Metrics;
use crate::publish::Publisher;

/// How long a removed sink may take for its last checkpoint, if the user has accepted that it is dropped.
const ABANDON_AFTER: Duration = Duration::from_secs(15);

/// The previous plan with the current address of each target of this member that has moved.
pub(crate) async fn follow_moves(
    before: &PreviousPlan,
    part: &Portion,
    components: &EngineComponents,
    metrics: &Metrics,
    last: &Manifest,
) -> Result<PreviousPlan> {
    let mut plan = Plan::clone(&before.plan);
    for (node, now) in moved::candidates(&before.plan, &part.plan, &components.registry) {
        if !part.publishes.contains(&node.name) {
            continue;
        }
        let asked = async {
            Publisher::open(&part.plan, &[node.name.clone()].into(), None, part, components, metrics)
                .await?
                .continues(last, part, components)
                .await
        };
        match asked.await {
            Ok(true) => {}
            Err(error) if error.kind() == Kind::Unavailable => return Err(error),
            // The start reports what else is wrong with the new target.
            Ok(false) | Err(_) => continue,
        }
        for node in &mut plan.nodes {
            if let NodeOutput::Sink(sink) = &mut node.output
                && sink.name == now.name
            {
                sink.config = now.config.clone();
            }
        }
    }
    Ok(PreviousPlan { plan: Arc::new(plan), dlq: before.dlq.clone() })
}

/// Publishes this member's share of an epoch that `before` has committed. Idempotent.
pub(crate) async fn publish(
    before: &PreviousPlan,
    part: &Portion,
    components: &EngineComponents,
    metrics: &Metrics,
    manifest: &Manifest,
) -> Result<()> {
    let mut share = share(&before.plan, part);
    let publish_to = async |plan: &Plan, share: &BTreeSet<String>, has_letters: bool| {
        let mut publisher =
            Publisher::open(plan, share, has_letters.then(|| before.dlq.clone()), part, components, metrics)
                .await?;
        publisher.claim(&part.holder()).await?;
        publisher.publish(manifest).await
    };
    for (node, sink) in before.plan.sinks() {
        if part.plan.forget.abandoned_sinks.contains(&sink.name) && share.remove(&node.name) {
            let alone = [node.name.clone()].into();
            if !matches!(
                tokio::time::timeout(ABANDON_AFTER, publish_to(&before.plan, &alone, false)).await,
                Ok(Ok(()))
            ) {
                let rows: u64 = manifest.staged(&node.name).iter().map(|object| object.rows).sum();
                tracing::warn!(sink = %sink.name, rows, "a removed sink does not answer; the rows of its last checkpoint are dropped");
            }
        }
    }
    let plans = attempts(&before.plan, &part.plan, &components.registry);
    let (last, others) = plans.split_last().expect("the earlier plan is among them");
    for plan in others {
        match publish_to(plan, &share, part.member == 0).await {
            Ok(()) => return Ok(()),
            Err(error) => {
                tracing::warn!(%error, "an epoch of an earlier plan cannot be published; trying other settings")
            }
        }
    }
    publish_to(last, &share, part.member == 0).await.map_err(|error| {
        let stays = |old: &SinkPlan| part.plan.sinks().any(|(_, now)| now.name == old.name && components.registry.same_target(now, old));
        if before.plan.sinks().all(|(_, old)| stays(old)) {
            return error;
        }
        let then = error.help_text().map_or(String::new(), |help| format!(". With that manifest: {help}"));
        error.help(format!("the previous manifest has a checkpoint left to write: restore its sinks and targets, run it, and then edit it{then}"))
    })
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
        let mut of_before = before.plan.sinks();
        let name = of_before.find(|(n, _)| n.name == node).map(|(_, sink)| &sink.name);
        name.is_some_and(|name| part.plan.sinks().any(|(_, now)| now.name == *name))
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
/// A sink that gets its whole result again needs nothing from `before`.
fn share(before: &Plan, part: &Portion) -> BTreeSet<String> {
    let mine = |sink: &SinkPlan| match part.plan.sinks().find(|(_, now)| now.name == sink.name) {
        Some((node, _)) => part.publishes.contains(&node.name) && !refilled(&part.plan).contains(&*sink.name),
        None => part.member == 0,
    };
    before.sinks().filter(|(_, sink)| mine(sink)).map(|(node, _)| node.name.clone()).collect()
}

/// The distinct plans to publish under, in order. Current settings come first, since they are often the fix
/// for what has kept the epoch from being published; those that alter rows, such as a write mode, come last.
fn attempts(before: &Plan, now: &Plan, registry: &Registry) -> Vec<Plan> {
    let renewed = |all| renewed(before, now, registry, all);
    let mut plans = Vec::new();
    for plan in [renewed(false), before.clone(), renewed(true)] {
        if !plans.contains(&plan) {
            plans.push(plan);
        }
    }
    plans
}

/// The previous plan with current settings, such as new credentials, for sinks whose target is unchanged.
/// Settings that alter rows are replaced only with `all`.
fn renewed(before: &Plan, now: &Plan, registry: &Registry, all: bool) -> Plan {
    let mut plan = before.clone();
    for node in &mut plan.nodes {
        let NodeOutput::Sink(sink) = &mut node.output else { continue };
        let same = |now: &&SinkPlan| now.name == sink.name && registry.same_target(now, sink);
        let Some(now) = now.sinks().map(|(_, s)| s).find(same) else { continue };
        let connector = registry.sinks.get(sink.connector.as_str());
        let is_renewed = |name: &str| all || connector.is_some_and(|connector| !connector.alters_rows(name));
        if let (Value::Object(old), Value::Object(new)) = (&mut sink.config, &now.config) {
            old.retain(|name, _| !is_renewed(name));
            old.extend(new.clone().into_iter().filter(|(name, _)| is_renewed(name)));
        }
    }
    plan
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
        let attempts = |before: &Plan, now: &Plan| attempts(before, now, &registry);
        let before = plan(json!({"path": "a", "key": "old"}));
        assert_eq!(attempts(&before, &before), std::slice::from_ref(&before));
        let key = plan(json!({"path": "a", "key": "new"}));
        assert_eq!(attempts(&before, &key), [before.clone(), key]);
        assert_eq!(attempts(&before, &plan(json!({"path": "b", "key": "new"}))), [before]);
    }

    #[test]
    fn current_settings_come_first_unless_they_alter_rows() {
        let registry = World::new(1, 0, 1).components().registry;
        let before = plan(json!({"path": "a", "mode": "append", "timeout": 2}));
        let now = plan(json!({"path": "a", "mode": "upsert", "timeout": 300}));
        let first = plan(json!({"path": "a", "mode": "append", "timeout": 300}));
        assert_eq!(attempts(&before, &now, &registry), [first, before, now]);
    }
}
