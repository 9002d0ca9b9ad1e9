//! Reads the sources of a job in the order of its manifest, if their rows can change the same key (ADR 58).
//!
//! A source waits until a committed epoch has the end of the earlier sources. All their rows are then in that epoch or before it,
//! on whichever process they were read. A waiting source still emits barriers.

mod pairs;

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_epoch::{Backoff, store_wait};
use conveyor_model::log::Committed;
use conveyor_model::manifest::Manifests;
use conveyor_model::plan::Plan;
use conveyor_model::progress::Progress;
use conveyor_model::waits::Waiting;
use conveyor_model::{Epoch, NodeId, PipelineId, Result};
use tokio::sync::Mutex;

use crate::config::EngineComponents;

/// Which sources wait for which, and which have ended. The source tasks of a process share it.
pub(crate) struct SourceOrder {
    pairs: BTreeSet<pairs::Pair>,
    pipeline: PipelineId,
    manifests: Arc<dyn Manifests>,
    newest: Mutex<Checkpoint>,
}

/// The newest checkpoint that was read.
struct Checkpoint {
    epoch: Epoch,
    /// The nodes with a subtask that had not ended.
    unfinished: BTreeSet<NodeId>,
}

impl SourceOrder {
    pub(crate) fn new(plan: &Plan, committed: Option<&Committed>, components: &EngineComponents) -> Self {
        // A source that has ended in an earlier incarnation may have new input now, so the starting checkpoint does not count.
        let start = Checkpoint {
            epoch: committed.map_or(Epoch(0), |committed| committed.epoch),
            unfinished: plan.nodes.iter().map(|node| node.id).collect(),
        };
        Self {
            pairs: pairs::of(plan, &components.registry),
            pipeline: plan.pipeline.clone(),
            manifests: components.manifests.clone(),
            newest: Mutex::new(start),
        }
    }

    /// `waiting` is where the source reports a store that does not answer.
    pub(crate) fn turn_of(self: &Arc<Self>, source: NodeId, waiting: Waiting) -> SourceTurn {
        SourceTurn {
            order: self.clone(),
            earlier: self.pairs.iter().filter(|pair| pair.later == source).map(|pair| pair.earlier).collect(),
            is_awaited: self.pairs.iter().any(|pair| pair.earlier == source),
            end_epoch: Epoch(0),
            waiting,
        }
    }

    /// Whether these sources have ended in the newest committed epoch. Cancel-safe.
    async fn have_ended(
        &self,
        sources: &BTreeSet<NodeId>,
        now: &Progress,
        waiting: &Waiting,
    ) -> Result<bool> {
        let mut newest = self.newest.lock().await;
        if let Some(reference) = now.manifest.as_ref().filter(|_| now.committed > newest.epoch) {
            let mut backoff = Backoff::patient();
            let manifest = loop {
                match store_wait::watch(waiting, self.manifests.read(&self.pipeline, reference)).await {
                    Ok(manifest) => break manifest,
                    Err(error) => tokio::time::sleep(backoff.after(error)?).await,
                }
            };
            let unfinished = manifest.tasks.iter().filter(|task| !task.ack.finished);
            *newest = Checkpoint {
                epoch: manifest.epoch,
                unfinished: unfinished.map(|task| task.ack.task.node).collect(),
            };
        }
        Ok(newest.unfinished.is_disjoint(sources))
    }
}

/// One source task's place in the order.
pub(crate) struct SourceTurn {
    order: Arc<SourceOrder>,
    /// The sources that it still waits for.
    earlier: BTreeSet<NodeId>,
    is_awaited: bool,
    /// The newest epoch in which the task has acknowledged its end; 0 for none.
    end_epoch: Epoch,
    waiting: Waiting,
}

impl SourceTurn {
    pub(crate) fn must_wait(&self) -> bool {
        !self.earlier.is_empty()
    }

    /// Whether a later source waits for this one.
    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Returns only if the source may read after this update of the control loop. Cancel-safe.
    pub(crate) async fn wait(&mut self, now: &Progress) -> Result<()> {
        if !self.order.have_ended(&self.earlier, now, &self.waiting).await? {
            std::future::pending::<()>().await;
        }
        self.earlier.clear();
        Ok(())
    }

    pub(crate) fn end_acknowledged(&mut self, epoch: Epoch) {
        self.end_epoch = epoch;
    }

    /// Whether a task that has ended should request an epoch, so that later sources do not wait for the checkpoint interval.
    pub(crate) fn wants_epoch(&self, now: &Progress) -> bool {
        self.is_awaited && self.end_epoch <= now.aborted && !now.drain
    }
}
