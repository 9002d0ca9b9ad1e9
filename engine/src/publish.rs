//! Publishes committed epochs to the dead-letter queue and the sinks, in order and with retries.

mod ended_run;
mod last_result;

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_epoch::Backoff;
use conveyor_model::connector::Registry;
use conveyor_model::dead_letter::DeadLetterQueue;
use conveyor_model::facts::NodeFact;
use conveyor_model::life::Holder;
use conveyor_model::manifest::{Manifest, StagedRef};
use conveyor_model::plan::{Node, Plan, Retry, SinkPlan};
use conveyor_model::rebuild::{self, EarlierOutput, Replacement, is_rebuild};
use conveyor_model::results::target_emptied;
use conveyor_model::sink::{Committer, SinkConnector, SinkContext, missing_ability};
use conveyor_model::state::StateStore;
use conveyor_model::trash::Retention;
use conveyor_model::waits::Waits;
use conveyor_model::{Clock, Epoch, Error, Incarnation, Life, PipelineId, Result, TaskId, planted};
use futures::future::try_join_all;

use self::ended_run::PlannedRun;
use self::last_result::LastResult;
use crate::codes;
use crate::config::EngineComponents;
use crate::failpoints::{self, pass};
use crate::member::Portion;
use crate::metrics::{Metrics, StageMeter};
use crate::reload::result_epoch;
use crate::staging::Rows;

/// Applies committed epochs to the targets assigned to this member.
pub(crate) struct Publisher {
    plan: Plan,
    /// Only if this member publishes the dead letters.
    dlq: Option<Arc<dyn DeadLetterQueue>>,
    incarnation: Incarnation,
    life: Life,
    /// The last epoch before the pipeline was reset.
    since: Epoch,
    /// Staged dead letters left by older incarnations have been deleted.
    swept: bool,
    sinks: Vec<Target>,
    planned: PlannedRun,
    state: Arc<dyn StateStore>,
    clock: Arc<dyn Clock>,
}

struct Target {
    node: String,
    name: String,
    retry: Retry,
    waits: Waits,
    /// A commit holds up all subtasks of the sink.
    meters: Vec<StageMeter>,
    committer: Box<dyn Committer>,
    /// The newest epoch that it had at the start.
    ledger: Option<Epoch>,
    /// The last epoch has left rows of a result in it.
    has_result: bool,
    last_result: LastResult,
    /// The running plan has this target too. Otherwise nothing would write the rows again that a rollback removes.
    is_continued: bool,
}

impl Target {
    fn backoff(&self) -> Backoff {
        Backoff::new(self.retry).told(self.waits.place())
    }

    /// What the commit of a rebuild has done to the earlier output.
    fn replacement(&mut self) -> Option<Replacement> {
        Some(self.committer.as_rebuildable()?.replacement())
    }

    /// Applies this sink's part of a committed epoch, with retries.
    async fn publish(&mut self, plan: &Plan, manifest: &Manifest) -> Result<()> {
        if let Some(result) = result_epoch(plan, &self.node, manifest)
            && let Some(target) = self.committer.as_result_target()
        {
            // If the target does not answer, the commit reports that.
            if self.has_result && !result.is_whole && matches!(target.is_empty().await, Ok(true)) {
                return Err(target_emptied().at(&self.name));
            }
            self.has_result = result.rows > 0;
            target.set_result(result);
        }
        let staged = manifest.staged(&self.node);
        let mut backoff = self.backoff();
        let _busy: Vec<_> = self.meters.iter().map(StageMeter::busy).collect();
        let restored = manifest.restored;
        let is_report = manifest.has_fact(&self.node, NodeFact::FullResult);
        // The next run replaces a report.
        let rolls_back = self.is_continued && !is_report;
        let replays = undone_replays(manifest);
        while rolls_back
            && !replays.is_empty()
            && let Some(target) = self.committer.as_revertible()
            && let Err(error) = target.remove_replayed(&replays).await
        {
            tokio::time::sleep(backoff.after(error.at(&self.name))?).await;
        }
        while let Some(after) = restored.filter(|after| *after < manifest.epoch && rolls_back)
            && let Some(target) = self.committer.as_revertible()
            && let Err(error) = target.remove_between(after, manifest.epoch).await
        {
            tokio::time::sleep(backoff.after(error.at(&self.name))?).await;
        }
        let is_last = manifest.finished && restored.is_none();
        if is_last
            && is_report
            && let Some(target) = self.committer.as_revertible()
        {
            target.replace_before(manifest.incarnation);
        }
        pass(failpoints::PUBLISH_SINK_BEFORE)?;
        while let Err(error) = self.committer.commit(manifest.epoch, &staged, is_last).await {
            if planted("outage-skips-publishing") {
                break;
            }
            tokio::time::sleep(backoff.after(error.at(&self.name))?).await;
        }
        pass(failpoints::PUBLISH_SINK_AFTER)
    }
}

