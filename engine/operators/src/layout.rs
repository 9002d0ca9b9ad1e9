//! Maps each output column of a step to an input column or a computed one.
//!
//! The mapping is resolved when the operator is built, so a plan that disagrees with its operator fails
//! before the first row.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::buffer::{Buffer, ScalarBuffer};
use arrow::compute::{CastOptions, can_cast_types, cast_with_options};
use arrow::datatypes::{ArrowNativeType, DataType, SchemaRef};
use conveyor_model::batch::record_batch;
use conveyor_model::step::Step;
use conveyor_model::{Columns, Error, Result};

use crate::codes;

/// The source of one output column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Slot {
    /// Column of the input batch.
    Input(usize),
    /// Column computed by the operator.
    Made(usize),
}

/// Maps input and computed columns to the step's output schema.
#[derive(Debug)]
pub(super) struct Layout {
    slots: Vec<Slot>,
    schema: SchemaRef,
}

impl Layout {
    /// The layout of `step`, whose operator computes the columns `made`. A computed column shadows an input
    /// column of the same name.
    /// Fails with `plan-mismatch` if an output column is neither, or has an incompatible type.
    pub(super) fn new(step: &Step, made: &[(String, DataType)]) -> Result<Self> {
        let mut slots = Vec::with_capacity(step.output.fields().len());
        let (input, output) = (Columns::of(&step.input), Columns::of(&step.output));
        let new: HashMap<&str, usize> = made.iter().enumerate().map(|(i, (name, _))| (&**name, i)).collect();
        for field in step.output.fields() {
            let (slot, found) = match new.get(field.name().as_str()) {
                Some(&i) => (Slot::Made(i), &made[i].1),
                None => match input.place(field.name()) {
                    Some(i) => (Slot::Input(i), step.input.field(i).data_type()),
                    None => return Err(no_such_column(step, field.name())),
                },
            };
            check_type(step, field.name(), found, field.data_type())?;
            slots.push(slot);
        }
        if let Some((name, _)) = made.iter().find(|(name, _)| !output.has(name)) {
            return Err(no_such_column(step, name));
        }
        Ok(Self { slots, schema: step.output.clone() })
    }

    /// The output batch.
    /// Fails if a column does not fit the output schema: a null where the plan promises none.
    pub(super) fn assemble(&self, input: &RecordBatch, made: &[ArrayRef]) -> Result<RecordBatch> {
        let columns = self.slots.iter().map(|slot| match *slot {
            Slot::Input(i) => input.column(i).clone(),
            Slot::Made(i) => made[i].clone(),
        });
        conform(&self.schema, columns.collect(), input.num_rows())
    }
}

/// Checks that the operator's type `found` is compatible with the planned one.
fn check_type(step: &Step, column: &str, found: &DataType, planned: &DataType) -> Result<()> {
    if found == planned || can_cast_types(found, planned) {
        return Ok(());
    }
    Err(Error::runtime(
        codes::PLAN_MISMATCH,
        format!("step `{}` produces column `{column}` as {found}, but the plan says {planned}", step.name),
    )
    .at(&step.name)
    .help("compile the plan again with this version"))
}

/// The error for a column that plan and operator do not agree on.
pub(super) fn no_such_column(step: &Step, column: &str) -> Error {
    Error::runtime(
        codes::PLAN_MISMATCH,
        format!("step `{}` and its plan disagree on column `{column}`", step.name),
    )
    .at(&step.name)
    .help("compile the plan again with this version")
}

/// A batch of exactly this schema: columns of another form of the same type (`Utf8` for `Utf8View`, say) are cast.
/// Fails if a value does not fit, or is null where the schema has no nulls.
pub(crate) fn conform(schema: &SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let fitted = columns
        .into_iter()
        .zip(schema.fields())
        .map(|(column, field)| {
            if column.data_type() == field.data_type() {
                return Ok(column);
            }
            cast_with_options(&column, field.data_type(), &strict)
        })
        .collect::<Result<Vec<_>, _>>();
    fitted.and_then(|columns| record_batch(schema.clone(), columns, rows)).map_err(kernel)
}

/// The same rows under the planned schema, without a copy where only names, nullability or metadata differ.
pub(super) fn with_schema(rows: RecordBatch, schema: &SchemaRef) -> Result<RecordBatch> {
    if Arc::ptr_eq(rows.schema_ref(), schema) || rows.schema_ref() == schema {
        return Ok(rows);
    }
    let count = rows.num_rows();
    conform(schema, rows.columns().to_vec(), count)
}

/// The error for an Arrow kernel that fails on validated rows, which is not the data's fault.
pub fn kernel(error: arrow::error::ArrowError) -> Error {
    Error::runtime(codes::KERNEL_FAILED, "a batch could not be computed").because(error)
}

/// Index of a column that the plan names.
/// Fails with `plan-mismatch` if the step's input lacks it.
pub(super) fn column_index(step: &Step, column: &str) -> Result<usize> {
    step.input.index_of(column).map_err(|_| no_such_column(step, column))
}

/// Zeros. Those of a usual batch share one buffer, which is never written and so stays in the CPU cache.
pub(crate) fn zeros<T: ArrowNativeType>(count: usize) -> ScalarBuffer<T> {
    static SHARED: LazyLock<Buffer> = LazyLock::new(|| vec![0_i128; 4096].into());
    match count * size_of::<T>() <= SHARED.len() && count >= 1024 {
        true => ScalarBuffer::new(SHARED.clone(), 0, count),
        false => vec![T::default(); count].into(),
    }
}
