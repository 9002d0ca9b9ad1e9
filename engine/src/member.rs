//! A member: one process's share of an incarnation. It recovers, waits for the other members, runs its tasks,
//! and publishes committed epochs to the targets assigned to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use conveyor_epoch::{Backoff, Start, step_ratio, store_wait};
use conveyor_model::life::Holder;
use conveyor_model::log::Committed;
use conveyor_model::manifest::Manifest;
use conveyor_model::plan::{Delivery, NodeInput, Plan, SinkPlan};
use conveyor_model::progress::{self, Progress, Report};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::results::refilled;
use conveyor_model::{Epoch, Error, Incarnation, Life, NodeId, Result, TaskId, level};
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::branch_order::BranchOrder;
use crate::build::Builder;
use crate::config::{Config, EngineComponents};
use crate::error_ratio::ErrorRatio;
use crate::join_schedule::JoinSchedule;
use crate::lookups::LookupTables;
use crate::metrics::Metrics;
use crate::publish::Publisher;
use crate::reload::{EmptySteps, release_sources};
use crate::restore::{StartState, steps_here};
use crate::source_order::SourceOrder;
use crate::task::Shared;
use crate::tasks::Tasks;
use crate::{codes, results, unpublished};

/// One process's part of an incarnation.
#[derive(Clone)]
pub struct Portion {
    /// The plan.
    pub plan: Arc<Plan>,
    /// Its version.
    pub plan_version: u64,
    /// Fencing token.
    pub incarnation: Incarnation,
    /// Number of this member.
    pub member: progress::Member,
    /// The epoch that it starts from.
    pub committed: Option<Committed>,
    /// The newest epoch that a target can have applied.
    pub newest_published: Option<Epoch>,
    /// The newest epoch from before a reset.
    pub forgotten: Option<Epoch>,
    /// Tasks that run here.
    pub tasks: BTreeSet<TaskId>,
    /// Where all other tasks run: address of the process, `host:port`.
    pub peers: BTreeMap<TaskId, String>,
    /// Names of the sink nodes whose committed epochs this member publishes.
    pub publishes: BTreeSet<String>,
    /// Whether it publishes the pipeline's dead letters.
    pub publishes_dead_letters: bool,
    /// Distinguishes the pipeline from those with the same name in other logs.
    pub life: Life,
    /// Random id of this start, empty where the log has none.
    pub start: String,
    /// All targets have the starting epoch, so nothing is republished, even if the output has moved.
    pub settled: bool,
    /// The newest format version supported by all readers of its state, ledgers and staged objects. See
    /// [`conveyor_model::level`].
    pub level: u32,
}

impl Portion {
    /// The assignment for a process that runs the whole pipeline.
    pub fn whole(plan: &Arc<Plan>, plan_version: u64, start: &Start) -> Self {
        Self {
            plan: plan.clone(),
            plan_version,
            incarnation: start.incarnation,
            member: 0,
            committed: start.committed.clone(),
            newest_published: start.newest_published,
            forgotten: start.forgotten,
            tasks: conveyor_epoch::tasks(plan).map(|(id, _)| id).collect(),
            peers: BTreeMap::new(),
            publishes: plan.sinks().map(|(node, _)| node.name.clone()).collect(),
            publishes_dead_letters: true,
            life: start.life.clone(),
            start: start.id.clone(),
            settled: start.settled,
            level: level::NEWEST,
        }
    }
}

impl Portion {
    /// This start's identity for stores and targets.
    pub(crate) fn holder(&self) -> Holder {
        Holder { life: self.life.id.clone(), incarnation: self.incarnation, start: self.start.clone() }
    }
}

/// A member's runtime and control channels.
pub struct MemberContext {
    /// Where data tasks run.
    pub compute: tokio::runtime::Handle,
    /// Updates from the control loop; only the newest value matters.
    pub progress: watch::Receiver<Progress>,
    /// Reports to the control loop.
    pub reports: mpsc::UnboundedSender<Report>,
    /// Stops the member immediately.
    pub stop: CancellationToken,
}

/// Runs until it is stopped. An error is reported as [`Report::Failed`], after which the member does nothing
/// more. All its tasks have ended when this returns.
///
/// Must be called within a tokio runtime, which does the control work.
pub async fn work(
    part: Portion,
    components: EngineComponents,
    config: Config,
    metrics: Arc<Metrics>,
    place: MemberContext,
) {
    let reports = place.reports.clone();
    let pipeline = part.plan.pipeline.clone();
    let worker = Member { part, components, config, metrics, place };
    if let Err(error) = worker.boxed().await
        && reports.send(Report::Failed(error.in_pipeline(pipeline))).is_err()
    {
        tracing::debug!("a member failed after its control loop was gone");
    }
}

