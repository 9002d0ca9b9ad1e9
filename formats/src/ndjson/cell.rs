//! Parses one JSON value into its column's cell.

use super::decoder::LineError;
use super::resolve::is_json;
use crate::text::column::{Cell, Kind, Span, decimal, parse_temporal};
use crate::text::number::{NOT_FINITE, float, integer, single, whole};
use crate::text::scan::{byte, string_end, value_end};

/// Parses the value at `at` into `cell` and returns the offset after it. `now` means that a condition needs
/// the value immediately.
///
/// The cell is written in place, field by field: building it elsewhere and copying it would load it before
/// its fields are stored, which stalls the CPU.
#[inline(always)]
pub(super) fn read_value(
    kind: &Kind,
    text: &[u8],
    at: usize,
    now: bool,
    cell: &mut Cell,
) -> Result<usize, LineError> {
    match *kind {
        Kind::Int(least, greatest) => {
            if let Some((value, end)) = integer(text, at)
                && least <= value
                && value <= greatest
            {
                *cell = Cell::Int(value);
                return Ok(end);
            }
        }
        Kind::Float => {
            if let Some((value, end)) = float(text, at) {
                *cell = Cell::Float(value);
                return Ok(end);
            }
        }
        Kind::Text if byte(text, at) == b'"' => {
            let end = string_end(text, at + 1).map_err(unended)?;
            let span = Span::new(at + 1, end.at, end.ascii);
            if end.escaped {
                *cell = Cell::Escaped(span);
            } else {
                *cell = Cell::Text(span);
            }
            return Ok(end.at + 1);
        }
        _ => {}
    }
    read_rarer(*kind, text, at, now, cell)
}

/// The other kinds are separate: three compile to branches, which predict better than a jump table.
#[inline(never)]
fn read_rarer(kind: Kind, text: &[u8], at: usize, now: bool, cell: &mut Cell) -> Result<usize, LineError> {
    match kind {
        Kind::Single => {
            if let Some((value, end)) = float(text, at)
                && let Some(value) = single(&text[at..end], value)
            {
                *cell = Cell::Float(value);
                return Ok(end);
            }
        }
        _ if kind.is_temporal() && byte(text, at) == b'"' => {
            let end = string_end(text, at + 1).map_err(unended)?;
            let span = Span::new(at + 1, end.at, end.ascii);
            if now {
                *cell = parse_temporal(kind, span.of(text)).unwrap_or(Cell::Bad(span));
            } else {
                *cell = Cell::Raw(span);
            }
            return Ok(end.at + 1);
        }
        _ => {}
    }
    let (value, end) = read_other(kind, text, at)?;
    *cell = value;
    Ok(end)
}

#[cold]
fn unended(at: usize) -> LineError {
    LineError::syntax(at, "an unterminated string")
}

/// Parses values that are not of their column's usual JSON type.
#[cold]
fn read_other(kind: Kind, text: &[u8], at: usize) -> Result<(Cell, usize), LineError> {
    let end = value_end(text, at)?;
    let token = &text[at..end];
    let span = Span::new(at, end, false);
    // Web servers write all values as strings, and most programs do so with decimals and 64-bit integers.
    let bare = token.strip_prefix(b"\"").and_then(|text| text.strip_suffix(b"\"")).unwrap_or(token);
    let cell = match (kind, bare) {
        _ if token == b"null" => Cell::Null,
        (Kind::Bool, b"true") => Cell::Bool(true),
        (Kind::Bool, b"false") => Cell::Bool(false),
        (Kind::Int(least, greatest), _) => match whole(bare) {
            Ok(v) if i128::from(least) <= v && v <= i128::from(greatest) => Cell::Int(v as i64),
            _ => Cell::Bad(span),
        },
        (Kind::Unsigned, _) => match whole(bare) {
            Ok(v) if v >= 0 && v <= i128::from(u64::MAX) => Cell::Wide(v),
            _ => Cell::Bad(span),
        },
        (Kind::Decimal(precision, scale), _) => {
            decimal(bare, precision, scale).map_or(Cell::Bad(span), Cell::Wide)
        }
        (Kind::Float | Kind::Single, _) => {
            let number = float(bare, 0).filter(|(_, end)| *end == bare.len());
            let number =
                number.and_then(|(v, _)| if kind == Kind::Single { single(bare, v) } else { Some(v) });
            let word = || NOT_FINITE.iter().find(|(word, _)| *word == bare).map(|(_, value)| *value);
            number.or_else(word).map_or(Cell::Bad(span), Cell::Float)
        }
        (Kind::Text, _) if is_json(token) => Cell::Text(span),
        (Kind::Other, _) => Cell::Raw(span),
        _ => Cell::Bad(span),
    };
    Ok((cell, end))
}
