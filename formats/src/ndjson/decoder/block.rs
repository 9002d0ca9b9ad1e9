//! The fast path of the decoder: reads one key of 64 lines at a time, in the order that the scalar path has learned.
//!
//! Within a line each value starts where the last one ended, so the processor must wait for it. Different lines
//! are independent, and one loop reads values of one type.
//!
//! It never rejects a record: a line with other keys or anything wrong is left to the scalar path.

use fearless_simd::{Level, Simd, dispatch};

use super::{Decoder, Line, is_delimited};
use crate::ndjson::cell::read_value;
use crate::ndjson::keys::{Step, UNPLANNED, UNWANTED};
use crate::ndjson::resolve::resolve;
use crate::text::backoff::Backoff;
use crate::text::column::{Cell, Kind, Span};
use crate::text::number::{short_float, short_integer};
use crate::text::record::{Records, Slot};
use crate::text::scan::{MAX_DEPTH, value_end};
use crate::text::simd::{self, Bits, STEP, find, push_offsets};

/// Lines of a block: one for each bit of a mask.
const LINES: usize = 64;
/// Bounds of a block's size. The largest stays in the processor's cache.
const LEAST_BYTES: usize = 256;
const MOST_BYTES: usize = 128 << 10;
/// Bounds the memory for cells.
const MOST_SLOTS: usize = 512;

/// What is kept from one block to the next.
#[derive(Debug, Default)]
pub(super) struct Blocks {
    /// For each slot, the value in each line, and whether its key was looked for.
    cells: Vec<([Cell; LINES], bool)>,
    backoff: Backoff,
}

/// Some lines of valid UTF-8.
struct Block<'a> {
    level: Level,
    text: &'a [u8],
    lines: usize,
    /// The offset of each line, and after them that of the next, with room for the rest of a step.
    starts: [u32; 2 * LINES + 2],
    /// The offset of each line break.
    ends: [u32; LINES],
    /// How far each line was read.
    cursors: [u32; LINES],
    /// Each line's values, other than null, whose keys are not in the plan.
    unplanned: [u32; LINES],
    /// The lines that may become rows, and those that the predicate drops. The scalar path reads the others.
    kept: u64,
    pruned: u64,
    /// Those of the others with a value that does not fit. They cannot become rows, so they need not be read in turn.
    misfits: u64,
}

/// A mask of the first lines.
fn before(line: usize) -> u64 {
    !u64::MAX.unbounded_shl(line as u32)
}

impl Decoder {
    /// Reads a block of lines from `at` on, if it can, and returns the offset after them.
    #[inline(always)]
    pub(super) fn read_block(&mut self, text: &[u8], at: usize, offset: u64) -> usize {
        let fits = text.len() - at >= LEAST_BYTES && self.records.slots.len() <= MOST_SLOTS;
        if !fits
            || self.blocks.backoff.skips_line()
            || self.comment.as_ref().is_some_and(|c| matches!(**c, [] | [b'{', ..]))
        {
            return at;
        }
        simd::level().map_or(at, |level| self.read_lines(level, text, at, offset))
    }

    #[inline(never)]
    fn read_lines(&mut self, level: Level, text: &[u8], at: usize, offset: u64) -> usize {
        let mut block = Block::scan(level, text, at, MOST_BYTES.min(self.records.max_record_bytes));
        self.blocks.cells.resize(self.records.slots.len(), ([Cell::Missing; LINES], false));
        block.read(&self.line, &self.records, &mut self.blocks.cells);
        if self.line.rejects_unplanned {
            Bits(block.kept).for_each(|line| block.kept ^= u64::from(block.unplanned[line] > 0) << line);
        }
        let (mut line, mut fast) = (0, 0);
        while line < block.lines && !self.records.full() {
            let next = self.append(&block, line, offset);
            fast += next - std::mem::replace(&mut line, next);
            if line < block.lines && !self.records.full() {
                self.record_of(&block, line, offset);
                line += 1;
            }
        }
        self.blocks.backoff.record(3 * fast > 2 * block.lines);
        block.starts[line] as usize
    }

    /// Reads a line on the scalar path.
    #[inline(never)]
    fn record_of(&mut self, block: &Block, line: usize, offset: u64) {
        self.record(block.text, block.starts[line] as usize, block.starts[line + 1] as usize - 1, offset);
    }

