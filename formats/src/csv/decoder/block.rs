//! The fast path of the decoder: finds the fields of many lines at once, then converts them column by column.
//!
//! It never rejects a record. It stops before the first line that has a line break in quotes, an escape character or anything
//! wrong, and leaves that line to the scalar path.

use fearless_simd::{Level, dispatch};

use super::{BYTE_ORDER_MARK, Decoder, NOTHING, Record, is_blank};
use crate::csv::CsvOptions;
use crate::csv::cell::resolve;
use crate::csv::fields::Field;
use crate::text::backoff::Backoff;
use crate::text::column::{Cell, Kind, Span, parse_temporal};
use crate::text::number::{short_float, short_integer};
use crate::text::record::Records;
use crate::text::simd::{self, STEP, find, push_offsets};

/// Bounds of a block's size. The largest stays in the processor's cache.
const LEAST_BYTES: usize = 256;
const MOST_BYTES: usize = 32 << 10;
/// A block that is cut short after fewer lines was not worth its cost.
const LEAST_LINES: usize = 8;

/// The current block, and how the last ones went.
#[derive(Debug, Default)]
pub(super) struct Block {
    /// The offset of each field, and after them that of the next line.
    starts: Vec<u32>,
    /// The offset after each line.
    line_ends: Vec<u32>,
    /// Fields in a line.
    width: usize,
    /// The quote, if the block has any, and whether one is doubled.
    quote: Option<(u8, bool)>,
    /// The lines that pass the predicate.
    kept: Vec<u32>,
    /// The size of the next block.
    bytes: usize,
    backoff: Backoff,
}

/// The fields of one column in a block.
#[derive(Clone, Copy)]
struct Fields<'a> {
    text: &'a [u8],
    /// [`Block::starts`] from the column's first field on.
    starts: &'a [u32],
    width: usize,
    is_last: bool,
    quote: Option<(u8, bool)>,
}

impl Fields<'_> {
    #[inline(always)]
    fn get(self, line: u32) -> Field {
        let bounds = &self.starts[line as usize * self.width..][..2];
        let (start, end) = (bounds[0] as usize, bounds[1] as usize - 1);
        let has_return = self.is_last && end > start && self.text[end - 1] == b'\r';
        // The whole block is valid UTF-8, so a field needs no further check.
        let field = Field { start, end: end - usize::from(has_return), ..NOTHING };
        match self.quote {
            Some((quote, is_any_doubled)) if self.text[start] == quote => {
                let (start, end) = (start + 1, field.end - 1);
                let escaped = is_any_doubled && self.text[start..end].contains(&quote);
                Field { start, end, quoted: true, escaped, ..field }
            }
            _ => field,
        }
    }
}

/// The masks of the last step that had quotes.
#[derive(Default)]
struct Quotes {
    inside: u64,
    closing: u64,
    /// Carriage returns after closing quotes.
    returns: u64,
    has_doubled: bool,
}

impl Quotes {
    /// Takes the masks of the next step, where `starts` follow a delimiter or a line break. Returns the bytes that break the
    /// simple rules: a quote opens only a field or after a quote, and closes before the field's end or a quote.
    #[inline(always)]
    fn next(&mut self, [quotes, starts, ends, breaks, returns]: [u64; 5]) -> u64 {
        let inside = simd::between(quotes, simd::carry(self.inside));
        let closing = quotes & !inside;
        let closed = closing << 1 | self.closing >> 63;
        let returns = returns & closed;
        let returned = returns << 1 | self.returns >> 63;
        *self = Self { inside, closing, returns, has_doubled: self.has_doubled || closed & quotes != 0 };
        quotes & inside & !(starts | closed)
            | closed & !(ends | quotes | returns)
            | returned & !breaks
            | inside & breaks
    }
}

