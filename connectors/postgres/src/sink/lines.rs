//! Rows in the text format of `COPY`.

use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use arrow::util::display::array_value_to_string;
use bytes::Bytes;
use conveyor_model::Result;
use conveyor_model::changes::{Effect, Op};
use conveyor_model::dead_letter::RowError;
use conveyor_model::sink::Refused;

use super::target::Target;
use crate::catalog::Column;
use crate::changes::TABLE;
use crate::codes;
use crate::rows::broken;
use crate::types::Builtin;
use crate::values::texts;

/// What a row does to the table. The letters are stored in the temporary tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Action {
    Write = b'w',
    Delete = b'd',
    Truncate = b't',
    /// A change that lacks values because its row was deleted since. The delete follows.
    Skip,
    Unknown,
}

impl Action {
    /// The action of each row.
    pub(super) fn of(target: &Target, rows: &RecordBatch) -> Result<Vec<Self>> {
        let Some(change) = target.change else { return Ok(vec![Self::Write; rows.num_rows()]) };
        let changes = cast(rows.column(change), &DataType::Utf8View).map_err(broken)?;
        let missing = target.missing.and_then(|field| rows.column(field).as_string_view_opt());
        let action = |(row, change)| {
            let missing = missing.filter(|of| of.is_valid(row)).map(|of| of.value(row));
            match Effect::of(Op::of(change), missing, &target.key) {
                Effect::Write => Self::Write,
                Effect::Delete => Self::Delete,
                Effect::Truncate => Self::Truncate,
                // `unchanged::load` writes the rows that lack values.
                Effect::Skip | Effect::WriteExcept(_) => Self::Skip,
                _ => Self::Unknown,
            }
        };
        Ok(changes.as_string_view().iter().enumerate().map(action).collect())
    }

    /// Whether it uses the value of a column.
    pub(super) fn needs(self, in_key: bool) -> bool {
        self == Self::Write || self == Self::Delete && in_key
    }
}

/// A batch as lines.
pub(super) struct Lines {
    pub(super) text: Bytes,
    /// Where each line begins, and where the last one ends.
    pub(super) starts: Vec<usize>,
    /// The row of each line.
    pub(super) rows: Vec<usize>,
    /// Invalid rows, which have no line.
    pub(super) refused: Refused,
}

impl Lines {
    /// Encodes a batch. `numbered` lines start with the row's number and action, for the temporary tables.
    pub(super) fn new(target: &Target, batch: &RecordBatch, numbered: bool) -> Result<Self> {
        let mut columns = Vec::new();
        for (field, column) in &target.columns {
            let array = batch.column(*field);
            columns.push((
                texts(array, column.base)?,
                array.logical_nulls(),
                target.key.contains(&column.name),
                !target.rules.has_date_order
                    && matches!(
                        column.base.builtin(),
                        Builtin::DATE | Builtin::TIMESTAMP | Builtin::TIMESTAMPTZ
                    ),
            ));
        }
        let write = |row: usize, action: Action, text: &mut Vec<u8>| {
            if action == Action::Unknown {
                return Err(RowError::new(
                    codes::POSTGRES_CHANGE,
                    "the change column is not one of insert, update, delete and truncate",
                ));
            }
            if numbered {
                text.extend_from_slice(itoa::Buffer::new().format(row).as_bytes());
                text.extend_from_slice(&[b'\t', action as u8, b'\t']);
            }
            for ((texts, nulls, in_key, needs_order), (field, column)) in columns.iter().zip(&target.columns)
            {
                let identifies = *in_key || target.key.is_empty();
                match action.needs(identifies) || action == Action::Truncate && column.name == TABLE {
                    true if *needs_order && texts.is_valid(row) && is_ambiguous(texts.value(row)) => {
                        return Err(ambiguous(column, texts.value(row)));
                    }
                    true if texts.is_valid(row) => escape(texts.value(row).as_bytes(), text),
                    true if nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) => {
                        return Err(inexact(column, batch.column(*field), row));
                    }
                    true if *in_key
                        && !target.has_null_keys
                        && !(column.not_null && action == Action::Write) =>
                    {
                        return Err(null_key(column));
                    }
                    _ => text.extend_from_slice(b"\\N"),
                }
                text.push(b'\t');
            }
            text.pop();
            text.push(b'\n');
            Ok(())
        };
        let (mut text, mut starts, mut rows, mut refused) = (Vec::new(), vec![0], Vec::new(), Refused::new());
        for (row, action) in
            Action::of(target, batch)?.into_iter().enumerate().filter(|(_, action)| *action != Action::Skip)
        {
            if let Err(error) = write(row, action, &mut text) {
                text.truncate(starts[rows.len()]);
                refused.push((row, error));
            } else {
                starts.push(text.len());
                rows.push(row);
            }
        }
        Ok(Self { text: text.into(), starts, rows, refused })
    }
}

fn escape(mut value: &[u8], text: &mut Vec<u8>) {
    while let Some(at) = value.iter().position(|byte| *byte < b' ' || *byte == b'\\') {
        text.extend_from_slice(&value[..at]);
        let byte = value[at];
        text.extend_from_slice(&[b'\\', b'0' + (byte >> 6), b'0' + (byte >> 3 & 7), b'0' + (byte & 7)]);
        value = &value[at + 1..];
    }
    text.extend_from_slice(value);
}

fn inexact(Column { name, sql, .. }: &Column, array: &dyn Array, row: usize) -> RowError {
    let value = array_value_to_string(array, row).unwrap_or_default();
    let message = format!(
        "column `{name}`: {sql} cannot hold `{value:.60}` exactly; round or cast it in a step, or widen the column"
    );
    RowError::new(codes::POSTGRES_INEXACT, message).column(name)
}

fn null_key(Column { name, .. }: &Column) -> RowError {
    RowError::new(codes::POSTGRES_NULL_KEY, format!("column `{name}`: a null key identifies no row"))
        .column(name)
}

/// Whether a date such as `02/03/2026` is another one if its day comes first. The server would follow its `DateStyle`.
fn is_ambiguous(text: &str) -> bool {
    let mut parts = text.trim_start().splitn(3, ['/', '.', '-']);
    let mut month =
        || parts.next().filter(|part| part.len() <= 2)?.parse::<u8>().ok().filter(|n| (1..=12).contains(n));
    matches!((month(), month()), (Some(first), Some(second)) if first != second)
}

fn ambiguous(Column { name, .. }: &Column, text: &str) -> RowError {
    let message = format!(
        "column `{name}`: `{text:.60}` may begin with the day or with the month; set `dateOrder` in a file source, or use `strptime` in a step"
    );
    RowError::new(codes::POSTGRES_AMBIGUOUS_DATE, message).column(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_date_with_two_meanings_is_ambiguous() {
        for text in ["02/03/2026", "2.3.26", "12-01-2026 10:00"] {
            assert!(is_ambiguous(text), "{text}");
        }
        for text in ["2026-02-03", "13/03/2026", "03/03/2026", "2-Mar-2026", "0001-02-03", "infinity"] {
            assert!(!is_ambiguous(text), "{text}");
        }
    }
}