/// The replays of dead letters that the rollback with this checkpoint undoes.
fn undone_replays(manifest: &Manifest) -> Vec<PipelineId> {
    let names = manifest.undone_replays.iter();
    names.map(|name| PipelineId::new(&manifest.pipeline.namespace, name)).collect()
}

/// The connector of a sink.
/// Fails with `BadInput` if this process has no such connector.
pub(crate) fn connector<'a>(registry: &'a Registry, sink: &SinkPlan) -> Result<&'a Arc<dyn SinkConnector>> {
    registry.sinks.get(sink.connector.as_str()).ok_or_else(|| {
        Error::bad_input(codes::CONNECTOR_MISSING, format!("there is no sink connector {}", sink.connector))
            .at(&sink.name)
    })
}

/// What a subtask of a sink, or its committer, is opened with.
pub(crate) fn context(
    registry: &Registry,
    plan: &Plan,
    node: &Node,
    sink: &SinkPlan,
    part: &Portion,
    subtask: u32,
    clock: Arc<dyn Clock>,
) -> SinkContext {
    let mut config = sink.config.clone();
    let copied = conveyor_model::replica::copied_source(plan, node);
    let mut sources = plan.sources().map(|(_, source)| source);
    let source = copied.or(sources.next().filter(|_| sources.next().is_none()));
    if let Some((replica, source)) =
        connector(registry, sink).ok().and_then(|of| of.replica_support()).zip(source)
    {
        replica.add_source(&mut config, source, copied.is_some());
    }
    SinkContext {
        pipeline: plan.pipeline.clone(),
        name: sink.name.as_str().into(),
        config,
        schema: node.schema.clone(),
        incarnation: part.incarnation,
        mode: plan.mode,
        delivery: sink.delivery,
        subtask,
        parallelism: node.parallelism,
        forgotten: part.forgotten,
        rebuild: rebuild::for_sink(plan, sink, registry, part.holder()),
        earlier_output: rebuild::earlier_output(plan, sink, registry),
        clock,
    }
}

/// What the committer of a sink is to do with its earlier output. A reset replaces only the output for which it was ordered.
async fn earlier_output(
    plan: &Plan,
    sink: &SinkPlan,
    part: &Portion,
    components: &EngineComponents,
) -> Result<EarlierOutput> {
    let EngineComponents { registry, state, .. } = components;
    let mut earlier = rebuild::earlier_output(plan, sink, registry);
    // An earlier plan's shorter retention must not purge what the running plan keeps.
    earlier.trash_retention = Retention::of(&part.plan);
    if let Some(reset) = part.forgotten.filter(|_| !is_rebuild(plan)) {
        let targets = state.reset_targets(&plan.pipeline, reset).await?;
        earlier.must_stay = targets.is_some_and(|targets| !targets.covers(sink, registry));
        let superseded = state.superseded(&plan.pipeline).await?;
        earlier.is_superseded =
            superseded.is_some_and(|output| output.covers(reset, part.incarnation, &sink.name));
    }
    Ok(earlier)
}

/// Keeps a reset from replacing output whose source cannot be read again.
async fn check_replaced_rows(
    committer: &mut dyn Committer,
    plan: &Plan,
    node: &Node,
    registry: &Registry,
) -> Result<()> {
    if let Some(source) = conveyor_epoch::reset::one_time_source(plan, node, registry)
        && let Some(held) = committer.holdings().await?.filter(|held| held.replaced)
    {
        conveyor_epoch::reset::check_replace(source, &held.place, held.rows.saturating_sub(held.new))?;
    }
    Ok(())
}

