//! Remote transforms: a window of calls to a service, between a task's inlets and its chain.
//!
//! Input rows are gathered into calls, several of which are in flight. Answers leave in the order of the input. A
//! watermark leaves with the answer to the last rows before it; a barrier, idleness and the end wait until the window is empty.

mod answer;
mod call_size;
mod groups;
mod tombstones;

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use conveyor_model::connector::Registry;
use conveyor_model::credit::cost;
use conveyor_model::message::TOMBSTONE;
use conveyor_model::step::Step;
use conveyor_model::transform::{Answer, CallError, Limits, RemoteStep, Transform, TransformContext};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Error, Result, Watermark, functions};
use tokio::task::{JoinError, JoinSet};
use tracing::Instrument as _;

use self::answer::Numbering;
use self::call_size::CallSize;
use self::groups::Groups;
use self::tombstones::WithTombstones;
use crate::batch_size::BatchSizer;
use crate::chain::Flow;
use crate::codes;
use crate::edge::inlet_set::{Arrival, InletSet};
use crate::metrics::{OpenSpan, StageMeter};
use crate::operator::StepInfo;
use crate::operators::kernel;
use crate::task::Shared;
use conveyor_operators::service_call::{Callee, Caller, Outcome, parts};
use conveyor_operators::service_wait::ServiceWait;

/// A Python function that has failed on this many rows, and worked for none, stops the pipeline.
const FIRST_FAILURES: usize = 100;
/// The rows of the first call of a function whose results are checked. A single row would show little.
const CHECKED_ROWS: usize = 16;

/// What a task handles next.
pub(crate) enum Next {
    /// From the inlets. Never rows, if the task has a remote transform.
    Arrival(Arrival),
    /// From the remote transform.
    Answered(Box<Answered>),
}

/// The result of one call.
pub(crate) struct Answered {
    /// The rows that went in.
    pub(crate) input: Batch,
    /// What became of them.
    pub(crate) flow: Flow,
    /// The watermark that follows them.
    pub(crate) watermark: Option<Watermark>,
}

/// Input rows, and the watermark that follows them.
struct Input {
    rows: Batch,
    bytes: u64,
    watermark: Option<Watermark>,
}

impl Input {
    fn new(rows: Batch, watermark: Option<Watermark>) -> Self {
        Self { bytes: cost(rows.rows()), rows, watermark }
    }
}

/// The rows of one call.
struct Slot {
    input: Input,
    state: State,
}

enum State {
    /// Not sent yet. `alone` if no other call may be in flight with it.
    Queued {
        alone: bool,
    },
    /// In flight, under this number.
    Sent(u64),
    Answered(Answer),
}

struct Opened(Arc<dyn Transform>);

#[async_trait]
impl Callee for Opened {
    type Rows = Batch;
    type Answer = Answer;

    fn count(rows: &Batch) -> usize {
        rows.num_rows()
    }

    fn head(rows: &Batch, count: usize) -> Batch {
        rows.slice(0, count)
    }

    async fn call(&self, rows: &Batch) -> Result<Answer, CallError> {
        self.0.call(rows).await
    }
}

/// Awaits a call within its span, which fails unless the call is answered.
async fn traced(
    span: OpenSpan,
    call: impl Future<Output = Result<Outcome<Answer>>>,
) -> Result<Outcome<Answer>> {
    let outcome = span.trace().scope(call).await?;
    if let Outcome::Answered(answer, _) = &outcome {
        span.end(
            answer.rows.iter().map(|(rows, _)| rows.num_rows() as u64).sum(),
            answer.failed.len() as u64,
        );
    }
    Ok(outcome)
}

/// One subtask of a remote transform.
pub(crate) struct Remote {
    step: StepInfo,
    meter: StageMeter,
    /// The input columns that are sent.
    reads: Vec<usize>,
    caller: Arc<Caller<Opened>>,
    limits: Limits,
    /// Sizes calls by the time that the service takes.
    call_size: CallSize,
    /// Sizes calls by the time that their answers take downstream, so that a barrier does not wait long for the window.
    output_size: BatchSizer,
    /// Rows that are in no call yet, with their number and bytes.
    gathered: VecDeque<Input>,
    gathered_rows: usize,
    gathered_bytes: u64,
    window: VecDeque<Slot>,
    /// Calls are tasks, so that they proceed while this one waits for credit. Dropping the set cancels them.
    calls: JoinSet<(u64, Result<Outcome<Answer>>)>,
    sent: u64,
    /// Passed on once all rows before it are. No input is taken meanwhile.
    held: Option<Arrival>,
    numbering: Numbering,
    groups: Option<Groups>,
    /// The rows that have failed, while [`FIRST_FAILURES`] applies.
    failures: Option<usize>,
}

