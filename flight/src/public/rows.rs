//! Decodes rows from untrusted clients, validating everything that they declare.

use arrow_array::RecordBatch;
use arrow_flight::FlightData;
use arrow_ipc::MessageHeader;
use arrow_schema::SchemaRef;

use crate::ipc::{Decoder, Limits, schema_of};
use crate::service::PUT_MESSAGE_BYTES;

/// Longest description of a batch or a schema, in bytes.
const MOST_HEADER: usize = 1 << 20;
const MOST_ROWS: u64 = 1 << 24;
/// What any stream may decompress a message to. One with large messages may reach [`MOST_EXPANSION`] times their size.
const DECODED_BYTES: usize = 64 << 20;
const MOST_EXPANSION: usize = 32;

/// The rows of one stream.
pub(super) struct Rows {
    decoder: Option<Decoder>,
    /// The limit for a batch, and for all dictionaries, after decompression.
    decoded: usize,
}

impl Rows {
    pub(super) fn new() -> Self {
        Self { decoder: None, decoded: DECODED_BYTES }
    }

    /// The rows in a message; schemas and dictionaries have none.
    pub(super) fn read(&mut self, data: FlightData) -> Result<Option<RecordBatch>, String> {
        let header = &data.data_header;
        if header.is_empty() && data.data_body.is_empty() {
            return Ok(None);
        }
        if header.len() > MOST_HEADER {
            return Err(format!("a header of {} bytes; the limit is {MOST_HEADER}", header.len()));
        }
        let message = crate::ipc::root_as_message(header).map_err(|e| format!("invalid IPC message: {e}"))?;
        self.decoded =
            data.data_body.len().saturating_mul(MOST_EXPANSION).clamp(self.decoded, PUT_MESSAGE_BYTES);
        let limits = Limits { rows: MOST_ROWS, decoded: self.decoded as u64, trusted: false };
        match (message.header_type(), &mut self.decoder) {
            (MessageHeader::Schema, None) => {
                let schema = schema_of(header)?;
                let shared = SchemaRef::new(schema.clone());
                self.decoder = Some(Decoder::new(schema, shared));
                Ok(None)
            }
            (MessageHeader::DictionaryBatch, Some(decoder)) => {
                decoder.keep_dictionary(header, &data.data_body.into(), limits)?;
                Ok(None)
            }
            (MessageHeader::RecordBatch, Some(decoder)) => {
                let body = data.data_body.into();
                decoder.decode(std::iter::empty(), header, &body, limits).map(|(rows, _)| Some(rows))
            }
            (MessageHeader::Schema, Some(_)) => Err("a second schema".into()),
            (kind, _) => Err(format!("a message of kind {kind:?} where a schema was expected")),
        }
    }
}
