//! The control loop of an incarnation: executes what the epoch coordinator decides.

mod commit;
mod phases;
mod retention;
mod timing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::epoch::{Action, Coordinator, Event};
use conveyor_model::facts::stop::StopCause;
use conveyor_model::facts::{RunCounts, TaskCounts};
use conveyor_model::log::{Command, Committed, Outcome, Phase, Refusal};
use conveyor_model::manifest::ManifestRef;
use conveyor_model::plan::Plan;
use conveyor_model::progress::{Progress, Report};
use conveyor_model::{Epoch, Error, Incarnation, Result, RowCounters, TaskId, Watermark};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::backoff::Backoff;
use crate::carried::Carried;
use crate::crew::{Crew, Roll, tasks};
use crate::epoch_size::EpochSize;
use crate::failpoints::{self, pass};
use crate::metrics::EpochMetrics;
use crate::start::{self, Start};
use crate::{End, EpochComponents, GONE, Settings, codes};

/// How long to wait for the root cause after a member reports a lost neighbour.
const ECHO_WITHIN: Duration = Duration::from_secs(1);

/// The members' end of a control loop.
#[derive(Clone)]
pub struct Handle {
    /// Updates for the members; only the newest value matters.
    pub progress: watch::Receiver<Progress>,
    /// Reports from the members. A report that is still valid may be repeated.
    pub reports: mpsc::UnboundedSender<Report>,
}

/// The control loop's state.
pub struct Driver {
    plan: Arc<Plan>,
    plan_version: u64,
    plan_object: Option<ManifestRef>,
    incarnation: Incarnation,
    components: EpochComponents,
    settings: Settings,
    metrics: Arc<EpochMetrics>,
    coordinator: Coordinator,
    roll: Roll,
    progress: watch::Sender<Progress>,
    reports: mpsc::UnboundedReceiver<Report>,
    /// Reports received while waiting for one of another kind.
    backlog: VecDeque<Report>,
    committed: Option<Committed>,
    /// The last epoch before the pipeline was reset.
    forgotten: Option<Epoch>,
    /// Begun by an earlier control loop of this incarnation.
    pending: Option<Epoch>,
    /// Rows since the first epoch, by node.
    totals: BTreeMap<String, RowCounters>,
    /// See [`Manifest::run`](conveyor_model::manifest::Manifest::run).
    run: Option<RunCounts>,
    /// `run` is still the previous run of a job.
    follows_a_run: bool,
    /// See [`Manifest::missing_rows`](conveyor_model::manifest::Manifest::missing_rows).
    missing_rows: BTreeMap<String, u64>,
    /// An earlier control loop has started the tasks.
    is_adopted: bool,
    /// Dead letters since the first epoch, by node and code.
    rejected: BTreeMap<String, BTreeMap<String, u64>>,
    /// Rows committed by this control loop, by node.
    counters: BTreeMap<String, RowCounters>,
    watermark: Option<Watermark>,
    carried: Carried,
    /// What a rebuild has staged so far.
    unpublished: Vec<conveyor_model::manifest::NamedAck>,
    epoch_size: EpochSize,
    /// Cancelled if the requested drain is final.
    close: CancellationToken,
    state: State,
}

/// State that reports update.
#[derive(Default)]
struct State {
    /// Source tasks that have not ended.
    reading: BTreeSet<TaskId>,
    /// All source tasks.
    sources: BTreeSet<TaskId>,
    /// The epoch that each source task has acknowledged upstream.
    acknowledged: BTreeMap<TaskId, Epoch>,
    /// A source was stopped before its end.
    cut_short: bool,
    /// There is something for the next epoch to commit.
    changed: bool,
    /// Rows sent by edge, from the acks of the epoch under way.
    sent: BTreeMap<TaskId, Vec<(usize, u64)>>,
    /// Dead letters by code, from the same acks.
    codes: BTreeMap<TaskId, BTreeMap<String, u64>>,
    /// What else the tasks have counted in that epoch.
    counts: BTreeMap<TaskId, TaskCounts>,
    begun_us: u64,
    deadline: Option<Instant>,
    /// How long the last epoch has collected acks.
    took: Duration,
    /// The epoch being published: the rows of its busiest source task, and the time of its commit.
    publishing: Option<(u64, u64)>,
    paused: Option<Error>,
    /// The last epoch is committed.
    done: bool,
    epochs: u64,
    garbage: retention::Garbage,
    dead_letters: BTreeMap<String, u64>,
}

