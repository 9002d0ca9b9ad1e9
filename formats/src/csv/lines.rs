//! Finds record boundaries: the end of a line, or of the line in which the last quoted value closes.

use super::fields::Fields;
use super::{CsvOptions, Malformed, Multiline};

/// Parser state while searching for the end of a record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Within {
    /// At the start of a value.
    #[default]
    Start,
    /// In a value without quotes.
    Plain,
    /// In quotes.
    Quoted,
    /// After an escape byte.
    Escape,
    /// After a quote within quotes: the end of the value, or half of a doubled quote.
    Quote,
}

/// Finds the line break that ends a record whose quoted values may span lines. `within` is the state to start
/// in, and is updated to the final state.
pub(super) fn record_end_from(csv: &CsvOptions, text: &[u8], within: &mut Within) -> Option<usize> {
    for (at, &b) in text.iter().enumerate() {
        *within = match *within {
            Within::Escape => Within::Quoted,
            Within::Quoted if csv.quote == Some(b) => Within::Quote,
            Within::Quoted if csv.escape == Some(b) => Within::Escape,
            Within::Quoted => Within::Quoted,
            Within::Quote if csv.quote == Some(b) => Within::Quoted,
            Within::Start if csv.quote == Some(b) => Within::Quoted,
            Within::Start if csv.trim && b == b' ' => Within::Start,
            _ if b == b'\n' => return Some(at),
            _ if b == csv.delimiter => Within::Start,
            _ => Within::Plain,
        };
    }
    None
}

/// The line break that ends the record at the start of `text`, if there is one outside quotes.
pub(super) fn line_end(csv: &CsvOptions, text: &[u8]) -> Option<usize> {
    if csv.multiline == Multiline::Always && !csv.is_comment(text) {
        record_end_from(csv, text, &mut Within::Start)
    } else {
        memchr::memchr(b'\n', text)
    }
}

/// A record without its carriage return.
pub(crate) fn strip(record: &[u8]) -> &[u8] {
    record.strip_suffix(b"\r").unwrap_or(record)
}

/// The outcome for a line that ends inside a quoted value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Open {
    /// The value contains line breaks, and the record ends here.
    Ends(usize),
    /// The quote was left open by mistake: the line is a bad record.
    Mistake,
    /// More input is needed to decide.
    Unseen,
}

/// Examines a record whose first line leaves a quote open. It spans lines if that gives a record of `columns`
/// values (any number if unknown) within `most` bytes.
#[cold]
pub(super) fn open(csv: &CsvOptions, text: &[u8], columns: Option<usize>, most: usize, last: bool) -> Open {
    if csv.multiline != Multiline::Auto {
        return Open::Mistake;
    }
    let mut within = Within::Start;
    let end = match record_end_from(csv, &text[..text.len().min(most + 1)], &mut within) {
        Some(end) => end,
        None if text.len() > most => return Open::Mistake,
        None if !last => return Open::Unseen,
        None if matches!(within, Within::Quoted | Within::Escape) => return Open::Mistake,
        None => text.len(),
    };
    match count(csv, strip(&text[..end])) {
        Ok(found) if columns.is_none_or(|wanted| wanted == found) => Open::Ends(end),
        _ => Open::Mistake,
    }
}

/// The number of values of a record.
pub(super) fn count(csv: &CsvOptions, record: &[u8]) -> Result<usize, Malformed> {
    let mut fields = Fields::new(csv, record, 0, record.len());
    let mut count = 0;
    while let Some(field) = fields.next() {
        field?;
        count += 1;
    }
    Ok(count)
}

/// Where the record at the start of a text ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    /// At this line break.
    Line(usize),
    /// At the end of the input.
    Text,
    /// Beyond the available input.
    Unseen,
}

/// Finds the end of the record at the start of `text`, by the decoder's rules.
pub(crate) fn ending(
    csv: &CsvOptions,
    text: &[u8],
    columns: Option<usize>,
    most: usize,
    last: bool,
) -> Ending {
    let end = match line_end(csv, text) {
        Some(end) => end,
        None if last => text.len(),
        None => return Ending::Unseen,
    };
    let line = strip(&text[..end]);
    let quoted = csv.quote.is_some_and(|quote| memchr::memchr(quote, line).is_some());
    let end = match quoted && csv.comment != line.first().copied() && count(csv, line) == Err(Malformed::Open)
    {
        false => end,
        true => match open(csv, text, columns, most, last) {
            Open::Ends(end) => end,
            Open::Mistake => end,
            Open::Unseen => return Ending::Unseen,
        },
    };
    if end == text.len() { Ending::Text } else { Ending::Line(end) }
}

/// The offset after a byte order mark and the first `lines` lines; `None` if the text is too short.
pub(crate) fn skip_lines(text: &[u8], lines: usize) -> Option<usize> {
    let mut at = if text.starts_with(b"\xEF\xBB\xBF") { 3 } else { 0 };
    for _ in 0..lines {
        at += memchr::memchr(b'\n', &text[at..])? + 1;
    }
    Some(at)
}

/// Bytes before a range used to determine whether it starts within quotes.
pub(super) const LOOKBACK: usize = 256 << 10;

/// Finds the first record at or after `at` by parsing the preceding records. This must agree with the
/// previous range's decoder, which stops after the record containing its last byte.
///
/// Whether the text starts within quotes is unknown, so both are tried: the wrong guess soon gives misplaced
/// quotes or the wrong number of values.
pub(super) fn first_record(
    csv: &CsvOptions,
    text: &[u8],
    at: usize,
    columns: usize,
    most: usize,
    last: bool,
) -> Option<usize> {
    let before = &text[..at];
    let quote = csv.quote.filter(|quote| memchr::memchr(*quote, before).is_some());
    let start = match quote {
        // Only a record longer than the text can begin before it, and such a record is a single line.
        None => memchr::memrchr(b'\n', &before[..at - 1]).map_or(0, |end| end + 1),
        Some(_) => {
            let outside = memchr::memchr(b'\n', before).map_or(0, |end| end + 1);
            let mut within = Within::Quoted;
            let inside = record_end_from(csv, before, &mut within).map_or(at, |end| end + 1);
            let (o, i) = (faults(csv, &before[outside..], columns), faults(csv, &before[inside..], columns));
            if inside < at && i < o { inside } else { outside }
        }
    };
    let mut start = start;
    while start < at {
        match ending(csv, &text[start..], Some(columns), most, last) {
            Ending::Line(end) => start += end + 1,
            Ending::Text => return Some(text.len()),
            Ending::Unseen => return None,
        }
    }
    Some(start)
}

/// Counts signs that a text does not start at a record boundary.
fn faults(csv: &CsvOptions, mut text: &[u8], columns: usize) -> usize {
    let mut faults = 0;
    while let Ending::Line(end) = ending(csv, text, Some(columns), usize::MAX - 1, false) {
        let record = if csv.is_comment(text) { &[] } else { strip(&text[..end]) };
        let mut fields = Fields::new(csv, record, 0, record.len());
        let mut found = 0;
        while let Some(field) = fields.next() {
            found += 1;
            match field {
                Ok(field) if field.quoted => {}
                Ok(field) => {
                    let value = &record[field.start..field.end];
                    faults += usize::from(csv.quote.is_some_and(|quote| value.contains(&quote)));
                }
                Err(_) => faults += 1,
            }
        }
        faults += usize::from(found != columns && !record.is_empty());
        text = &text[end + 1..];
    }
    faults
}