struct Member {
    part: Portion,
    components: EngineComponents,
    config: Config,
    metrics: Arc<Metrics>,
    place: MemberContext,
}

impl Member {
    /// Boxed, or each crate that awaits it would compile it again.
    fn boxed(self) -> BoxFuture<'static, Result<()>> {
        Box::pin(self.work())
    }

    async fn work(mut self) -> Result<()> {
        if !(1..=level::NEWEST).contains(&self.part.plan.format) {
            let message = format!(
                "the plan has format version {}, but this engine supports {}",
                self.part.plan.format,
                level::NEWEST
            );
            return Err(Error::bad_input(codes::PLAN_FORMAT, message).help("compile the manifest again"));
        }
        let refresh = CancellationToken::new();
        let _stop_refresh = refresh.clone().drop_guard();
        let stop = self.place.stop.clone();
        let Some(prepared) = stop.run_until_cancelled(self.prepare(refresh)).await else { return Ok(()) };
        let mut running = prepared?;
        let ended = running.watch(&mut self.place.progress, &stop).await;
        running.tasks.stop().await;
        ended
    }

    /// Publishes what was committed before, waits for the others, then loads, opens and builds everything and starts the
    /// tasks.
    async fn prepare(&mut self, refresh: CancellationToken) -> Result<MemberTasks> {
        let member = self.part.member;
        self.metrics.set_clock(&self.components.clock);
        let manifest = self.committed().await?;
        if let Some((before, last)) = self.components.before.as_ref().zip(manifest.as_ref()) {
            conveyor_epoch::open_files::check(
                last,
                &before.plan,
                &self.part.plan,
                &self.components.registry,
            )?;
            self.components.before = Some(
                unpublished::follow_moves(before, &self.part, &self.components, &self.metrics, last).await?,
            );
        }
        let unpublished = manifest.as_ref().filter(|_| !self.part.settled);
        let recovered = self.recover(unpublished).await?;
        self.check_last_run(manifest.as_ref()).await?;
        self.part.plan = crate::run_start::filled(&self.part.plan, &self.components).await?;
        EmptySteps::new(manifest.as_ref(), &self.part.plan, self.part.plan_version)
            .recompute(&mut self.part.plan);
        if let Some(before) = &self.components.before {
            crate::reload::add_stored_calls(&before.plan, &mut self.part.plan)?;
        }
        if let Some(before) = self.components.before.as_ref().filter(|_| member == 0) {
            release_sources(&before.plan, &self.part.plan, &self.components.registry).await;
        }
        self.report(Report::Recovered { member });
        let first = wait_for(&mut self.place.progress, |p| p.start).await;
        let publisher = match recovered {
            Some(publisher) => publisher,
            None => self.publisher().await?,
        };
        let mut publisher = Some(publisher).filter(|p| !p.has_nothing_to_do());
        if let (Some(manifest), Some(publisher)) = (&manifest, &mut publisher) {
            publisher.expect_results(manifest);
            self.report(Report::Published { member, epoch: manifest.epoch });
        }
        let (part, components) = (&self.part, &self.components);
        let restored = StartState::load(manifest.as_ref(), part, components).await?;
        let lookups = crate::lookup_load::open(&part.plan, steps_here(part).collect(), components).await?;
        let (inner, watched) = watch::channel(first);
        let shared = Arc::new(self.shared(watched));
        let builder = Builder {
            shared: shared.clone(),
            components,
            part,
            metrics: &self.metrics,
            lookups: &lookups,
            restored: &restored,
            corrections: if is_rebuild(&part.plan) {
                components.dlq.corrections(&part.plan.pipeline).await?
            } else {
                None
            },
        };
        let tasks = builder.tasks().await?;
        let tasks = Tasks::spawn(tasks, &part.plan, &self.place.compute);
        self.keep_fresh(&lookups, &refresh);
        let publishing = publisher.map(|p| self.follow_commits(p));
        self.report(Report::Running { member });
        Ok(MemberTasks { shared, metrics: self.metrics.clone(), tasks, inner, publishing })
    }

    /// Fails while too many dead letters of the job's last run are open.
    async fn check_last_run(&self, last: Option<&Manifest>) -> Result<()> {
        let (plan, last) = (&self.part.plan, last.filter(|_| self.part.publishes_dead_letters));
        let Some((last, since)) = last.zip(last.and_then(|last| step_ratio::failed_since(plan, last))) else {
            return Ok(());
        };
        let open = self.components.dlq.count_open(&plan.pipeline, &self.part.life, since).await?;
        step_ratio::still_failing(plan, last, open).map_or(Ok(()), Err)
    }

    /// The manifest of the epoch that we start from.
    async fn committed(&self) -> Result<Option<Manifest>> {
        let Some(committed) = &self.part.committed else { return Ok(None) };
        self.components.manifests.read(&self.part.plan.pipeline, &committed.manifest).await.map(Some)
    }

    /// Publishes the starting epoch, if still pending, under the plan that committed it. If that is not the
    /// current plan, our own publisher is not opened yet: the old sinks, on any member, may write to the same
    /// targets until all members have recovered.
    async fn recover(&self, manifest: Option<&Manifest>) -> Result<Option<Publisher>> {
        let (part, components) = (&self.part, &self.components);
        if let (Some(manifest), Some(before)) = (manifest, &components.before) {
            unpublished::publish(before, part, components, &self.metrics, manifest).await?;
            return Ok(None);
        }
        if let Some(before) = &components.before {
            unpublished::note(before, part, components, &self.metrics).await;
        }
        let mut publisher = self.publisher().await?;
        if let Some(manifest) = manifest.filter(|_| !publisher.has_nothing_to_do()) {
            publisher.publish(manifest).await?;
        }
        Ok(Some(publisher))
    }

    /// Opens the publisher, rejecting targets whose ledger is ahead of the log.
    async fn publisher(&self) -> Result<Publisher> {
        let (part, components) = (&self.part, &self.components);
        let dlq = part.publishes_dead_letters.then(|| components.dlq.clone());
        let opened = Publisher::open(&part.plan, &part.publishes, dlq, part, components, &self.metrics);
        let mut publisher = opened.await?;
        publisher.check_ledgers(part.newest_published).await?;
        if !publisher.has_nothing_to_do()
            && let Some((epoch, under)) = self.published().await?
        {
            let registry = &self.components.registry;
            let is_same = |now: &SinkPlan| {
                under.sinks().any(|(_, was)| was.name == now.name && registry.same_target(was, now))
            };
            let refilled = components.before.as_ref().map(|_| refilled(&part.plan)).unwrap_or_default();
            for (_, sink) in
                part.plan.sinks().filter(|(_, sink)| is_same(sink) && !refilled.contains(&*sink.name))
            {
                publisher.check_has(&sink.name, epoch)?;
            }
        }
        if let Some(before) = &components.before {
            let starting = results::starting_over(&before.plan, &part.plan, &components.registry);
            publisher.check_unwritten(&starting, part.forgotten)?;
        }
        publisher.claim(&part.holder()).await?;
        if is_rebuild(&part.plan) && part.committed.is_none() {
            publisher.discard(None).await;
        }
        Ok(publisher)
    }

    /// The newest epoch that is known to have been published, with its plan.
    async fn published(&self) -> Result<Option<(Epoch, Arc<Plan>)>> {
        let mut newest = self.committed().await?;
        let version = newest.as_ref().map(|of| of.plan_version);
        if !self.part.settled {
            let Some((_, parent)) = newest.and_then(|manifest| manifest.parent) else { return Ok(None) };
            // Old manifests are deleted.
            newest = self.components.manifests.read(&self.part.plan.pipeline, &parent).await.ok();
        }
        let plan = match version == Some(self.part.plan_version) {
            true => Some(self.part.plan.clone()),
            false => self.components.before.as_ref().map(|before| before.plan.clone()),
        };
        Ok(newest.filter(|of| Some(of.plan_version) == version).map(|manifest| manifest.epoch).zip(plan))
    }

    /// Publishes epoch after epoch as they are committed.
    fn follow_commits(&self, mut publisher: Publisher) -> JoinHandle<Result<()>> {
        let Portion { plan, member, committed, .. } = self.part.clone();
        let manifests = self.components.manifests.clone();
        let reports = self.place.reports.clone();
        let mut progress = self.place.progress.clone();
        let first = self.part.tasks.first().map_or(0, |task| task.node.0);
        let waiting = self.metrics.node(NodeId(first)).waits().place();
        let mut newest = committed.map_or(Epoch(0), |c| c.epoch);
        tokio::spawn(async move {
            loop {
                let next = wait_for(&mut progress, |p| p.committed > newest).await;
                let Some(reference) = next.manifest else {
                    return Err(Error::runtime(
                        codes::MANIFEST_UNNAMED,
                        "a committed epoch names no manifest",
                    ));
                };
                let mut backoff = Backoff::patient();
                let manifest = loop {
                    match store_wait::watch(&waiting, manifests.read(&plan.pipeline, &reference)).await {
                        Ok(manifest) => break manifest,
                        Err(error) => tokio::time::sleep(backoff.after(error)?).await,
                    }
                };
                publisher.publish(&manifest).await?;
                newest = manifest.epoch;
                if reports.send(Report::Published { member, epoch: newest }).is_err() {
                    tracing::debug!("the control loop has ended before a publisher");
                }
            }
        })
    }

    fn shared(&self, progress: watch::Receiver<Progress>) -> Shared {
        let plan = &self.part.plan;
        // A rebuild applies the limit to the whole run, before it publishes anything.
        let ratio = Arc::new(ErrorRatio::new(if is_rebuild(plan) { 1.0 } else { plan.dlq.max_ratio }));
        self.metrics.count_failed_by(&ratio);
        Shared {
            plan: plan.clone(),
            incarnation: self.part.incarnation,
            config: self.config.clone(),
            least_rows: crate::batch_size::least_rows(plan),
            drain_time: plan.drain_time(),
            starts_small: plan.sinks().any(|(_, sink)| sink.delivery == Delivery::AtLeastOnce),
            clock: self.components.clock.clone(),
            state: self.components.state.clone(),
            control: tokio::runtime::Handle::current(),
            reports: self.place.reports.clone(),
            progress,
            ratio,
            uncommitted: AtomicU64::new(0),
            changed: AtomicBool::new(true),
            event_times: event_times(plan),
            remote_calls: Arc::default(),
            originals: Default::default(),
            joins: JoinSchedule::new(plan, |task| self.part.tasks.contains(&task)),
            source_order: Arc::new(SourceOrder::new(plan, self.part.committed.as_ref(), &self.components)),
            branch_order: BranchOrder::of(plan, &self.components.registry),
        }
    }

    fn keep_fresh(&self, lookups: &LookupTables, stop: &CancellationToken) {
        for (name, lookup) in &self.part.plan.lookups {
            if let Some(every_ms) = lookup.refresh_ms
                && lookups.has(name)
            {
                let every = Duration::from_millis(every_ms.max(1));
                let registry = self.components.registry.clone();
                let tables = lookups.clone();
                tokio::spawn(tables.keep_fresh(name.clone(), lookup.clone(), every, registry, stop.clone()));
            }
        }
    }

    fn report(&self, report: Report) {
        if self.place.reports.send(report).is_err() {
            tracing::debug!("the control loop has ended before a member");
        }
    }
}