impl Remote {
    /// Opens `step` if it is a remote transform.
    /// Fails if this process lacks its connector, or the connector rejects its settings.
    pub(crate) async fn open(
        step: &Step,
        subtask: u32,
        registry: &Registry,
        shared: &Shared,
        waiting: Waiting,
        meter: StageMeter,
    ) -> Result<Option<Self>> {
        let Some(remote) = RemoteStep::of(&step.op)? else { return Ok(None) };
        let connector = registry.transform(&remote.connector).ok_or_else(|| {
            Error::bad_input(
                codes::CONNECTOR_MISSING,
                format!("there is no transform connector {}", remote.connector),
            )
        })?;
        let lacking = |e| {
            Error::runtime(codes::PLAN_MISMATCH, "the step's input lacks a column that it reads").because(e)
        };
        let reads = remote.reads.iter().map(|column| step.input.index_of(column).map_err(lacking));
        let mut reads = reads.collect::<Result<Vec<_>>>()?;
        let context = TransformContext {
            pipeline: shared.plan.pipeline.clone(),
            name: step.name.as_str().into(),
            config: remote.config.clone(),
            input: Arc::new(step.input.project(&reads).map_err(lacking)?),
            // Its metadata is the planner's.
            output: arrow::datatypes::Schema::new(remote.output.fields().clone()).into(),
            subtask,
            clock: shared.clock.clone(),
        };
        let returned = context.output.clone();
        let mut transform = connector.open(context).await?;
        if step.output.index_of(TOMBSTONE).is_ok() {
            let reads = std::mem::replace(&mut reads, Vec::from_iter(0..step.input.fields().len()));
            let output = step.output.clone();
            transform = Arc::new(WithTombstones { service: transform, reads, returned, output });
        }
        let limits = transform.limits();
        let limits = Limits { calls: limits.calls.max(1), rows: limits.rows.max(1), ..limits };
        let per = functions::per(&remote.config);
        let groups = Groups::of(step, &remote.config, limits.bytes);
        let wait = ServiceWait::new(waiting, Some(shared.progress.clone()));
        Ok(Some(Self {
            step: StepInfo { id: step.id.as_str().into(), name: step.name.as_str().into() },
            meter,
            reads,
            caller: Arc::new(Caller::new(Opened(transform), wait, shared.remote_calls.clone())),
            limits,
            call_size: CallSize::starting_at(if per == Some("auto") { CHECKED_ROWS } else { 1 }),
            output_size: BatchSizer::new(limits.rows, shared.drain_time).starting_small(shared.starts_small),
            gathered: VecDeque::new(),
            gathered_rows: 0,
            gathered_bytes: 0,
            window: VecDeque::new(),
            calls: JoinSet::new(),
            sent: 0,
            held: None,
            numbering: Numbering::default(),
            failures: (per.is_some() && groups.is_none() && shared.plan.dlq.max_ratio < 1.0).then_some(0),
            groups,
        }))
    }

    /// Takes input and makes calls until there is something to pass on. Cancel-safe: all state is in `self`.
    /// Fails if a sender is gone, or a call fails for a reason that is neither its rows nor an outage.
    pub(crate) async fn next(&mut self, inlets: &mut InletSet) -> Result<Next> {
        let meter = self.meter.clone();
        loop {
            let busy = meter.busy();
            let answered = self.pop_answered()?;
            self.send()?;
            if let Some(answered) = answered {
                return Ok(Next::Answered(Box::new(answered)));
            }
            if self.window.is_empty()
                && let Some(held) = self.held.take()
            {
                return Ok(Next::Arrival(held));
            }
            let takes_input = self.held.is_none() && !self.has_full_call();
            // Calls in flight hold up the task only once it cannot take more input.
            let _busy = (!takes_input).then_some(busy);
            // Both are cancel-safe. If no input is taken, the first slot is in flight.
            tokio::select! {
                biased;
                Some(ended) = self.calls.join_next() => self.settle(ended)?,
                arrival = inlets.next(), if takes_input => self.take_groups(arrival?).map_err(|e| e.at(&self.step.name))?,
            }
        }
    }

