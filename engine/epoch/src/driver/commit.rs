//! Commits an epoch (conservation check, manifest, log entry) and handles the steps after the commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::log::{Command, Committed, Outcome, Refusal};
use conveyor_model::manifest::{FORMAT, Manifest, ManifestRef, NamedAck, TaskAck};
use conveyor_model::plan::{NodeOutput, Plan, Port};
use conveyor_model::progress::Member;
use conveyor_model::{Epoch, NodeId, Result, TaskId, Watermark, planted};
use tokio::time::{Instant, sleep_until};

use super::{Driver, refused, there};
use crate::backoff::Backoff;
use crate::conserve;
use crate::failpoints::{self, pass};
use crate::step_ratio;

/// How long sources may take to acknowledge the last epoch upstream.
const ACKNOWLEDGE_WITHIN: Duration = Duration::from_secs(5);

impl Driver {
    pub(super) async fn commit(&mut self, epoch: Epoch, acks: Vec<TaskAck>) -> Result<()> {
        pass(failpoints::ALL_ACKED)?;
        let plan = self.plan.clone();
        conserve::check(&plan, &acks, &self.state.sent)?;
        let last = acks.iter().all(|a| a.finished);
        let manifest = self.manifest(epoch, acks, last && !self.state.cut_short);
        // At most one epoch is committed and not published, so a restart has to finish one at most.
        self.await_published().await?;
        let reference = self.write(&manifest).await?;
        self.retain_daily(&manifest).await;
        if planted("publish-before-commit") {
            let early = Arc::new(reference.clone());
            self.progress.send_modify(|p| (p.committed, p.manifest) = (epoch, Some(early)));
            while self.roll.published(epoch) < epoch {
                let report = there(self.reports.recv().await);
                self.note(report).await?;
            }
        }
        let command = Command::CommitEpoch {
            pipeline: plan.pipeline.clone(),
            version: self.plan_version,
            incarnation: self.incarnation,
            epoch,
            parent: self.committed.as_ref().map(|c| c.epoch),
            manifest: reference.clone(),
            watermark: manifest.watermark,
            last: manifest.finished,
            at_us: manifest.written_us,
        };
        match self.propose(command).await? {
            Outcome::Done => {}
            Outcome::Refused(Refusal::NotPending { .. }) if self.is_committed(epoch).await? => {}
            other => return Err(refused("a commit", &other)),
        }
        pass(failpoints::COMMIT_AFTER)?;
        self.committed_now(manifest, reference, last);
        Ok(())
    }

    fn committed_now(&mut self, manifest: Manifest, reference: ManifestRef, last: bool) {
        let epoch = manifest.epoch;
        for task in &manifest.tasks {
            self.counters.entry(task.node.clone()).or_default().add(&task.ack.counters);
        }
        self.metrics.set_last_commit(Some(&manifest));
        self.metrics
            .add_recent(&manifest, self.components.clock.monotonic_us().saturating_sub(self.state.begun_us));
        let watermarks = watermarks(&self.plan, &manifest);
        self.unpublished = crate::rebuild::unpublished(&self.plan, Some(&manifest));
        (self.totals, self.follows_a_run) = (manifest.totals, false);
        self.run = manifest.run;
        self.missing_rows = manifest.missing_rows;
        self.rejected = manifest.rejected;
        for (code, n) in self.state.codes.values().flatten() {
            *self.state.dead_letters.entry(code.clone()).or_default() += n;
        }
        self.watermark = manifest.watermark;
        self.committed =
            Some(Committed { epoch, incarnation: self.incarnation, manifest: reference.clone() });
        self.state.epochs += 1;
        let now_us = self.components.clock.monotonic_us();
        self.metrics.committed(epoch.0, self.state.begun_us, now_us);
        let sources = manifest.tasks.iter().filter(|task| self.state.sources.contains(&task.ack.task));
        self.state.publishing =
            sources.map(|task| task.ack.counters.rows_in).max().map(|rows| (rows, now_us));
        self.state.done = last;
        let published = self.roll.published(epoch);
        self.progress.send_modify(|p| {
            p.committed = epoch;
            p.watermarks = watermarks;
            p.manifest = Some(Arc::new(reference));
            p.published = p.published.max(published);
        });
    }