impl Block {
    /// Finds the fields and lines of `text[from..]` up to the first unusual quote or invalid UTF-8. Returns how many lines
    /// there are, at most as many as the fields would fill.
    fn scan(&mut self, level: Level, text: &[u8], from: usize, csv: &CsvOptions) -> usize {
        let (CsvOptions { delimiter, quote, escape, .. }, mut seen) = (csv, None::<Quotes>);
        let most = self.starts.len().max(text.len() - from + STEP);
        self.starts.resize(most, 0);
        self.line_ends.resize(most, 0);
        self.starts[0] = from as u32;
        let (fields, lines, ascii) = dispatch!(level, simd => {
            let (starts, line_ends) = (&mut self.starts[..], &mut self.line_ends[..]);
            let (mut at, mut fields, mut lines, mut ascii, mut unusual) = (from, 1, 0, u64::MAX, 0);
            let mut ends = u64::MAX;
            while unusual == 0 && let Some(step) = simd::step(text, at) {
                let breaks = find(simd, step, *b"\n", 0);
                let before = std::mem::replace(&mut ends, breaks | find(simd, step, [*delimiter], 0));
                let quotes = if let Some(quote) = quote { find(simd, step, [*quote], 0) } else { 0 };
                if quotes != 0 || seen.is_some() {
                    let seen = seen.get_or_insert_default();
                    unusual = seen.next([quotes, ends << 1 | before >> 63, ends, breaks, find(simd, step, *b"\r", 0)]);
                    if let Some(escape) = escape {
                        unusual |= find(simd, step, [*escape], 0);
                    }
                    ends &= !seen.inside;
                }
                fields = push_offsets::<8>(starts, fields, at + 1, ends);
                lines = push_offsets::<2>(line_ends, lines, at + 1, breaks & unusual.wrapping_sub(1) & !unusual);
                ascii &= find(simd, step, [], 0x80);
                at += STEP;
            }
            (fields - 1, lines, ascii == u64::MAX)
        });
        self.quote = quote.zip(seen.map(|seen| seen.has_doubled));
        let ends = &self.line_ends[..lines.min(fields / self.width)];
        match ends
            .last()
            .filter(|_| !ascii)
            .map(|end| simdutf8::compat::from_utf8(&text[from..*end as usize]))
        {
            Some(Err(error)) => ends.partition_point(|end| *end as usize <= from + error.valid_up_to()),
            _ => ends.len(),
        }
    }

    fn line_start(&self, line: usize) -> usize {
        self.starts[line * self.width] as usize
    }

    /// The fields of a column; `None` stands for one that the file lacks.
    fn fields<'a>(&'a self, text: &'a [u8], column: Option<usize>) -> Fields<'a> {
        match column.and_then(|column| self.starts.get(column..)) {
            Some(starts) => Fields {
                text,
                starts,
                width: self.width,
                is_last: column == Some(self.width - 1),
                quote: self.quote,
            },
            None => Fields { text, starts: &[0, 1], width: 0, is_last: false, quote: None },
        }
    }

    /// Keeps the work that is lost at a bad line in proportion to the work before it.
    fn adapt(&mut self, lines: usize) {
        let used = self.line_start(lines) - self.line_start(0);
        self.bytes = 2 * used;
        self.backoff.record(lines >= LEAST_LINES || used >= MOST_BYTES / 4);
    }
}

impl Decoder {
    /// Reads as many lines from `at` on as it can, and returns the offset after them.
    pub(super) fn read_block(&mut self, text: &[u8], at: usize, offset: u64) -> usize {
        let Record { csv, slot_of, has_nowhere, .. } = &self.record;
        let is_simple = !csv.trim && !has_nowhere && csv.delimiter.is_ascii() && !slot_of.is_empty();
        if !is_simple || text.len() - at < LEAST_BYTES || self.block.backoff.skips_line() {
            return at;
        }
        let Some(level) = simd::level() else { return at };
        let first_line = memchr::memchr(b'\n', &text[at..]).unwrap_or(0);
        let bytes = self.block.bytes.max(2 * LEAST_LINES * first_line).clamp(LEAST_BYTES, MOST_BYTES);
        self.block.width = slot_of.len();
        let lines = self.block.scan(level, &text[..text.len().min(at + bytes)], at, csv);
        let lines = self.whole_lines(text, lines);
        let lines = dispatch!(level, _ => self.select(text, lines));
        let Self { block, record, records, .. } = self;
        let rows = record.append(level, block, records, text);
        let lines = block.kept.get(rows).map_or(lines, |failed| *failed as usize);
        let positions =
            block.kept[..rows].iter().map(|line| offset + block.line_start(*line as usize) as u64);
        records.end_rows(positions, lines - rows);
        block.adapt(lines);
        block.line_start(lines)
    }

    /// The number of leading lines that are ordinary records with all their fields.
    fn whole_lines(&self, text: &[u8], lines: usize) -> usize {
        let (Block { starts, line_ends, width, .. }, csv) = (&self.block, &self.record.csv);
        let mut start = starts[0] as usize;
        let is_record = |(fields, next): &(&[u32], &u32)| {
            let whole = &text[std::mem::replace(&mut start, **next as usize)..start - 1];
            let line = super::strip(whole);
            fields[width - 1] == **next
                && whole.len() <= self.records.max_record_bytes
                && !line.starts_with(BYTE_ORDER_MARK)
                && line.first().is_some_and(|first| Some(*first) != csv.comment)
                && (line.first() != self.names.first() || line != self.names)
                && !is_blank(csv, line, *width)
        };
        starts[1..].chunks_exact(*width).zip(&line_ends[..lines]).take_while(is_record).count()
    }

