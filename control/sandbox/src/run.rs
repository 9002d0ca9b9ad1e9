//! One run in a sandbox: the control loop, all tasks, and the script that directs them.

use std::sync::Arc;

use conveyor_engine::{Config, EngineComponents, MemberContext, Metrics, Portion};
use conveyor_epoch::{Crew, Driver, EpochComponents, Handle, Settings, Start};
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::connector::Registry;
use conveyor_model::log::{Command, Log as _};
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{NodeInput, Plan};
use conveyor_model::progress::{Progress, Report};
use conveyor_model::secret::{SecretRef, Secrets};
use conveyor_model::{Epoch, Error, Result};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::input::{Feed, Sources};
use crate::{DUMMY_SECRET, MemoryBudget, SPEC, Sandbox, codes};

/// A checkpoint interval that no run reaches.
const NEVER_MS: u64 = 86_400_000;

/// What a run does.
#[derive(Debug, Clone)]
pub struct Run {
    /// Done in order.
    pub script: Vec<Action>,
    /// What follows the script.
    pub end: End,
    /// Most rows of a batch that a source reads.
    pub batch_rows: usize,
    /// The memory of all state.
    pub budget: MemoryBudget,
    /// Whether senders combine rows for an `aggregate`.
    pub combine: bool,
}

impl Default for Run {
    fn default() -> Self {
        Self {
            script: Vec::new(),
            end: End::Input,
            batch_rows: BATCH_ROWS,
            budget: MemoryBudget::default(),
            combine: true,
        }
    }
}

/// One line of a script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Reads on in a split. It does nothing if the plan does not read the split, or is already that far.
    Read {
        /// The source.
        source: String,
        /// The index of the split.
        split: usize,
        /// The position before which it stops.
        upto: usize,
    },
    /// Ends an epoch, and waits until it is published.
    Checkpoint,
}

/// How a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The remaining rows are read and the sources end, also those of a stream.
    Input,
    /// What was read is committed, and windows stay open.
    Drain,
    /// A drain that closes all windows.
    Final,
    /// At once: what was read since the last checkpoint is lost.
    Kill,
}

/// What a run leaves in addition to rows.
pub struct Outcome {
    /// The manifest of each epoch that it committed.
    pub epochs: Vec<Manifest>,
    /// The counters of its nodes and edges.
    pub metrics: Arc<Metrics>,
}

impl Sandbox {
    /// Runs a plan from the last committed epoch, on the caller's runtime. A plan that differs from the last one is an edit.
    /// `idleTimeout`, `maxLag`, `refresh` and `dlq.maxRatio` do not apply, since they depend on time.
    pub async fn run(&self, plan: &Plan, run: &Run) -> Result<Outcome> {
        let mut registry = Registry { lookups: self.registry.lookups.clone(), ..Registry::default() };
        let plan = Arc::new(self.isolate(plan.clone(), &mut registry));
        let metrics = Arc::new(Metrics::new(&plan));
        let (mut driver, handle, part) = self.start(&plan).await?;
        let (feed, drain, stop) =
            (watch::Sender::default(), CancellationToken::new(), CancellationToken::new());
        if run.end == End::Final {
            driver.close_windows_if(drain.clone());
        }
        let Handle { progress, reports } = handle.clone();
        registry.add_source(Sources {
            inputs: self.inputs.clone(),
            feed: feed.clone(),
            progress: progress.clone(),
        });
        let components = self.components(registry, Arc::new(DummySecrets));
        let place = MemberContext {
            compute: tokio::runtime::Handle::current(),
            progress,
            reports,
            stop: stop.clone(),
        };
        let mut script = Script { sandbox: self, plan: &plan, feed, handle, epochs: Vec::new() };
        let directed = async {
            let _stop = stop.drop_guard();
            // Neither is polled again, so they need not be cancel-safe.
            tokio::select! {
                biased;
                end = driver.drive(drain.clone()) => match end? {
                    conveyor_epoch::End::Paused(error) => Err(error),
                    _ => script.note_epoch().await,
                },
                killed = script.follow(run, &drain) => killed,
            }
        };
        let member = Box::pin(conveyor_engine::work(part, components, run.config(), metrics.clone(), place));
        tokio::join!(Box::pin(directed), member).0?;
        Ok(Outcome { epochs: script.epochs, metrics })
    }

    /// Begins an incarnation: its control loop, and the part of its only member.
    pub(crate) async fn start(&self, plan: &Arc<Plan>) -> Result<(Driver, Handle, Portion)> {
        let version = self.apply(plan).await?;
        let control = EpochComponents {
            log: self.log.clone(),
            manifests: self.store.clone(),
            clock: self.clock.clone(),
        };
        let start = Start::fence(plan, version, &control, SPEC.name).await?;
        let part = Portion::whole(plan, version, &start);
        let crew = Crew { members: 1, publishers: [part.member].into(), running: false };
        let (driver, handle) =
            Driver::new(plan.clone(), version, start, &crew, control, Settings::default(), Arc::default());
        Ok((driver, handle, part))
    }

    pub(crate) fn components(&self, registry: Registry, secrets: Arc<dyn Secrets>) -> EngineComponents {
        EngineComponents {
            registry,
            manifests: self.store.clone(),
            state: self.store.clone(),
            dlq: Arc::new(self.output.clone()),
            clock: self.clock.clone(),
            secrets,
            seed: None,
            before: None,
            exchange: None,
        }
    }

