//! Plain lines: one text column, `line`.
//!
//! Every line is a row, even a blank one, without its line break (`\n` or `\r\n`). Lines that are not UTF-8
//! (`invalid-utf8`) or too long (`record-too-long`) are rejected. On writing, null is an empty line, and text
//! containing a line break is rejected (`line-break`), because it would read back as two rows.

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, SchemaRef};
use bytes::Bytes;
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;
use conveyor_model::{Error, Result};
use regex::bytes::Regex;

use super::text::column::{Cell, Kind, Span};
use super::text::record::{Records, check_utf8};
use super::{DecodeOptions, Decoded, TextDecoder};
use crate::codes;
use crate::csv::strip;

/// Name of the column.
pub const COLUMN: &str = "line";

fn one_text_column(schema: &SchemaRef) -> Result<()> {
    match schema.fields().as_ref() {
        [field] if Kind::of(field.data_type()) == Kind::Text => Ok(()),
        _ => {
            let message =
                format!("plain lines are one column of text, not {} columns", schema.fields().len());
            Err(Error::bad_input(codes::LINES_SCHEMA, message)
                .help("select one text column, or use another format"))
        }
    }
}

/// Decoder of plain lines.
#[derive(Debug)]
pub struct Decoder {
    records: Records,
    comment: Option<Box<[u8]>>,
    record_start: Option<Regex>,
    /// Whether a record that was divided because of its size has been reported.
    warned: bool,
}

impl Decoder {
    /// Creates a decoder.
    pub fn new(options: DecodeOptions) -> Result<Self> {
        one_text_column(&options.full_schema)?;
        Ok(Self { records: Records::new(&options)?, comment: None, record_start: None, warned: false })
    }

    /// Skips the lines that begin with `prefix`.
    #[must_use]
    pub fn with_comment(self, prefix: Option<&str>) -> Self {
        Self { comment: prefix.map(|prefix| prefix.as_bytes().into()), ..self }
    }

    /// Adds each line that does not match `start` to the record before it. A record also ends before a comment, and before the line
    /// that would make it longer than `max_record_bytes`. Such a text cannot be read in ranges.
    #[must_use]
    pub fn with_record_start(self, start: Option<Regex>) -> Self {
        Self { record_start: start, ..self }
    }

    fn is_comment(&self, line: &[u8]) -> bool {
        self.comment.as_ref().is_some_and(|prefix| line.starts_with(prefix))
    }

    /// The end of the record whose first line is `start..end`; `None` if more input is needed.
    fn record_end(&mut self, text: &[u8], start: usize, mut end: usize, last: bool) -> Option<usize> {
        let Some(pattern) = &self.record_start else { return Some(end) };
        let most = self.records.max_record_bytes;
        while !last || end + 1 < text.len() {
            let rest = &text[end + 1..];
            let length = memchr::memchr(b'\n', rest).or(last.then_some(rest.len()));
            let line = &rest[..length.unwrap_or(rest.len())];
            let fits = end + 1 + line.len() - start <= most;
            if fits && length.is_none() {
                return None;
            }
            if pattern.is_match(strip(line)) || self.is_comment(line) {
                break;
            }
            if !fits {
                if !std::mem::replace(&mut self.warned, true) {
                    tracing::warn!(
                        "a record has reached {most} bytes, so its further lines begin a new row; check `recordStart`, or raise `maxRecordBytes`"
                    );
                }
                break;
            }
            end += 1 + line.len();
        }
        Some(end)
    }

    /// Appends a record of several lines, with `\n` for each `\r\n`.
    fn without_returns(&mut self, record: &[u8], position: u64) {
        let value = record.split(|byte| *byte == b'\n').map(strip).collect::<Vec<_>>().join(&b'\n');
        if self.records.slots.iter().any(|slot| !slot.tests.hold_text(&value)) {
            return self.records.prune();
        }
        let cells = [Cell::Text(Span::new(0, value.len(), false))];
        let pushed = self.records.push(&cells, &value, position, |slot, _, column| {
            check_utf8(slot, &value)?;
            column.push_text(|out| {
                out.extend_from_slice(&value);
                Ok(())
            })
        });
        if let Err(error) = pushed {
            self.records.reject(position, error, record);
        }
    }