impl Publisher {
    /// Opens committers for the sink nodes `share` of a plan, which need not be the running one. `dlq` is set
    /// if this member also publishes the dead letters.
    /// Fails if a target is unreachable even after retries.
    pub(crate) async fn open(
        plan: &Plan,
        share: &BTreeSet<String>,
        dlq: Option<Arc<dyn DeadLetterQueue>>,
        part: &Portion,
        components: &EngineComponents,
        metrics: &Metrics,
    ) -> Result<Self> {
        let EngineComponents { registry, clock, .. } = components;
        let mut targets = Vec::new();
        for (node, sink) in plan.sinks().filter(|(node, _)| share.contains(&node.name)) {
            let connector = connector(registry, sink)?;
            let last_result = LastResult::read(components, plan, sink).await?;
            let earlier_output = earlier_output(plan, sink, part, components).await?;
            let waits = metrics.waits(&node.name);
            let mut backoff = Backoff::new(sink.retry).told(waits.place());
            let mut committer = loop {
                let mut context = context(registry, plan, node, sink, part, 0, clock.clone());
                context.earlier_output = earlier_output;
                if let Some(rebuild) = &mut context.rebuild {
                    last_result.add_to(rebuild);
                }
                let staging = Rows {
                    store: components.state.clone(),
                    pipeline: plan.pipeline.clone(),
                    incarnation: part.incarnation,
                    task: TaskId { node: node.id, subtask: 0 },
                };
                match connector.committer(context, Arc::new(staging)).await {
                    Ok(committer) => break committer,
                    Err(error) => tokio::time::sleep(backoff.after(error.at(&sink.name))?).await,
                }
            };
            committer.set_waiting(waits.place());
            if connector.can_roll_back(&sink.config)
                && !is_rebuild(plan)
                && committer.as_revertible().is_none()
            {
                return Err(missing_ability(sink, "Revertible"));
            }
            if part.forgotten.is_some() && !is_rebuild(plan) {
                check_replaced_rows(committer.as_mut(), plan, node, registry).await?;
            }
            let meters = metrics.sink_meters(&node.name);
            let (node, name) = (node.name.clone(), sink.name.clone());
            targets.push(Target {
                node,
                name,
                retry: sink.retry,
                waits,
                meters,
                committer,
                ledger: None,
                has_result: false,
                last_result,
                is_continued: part.plan.sinks().any(|(_, now)| registry.same_target(now, sink)),
            });
        }
        let (life, since) = (part.life.clone(), part.forgotten.unwrap_or(Epoch(0)));
        Ok(Self {
            plan: plan.clone(),
            dlq,
            incarnation: part.incarnation,
            life,
            since,
            swept: false,
            sinks: targets,
            planned: PlannedRun::of(plan, registry),
            state: components.state.clone(),
            clock: clock.clone(),
        })
    }

    pub(crate) fn has_nothing_to_do(&self) -> bool {
        self.dlq.is_none() && self.sinks.is_empty()
    }

    /// Refuses to run against a target that is ahead of the `newest` epoch that we can have published: a restored backup, or
    /// another cluster's target.
    ///
    /// # Errors
    /// `Fenced`, or what reading a ledger reports.
    pub(crate) async fn check_ledgers(&mut self, newest: Option<Epoch>) -> Result<()> {
        for target in &mut self.sinks {
            let mut backoff = target.backoff();
            let ledger = loop {
                match target.committer.ledger().await {
                    Ok(ledger) => break ledger,
                    Err(error) => tokio::time::sleep(backoff.after(error.at(&target.name))?).await,
                }
            };
            target.ledger = ledger;
            if ledger > newest {
                let error =
                    conveyor_epoch::reset::ledger_ahead(&target.committer.start_over()).at(&target.name);
                return Err(match target.committer.place() {
                    Some(place) => error.in_split(place),
                    None => error,
                });
            }
        }
        Ok(())
    }

    /// Whether its only target is the one that `last` was committed for.
    pub(crate) async fn continues(
        &mut self,
        last: &Manifest,
        part: &Portion,
        components: &EngineComponents,
    ) -> Result<bool> {
        let target = self.sinks[0].committer.as_mut();
        conveyor_epoch::moved::is_same(
            target,
            &part.life.id,
            last,
            part.settled,
            components.manifests.as_ref(),
        )
        .await
    }

    /// Fails if a target has lost this epoch. Call after [`Self::check_ledgers`].
    pub(crate) fn check_has(&self, sink: &str, epoch: Epoch) -> Result<()> {
        self.sinks
            .iter()
            .filter(|target| *target.name == *sink)
            .try_for_each(|target| target.committer.check_has(epoch).map_err(|error| error.at(&target.name)))
    }

    /// Fails if the target of one of these sinks has an epoch from after the last reset. Call after [`Self::check_ledgers`].
    pub(crate) fn check_unwritten(&self, sinks: &[&str], forgotten: Option<Epoch>) -> Result<()> {
        let used =
            self.sinks.iter().find(|target| sinks.contains(&&*target.name) && target.ledger > forgotten);
        used.map_or(Ok(()), |target| Err(crate::results::outdated_target(&target.name)))
    }

    /// Records which targets must have rows of a result, because this checkpoint is published.
    pub(crate) fn expect_results(&mut self, last: &Manifest) {
        for target in &mut self.sinks {
            target.has_result =
                result_epoch(&self.plan, &target.node, last).is_some_and(|result| result.rows > 0);
        }
    }