    fn manifest(&self, epoch: Epoch, mut acks: Vec<TaskAck>, finished: bool) -> Manifest {
        let plan = &self.plan;
        let mut totals = self.totals.clone();
        let run_so_far = self.run.clone().filter(|_| !self.follows_a_run);
        let run = step_ratio::add(run_so_far, plan, epoch, &acks, &self.state.counts);
        self.carried.complete(plan, &mut acks);
        for ack in &mut acks {
            let node = plan.node(ack.task.node);
            totals.entry(node.name.clone()).or_default().add(&ack.counters);
            ack.finished &= !self.state.cut_short;
            crate::rebuild::carry(&self.unpublished, ack);
        }
        let sinks = acks.iter().filter(|a| matches!(plan.node(a.task.node).output, NodeOutput::Sink(_)));
        let watermark = Watermark::of_all(sinks.map(|a| {
            let idle = a.idle.as_ref().is_some_and(|idle| idle.task);
            (a.watermark.unwrap_or(Watermark::MIN), !a.finished && !idle)
        }));
        let tasks = acks.into_iter().map(|ack| NamedAck { node: plan.node(ack.task.node).name.clone(), ack });
        Manifest {
            format: FORMAT,
            pipeline: plan.pipeline.clone(),
            plan_version: self.plan_version,
            plan: self.plan_object.clone(),
            incarnation: self.incarnation,
            epoch,
            parent: self.committed.as_ref().map(|c| (c.epoch, c.manifest.clone())),
            forgotten: self.forgotten,
            restored: None,
            undone_replays: BTreeSet::new(),
            tasks: tasks.collect(),
            watermark: Some(watermark).filter(|&w| w > Watermark::MIN).max(self.watermark),
            finished,
            totals,
            run,
            missing_rows: crate::missing_rows::add(self.missing_rows.clone(), plan, &self.state.counts),
            rejected: self.rejected_with_open(),
            written_us: self.components.clock.wall_us(),
        }
    }

    /// Dead letters since the first epoch, those of the epoch under way included.
    fn rejected_with_open(&self) -> BTreeMap<String, BTreeMap<String, u64>> {
        let mut all = self.rejected.clone();
        for (task, codes) in &self.state.codes {
            for (code, rows) in codes {
                let of_node = all.entry(self.plan.node(task.node).name.clone()).or_default();
                *of_node.entry(code.clone()).or_default() += rows;
            }
        }
        all
    }

    /// Writes a manifest, retrying forever: while the store is down nothing commits and nothing is lost.
    async fn write(&mut self, manifest: &Manifest) -> Result<ManifestRef> {
        pass(failpoints::MANIFEST_BEFORE)?;
        let (mut backoff, waiting) = (Backoff::patient(), self.metrics.waits.place());
        loop {
            match crate::store_wait::watch(&waiting, self.components.manifests.write(manifest)).await {
                Ok(reference) => {
                    pass(failpoints::MANIFEST_AFTER)?;
                    return Ok(reference);
                }
                Err(error) => self.pause(backoff.after(error)?).await?,
            }
        }
    }

    /// Waits until the committed epoch is published; what else is reported meanwhile is kept.
    pub(super) async fn await_published(&mut self) -> Result<()> {
        loop {
            let newest = self.newest();
            if self.roll.published(newest) >= newest {
                return Ok(());
            }
            let report = there(self.reports.recv().await);
            self.note(report).await?;
        }
    }

    /// Waits, with a timeout, until every source task has acknowledged the last epoch upstream.
    pub(super) async fn await_sources(&mut self) -> Result<()> {
        let last = self.newest();
        let deadline = Instant::now() + ACKNOWLEDGE_WITHIN;
        loop {
            let told = |task: &TaskId| self.state.acknowledged.get(task).is_some_and(|e| *e >= last);
            if self.state.sources.iter().all(told) {
                return Ok(());
            }
            // Both are cancel-safe, as above.
            tokio::select! {
                biased;
                report = self.reports.recv() => self.note(there(report)).await?,
                () = sleep_until(deadline) => {
                    tracing::warn!("a source did not acknowledge the last epoch in time; the next run will retry");
                    return Ok(());
                }
            }
        }
    }

    /// Records a publisher's progress and periodically cleans up old epochs.
    pub(super) async fn published(&mut self, member: Member, epoch: Epoch) {
        if !self.roll.publish(member, epoch) {
            return;
        }
        let published = self.roll.published(self.newest());
        if published <= self.progress.borrow().published {
            return;
        }
        let newest = self.newest();
        let epoch_rows = self.state.publishing.take_if(|_| published >= newest).map(|(rows, since_us)| {
            self.epoch_size.published(rows, self.components.clock.monotonic_us().saturating_sub(since_us))
        });
        self.progress
            .send_modify(|p| (p.published, p.epoch_rows) = (published, epoch_rows.unwrap_or(p.epoch_rows)));
        self.clean_up_if_due().await;
    }
}

/// The greatest watermark of the subtasks of each node that takes combined rows, and of each source with several
/// subtasks and an open split.
fn watermarks(plan: &Plan, manifest: &Manifest) -> BTreeMap<NodeId, Watermark> {
    let of = |node: NodeId| {
        let tasks = manifest.tasks.iter().filter(|task| task.ack.task.node == node);
        (node, tasks.filter_map(|task| task.ack.watermark).max().unwrap_or(Watermark::MIN))
    };
    let reading = manifest.tasks.iter().filter(|task| task.ack.positions.values().any(|split| !split.done));
    let sources = reading.map(|task| task.ack.task.node).filter(|&node| plan.node(node).parallelism > 1);
    plan.edges
        .iter()
        .filter(|edge| edge.port() == Port::Partial)
        .map(|edge| edge.to)
        .chain(sources)
        .map(of)
        .collect()
}