    /// Appends the lines from `first` on, and returns the first that needs the scalar path or another batch.
    fn append(&mut self, block: &Block, first: usize, offset: u64) -> usize {
        let mut end = (block.kept | block.pruned | block.misfits | before(first)).trailing_ones() as usize;
        let kept = block.kept & !before(first);
        if self.records.room() <= LINES
            && let Some(last) = Bits(kept).nth(self.records.room() - 1)
        {
            end = end.min(last + 1);
        }
        if end == first {
            return end;
        }
        let text = block.text;
        for (at, slot, column) in self.records.columns() {
            let (cells, mut lines) = (&self.blocks.cells[at].0, Bits(kept & before(end)));
            while let Some(line) = column.extend(
                block.level,
                text,
                &mut lines,
                #[inline(always)]
                |line| Some(cells[line]),
            ) {
                if !column.push(&cells[line], text) && resolve(slot, cells[line], column, text).is_err() {
                    end = line;
                    break;
                }
            }
        }
        let (rows, pruned) = (Bits(kept & before(end)), block.pruned & before(end) & !before(first));
        self.records.unplanned.columns += rows.map(|line| u64::from(block.unplanned[line])).sum::<u64>();
        self.records
            .end_rows(rows.map(|line| offset + u64::from(block.starts[line])), pruned.count_ones() as usize);
        for line in Bits(block.misfits & before(end) & !before(first)) {
            self.record_of(block, line, offset);
        }
        end
    }
}

impl<'a> Block<'a> {
    /// Finds the lines in at most `bytes` from `from` on.
    fn scan(level: Level, text: &'a [u8], from: usize, bytes: usize) -> Self {
        let mut starts = [from as u32; 2 * LINES + 2];
        let scanned = &text[..text.len().min(from + bytes)];
        let (count, ascii) = dispatch!(level, simd => {
            let (mut at, mut count, mut ascii) = (from, 1, u64::MAX);
            while count <= LINES && let Some(step) = simd::step(scanned, at) {
                count = push_offsets::<1>(&mut starts, count, at + 1, find(simd, step, *b"\n", 0));
                ascii &= find(simd, step, [], 0x80);
                at += STEP;
            }
            (count, ascii == u64::MAX)
        });
        let mut lines = LINES.min(count - 1);
        if !ascii && let Err(error) = simdutf8::compat::from_utf8(&text[from..starts[lines] as usize]) {
            lines = starts[1..=lines].partition_point(|next| *next as usize <= from + error.valid_up_to());
        }
        let mut ends = [0; LINES];
        for (end, next) in ends.iter_mut().zip(&starts[1..=lines]) {
            *end = next - 1 - u32::from(text[next.saturating_sub(2) as usize] == b'\r');
        }
        let cursors = std::array::from_fn(|line| starts[line]);
        Self {
            level,
            text,
            lines,
            starts,
            ends,
            cursors,
            unplanned: [0; LINES],
            kept: before(lines),
            pruned: 0,
            misfits: 0,
        }
    }

    /// Fills the cells, and decides which lines are kept or pruned.
    fn read(
        &mut self,
        Line { keys, wants_most, .. }: &Line,
        records: &Records,
        cells: &mut [([Cell; LINES], bool)],
    ) {
        // As in the scalar path, what follows the last of a few needed keys is searched instead of parsed.
        let searches_rest = !wants_most && keys.are_few();
        let (mut unread, mut opened) = (cells.len(), None);
        cells.iter_mut().for_each(|(_, was_read)| *was_read = false);
        for step in keys.steps() {
            let found = if step.slot >= UNWANTED {
                self.skip_values(step)
            } else if let (cells, was_read @ false) = &mut cells[step.slot] {
                (*was_read, unread) = (true, unread - 1);
                let found = self.read_values(step, &records.slots[step.slot], cells);
                self.kept &= if searches_rest { found } else { u64::MAX };
                self.select(&records.slots[step.slot], cells, found);
                found
            } else {
                0
            };
            // The first step has the opening brace.
            self.kept &= *opened.get_or_insert(found);
            if searches_rest && unread == 0 && !cells.is_empty() {
                self.kept = self.among(self.kept, |text, (at, end)| {
                    is_delimited(text, at)
                        && memchr::memchr(b'}', &text[at..end]).is_some_and(|n| at + n + 1 == end)
                        && !keys.may_be_in(&text[at..end])
                });
                return;
            }
            if found == 0 && self.closed() == self.kept {
                break;
            }
        }
        self.kept = self.closed() & opened.unwrap_or(0);
        for (slot, (cells, _)) in records.slots.iter().zip(cells).filter(|(_, (_, was_read))| !was_read) {
            cells.fill(Cell::Missing);
            self.select(slot, cells, 0);
        }
    }