    /// Claims the targets for this start, before anything is written to them.
    /// Fails with `Fenced` if one of them belongs to a pipeline of another log.
    pub(crate) async fn claim(&mut self, by: &Holder) -> Result<()> {
        if by.life.is_empty() {
            return Ok(());
        }
        for target in &mut self.sinks {
            let mut backoff = target.backoff();
            while let Err(error) = target.committer.claim(by).await {
                tokio::time::sleep(backoff.after(error.at(&target.name))?).await;
            }
        }
        Ok(())
    }

    /// Claims only the targets that have a ledger, without retries.
    ///
    /// # Errors
    /// The error of the first target that is unreachable or has another owner.
    pub(crate) async fn claim_known(&mut self, by: &Holder) -> Result<()> {
        for target in self.sinks.iter_mut().filter(|_| !by.life.is_empty()) {
            if target.committer.ledger().await?.is_some() {
                target.committer.claim(by).await?;
            }
        }
        Ok(())
    }

    /// Publishes a committed epoch. Idempotent.
    ///
    /// # Errors
    /// `Fenced` at once, others after retries; the commit stands, and the next start publishes again.
    pub(crate) async fn publish(&mut self, manifest: &Manifest) -> Result<()> {
        let epoch = manifest.epoch;
        if let Some((dlq, after)) = self.dlq.as_ref().zip(manifest.restored) {
            dlq.remove_between(&manifest.pipeline, &self.life, after, epoch).await?;
            dlq.undo_replays(&manifest.pipeline, &undone_replays(manifest)).await?;
        }
        let dead: Vec<StagedRef> =
            manifest.tasks.iter().flat_map(|t| t.ack.dead_letters.iter().cloned()).collect();
        if let Some(dlq) = self.dlq.as_ref().filter(|_| !dead.is_empty()) {
            let mut backoff = Backoff::new(Retry::default());
            while let Err(error) = dlq.publish(epoch, &dead).await {
                tokio::time::sleep(backoff.after(error.at("dead letters"))?).await;
            }
            pass(failpoints::PUBLISH_DEAD_LETTERS_AFTER)?;
        }
        if conveyor_epoch::rebuild::failure_at(&self.plan, manifest).is_some() {
            self.discard(Some(manifest)).await;
        } else if manifest.finished || !is_rebuild(&self.plan) {
            // Concurrently, so that a slow or unavailable target does not delay the others.
            try_join_all(self.sinks.iter_mut().map(|target| target.publish(&self.plan, manifest))).await?;
            for target in &mut self.sinks {
                let receipt = target.committer.as_rebuildable().and_then(|rebuilt| rebuilt.receipt());
                let replaced = target.last_result.replace(
                    self.state.as_ref(),
                    &manifest.pipeline,
                    &target.name,
                    receipt,
                );
                if let Err(error) = replaced.await {
                    tracing::warn!(%error, sink = %target.name, "the store was not updated, so the next run will use the trash too");
                }
            }
        }
        self.sweep(manifest).await;
        if let Some(dlq) = self.dlq.as_ref().filter(|_| !dead.is_empty())
            && let Err(error) = dlq.join(&manifest.pipeline, self.since, epoch, &dead).await
        {
            tracing::warn!(%error, "dead-letter files could not be compacted; a later epoch will retry");
        }
        pass(failpoints::PUBLISHED)
    }

    /// Deletes the staged output of a rebuild that has `failed`, or that of earlier runs.
    pub(crate) async fn discard(&mut self, failed: Option<&Manifest>) {
        for target in &mut self.sinks {
            let staged = failed.map(|manifest| manifest.staged(&target.node)).unwrap_or_default();
            if let Some(rebuilt) = target.committer.as_rebuildable()
                && let Err(error) = rebuilt.discard(&staged).await
            {
                tracing::warn!(%error, sink = %target.name, "output that will not be published could not be deleted");
            }
        }
    }

    /// Deletes dead letters that were staged but never committed. Epochs are published in order, so once one
    /// of this incarnation is published no older incarnation's is pending; after the final epoch, none of our
    /// own is either.
    async fn sweep(&mut self, manifest: &Manifest) {
        let ours = manifest.incarnation == self.incarnation;
        let Some(dlq) = self.dlq.clone().filter(|_| ours && (!self.swept || manifest.finished)) else {
            return;
        };
        self.swept = true;
        if manifest.finished
            && is_rebuild(&self.plan)
            && let run = self.ended_run(manifest)
            && let Err(error) = dlq.end_rebuild(&manifest.pipeline, &self.life, &run).await
        {
            tracing::warn!(%error, "dead letters of earlier runs could not be deleted; the next run will retry");
        }
        let current = Incarnation(self.incarnation.0 + u64::from(manifest.finished));
        if let Err(error) = dlq.sweep(&manifest.pipeline, &self.life, current).await {
            tracing::warn!(%error, "staged dead letters of earlier runs could not be deleted; the next run will retry");
        }
    }
}
