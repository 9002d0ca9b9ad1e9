//! `sort` and `over`: both hold their rows, and pass through them in order at the end of the input. In a stream, `over` does so at each
//! barrier, for the rows that the watermark has passed.

mod expiry;
mod frames;
mod keys;
mod partitions;
mod sliding;
mod sorter;

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{filter_record_batch, max, min, not};
use arrow::datatypes::{Schema, SchemaRef};
use bytes::Bytes;
use conveyor_expr::AggregateCall;
use conveyor_expr::over::Over;
use conveyor_model::relational::Ordered;
use conveyor_model::step::{Extension, Step};
use conveyor_model::step_status::StepStatus;
use conveyor_model::{Batch, Result, Watermark};

use self::partitions::Partitions;
use self::sorter::Sorter;
use crate::aggregate::arguments;
use crate::compile_error;
use crate::failed::Failed;
use crate::layout::{conform, kernel};
use crate::operator::{BuildContext, Emitter, Operator};
use crate::state::{Changes, HashRange, StateKind, StepState, trim};
use crate::window::identity;
use crate::window::time::EventTimes;

const FORM: &str = "ordered/1";
/// The rows without results. In a stream, the slot of a chunk is its least time. A job sorts them into runs while they arrive,
/// but a checkpoint does not record that.
const WAITING: usize = 0;
/// The sorted runs of a stream, which exist only during a pass.
const RUNS: usize = 1;
/// In a stream, by key: the rows that later frames need, and what is known of those before them.
const RECENT: usize = 2;
const CARRIED: usize = 3;

struct InOrder {
    typed: Over,
    aggregates: Vec<AggregateCall>,
    input: SchemaRef,
    /// The input's columns, then the identity.
    stored: SchemaRef,
    times: Option<EventTimes>,
    state: StepState,
    sorter: Sorter,
    /// `None` for `sort`.
    partitions: Option<Partitions>,
    /// See [`Ordered::first_only`].
    first_only: bool,
    is_passing: bool,
    /// All rows before it are emitted.
    released: Watermark,
}

pub(crate) fn build(
    step: &Step,
    extension: &Extension,
    context: &BuildContext<'_>,
) -> Result<Box<dyn Operator>> {
    let settings: Ordered = extension.settings()?;
    let Ordered { grouping, order_by, compute, .. } = &settings;
    let typed = Over::compile(order_by, compute, &step.input).map_err(|e| compile_error(step, e))?;
    let stored = Arc::new(Schema::new(Vec::from_iter(
        step.input.fields().iter().cloned().chain(identity::fields().map(Arc::new)),
    )));
    let kinds = [
        ("waiting", &stored),
        ("runs", &stored),
        ("recent", &stored),
        ("carried", &Arc::new(Schema::empty())),
    ]
    .map(|(name, schema)| StateKind {
        name: name.to_owned(),
        schema: schema.clone(),
        key: grouping.key.clone(),
    });
    let times = grouping
        .window
        .as_ref()
        .map(|(_, time)| EventTimes::new(step, &step.input, time, grouping.retention));
    Ok(Box::new(InOrder {
        aggregates: typed.aggregates().cloned().collect(),
        input: step.input.clone(),
        times: times.transpose()?,
        state: StepState::new(FORM, kinds.into(), grouping.retention.max_bytes, context)?,
        sorter: Sorter::new(
            step,
            &grouping.key,
            typed.order.clone(),
            if grouping.window.is_some() { RUNS } else { WAITING },
        )?,
        partitions: (!compute.is_empty())
            .then(|| Partitions::new(step, &settings, typed.clone()))
            .transpose()?,
        first_only: settings.first_only,
        is_passing: false,
        released: Watermark::MIN,
        typed,
        stored,
    }))
}

impl InOrder {
    fn hold(&mut self, rows: &RecordBatch) -> Result<()> {
        match &self.times {
            Some(times) => {
                self.state.extend(WAITING, min(&times.read(rows)?).unwrap_or(0), HashRange::ALL, rows)
            }
            None => self.sorter.add(trim(rows)?, &mut self.state),
        }
    }