    /// Those of some lines whose unread bytes pass a test.
    #[inline(always)]
    fn among(&self, lines: u64, test: impl Fn(&[u8], (usize, usize)) -> bool) -> u64 {
        let mut passed = 0;
        for line in Bits(lines) {
            passed |=
                u64::from(test(self.text, (self.cursors[line] as usize, self.ends[line] as usize))) << line;
        }
        passed
    }

    /// The kept lines of which only the closing brace is left.
    fn closed(&self) -> u64 {
        self.among(self.kept, |text, (at, end)| at + 1 == end && text[at] == b'}')
    }

    /// Moves past the step's key and value in the kept lines that continue with it, and returns those lines.
    /// `value` takes a line and the start of its value, and returns the end unless the value is malformed.
    #[inline(always)]
    fn advance(&mut self, step: &Step, mut value: impl FnMut(usize, usize) -> Option<usize>) -> u64 {
        let (text, key, mut found) = (self.text, step.pattern(), self.kept);
        for line in Bits(found) {
            if let Some(start) = key.value_start(text, self.cursors[line] as usize) {
                if let Some(end) = value(line, start) {
                    self.cursors[line] = end as u32;
                    continue;
                }
                self.kept ^= 1 << line;
            }
            found ^= 1 << line;
        }
        found
    }

    fn skip_values(&mut self, step: &Step) -> u64 {
        let (text, mut not_null) = (self.text, 0);
        let found = dispatch!(self.level, simd => self.advance(step, #[inline(always)] |line, at| {
            not_null |= u64::from(text[at] != b'n') << line;
            plain_string_end(simd, text, at).or_else(#[inline(always)] || nested_end(simd, text, at)).or_else(|| value_end(text, at).ok())
        }));
        if step.slot == UNPLANNED {
            Bits(not_null).for_each(|line| self.unplanned[line] += 1);
        }
        found
    }

    fn read_values(&mut self, step: &Step, slot: &Slot, cells: &mut [Cell; LINES]) -> u64 {
        let text = self.text;
        // Each common kind gets a loop of its own.
        let found = match slot.kind {
            Kind::Text => {
                dispatch!(self.level, simd => self.parse(step, slot, cells, #[inline(always)] move |at| {
                    plain_string_end(simd, text, at).map(|end| (Cell::Text(Span::new(at + 1, end - 1, true)), end))
                }))
            }
            Kind::Int(least, most) => {
                dispatch!(self.level, _ => self.parse(step, slot, cells, #[inline(always)] move |at| {
                    short_integer(text, at).filter(|(value, _)| (least..=most).contains(value)).map(|(value, end)| (Cell::Int(value), end))
                }))
            }
            Kind::Float => {
                dispatch!(self.level, _ => self.parse(step, slot, cells, #[inline(always)] move |at| {
                    short_float(text, at).map(|(value, end)| (Cell::Float(value), end))
                }))
            }
            Kind::Other => {
                dispatch!(self.level, simd => self.parse(step, slot, cells, #[inline(always)] move |at| {
                    nested_end(simd, text, at).map(|end| (Cell::Raw(Span::new(at, end, false)), end))
                }))
            }
            _ => self.parse(step, slot, cells, |_| None),
        };
        Bits(self.kept & !found).for_each(|line| cells[line] = Cell::Missing);
        found
    }

    /// As [`Block::advance`], storing each value. `usual` parses it if it has the usual form of its kind.
    #[inline(always)]
    fn parse(
        &mut self,
        step: &Step,
        slot: &Slot,
        cells: &mut [Cell; LINES],
        usual: impl Fn(usize) -> Option<(Cell, usize)>,
    ) -> u64 {
        let (text, mut misfits) = (self.text, 0);
        let found = self.advance(
            step,
            #[inline(always)]
            |line, at| {
                let Some((cell, end)) = usual(at) else {
                    let end = any_value(slot, text, at, &mut cells[line])?;
                    misfits |= u64::from(matches!(cells[line], Cell::Bad(_))) << line;
                    return Some(end);
                };
                cells[line] = cell;
                Some(end)
            },
        );
        self.misfits |= misfits;
        self.kept &= !misfits;
        found & !misfits
    }

    /// Applies a slot's conditions, right after the values that were `found`.
    fn select(&mut self, slot: &Slot, cells: &[Cell; LINES], found: u64) {
        if slot.tests.is_empty() {
            return;
        }
        dispatch!(self.level, simd => {
            let (mut passed, mut decided, name) = (0, self.kept, slot.name.as_bytes());
            for line in Bits(self.kept) {
                match slot.tests.hold(&cells[line], self.text) {
                    Some(holds) => passed |= u64::from(holds) << line,
                    None => decided ^= 1 << line,
                }
            }
            self.kept = passed;
            self.pruned |= self.among(decided & found & !passed, #[inline(always)] |text, rest| {
                is_delimited(text, rest.0) && is_plain_rest(simd, text, rest, name) == Some(true)
            });
        });
    }
}

