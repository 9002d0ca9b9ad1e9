//! Decodes lines of JSON into rows.

mod block;

use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use conveyor_model::dropped::Required;

use super::cell::read_value;
use super::keys::{Keys, UNPLANNED, UNWANTED};
use super::message::MessageColumn;
use super::nested;
use super::resolve::resolve;
use crate::text::column::{Cell, Column, Span};
use crate::text::record::Records;
use crate::text::scan::{
    MAX_DEPTH, SkipError, blanks, byte, is_plain_rest, nested_end, string_end, unescape, value_end,
};
use crate::{DecodeOptions, Decoded, TextDecoder, codes};

const BOM: &[u8] = b"\xEF\xBB\xBF";

/// Decoder of NDJSON.
#[derive(Debug)]
pub struct Decoder {
    records: Records,
    line: Line,
    blocks: block::Blocks,
    comment: Option<Box<[u8]>>,
    message: Option<MessageColumn>,
}

/// State for reading one line.
#[derive(Debug)]
struct Line {
    keys: Keys,
    cells: Vec<Cell>,
    /// Rows probably should pass whole, so keys after the last needed one are checked for unplanned ones.
    wants_most: bool,
    /// A record with such a key is rejected.
    rejects_unplanned: bool,
    /// Number of columns with conditions, and how many are not yet known to hold in this line.
    tested: usize,
    undecided: usize,
    /// Values in this line, other than null, whose keys are not in the plan.
    unplanned: u64,
}

/// The outcome of reading a line.
enum Outcome {
    Row,
    Pruned,
    Rejected(RowError),
}

/// A line that cannot be read. Boxed, so that results of hot functions fit into registers.
#[derive(Debug)]
pub(super) struct LineError(Box<(Broken, usize)>);

#[derive(Debug)]
enum Broken {
    Syntax(&'static str),
    Depth,
    KeyUtf8,
}

impl From<SkipError> for LineError {
    #[cold]
    fn from(error: SkipError) -> Self {
        match error {
            SkipError::Syntax(at) => LineError::syntax(at, "an unterminated value"),
            SkipError::Depth(at) => LineError(Box::new((Broken::Depth, at))),
        }
    }
}

impl LineError {
    pub(super) fn syntax(at: usize, what: &'static str) -> Self {
        Self(Box::new((Broken::Syntax(what), at)))
    }

    /// The error, with the byte within the line that starts at `start`.
    fn error(self, start: usize) -> RowError {
        let (broken, at) = *self.0;
        let at = at - start + 1;
        match broken {
            Broken::Syntax(what) => {
                RowError::new(codes::JSON_SYNTAX, format!("invalid JSON at byte {at}: {what}"))
            }
            Broken::Depth => {
                let message = format!("a value nests deeper than {MAX_DEPTH} at byte {at}");
                RowError::new(codes::JSON_DEPTH, message)
            }
            Broken::KeyUtf8 => RowError::new(codes::INVALID_UTF8, format!("a key is not UTF-8 at byte {at}")),
        }
    }
}

impl Decoder {
    /// A decoder.
    ///
    /// # Errors
    /// As for [`TextFormat::decoder`](crate::TextFormat::decoder).
    pub fn new(mut options: DecodeOptions) -> Result<Self> {
        let message = MessageColumn::take(&mut options);
        let records = Records::new(&options)?;
        crate::check_types("NDJSON", &records.schema(), nested::readable)?;
        let keys = Keys::new(records.slots.iter().map(|s| &*s.name), &options.full_schema);
        let required = Required::attached_to(&options.full_schema).filter(|of| !of.except.columns);
        let rejects_unplanned = required.as_ref().is_some_and(|required| required.rejects);
        let wants_most = required.is_some() || 2 * records.slots.len() >= options.full_schema.fields().len();
        let cells = vec![Cell::Missing; records.slots.len()];
        let tested = records.slots.iter().filter(|slot| !slot.tests.is_empty()).count();
        let line = Line { keys, cells, wants_most, rejects_unplanned, tested, undecided: 0, unplanned: 0 };
        Ok(Self { records, line, blocks: block::Blocks::default(), comment: None, message })
    }

