//! Detects lines with several values above the header of a CSV file, such as the account details of a bank statement.

use std::collections::HashSet;

use super::Row;
use super::headerless::{COMPARED, Form};
use super::title::{Title, is_known};

/// Maximum number of records above a header.
const MOST: usize = 40;

/// Looks for a header further down: names with numbers or dates below them, and only records of other sizes above.
pub(super) fn above(rows: &[Row], known: &[String]) -> Title {
    let Some(header) = (1..rows.len().min(MOST)).find(|at| is_header_at(rows, *at)) else {
        return Title::None;
    };
    let (first, above) = (&rows[0], &rows[..header]);
    // The first line is the expected header, or that of an export to which a wider one was appended.
    let is_among = |all: &HashSet<&[u8]>| first.filled() > 1 && filled(first).all(|name| all.contains(name));
    if is_among(&known.iter().map(|name| name.trim().as_bytes()).collect())
        || is_among(&filled(&rows[header]).collect())
    {
        return Title::None;
    }
    let labelled = filled(first).next().is_some_and(|label| label.ends_with(b":"));
    let apart = rows[header].line > first.line + header || above.iter().any(|row| row.filled() == 0);
    // Below names there may be a table, and what follows the gap may be its totals.
    let sure = labelled || apart && !is_names(first) || is_known(&rows[header], known);
    Title::Preamble { header, sure }
}

/// Says which line is, or may be, the header, unless it is the expected one.
pub(super) fn warning(header: &Row, sure: bool, known: &[String]) -> Option<String> {
    let (lines, name) = (header.line, String::from_utf8_lossy(filled(header).next()?));
    let line = format!("line {}, which begins with `{name:.40}`,", lines + 1);
    (!is_known(header, known)).then(|| match sure {
        true => format!(
            "{line} is treated as the header, and the lines above it are skipped: set `skipLines: {lines}` if that is \
             right, `skipLines: 0` if the first line is the header"
        ),
        false => format!(
            "the first line is treated as the header, but {line} looks like one too: set `skipLines: {lines}` if the \
             table starts there, `skipLines: 0` if not"
        ),
    })
}

fn filled(row: &Row) -> impl Iterator<Item = &[u8]> {
    row.values.iter().map(|(text, _)| text.trim_ascii()).filter(|text| !text.is_empty())
}

/// Whether a row has several values, and all are words.
fn is_names(row: &Row) -> bool {
    row.filled() > 1 && filled(row).all(|text| Form::of(text) == Some(Form::Text))
}

fn is_header_at(rows: &[Row], at: usize) -> bool {
    let (header, body) = (&rows[at], &rows[at + 1..rows.len().min(at + COMPARED)]);
    let names = header.filled();
    if rows[..at].iter().any(|row| row.filled() == names) || !is_names(header) {
        return false;
    }
    // Lines may end with a delimiter.
    let fits = |row: &&Row| row.values.len() >= names && row.values.len().abs_diff(header.values.len()) <= 1;
    let is_typed = |column: usize| Form::of_column(body, column).is_some_and(|form| form != Form::Text);
    filled(header).next().is_some_and(|name| !name.ends_with(b":"))
        && body.iter().filter(fits).count() * 3 >= body.len() * 2
        && (0..header.values.len()).any(|column| !header.values[column].0.is_empty() && is_typed(column))
        // A later line with more names is a better header.
        && !body.iter().take(MOST).any(|row| row.filled() > names && is_names(row))
}
