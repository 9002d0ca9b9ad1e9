//! Detects a CSV file whose first line is a record rather than a header.

use conveyor_model::{Error, Result};

use super::Row;
use super::title::is_number;
use crate::codes;
use crate::infer::ShortDate;
use crate::text::date;
use crate::text::time::{date as iso_date, timestamp};

/// What a value looks like, in any local form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Text,
    /// A date, a time or both.
    Time,
    /// A number that may be a year, which is also a plausible column name.
    Year,
    Number,
}

impl Form {
    /// `None` for an empty value.
    pub(super) fn of(text: &[u8]) -> Option<Form> {
        let text = Some(text.trim_ascii()).filter(|text| !text.is_empty())?;
        let numeral = |b: &u8| b.is_ascii_digit() || b" :./-".contains(b);
        let clock = text[0].is_ascii_digit() && text.contains(&b':') && text.iter().all(numeral);
        let dated = iso_date(text).is_some() || timestamp(text).is_some() || ShortDate::of(text).is_some();
        if clock || dated || date::evidence(text).is_some() || date::spelled(text, None).is_some() {
            return Some(Form::Time);
        }
        // Without signs, currencies and parentheses.
        let whole = String::from_utf8_lossy(text);
        let bare = whole.trim_matches(|c: char| !c.is_alphanumeric());
        Some(match text {
            [b'1', b'9', ..] | [b'2', b'0', ..] if text.len() == 4 && text.iter().all(u8::is_ascii_digit) => {
                Form::Year
            }
            _ if !bare.is_empty() && is_number(bare.as_bytes()) => Form::Number,
            _ => Form::Text,
        })
    }

    /// The form of four fifths of a column's values, or else text. `None` if it has no values.
    pub(super) fn of_column(rows: &[Row], at: usize) -> Option<Form> {
        let all: Vec<Form> = rows.iter().filter_map(|row| Form::of(&row.values.get(at)?.0)).collect();
        let most = |of: &[Form]| all.iter().filter(|form| of.contains(form)).count() * 5 >= all.len() * 4;
        let forms: [&[Form]; 3] = [&[Form::Time], &[Form::Year], &[Form::Number, Form::Year]];
        (!all.is_empty()).then(|| forms.into_iter().find(|of| most(of)).map_or(Form::Text, |of| of[0]))
    }
}

/// Records that are compared with the first one.
pub(super) const COMPARED: usize = 50;

/// Examines a first line that has a number or date like those below it, and no word above such values. Returns a warning
/// if it may still be a header: its numbers are a series of last columns, as in `name,1,2,3`, or the plan knows them.
///
/// # Errors
/// `csv-header` otherwise, because its record would be lost.
pub(super) fn check(rows: &[Row], known: &[String]) -> Result<Option<String>> {
    let Some((first, body)) = rows[..rows.len().min(COMPARED)].split_first() else { return Ok(None) };
    let mut found = None;
    for (at, (text, _)) in first.values.iter().enumerate() {
        match (Form::of(text), Form::of_column(body, at)) {
            (Some(Form::Text), Some(Form::Time | Form::Year | Form::Number)) => return Ok(None),
            (Some(Form::Time), None | Some(Form::Time))
            | (Some(Form::Number), None | Some(Form::Number | Form::Year))
            | (Some(Form::Year), Some(Form::Year)) => found = found.or(Some(at)),
            _ => {}
        }
    }
    let Some(at) = found else { return Ok(None) };
    let names = Vec::from_iter(first.values.iter().map(|(text, _)| String::from_utf8_lossy(text)));
    let numbers: Option<Vec<f64>> = names[at..].iter().map(|name| name.parse().ok()).collect();
    let is_series = numbers.is_some_and(|all| match all[..] {
        [only] => only == 0.0,
        [first, second] => (0.0..=1.0).contains(&(second - first)),
        _ => all.is_sorted_by(|one, next| one < next),
    });
    let (name, advice) = (&names[at], "set `header: false` if it is a record like the others");
    let message = format!("the first line names the columns, and one is called `{name}`");
    if is_series || names.iter().any(|name| known.iter().any(|known| known == name)) {
        return Ok(Some(format!("{message}: {advice}")));
    }
    Err(Error::bad_input(codes::CSV_HEADER, message)
        .help(format!("{advice}, or `header: true` if it is the header")))
}
