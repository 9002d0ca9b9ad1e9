//! Detects a file's decimal and thousands separators from all its numbers together.

use serde_json::json;

use super::{Row, Sniffed};
use crate::csv::{CsvOptions, marks, ungrouped};

/// Evidence about the separators, each with the first value that gave it.
#[derive(Debug, Default)]
struct Evidence<'a> {
    /// A comma is unambiguously the decimal separator: `12,5`.
    comma: Option<&'a [u8]>,
    /// The same for a point.
    point: Option<&'a [u8]>,
    /// A comma could be a decimal or a thousands separator: `1,234`.
    unclear_comma: Option<&'a [u8]>,
    /// The same for a point.
    unclear_point: Option<&'a [u8]>,
    /// The thousands separator.
    between: Option<u8>,
    /// Spaces may separate thousands: `1 234`.
    blanks: bool,
    /// A number has both separators.
    both: bool,
    /// There are values that only look like numbers, as `192.168.1.1` does.
    codes: bool,
    /// There is free text, which may contain anything.
    texts: bool,
}

impl<'a> Evidence<'a> {
    fn add(&mut self, text: &'a [u8]) {
        self.texts |= !text.iter().any(u8::is_ascii_digit) && !text.is_empty();
        let text = bare(text.strip_prefix(b"-").unwrap_or(text));
        if let Some((before, between)) = marks(text) {
            self.between = self.between.or(Some(between));
            self.both = true;
            return self.clear(before, text);
        }
        let Some(at) = text.iter().position(|b| matches!(b, b',' | b'.' | b'\'')) else {
            let plain = ungrouped(text, b' ').filter(|plain| plain.len() < text.len());
            self.blanks |= plain.is_some_and(|plain| plain.iter().all(u8::is_ascii_digit));
            return;
        };
        let (mark, whole, fraction) = (text[at], &text[..at], &text[at + 1..]);
        let digits = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
        if digits(whole) && digits(fraction) && mark != b'\'' {
            match (fraction.len() != 3 || whole.starts_with(b"0") || whole.len() > 3, mark) {
                (true, _) => self.clear(mark, text),
                (false, b',') => self.unclear_comma = self.unclear_comma.or(Some(text)),
                (false, _) => self.unclear_point = self.unclear_point.or(Some(text)),
            }
        } else if ungrouped(text, mark).is_some_and(|plain| plain.iter().all(u8::is_ascii_digit)) {
            // 1.234.567 has no fraction, but implies the decimal separator.
            self.between = self.between.or(Some(mark));
            match mark {
                b'.' => self.comma = self.comma.or(Some(text)),
                b',' => self.point = self.point.or(Some(text)),
                _ => {}
            }
        } else {
            self.codes |= digits(whole) && fraction.iter().all(|b| *b == mark || b.is_ascii_digit());
        }
    }

    /// Combines the evidence of two columns.
    fn and(self, other: &Self) -> Self {
        if other.codes {
            return self;
        }
        Self {
            comma: self.comma.or(other.comma),
            point: self.point.or(other.point),
            unclear_comma: self.unclear_comma.or(other.unclear_comma),
            unclear_point: self.unclear_point.or(other.unclear_point),
            between: self.between.or(other.between),
            blanks: self.blanks || other.blanks,
            both: self.both || other.both,
            codes: false,
            texts: false,
        }
    }

    fn clear(&mut self, before: u8, text: &'a [u8]) {
        let seen = if before == b',' { &mut self.comma } else { &mut self.point };
        *seen = seen.or(Some(text));
    }
}

/// Strips a currency or percent sign from a number.
fn bare(text: &[u8]) -> &[u8] {
    let digit = |b: &u8| b.is_ascii_digit();
    let (Some(first), Some(last)) = (text.iter().position(digit), text.iter().rposition(digit)) else {
        return text;
    };
    let (before, behind) = (&text[..first], &text[last + 1..]);
    let sign =
        |part: &[u8]| part.len() < 5 && !part.iter().any(|b| matches!(b, b'.' | b',' | b'-' | b'/' | b':'));
    let code = before.last().is_some_and(u8::is_ascii_alphabetic);
    if sign(before) && sign(behind) && !code { &text[first..=last] } else { text }
}

