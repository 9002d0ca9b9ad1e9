//! Splits a CSV record into fields.

use super::{CsvOptions, Malformed};
use crate::text::scan::sixteen;
use crate::text::simd::{find_short, non_ascii};

/// One field's location in the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Field {
    /// First byte, after the opening quote if any.
    pub(crate) start: usize,
    /// End offset, exclusive.
    pub(crate) end: usize,
    /// Whether it is quoted.
    pub(crate) quoted: bool,
    /// Whether it needs unescaping.
    pub(crate) escaped: bool,
    /// Whether all its bytes are ASCII.
    pub(crate) ascii: bool,
}

/// Walks over the values of the record `at..end`.
#[derive(Debug)]
pub(crate) struct Fields<'a> {
    csv: &'a CsvOptions,
    text: &'a [u8],
    at: usize,
    end: usize,
    done: bool,
}

impl<'a> Fields<'a> {
    /// Iterates over the record `start..end`, which excludes the line break.
    pub(crate) fn new(csv: &'a CsvOptions, text: &'a [u8], start: usize, end: usize) -> Self {
        Self { csv, text, at: start, end, done: false }
    }

    /// The next value.
    /// Fails if its quotes are wrong.
    #[inline(always)]
    pub(crate) fn next(&mut self) -> Option<Result<Field, Malformed>> {
        if self.done {
            return None;
        }
        if self.csv.trim {
            self.at += self.text[self.at.min(self.end)..self.end].iter().take_while(|b| **b == b' ').count();
        }
        if self.at < self.end && self.csv.quote == Some(self.text[self.at]) {
            return Some(self.quoted());
        }
        let start = self.at;
        let (mut end, ascii) = delimiter(&self.text[..self.end], start, self.csv.delimiter);
        self.behind(end);
        if self.csv.trim {
            end = start + self.text[start..end].trim_ascii_end().len();
        }
        Some(Ok(Field { start, end, quoted: false, escaped: false, ascii }))
    }

    /// Advances past the value that ends at `end`.
    #[inline(always)]
    fn behind(&mut self, end: usize) {
        self.done = end >= self.end;
        self.at = end + 1;
    }

    fn quoted(&mut self) -> Result<Field, Malformed> {
        let quote = self.text[self.at];
        let start = self.at + 1;
        let (mut at, mut escaped) = (start, false);
        let marks = [quote, self.csv.escape.unwrap_or(quote)];
        loop {
            while at < self.end
                && let Some(chunk) = sixteen(self.text, at)
            {
                let plain = (find_short(chunk, marks, 0) as u16).trailing_zeros() as usize;
                at += plain;
                if plain < chunk.len() {
                    break;
                }
            }
            let Some(&b) = self.text[..self.end].get(at) else {
                self.done = true;
                return Err(Malformed::Open);
            };
            if b == quote
                && self.text[..self.end].get(at + 1) == Some(&quote)
                && self.csv.escape != Some(quote)
            {
                escaped = true;
                at += 2;
            } else if b == quote {
                break;
            } else if self.csv.escape == Some(b) {
                escaped = true;
                at += 2;
            } else {
                at += 1;
            }
        }
        let field = Field { start, end: at, quoted: true, escaped, ascii: self.text[start..at].is_ascii() };
        if self.csv.trim {
            at += self.text[at + 1..self.end].iter().take_while(|b| **b == b' ').count();
        }
        match self.text[..self.end].get(at + 1) {
            None => self.behind(self.end),
            Some(b) if *b == self.csv.delimiter => self.behind(at + 1),
            Some(_) => {
                self.done = true;
                return Err(Malformed::Behind);
            }
        }
        Ok(field)
    }
}

/// The next delimiter from `at` (or the end of the text), and whether only ASCII precedes it.
#[inline(always)]
fn delimiter(text: &[u8], mut at: usize, delimiter: u8) -> (usize, bool) {
    let mut high = 0;
    while let Some(chunk) = sixteen(text, at) {
        let (stop, above) = (find_short(chunk, [delimiter], 0), non_ascii(chunk));
        if stop != 0 {
            let n = stop.trailing_zeros();
            return (at + n as usize, (high | (above & ((1 << n) - 1))) == 0);
        }
        high |= above;
        at += 16;
    }
    let mut ascii = high == 0;
    while at < text.len() && text[at] != delimiter {
        ascii &= text[at] < 0x80;
        at += 1;
    }
    (at, ascii)
}

/// Appends a quoted value, unescaped.
pub(crate) fn unquote(csv: &CsvOptions, raw: &[u8], out: &mut Vec<u8>) {
    let mut bytes = raw.iter();
    while let Some(&b) = bytes.next() {
        let marks = csv.quote == Some(b) || csv.escape == Some(b);
        match bytes.as_slice().first() {
            Some(&next) if marks => {
                out.push(next);
                bytes.next();
            }
            _ => out.push(b),
        }
    }
}
