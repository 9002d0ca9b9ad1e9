//! Rows and busy time of each stage: a source, step or sink, whether or not it shares its task with others.

use std::fmt;
use std::sync::{Arc, OnceLock, Weak};

use conveyor_model::plan::Node;
use conveyor_model::source::{Backlog, BacklogGauge};
use conveyor_model::step::Step;
use conveyor_model::step_status::StepStatus;
use conveyor_model::telemetry::{Stage, Trace, exporter};
use conveyor_model::{Batch, Clock, Epoch, PipelineId};
use parking_lot::Mutex;

use super::latency::Latency;
use super::sampler::Sampler;
use super::span::OpenSpan;

/// One stage's counters at one moment, summed over its subtasks in this process.
#[derive(Debug, Clone, Default, PartialEq)]
#[non_exhaustive]
pub struct StageSnapshot {
    /// As in [`Node::stage_ids`].
    pub id: String,
    /// Rows read or received.
    pub rows_in: u64,
    /// Rows emitted or written.
    pub rows_out: u64,
    /// Rows that became dead letters here, or in the condition of an edge that starts here.
    pub errors: u64,
    /// For each subtask, how long the stage has held it up, including work in progress. Waits for input or credit
    /// do not count.
    pub busy_seconds: Vec<f64>,
    /// For a source: its unread input.
    pub backlog: Backlog,
    /// For a source: from reading the first row of the last committed epoch to that commit, if it had rows.
    pub latency_seconds: Option<f64>,
    /// Rows that were late here, whether they became dead letters or were dropped.
    pub late_rows: u64,
    /// For an `aggregate`, `top` or `join`: its state at the last barrier.
    pub status: Option<StepStatus>,
    /// Its windows are sessions.
    pub sessions: bool,
}

/// The clock of the tasks, which is known once their member starts. Clones share it.
#[derive(Clone, Default)]
pub(super) struct TaskClock(Arc<OnceLock<Arc<dyn Clock>>>);

impl TaskClock {
    pub(super) fn set(&self, clock: &Arc<dyn Clock>) {
        self.0.get_or_init(|| clock.clone());
    }

    pub(super) fn wall_us(&self) -> i64 {
        self.0.get().map_or(0, |clock| clock.wall_us())
    }

    pub(super) fn now_us(&self) -> u64 {
        self.0.get().map_or(0, |clock| clock.monotonic_us())
    }
}

impl fmt::Debug for TaskClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TaskClock")
    }
}

/// A stage with a meter for each subtask.
#[derive(Debug)]
pub(super) struct StageMetrics {
    pub(super) id: String,
    pub(super) sampler: Arc<Sampler>,
    pub(super) meters: Vec<StageMeter>,
    sessions: bool,
}

impl StageMetrics {
    pub(super) fn new(id: String, pipeline: &PipelineId, node: &Node, clock: &TaskClock) -> Self {
        let sampler = Arc::<Sampler>::default();
        let step = node.steps.iter().find(|step| id.strip_prefix("step:") == Some(&step.id));
        let name = step.map_or_else(|| id.replacen(':', " ", 1), |step| format!("step {}", step.name));
        let meter = |subtask| StageMeter {
            stage: Arc::new(Stage {
                pipeline: pipeline.to_string(),
                id: id.clone(),
                name: name.clone(),
                subtask,
            }),
            clock: clock.clone(),
            sampler: sampler.clone(),
            state: Arc::default(),
        };
        let sessions = step.is_some_and(Step::has_sessions);
        Self { meters: (0..node.parallelism).map(meter).collect(), id, sampler, sessions }
    }

    /// The sum over these subtasks; `None` if there are none.
    pub(super) fn snapshot(&self, subtasks: impl Iterator<Item = usize>) -> Option<StageSnapshot> {
        let sum = subtasks.map(|subtask| self.meters[subtask].snapshot()).reduce(|a, b| StageSnapshot {
            id: a.id,
            rows_in: a.rows_in + b.rows_in,
            rows_out: a.rows_out + b.rows_out,
            errors: a.errors + b.errors,
            busy_seconds: [a.busy_seconds, b.busy_seconds].concat(),
            backlog: a.backlog.plus(b.backlog),
            latency_seconds: a.latency_seconds.into_iter().chain(b.latency_seconds).reduce(f64::max),
            late_rows: a.late_rows + b.late_rows,
            status: a.status.into_iter().chain(b.status).reduce(|a, b| a.plus(b, self.sessions)),
            sessions: self.sessions,
        })?;
        Some(StageSnapshot { id: self.id.clone(), sessions: self.sessions, ..sum })
    }
}

/// Measures one subtask of a stage. Clones share their state; the default one is never reported.
#[derive(Debug, Clone, Default)]
pub(crate) struct StageMeter {
    stage: Arc<Stage>,
    clock: TaskClock,
    sampler: Arc<Sampler>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    rows_in: u64,
    rows_out: u64,
    errors: u64,
    late_rows: u64,
    status: Option<StepStatus>,
    /// Busy time up to `at_us`.
    busy_us: u64,
    at_us: u64,
    /// Open [`Busy`] guards. Overlapping ones, such as a write and a commit, count once.
    guards: u32,
    latency: Latency,
    /// For a source: `busy_us` before its current read, and when it last started a trace.
    busy_before_read_us: u64,
    traced_at_us: Option<u64>,
    /// Weak, because metrics outlive the source and must not keep its resources.
    backlog: Option<Weak<dyn Fn() -> Backlog + Send + Sync>>,
}

