//! Drives one incarnation: starts or adopts it, sends progress to its members, and records how it ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conveyor_compile::targets::Targets;
use conveyor_epoch::{Driver, End, EpochMetrics, Start};
use conveyor_model::connector::Registry;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::Phase;
use conveyor_model::manifest::ManifestRef;
use conveyor_model::plan::{NodeInput, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::{Error, Incarnation, PipelineId, Result, RowCounters};
use conveyor_store::Store;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::assignment::Assignment;
use crate::codes;
use crate::deployment::{Deployment, SharedDeployment};
use crate::sidecars::Outboxes;

/// Identifies a run of a pipeline.
pub(crate) type RunId = u64;

/// Events from the control loop's background tasks.
pub(crate) enum Event {
    /// The log has issued the incarnation, so members can be deployed.
    Began { pipeline: PipelineId, run: RunId, deployment: SharedDeployment },
    /// A plan has come from the store.
    Loaded { pipeline: PipelineId, reference: ManifestRef, plan: Result<Arc<Plan>> },
    /// The log has responded to a phase change.
    Noted { pipeline: PipelineId },
    /// This router reaches the store, for which a member on this sidecar waits.
    StoreAnswers { pipeline: PipelineId, run: RunId, sidecar: String },
    /// It is over.
    Ended { pipeline: PipelineId, run: RunId, end: Ended },
}

/// How a run ended.
pub(crate) struct Ended {
    /// `None` if it was abandoned deliberately.
    pub(crate) result: Option<Result<()>>,
    /// It has committed at least one epoch.
    pub(crate) progressed: bool,
}

/// Where a run begins.
pub(crate) enum StartMode {
    /// Start a new incarnation, with the reason unless the pipeline's history already gives it.
    Start(String),
    /// Adopt the log's incarnation; `running` if all members have reported that they are.
    Adopt { running: bool },
}

/// All that a run needs.
pub(crate) struct Job {
    pub(crate) run: RunId,
    pub(crate) how: StartMode,
    pub(crate) plan: Arc<Plan>,
    pub(crate) reference: ManifestRef,
    pub(crate) assignment: Assignment,
    pub(crate) components: conveyor_epoch::EpochComponents,
    pub(crate) store: Arc<Store>,
    pub(crate) registry: Registry,
    pub(crate) settings: conveyor_epoch::Settings,
    pub(crate) metrics: Arc<EpochMetrics>,
    pub(crate) boxes: Outboxes,
    pub(crate) events: mpsc::Sender<Event>,
    pub(crate) drain: CancellationToken,
    pub(crate) stop: CancellationToken,
    /// The format version that members may write.
    pub(crate) level: u32,
    /// Timeout for all members to recover.
    pub(crate) recovered_within: Duration,
}

impl Job {
    /// Runs until the end, or until it is stopped.
    pub(crate) async fn run(self) {
        let pipeline = self.plan.pipeline.clone();
        let mut progressed = false;
        let mut starts_over = false;
        let work = async {
            starts_over = self.prepare().await?;
            self.drive(&mut progressed).await
        };
        let result = self.stop.run_until_cancelled(work).await;
        // Otherwise a rebuild that always fails at the same row would be restarted without end.
        progressed &= !starts_over || !matches!(result, Some(Err(_)));
        let ended = Event::Ended { pipeline, run: self.run, end: Ended { result, progressed } };
        // Without a receiver the term is over.
        self.events.send(ended).await.ok();
    }

    /// Returns whether it is a rebuild that starts from the beginning.
    async fn prepare(&self) -> Result<bool> {
        let StartMode::Start(_) = self.how else { return Ok(false) };
        let (log, targets) = (
            self.components.log.as_ref(),
            Targets { registry: &self.registry, clock: &self.components.clock },
        );
        conveyor_compile::rebuild::prepare_start(
            log,
            &self.store,
            targets,
            &self.plan,
            self.assignment.version,
        )
        .await
    }

    async fn drive(&self, progressed: &mut bool) -> Result<()> {
        let version = self.assignment.version;
        let (start, running) = match &self.how {
            StartMode::Start(why) => {
                let text = self.assignment.to_text();
                (Start::fence_because(&self.plan, version, &self.components, &text, why).await?, false)
            }
            StartMode::Adopt { running } => {
                (Start::adopt(&self.plan, version, &self.components).await?, *running)
            }
        };
        let incarnation = start.incarnation;
        let roll = Deployment::roll(&self.assignment, &self.plan, running);
        let (mut driver, handle) = Driver::new(
            self.plan.clone(),
            version,
            start.clone(),
            &roll,
            self.components.clone(),
            self.settings.clone(),
            self.metrics.clone(),
        );
        if matches!(self.how, StartMode::Adopt { .. }) {
            driver.set_adopted();
        }
        let (mut progress, last, mut starts) =
            (handle.progress.clone(), handle.progress.clone(), handle.progress.clone());
        let deployment = Arc::new(Deployment::new(
            self.plan.clone(),
            self.reference.clone(),
            self.assignment.clone(),
            &start,
            self.level,
            handle,
        ));
        let began = Event::Began {
            pipeline: self.plan.pipeline.clone(),
            run: self.run,
            deployment: deployment.clone(),
        };
        self.events.send(began).await.map_err(|_| Error::runtime(codes::TERM_OVER, "the term is over"))?;
        let first = progress.borrow().committed;
        let tell = async {
            while progress.changed().await.is_ok() {
                let newest = progress.borrow_and_update().clone();
                deployment.update_all(&newest, &self.boxes);
            }
            // The driver's end of the channel lives as long as the driver.
            std::future::pending::<()>().await;
        };
        // Stopping drops this future at any point, so commits are recorded as they happen.
        let seen = async {
            last.clone().wait_for(|p| p.committed > first).await.is_ok().then(|| *progressed = true);
            std::future::pending::<()>().await;
        };
        let late = async {
            if timeout(self.recovered_within, starts.wait_for(|p| p.start)).await.is_err() {
                return start_timeout(self.recovered_within);
            }
            std::future::pending().await
        };
        let end = tokio::select! {
            end = driver.drive(self.drain.clone()) => end,
            late = late => return Err(late),
            () = tell => return Ok(()),
            () = seen => return Ok(()),
        };
        self.note(&driver, incarnation, end?).await;
        Ok(())
    }

    /// The cause of the pause that a user has requested. Any other drain is a handover, possibly an earlier leader's.
    async fn pause_cause(&self) -> Option<StopCause> {
        let state = self.components.log.read(&self.plan.pipeline).await.ok()??;
        let cause = match StopCause::of(&state) {
            StopCause::Unstated => StopCause::Drained,
            cause => cause,
        };
        matches!(state.phase, Phase::Draining | Phase::Paused).then_some(cause)
    }

    /// Records the end in the log. If that fails, the pipeline is still marked to run and is retried.
    async fn note(&self, driver: &Driver, incarnation: Incarnation, end: End) {
        let pipeline = &self.plan.pipeline;
        if let End::Paused(error) = end {
            tracing::warn!(%pipeline, %incarnation, %error, "the pipeline is paused");
            return driver.set_paused(&error).await;
        }
        tracing::info!(%pipeline, %incarnation, ?end, "the pipeline has ended");
        match end {
            End::Finished => {
                let failure = if is_rebuild(&self.plan) {
                    driver.rebuild_failure()
                } else {
                    too_many_failed(&self.plan, driver.counters())
                };
                match failure.or_else(|| driver.step_ratio_failure()) {
                    Some(error) => driver.set_failed_at_end(&error).await,
                    None => driver.record_phase(Phase::Finished, &StopCause::Finished).await,
                }
            }
            _ => {
                if let Some(cause) = self.pause_cause().await {
                    driver.record_phase(Phase::Paused, &cause).await;
                }
            }
        }
    }
}

/// Checks an ended job's failure ratio, which members enforce only after many rows. One row may leave dead
/// letters on several branches, so this uses the fewest rows that could have produced them.
fn too_many_failed(plan: &Plan, counters: &BTreeMap<String, RowCounters>) -> Option<Error> {
    if let Some(error) =
        crate::failed_results::check(plan, |node| counters.get(node).copied().unwrap_or_default())
    {
        return Some(error);
    }
    let of = |sources: bool| {
        let nodes = plan.nodes.iter().filter(move |n| matches!(n.input, NodeInput::Source(_)) == sources);
        nodes.filter_map(|node| counters.get(&node.name))
    };
    let read: u64 = of(true).map(|c| c.rows_in).sum();
    let read = of(false).map(|c| c.produced).fold(read, u64::max);
    let letters =
        of(true).map(|c| c.dead_letters).sum::<u64>() + of(false).map(|c| c.dead_letters).max().unwrap_or(0);
    let failed = letters.saturating_sub(counters.values().map(|c| c.expanded).sum()).min(read);
    (failed as f64 > plan.dlq.max_ratio * read as f64).then(|| {
        let (allowed, PipelineId { namespace, name }) = (100.0 * plan.dlq.max_ratio, &plan.pipeline);
        let folds = plan.nodes.iter().flat_map(|node| &node.steps).any(|step| step.folds_rows());
        let again = if folds { "read the input again with `--reset`" } else { "replay them" };
        Error::runtime(codes::DLQ_RATIO, format!("at least {failed} of {read} rows failed, and dlq.maxRatio allows {allowed:.1} %"))
            .help(format!("the other rows were written. Inspect the dead letters (`conveyorctl dlq show --pipeline {name} -n {namespace}`), \
             fix the manifest and {again}, or raise dlq.maxRatio"))
    })
}

/// The error for a start that times out because a member reports neither recovery nor failure.
fn start_timeout(within: Duration) -> Error {
    Error::unavailable(codes::START_LATE, format!("not all of its tasks have recovered within {within:?}"))
        .help("see the sidecars' logs; it is restarted with twice the timeout")
}
