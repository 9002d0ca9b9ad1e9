//! Detects unusual CSV quoting.

use serde_json::{Value, json};

use super::{RECORDS, Row, looked_at, usual};
use crate::csv::{CsvOptions, Fields};
use crate::infer::Lines;

/// Finds the one setting, if any, under which the quoting is valid, and applies it to `csv`.
pub(super) fn found(
    csv: &mut CsvOptions,
    given: impl Fn(&str) -> bool,
    sample: &[u8],
    complete: bool,
) -> Option<(&'static str, Value)> {
    let (rows, wrong) = looked_at(csv, sample, complete);
    let clean = |csv: &CsvOptions| {
        let (rows, wrong) = looked_at(csv, sample, complete);
        (wrong == 0 && usual(&rows).1 == 1_000).then_some(rows)
    };
    // MySQL, Hive and Snowflake exports escape quotes with a backslash.
    let escaped = CsvOptions { escape: Some(b'\\'), ..csv.clone() };
    let backslashes = wrong > 0 && memchr::memmem::find(sample, b"\\\"").is_some();
    if backslashes && !given("escape") && looked_at(&escaped, sample, complete).1 == 0 {
        *csv = escaped;
        return Some(("escape", json!("\\")));
    }
    if given("quote") {
        return None;
    }
    let begin = |rows: &[Row]| count(rows, |text| text.starts_with(b"'"));
    let single = CsvOptions { quote: Some(b'\''), ..csv.clone() };
    // A single one may be an apostrophe, unless the rows are uneven without it.
    let least = if usual(&rows).1 == 1_000 { 2 } else { 1 };
    if begin(&rows) >= least && !sample.contains(&b'"') && clean(&single).is_some() {
        *csv = single;
        return Some(("quote", json!("'")));
    }
    // The quotes mark inches or titles, and no value is enclosed in them.
    let plain = CsvOptions { quote: None, ..csv.clone() };
    let held = |text: &[u8]| matches!(text, [b'"', inner @ .., b'"'] if !inner.contains(&b'"'));
    if wrong > 0 && clean(&plain).is_some_and(|rows| usual(&rows).0 > 1 && count(&rows, held) == 0) {
        *csv = plain;
        return Some(("quote", json!("")));
    }
    None
}

/// Whether all values are quoted, at least one needlessly. Many such programs write null as an empty value.
pub(super) fn everywhere(csv: &CsvOptions, sample: &[u8], complete: bool) -> bool {
    let Some(quote) = csv.quote else { return false };
    let needs = |text: &[u8]| {
        text.trim_ascii().len() < text.len().max(1)
            || text.iter().any(|b| *b == csv.delimiter || *b == quote || *b == b'\n')
    };
    let mut needless = false;
    for line in Lines::new(csv, sample, complete).take(RECORDS) {
        let mut fields = Fields::new(csv, line, 0, line.len());
        while let Some(Ok(field)) = fields.next() {
            if !field.quoted {
                return false;
            }
            needless |= !needs(&line[field.start..field.end]);
        }
    }
    needless
}

fn count(rows: &[Row], holds: impl Fn(&[u8]) -> bool) -> usize {
    rows.iter().flat_map(|row| &row.values).filter(|(text, _)| holds(text)).count()
}