    /// Skips the lines that begin with `prefix`.
    #[must_use]
    pub fn with_comment(self, prefix: Option<&str>) -> Self {
        Self { comment: prefix.map(|prefix| prefix.as_bytes().into()), ..self }
    }
}

impl TextDecoder for Decoder {
    fn schema(&self) -> SchemaRef {
        let schema = self.records.schema();
        self.message.as_ref().map_or_else(|| schema.clone(), |message| message.schema(&schema))
    }

    fn set_batch_rows(&mut self, rows: usize) {
        self.records.set_batch_rows(rows);
    }

    fn decode(&mut self, input: &Bytes, offset: u64, last: bool) -> Result<Decoded> {
        let (input, whole) = Records::cut(input);
        let last = last && whole;
        let text: &[u8] = &input;
        let (mut at, mut overlong) = (0, false);
        if offset == 0 && text.starts_with(BOM) {
            at = BOM.len();
        }
        self.records.begin(&input);
        while at < text.len() && !self.records.full() {
            let after = self.read_block(text, at, offset);
            if std::mem::replace(&mut at, after) < after {
                continue;
            }
            let (end, next) = match memchr::memchr(b'\n', &text[at..]) {
                Some(n) => (at + n, at + n + 1),
                None if last => (text.len(), text.len()),
                None if text.len() - at > self.records.max_record_bytes => {
                    self.records.reject_overlong(offset + at as u64, &text[at..]);
                    at = text.len();
                    overlong = true;
                    break;
                }
                None => break,
            };
            self.record(text, at, end, offset);
            at = next;
        }
        let mut decoded = self.records.finish(at, overlong)?;
        if let Some(message) = &mut self.message {
            message.add(&mut decoded, text, offset)?;
        }
        Ok(decoded)
    }
}

impl Decoder {
    /// Reads the line `start..end`.
    #[inline(always)]
    fn record(&mut self, text: &[u8], start: usize, end: usize, offset: u64) {
        let position = offset + start as u64;
        if end - start > self.records.max_record_bytes {
            self.records.reject_overlong(position, &text[start..end]);
            return;
        }
        let mut end = end;
        while end > start && matches!(text[end - 1], b'\r' | b' ' | b'\t') {
            end -= 1;
        }
        let mut first = blanks(text, start);
        // Concatenated files each bring their byte order mark.
        if byte(text, first) != b'{' && text[first..].starts_with(BOM) {
            first = blanks(text, first + BOM.len());
        }
        if first >= end || self.comment.as_ref().is_some_and(|prefix| text[start..].starts_with(prefix)) {
            return;
        }
        match self.line.read(&mut self.records, text, first, end, position) {
            Outcome::Row => self.records.unplanned.columns += self.line.unplanned,
            Outcome::Pruned => self.records.prune(),
            Outcome::Rejected(error) => {
                self.records.reject(position, error, &text[start..end]);
            }
        }
    }
}

impl Line {
    /// Reads the line `start..end` and appends its row.
    #[inline(always)]
    fn read(
        &mut self,
        records: &mut Records,
        text: &[u8],
        start: usize,
        end: usize,
        position: u64,
    ) -> Outcome {
        self.cells.fill(Cell::Missing);
        self.undecided = self.tested;
        self.unplanned = 0;
        match self.cells(records, text, start, end) {
            Ok(true) => {}
            Ok(false) => return Outcome::Pruned,
            Err(fault) => return Outcome::Rejected(fault.error(start)),
        }
        if text[end - 1] != b'}' {
            return Outcome::Rejected(LineError::syntax(end, "the object is not closed").error(start));
        }
        if self.undecided > 0
            && let Some(outcome) = self.filter_outcome(records, text)
        {
            return outcome;
        }
        if self.unplanned > 0 && self.rejects_unplanned {
            return Outcome::Rejected(crate::unplanned::rejection("a key of the record"));
        }
        match records
            .push(&self.cells, text, position, |slot, cell, column| resolve(slot, cell, column, text))
        {
            Ok(()) => Outcome::Row,
            Err(error) => Outcome::Rejected(error),
        }
    }

