//! Operator chaining: the fused steps of one task, run in sequence without channels between them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::credit::{MAX_WINDOW, cost};
use conveyor_model::facts::{NodeFact, StateKey};
use conveyor_model::plan::Port;
use conveyor_model::step::Step;
use conveyor_model::step_status::StepStatus;
use conveyor_model::{Batch, Error, Origin, Result, RowCounters, Watermark};

use crate::corrections::RowCorrector;
use crate::edge::combine::counted_rows;
use crate::metrics::{OpenSpan, StageMeter};
use crate::operator::{Emitter, Failed, Gaps, Operator, StateCopy, StepInfo};
use crate::task::uploader::State;

/// The [`Operator::fetch_load`] to aim at. Above 1, so that one slow answer does not leave the others idle.
const FETCH_LOAD: f64 = 2.0;
/// Input batches grow by at most this factor for a fetch: the next rows may have more new keys.
const GROWTH: f64 = 4.0;

/// The output of a chain.
#[derive(Debug, Default)]
pub(crate) struct Flow {
    /// Rows that passed all steps, in order.
    pub(crate) batches: Vec<Batch>,
    /// Rows that failed, with the step where they did.
    pub(crate) failed: Vec<(StepInfo, Failed)>,
    /// What the steps have counted, apart from those rows.
    pub(crate) counters: RowCounters,
    /// The rows that have reached a step, with its id.
    pub(crate) reached: Vec<(Arc<str>, u64)>,
    /// What the calls of steps have counted for a result that follows changes, if anything.
    pub(crate) gaps: Vec<Gaps>,
}

/// A call that every step gets, such as [`Operator::on_barrier`].
pub(crate) type Signal = fn(&mut dyn Operator, &mut Emitter) -> Result<()>;

/// What a step has to do.
enum Work {
    Rows(Port, Batch),
    /// Rows that have failed in this step, with their corrections.
    Corrected(Batch),
    Watermark,
    Signal(Signal),
    NextPart,
}

struct Link {
    info: StepInfo,
    operator: Box<dyn Operator>,
    /// Rows of the chain's input that this step needs for a full fetch; 0 if it has fetched nothing.
    input_rows: usize,
    meter: StageMeter,
    /// The meter of the next step, if the operator does that too: a projection after a filter.
    projection: Option<StageMeter>,
    /// Its output need not come from its current input, so the operator itself keeps the traces of batches.
    holds_rows: bool,
    /// The last watermark that it was given.
    watermark: Watermark,
}

/// Operators in the order of their steps.
pub(crate) struct Chain {
    links: Vec<Link>,
    /// Stack of pending work, each with the index of its step.
    under_way: Vec<(usize, Work)>,
    /// The watermark of the input.
    watermark: Watermark,
    /// A step had to split its input.
    divided: bool,
    /// Rows of the last input batch.
    last_rows: usize,
    /// See [`Chain::set_facts`].
    facts: Vec<(NodeFact, bool)>,
    pub(crate) corrector: Option<RowCorrector>,
}

impl Chain {
    pub(crate) fn new(operators: impl IntoIterator<Item = (StepInfo, Box<dyn Operator>)>) -> Self {
        let link = |(info, operator)| Link {
            info,
            operator,
            input_rows: 0,
            meter: StageMeter::default(),
            projection: None,
            holds_rows: false,
            watermark: Watermark::MIN,
        };
        let links = operators.into_iter().map(link).collect();
        Self {
            links,
            under_way: Vec::new(),
            watermark: Watermark::MIN,
            divided: false,
            last_rows: 0,
            facts: Vec::new(),
            corrector: None,
        }
    }

    /// Measures the steps that the chain was built from, each with the meter at its index.
    pub(crate) fn measure(&mut self, steps: &[Step], meters: &[StageMeter]) {
        let mut next = 0;
        for (step, meter) in steps.iter().zip(meters) {
            match self.links.get_mut(next).filter(|link| *link.info.id == *step.id) {
                Some(link) => {
                    link.holds_rows = step.op.properties().holds_rows;
                    (link.meter, next) = (meter.clone(), next + 1);
                }
                None => self.links[next - 1].projection = Some(meter.clone()),
            }
        }
    }

    /// Adds these facts to each snapshot. Only a node's first subtask stores them; in the others they make the ack list
    /// state that has not changed.
    pub(crate) fn set_facts(&mut self, facts: Vec<NodeFact>, subtask: u32) {
        self.facts = facts.into_iter().map(|fact| (fact, subtask == 0)).collect();
    }

