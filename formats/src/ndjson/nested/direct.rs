//! The fast path for nested values: appends them to their columns while it parses them.
//!
//! Each function takes the offset of a value and returns the one after it, or `None` for anything unusual or wrong.

use super::builder::{Members, Nested};
use crate::ndjson::cell::read_value;
use crate::text::column::{Cell, Column, Kind, Span};
use crate::text::number::{float, integer, number_end, short_float, short_integer};
use crate::text::scan::{blanks, byte, string_end, unescape};

/// Returns whether it has appended the value. If not, the column is unchanged.
pub(super) fn push(column: &mut Column, text: &[u8], span: Span) -> bool {
    let rows = column.len();
    let is_whole = value(column, text, span.start as usize) == Some((span.start + span.len) as usize);
    if !is_whole {
        column.truncate(rows);
    }
    is_whole
}

#[inline(always)]
fn value(column: &mut Column, text: &[u8], at: usize) -> Option<usize> {
    let first = byte(text, at);
    match column.kind {
        Kind::Text if first == b'"' => string(column, text, at),
        Kind::Int(least, most)
            if let Some((number, end)) = short_integer(text, at).or_else(|| integer(text, at)) =>
        {
            ((least..=most).contains(&number) && column.push(&Cell::Int(number), text)).then_some(end)
        }
        Kind::Float if let Some((number, end)) = short_float(text, at).or_else(|| float(text, at)) => {
            column.push(&Cell::Float(number), text).then_some(end)
        }
        Kind::Other if first != b'n' => nested(column, text, at),
        _ => rarer(column, text, at),
    }
}

#[inline(always)]
fn string(column: &mut Column, text: &[u8], at: usize) -> Option<usize> {
    let end = string_end(text, at + 1).ok()?;
    let span = Span::new(at + 1, end.at, true);
    if !end.ascii {
        simdutf8::basic::from_utf8(span.of(text)).ok()?;
    }
    if end.escaped {
        column.push_text(|out| unescape(span.of(text), out)).ok()?;
    } else {
        column.push(&Cell::Text(span), text);
    }
    Some(end.at + 1)
}

#[inline(never)]
fn rarer(column: &mut Column, text: &[u8], at: usize) -> Option<usize> {
    let mut cell = Cell::Null;
    let end = match (column.kind, text.get(at..)?) {
        (_, [b'n', b'u', b'l', b'l', ..]) => return column.push(&cell, text).then_some(at + 4),
        (Kind::Bool, [b't', b'r', b'u', b'e', ..]) => {
            return column.push(&Cell::Bool(true), text).then_some(at + 4);
        }
        (Kind::Bool, [b'f', b'a', b'l', b's', b'e', ..]) => {
            return column.push(&Cell::Bool(false), text).then_some(at + 5);
        }
        (_, [b'"', ..]) => string_end(text, at + 1).ok().filter(|end| end.ascii && !end.escaped)?.at + 1,
        _ => number_end(text, at)?,
    };
    (read_value(&column.kind, text, at, true, &mut cell).ok()? == end && column.push(&cell, text))
        .then_some(end)
}

fn nested(column: &mut Column, text: &[u8], at: usize) -> Option<usize> {
    let row = column.len();
    let end = match (column.nested()?, byte(text, at)) {
        (Nested::List(_, _, items), b'[') => each(text, at, b']', |at| value(items, text, at)),
        (Nested::Struct(members), b'{') => object(members, row, text, at),
        (Nested::Map(_, _, pair, _), b'{') => map(&mut pair.columns, text, at),
        _ => None,
    }?;
    column.end_nested();
    Some(end)
}

/// Reads the items or members between the bracket at `at` and `close`.
#[inline(always)]
fn each(text: &[u8], at: usize, close: u8, mut item: impl FnMut(usize) -> Option<usize>) -> Option<usize> {
    let mut at = blanks(text, at + 1);
    if byte(text, at) == close {
        return Some(at + 1);
    }
    loop {
        at = blanks(text, item(at)?);
        match byte(text, at) {
            b',' => at = blanks(text, at + 1),
            other => return (other == close).then_some(at + 1),
        }
    }
}

/// A key without escapes, and the offset after its colon.
fn key(text: &[u8], at: usize) -> Option<(&[u8], usize)> {
    let end = string_end(text, at + 1).ok().filter(|end| byte(text, at) == b'"' && !end.escaped)?.at;
    let colon = blanks(text, end + 1);
    (byte(text, colon) == b':').then(|| (&text[at + 1..end], colon + 1))
}

fn object(
    Members { fields, places, columns, keys }: &mut Members,
    row: usize,
    text: &[u8],
    at: usize,
) -> Option<usize> {
    let mut next = 0;
    each(
        text,
        at,
        b'}',
        #[inline(always)]
        |at| {
            let (member, start) = match keys.get(next).and_then(|expected| expected.pattern().end(text, at)) {
                Some(start) => (next, start),
                None => key(text, at)
                    .and_then(|(name, start)| Some((places.find(fields, name, next + 1)?, start)))?,
            };
            next = member + 1;
            let is_repeated = columns[member].len() > row;
            if is_repeated { None } else { value(&mut columns[member], text, blanks(text, start)) }
        },
    )
}

fn map(pair: &mut [Column], text: &[u8], at: usize) -> Option<usize> {
    let mut names = Vec::new();
    let end = each(text, at, b'}', |at| {
        let (name, start) = key(text, at)?;
        names.push(name);
        string(&mut pair[0], text, at)?;
        value(&mut pair[1], text, blanks(text, start))
    })?;
    names.sort_unstable();
    names.is_sorted_by(|a, b| a < b).then_some(end)
}
