//! Decodes Avro records, as found in container files and Kafka messages.
//!
//! The decoder trusts its input: check records with [`shape::Shape`] first.

pub mod names;
pub mod shape;

use std::io::Read;
use std::sync::Arc;

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow_avro::reader::ReaderBuilder;

use crate::convert;

/// Length of the sync marker between blocks, which also ends a complete file.
pub const MARKER: usize = 16;

/// Decodes validated records as if they were the only block of a file.
pub struct Decoder {
    header: Vec<u8>,
    /// Schema of the rows.
    pub schema: SchemaRef,
}

impl Decoder {
    /// A decoder for a schema in JSON.
    ///
    /// # Errors
    /// If the schema is invalid or has no Arrow form.
    pub fn new(schema: &[u8]) -> Result<Self, ArrowError> {
        let mut header = b"Obj\x01\x02".to_vec();
        for part in [b"avro.schema", schema] {
            long(&mut header, part.len());
            header.extend_from_slice(part);
        }
        header.push(0);
        header.extend_from_slice(&[0; MARKER]);
        let schema = ReaderBuilder::new().build(&header[..])?.schema();
        Ok(Self { header, schema: Arc::new(convert::marked(&schema)) })
    }

    /// Decodes `count` concatenated records.
    ///
    /// # Errors
    /// If the bytes are not that many records of the schema.
    pub fn decode(&self, count: usize, records: &[u8]) -> Result<RecordBatch, ArrowError> {
        let mut frame = Vec::new();
        long(&mut frame, count);
        long(&mut frame, records.len());
        let bytes = self.header.chain(&frame[..]).chain(records).chain(&[0; MARKER][..]);
        // The last record fills the batch, so the decoder never reads past it. arrow-avro 59 loses null
        // strings when decoding to views, so columns are converted to views later.
        let mut reader = ReaderBuilder::new().with_batch_size(count).build(bytes)?;
        let rows = reader.next().transpose()?;
        let rows = rows
            .filter(|rows| rows.num_rows() == count)
            .ok_or_else(|| ArrowError::AvroError("the decoder lost count of the records".to_owned()))?;
        let options = RecordBatchOptions::new().with_row_count(Some(count)).with_match_field_names(false);
        RecordBatch::try_new_with_options(self.schema.clone(), rows.columns().to_vec(), &options)
    }
}

/// Appends a length in Avro's varint encoding.
fn long(out: &mut Vec<u8>, value: usize) {
    let mut rest = (value as u64) << 1;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
