//! Stops a result at a `numeric` with more digits than it is read with. As a dead letter, its valid row would be missing from the totals.

use arrow::datatypes::Schema;
use conveyor_model::dead_letter::RowError;
use conveyor_model::results::SourceTable;
use conveyor_model::{Error, Result};
use serde_json::Value;

use crate::codes;

const MOST_DIGITS: usize = 38;
/// The digits after the point of most quotients that the server computes.
const QUOTIENT_SCALE: usize = 20;

/// `rejected` has the index, the reason and the record of each row.
pub(super) fn check(planned: &Schema, rejected: &[(usize, RowError, Vec<u8>)]) -> Result<()> {
    if rejected.is_empty() {
        return Ok(());
    }
    let tables = SourceTable::all(planned);
    let has_no_digits = |name: &&str| {
        let mut types =
            tables.iter().filter_map(|table| table.columns.get(name.strip_prefix(&table.prefix)?));
        types.any(|of| of == "numeric")
    };
    for (_, error, record) in rejected.iter().filter(|(_, error, _)| error.code == codes::POSTGRES_VALUE) {
        let Some(column) = error.column.as_deref().filter(has_no_digits) else { continue };
        let record: Value = serde_json::from_slice(record).unwrap_or_default();
        if let Some(value) = record[column].as_str()
            && let Some(kind) = type_for(value)
        {
            let why = format!("`{column}` has the value {value:.60}, with more digits than it is read with");
            return Err(Error::bad_input(codes::POSTGRES_DIGITS, why)
                .because("the result would lack that row")
                .help(format!("set `schema: {{{column}: \"{kind}\"}}` in the source")));
        }
    }
    Ok(())
}

/// A type that holds a number; `None` for NaN and the infinities.
fn type_for(value: &str) -> Option<String> {
    let (whole, fraction) =
        value.trim_start_matches('-').split_once('.').unwrap_or((value.trim_start_matches('-'), ""));
    let room = MOST_DIGITS.saturating_sub(whole.len());
    whole.bytes().all(|byte| byte.is_ascii_digit()).then(|| match fraction.trim_end_matches('0').len() {
        scale if whole.len() + scale > MOST_DIGITS => "float64".to_owned(),
        scale => format!("decimal({MOST_DIGITS}, {})", scale.max(QUOTIENT_SCALE.min(room))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advised_type_holds_the_value() {
        assert_eq!(type_for("-84.0336134453781513").as_deref(), Some("decimal(38, 20)"));
        assert_eq!(type_for(&format!("{}.5", "9".repeat(30))).as_deref(), Some("decimal(38, 8)"));
        assert_eq!(type_for(&format!("0.{}", "3".repeat(40))).as_deref(), Some("float64"));
        assert_eq!(type_for("-Infinity"), None);
    }
}