    /// Fills the cells from the object between `start` and `end`. `false` if a condition is known to be not true.
    #[inline(never)]
    fn cells(&mut self, records: &Records, text: &[u8], start: usize, end: usize) -> Result<bool, LineError> {
        let (mut at, mut place, mut found) = (start, 0, 0);
        let wanted = self.cells.len();
        loop {
            let (slot, value) = match self.keys.predict(text, at, place) {
                Some((next, slot, value)) => {
                    place = next;
                    (slot, value)
                }
                None => match self.key(text, at, place, at == start)? {
                    Some((next, slot, value)) => {
                        place = next;
                        (slot, value)
                    }
                    None => return Ok(true),
                },
            };
            if slot >= UNWANTED {
                self.skipped(slot, text, value);
                at = value_end(text, value)?;
                continue;
            }
            if !matches!(self.cells[slot], Cell::Missing) {
                at = value_end(text, value)?;
                self.twice(slot, value, at);
                continue;
            }
            let wants = &records.slots[slot];
            let cell = &mut self.cells[slot];
            let tested = !wants.tests.is_empty();
            at = read_value(&wants.kind, text, value, tested, cell)?;
            let holds = if tested { wants.tests.hold(cell, text) } else { None };
            if holds == Some(true) {
                self.undecided -= 1;
            } else if holds == Some(false) {
                let name = wants.name.as_bytes();
                if is_delimited(text, at) && is_plain_rest(text, at, end, name) {
                    return Ok(false);
                }
                match self.rest(text, at, end, place) {
                    Err(fault) if may_hide_a_row(text, at, end, name) => return Err(fault),
                    _ if !matches!(self.cells[slot], Cell::Twice(_)) => return Ok(false),
                    _ => {}
                }
            }
            found += 1;
            if found == wanted {
                return match self.wants_most {
                    _ if at + 1 == end => Ok(true),
                    true => self.walk(text, at, place).map(|()| true),
                    false => self.rest(text, at, end, place).map(|()| true),
                };
            }
        }
    }

    /// Counts the value at `at`, which is not read, if its key is not in the plan.
    #[inline(always)]
    fn skipped(&mut self, slot: usize, text: &[u8], at: usize) {
        if slot == UNPLANNED && byte(text, at) != b'n' {
            self.unplanned += 1;
        }
    }

    /// Records a duplicate value at `start..end`, undoing any condition that the first one decided.
    #[cold]
    fn twice(&mut self, slot: usize, start: usize, end: usize) {
        self.cells[slot] = Cell::Twice(Span::new(start, end, false));
        self.undecided += 1;
    }

    /// Checks the rest of the object, `from..end`, just enough to rule out a hidden value or record.
    #[inline(always)]
    fn rest(&mut self, text: &[u8], from: usize, end: usize, place: usize) -> Result<(), LineError> {
        if !is_delimited(text, from) || self.keys.may_be_in(&text[from..end]) {
            return self.walk(text, from, place);
        }
        match memchr::memchr(b'}', &text[from..end]) {
            Some(n) if from + n + 1 == end => Ok(()),
            _ => line_ends(text, nested_end(text, from, 1)?),
        }
    }

    /// Walks the rest of the object and records duplicates of the keys already found.
    #[inline(never)]
    fn walk(&mut self, text: &[u8], mut at: usize, mut place: usize) -> Result<(), LineError> {
        loop {
            let (next, slot, value) = match self.keys.predict(text, at, place) {
                Some(found) => found,
                None => match self.key(text, at, place, false)? {
                    Some(found) => found,
                    None => return Ok(()),
                },
            };
            let behind = value_end(text, value)?;
            if slot >= UNWANTED {
                self.skipped(slot, text, value);
            } else if self.cells[slot] != Cell::Missing {
                self.twice(slot, value, behind);
            }
            (at, place) = (behind, next);
        }
    }