/// A running member.
struct MemberTasks {
    shared: Arc<Shared>,
    metrics: Arc<Metrics>,
    tasks: Tasks,
    inner: watch::Sender<Progress>,
    publishing: Option<JoinHandle<Result<()>>>,
}

impl MemberTasks {
    /// Forwards control loop updates until something fails or the member is stopped.
    async fn watch(
        &mut self,
        progress: &mut watch::Receiver<Progress>,
        stop: &CancellationToken,
    ) -> Result<()> {
        let mut injected = Epoch(0);
        loop {
            // Every branch is cancel-safe: queues and join sets keep what is not taken, a watch keeps its newest value.
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(()),
                error = self.tasks.failure() => return Err(error),
                published = joined(&mut self.publishing) => return published,
                () = changed(progress) => {
                    let next = progress.borrow_and_update().clone();
                    if next.inject > injected {
                        injected = next.inject;
                        // Changes from here on may miss the barrier, so they must be reported again.
                        self.shared.changed.store(false, Relaxed);
                    }
                    self.metrics.committed(next.committed);
                    self.inner.send_replace(next);
                }
            }
        }
    }
}

impl Drop for MemberTasks {
    fn drop(&mut self) {
        if let Some(publishing) = &self.publishing {
            publishing.abort();
        }
    }
}

