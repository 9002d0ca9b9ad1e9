//! Sniffs a text file's dialect from its first bytes, so that hand-edited and spreadsheet files read cleanly.
//!
//! Only unambiguous findings are used. Explicit settings are never sniffed.

mod dates;
mod delimiter;
mod foreign;
mod headerless;
mod numbers;
mod preamble;
mod quotes;
#[cfg(test)]
mod tests;
mod title;

use std::collections::BTreeMap;

use conveyor_model::{Error, Result, advice};
use serde_json::{Value, json};

use self::delimiter::Score;
pub use self::foreign::{check_text, help_for_extension, kind_of, packed};
use self::title::Title;
use super::csv::{CsvOptions, Ending, ending, skip_lines, strip};
use super::infer::values;
use super::text::number::number_end;
use crate::codes;

/// The detected settings, by their manifest names, and warnings for the user.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sniffed {
    /// Name and value.
    pub settings: BTreeMap<&'static str, Value>,
    /// Ambiguities, each with the name of the setting that resolves it.
    pub warnings: Vec<(&'static str, String)>,
    /// Settings that this file determines on its own, regardless of other files.
    pub own: Vec<&'static str>,
    /// Indices of columns in which `1.234` is ambiguous and so is not a number.
    pub unclear: Vec<usize>,
    /// All values are quoted, even those that need not be.
    pub quotes_all: bool,
}

/// Number of records sampled.
const RECORDS: usize = 1_000;

/// Detects a file's encoding from its first bytes; `None` for UTF-8 or a code page, which is undetectable.
///
/// # Errors
/// `encoding-unknown` for UTF-32, which is not supported.
pub fn encoding(sample: &[u8]) -> Result<Option<&'static str>> {
    match sample {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => {
            return Err(Error::bad_input(codes::ENCODING_UNKNOWN, "the file is UTF-32")
                .help("write it as UTF-8: `iconv -f UTF-32 -t UTF-8`"));
        }
        [0xFF, 0xFE, ..] => return Ok(Some("utf-16le")),
        [0xFE, 0xFF, ..] => return Ok(Some("utf-16be")),
        _ => {}
    }
    // Without a byte order mark, Latin text still has a zero in every second byte.
    let head = &sample[..sample.len().min(4096) & !1];
    let zeros = |from: usize| head.iter().skip(from).step_by(2).filter(|b| **b == 0).count();
    let (even, odd, half) = (zeros(0), zeros(1), head.len() / 2);
    Ok(match half {
        2.. if odd * 2 > half && even * 10 < half => Some("utf-16le"),
        2.. if even * 2 > half && odd * 10 < half => Some("utf-16be"),
        _ => None,
    })
}

/// Rejects a stream whose first bytes are not lines of UTF-8.
///
/// # Errors
/// `file-format` or `encoding-unknown`, with a suggested fix.
pub fn check_stream(sample: &[u8], lines: bool) -> Result<()> {
    check_text(sample, lines)?;
    match encoding(sample)? {
        None => Ok(()),
        Some(label) => {
            Err(Error::bad_input(codes::ENCODING_UNKNOWN, format!("the text is not UTF-8 but {label}"))
                .help(format!("pass it through `iconv -f {label} -t UTF-8`")))
        }
    }
}

/// Rejects text that is clearly in a code page: none of its non-ASCII characters is valid UTF-8.
///
/// # Errors
/// `encoding-unknown` with the first such line.
pub fn check_utf8(sample: &[u8]) -> Result<()> {
    let (mut lines, mut bad, mut good, mut first) = (0usize, 0usize, 0usize, None);
    for line in sample.split(|b| *b == b'\n').filter(|line| !line.is_empty()) {
        lines += 1;
        match std::str::from_utf8(line) {
            Ok(_) => good += usize::from(!line.is_ascii()),
            // The sample may end within a character.
            Err(e) if e.error_len().is_none() => {}
            Err(_) => {
                bad += 1;
                first.get_or_insert((lines, line));
            }
        }
    }
    let Some((number, line)) = first.filter(|_| good == 0 && bad * 20 > lines) else { return Ok(()) };
    let (shown, ..) = encoding_rs::WINDOWS_1252.decode(&line[..line.len().min(60)]);
    let message = format!("the text is not UTF-8: line {number} would be `{}` in windows-1252", shown.trim());
    Err(Error::bad_input(codes::ENCODING_UNKNOWN, message)
        .help("set `encoding: windows-1252`, or the encoding in which the file was saved"))
}

