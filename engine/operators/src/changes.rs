//! Steps whose results follow changes (ADR 44). Each row adds itself, or retracts an equal one.
//!
//! A step holds the rows of an epoch as chunks, and applies them to its state at the barrier, a range of keys at a time. Its
//! output waits in chunks too, so no amount of input or output needs more memory.

pub(crate) mod consolidate;
pub(crate) mod pages;
mod rejected;
pub(crate) mod store;
pub(crate) mod table;
mod tombstones;
pub(crate) mod top;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use conveyor_model::plan::{Node, Plan, Port};
use conveyor_model::relational::{CONSOLIDATE, Incremental, RETRACTION};
use conveyor_model::step::Step;
use conveyor_model::step_status::StepStatus;
use conveyor_model::{Batch, Error, Result};

use self::store::{INPUTS, OUTPUT, Sign, Store};
use crate::operator::{BuildContext, Emitter, Operator};
use crate::state::{Changes, ChunkId, HashRange};
use crate::window::identity;
use crate::{codes, plan_error};

/// Facts of the state: see [`Incremental::version`], and the number of the next result.
const VERSION: &str = "version";
const NEXT_RESULT: &str = "nextResult";

/// What one kind of step does with changes.
pub(crate) trait Follow: Send + 'static {
    /// Takes rows of the left or only input (0), or of the right one, and counts them.
    fn admit(&mut self, input: usize, batch: Batch, store: &mut Store, out: &mut Emitter) -> Result<()>;

    /// Applies the held rows of a range of keys. Each epoch has at least one range.
    fn apply(&mut self, range: HashRange, store: &mut Store, out: &mut Emitter) -> Result<()>;

    /// All results are computed again in this epoch.
    fn recompute(&mut self, store: &mut Store, _out: &mut Emitter) -> Result<()> {
        store.clear();
        Ok(())
    }

    /// All ranges of the epoch are applied.
    fn end_epoch(&mut self, _store: &mut Store) -> Result<()> {
        Ok(())
    }
}

struct Following {
    step: Box<dyn Follow>,
    store: Store,
    /// `None` once the restored state has been compared with it.
    plan: Option<Incremental>,
    marks_retractions: bool,
    name: Arc<str>,
    subtask: u64,
    /// The ranges that are still to be applied, and then the chunks to be emitted, the next one last.
    ranges: Vec<HashRange>,
    output: Vec<ChunkId>,
}

pub(crate) fn settings(step: &Step) -> Result<Incremental> {
    step.op.incremental().ok_or_else(|| plan_error(step, "the step is not planned for changes"))
}

pub(crate) fn operator(
    step: &Step,
    follow: impl Follow,
    store: Store,
    context: &BuildContext<'_>,
) -> Result<Box<dyn Operator>> {
    Ok(Box::new(Following {
        step: Box::new(follow),
        store,
        plan: Some(settings(step)?),
        marks_retractions: step.op.keyword() != CONSOLIDATE,
        name: step.name.as_str().into(),
        subtask: context.subtask.into(),
        ranges: Vec::new(),
        output: Vec::new(),
    }))
}

impl Following {
    fn begin(&mut self, out: &mut Emitter) -> Result<()> {
        let Some(plan) = self.plan.take() else { return Ok(()) };
        let stored = self.store.state.fact(VERSION);
        let is_recomputed = stored != Some(plan.version) || plan.always_recomputes;
        out.gaps().is_recomputed = is_recomputed;
        if is_recomputed && stored.is_some() {
            self.step.recompute(&mut self.store, out)?;
        }
        self.store.state.set_fact(VERSION, plan.version);
        Ok(())
    }

    fn find_output(&mut self) {
        self.output = self.store.state.chunks(OUTPUT, i64::MIN..=i64::MAX, HashRange::ALL);
        self.output.reverse();
    }
}

impl Operator for Following {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        self.on_input(Port::Main, batch, out)
    }

    fn on_input(&mut self, port: Port, batch: Batch, out: &mut Emitter) -> Result<()> {
        self.begin(out)?;
        self.step.admit(usize::from(port == Port::Right), batch, &mut self.store, out)?;
        self.find_output();
        self.store.state.account(0).map(drop)
    }

    fn on_barrier(&mut self, out: &mut Emitter) -> Result<()> {
        self.begin(out)?;
        self.ranges = self.store.state.ranges(&INPUTS, i64::MIN..=i64::MAX)?;
        Ok(())
    }

    fn has_more(&self) -> bool {
        !self.ranges.is_empty() || !self.output.is_empty()
    }

    fn next_part(&mut self, out: &mut Emitter) -> Result<()> {
        if let Some(range) = self.ranges.pop() {
            self.step.apply(range, &mut self.store, out)?;
            if self.ranges.is_empty() {
                self.step.end_epoch(&mut self.store)?;
                self.store.free_if_empty();
                self.find_output();
            }
            return self.store.state.account(0).map(drop);
        }
        let Some(id) = self.output.pop() else { return Ok(()) };
        let (rows, first) = (self.store.take(id)?, self.store.state.fact(NEXT_RESULT).unwrap_or(0));
        let count = rows.num_rows();
        self.store.state.set_fact(NEXT_RESULT, first + count as i64);
        let positions = (first as u64..).take(count).map(|number| identity::combine(self.subtask, number));
        let marks =
            (self.marks_retractions && id.slot == Sign::Minus as i64).then(|| vec![RETRACTION; count].into());
        out.produced(count as u64);
        out.emit(Batch::new(
            rows,
            identity::results(&self.name, positions.collect(), None).with_marks(marks),
        ));
        Ok(())
    }

    fn status(&self) -> Option<StepStatus> {
        Some(StepStatus {
            bytes: self.store.state.bytes(),
            rows_held: self.store.values,
            ..StepStatus::default()
        })
    }

    fn changes(&mut self) -> Option<Changes> {
        Some(self.store.state.changes())
    }

    fn restore(&mut self, snapshots: &[Bytes]) -> Result<()> {
        self.store.state.restore(snapshots)
    }

    fn restore_part(&mut self, part: &[u8]) -> Result<()> {
        self.store.state.restore_part(part)
    }

    fn on_restored(&mut self) -> Result<()> {
        self.store.state.live_values().map(|count| self.store.values = count)
    }

    fn mark_clean(&mut self) {
        self.store.state.mark_clean();
    }
}

/// Refuses a lookup of single keys after a node that follows changes: a retraction could get another answer than its row got.
pub fn check_lookups(plan: &Plan, from: &Node, context: &BuildContext<'_>) -> Result<()> {
    let mut open =
        BTreeSet::from_iter(from.steps.first().and_then(|step| step.op.incremental()).map(|_| from.id));
    while let Some(node) = open.pop_first() {
        let is_keyed =
            |step: &&Step| step.op.lookup().is_some_and(|lookup| context.lookups.keyed(&lookup).is_some());
        if let Some(step) = plan.node(node).steps.iter().find(is_keyed) {
            return Err(Error::bad_input(
                codes::NOT_ON_CHANGES,
                "a lookup that asks for single keys cannot follow changes",
            )
            .at(&step.name)
            .help("look the rows up before the `table` step, or join with that table's changes"));
        }
        open.extend(plan.outputs(node).map(|edge| edge.to));
    }
    Ok(())
}
