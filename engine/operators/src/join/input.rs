//! Turns the batches of a join's input into the stored columns.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, BooleanArray, Int64Array, RecordBatch, UInt64Array};
use arrow::buffer::{BooleanBuffer, NullBuffer, ScalarBuffer};
use arrow::compute::{filter_record_batch, is_not_null, is_null};
use arrow::datatypes::{DataType, SchemaRef};
use conveyor_expr::keys::{fit, join_type};
use conveyor_model::message::TOMBSTONE;
use conveyor_model::step::Step;
use conveyor_model::windows::{Join, JoinType, TimeCondition};
use conveyor_model::{Batch, Error, Result, Watermark};

use super::chunk::{Chunk, Shape};
use super::side::{Reach, Side};
use super::{LEFT, Mode, RIGHT};
use crate::event_time::{has_nanos, nanos};
use crate::key_index::null_keys;
use crate::layout::{column_index, conform, kernel, no_such_column};
use crate::operator::Emitter;
use crate::partition::KeyEncoder;
use crate::state::StepState;
use crate::window::identity;
use crate::window::time::EventTimes;
use crate::{codes, plan_error};

/// The stored time of each input's rows that have none: too far from any other for a match.
const NO_TIME: [i64; 2] = [i64::MIN, i64::MIN / 2];

/// The facts that say that an input is complete.
pub(super) const ENDED: [&str; 2] = ["left.ended", "right.ended"];

/// A rebuild continues only with unchanged input, but a file can appear just after that check.
pub(super) fn check_not_ended(state: &StepState, side: usize) -> Result<()> {
    if state.fact(ENDED[side]) != Some(1) {
        return Ok(());
    }
    Err(Error::runtime(codes::INPUT_GREW, "an input of the join has grown since the run was interrupted")
        .help("run the pipeline again; it then starts from the beginning"))
}

pub(super) struct Input {
    side: usize,
    mode: Mode,
    by_watermark: bool,
    /// Its rows are stored as paired: under a watermark, all are paired before a checkpoint.
    pub(super) is_paired: bool,
    /// Its rows are emitted even without a match.
    pub(super) is_outer: bool,
    pub(super) times: Option<EventTimes>,
    has_nanos: bool,
    pub(super) keys: Vec<usize>,
    pub(super) key_types: Vec<DataType>,
    /// The columns that are in the output.
    pub(super) values: Vec<usize>,
    pub(super) values_schema: SchemaRef,
}

impl Input {
    pub(super) fn new(step: &Step, join: &Join, side: usize) -> Result<Self> {
        let schema = [&step.input, &join.right][side];
        let (mut keys, mut key_types) = (Vec::new(), Vec::new());
        for (left, right) in &join.on {
            let both = [
                column_index(step, left)?,
                join.right.index_of(right).map_err(|_| no_such_column(step, right))?,
            ];
            let common = join_type(
                step.input.field(both[LEFT]).data_type(),
                join.right.field(both[RIGHT]).data_type(),
            );
            key_types
                .push(common.ok_or_else(|| {
                    plan_error(step, format!("`{left}` and `{right}` have no common type"))
                })?);
            keys.push(both[side]);
        }
        let is_used = |&column: &usize| {
            let own = schema.field(column).name();
            side == LEFT || own == TOMBSTONE || join.select.iter().any(|(_, name)| name == own)
        };
        let values: Vec<usize> = (0..schema.fields().len()).filter(is_used).collect();
        let time = join.times.as_ref().map(|times| [&times.left, &times.right][side]);
        Ok(Self {
            side,
            mode: Mode::of(join),
            by_watermark: join.retention.by_watermark && time.is_some(),
            is_paired: (join.retention.by_watermark && time.is_some()) || Mode::of(join) == Mode::AsOf,
            is_outer: join.join_type == JoinType::Full || (join.join_type, side) == (JoinType::Left, LEFT),
            times: time.map(|time| EventTimes::new(step, schema, time, join.retention)).transpose()?,
            has_nanos: time.is_some_and(|time| {
                schema.field_with_name(&time.column).is_ok_and(|field| has_nanos(field.data_type()))
            }),
            keys,
            key_types,
            values_schema: Arc::new(schema.project(&values).map_err(kernel)?),
            values,
        })
    }

    /// The empty state of this input.
    pub(super) fn empty_side(&self, join: &Join) -> Result<Side> {
        let reach = match join.times.as_ref().map(|times| times.condition) {
            Some(TimeCondition::Interval { before_us, after_us }) => {
                Reach { before: before_us, after: after_us }
            }
            Some(TimeCondition::AsOf { within_us }) => {
                Reach { before: within_us.unwrap_or(i64::MAX), after: 0 }
            }
            Some(TimeCondition::Window) | None => Reach { before: 0, after: 0 },
        };
        let is_as_of = self.mode == Mode::AsOf;
        let shape = Shape::new(&self.key_types, is_as_of, self.has_nanos, &self.values_schema);
        Ok(Side {
            kind: 2 * self.side,
            encoder: KeyEncoder::new(&shape.schema, &shape.key_names())?,
            shape,
            reach: if self.side == LEFT { reach } else { reach.reversed() },
            has_flags: self.is_outer || (is_as_of && self.side == LEFT),
            runs: Vec::new(),
            unpaired: Vec::new(),
            horizon: i64::MIN,
            versions_from: (is_as_of && self.side == RIGHT).then_some(i64::MIN),
        })
    }

