//! Finds the event times of a source's rows, also if the steps after the source compute them.
//!
//! Lateness is decided at the source, before any step. So the source runs its own copy of the steps up to the one that
//! makes the column, and keeps only that column. The steps themselves report the rows that fail.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray as _, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::{
    DataType, Schema, SchemaRef, TimeUnit, TimestampMicrosecondType, TimestampNanosecondType,
};
use conveyor_model::Clock;
use conveyor_model::message::{Edits, READ_TIME_STEP};
use conveyor_model::origin::RowIds;
use conveyor_model::plan::{Node, NodeInput, Plan};
use conveyor_model::step::{Flatten, OnFail, Op, Step};
use conveyor_model::{Batch, Error, Origin, Result};
use parking_lot::Mutex;

use super::layout::{conform, kernel};
use super::{cast, compute, expands, filter, flatten, parse, project, sql, validate};
use crate::codes;
use crate::edit_message::EditMessage;
use crate::operator::{Emitter, Operator};
use crate::read_time::ReadTime;

/// The steps from a source to its event time, each with its input. There are none if the source has the column.
#[derive(Default)]
pub struct TimeReader {
    column: String,
    steps: Mutex<Vec<(SchemaRef, Box<dyn Operator>)>>,
}

impl TimeReader {
    /// # Errors
    /// If no step makes the column.
    pub fn new(plan: &Plan, node: &Node) -> Result<Self> {
        Self::with_clock(plan, node, None)
    }

    /// The same with the clock of `now()`, which is null without one.
    ///
    /// # Errors
    /// If no step makes the column.
    pub fn with_clock(plan: &Plan, node: &Node, clock: Option<&Arc<dyn Clock>>) -> Result<Self> {
        let NodeInput::Source(source) = &node.input else { return Ok(Self::default()) };
        let Some(time) =
            source.event_time.as_ref().filter(|time| !has_time(&source.full_schema, &time.column))
        else {
            return Ok(Self::default());
        };
        let column = time.column.clone();
        let path = path(plan, node, &column).ok_or_else(|| {
            Error::bad_input(codes::EVENT_TIME_COLUMN, format!("there is no event-time column {column}"))
                .at(&source.name)
                .help("send the rows of the step that computes it to a sink")
        })?;
        let steps = path
            .into_iter()
            .filter_map(|step| Some(build(step, clock)?.map(|operator| (step.input.clone(), operator))));
        Ok(Self { column, steps: Mutex::new(steps.collect::<Result<_>>()?) })
    }

    /// As many rows, with the event-time column. It is null where a step fails or drops the row.
    ///
    /// # Errors
    /// What stops a step.
    pub fn read(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let mut steps = self.steps.lock();
        if steps.is_empty() {
            return Ok(rows.clone());
        }
        let numbers = Origin::new("".into(), "".into(), RowIds::Range { start: 0, len: rows.num_rows() });
        let (mut all, mut open) = (vec![None; rows.num_rows()], Vec::new());
        open.extend((rows.num_rows() > 0).then(|| (0_usize, Batch::new(rows.clone(), numbers))));
        while let Some((at, batch)) = open.pop() {
            let count = batch.num_rows();
            let Some((input, operator)) = steps.get_mut(at) else {
                let times = times(batch.rows(), &self.column)?;
                for row in (0..count).filter(|&row| times.is_valid(row)) {
                    all[batch.origin().get(row).position as usize] = Some(times.value(row));
                }
                continue;
            };
            // As an edge before the step would.
            let columns =
                input.fields().iter().filter_map(|field| batch.rows().column_by_name(field.name()).cloned());
            let (projected, mut out) = (conform(input, columns.collect(), count)?, Emitter::default());
            operator.on_batch(batch.with_rows(projected), &mut out)?;
            if let Some(whole) = out.take_given_back() {
                open.extend([
                    (at, whole.slice(0, count / 2)),
                    (at, whole.slice(count / 2, count - count / 2)),
                ]);
            }
            open.extend(out.take_batches().into_iter().map(|batch| (at + 1, batch)));
        }
        let all: ArrayRef = Arc::new(TimestampMicrosecondArray::from(all));
        RecordBatch::try_from_iter([(&self.column, all)]).map_err(kernel)
    }
}

