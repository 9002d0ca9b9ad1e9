//! Detects whether a file's dates put the day or the month first.

use serde_json::json;

use super::{Row, Sniffed};
use crate::text::date::{DateOrder, evidence, spelled};

/// Determines the order from an unambiguous date.
pub(super) fn detect(rows: &[Row], given: bool, shape: &mut Sniffed) {
    let (mut day, mut month, mut unclear, mut short) = (None, None, None, None);
    for (text, _) in rows.iter().flat_map(|row| &row.values) {
        let text = text.trim_ascii();
        match evidence(text) {
            Some(Some(DateOrder::DayFirst)) => day = day.or(Some(text)),
            Some(Some(DateOrder::MonthFirst)) => month = month.or(Some(text)),
            Some(None) => unclear = unclear.or(Some(text)),
            None if has_short_year(text) => short = short.or(Some(text)),
            None => {}
        }
    }
    let shown = |text: &[u8]| String::from_utf8_lossy(text).into_owned();
    match (day, month, unclear) {
        _ if given => {}
        (Some(_), None, _) => drop(shape.settings.insert("dateOrder", json!("dmy"))),
        (None, Some(_), _) => drop(shape.settings.insert("dateOrder", json!("mdy"))),
        (Some(day), Some(month), _) => {
            shape.own.push("dateOrder");
            let why = format!(
                "some dates begin with the day, such as `{}`, and others with the month, such as `{}`: they stay text",
                shown(day),
                shown(month)
            );
            shape.warnings.push(("", why));
        }
        (_, _, Some(text)) => {
            let why = format!(
                "dates such as `{}` are ambiguous, and stay text: set `dateOrder: dmy` or `dateOrder: mdy`",
                shown(text)
            );
            shape.warnings.push(("dateOrder", why));
        }
        _ => {}
    }
    if let Some(text) = short {
        let why = format!(
            "dates such as `{}` have no century, and stay text: write the year with four digits, or convert them \
             in a step, as in `compute: {{day: \"to_date(day, '%d.%m.%y')\"}}`",
            shown(text)
        );
        shape.warnings.push(("", why));
    }
}

/// Whether a text is a date with a year of two digits, such as `31.12.24` or `31-DEC-24`.
fn has_short_year(text: &[u8]) -> bool {
    if let [_, _, b'-', month @ .., b'-', a, b] = text
        && month.len() == 3
    {
        let long = [&text[..7], b"20", &[*a, *b]].concat();
        return spelled(&long, None).is_some();
    }
    let Some(mark) = text.get(2).filter(|b| matches!(b, b'.' | b'/')) else { return false };
    let parts: Vec<&[u8]> = text.split(|b| b == mark).collect();
    let number = |part: &[u8]| std::str::from_utf8(part).ok().and_then(|part| part.parse::<u8>().ok());
    match parts[..] {
        [day, month, year] if text.len() == 8 && year.len() == 2 && month.len() == 2 => {
            let plain = [day, month, year].iter().all(|part| part.iter().all(u8::is_ascii_digit));
            plain
                && number(day)
                    .zip(number(month))
                    .is_some_and(|(a, b)| a.min(b) <= 12 && a.max(b) <= 31 && a.min(b) > 0)
        }
        _ => false,
    }
}
