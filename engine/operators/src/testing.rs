//! Steps and batches for tests, also of the engine.
#![allow(missing_docs, clippy::unwrap_used, reason = "only for tests")]

pub(crate) mod example;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow::array::{
    ArrayRef, Float64Array, Int64Array, RecordBatch, StringViewArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use conveyor_model::origin::RowIds;
use conveyor_model::secret::{SecretRef, Secrets};
use conveyor_model::step::{Op, Step};
use conveyor_model::{Batch, Clock, Error, Origin, Result};

use super::build;
use crate::lookups::LookupTables;
use crate::operator::{BuildContext, Operator};

/// A manually advanced clock.
#[derive(Default)]
pub struct TestClock(pub AtomicU64);

impl Clock for TestClock {
    fn wall_us(&self) -> i64 {
        0
    }

    fn monotonic_us(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The key of every secret is `key`.
pub struct OneKey;

impl Secrets for OneKey {
    fn resolve(&self, _: &SecretRef) -> Result<Vec<u8>> {
        Ok(b"key".to_vec())
    }
}

/// Builds an operator as subtask `subtask` of `parallelism`.
pub fn build_of(
    step: &Step,
    tables: &LookupTables,
    subtask: u32,
    parallelism: u32,
) -> Result<Box<dyn Operator>> {
    let clock = Arc::new(TestClock::default());
    build(
        step,
        &BuildContext {
            subtask,
            parallelism,
            lookups: tables,
            secrets: &OneKey,
            clock,
            room: crate::state::MemoryBudget::default(),
        },
    )
}

/// Builds the only subtask, without tables.
pub fn build_alone(step: &Step) -> Result<Box<dyn Operator>> {
    build_of(step, &LookupTables::default(), 0, 1)
}

pub fn step(op: Op, input: &SchemaRef, output: &SchemaRef) -> Step {
    Step { id: "id".into(), name: "step".into(), op, input: input.clone(), output: output.clone() }
}

pub fn schema(fields: &[(&str, DataType)]) -> SchemaRef {
    Arc::new(Schema::new(fields.iter().map(|(n, t)| Field::new(*n, t.clone(), true)).collect::<Vec<_>>()))
}

pub fn time_type() -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
}

pub fn ints(values: impl IntoIterator<Item = Option<i64>>) -> ArrayRef {
    Arc::new(values.into_iter().collect::<Int64Array>())
}

pub fn floats(values: impl IntoIterator<Item = Option<f64>>) -> ArrayRef {
    Arc::new(values.into_iter().collect::<Float64Array>())
}

pub fn texts<'a>(values: impl IntoIterator<Item = Option<&'a str>>) -> ArrayRef {
    Arc::new(values.into_iter().collect::<StringViewArray>())
}

pub fn times(values: impl IntoIterator<Item = Option<i64>>) -> ArrayRef {
    Arc::new(values.into_iter().collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
}

/// Rows of split `split`, numbered from 0.
pub fn batch_of(split: &str, schema: &SchemaRef, columns: Vec<ArrayRef>) -> Batch {
    let rows = RecordBatch::try_new(schema.clone(), columns).expect("columns fit");
    let ids = RowIds::Range { start: 0, len: rows.num_rows() };
    Batch::new(rows, Origin::new("source".into(), split.into(), ids))
}

pub fn batch(schema: &SchemaRef, columns: Vec<ArrayRef>) -> Batch {
    batch_of("split", schema, columns)
}

/// The error of building an operator.
pub fn build_error(step: &Step) -> Error {
    match build_alone(step) {
        Ok(_) => panic!("the step should not build"),
        Err(error) => error,
    }
}
