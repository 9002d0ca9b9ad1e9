//! The slow path for values that need more than a plain append, and errors for those that do not fit.

use conveyor_model::dead_letter::RowError;
use conveyor_model::types::type_name;

use super::nested;
use super::tree::TWICE;
use crate::codes;
use crate::text::column::{Cell, Column, Kind, Span, decimal, parse_temporal};
use crate::text::number::{NumberError, number_end, whole};
use crate::text::record::{Slot, check_utf8};
use crate::text::scan::unescape;
use crate::text::write::shown;

/// Whether a whole text is JSON.
pub(super) fn is_json(token: &[u8]) -> bool {
    serde_json::from_slice::<serde::de::IgnoredAny>(token).is_ok()
}

/// Appends a cell that needs the slow path to its column.
pub(super) fn resolve(slot: &Slot, cell: Cell, column: &mut Column, text: &[u8]) -> Result<(), RowError> {
    match cell {
        Cell::Text(span) => {
            check_utf8(slot, span.of(text))?;
            column.push(&Cell::Text(Span { ascii: true, ..span }), text);
        }
        Cell::Escaped(span) => {
            let raw = span.of(text);
            if !span.ascii {
                check_utf8(slot, raw)?;
            }
            let written = column.push_text(|out| unescape(raw, out));
            written.map_err(|(_, bad)| RowError::of_column(bad.code(), &slot.name, bad.text()))?;
        }
        Cell::Raw(span) if slot.kind == Kind::Other => nested::push(slot, column, text, span)?,
        Cell::Raw(span) => match parse_temporal(slot.kind, span.of(text)) {
            Some(cell) => drop(column.push(&cell, text)),
            None => return Err(misfit(slot, span.of(text))),
        },
        Cell::Bad(span) => return Err(misfit(slot, span.of(text))),
        Cell::Twice(span) => {
            let (name, second) = (&slot.name, shown(span.of(text)));
            let why = format!("`{name}` appears twice in the object; the other value is {second}");
            return Err(RowError::new(TWICE, why).column(name));
        }
        _ => {}
    }
    Ok(())
}

/// Why a value does not fit its column.
#[cold]
fn misfit(slot: &Slot, token: &[u8]) -> RowError {
    let shown = shown(token);
    let (name, wanted) = (&slot.name, slot.kind.name());
    let number = number_end(token, 0) == Some(token.len());
    let too_wide = match slot.kind {
        Kind::Int(..) | Kind::Unsigned => whole(token) != Err(NumberError::Form),
        Kind::Decimal(precision, scale) => decimal(token, precision, scale) == Err(NumberError::Range),
        Kind::Float | Kind::Single => number,
        _ => false,
    };
    if too_wide {
        let detail = format!("{shown} does not fit into {}", type_name(&slot.data_type));
        RowError::of_column(codes::JSON_NUMBER_RANGE, name, detail)
    } else if !is_json(token) && !slot.kind.is_temporal() {
        RowError::of_column(codes::JSON_SYNTAX, name, format!("{shown} is not JSON"))
    } else {
        let text = token.strip_prefix(b"\"").and_then(|text| text.strip_suffix(b"\"")).unwrap_or(token);
        let why = slot.kind.finer(text).map_or(String::new(), |why| format!(": {why}"));
        RowError::of_column(codes::JSON_TYPE, name, format!("expected {wanted}, found {shown}{why}"))
    }
}
