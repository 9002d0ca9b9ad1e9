//! Detects titles and other lines above the header of a CSV file.

use std::collections::HashSet;

use super::{Row, preamble};
use crate::text::date;

/// Maximum number of lines above a header.
const TITLE: usize = 20;

/// The lines above the header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Title {
    /// Nothing.
    None,
    /// This many records, ending before this line.
    Lines(usize, usize),
    /// One record that ends before this line, and may also be a header that names only the first column.
    Likely(usize),
    /// This many records, the first of which may instead name the only column.
    Unsure(usize),
    /// Records with several values, before the one with this index. Unless `sure`, they may be a table of their own.
    Preamble { header: usize, sure: bool },
}

/// Looks for lines above the header.
pub(super) fn above(rows: &[Row], columns: usize, known: &[String]) -> Title {
    match (title(rows, columns, known), preamble::above(rows, known)) {
        (Title::None, preamble) => preamble,
        // What follows the title is not the header yet.
        (Title::Lines(title, _), preamble @ Title::Preamble { header, sure: true }) if header > title => {
            preamble
        }
        (title, _) => title,
    }
}

/// Looks for a title: a line with at most one value, where the header and records have several.
fn title(rows: &[Row], columns: usize, known: &[String]) -> Title {
    let names = |row: &Row| row.values.len() == columns && row.is_header();
    // A comment with as many values as the records may be their header, as numpy writes it.
    let remarks = remarks(rows);
    if let (Some(last), [header, ..]) = (rows[..remarks].last(), &rows[remarks..])
        && columns > 1
        && names(header)
        && (last.values.len() != columns || is_known(header, known))
    {
        return Title::Lines(remarks, header.line);
    }
    let Some(mut header) = rows.iter().take(TITLE).position(|row| row.filled() > 1) else {
        return Title::None;
    };
    let groups = rows[header].filled() < rows[header].values.len();
    // Names of groups of columns, with the names of the columns below.
    if groups && rows.get(header + 1).is_some_and(names) && has_numbers(&rows[header + 2..], columns, 2) {
        header += 1;
    }
    if header == 0 || columns < 2 || !names(&rows[header]) || rows.len() <= header + 1 {
        return Title::None;
    }
    let (above, table) = (&rows[..header], &rows[header..]);
    let apart = above.len() > 1 || table[0].line > above[0].line + 1;
    let named = is_known(&table[0], known);
    match above[0].values.as_slice() {
        _ if apart || named || has_numbers(&table[1..], columns, 1) => Title::Lines(header, table[0].line),
        [] | [_] => Title::Unsure(header),
        _ if above[0].filled() == 0 => Title::Lines(header, table[0].line),
        // A title starts in the first column, which pandas and R leave unnamed.
        [(first, _), ..] if first.trim_ascii().is_empty() => Title::None,
        _ => Title::Likely(table[0].line),
    }
}

/// Counts leading comment records, like `# Source: NOAA, 2024`. One starting with `#id` or `#,` is a header.
pub(super) fn remarks(rows: &[Row]) -> usize {
    let begins = |row: &Row, with: &[u8]| row.values.first().is_some_and(|(text, _)| text.starts_with(with));
    let marked = rows.iter().take_while(|row| begins(row, b"#")).count();
    if rows[..marked].iter().any(|row| begins(row, b"# ")) { marked } else { 0 }
}

/// Whether each value of a row is one of these names, whatever its letter case.
pub(super) fn is_known(row: &Row, known: &[String]) -> bool {
    let plain = |name: &str| name.trim().to_lowercase();
    let known: HashSet<String> = known.iter().map(|name| plain(name)).collect();
    row.values.iter().all(|(name, _)| known.contains(&plain(&String::from_utf8_lossy(name))))
}

/// Whether a text is empty, or a number or date in any format.
pub(super) fn is_number(text: &[u8]) -> bool {
    let text = text.trim_ascii();
    let numeral = |b: &u8| b.is_ascii_digit() || matches!(b, b'.' | b',' | b'\'' | b'-' | b'+' | b' ' | b'%');
    text.is_empty()
        || text.iter().all(numeral) && text.iter().any(u8::is_ascii_digit)
        || crate::text::number::number_end(text, 0) == Some(text.len())
        || date::evidence(text).is_some()
        || date::spelled(text, None).is_some()
}

/// Whether some column is all-numeric, in at least `least` records.
fn has_numbers(rows: &[Row], columns: usize, least: usize) -> bool {
    let number = |row: &Row, at: usize| {
        row.values.get(at).is_some_and(|(text, _)| !text.is_empty() && is_number(text))
    };
    rows.len() >= least && (0..columns).any(|at| rows.iter().all(|row| number(row, at)))
}
