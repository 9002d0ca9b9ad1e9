//! Converts between messages and columns: JSON, Avro and Protobuf, with a schema registry and Debezium's envelope.

mod avro;
mod avro_default;
pub mod codes;
pub mod config;
pub mod debezium;
mod decimal;
mod evolve;
mod given;
mod json;
mod protobuf_imports;
mod protobuf_read;
mod protobuf_schema;
mod protobuf_write;
pub mod queue;
mod registered;
pub mod registry;

pub use conveyor_formats::varint;
mod write;
mod writer;

use arrow::array::RecordBatch;
use arrow::compute::interleave;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use conveyor_model::batch::record_batch;
use conveyor_model::dropped::Unplanned;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};

use self::protobuf_schema::renumbered;
pub use given::GivenSchema;
pub use json::{JsonReader, json_line};
pub use registered::{Part, SchemaReader};
pub use write::{Encoded, ValueWriter};
pub use writer::WriterSchema;

/// A message of a topic or queue.
pub trait Message: Sync {
    /// Its content; `None` for a tombstone.
    fn value(&self) -> Option<&[u8]>;

    /// Its key.
    fn key(&self) -> Option<&[u8]> {
        None
    }

    /// Its position, for errors.
    fn offset(&self) -> i64 {
        0
    }
}

impl Message for String {
    fn value(&self) -> Option<&[u8]> {
        Some(self.as_bytes())
    }
}

/// The decoded values of some records, which are identified by index.
#[derive(Default)]
pub struct Decoded {
    /// Batches of one schema each, with their rows' record indices in ascending order.
    parts: Vec<(RecordBatch, Vec<usize>)>,
    bad: Refused,
    /// Values that the plan has no column for.
    pub unplanned: Unplanned,
}

impl Decoded {
    /// Adds rows, each with the index of its record.
    pub fn add(&mut self, rows: RecordBatch, from: Vec<usize>) {
        if !from.is_empty() {
            self.parts.push((rows, from));
        }
    }

    /// Takes the rejected records.
    pub fn take_rejected(&mut self) -> Refused {
        std::mem::take(&mut self.bad)
    }

    /// Returns all rows in record order, their record indices, and the rejected records.
    pub fn merged(mut self, schema: &SchemaRef) -> Result<(RecordBatch, Vec<usize>, Refused)> {
        if self.parts.len() <= 1 {
            let (rows, from) =
                self.parts.pop().unwrap_or_else(|| (RecordBatch::new_empty(schema.clone()), Vec::new()));
            return Ok((rows, from, self.bad));
        }
        let mut order = Vec::new();
        for (part, (_, from)) in self.parts.iter().enumerate() {
            order.extend(from.iter().enumerate().map(|(row, record)| (*record, (part, row))));
        }
        order.sort();
        let (from, picks): (Vec<_>, Vec<_>) = order.into_iter().unzip();
        let column = |at| {
            interleave(
                &self.parts.iter().map(|(rows, _)| rows.column(at).as_ref()).collect::<Vec<_>>(),
                &picks,
            )
        };
        let columns = (0..schema.fields().len()).map(column).collect::<Result<_, _>>().map_err(internal)?;
        Ok((record_batch(schema.clone(), columns, from.len()).map_err(internal)?, from, self.bad))
    }
}

/// The error for a failure not caused by any single row.
pub fn internal(cause: ArrowError) -> Error {
    Error::runtime(codes::KAFKA_COLUMNS, "columns and records do not match").because(cause)
}

/// Fetches schemas for a replay, which cannot await, and must not block the runtime that calls it.
pub fn fetch_blocking(fetch: impl Future<Output = Result<()>> + Send) -> Result<()> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime
            .map_err(|e| {
                Error::runtime(codes::REGISTRY_UNREACHABLE, "the schema registry cannot be queried")
                    .because(e)
            })?
            .block_on(fetch)
    };
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// The schema id of a value in Confluent's wire format, and what follows it.
pub fn framed(value: &[u8]) -> Option<(u32, &[u8])> {
    let (id, rest) = value.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), rest))
}

#[cfg(test)]
mod tests;