impl State {
    /// Brings `busy_us` up to date.
    fn advance(&mut self, clock: &TaskClock) -> &mut Self {
        let before_us = std::mem::replace(&mut self.at_us, clock.now_us());
        if self.guards > 0 {
            self.busy_us += self.at_us.saturating_sub(before_us);
        }
        self
    }
}

/// A stage is busy until this is dropped.
#[must_use]
pub(crate) struct Busy<'a>(&'a StageMeter);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        self.0.state.lock().advance(&self.0.clock).guards -= 1;
    }
}

impl StageMeter {
    pub(crate) fn busy(&self) -> Busy<'_> {
        self.state.lock().advance(&self.clock).guards += 1;
        Busy(self)
    }

    /// Awaits `work`, counting the time that it computes as busy, but not the time that it waits.
    pub(crate) async fn computing<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        std::future::poll_fn(|context| {
            let _busy = self.busy();
            work.as_mut().poll(context)
        })
        .await
    }

    pub(crate) fn count(&self, rows_in: u64, rows_out: u64, errors: u64) {
        let mut state = self.state.lock();
        state.rows_in += rows_in;
        state.rows_out += rows_out;
        state.errors += errors;
    }

    pub(crate) fn count_late(&self, rows: u64) {
        self.state.lock().late_rows += rows;
    }

    pub(crate) fn set_status(&self, status: StepStatus) {
        self.state.lock().status = Some(status);
    }

    /// Counts what became of `rows_in` rows, and offers the output to open samples.
    pub(crate) fn emit(&self, rows_in: u64, output: &[Batch], errors: u64) {
        self.count(rows_in, output.iter().map(|batch| batch.num_rows() as u64).sum(), errors);
        output.iter().for_each(|batch| self.sampler.offer(batch.rows()));
    }

    /// As [`StageMeter::emit`], for a stage that neither adds nor removes rows.
    pub(crate) fn pass(&self, batch: Batch) -> Batch {
        self.emit(batch.num_rows() as u64, std::slice::from_ref(&batch), 0);
        self.span(&batch).end_with(batch, 0)
    }

    /// Begins the span of this stage's work on a batch.
    pub(crate) fn span(&self, batch: &Batch) -> OpenSpan {
        let context = batch.trace().spans().first().and_then(|parent| exporter()?.child(*parent));
        OpenSpan::begin(context, batch.trace(), &self.stage, &self.clock, batch.num_rows() as u64, 0)
    }

    /// Records that a source begins a read.
    pub(crate) fn begin_read(&self) {
        let mut state = self.state.lock();
        state.busy_before_read_us = state.busy_us;
    }

    /// Begins a trace if what a source has just read is sampled. The span covers the time that the read was busy.
    pub(crate) fn first_span(&self, rows_in: u64) -> OpenSpan {
        let (mut context, mut busy_us) = (None, 0);
        if let Some(exporter) = exporter().filter(|_| rows_in > 0) {
            let (mut state, now_us) = (self.state.lock(), self.clock.now_us());
            context = exporter.sample(state.traced_at_us.map(|at_us| now_us.saturating_sub(at_us)));
            state.traced_at_us = context.map_or(state.traced_at_us, |_| Some(now_us));
            busy_us = state.busy_us - state.busy_before_read_us;
        }
        OpenSpan::begin(context, &Trace::default(), &self.stage, &self.clock, rows_in, busy_us)
    }

    /// Reports a source's backlog for as long as the caller keeps `gauge`.
    pub(crate) fn set_backlog(&self, gauge: Option<&BacklogGauge>) {
        self.state.lock().backlog = gauge.map(Arc::downgrade);
    }

    /// Records that a source has read rows.
    pub(crate) fn read(&self) {
        self.state.lock().latency.read(self.clock.now_us());
    }

    /// Records that a source has ended an epoch.
    pub(crate) fn barrier(&self, epoch: Epoch) {
        self.state.lock().latency.barrier(epoch);
    }

    pub(super) fn committed(&self, epoch: Epoch, now_us: u64) {
        self.state.lock().latency.committed(epoch, now_us);
    }

    fn snapshot(&self) -> StageSnapshot {
        // The gauge takes the source's own locks, so it is called outside ours.
        let gauge = self.state.lock().backlog.as_ref().and_then(Weak::upgrade);
        let backlog = gauge.map_or_else(Backlog::default, |gauge| gauge());
        let mut state = self.state.lock();
        StageSnapshot {
            id: String::new(),
            rows_in: state.rows_in,
            rows_out: state.rows_out,
            errors: state.errors,
            busy_seconds: vec![state.advance(&self.clock).busy_us as f64 / 1e6],
            backlog,
            latency_seconds: state.latency.last_us.map(|us| us as f64 / 1e6),
            late_rows: state.late_rows,
            status: state.status,
            sessions: false,
        }
    }
}