/// Whether a text is UTF-8 despite a configured single-byte code page. Such text is almost never valid UTF-8,
/// so the setting must be meant for other files.
pub fn is_utf8_after_all(label: &str, sample: &[u8]) -> bool {
    let single =
        encoding_rs::Encoding::for_label(label.as_bytes()).is_some_and(|encoding| encoding.is_single_byte());
    let utf8 = match std::str::from_utf8(sample) {
        Ok(_) => true,
        // The sample may end within a character.
        Err(e) => e.error_len().is_none(),
    };
    single && utf8 && !sample.is_ascii()
}

/// Whether lines end with a carriage return alone.
pub fn ends_with_returns(sample: &[u8]) -> bool {
    memchr::memchr(b'\n', sample).is_none() && sample.contains(&b'\r')
}

/// Whether JSON values span lines, are in an array or share a line, rather than one per line.
pub fn json_is_spread(sample: &[u8]) -> bool {
    let text = sample.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(sample).trim_ascii_start();
    let first = split_lines(text).next().unwrap_or_default().trim_ascii();
    let whole = |text: &[u8]| serde_json::from_slice::<serde::de::IgnoredAny>(text);
    match first.first() {
        // An array per line is invalid either way, so assume that the array holds the records.
        Some(b'[') => true,
        Some(b'{') if whole(first).is_err() => {
            let mut values = serde_json::Deserializer::from_slice(text).into_iter::<serde::de::IgnoredAny>();
            // Complete or cut by the sample, but not malformed. A value cut in its first line may end there.
            let cut = |e: serde_json::Error| e.is_eof() && text.contains(&b'\n');
            let value = values.next().is_some_and(|first| first.map_or_else(cut, |_| true));
            let behind = text[values.byte_offset().min(text.len())..].trim_ascii_start();
            value && matches!(behind.first(), None | Some(b'{' | b','))
        }
        _ => false,
    }
}

/// Splits at line feeds; fast for lines of any length.
pub(crate) fn split_lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = memchr::memchr_iter(b'\n', text).chain([text.len()]);
    ends.scan(0, |start, end| Some(&text[std::mem::replace(start, end + 1)..end]))
}

/// A record of the sample.
struct Row {
    /// Lines of the file before it.
    line: usize,
    values: Vec<(Vec<u8>, bool)>,
}

impl Row {
    fn filled(&self) -> usize {
        self.values.iter().filter(|(text, _)| !text.trim_ascii().is_empty()).count()
    }

    /// Whether it could be a header: a distinct word for each column.
    fn is_header(&self) -> bool {
        let words = |text: &[u8]| !text.is_empty() && number_end(text, 0).is_none();
        let mut all: Vec<&[u8]> = self.values.iter().map(|(text, _)| text.trim_ascii()).collect();
        let named = all.iter().all(|text| words(text));
        all.sort_unstable();
        all.dedup();
        named && all.len() == self.values.len()
    }
}

fn rows(csv: &CsvOptions, sample: &[u8], complete: bool) -> Vec<Row> {
    looked_at(csv, sample, complete).0
}

/// The records at the start of a sample, and how many of them have wrong quotes.
fn looked_at(csv: &CsvOptions, sample: &[u8], complete: bool) -> (Vec<Row>, usize) {
    let (mut rows, mut wrong) = (Vec::new(), 0);
    let (mut at, mut line) = (skip_lines(sample, csv.skip_lines).unwrap_or(sample.len()), csv.skip_lines);
    while at < sample.len() && rows.len() < RECORDS {
        let rest = &sample[at..];
        let (record, next) = match ending(csv, rest, None, 64 << 10, complete) {
            Ending::Line(end) => (&rest[..end], end + 1),
            Ending::Text => (rest, rest.len()),
            Ending::Unseen => break,
        };
        let record = strip(record);
        match values(csv, record) {
            _ if csv.is_comment(record) => {}
            Some(values) if !record.is_empty() => rows.push(Row { line, values }),
            Some(_) => {}
            None => wrong += 1,
        }
        line += memchr::memchr_iter(b'\n', &rest[..next]).count();
        at += next;
    }
    (rows, wrong)
}

/// The most common number of values, and the share of records that have it, in thousandths.
fn usual(rows: &[Row]) -> (usize, usize) {
    let mut counts: BTreeMap<usize, usize> = BTreeMap::new();
    rows.iter().for_each(|row| *counts.entry(row.values.len()).or_default() += 1);
    let most = counts.into_iter().max_by_key(|(columns, rows)| (*rows, *columns));
    most.map_or((0, 0), |(columns, of)| (columns, of * 1_000 / rows.len()))
}