    /// Reads a mispredicted key, with the result of [`Keys::predict`]; `None` at the object's end.
    #[cold]
    fn key(
        &mut self,
        text: &[u8],
        start: usize,
        place: usize,
        first: bool,
    ) -> Result<Option<(usize, usize, usize)>, LineError> {
        let mut at = blanks(text, start);
        match (byte(text, at), first) {
            (b'{', true) | (b',', false) => {}
            (b'}', false) => return line_ends(text, at + 1).map(|()| None),
            (b'[', true) => {
                return Err(LineError::syntax(at, "a list, whose objects are read with `multiline: true`"));
            }
            (_, true) => return Err(LineError::syntax(at, "a record must be an object")),
            (_, false) => return Err(LineError::syntax(at, "expected `,` or `}`")),
        }
        at = blanks(text, at + 1);
        if first && byte(text, at) == b'}' {
            return line_ends(text, at + 1).map(|()| None);
        }
        if byte(text, at) != b'"' {
            return Err(LineError::syntax(at, "expected a key"));
        }
        let end = string_end(text, at + 1).map_err(|at| LineError::syntax(at, "an unterminated key"))?;
        let raw = &text[at + 1..end.at];
        if !end.ascii && simdutf8::basic::from_utf8(raw).is_err() {
            return Err(LineError(Box::new((Broken::KeyUtf8, at + 1))));
        }
        let slot = if end.escaped {
            let mut key = Vec::with_capacity(raw.len());
            unescape(raw, &mut key).map_err(|(n, bad)| LineError::syntax(at + 1 + n, bad.text()))?;
            self.keys.slot(&key)
        } else {
            self.keys.slot(raw)
        };
        at = blanks(text, end.at + 1);
        if byte(text, at) != b':' {
            return Err(LineError::syntax(at, "expected `:`"));
        }
        at = blanks(text, at + 1);
        Ok(Some((self.keys.learn(place, &text[start..at], slot), slot, at)))
    }

    /// Evaluates the conditions still undecided: those on missing columns, and on values that their columns
    /// cannot hold.
    fn filter_outcome(&self, records: &Records, text: &[u8]) -> Option<Outcome> {
        let mut rejected = None;
        for (slot, cell) in records.slots.iter().zip(&self.cells).filter(|(slot, _)| !slot.tests.is_empty()) {
            match slot.tests.hold(cell, text) {
                Some(true) => {}
                Some(false) => return Some(Outcome::Pruned),
                None if rejected.is_none() => {
                    let mut column = Column::new(&slot.data_type);
                    rejected = resolve(slot, *cell, &mut column, text).err();
                }
                None => {}
            }
        }
        rejected.map(Outcome::Rejected)
    }
}

/// Whether a value read up to `at` ends there, with the next key or the object's end in the usual form.
#[inline(always)]
fn is_delimited(text: &[u8], at: usize) -> bool {
    matches!(text[at..], [b',', b'"', ..] | [b',', b' ', b'"', ..] | [b'}', ..])
}

/// Whether a malformed line, whose `key` value ends at `from` and fails a condition, could still hold a
/// matching row: the value may be longer than what was read, or another record may follow.
#[cold]
fn may_hide_a_row(text: &[u8], from: usize, end: usize, key: &[u8]) -> bool {
    let rest = &text[from..end];
    let quoted = [b"\"", key, b"\""].concat();
    !is_delimited(text, from)
        || memchr::memchr(b'}', rest).is_some_and(|n| n + 1 < rest.len())
        || memchr::memmem::find(rest, &quoted).is_some()
}

/// Checks that nothing follows the object that ends before `at`, since it would be lost.
fn line_ends(text: &[u8], at: usize) -> Result<(), LineError> {
    let behind = blanks(text, at);
    match byte(text, behind) {
        b'\n' => Ok(()),
        b'{' => Err(LineError::syntax(behind, "another object follows on the same line")),
        _ => Err(LineError::syntax(behind, "there is data after the object")),
    }
}
