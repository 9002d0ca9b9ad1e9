//! Explains why a value does not fit its column's type, and suggests a fix.

use conveyor_model::dead_letter::RowError;
use conveyor_model::types::type_name;

use super::CsvOptions;
use super::numerals::may_be_thousands;
use crate::codes;
use crate::infer::exact_type;
use crate::text::column::{Cell, Kind};
use crate::text::date::{self, evidence};
use crate::text::number::{NumberError, not_finite, number_end, scaled};
use crate::text::record::Slot;
use crate::text::write::shown;

/// The error of a record with a value that its column cannot hold.
#[cold]
pub(super) fn misfit(csv: &CsvOptions, slot: &Slot, cell: Cell, text: &[u8]) -> RowError {
    let value = match cell {
        Cell::Bad(span) | Cell::Text(span) | Cell::Escaped(span) | Cell::Raw(span) => span.of(text),
        _ => &[],
    };
    let why = slot.kind.finer(value.trim_ascii()).or_else(|| why(csv, slot, value.trim_ascii()));
    let why = why.map_or(String::new(), |why| format!(": {why}"));
    let detail = format!("{} is not {}{why}", shown(value), slot.kind.name());
    RowError::of_column(codes::CAST_FAILED, &slot.name, detail)
}

fn why(csv: &CsvOptions, slot: &Slot, value: &[u8]) -> Option<String> {
    match slot.kind {
        Kind::Date | Kind::Timestamp(_) | Kind::Local(_) => {
            if not_finite(value).is_some() {
                return Some(
                    "it means infinity; read the column as text, or the value as null with `nullValues`"
                        .into(),
                );
            }
            if csv.dates.is_none() && evidence(value).is_some() {
                return Some("set `dateOrder: dmy` or `dateOrder: mdy` to say whether the day or the month comes first".into());
            }
            let timed = date::spelled(value, csv.dates).is_some_and(|found| found.timed);
            (slot.kind == Kind::Date && timed)
                .then(|| "its time of day would be lost; declare a timestamp".into())
        }
        Kind::Float | Kind::Single | Kind::Decimal(..) | Kind::Int(..) | Kind::Unsigned => {
            if !csv.unclear.is_empty() && may_be_thousands(value) {
                return Some(
                    "its point may be a decimal point or a thousands separator; set `decimal`".into(),
                );
            }
            number_end(value, 0).filter(|end| *end == value.len())?;
            if csv.decimal == b',' && value.contains(&b'.') {
                return Some("this file is read with a decimal comma; see `decimal` and `thousands`".into());
            }
            let wanted = exact_type(value);
            match slot.kind {
                Kind::Decimal(..) => {
                    Some(format!("it needs {wanted}, and the column is {}", type_name(&slot.data_type)))
                }
                Kind::Float | Kind::Single => Some(format!("it would lose digits; declare {wanted}")),
                _ if scaled(value, 0) == Err(NumberError::Form) => Some("it has a fraction".into()),
                _ => Some(format!("it is out of the range of {}", type_name(&slot.data_type))),
            }
        }
        _ => None,
    }
}
