//! JSON values, read as the lines of NDJSON.

use arrow::datatypes::SchemaRef;
use bytes::{BufMut, BytesMut};
use conveyor_formats::{DecodeOptions, TextDecoder, TextFormat};
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::facts::SchemaFact;

use super::{Decoded, framed};
use crate::Message;
use crate::codes;

/// Decodes values that are JSON objects.
pub struct JsonReader {
    decoder: Box<dyn TextDecoder>,
    lines: BytesMut,
    /// The source's full schema, kept until a value has been compared with it.
    planned: Option<SchemaRef>,
}

impl JsonReader {
    /// A reader of the planned columns.
    pub fn new(options: DecodeOptions) -> Result<Self> {
        Ok(Self {
            planned: Some(options.full_schema.clone())
                .filter(|schema| !SchemaFact::KEEPS_MESSAGE.is_set(schema)),
            decoder: TextFormat::Ndjson.decoder(options)?,
            lines: BytesMut::new(),
        })
    }

    /// Reads all records that have a value.
    pub fn decode(&mut self, records: &[impl Message], out: &mut Decoded) -> Result<()> {
        self.lines.reserve(records.iter().filter_map(Message::value).map(|value| value.len() + 1).sum());
        let mut ends = Vec::with_capacity(records.len());
        for (at, record) in records.iter().enumerate() {
            if let Some(Err(error)) = record.value().map(|value| json_line(value, &mut self.lines)) {
                out.bad.push((at, error));
            }
            ends.push(self.lines.len() as u64);
        }
        let (lines, mut done) = (self.lines.split().freeze(), 0);
        if let Some(planned) = self.planned.take_if(|_| !lines.is_empty()) {
            warn_of_unread(&planned, &lines);
        }
        self.decoder.set_batch_rows(records.len());
        // Counted from 1, because the decoder takes 0 for the start of a file.
        let record = |byte: u64| ends.partition_point(|end| *end < byte);
        while done < lines.len() {
            let decoded = self.decoder.decode(&lines.slice(done..), done as u64 + 1, true)?;
            out.add(decoded.rows, decoded.at.iter().map(|byte| record(*byte)).collect());
            out.bad.extend(decoded.rejected.into_iter().map(|bad| (record(bad.offset), bad.error)));
            out.unplanned.add(&decoded.unplanned);
            done += decoded.consumed;
        }
        Ok(())
    }
}

/// Appends a value as one line, without the schema id prefix that a registry serializer adds.
pub fn json_line(value: &[u8], lines: &mut impl BufMut) -> Result<(), RowError> {
    let value = framed(value).map_or(value, |(_, json)| json);
    let value = value.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(value).trim_ascii();
    if !value.starts_with(b"{") {
        return Err(RowError::new(codes::JSON_SYNTAX, "the value is not a JSON object"));
    }
    if memchr::memchr(b'\n', value).is_none() {
        lines.put_slice(value);
    } else {
        // In valid JSON, line breaks are only whitespace.
        serde_json::from_slice::<serde::de::IgnoredAny>(value)
            .map_err(|e| RowError::new(codes::JSON_SYNTAX, format!("invalid JSON: {e}")))?;
        value.split(|byte| *byte == b'\n').for_each(|line| lines.put_slice(line.trim_ascii()));
    }
    lines.put_u8(b'\n');
    Ok(())
}

/// Warns about fields of the first line that are not columns.
fn warn_of_unread(planned: &SchemaRef, lines: &[u8]) {
    let first = serde_json::Deserializer::from_slice(lines).into_iter::<serde_json::Map<_, _>>().next();
    let names = first.into_iter().flatten().flatten().map(|(name, _)| name);
    let unread: Vec<String> = names.filter(|name| planned.fields().find(name).is_none()).collect();
    if !unread.is_empty() {
        tracing::warn!(
            "fields of the messages are not read, as `schema` does not list them: {:.300}. With `otherFields: keep`, the source passes them to sinks of JSON",
            unread.join(", ")
        );
    }
}
