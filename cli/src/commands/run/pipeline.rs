//! One pipeline of a run: its current plan and counters, and how it is executed.

use std::sync::Arc;

use conveyor_compile::rebuild;
use conveyor_compile::targets::Targets;
use conveyor_engine::state::MemoryBudget;
use conveyor_engine::{Config, Metrics, Shutdown, Summary, run_final};
use conveyor_epoch::step_ratio;
use conveyor_model::connector::Registry;
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::Plan;
use conveyor_model::{Error, PipelineId, Result};
use conveyor_sidecar::Clients;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::accept::Effects;
use super::windows::{Windows, last_epoch};
use crate::machine::Machine;
use crate::node::Node;

/// What the pipelines of a run share.
pub(super) struct Resources<'a> {
    pub(super) node: &'a Node,
    pub(super) registry: &'a Registry,
    pub(super) clients: Option<&'a Clients>,
    pub(super) room: MemoryBudget,
    /// Cancelled when the process is drained under `--final`. A pause or an edit closes no window.
    pub(super) close: CancellationToken,
}

/// A pipeline. It starts once, unless it is planned again or the dashboard restarts it.
pub(super) struct PipelineRun {
    pub(super) id: PipelineId,
    pub(super) effects: Effects,
    current: Arc<Mutex<Start>>,
}

/// One start of a pipeline.
#[derive(Clone)]
pub(super) struct Start {
    /// Differs from start to start within this process.
    pub(super) number: u64,
    pub(super) plan: Arc<Plan>,
    pub(super) version: u64,
    pub(super) metrics: Arc<Metrics>,
    /// Empty until it has ended.
    pub(super) windows: Windows,
    /// The start continues from a checkpoint.
    pub(super) is_later_run: bool,
    /// The checkpoint that has ended a job whose steps are checked against `dlq.maxRatio`.
    last: Option<Arc<Manifest>>,
}

impl Start {
    fn new(number: u64, plan: Arc<Plan>, version: u64) -> Self {
        Self {
            number,
            metrics: Arc::new(Metrics::new(&plan)),
            plan,
            version,
            windows: Windows::default(),
            is_later_run: false,
            last: None,
        }
    }

    /// The summary as text.
    pub(super) fn summary(&self, done: &Summary) -> String {
        crate::summary::text_with(&self.plan, done, self.ratio_error(done).as_ref())
    }

    /// The error of a job that has ended with too many dead letters.
    pub(super) fn ratio_error(&self, done: &Summary) -> Option<Error> {
        crate::summary::ratio_error(&self.plan, done)
            .or_else(|| step_ratio::failure(&self.plan, self.last.as_ref()?.run.as_ref()?))
    }
}

impl PipelineRun {
    pub(super) fn new(plan: Plan, version: u64, effects: Effects) -> Self {
        Self {
            id: plan.pipeline.clone(),
            effects,
            current: Arc::new(Mutex::new(Start::new(0, Arc::new(plan), version))),
        }
    }

    pub(super) fn current(&self) -> Start {
        self.current.lock().clone()
    }

    pub(super) fn progress(&self) -> (PipelineId, crate::progress::CurrentMetrics) {
        let current = self.current.clone();
        (self.id.clone(), Box::new(move || current.lock().metrics.clone()))
    }

    /// Prepares another start, with new counters.
    pub(super) fn prepare(&self, plan: Arc<Plan>, version: u64) {
        let mut current = self.current.lock();
        *current = Start::new(current.number + 1, plan, version);
    }

    pub(super) async fn run(&self, resources: &Resources<'_>, shutdown: Shutdown) -> Result<Summary> {
        let (Start { plan, version, metrics, .. }, node) = (self.current(), resources.node);
        let mut components = node.components(&plan, resources.registry.clone())?;
        let targets = Targets { registry: resources.registry, clock: &components.clock };
        rebuild::prepare_start(node.log.as_ref(), &node.store, targets, &plan, version).await?;
        components.before = node.before(&plan, version).await?;
        if let Some(clients) = resources.clients {
            clients.connect(&mut components);
        }
        let config = Config {
            worker_threads: Machine::here().cores(),
            room: resources.room.clone(),
            ..Config::default()
        };
        let is_later_run = node.log.read(&self.id).await?.is_some_and(|state| state.committed.is_some());
        self.current.lock().is_later_run = is_later_run;
        let earlier = last_epoch(node, &plan).await?.filter(|epoch| epoch.finished);
        let (log, close) = (node.log.clone(), resources.close.clone());
        let done =
            run_final(plan.clone(), version, log, components, config, metrics, shutdown, close).await?;
        // An immediate stop must not wait for the store.
        if (done.finished || done.drained)
            && let Some(epoch) = last_epoch(node, &plan).await?
        {
            self.current.lock().windows =
                Windows::new(&plan, resources.registry, &done, &epoch, earlier.as_ref());
        }
        if done.finished
            && plan.facts.ratio_of_step
            && let Some(committed) = node.log.read(&self.id).await?.and_then(|state| state.committed)
        {
            let last = node.store.read(&self.id, &committed.manifest).await?;
            self.current.lock().last = Some(last.into());
        }
        Ok(done)
    }
}

/// The current counters of these pipelines.
pub(super) fn metrics(all: &[PipelineRun]) -> Vec<(PipelineId, Arc<Metrics>)> {
    all.iter().map(|one| (one.id.clone(), one.current().metrics)).collect()
}