impl Driver {
    /// A control loop and the members' end of it.
    pub fn new(
        plan: Arc<Plan>,
        plan_version: u64,
        start: Start,
        crew: &Crew,
        components: EpochComponents,
        settings: Settings,
        metrics: Arc<EpochMetrics>,
    ) -> (Self, Handle) {
        let (sender, reports) = mpsc::unbounded_channel();
        let committed = start.committed.as_ref().map_or(Epoch(0), |c| c.epoch);
        let published = if crew.running { Epoch(0) } else { committed };
        let (progress, watched) = watch::channel(Progress {
            start: crew.running,
            drain: start.closes_windows,
            close_windows: start.closes_windows,
            committed,
            published,
            manifest: start.committed.as_ref().map(|c| Arc::new(c.manifest.clone())),
            ..Progress::default()
        });
        metrics.waits.set_clock(&components.clock);
        metrics.set_last_commit(start.manifest.as_ref());
        metrics.started(committed.0, components.clock.monotonic_us());
        let sources: BTreeSet<TaskId> = tasks(&plan).filter(|(_, reads)| *reads).map(|(id, _)| id).collect();
        let state = State { reading: sources.clone(), sources, changed: true, ..State::default() };
        let driver = Self {
            coordinator: Coordinator::new(tasks(&plan).map(|(id, _)| id)),
            roll: Roll::new(crew),
            is_adopted: crew.running,
            carried: Carried::new(&start, &plan, plan_version),
            unpublished: crate::rebuild::unpublished(&plan, start.manifest.as_ref()),
            epoch_size: EpochSize::new(Duration::from_millis(plan.checkpoint_interval_ms)),
            follows_a_run: start.manifest.as_ref().is_some_and(|m| m.finished),
            totals: start.manifest.as_ref().map(|m| m.totals.clone()).unwrap_or_default(),
            run: start.manifest.as_ref().and_then(|m| m.run.clone()),
            missing_rows: start.manifest.as_ref().map(|m| m.missing_rows.clone()).unwrap_or_default(),
            rejected: start.manifest.as_ref().map(|m| m.rejected.clone()).unwrap_or_default(),
            watermark: start.manifest.as_ref().and_then(|m| m.watermark),
            incarnation: start.incarnation,
            committed: start.committed,
            forgotten: start.forgotten,
            pending: start.pending,
            counters: BTreeMap::new(),
            backlog: VecDeque::new(),
            close: CancellationToken::new(),
            plan,
            plan_version,
            plan_object: start.plan,
            components,
            settings,
            metrics,
            progress,
            reports,
            state,
        };
        (driver, Handle { progress: watched, reports: sender })
    }

    /// Makes the requested drain final if `close` is cancelled by then. Only for members in this process, which
    /// all see an update at the same time.
    pub fn close_windows_if(&mut self, close: CancellationToken) {
        self.close = close;
    }

    /// Says that an earlier control loop has started the tasks, even if not all have reported that yet.
    pub fn set_adopted(&mut self) {
        self.is_adopted = true;
    }

    /// Rows committed by this control loop, by node.
    pub fn counters(&self) -> &BTreeMap<String, RowCounters> {
        &self.counters
    }

    /// Rows committed since the pipeline's first epoch, by node.
    pub fn totals(&self) -> &BTreeMap<String, RowCounters> {
        &self.totals
    }

    /// Dead letters committed by this control loop, by code.
    pub fn dead_letters(&self) -> &BTreeMap<String, u64> {
        &self.state.dead_letters
    }

    /// Epochs committed by this control loop.
    pub fn epochs(&self) -> u64 {
        self.state.epochs
    }

