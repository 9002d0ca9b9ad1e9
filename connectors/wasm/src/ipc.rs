//! Rows as Arrow IPC streams. What a module returns is not trusted.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::buffer::Buffer;
use arrow::compute::cast;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::writer::StreamWriter;
use arrow::ipc::{convert, reader, root_as_message};
use conveyor_model::batch::record_batch;

/// The columns of `rows` that `schema` names, in its types, as a stream of one batch.
pub(crate) fn encode(rows: &RecordBatch, schema: &SchemaRef) -> Result<Vec<u8>, ArrowError> {
    let mut columns = Vec::new();
    for field in schema.fields() {
        columns.push(cast(rows.column(rows.schema_ref().index_of(field.name())?), field.data_type())?);
    }
    let rows = record_batch(schema.clone(), columns, rows.num_rows())?;
    let mut writer = StreamWriter::try_new(Vec::new(), schema)?;
    writer.write(&rows)?;
    writer.into_inner()
}

/// The schema and the non-empty batches of a stream that must have this many rows.
///
/// Arrow's own stream readers allocate what a message declares, so messages are cut here, and compression is refused.
pub(crate) fn decode(stream: &Buffer, rows: usize) -> Result<(SchemaRef, Vec<RecordBatch>), String> {
    // Arrow's decoder panics on some malformed messages.
    conveyor_formats::guard::guarded("", || Ok(read(stream, rows)))
        .unwrap_or_else(|panic| Err(panic.cause_text().unwrap_or_default()))
}

fn read(stream: &Buffer, rows: usize) -> Result<(SchemaRef, Vec<RecordBatch>), String> {
    let (mut rest, mut schema, mut dictionaries) = (stream.clone(), None, HashMap::new());
    let (mut batches, mut returned) = (Vec::new(), 0_u64);
    while let Some(header) = header(&mut rest)? {
        let message = root_as_message(&header).map_err(|_| NO_STREAM)?;
        let body = take(&mut rest, message.bodyLength())?;
        let Some(known) = &schema else {
            schema = Some(Arc::new(convert::fb_to_schema(message.header_as_schema().ok_or(NO_STREAM)?)));
            continue;
        };
        let values = message.header_as_dictionary_batch();
        let batch = message.header_as_record_batch().or_else(|| values?.data()).ok_or(NO_STREAM)?;
        if batch.compression().is_some() || values.is_some_and(|values| values.isDelta()) {
            return Err("it is compressed, or has a delta dictionary".to_owned());
        }
        let version = message.version();
        if let Some(values) = values {
            reader::read_dictionary(&body, values, known, &mut dictionaries, &version)
                .map_err(|e| e.to_string())?;
            continue;
        }
        returned = returned.saturating_add(batch.length().unsigned_abs());
        if batch.length() > 0 && returned <= rows as u64 {
            let batch =
                reader::read_record_batch(&body, batch, Arc::clone(known), &dictionaries, None, &version);
            batches.push(batch.map_err(|e| e.to_string())?);
        }
    }
    let schema = schema.ok_or(NO_STREAM)?;
    if returned != rows as u64 || batches.iter().map(RecordBatch::num_rows).sum::<usize>() != rows {
        return Err(format!(
            "it has {returned} rows for {rows}; to drop rows, return them with `_keep` set to false"
        ));
    }
    Ok((schema, batches))
}

const NO_STREAM: &str = "it is no complete Arrow IPC stream";

/// Takes the header of the next message; `None` at the end of the stream.
fn header(rest: &mut Buffer) -> Result<Option<Buffer>, &'static str> {
    if rest.is_empty() {
        return Ok(None);
    }
    match *take(rest, 8)?.as_slice() {
        [0xFF, 0xFF, 0xFF, 0xFF, 0, 0, 0, 0] => Ok(None),
        [0xFF, 0xFF, 0xFF, 0xFF, a, b, c, d] => take(rest, i32::from_le_bytes([a, b, c, d]).into()).map(Some),
        _ => Err(NO_STREAM),
    }
}

fn take(rest: &mut Buffer, length: i64) -> Result<Buffer, &'static str> {
    let length = usize::try_from(length).ok().filter(|length| *length <= rest.len()).ok_or(NO_STREAM)?;
    let taken = rest.slice_with_length(0, length);
    *rest = rest.slice(length);
    Ok(taken)
}
