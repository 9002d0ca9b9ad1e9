//! The content of the checkpoint that a restore commits.

use conveyor_model::facts::StateKey;
use conveyor_model::manifest::{Manifest, NamedAck};
use conveyor_model::plan::Plan;
use conveyor_model::state::StateStore as _;
use conveyor_model::{Epoch, Error, Incarnation, PipelineId, Result};
use conveyor_store::Store;
use futures::{StreamExt as _, TryStreamExt as _, stream};

/// The state objects that a fork copies at the same time. Each has up to 8 MiB.
const AT_ONCE: usize = 16;

/// The positions and state of `saved`, without the output that it has published, for the pipeline of `plan`.
pub(super) async fn of(
    store: &Store,
    saved: &Manifest,
    plan: &Plan,
    incarnation: Incarnation,
    undone_replays: &[PipelineId],
) -> Result<Manifest> {
    let mut copy = Manifest { pipeline: plan.pipeline.clone(), ..saved.clone() };
    for NamedAck { ack, .. } in &mut copy.tasks {
        ack.staged.clear();
        ack.dead_letters.clear();
        ack.counters = Default::default();
        ack.state.retain(|key, _| !matches!(key, StateKey::StagedRows(_)));
    }
    // A copy may not have been published yet, so a copy of it removes the same output.
    let mut last_kept = saved.restored.unwrap_or(saved.epoch);
    if copy.pipeline != saved.pipeline {
        detach(store, &mut copy, saved, plan, incarnation).await?;
        last_kept = Epoch(u64::MAX);
    }
    copy.restored = Some(last_kept);
    copy.undone_replays.extend(undone_replays.iter().map(|replay| replay.name.clone()));
    Ok(copy)
}

/// Gives a new pipeline its own state objects, and none of the other's output and dead letters.
async fn detach(
    store: &Store,
    copy: &mut Manifest,
    saved: &Manifest,
    plan: &Plan,
    incarnation: Incarnation,
) -> Result<()> {
    let is_sink = |name: &str| {
        plan.nodes
            .iter()
            .any(|node| node.name == name && plan.outputs(node.id).all(|edge| edge.carries_dead_letters()))
    };
    for NamedAck { node, ack } in &mut copy.tasks {
        ack.state.retain(|key, _| !is_sink(node) && !matches!(key, StateKey::Inbox { .. }));
        let (task, mut copies) = (ack.task, Vec::new());
        for object in ack.state.values_mut() {
            copies.push(async move {
                let bytes = store.get(object).await?;
                *object = store.put_rows(&plan.pipeline, incarnation, task, "savepoint", bytes).await?;
                Ok::<_, Error>(())
            });
        }
        stream::iter(copies).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    }
    copy.undone_replays.clear();
    copy.rejected.clear();
    copy.totals.retain(|node, _| !is_sink(node));
    copy.totals.values_mut().for_each(|rows| rows.filtered += std::mem::take(&mut rows.dead_letters));
    // The state of `dedupe` counts the replays that it has merged, so those of the new pipeline have to be numbered after them.
    let mut number = 0;
    while store.replay_state(&saved.pipeline, number).await?.is_some() {
        store.add_replay_state(&plan.pipeline, [(StateKey::Placeholder(number), Vec::new())].into()).await?;
        number += 1;
    }
    Ok(())
}
