//! Converts a client's batch to the source's columns.

use std::sync::Arc;

use arrow::array::{NullArray, RecordBatch};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use conveyor_formats::convert::fit;
use conveyor_model::credit::{compact, detached};
use conveyor_model::{Error, Result};

use crate::codes;

/// Rows times columns of a batch: at most 1 GiB without long texts and nested values.
const MAX_VALUES: usize = 1 << 26;
/// Unused bytes of a column that are not worth a copy.
const SLACK_BYTES: usize = 4 << 10;

/// The rows with the declared columns, of which they may lack the `optional` ones.
pub(super) fn declared(schema: &SchemaRef, optional: &[String], rows: &RecordBatch) -> Result<RecordBatch> {
    let (count, most) = (rows.num_rows(), (MAX_VALUES / schema.fields().len().max(1)).max(1 << 20));
    if count > most {
        let message = format!("the batch has {count} rows, and the limit for these columns is {most}");
        return Err(Error::bad_input(codes::ROWS_UNFIT, message).help("put the rows in smaller batches"));
    }
    let (mut fields, mut columns) = (rows.schema_ref().fields().to_vec(), rows.columns().to_vec());
    for name in optional.iter().filter(|name| rows.column_by_name(name).is_none()) {
        fields.push(Arc::new(Field::new(name, DataType::Null, true)));
        columns.push(Arc::new(NullArray::new(count)));
    }
    let batch = |schema, columns| {
        RecordBatch::try_new(schema, columns).map_err(|e| {
            Error::bad_input(codes::ROWS_UNFIT, "the batch lacks the declared columns").because(e)
        })
    };
    let fitted = fit(schema, &batch(Arc::new(Schema::new(fields)), columns)?)?;
    // A slice of a large frame brings all of the frame's texts, which the queue does not count.
    let wasteful = |kept: usize, used: usize| kept > 2 * used + SLACK_BYTES;
    if fitted.columns().iter().all(|column| compact(column, &wasteful).is_none()) {
        return Ok(fitted);
    }
    // The other columns are copied too, since they share the message's allocation.
    detached(&fitted, 0..count)
        .map_err(|e| Error::runtime(codes::ROWS_UNFIT, "the batch cannot be copied").because(e))
}