    /// Waits until all members have recovered and are running, then drives epochs to the end. Drop the future
    /// to abandon the incarnation immediately.
    ///
    /// # Errors
    /// The first fatal error.
    pub async fn drive(&mut self, drain: CancellationToken) -> Result<End> {
        self.assemble(&drain).await?;
        if let Some(pending) = self.pending.take() {
            self.abort(pending, "its control loop is gone").await?;
        }
        let mut ticks = interval_at(Instant::now() + self.first_interval(), self.interval());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while !self.state.done {
            if let Some(report) = self.backlog.pop_front() {
                self.on_report(report).await?;
                continue;
            }
            let deadline = self.state.deadline;
            let draining = self.progress.borrow().drain;
            // Every branch is cancel-safe: the queue keeps what is not taken, tokens and timers stay as they are.
            tokio::select! {
                biased;
                report = self.reports.recv() => self.on_report(there(report)).await?,
                () = drain.cancelled(), if !draining => self.drain(self.close.is_cancelled()),
                // Skip empty epochs, which would still write a manifest and a log entry.
                _ = ticks.tick(), if self.state.changed && self.coordinator.is_idle() => {
                    self.feed(Event::Due).await?;
                }
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    self.timed_out().await?;
                }
            }
        }
        self.await_published().await?;
        self.await_sources().await?;
        self.clean_up().await;
        Ok(match self.state.paused.take() {
            Some(error) => End::Paused(error),
            None if self.state.cut_short => End::Drained,
            None => End::Finished,
        })
    }

    /// Startup barrier: no member starts until all have recovered, and no epoch begins until all are running.
    async fn assemble(&mut self, drain: &CancellationToken) -> Result<()> {
        while !self.roll.are_running() {
            // Before the start, so that the sources of a drained start read nothing.
            if drain.is_cancelled() && !self.progress.borrow().drain {
                self.drain(self.close.is_cancelled());
            }
            if self.roll.have_recovered() && !self.progress.borrow().start {
                self.progress.send_modify(|p| p.start = true);
            }
            let draining = self.progress.borrow().drain;
            // Both are cancel-safe, as above.
            let report = tokio::select! {
                biased;
                report = self.reports.recv() => there(report),
                () = drain.cancelled(), if !draining => {
                    self.drain(self.close.is_cancelled());
                    continue;
                }
            };
            match report {
                Report::Recovered { member } => self.roll.recover(member),
                Report::Running { member } => self.roll.run(member),
                other => self.note(other).await?,
            }
        }
        Ok(())
    }

    /// Handles a report during a wait: immediately if it affects no epoch, otherwise by queueing it.
    async fn note(&mut self, report: Report) -> Result<()> {
        match report {
            Report::Published { member, epoch } => self.published(member, epoch).await,
            Report::Acknowledged { task, epoch } => {
                self.state.acknowledged.insert(task, epoch);
            }
            Report::Failed(error) => return Err(self.cause(error).await),
            other => self.backlog.push_back(other),
        }
        Ok(())
    }

    async fn on_report(&mut self, report: Report) -> Result<()> {
        match report {
            Report::Ack { epoch, ack, sent, codes, counts } => {
                if self.coordinator.collecting() == Some(epoch) {
                    self.state.sent.insert(ack.task, sent);
                    self.state.codes.insert(ack.task, codes);
                    self.state.counts.insert(ack.task, counts);
                }
                self.feed(Event::Ack(epoch, ack)).await
            }
            Report::Refused { epoch, task, why } => self.feed(Event::Refused(epoch, task, why)).await,
            Report::SourceEnded { task, whole } => {
                self.state.cut_short |= !whole;
                if !whole && !self.progress.borrow().drain {
                    // An earlier control loop began a drain, which may not have reached all sources.
                    self.drain(false);
                }
                let ended = self.state.reading.remove(&task) && self.state.reading.is_empty();
                if ended { self.feed(Event::Due).await } else { Ok(()) }
            }
            Report::Ratio(error) => {
                if self.state.paused.is_none() {
                    tracing::error!(%error, "too many rows fail; stopping after one more epoch");
                    self.state.paused = Some(error);
                    self.drain(false);
                }
                Ok(())
            }
            Report::Changed => {
                self.state.changed = true;
                Ok(())
            }
            Report::Full if self.coordinator.is_idle() => self.feed(Event::Due).await,
            Report::Full => {
                self.state.deadline = self.state.deadline.map(|_| Instant::now() + self.timeout());
                Ok(())
            }
            Report::Recovered { .. } | Report::Running { .. } => Ok(()),
            other @ (Report::Acknowledged { .. } | Report::Published { .. } | Report::Failed(_)) => {
                self.note(other).await
            }
        }
    }

    /// Finds the root cause. A lost neighbour is only a symptom, and another member may yet report why.
    async fn cause(&mut self, first: Error) -> Error {
        if first.code() != GONE {
            return first;
        }
        let told = async {
            loop {
                if let Report::Failed(error) = there(self.reports.recv().await)
                    && error.code() != GONE
                {
                    return error;
                }
            }
        };
        tokio::time::timeout(ECHO_WITHIN, told).await.unwrap_or(first)
    }

    fn drain(&mut self, close: bool) {
        self.progress.send_modify(|p| (p.drain, p.close_windows) = (true, p.close_windows || close));
    }

    async fn timed_out(&mut self) -> Result<()> {
        self.state.deadline = None;
        match self.coordinator.collecting() {
            Some(epoch) => self.feed(Event::TimedOut(epoch)).await,
            None => Ok(()),
        }
    }

    /// Feeds an event to the coordinator and executes its actions, repeating with their results.
    async fn feed(&mut self, event: Event) -> Result<()> {
        let mut todo: VecDeque<Action> = self.coordinator.on(event).into();
        while let Some(action) = todo.pop_front() {
            if self.state.done {
                return Ok(());
            }
            if let Some(next) = self.execute(action).await? {
                todo.extend(self.coordinator.on(next));
            }
        }
        Ok(())
    }

    async fn execute(&mut self, action: Action) -> Result<Option<Event>> {
        match action {
            Action::Begin => {
                // Changes from here on may miss the barrier and need another epoch.
                self.state.changed = false;
                self.begin().await.map(Some)
            }
            Action::Inject(epoch) => {
                self.state.sent.clear();
                self.state.codes.clear();
                self.state.counts.clear();
                self.state.begun_us = self.components.clock.monotonic_us();
                self.state.deadline = Some(Instant::now() + self.timeout());
                self.progress.send_modify(|p| p.inject = epoch);
                Ok(None)
            }
            Action::Commit(epoch, acks) => {
                self.stop_timing();
                self.commit(epoch, acks).await?;
                Ok(Some(Event::Committed(epoch)))
            }
            Action::Abort(epoch, why) => {
                self.stop_timing();
                self.abort(epoch, &why).await?;
                Ok(Some(Event::Aborted(epoch)))
            }
            // The commit has already notified the members.
            Action::Publish(_) => Ok(None),
            Action::Degrade(why) => {
                // The log itself goes back to `Running` with the next commit.
                self.record_phase(Phase::Degraded, &StopCause::Described(why)).await;
                Ok(None)
            }
        }
    }

    async fn begin(&mut self) -> Result<Event> {
        pass(failpoints::BEGIN_BEFORE)?;
        let command =
            Command::BeginEpoch { pipeline: self.plan.pipeline.clone(), incarnation: self.incarnation };
        let epoch = match self.propose(command).await? {
            // Already pending under our own token: the response to an earlier attempt was lost.
            Outcome::Begun(epoch) | Outcome::Refused(Refusal::EpochPending(epoch)) => epoch,
            other => return Err(refused("a new epoch", &other)),
        };
        pass(failpoints::BEGIN_AFTER)?;
        Ok(Event::Begun(epoch))
    }

    async fn abort(&mut self, epoch: Epoch, why: &str) -> Result<()> {
        tracing::warn!(%epoch, %why, "epoch aborted; its rows go into the next one");
        self.metrics.failed();
        self.state.changed = true;
        let command = Command::AbortEpoch {
            pipeline: self.plan.pipeline.clone(),
            incarnation: self.incarnation,
            epoch,
            at_us: self.components.clock.wall_us(),
        };
        match self.propose(command).await? {
            Outcome::Done | Outcome::Refused(Refusal::NotPending { .. }) => {}
            other => return Err(refused("aborting an epoch", &other)),
        }
        self.progress.send_modify(|p| p.aborted = epoch);
        Ok(())
    }

    /// Proposes a command, retrying indefinitely. Callers must tolerate a lost response.
    async fn propose(&mut self, command: Command) -> Result<Outcome> {
        let mut backoff = Backoff::patient();
        loop {
            match self.components.log.propose(command.clone()).await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => self.pause(backoff.after(error)?).await?,
            }
        }
    }

    /// Waits, unless a member fails meanwhile.
    async fn pause(&mut self, delay: Duration) -> Result<()> {
        let end = Instant::now() + delay;
        loop {
            // Both are cancel-safe, as above.
            tokio::select! {
                biased;
                report = self.reports.recv() => self.note(there(report)).await?,
                () = sleep_until(end) => return Ok(()),
            }
        }
    }

    async fn is_committed(&self, epoch: Epoch) -> Result<bool> {
        let state = start::read(self.components.log.as_ref(), &self.plan.pipeline).await?;
        Ok(state.committed.is_some_and(|c| c.epoch == epoch && c.incarnation == self.incarnation))
    }

    fn newest(&self) -> Epoch {
        self.committed.as_ref().map_or(Epoch(0), |c| c.epoch)
    }
}

/// Unwraps a received report. A closed queue means that all members have vanished.
fn there(report: Option<Report>) -> Report {
    report.unwrap_or_else(|| {
        Report::Failed(Error::runtime(codes::MEMBERS_GONE, "all members of the incarnation are gone"))
    })
}

fn refused(what: &str, outcome: &Outcome) -> Error {
    match outcome {
        Outcome::Refused(why @ Refusal::Fenced { .. }) => Error::fenced(
            codes::FENCED,
            format!("the log refused {what}"),
        )
        .because(why.clone())
        .help(
            "another process runs this pipeline now; this one has stopped without committing anything more",
        ),
        Outcome::Refused(why) => {
            Error::fenced(codes::LOG_REFUSED, format!("the log refused {what}")).because(why.clone())
        }
        other => Error::runtime(codes::LOG_ANSWER, format!("the log answered {other:?} to {what}")),
    }
}