    /// Starts a pass over the rows before `limit`.
    fn release(&mut self, limit: Watermark) -> Result<()> {
        let sorted = self.sorter.chunks();
        self.is_passing = self.times.is_none();
        for id in self
            .state
            .chunks(WAITING, i64::MIN..=limit.0, HashRange::ALL)
            .into_iter()
            .filter(|id| !sorted.contains(id))
        {
            if id.slot == limit.0 && limit < Watermark::MAX {
                break;
            }
            let mut rows = self.state.read(id, HashRange::ALL)?;
            self.state.remove_chunk(id);
            if let Some(times) = self.times.as_ref().map(|times| times.read(&rows)).transpose()? {
                let is_due =
                    BooleanArray::from_unary(&times, |time| time < limit.0 || limit == Watermark::MAX);
                if limit == Watermark::MAX {
                    self.state.advance(Watermark(max(&times).unwrap_or(i64::MIN).saturating_add(1)));
                }
                self.hold(
                    &not(&is_due).and_then(|later| filter_record_batch(&rows, &later)).map_err(kernel)?,
                )?;
                rows = filter_record_batch(&rows, &is_due).map_err(kernel)?;
            }
            self.sorter.add(rows, &mut self.state)?;
            self.is_passing = true;
        }
        self.released = self.state.watermark();
        self.sorter.finish(&mut self.state)
    }
}

impl Operator for InOrder {
    fn on_batch(&mut self, mut batch: Batch, out: &mut Emitter) -> Result<()> {
        if let Some(times) = &self.times {
            batch = times.admit(batch, self.state.watermark(), |_, _| !self.first_only, out)?.0;
        }
        let mut failed = Failed::default();
        self.typed.operands().for_each(|operand| failed.add(operand.evaluate(batch.rows()).failures));
        let (batch, _) = failed.part(batch, Vec::new(), out)?;
        for batch in arguments::admit(&self.aggregates, batch, out)? {
            let columns = batch.rows().columns().iter().cloned().chain(identity::columns(batch.origin()));
            self.hold(&conform(&self.stored, columns.collect(), batch.num_rows())?)?;
            out.folded(batch.num_rows() as u64);
        }
        self.state.account(0).map(drop)
    }

    fn on_watermark(&mut self, watermark: Watermark, _: &mut Emitter) -> Result<()> {
        if watermark == Watermark::MAX {
            return self.release(watermark);
        }
        if self.times.is_some() {
            self.state.advance(watermark);
        }
        Ok(())
    }

    fn on_barrier(&mut self, _: &mut Emitter) -> Result<()> {
        if self.times.is_some() {
            return self.release(self.state.watermark());
        }
        self.sorter.write_run(&mut self.state)?;
        self.state.account(0).map(drop)
    }

    fn on_final(&mut self, _: &mut Emitter) -> Result<()> {
        self.release(Watermark::MAX)
    }

    fn has_more(&self) -> bool {
        self.is_passing
    }

    fn next_part(&mut self, out: &mut Emitter) -> Result<()> {
        let Some(partitions) = &mut self.partitions else {
            let rows = self.sorter.next(&mut self.state)?;
            self.is_passing = rows.is_some();
            if let Some(rows) = rows {
                let (columns, identities) = rows.columns().split_at(self.input.fields().len());
                out.produced(rows.num_rows() as u64);
                out.emit(Batch::new(
                    conform(&self.input, columns.to_vec(), rows.num_rows())?,
                    identity::origin(identities),
                ));
            }
            return Ok(());
        };
        if !partitions.emit(out)? {
            self.is_passing = partitions.add(self.sorter.next(&mut self.state)?, &mut self.state)?;
        }
        Ok(())
    }

    fn output_watermark(&self, input: Watermark) -> Watermark {
        if input == Watermark::MAX { input } else { self.released }
    }

    fn status(&self) -> Option<StepStatus> {
        let (state, end) =
            (&self.state, |time: i64| self.times.as_ref().map(|_| Watermark(time.saturating_add(1))));
        Some(StepStatus {
            bytes: state.bytes(),
            rows_held: state.rows(WAITING) + state.values().div_ceil(2),
            open_windows: u64::from(state.rows(WAITING) > 0),
            oldest_end: state.first_slot(WAITING, i64::MIN).and_then(end),
            newest_end: state.slots(WAITING).next_back().and_then(end),
            watermark: Some(state.watermark()).filter(|at| *at != Watermark::MIN),
        })
    }

    fn changes(&mut self) -> Option<Changes> {
        Some(self.state.changes())
    }

    fn restore(&mut self, snapshots: &[Bytes]) -> Result<()> {
        self.state.restore(snapshots)
    }

    fn restore_part(&mut self, part: &[u8]) -> Result<()> {
        self.state.restore_part(part)
    }

    fn mark_clean(&mut self) {
        self.state.mark_clean();
    }
}