    /// Replaces the connectors of a plan, and removes what depends on time.
    fn isolate(&self, mut plan: Plan, registry: &mut Registry) -> Plan {
        self.output.replace_sinks(&mut plan, registry);
        registry.add_lookup(self.inputs.clone());
        remove_timers(&mut plan);
        plan.lookups.values_mut().for_each(|lookup| lookup.connector = SPEC.name.to_owned());
        for node in &mut plan.nodes {
            let NodeInput::Source(source) = &mut node.input else { continue };
            source.connector = SPEC.name.to_owned();
        }
        plan
    }

    /// Makes a plan the current one, and returns its version.
    async fn apply(&self, plan: &Plan) -> Result<u64> {
        let state = self.log.read(&plan.pipeline).await?.unwrap_or_default();
        let (pipeline, plan) = (plan.pipeline.clone(), self.store.put_plan(plan).await?);
        if state.plan.as_ref() == Some(&plan) {
            return Ok(state.version);
        }
        let expect_version = state.version;
        let put =
            Command::PutPlan { pipeline, plan, expect_version, expect_epoch: None, reset: false, at_us: 0 };
        // The start fails if the log has another version.
        self.log.propose(put).await.map(|_| expect_version + 1)
    }
}

/// Waits until a later epoch is published. An aborted one is an error, since no timer would begin another.
pub(crate) async fn published(progress: &mut watch::Receiver<Progress>, after: Epoch) -> Result<()> {
    let ended = progress.wait_for(|now| now.published > after || now.aborted.0 > 0).await;
    match ended.expect("the control loop outlives the script").aborted.0 {
        0 => Ok(()),
        epoch => Err(Error::runtime(codes::TEST_ABORTED, format!("epoch {epoch} was aborted"))
            .help("the warning before this one has the cause")),
    }
}

/// Removes the settings that depend on time.
pub(crate) fn remove_timers(plan: &mut Plan) {
    (plan.checkpoint_interval_ms, plan.dlq.max_ratio) = (NEVER_MS, 1.0);
    plan.lookups.values_mut().for_each(|lookup| lookup.refresh_ms = None);
    for node in &mut plan.nodes {
        if let NodeInput::Source(source) = &mut node.input
            && let Some(time) = &mut source.event_time
        {
            (time.idle_timeout_ms, time.max_lag_ms) = (None, None);
        }
    }
}

impl Run {
    fn config(&self) -> Config {
        let (batch_rows, room) = (self.batch_rows.max(1), self.budget.clone());
        Config { batch_rows, coalesce_rows: batch_rows, room, combine: self.combine, ..Config::default() }
    }
}

struct Script<'a> {
    sandbox: &'a Sandbox,
    plan: &'a Plan,
    feed: watch::Sender<Feed>,
    handle: Handle,
    epochs: Vec<Manifest>,
}

impl Script<'_> {
    /// Returns only if the run is to stop at once.
    async fn follow(&mut self, run: &Run, drain: &CancellationToken) -> Result<()> {
        // A subtask without splits holds back the watermark until its first read.
        let readers: u32 = self.sources().map(|(_, subtasks)| subtasks).sum();
        self.until(|feed| feed.started == readers).await;
        let rest = if run.end == End::Input { self.sandbox.read_all() } else { Vec::new() };
        for action in run.script.iter().chain(&rest) {
            match action {
                Action::Read { source, split, upto } => self.read(source, *split, *upto).await,
                Action::Checkpoint => self.checkpoint().await?,
            }
        }
        match run.end {
            End::Input => self.feed.send_modify(|feed| feed.ended = true),
            End::Drain | End::Final => drain.cancel(),
            End::Kill => return Ok(()),
        }
        // The control loop ends the run, unless the last epoch is aborted.
        published(&mut self.handle.progress, Epoch(u64::MAX)).await
    }

    /// The sources of the plan, with their parallelism.
    fn sources(&self) -> impl Iterator<Item = (&str, u32)> {
        self.plan.sources().map(|(node, source)| (source.name.as_str(), node.parallelism))
    }

    async fn until(&self, holds: impl FnMut(&Feed) -> bool) {
        drop(self.feed.subscribe().wait_for(holds).await.expect("the script has a sender"));
    }

    async fn read(&self, source: &str, split: usize, upto: usize) {
        if self.sources().any(|(name, _)| name == source) && split < self.sandbox.inputs.sources[source].len()
        {
            self.feed.send_modify(|feed| feed.wanted = Some((source.to_owned(), split, upto)));
            self.until(|feed| feed.wanted.is_none()).await;
        }
    }

    async fn checkpoint(&mut self) -> Result<()> {
        let last = self.handle.progress.borrow().committed;
        assert!(self.handle.reports.send(Report::Full).is_ok(), "the control loop outlives the script");
        published(&mut self.handle.progress, last).await?;
        self.note_epoch().await
    }

    async fn note_epoch(&mut self) -> Result<()> {
        let newest = self.handle.progress.borrow().manifest.clone().expect("an epoch is committed");
        self.epochs.push(self.sandbox.store.read(&self.plan.pipeline, &newest).await?);
        Ok(())
    }
}

struct DummySecrets;

impl Secrets for DummySecrets {
    fn resolve(&self, _: &SecretRef) -> Result<Vec<u8>> {
        Ok(DUMMY_SECRET.into())
    }
}
