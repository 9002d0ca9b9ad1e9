//! Detects whether a file's dates put the day or the month first.

use serde_json::json;

use super::{Row, Sniffed};
use crate::text::date::{DateOrder, evidence};

/// Determines the order from an unambiguous date.
pub(super) fn detect(rows: &[Row], given: bool, shape: &mut Sniffed) {
    let (mut day, mut month, mut unclear) = (None, None, None);
    for (text, _) in rows.iter().flat_map(|row| &row.values) {
        let text = text.trim_ascii();
        match evidence(text) {
            Some(Some(DateOrder::DayFirst)) => day = day.or(Some(text)),
            Some(Some(DateOrder::MonthFirst)) => month = month.or(Some(text)),
            Some(None) => unclear = unclear.or(Some(text)),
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
}