    /// Records that the answer to this many rows took `us` microseconds to pass on.
    pub(crate) fn passed_on(&mut self, rows: usize, us: u64) {
        self.output_size.took(rows, us);
    }

    /// Takes an arrival, but its rows only as whole groups if the function needs those.
    fn take_groups(&mut self, arrival: Arrival) -> Result<()> {
        let (rows, rest) = match (&mut self.groups, arrival) {
            (Some(groups), Arrival::Data(_, rows)) if !rows.is_empty() => (groups.add(rows)?, None),
            (Some(groups), end @ (Arrival::Watermark(Watermark::MAX) | Arrival::End)) => {
                (groups.finish()?, Some(end))
            }
            (Some(groups), barrier @ Arrival::Barrier(_)) => {
                groups.check_barrier().map(|()| (None, Some(barrier)))?
            }
            (_, other) => (None, Some(other)),
        };
        self.window.extend(
            rows.map(|rows| Slot { input: Input::new(rows, None), state: State::Queued { alone: false } }),
        );
        if let Some(arrival) = rest {
            self.take(arrival);
        }
        Ok(())
    }

    fn take(&mut self, arrival: Arrival) {
        let last = self.gathered.back_mut().or(self.window.back_mut().map(|slot| &mut slot.input));
        match (arrival, last) {
            (Arrival::Data(_, rows), _) if rows.is_empty() => {}
            (Arrival::Data(_, rows), _) => {
                let input = Input::new(rows, None);
                self.gathered_rows += input.rows.num_rows();
                self.gathered_bytes += input.bytes;
                self.gathered.push_back(input);
            }
            (Arrival::Watermark(watermark), Some(last)) if watermark < Watermark::MAX => {
                last.watermark = Some(watermark);
            }
            (other, _) => self.held = Some(other),
        }
    }

    /// The most rows and bytes that are gathered into one call.
    fn call_limit(&self) -> (usize, u64) {
        let bytes = self.limits.bytes / self.limits.calls as u64;
        (self.call_size.rows().min(self.output_size.rows()), bytes.max(1))
    }

    fn has_full_call(&self) -> bool {
        let (rows, bytes) = self.call_limit();
        self.gathered_rows >= rows
            || self.gathered_bytes >= bytes
            || self.groups.is_some() && !self.window.is_empty()
    }

    /// Starts calls in the order of their rows, as far as the limits allow. An answer counts until it is passed on.
    fn send(&mut self) -> Result<()> {
        loop {
            let is_queued = |slot: &Slot| matches!(slot.state, State::Queued { .. });
            let active = self.window.iter().filter(|&slot| !is_queued(slot));
            let (calls, bytes) =
                active.fold((0, 0), |(calls, bytes), slot| (calls + 1, bytes + slot.input.bytes));
            let Some(at) = self.window.iter().position(is_queued) else {
                // A few rows wait for more while a call is in flight, so that small batches do not use up the calls.
                let is_due = self.has_full_call() || self.held.is_some() || self.window.is_empty();
                if self.gathered.is_empty() || !is_due || calls >= self.limits.calls {
                    return Ok(());
                }
                let input = self.next_call()?;
                self.window.push_back(Slot { input, state: State::Queued { alone: false } });
                continue;
            };
            let slot = &mut self.window[at];
            if at > 0 && (calls >= self.limits.calls || bytes + slot.input.bytes > self.limits.bytes) {
                return Ok(());
            }
            let span = self.meter.span(&slot.input.rows);
            slot.input.rows = span.mark(slot.input.rows.clone());
            let columns = slot.input.rows.rows().project(&self.reads).map_err(kernel)?;
            let rows = slot.input.rows.clone().with_rows(columns);
            let alone = matches!(slot.state, State::Queued { alone: true });
            self.sent += 1;
            slot.state = State::Sent(self.sent);
            let (caller, number) = (self.caller.clone(), self.sent);
            let call = async move { (number, traced(span, caller.call(&rows, alone)).await) };
            self.calls.spawn(call.in_current_span());
        }
    }