    /// Whether rows pass unchanged.
    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// Whether a step would drop all further rows.
    pub(crate) fn has_enough(&self) -> bool {
        self.links.iter().any(|link| link.operator.has_enough())
    }

    /// How many rows an input batch should have for the steps that fetch; 0 if none does.
    pub(crate) fn input_rows(&self) -> usize {
        self.links.iter().map(|link| link.input_rows).max().unwrap_or(0)
    }

    /// Queues a batch for [`Chain::resume`].
    pub(crate) fn push(&mut self, port: Port, batch: Batch) {
        self.last_rows = batch.num_rows();
        self.under_way.push((0, Work::Rows(port, batch)));
    }

    /// Queues a signal for each step in order. Rows that one emits reach later steps first.
    pub(crate) fn signal(&mut self, signal: Signal) {
        self.under_way.extend((0..self.links.len()).rev().map(|at| (at, Work::Signal(signal))));
    }

    /// Sets the watermark of the input, which [`Chain::resume`] passes from step to step.
    pub(crate) fn advance(&mut self, watermark: Watermark) {
        self.watermark = watermark;
    }

    /// The watermark of the output, once all work is done.
    pub(crate) fn output_watermark(&self) -> Watermark {
        self.watermark_before(self.links.len())
    }

    fn watermark_before(&self, at: usize) -> Watermark {
        match self.links[..at].last() {
            None => self.watermark,
            Some(link) if link.watermark == Watermark::MAX => Watermark::MAX,
            Some(link) => link.operator.output_watermark(link.watermark),
        }
    }

    fn next_work(&mut self) -> Option<(usize, Work)> {
        self.under_way.pop().or_else(|| {
            let at =
                (0..self.links.len()).find(|&at| self.watermark_before(at) > self.links[at].watermark)?;
            self.links[at].watermark = self.watermark_before(at);
            Some((at, Work::Watermark))
        })
    }

    /// Does the queued work depth-first, until `flow` has one part of the output. True if work is left: the caller
    /// sends that part and calls again before it queues anything else.
    ///
    /// # Errors
    /// A step's error, with the step's name.
    pub(crate) async fn resume(&mut self, flow: &mut Flow) -> Result<bool> {
        let mut bytes = 0;
        while let Some((at, work)) = self.next_work() {
            match work {
                Work::Rows(_, batch) if at == self.links.len() => {
                    bytes += if self.divided { cost(batch.rows()) } else { 0 };
                    flow.batches.push(batch);
                }
                Work::Rows(port, batch) => {
                    let earlier = flow.failed.len();
                    self.rows(at, port, batch, flow).await?;
                    self.correct(at, earlier, flow)?;
                }
                Work::Corrected(batch) => self.rows(at, Port::Main, batch, flow).await?,
                Work::Signal(signal) => self.call(at, flow, signal)?,
                Work::NextPart => self.call(at, flow, |operator, out| operator.next_part(out))?,
                Work::Watermark => {
                    let watermark = self.links[at].watermark;
                    self.call(at, flow, |operator, out| operator.on_watermark(watermark, out))?;
                }
            }
            if bytes > MAX_WINDOW || self.is_between_parts() {
                return Ok(true);
            }
        }
        self.divided = false;
        Ok(false)
    }

    /// Whether the next work is a further part of a step's output.
    pub(crate) fn is_between_parts(&self) -> bool {
        matches!(self.under_way.last(), Some((_, Work::NextPart)))
    }

    async fn rows(&mut self, at: usize, port: Port, batch: Batch, flow: &mut Flow) -> Result<()> {
        let link = &mut self.links[at];
        let origin = (port != Port::Partial).then(|| batch.origin().clone());
        let (rows_in, busy) = (counted_rows(port, &batch), link.meter.busy());
        let span = link.meter.span(&batch);
        let batch = span.mark(batch);
        while let Some(fetch) = link.operator.fetch(&batch).map_err(|e| e.at(&link.info.name))? {
            span.trace().scope(fetch).await.map_err(|e| e.at(&link.info.name))?;
            if let Some(load) = link.operator.fetch_load() {
                let rows = self.last_rows as f64 * (FETCH_LOAD / load).min(GROWTH);
                link.input_rows = (rows as usize).clamp(1, BATCH_ROWS);
            }
        }
        let mut out = Emitter::default();
        link.operator
            .on_input(port, batch, &mut out)
            .map_err(|e| locate(e.at(&link.info.name), origin.as_ref().and_then(first_place)))?;
        drop(busy);
        let Some(whole) = out.take_given_back() else {
            self.pass_on(at, rows_in, Some(span), out, flow);
            return Ok(());
        };
        let whole = span.mark(whole);
        span.end(0, 0);
        let (rows, half) = (whole.num_rows(), whole.num_rows() / 2);
        assert!(half > 0, "one row alone is never given back");
        self.divided = true;
        self.under_way.push((at, Work::Rows(port, whole.slice(half, rows - half))));
        self.under_way.push((at, Work::Rows(port, whole.slice(0, half))));
        Ok(())
    }

