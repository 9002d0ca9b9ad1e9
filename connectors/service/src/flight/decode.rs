//! Turns a service's Flight messages into rows of the planned schema, in bounded memory.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::buffer::Buffer;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::{Message, convert, reader, root_as_message};
use arrow_flight::FlightData;
use conveyor_model::Error;
use conveyor_model::credit::cost;
use serde::de::DeserializeOwned;

use crate::failure::Failure;
use crate::{codes, contract};

/// What each row counts at least, since a column of nulls takes no bytes on the wire.
const ROW_BYTES: u64 = 4;

/// Decodes one response.
#[derive(Default)]
pub(crate) struct Decoder {
    schema: Option<SchemaRef>,
    dictionaries: HashMap<i64, ArrayRef>,
    limit: usize,
    used: u64,
}

impl Decoder {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, ..Self::default() }
    }

    pub(super) fn schema(&self) -> Option<SchemaRef> {
        self.schema.clone()
    }

    /// Restarts the count, once the rows so far are handed on.
    pub(super) fn reset(&mut self) {
        self.used = 0;
    }

    /// The rows of a message, unless it has none, and its metadata.
    pub(crate) fn decode<T: DeserializeOwned + Default>(
        &mut self,
        data: FlightData,
    ) -> Result<(Option<RecordBatch>, T), Failure> {
        self.spend((data.data_header.len() + data.app_metadata.len()) as u64)?;
        let metadata = contract::from_json(&data.app_metadata)
            .map_err(|e| Failure::invalid(format!("its metadata: {e}")))?;
        if data.data_header.is_empty() {
            return Ok((None, metadata));
        }
        let message = root_as_message(&data.data_header).map_err(Failure::invalid)?;
        let unpacked = conveyor_formats::ipc::decompressed(&message, &data.data_body, self.limit as u64);
        let unpacked = unpacked.ok_or_else(|| Failure::invalid("a compressed buffer is corrupt"))?;
        let rows = message.header_as_record_batch().map_or(0, |batch| batch.length().unsigned_abs());
        self.spend(unpacked.max(data.data_body.len() as u64).max(rows.saturating_mul(ROW_BYTES)))?;
        let rows = guarded(|| self.read(&message, &Buffer::from(data.data_body.clone())))
            .map_err(Failure::invalid)?;
        Ok((rows.filter(|rows| rows.num_rows() > 0), metadata))
    }

    fn read(&mut self, message: &Message<'_>, body: &Buffer) -> Result<Option<RecordBatch>, ArrowError> {
        if let Some(schema) = message.header_as_schema() {
            if !schema.endianness().equals_to_target_endianness() {
                return Err(ArrowError::IpcError("the stream has a different byte order".to_owned()));
            }
            self.schema = Some(Arc::new(convert::fb_to_schema(schema)));
            return Ok(None);
        }
        let wrong = |why: &str| ArrowError::IpcError(why.to_owned());
        let schema = self.schema.clone().ok_or_else(|| wrong("rows come before their schema"))?;
        if let Some(values) = message.header_as_dictionary_batch() {
            reader::read_dictionary(body, values, &schema, &mut self.dictionaries, &message.version())?;
            return Ok(None);
        }
        let rows =
            message.header_as_record_batch().ok_or_else(|| wrong("a message is of an unknown type"))?;
        reader::read_record_batch(body, rows, schema, &self.dictionaries, None, &message.version()).map(Some)
    }

    /// Converts rows to the planned columns, if no value changes.
    pub(crate) fn fit(&mut self, planned: &SchemaRef, rows: &RecordBatch) -> Result<RecordBatch, Failure> {
        let mistyped = |why: &str| {
            Failure::Raised(
                Error::bad_input(
                    codes::SERVICE_ANSWER_TYPE,
                    format!("the service's answer does not have the planned columns: {why}"),
                )
                .help("return the columns that the service describes or the manifest declares"),
            )
        };
        if let Some(extra) =
            rows.schema_ref().fields().iter().find(|field| planned.index_of(field.name()).is_err())
        {
            return Err(mistyped(&format!("it also has the column `{}`", extra.name())));
        }
        let fitted = conveyor_formats::convert::fit(planned, rows).map_err(|e| mistyped(e.message()))?;
        self.spend(cost(&fitted).saturating_sub(cost(rows)))?;
        Ok(fitted)
    }

    fn spend(&mut self, bytes: u64) -> Result<(), Failure> {
        self.used = self.used.saturating_add(bytes);
        if self.used > self.limit as u64 { Err(Failure::too_large(self.limit)) } else { Ok(()) }
    }
}

/// Runs Arrow's decoder, which panics on some malformed messages.
pub(crate) fn guarded<T>(decode: impl FnOnce() -> Result<T, ArrowError>) -> Result<T, ArrowError> {
    conveyor_formats::guard::guarded("", || Ok(decode()))
        .unwrap_or_else(|panic| Err(ArrowError::IpcError(panic.cause_text().unwrap_or_default())))
}
