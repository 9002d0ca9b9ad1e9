//! Converts single CSV values to their column's type.

use conveyor_model::dead_letter::RowError;

use super::CsvOptions;
use super::fields::unquote;
use super::misfit::misfit;
use crate::ndjson::push_text;
use crate::text::column::{Cell, Column, Kind, Span, decimal, parse_temporal};
use crate::text::date::{self, DateOrder};
use crate::text::number::{float, integer, rare_float, single, spelled, whole};
use crate::text::record::{Slot, check_utf8};
use crate::text::time::{self, in_unit};

/// Parses a non-text value according to the options.
#[inline(always)]
pub(crate) fn cell(csv: &CsvOptions, kind: Kind, value: &[u8]) -> Option<Cell> {
    // With a decimal comma, a point is either a thousands separator or not part of a number.
    let pointed = csv.decimal != b'.' && value.contains(&b'.');
    let plain = if pointed { None } else { convert(kind, value) };
    plain.or_else(|| localized_cell(csv, kind, value))
}

/// Parses numbers and times in localized formats.
#[cold]
fn localized_cell(csv: &CsvOptions, kind: Kind, value: &[u8]) -> Option<Cell> {
    match kind {
        Kind::Timestamp(_) | Kind::Local(_) | Kind::Date => localized_time(kind, value, csv.dates),
        Kind::Text | Kind::Bool | Kind::Time(_) | Kind::Other => None,
        _ => csv.number(value).filter(|number| **number != *value).and_then(|number| convert(kind, &number)),
    }
}

/// Converts a non-text value. Rejects any number that [inference](crate::infer) would not accept.
#[inline(always)]
fn convert(kind: Kind, value: &[u8]) -> Option<Cell> {
    match kind {
        Kind::Int(least, greatest) => {
            let number = match integer(value, 0) {
                Some((number, end)) if end == value.len() => number,
                _ => i64::try_from(whole(value).ok()?).ok()?,
            };
            (least..=greatest).contains(&number).then_some(Cell::Int(number))
        }
        Kind::Float => match float(value, 0) {
            Some((number, end)) if end == value.len() => Some(Cell::Float(number)),
            _ => rare_float(value).map(Cell::Float),
        },
        Kind::Single => {
            let number = match float(value, 0) {
                Some((number, end)) if end == value.len() => number,
                _ => rare_float(value)?,
            };
            single(value, number).map(Cell::Float)
        }
        Kind::Timestamp(unit) | Kind::Local(unit) if value.len() == 10 => {
            let days = time::date(value)?;
            in_unit((days * 86_400, 0), unit).map(Cell::Int)
        }
        Kind::Timestamp(_) | Kind::Local(_) | Kind::Date | Kind::Time(_) => parse_temporal(kind, value),
        Kind::Bool => match value {
            b"1" | b"t" | b"T" => Some(Cell::Bool(true)),
            b"0" | b"f" | b"F" => Some(Cell::Bool(false)),
            _ if value.eq_ignore_ascii_case(b"true") => Some(Cell::Bool(true)),
            _ if value.eq_ignore_ascii_case(b"false") => Some(Cell::Bool(false)),
            _ => None,
        },
        Kind::Unsigned => {
            whole(value).ok().filter(|v| (0..=i128::from(u64::MAX)).contains(v)).map(Cell::Wide)
        }
        Kind::Decimal(precision, scale) => decimal(&spelled(value)?, precision, scale).ok().map(Cell::Wide),
        Kind::Text | Kind::Other => None,
    }
}

/// Parses a date or time in a localized format.
fn localized_time(kind: Kind, value: &[u8], order: Option<DateOrder>) -> Option<Cell> {
    let found = date::spelled(value, order)?;
    let value = match kind {
        // Databases write a date with a time of midnight.
        Kind::Date
            if !found.timed || !found.zoned && found.instant.0 % 86_400 == 0 && found.instant.1 == 0 =>
        {
            found.instant.0.div_euclid(86_400)
        }
        Kind::Timestamp(unit) => in_unit(found.instant, unit)?,
        Kind::Local(unit) if !found.zoned => in_unit(found.instant, unit)?,
        _ => return None,
    };
    Some(Cell::Int(value))
}

/// Appends a cell that needs the slow path to its column.
pub(super) fn resolve(
    csv: &CsvOptions,
    slot: &Slot,
    cell: Cell,
    column: &mut Column,
    text: &[u8],
) -> Result<(), RowError> {
    match cell {
        // Nested values are JSON, as the encoder writes them.
        Cell::Text(span) if slot.kind == Kind::Other => {
            push_text(slot, column, span.of(text).trim_ascii())?;
        }
        Cell::Escaped(span) if slot.kind == Kind::Other => {
            let mut plain = Vec::new();
            unquote(csv, span.of(text), &mut plain);
            push_text(slot, column, plain.trim_ascii())?;
        }
        Cell::Text(span) => {
            check_utf8(slot, span.of(text))?;
            column.push(&Cell::Text(Span { ascii: true, ..span }), text);
        }
        Cell::Escaped(span) => {
            check_utf8(slot, span.of(text))?;
            column.push_text(|out| {
                unquote(csv, span.of(text), out);
                Ok(())
            })?;
        }
        _ => return Err(misfit(csv, slot, cell, text)),
    }
    Ok(())
}