/// Sniffs a CSV dialect. `given` reports which settings are explicit; `known` lists the expected columns.
///
/// # Errors
/// `csv-title` if the first line may be a title or the name of the only column.
pub fn csv(
    csv: &CsvOptions,
    given: impl Fn(&str) -> bool,
    known: &[String],
    (sample, complete): (&[u8], bool),
) -> Result<Sniffed> {
    let (mut csv, mut shape) = (csv.clone(), Sniffed::default());
    if !given("skipLines") && !given("delimiter") && first_line_tells(&mut csv, sample) {
        shape.settings.insert("skipLines", json!(csv.skip_lines));
        shape.settings.insert("delimiter", delimiter(csv.delimiter));
    }
    let mut rows_now = if given("delimiter") || shape.settings.contains_key("delimiter") {
        rows(&csv, sample, complete)
    } else {
        let (best, other) = delimiter::best(&csv, known, (sample, complete));
        shape.warnings.extend(other.and_then(|fit| one_column(&fit)).map(|why| ("", why)));
        if best.delimiter != csv.delimiter {
            csv.delimiter = best.delimiter;
            shape.settings.insert("delimiter", delimiter(best.delimiter));
        }
        best.rows
    };
    if !given("trim") && is_spaced(&rows_now, csv.delimiter) {
        csv.trim = true;
        shape.settings.insert("trim", json!(true));
        rows_now = rows(&csv, sample, complete);
    }
    if let Some((name, value)) = quotes::found(&mut csv, &given, sample, complete) {
        shape.settings.insert(name, value);
        rows_now = rows(&csv, sample, complete);
    }
    if csv.header && !given("skipLines") {
        skip_title(&mut rows_now, csv.delimiter, known, &mut shape)?;
    }
    shape.quotes_all = quotes::everywhere(&csv, sample, complete);
    let body = &rows_now[usize::from(csv.header).min(rows_now.len())..];
    numbers::detect(body, &csv, &given, &mut shape);
    dates::detect(body, given("dateOrder"), &mut shape);
    if csv.header && !given("header") {
        shape.warnings.extend(headerless::check(&rows_now, known)?.map(|why| ("", why)));
    }
    if !given("delimiter") {
        shape.warnings.extend(one_value(&rows_now).map(|why| ("", why)));
    }
    if complete {
        shape.warnings.extend(empty_end(&csv, &rows_now).map(|why| ("", why)));
        let alone = rows_now.len() > 1 && usual(&rows_now) == (1, 1_000);
        if alone && (sample.ends_with(b"\n\n") || sample.ends_with(b"\n\r\n")) {
            let why = "the last line is empty; with one column, that is a row with null: remove the line if it is not a row";
            shape.warnings.push(("", why.to_owned()));
        }
    }
    Ok(shape)
}

/// Removes the records above the header, and adds the setting that skips them.
fn skip_title(rows: &mut Vec<Row>, delimiter: u8, known: &[String], shape: &mut Sniffed) -> Result<()> {
    match title::above(rows, usual(rows).0, known) {
        Title::None => shape.warnings.extend(remark(rows).map(|why| ("", why))),
        Title::Unsure(header) => return Err(unsure(rows, header, delimiter)),
        Title::Preamble { header, sure } => {
            let lines = rows[header].line;
            shape.warnings.extend(preamble::warning(&rows[header], sure, known).map(|why| ("", why)));
            if sure {
                rows.drain(..header);
                shape.settings.insert("skipLines", json!(lines));
            }
        }
        title @ (Title::Lines(_, lines) | Title::Likely(lines)) => {
            shape.warnings.extend((title == Title::Likely(lines)).then(|| ("", likely(&rows[0], lines))));
            rows.retain(|row| row.line >= lines);
            shape.settings.insert("skipLines", json!(lines));
        }
    }
    Ok(())
}

/// Warns that a skipped line may be the header.
fn likely(title: &Row, lines: usize) -> String {
    let text = String::from_utf8_lossy(&title.values[0].0);
    format!(
        "the first line holds only `{text}`, and is treated as a title above the header: set `skipLines: 0` if it \
         is the header, `skipLines: {lines}` if it is a title"
    )
}

/// Warns that the header may be a comment.
fn remark(rows: &[Row]) -> Option<String> {
    let below = rows.get(Some(title::remarks(rows)).filter(|remarks| *remarks > 0)?)?;
    below.is_header().then(|| {
        format!("the first line begins with `#`, and is treated as the header: set `skipLines: {}` if it is a comment", below.line)
    })
}