/// Waits for a progress condition. Never returns once the control loop is gone, as a stop follows.
/// Cancel-safe.
async fn wait_for(
    progress: &mut watch::Receiver<Progress>,
    enough: impl FnMut(&Progress) -> bool,
) -> Progress {
    match progress.wait_for(enough).await.map(|p| p.clone()) {
        Ok(progress) => progress,
        Err(_) => std::future::pending().await,
    }
}

/// Waits for an update; never returns if the sender is gone. Cancel-safe.
async fn changed(progress: &mut watch::Receiver<Progress>) {
    if progress.changed().await.is_err() {
        std::future::pending().await
    }
}

/// Waits for the publisher to fail; never returns if none is running. Cancel-safe.
async fn joined(publishing: &mut Option<JoinHandle<Result<()>>>) -> Result<()> {
    match publishing {
        Some(handle) => handle.await.unwrap_or_else(|e| {
            Err(Error::runtime(codes::PUBLISH_PANICKED, "publishing an epoch ended in a panic").because(e))
        }),
        None => std::future::pending().await,
    }
}

fn event_times(plan: &Plan) -> BTreeMap<String, String> {
    plan.nodes
        .iter()
        .filter_map(|n| match &n.input {
            NodeInput::Source(source) => {
                source.event_time.as_ref().map(|e| (source.name.clone(), e.column.clone()))
            }
            NodeInput::Edges => None,
        })
        .collect()
}