    /// Queues the rows that have just failed in a step and have a correction. `flow` had `earlier` failures before.
    fn correct(&mut self, at: usize, earlier: usize, flow: &mut Flow) -> Result<()> {
        let link = &self.links[at];
        let Some(corrector) =
            self.corrector.as_ref().filter(|_| !link.holds_rows && !link.operator.has_more())
        else {
            return Ok(());
        };
        for (step, failed) in &mut flow.failed[earlier..] {
            self.under_way.extend(corrector.take(&step.id, failed)?.map(|rows| (at, Work::Corrected(rows))));
        }
        Ok(())
    }

    fn call(
        &mut self,
        at: usize,
        flow: &mut Flow,
        what: impl FnOnce(&mut dyn Operator, &mut Emitter) -> Result<()>,
    ) -> Result<()> {
        let link = &mut self.links[at];
        let mut out = Emitter::default();
        let busy = link.meter.busy();
        what(link.operator.as_mut(), &mut out).map_err(|e| e.at(&link.info.name))?;
        drop(busy);
        self.pass_on(at, 0, None, out, flow);
        Ok(())
    }

    /// Queues a step's output for the next step.
    fn pass_on(
        &mut self,
        at: usize,
        rows_in: u64,
        span: Option<OpenSpan>,
        mut out: Emitter,
        flow: &mut Flow,
    ) {
        let Link { info, operator, meter, projection, holds_rows, .. } = &self.links[at];
        let counters = out.take_counters();
        flow.counters.add(&counters);
        flow.gaps.extend(Some(*out.gaps()).filter(|gaps| *gaps != Gaps::default()));
        flow.reached.push((info.id.clone(), rows_in));
        meter.count_late(counters.late);
        if operator.has_more() {
            self.under_way.push((at, Work::NextPart));
        }
        let (mut batches, failed) = (out.take_batches(), out.take_failed());
        let errors = failed.iter().map(Failed::count).sum();
        meter.emit(rows_in, &batches, errors);
        if let Some(span) = span {
            if !holds_rows {
                batches = batches.into_iter().map(|batch| span.mark(batch)).collect();
            }
            span.end(batches.iter().map(|batch| batch.num_rows() as u64).sum(), errors);
        }
        if let Some(projection) = projection {
            batches = batches.into_iter().map(|batch| projection.pass(batch)).collect();
        }
        flow.failed.extend(failed.into_iter().map(|f| (info.clone(), f)));
        self.under_way.extend(batches.into_iter().rev().map(|batch| (at + 1, Work::Rows(Port::Main, batch))));
    }

    /// Writes what the first step holds to its meter, and returns it.
    pub(crate) fn report_status(&self) -> Option<StepStatus> {
        let first = self.links.first()?;
        first.operator.status().inspect(|status| first.meter.set_status(*status))
    }

    /// Snapshots the stateful steps, incrementally where a step supports that.
    pub(crate) fn snapshot(&mut self) -> Vec<(StateKey, State)> {
        let state = |link: &mut Link| {
            let _busy = link.meter.busy();
            let state = link
                .operator
                .changes()
                .map(Box::new)
                .map(State::Changes)
                .or_else(|| link.operator.snapshot().map(State::Whole))?;
            Some((link.operator.state_key(&link.info.id), state))
        };
        let facts = self.facts.iter().map(|&(fact, is_stored)| {
            let key = StateKey::Fact(fact);
            let bytes = Bytes::from(key.to_string());
            let copy = StateCopy::new(move || Ok(bytes));
            (key, if is_stored { State::Whole(copy) } else { State::Unchanged })
        });
        self.links.iter_mut().filter_map(state).chain(facts).collect()
    }