    /// Takes the rows without a time out of a batch, if this input's rows are emitted without a match.
    pub(super) fn take_timeless(
        &self,
        batch: &mut Batch,
        side: &Side,
        out: &mut Emitter,
    ) -> Result<Option<Chunk>> {
        let times = self.times.as_ref().map(|times| times.column(batch.rows()).clone());
        let Some(times) = times.filter(|times| self.is_outer && times.null_count() > 0) else {
            return Ok(None);
        };
        let timeless = is_null(&times).and_then(|rows| batch.filter(&rows)).map_err(kernel)?;
        *batch = is_not_null(&times).and_then(|rows| batch.filter(&rows)).map_err(kernel)?;
        self.stored(
            &timeless,
            vec![NO_TIME[self.side]; timeless.num_rows()].into(),
            Watermark::MIN,
            side,
            out,
        )
        .map(Some)
    }

    /// The rows to store, not yet sorted. All others are failed or counted as filtered.
    pub(super) fn admit(
        &self,
        batch: Batch,
        watermark: Watermark,
        side: &Side,
        out: &mut Emitter,
    ) -> Result<Chunk> {
        let keeps_late = side.versions_from.is_some();
        let (batch, event_times) = if let Some(times) = &self.times {
            times.admit(batch, watermark, |time, mark| time < mark && !keeps_late, out)?
        } else {
            let zeros = vec![0; batch.num_rows()];
            (batch, zeros.into())
        };
        let rows = self.stored(&batch, event_times, watermark, side, out)?;
        if keeps_late {
            let times = side.shape.event_times(&rows).iter().zip(rows.times.iter());
            out.late(times.filter(|(time, valid_from)| time < valid_from).count() as u64);
        }
        Ok(rows)
    }

    fn stored(
        &self,
        batch: &Batch,
        event_times: ScalarBuffer<i64>,
        watermark: Watermark,
        side: &Side,
        out: &mut Emitter,
    ) -> Result<Chunk> {
        let keeps_late = side.versions_from.is_some();
        let (rows, count) = (batch.rows(), batch.num_rows());
        let marks = batch.origin().marks();
        let times = event_times.iter().enumerate().map(|(row, &time)| {
            let mark = || marks.map_or(watermark.0, |marks| marks[row].max(watermark.0));
            // The end of input must be after every row.
            if keeps_late && self.by_watermark { time.max(mark()) } else { time }.min(i64::MAX - 1)
        });

        let keys = self.keys(rows)?;
        let (mut hashes, nulls) = (side.encoder.hash_columns(&keys)?, null_keys(&keys));
        if let Some(nulls) = nulls.as_ref().filter(|_| self.side == RIGHT) {
            // Null matches nothing. The lowest bit does not affect which subtask owns a hash.
            (!nulls.inner()).set_indices().for_each(|row| hashes[row] ^= 1);
        }

        let mut columns: Vec<ArrayRef> = vec![
            Arc::new(UInt64Array::from(hashes)),
            Arc::new(Int64Array::from_iter_values(times)),
            Arc::new(BooleanArray::new(BooleanBuffer::collect_bool(count, |_| self.is_paired), None)),
        ];
        columns.extend(keys);
        let identities = identity::columns(batch.origin());
        if self.mode == Mode::AsOf {
            columns.push(Arc::new(Int64Array::new(event_times, None)));
            columns.extend(identities);
        } else {
            columns.push(Arc::new(UInt64Array::from(identity::hashes(&identities))));
        }
        columns.extend(self.values.iter().map(|&column| rows.column(column).clone()));
        if let Some(nanos) = self.times.as_ref().and_then(|times| nanos(times.column(rows))) {
            columns.push(Arc::new(nanos));
        }
        self.matchable(conform(&side.shape.schema, columns, count)?, nulls, out).map(Chunk::new)
    }

    /// The key columns, in the types that both inputs share.
    pub(super) fn keys(&self, rows: &RecordBatch) -> Result<Vec<ArrayRef>> {
        self.keys
            .iter()
            .zip(&self.key_types)
            .map(|(&column, to)| fit(rows.column(column), to).map_err(kernel))
            .collect()
    }

    /// Counts the rows, and drops those with a null key unless they are emitted without a match.
    pub(super) fn matchable(
        &self,
        mut rows: RecordBatch,
        nulls: Option<NullBuffer>,
        out: &mut Emitter,
    ) -> Result<RecordBatch> {
        if let Some(nulls) = nulls.filter(|_| !self.is_outer) {
            out.filtered(nulls.null_count() as u64);
            rows =
                filter_record_batch(&rows, &BooleanArray::new(nulls.into_inner(), None)).map_err(kernel)?;
        }
        out.folded(rows.num_rows() as u64);
        Ok(rows)
    }
}
