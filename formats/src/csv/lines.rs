//! Where records end: at the end of a line, or of the line in which their last quoted value closes.

use super::fields::Fields;
use super::{CsvOptions, Malformed, Multiline};

/// Where the end of a record is looked for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Within {
    /// At the start of a value.
    #[default]
    Start,
    /// In a value without quotes.
    Plain,
    /// In quotes.
    Quoted,
    /// Behind a byte that escapes the next.
    Escape,
    /// Behind a quote within quotes: the end of the value, or half of a doubled quote.
    Quote,
}

/// Looks for the line end of a record in which quoted values may hold line ends: its place, if it is in `text`. `within`
/// is where it begins, and where it stopped.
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

/// The line end that ends the record at the start of `text`, if it is there and no quoted value is open there.
pub(super) fn line_end(csv: &CsvOptions, text: &[u8]) -> Option<usize> {
    let comment = csv.comment.is_some() && csv.comment == text.first().copied();
    if csv.multiline == Multiline::Always && !comment {
        record_end_from(csv, text, &mut Within::Start)
    } else {
        memchr::memchr(b'\n', text)
    }
}

/// A record without its carriage return.
pub(crate) fn strip(record: &[u8]) -> &[u8] {
    record.strip_suffix(b"\r").unwrap_or(record)
}

/// What becomes of a line with a quoted value that is open at its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Open {
    /// The value has line ends in it, and the record ends here.
    Ends(usize),
    /// The quote was left open by mistake: the line is a bad record.
    Mistake,
    /// The text does not show it.
    Unseen,
}

/// Looks at the record at the start of `text`, whose first line leaves a quote open. It spans lines if it becomes a record of
/// `columns` values (any number where that is not known) in at most `most` bytes.
#[cold]
pub(super) fn open(
    csv: &CsvOptions,
    text: &[u8],
    columns: Option<usize>,
    (most, last): (usize, bool),
) -> Open {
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
    /// At this line end.
    Line(usize),
    /// With the text, behind which nothing follows.
    Text,
    /// Behind what can be seen.
    Unseen,
}

/// Looks for the end of the record at the start of `text`, as the decoder finds it.
pub(crate) fn ending(
    csv: &CsvOptions,
    text: &[u8],
    columns: Option<usize>,
    (most, last): (usize, bool),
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
        true => match open(csv, text, columns, (most, last)) {
            Open::Ends(end) => end,
            Open::Mistake => end,
            Open::Unseen => return Ending::Unseen,
        },
    };
    if end == text.len() { Ending::Text } else { Ending::Line(end) }
}

/// The place behind the first `lines` lines and a byte order mark, `None` if it is not in the text.
pub(crate) fn skip_lines(text: &[u8], lines: usize) -> Option<usize> {
    let mut at = if text.starts_with(b"\xEF\xBB\xBF") { 3 } else { 0 };
    for _ in 0..lines {
        at += memchr::memchr(b'\n', &text[at..])? + 1;
    }
    Some(at)
}

/// Bytes before a range that tell whether it starts within quotes.
pub(super) const LOOKBACK: usize = 256 << 10;

/// The first record that starts at `at` or behind it, by the records before: the decoder of the range before ends with the one in
/// which its last byte lies, and both must agree.
///
/// Whether the text starts within quotes cannot be seen, so both is tried: read in the wrong way, records soon have quotes where
/// none may stand, or another number of values.
pub(super) fn first_record(
    csv: &CsvOptions,
    text: &[u8],
    at: usize,
    (columns, most, last): (usize, usize, bool),
) -> Option<usize> {
    let before = &text[..at];
    let quote = csv.quote.filter(|quote| memchr::memchr(*quote, before).is_some());
    let start = match quote {
        // A record may begin before the text only where it is longer than that: then it is one line of its own.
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
        match ending(csv, &text[start..], Some(columns), (most, last)) {
            Ending::Line(end) => start += end + 1,
            Ending::Text => return Some(text.len()),
            Ending::Unseen => return None,
        }
    }
    Some(start)
}

/// Signs that a text does not start with a record.
fn faults(csv: &CsvOptions, mut text: &[u8], columns: usize) -> usize {
    let mut faults = 0;
    while let Ending::Line(end) = ending(csv, text, Some(columns), (usize::MAX - 1, false)) {
        let record = strip(&text[..end]);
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