/// The first line has one value where all others have several.
fn unsure(rows: &[Row], header: usize, delimiter: u8) -> Error {
    let text = |row: &Row| {
        let values = row.values.iter().map(|(text, _)| String::from_utf8_lossy(text));
        values.collect::<Vec<_>>().join(&char::from(delimiter).to_string())
    };
    let message = format!(
        "the first line, `{}`, has one value, and the others have several, such as `{}`",
        text(&rows[0]),
        text(&rows[header])
    );
    let free = ['|', ';', '^'].into_iter().find(|c| !rows.iter().any(|row| text(row).contains(*c)));
    Error::bad_input(codes::CSV_TITLE, message).help(format!(
        "set `skipLines: {}` if it is a title above the header, or `delimiter: \"{}\"` if it names a single text column",
        rows[header].line,
        free.unwrap_or('~')
    ))
}

/// Warns that a one-column file may be a table with a title.
fn one_column(fit: &Score) -> Option<String> {
    let Title::Unsure(header) = fit.title else { return None };
    let prose = |row: &Row| row.values[1..].iter().all(|(text, _)| text.starts_with(b" "));
    let mark = char::from(fit.delimiter);
    (!fit.rows[header..].iter().all(prose)).then(|| {
        format!(
            "`{}` is the only column, and each of its values has a `{mark}` in it: set `delimiter: \"{mark}\"` and `skipLines: {}` if it is a \
             title above a table",
            String::from_utf8_lossy(&fit.rows[0].values[0].0),
            fit.rows[header].line
        )
    })
}

/// Warns that a table ends with empty records, as spreadsheets write for empty rows.
fn empty_end(csv: &CsvOptions, rows: &[Row]) -> Option<String> {
    let empty = rows.iter().rev().take_while(|row| row.filled() == 0).count();
    (empty > 0 && rows.len() > empty).then(|| {
        let name = rows[0]
            .values
            .first()
            .filter(|(name, _)| csv.header && !name.is_empty())
            .map_or("column1".into(), |(name, _)| String::from_utf8_lossy(name));
        format!(
            "the last {empty} records hold only delimiters and become rows of nulls: drop them with `filter: {}` if \
             a spreadsheet wrote them below its table",
            advice::yaml(&format!("{} IS NOT NULL", advice::identifier(&name)))
        )
    })
}

fn delimiter(byte: u8) -> Value {
    if byte == b'\t' { json!("\\t") } else { json!(char::from(byte).to_string()) }
}

/// Warns that single-value lines are probably separated by a character that also occurs in text.
fn one_value(rows: &[Row]) -> Option<String> {
    let marks = |row: &Row, mark: u8| row.values[0].0.trim_ascii().iter().filter(|b| **b == mark).count();
    let first = rows.first().filter(|_| rows.len() > 1 && rows.iter().all(|row| row.values.len() == 1))?;
    let mark = b" :".iter().copied().find(|mark| {
        let count = marks(first, *mark);
        count > 0 && rows.iter().all(|row| marks(row, *mark) == count)
    })?;
    let mark = char::from(mark);
    Some(format!(
        "each line has one value with the same number of `{mark}` in it: set `delimiter: \"{mark}\"` if it separates values"
    ))
}

/// Applies Excel's `sep=;` line, which declares the delimiter.
fn first_line_tells(csv: &mut CsvOptions, sample: &[u8]) -> bool {
    let text = sample.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(sample);
    let line = strip(text.split(|b| *b == b'\n').next().unwrap_or_default());
    let line = line.strip_prefix(b"\"").and_then(|line| line.strip_suffix(b"\"")).unwrap_or(line);
    match line {
        [s, e, p, b'=', byte] if [*s, *e, *p].eq_ignore_ascii_case(b"sep") && byte.is_ascii() => {
            csv.delimiter = *byte;
            csv.skip_lines = 1;
            true
        }
        _ => false,
    }
}

/// Whether each delimiter is followed by a space, as people type. It is then not part of the value.
fn is_spaced(rows: &[Row], delimiter: u8) -> bool {
    // A quoted value often follows its delimiter directly.
    let bare =
        |text: &[u8]| !text.is_empty() && !text.iter().any(|b| matches!(b, b'"' | b'\n') || *b == delimiter);
    let mut behind = rows.iter().flat_map(|row| row.values.iter().skip(1)).filter(|(text, _)| bare(text));
    let mut count = 0;
    behind.all(|(text, _)| {
        count += 1;
        text.starts_with(b" ")
    }) && count > 1
}