fn has_time(schema: &Schema, column: &str) -> bool {
    let of = schema.field_with_name(column).map(|field| field.data_type());
    matches!(of, Ok(DataType::Timestamp(..) | DataType::Date32 | DataType::Date64))
}

/// The steps up to the one that makes the column. The planner has checked that there is only one such path.
fn path<'p>(plan: &'p Plan, source: &'p Node, column: &str) -> Option<Vec<&'p Step>> {
    let (mut open, mut seen) = (vec![(source, Vec::new())], BTreeSet::new());
    'nodes: while let Some((node, mut path)) = open.pop() {
        for step in &node.steps {
            if build(step, None).is_none() {
                continue 'nodes;
            }
            path.push(step);
            if has_time(&step.output, column) {
                return Some(path);
            }
        }
        let edges = plan.outputs(node.id).filter(|edge| seen.insert(edge.to));
        open.extend(edges.map(|edge| (plan.node(edge.to), path.clone())));
    }
    None
}

/// The operator of a step that makes at most one row of each row, from that row alone.
fn build(step: &Step, clock: Option<&Arc<dyn Clock>>) -> Option<Result<Box<dyn Operator>>> {
    fn boxed(operator: impl Operator + 'static) -> Box<dyn Operator> {
        Box::new(operator)
    }
    Some(match &step.op {
        Op::Filter { expr } => filter::Filter::new(step, expr).map(boxed),
        Op::Compute { columns } => compute::Compute::new(step, columns).map(boxed),
        Op::Project { columns } => project::Project::new(step, columns).map(boxed),
        Op::Cast { columns } => cast::Cast::new(step, columns).map(boxed),
        Op::Parse(parse) => parse::ParseText::new(step, parse).map(boxed),
        Op::Flatten(Flatten::Structs { columns, separator }) => {
            flatten::FlattenStructs::new(step, columns, separator).map(boxed)
        }
        Op::Validate { rules, .. } => validate::Validate::new(step, rules, OnFail::Drop).map(boxed),
        Op::Sql { query } if !expands(step) => sql::Sql::new(step, query).map(boxed),
        op if op.keyword() == READ_TIME_STEP => ReadTime::new(step, clock.cloned()).map(boxed),
        op => {
            EditMessage::new(step, &Edits::of(op).filter(|edits| edits.masks().is_none())?, None).map(boxed)
        }
    })
}

/// Event times of a column, in microseconds since 1970; null where there is none.
///
/// # Errors
/// If the column is missing or holds neither timestamps nor dates.
pub fn times(rows: &RecordBatch, column: &str) -> Result<TimestampMicrosecondArray> {
    let values = rows.column_by_name(column).ok_or_else(|| {
        Error::bad_input(codes::EVENT_TIME_COLUMN, format!("there is no event-time column {column}"))
    })?;
    match values.data_type() {
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            Ok(values.as_primitive::<TimestampMicrosecondType>().clone().with_timezone_opt(None::<Arc<str>>))
        }
        DataType::Timestamp(TimeUnit::Nanosecond, _) => {
            Ok(values.as_primitive::<TimestampNanosecondType>().unary(|time| time.div_euclid(1000)))
        }
        DataType::Timestamp(..) | DataType::Date32 | DataType::Date64 => {
            let cast = arrow::compute::cast(values, &DataType::Timestamp(TimeUnit::Microsecond, None))
                .map_err(|e| {
                    Error::bad_input(
                        codes::EVENT_TIME_COLUMN,
                        format!("event times of {column} are out of range"),
                    )
                    .because(e)
                })?;
            Ok(cast.as_primitive::<TimestampMicrosecondType>().clone())
        }
        other => Err(Error::bad_input(
            codes::EVENT_TIME_COLUMN,
            format!("event-time column {column} has type {other}, not a timestamp or a date"),
        )),
    }
}
