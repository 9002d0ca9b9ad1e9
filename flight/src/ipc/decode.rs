//! Decodes IPC messages from another process into rows.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_buffer::Buffer;
use arrow_ipc::MessageHeader;
use arrow_ipc::convert::fb_to_schema;
use arrow_ipc::reader::{read_dictionary, read_record_batch};
use arrow_schema::{Schema, SchemaRef};

use super::check::{Limits, check};
use super::deep::root_as_message;
use super::text;

/// The schema in the flatbuffer of an IPC message.
pub(crate) fn schema_of(header: &[u8]) -> Result<Schema, String> {
    guarded(|| {
        let message = root_as_message(header).map_err(|e| format!("invalid IPC message: {e}"))?;
        let schema = message.header_as_schema().ok_or("an IPC message without a schema")?;
        if !schema.endianness().equals_to_target_endianness() {
            return Err("the stream has a different byte order: send it little-endian".to_owned());
        }
        Ok(fb_to_schema(schema))
    })
}

/// Decodes the batches of one stream, retaining the dictionaries received.
pub(crate) struct Decoder {
    /// As the sender wrote it: dictionaries are numbered.
    wire: SchemaRef,
    /// The same with bytes in place of text.
    unvalidated: SchemaRef,
    /// As the receiver has it: the same fields, numbered or not.
    schema: SchemaRef,
    dictionaries: HashMap<i64, ArrayRef>,
    /// Bytes of each dictionary that came by itself.
    kept: HashMap<i64, u64>,
}

impl Decoder {
    /// For rows that were encoded with the schema `wire`, which become rows of `schema`.
    pub(crate) fn new(wire: Schema, schema: SchemaRef) -> Self {
        Self {
            unvalidated: text::as_bytes(&wire),
            wire: Arc::new(wire),
            schema,
            dictionaries: HashMap::new(),
            kept: HashMap::new(),
        }
    }

    /// Decodes a frame's rows and returns how many bytes of `body` they used. `body` holds the bodies of
    /// `dictionaries`, followed by that of `rows`.
    pub(crate) fn decode<'a>(
        &mut self,
        dictionaries: impl Iterator<Item = &'a [u8]>,
        rows: &[u8],
        body: &Buffer,
        mut limits: Limits,
    ) -> Result<(RecordBatch, usize), String> {
        let mut at = 0;
        for header in dictionaries {
            let checked = check(header, &body[at..], MessageHeader::DictionaryBatch, limits)?;
            limits.decoded -= checked.decoded;
            let part = part(body, at, checked.body);
            guarded(|| self.dictionary(header, &part))?;
            at += checked.body;
        }
        let checked = check(rows, &body[at..], MessageHeader::RecordBatch, limits)?;
        let part = part(body, at, checked.body);
        let batch = guarded(|| self.rows(rows, &part))?;
        Ok((batch, at + checked.body))
    }

    /// Stores a dictionary sent as a separate message. All current dictionaries of a stream share the limit;
    /// replaced ones do not count.
    pub(crate) fn keep_dictionary(
        &mut self,
        header: &[u8],
        body: &Buffer,
        limits: Limits,
    ) -> Result<(), String> {
        let message = root_as_message(header).map_err(|e| format!("invalid IPC message: {e}"))?;
        let dictionary = message.header_as_dictionary_batch().ok_or("no dictionary")?;
        let id = dictionary.id();
        let before = if dictionary.isDelta() { self.kept.get(&id).copied().unwrap_or(0) } else { 0 };
        let others: u64 = self.kept.iter().filter(|(other, _)| **other != id).map(|(_, bytes)| bytes).sum();
        let limits = Limits { decoded: limits.decoded.saturating_sub(others + before), ..limits };
        let checked = check(header, body, MessageHeader::DictionaryBatch, limits)?;
        guarded(|| self.dictionary(header, &part(body, 0, checked.body)))?;
        self.kept.insert(id, before + checked.decoded);
        Ok(())
    }

    fn dictionary(&mut self, header: &[u8], body: &Buffer) -> Result<(), String> {
        let message = root_as_message(header).map_err(|e| e.to_string())?;
        let dictionary = message.header_as_dictionary_batch().ok_or("no dictionary")?;
        read_dictionary(body, dictionary, &self.wire, &mut self.dictionaries, &message.version())
            .map_err(|e| e.to_string())
    }

    fn rows(&mut self, header: &[u8], body: &Buffer) -> Result<RecordBatch, String> {
        let message = root_as_message(header).map_err(|e| e.to_string())?;
        let batch = message.header_as_record_batch().ok_or("no rows")?;
        let wire = self.unvalidated.clone();
        let rows = read_record_batch(body, batch, wire, &self.dictionaries, None, &message.version())
            .and_then(|rows| text::validated(&rows, &self.wire))
            .map_err(|e| e.to_string())?;
        rows.with_schema(self.schema.clone()).map_err(|e| e.to_string())
    }
}

/// Slices out one message's body. An empty one may be at any offset, but the union reader still needs it
/// aligned.
fn part(body: &Buffer, at: usize, length: usize) -> Buffer {
    if length == 0 { Buffer::default() } else { body.slice_with_length(at, length) }
}

/// Runs a reader that may panic on bytes that it did not expect.
fn guarded<T>(read: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(read)).unwrap_or_else(|_| Err("bytes that the reader cannot read".into()))
}