/// Detects both separators. Ambiguous values are not treated as numbers.
pub(super) fn detect(rows: &[Row], csv: &CsvOptions, given: impl Fn(&str) -> bool, shape: &mut Sniffed) {
    let count = rows.iter().map(|row| row.values.len()).max().unwrap_or(0);
    let column = |at: usize| {
        let mut seen = Evidence::default();
        rows.iter().filter_map(|row| row.values.get(at)).for_each(|(text, _)| seen.add(text.trim_ascii()));
        seen
    };
    let columns: Vec<Evidence> = (0..count).map(column).collect();
    // Comma-delimited files use decimal points, and a text value may well be `1,5`.
    let plain = csv.delimiter == b',';
    let all =
        columns.iter().filter(|column| !(plain && column.texts)).fold(Evidence::default(), Evidence::and);
    let beside = columns.iter().any(|column| column.comma.is_some() && column.unclear_point.is_some());
    let decimal = match (all.comma, all.point) {
        _ if given("decimal") => Some(csv.decimal),
        (Some(_), None) if !plain || all.both || beside || all.unclear_point.is_none() => Some(b','),
        (None, Some(_)) => Some(b'.'),
        _ => None,
    };
    let Some(decimal) = decimal else {
        if all.comma.is_some() && !(plain && all.point.is_some()) || csv.delimiter == b';' {
            let unclear =
                |column: &Evidence| !column.codes && column.unclear_point.is_some() && column.point.is_none();
            shape.unclear = (0..count).filter(|at| unclear(&columns[*at])).collect();
        }
        // In a comma-delimited file, other files cannot turn points into thousands separators.
        let points = columns.iter().any(|column| column.point.or(column.unclear_point).is_some());
        if all.comma.is_some() || plain && count > 1 && points {
            shape.own.push("decimal");
        }
        return shape.warnings.extend(ambiguity(&all, !shape.unclear.is_empty()));
    };
    // Semicolon-delimited files usually have decimal commas, so a decimal point is worth recording.
    if !given("decimal") && (decimal == b',' || csv.delimiter == b';') {
        shape.settings.insert("decimal", json!(char::from(decimal).to_string()));
    }
    let (other, grouped) =
        if decimal == b',' { (b'.', all.unclear_point) } else { (b',', all.unclear_comma) };
    let between = all.between.filter(|mark| *mark != decimal).or(grouped.map(|_| other));
    let between = between.or((decimal == b',' && all.blanks).then_some(b' '));
    if let Some(mark) = between.filter(|_| !given("thousands")) {
        shape.settings.insert("thousands", json!(char::from(mark).to_string()));
    }
    shape.own.push("decimal");
}

/// The ambiguity, if any, and the setting that resolves it.
fn ambiguity(all: &Evidence, unclear: bool) -> Option<(&'static str, String)> {
    let shown = |text: &[u8]| String::from_utf8_lossy(text).into_owned();
    if let (Some(comma), Some(point)) = (all.comma, all.point.or(all.unclear_point)) {
        let why = format!(
            "some numbers have a decimal comma, such as `{}`, and others a point, such as `{}`: columns with \
             commas stay text; set `decimal` if one of the two applies to all",
            shown(comma),
            shown(point)
        );
        return Some(("", why));
    }
    let (text, mark, other) = match (all.unclear_comma, all.unclear_point.filter(|_| unclear)) {
        (Some(text), _) => (text, "comma", "`thousands: \",\"`"),
        (None, Some(text)) => (text, "point", "`decimal: \",\"` and `thousands: \".\"`"),
        (None, None) => return None,
    };
    let decimal = if mark == "comma" { "," } else { "." };
    let why = format!(
        "numbers such as `{}` are ambiguous, and stay text: set `decimal: \"{decimal}\"` if the {mark} is the \
         decimal separator, {other} if it separates thousands",
        shown(text)
    );
    Some(("decimal", why))
}