    /// The operators with their steps, for restoring state.
    pub(crate) fn operators(&mut self) -> impl Iterator<Item = (&StepInfo, &mut Box<dyn Operator>)> {
        self.links.iter_mut().map(|link| (&link.info, &mut link.operator))
    }

    /// How long to wait before the next batch, and the meter of the step that is busy meanwhile.
    pub(crate) fn delay(&self) -> Option<(Duration, StageMeter)> {
        let delays = self.links.iter().filter_map(|link| Some((link.operator.delay()?, &link.meter)));
        let (delay, meter) = delays.max_by_key(|(delay, _)| *delay)?;
        (!delay.is_zero()).then(|| (delay, meter.clone()))
    }
}

fn first_place(origin: &Origin) -> Option<(Arc<str>, Option<u64>)> {
    Some((origin.segments().first()?.split.clone(), (!origin.is_empty()).then(|| origin.get(0).position)))
}

fn locate(error: Error, place: Option<(std::sync::Arc<str>, Option<u64>)>) -> Error {
    match place {
        Some((split, Some(position))) => {
            error.in_split(split).at_position(format!("{position} or soon after"))
        }
        Some((split, None)) => error.in_split(split),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;
    use crate::testing::{Double, KeepEven, ids, info, numbers};

    #[test]
    fn steps_see_what_the_step_before_them_gives_out() {
        let mut chain = Chain::new([
            (info("even"), Box::new(KeepEven::default()) as Box<dyn Operator>),
            (info("double"), Box::new(Double) as Box<dyn Operator>),
        ]);
        let mut flow = Flow::default();
        chain.push(Port::Main, numbers("s", "a", 0..6));
        block_on(chain.resume(&mut flow)).unwrap();
        assert_eq!(flow.batches.iter().flat_map(ids).collect::<Vec<_>>(), [0, 4, 8]);
        assert_eq!(flow.counters.filtered, 3);
    }

    /// At a barrier, emits the rows 0 to 2 one at a time; only then does its watermark move.
    struct Deferring(i64);

    impl Operator for Deferring {
        fn on_batch(&mut self, _: Batch, _: &mut Emitter) -> Result<()> {
            Ok(())
        }

        fn on_barrier(&mut self, out: &mut Emitter) -> Result<()> {
            self.next_part(out)
        }

        fn has_more(&self) -> bool {
            (1..3).contains(&self.0)
        }

        fn next_part(&mut self, out: &mut Emitter) -> Result<()> {
            out.emit(numbers("s", "a", self.0..self.0 + 1));
            self.0 += 1;
            Ok(())
        }

        fn output_watermark(&self, input: Watermark) -> Watermark {
            input.min(Watermark(self.0))
        }
    }

    #[test]
    fn output_comes_a_part_at_a_time_and_its_watermark_after_the_last() {
        let mut chain = Chain::new([
            (info("deferring"), Box::new(Deferring(0)) as Box<dyn Operator>),
            (info("double"), Box::new(Double)),
        ]);
        let part = |chain: &mut Chain| {
            let mut flow = Flow::default();
            let more = block_on(chain.resume(&mut flow)).unwrap();
            (flow.batches.iter().flat_map(ids).collect::<Vec<_>>(), more, chain.output_watermark().0)
        };
        chain.advance(Watermark(9));
        assert_eq!(part(&mut chain), (vec![], false, 0));
        chain.signal(|operator, out| operator.on_barrier(out));
        let parts = [(); 3].map(|()| part(&mut chain));
        assert_eq!(parts, [(vec![0], true, 0), (vec![2], true, 0), (vec![4], false, 3)]);
    }

    #[test]
    fn a_state_has_the_id_of_its_step() {
        let mut chain = Chain::new([
            (info("double"), Box::new(Double) as Box<dyn Operator>),
            (info("even"), Box::new(KeepEven::default()) as Box<dyn Operator>),
        ]);
        chain.push(Port::Main, numbers("s", "a", 0..6));
        block_on(chain.resume(&mut Flow::default())).unwrap();
        let states: Vec<_> = chain
            .snapshot()
            .into_iter()
            .map(|(step, state)| match state {
                State::Whole(frozen) => (step, frozen.write().unwrap()),
                State::Changes(_) | State::Unchanged => unreachable!("it writes its state as a whole"),
            })
            .collect();
        assert_eq!(states, [(StateKey::step("even"), bytes::Bytes::from_static(b"6"))]);
    }
}