    /// Takes the rows of one call from those gathered.
    fn next_call(&mut self) -> Result<Input> {
        let (most_rows, most_bytes) = self.call_limit();
        let (mut parts, mut rows, mut bytes, mut watermark) = (Vec::new(), 0, 0, None);
        while let Some(first) = self.gathered.front_mut() {
            let has = first.rows.num_rows();
            if !parts.is_empty() && (rows + has > most_rows || bytes + first.bytes > most_bytes) {
                break;
            }
            if has > most_rows {
                let share = first.bytes * most_rows as u64 / has as u64;
                parts.push(first.rows.slice(0, most_rows));
                (first.rows, first.bytes) =
                    (first.rows.slice(most_rows, has - most_rows), first.bytes - share);
                (rows, bytes) = (most_rows, share);
                break;
            }
            (rows, bytes, watermark) = (rows + has, bytes + first.bytes, watermark.max(first.watermark));
            parts.extend(self.gathered.pop_front().map(|input| input.rows));
        }
        self.gathered_rows -= rows;
        self.gathered_bytes -= bytes;
        let rows = match parts.len() {
            1 => parts.remove(0),
            _ => Batch::concat(&parts[0].schema(), &parts).map_err(kernel)?,
        };
        Ok(Input { rows, bytes, watermark })
    }

    /// Handles the end of a call.
    fn settle(&mut self, ended: Result<(u64, Result<Outcome<Answer>>), JoinError>) -> Result<()> {
        let (number, outcome) = ended.map_err(|e| {
            Error::runtime(
                codes::TASK_PANICKED,
                "a call to a service ended in a panic: this is a bug in Conveyor",
            )
            .because(e)
        })?;
        let at = self.window.iter().position(|slot| matches!(slot.state, State::Sent(n) if n == number));
        let at = at.expect("a call keeps its slot until it ends");
        let rows = self.window[at].input.rows.num_rows();
        let (error, alone) = match outcome.map_err(|e| e.at(&self.step.name))? {
            Outcome::Answered(answer, took) => {
                self.call_size.answered(rows, took);
                self.window[at].state = State::Answered(answer);
                return Ok(());
            }
            Outcome::Raised(error) => (error, false),
            Outcome::Lost(error, took) => {
                self.call_size.shrink(rows, took);
                (error, true)
            }
        };
        if self.groups.is_some() {
            return Err(Error::runtime(codes::FUNCTION_FAILED, "the function has failed")
                .because(error.message.to_string())
                .at(&self.step.name)
                .help("correct it, and run the job again"));
        }
        if rows == 1 {
            self.window[at].state = State::Answered(Answer { rows: Vec::new(), failed: vec![(0, error)] });
            return Ok(());
        }
        let Input { rows: whole, mut watermark, .. } =
            self.window.remove(at).expect("it was just found").input;
        // The last part gets the watermark.
        for (from, length) in parts(rows) {
            let input = Input::new(whole.slice(from, length), watermark.take());
            self.window.insert(at, Slot { input, state: State::Queued { alone } });
        }
        Ok(())
    }

    /// Stops a function that fails on every row, before it is called for each of the others.
    fn count_failures(&mut self, rows: &Batch, answer: &Answer) -> Result<()> {
        let all = rows.num_rows();
        self.failures = self.failures.filter(|_| answer.failed.len() == all).map(|before| before + all);
        let (Some(count @ FIRST_FAILURES..), Some((_, error))) = (self.failures, answer.failed.first())
        else {
            return Ok(());
        };
        Err(Error::runtime(
            codes::FUNCTION_FAILED,
            format!("the function has failed on each of its first {count} rows"),
        )
        .because(error.message.to_string())
        .at(&self.step.name)
        .help(
            "correct the function. If these rows are at fault, set `dlq.maxRatio` to 1, \
             and they become dead letters",
        ))
    }

    /// The answer to the oldest rows, if it has arrived.
    fn pop_answered(&mut self) -> Result<Option<Answered>> {
        match self.window.pop_front() {
            Some(Slot { input, state: State::Answered(answer) }) => {
                self.count_failures(&input.rows, &answer)?;
                let flow = answer::flow(&self.step, &input.rows, answer, &mut self.numbering);
                let flow = flow.map_err(|e| e.at(&self.step.name))?;
                let errors = flow.failed.iter().map(|(_, failed)| failed.count()).sum();
                self.meter.emit(input.rows.num_rows() as u64, &flow.batches, errors);
                Ok(Some(Answered { input: input.rows, flow, watermark: input.watermark }))
            }
            Some(unanswered) => {
                self.window.push_front(unanswered);
                Ok(None)
            }
            None => Ok(None),
        }
    }
}