#[inline(never)]
fn any_value(slot: &Slot, text: &[u8], at: usize, cell: &mut Cell) -> Option<usize> {
    if let [b'n', b'u', b'l', b'l', b',' | b'}', ..] = text[at..] {
        *cell = Cell::Null;
        return Some(at + 4);
    }
    read_value(&slot.kind, text, at, !slot.tests.is_empty(), cell).ok()
}

/// The offset after the value at `at`, if that is a string without escapes.
#[inline(always)]
fn plain_string_end<S: Simd>(simd: S, text: &[u8], mut at: usize) -> Option<usize> {
    if text[at] != b'"' {
        return None;
    }
    loop {
        let step = simd::step(text, at + 1)?;
        if let Some(stop) = Bits(find(simd, step, *b"\"\\", b' ')).next() {
            return (step[stop] == b'"').then_some(at + stop + 2);
        }
        at += STEP;
    }
}

/// The offset after the value at `at`, if that is a list or an object with an ordinary outline.
#[inline(always)]
fn nested_end<S: Simd>(simd: S, text: &[u8], mut at: usize) -> Option<usize> {
    if !matches!(text[at], b'{' | b'[') {
        return None;
    }
    let (mut depth, mut in_string, mut escaped) = (0, 0, 0_u128);
    loop {
        let step = simd::step(text, at)?;
        let backslashes = find(simd, step, *b"\\", 0);
        for bit in Bits(backslashes) {
            escaped |= (!escaped & 1 << bit) << 1;
        }
        let strings = simd::between(find(simd, step, *b"\"", 0) & !(escaped as u64), in_string);
        let unusual = find(simd, step, [], b' ') | backslashes & !strings;
        let (opening, closing) = (find(simd, step, *b"{[", 0), find(simd, step, *b"}]", 0));
        for bit in Bits((opening | closing) & !strings & before(unusual.trailing_zeros() as usize)) {
            depth = depth + 2 * (opening >> bit & 1) as usize - 1;
            if depth == 0 || depth > MAX_DEPTH {
                return (depth == 0).then_some(at + bit + 1);
            }
        }
        if unusual != 0 {
            return None;
        }
        (at, in_string, escaped) = (at + STEP, simd::carry(strings), escaped >> 64);
    }
}

/// As [`scan::is_plain_rest`](crate::text::scan::is_plain_rest); `None` near the end of the text.
#[inline(always)]
fn is_plain_rest<S: Simd>(simd: S, text: &[u8], (mut at, end): (usize, usize), key: &[u8]) -> Option<bool> {
    loop {
        let here = simd::step(text, at)?;
        let suspect = find(simd, here, *b"\"", 0)
            & find(simd, simd::step(text, at + 1)?, [*key.first()?], 0)
            & find(simd, simd::step(text, at + 1 + key.len())?, *b"\"", 0);
        let stop = suspect | find(simd, here, *b"\\}", 0);
        if stop != 0 || at + STEP >= end {
            return Some(at + stop.trailing_zeros() as usize + 1 >= end);
        }
        at += STEP;
    }
}