    fn line(&mut self, text: &[u8], start: usize, end: usize, position: u64) {
        let line = text[start..end].strip_suffix(b"\r").unwrap_or(&text[start..end]);
        if end - start > self.records.max_record_bytes {
            return self.records.reject_overlong(position, line);
        }
        if self.record_start.is_some() && memchr::memmem::find(line, b"\r\n").is_some() {
            return self.without_returns(line, position);
        }
        let cell = Cell::Text(Span::new(start, start + line.len(), false));
        let cells = [cell];
        let wanted = self.records.slots.len();
        if self.records.slots.iter().any(|s| s.tests.hold(&cell, text) == Some(false)) {
            return self.records.prune();
        }
        let pushed = self.records.push(&cells[..wanted], text, position, |slot, _, column| {
            check_utf8(slot, line)?;
            column.push(&Cell::Text(Span::new(start, start + line.len(), true)), text);
            Ok(())
        });
        if let Err(error) = pushed {
            self.records.reject(position, error, line);
        }
    }
}

impl TextDecoder for Decoder {
    fn schema(&self) -> SchemaRef {
        self.records.schema()
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.records.set_batch_rows(rows);
    }

    fn decode(&mut self, input: &Bytes, offset: u64, last: bool) -> Result<Decoded> {
        let (input, whole) = Records::cut(input);
        let text: &[u8] = &input;
        let mut at = if offset == 0 && text.starts_with(b"\xEF\xBB\xBF") { 3 } else { 0 };
        let mut overlong = false;
        self.records.begin(&input);
        while at < text.len() && !self.records.full() {
            let position = offset + at as u64;
            let (end, next) = match memchr::memchr(b'\n', &text[at..]) {
                Some(n) => (at + n, at + n + 1),
                None if last && whole => (text.len(), text.len()),
                None if text.len() - at > self.records.max_record_bytes => {
                    self.records.reject_overlong(position, &text[at..]);
                    at = text.len();
                    overlong = true;
                    break;
                }
                None => break,
            };
            if self.is_comment(&text[at..end]) && end - at <= self.records.max_record_bytes {
                at = next;
                continue;
            }
            let Some(end) = self.record_end(text, at, end, last && whole) else { break };
            self.line(text, at, end, position);
            at = text.len().min(end + 1);
        }
        self.records.finish(at, overlong)
    }
}

/// Encoder of plain lines.
#[derive(Debug)]
pub struct Encoder {
    name: String,
}

impl Encoder {
    /// Creates an encoder.
    pub fn new(schema: &SchemaRef) -> Result<Self> {
        one_text_column(schema)?;
        Ok(Self { name: schema.field(0).name().clone() })
    }
}

impl super::Encoder for Encoder {
    fn encode(&mut self, rows: &RecordBatch, out: &mut Vec<u8>) -> Result<Refused> {
        let column = cast(rows.column(0), &DataType::Utf8View)
            .map_err(|error| Error::runtime(codes::ENCODE_COLUMN, "the column is not text").because(error))?;
        let lines = column.as_string_view();
        let mut refused = Refused::new();
        for row in 0..lines.len() {
            let line = if lines.is_null(row) { "" } else { lines.value(row) };
            if line.contains('\n') || line.ends_with('\r') {
                let message = format!("column `{}`: the text contains a line break", self.name);
                refused.push((row, RowError::new(codes::LINE_BREAK, message).column(&self.name)));
                continue;
            }
            out.extend_from_slice(line.as_bytes());
            out.push(b'\n');
        }
        Ok(refused)
    }

    fn finish(&mut self, _out: &mut Vec<u8>) -> Result<()> {
        Ok(())
    }
}