    /// Applies the predicate, and returns the number of lines before the first that it cannot decide or that
    /// the batch has no room for.
    #[inline(always)]
    fn select(&mut self, text: &[u8], mut lines: usize) -> usize {
        let mut kept = std::mem::take(&mut self.block.kept);
        kept.clear();
        kept.extend(0..lines as u32);
        let Self { block, record, records, .. } = self;
        for (at, slot) in records.slots.iter().enumerate().filter(|(_, slot)| !slot.tests.is_empty()) {
            let (mut passed, fields) = (0, block.fields(text, record.column_of[at]));
            let has_plain_numbers = record.has_plain_numbers(at);
            for index in 0..kept.len() {
                let line = kept[index];
                let field = fields.get(line);
                let number = if has_plain_numbers { number(slot.kind, field, text) } else { None };
                let cell = number.unwrap_or_else(|| record.any_cell(slot.kind, at, field, text));
                let Some(holds) = record.hold(slot, &cell, text) else {
                    lines = line as usize;
                    break;
                };
                kept[passed] = line;
                passed += usize::from(holds);
            }
            kept.truncate(passed);
        }
        if kept.len() >= records.room() {
            kept.truncate(records.room());
            lines = kept.last().map_or(0, |last| *last as usize + 1);
        }
        block.kept = kept;
        lines
    }
}

impl Record {
    /// Appends the kept lines to each column, and returns how many all columns took.
    fn append(&self, level: Level, block: &Block, records: &mut Records, text: &[u8]) -> usize {
        let mut rows = block.kept.len();
        let longest_null = self.csv.null_values.iter().map(String::len).max().unwrap_or(0);
        for (at, slot, column) in records.columns() {
            let (fields, mut lines) =
                (block.fields(text, self.column_of[at]), block.kept[..rows].iter().copied());
            let has_plain_numbers = self.has_plain_numbers(at);
            // Each common kind gets a loop of its own.
            while let Some(line) = match slot.kind {
                Kind::Int(least, most) if has_plain_numbers => column.extend(
                    level,
                    text,
                    &mut lines,
                    #[inline(always)]
                    move |line| number(Kind::Int(least, most), fields.get(line), fields.text),
                ),
                Kind::Float if has_plain_numbers => column.extend(
                    level,
                    text,
                    &mut lines,
                    #[inline(always)]
                    move |line| number(Kind::Float, fields.get(line), fields.text),
                ),
                Kind::Text => column.extend(
                    level,
                    text,
                    &mut lines,
                    #[inline(always)]
                    move |line| {
                        let Field { start, end, escaped, .. } = fields.get(line);
                        let is_text =
                            end - start > longest_null || start < end && !self.is_null(&text[start..end]);
                        (is_text && !escaped).then_some(Cell::Text(Span::new(start, end, true)))
                    },
                ),
                Kind::Date | Kind::Timestamp(_) | Kind::Local(_) if has_plain_numbers => column.extend(
                    level,
                    text,
                    &mut lines,
                    #[inline(always)]
                    move |line| {
                        let Field { start, end, .. } = fields.get(line);
                        parse_temporal(slot.kind, &text[start..end])
                    },
                ),
                _ => lines.next(),
            } {
                let cell = self.any_cell(slot.kind, at, fields.get(line), text);
                if !column.push(&cell, text)
                    && (matches!(cell, Cell::Bad(_)) || resolve(&self.csv, slot, cell, column, text).is_err())
                {
                    rows -= lines.len() + 1;
                    break;
                }
            }
        }
        rows
    }

    #[inline(never)]
    fn any_cell(&self, kind: Kind, slot: usize, field: Field, text: &[u8]) -> Cell {
        self.cell_of(kind, slot, field, text)
    }

    /// Whether a value in JSON's grammar of numbers always means that number.
    fn has_plain_numbers(&self, slot: usize) -> bool {
        let has_digit = |null: &String| null.bytes().any(|byte| byte.is_ascii_digit());
        self.csv.decimal == b'.' && !self.unclear[slot] && !self.csv.null_values.iter().any(has_digit)
    }
}

/// Parses a field that is exactly an integer or float. It reads past the field's end, eight bytes at a time.
#[inline(always)]
fn number(kind: Kind, field: Field, text: &[u8]) -> Option<Cell> {
    match kind {
        Kind::Int(least, most) => {
            let (number, end) = short_integer(text, field.start)?;
            (end == field.end && (least..=most).contains(&number)).then_some(Cell::Int(number))
        }
        Kind::Float => {
            let (number, end) = short_float(text, field.start)?;
            (end == field.end).then_some(Cell::Float(number))
        }
        _ => None,
    }
}
