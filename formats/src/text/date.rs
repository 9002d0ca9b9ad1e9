//! Parses localized dates and times other than ISO 8601: `31.12.2024`, `2024/12/31 8:05`, `31 Dec 2024`,
//! `12/31/2024 1:45 PM`.
//!
//! Only unambiguous forms are accepted: `01/02/2024` is a date only if the order of day and month is given.

use super::time::{Instant, days, month_length};

/// Which comes first in `01/02/2024`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DateOrder {
    /// The day.
    DayFirst,
    /// The month.
    MonthFirst,
}

/// A parsed date or timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ParsedTime {
    /// Seconds and nanoseconds since the Unix epoch, assuming UTC if there is no zone.
    pub(crate) instant: Instant,
    /// Whether there is a time of day.
    pub(crate) timed: bool,
    /// Whether a zone is named.
    pub(crate) zoned: bool,
}

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Reads a date, maybe with a time of day.
pub(crate) fn spelled(text: &[u8], order: Option<DateOrder>) -> Option<ParsedTime> {
    let text = std::str::from_utf8(text).ok()?;
    if !(8..=48).contains(&text.len()) {
        return None;
    }
    let (day, rest) = date(text, order)?;
    if rest.is_empty() {
        return Some(ParsedTime { instant: (day * 86_400, 0), timed: false, zoned: false });
    }
    let (seconds, nanos, offset) = time(rest.strip_prefix(['T', 't', ' ', ','])?.trim_start())?;
    let instant = (day * 86_400 + seconds - offset.unwrap_or(0), nanos);
    Some(ParsedTime { instant, timed: true, zoned: offset.is_some() })
}

/// What a date with two numbers before its year implies about their order.
pub(crate) fn evidence(text: &[u8]) -> Option<Option<DateOrder>> {
    let text = std::str::from_utf8(text).ok()?;
    let (first, rest) = number(text, 2)?;
    let (separator, rest) = separator(rest)?;
    let (second, rest) = number(rest, 2)?;
    let (year, _) = number(rest.strip_prefix(separator)?, 4)?;
    let plain = separator != '.' && year > 31 && (1..=31).contains(&first) && (1..=31).contains(&second);
    let order = match (first > 12, second > 12) {
        (true, false) => Some(DateOrder::DayFirst),
        (false, true) => Some(DateOrder::MonthFirst),
        _ => None,
    };
    plain.then_some(order)
}

/// Parses up to `most` leading digits, and returns the rest.
fn number(text: &str, most: usize) -> Option<(u32, &str)> {
    let count = text.bytes().take_while(u8::is_ascii_digit).count();
    if count == 0 || count > most {
        return None;
    }
    Some((text[..count].parse().ok()?, &text[count..]))
}

fn separator(text: &str) -> Option<(char, &str)> {
    let first = text.chars().next().filter(|c| matches!(c, '/' | '.' | '-' | ' '))?;
    Some((first, &text[first.len_utf8()..]))
}

/// Parses an English month name or its first three letters.
fn month(text: &str) -> Option<(u32, &str)> {
    let letters = text.bytes().take_while(u8::is_ascii_alphabetic).count();
    let name = text[..letters].to_ascii_lowercase();
    let at = MONTHS.iter().position(|m| name == *m || (letters == 3 && m.starts_with(&name)))?;
    Some((at as u32 + 1, &text[letters..]))
}

fn valid(year: u32, month: u32, day: u32) -> Option<i64> {
    let fits = (1..=12).contains(&month) && day >= 1 && day <= month_length(year.into(), month);
    fits.then(|| days(year.into(), month, day))
}

/// Parses a leading date into days since 1970, and returns the rest.
fn date(text: &str, order: Option<DateOrder>) -> Option<(i64, &str)> {
    if let Some((month, rest)) = month(text) {
        // Dec 31, 2024
        let (day, rest) = number(rest.strip_prefix(' ')?, 2)?;
        let (year, rest) = number(rest.strip_prefix(", ").or_else(|| rest.strip_prefix(' '))?, 4)?;
        return Some((valid(year, month, day).filter(|_| year > 999)?, rest));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (first, rest) = number(text, 4)?;
    let (mark, rest) = separator(rest)?;
    if digits == 4 {
        // 2024/12/31
        let (month, rest) = number(rest, 2)?;
        let (day, rest) = number(rest.strip_prefix(mark)?, 2)?;
        return Some((valid(first, month, day)?, rest));
    }
    if digits > 2 {
        return None;
    }
    if let Some((month, rest)) = month(rest) {
        // 31 Dec 2024, 31-Dec-2024
        let (year, rest) = number(rest.strip_prefix(mark)?, 4)?;
        return Some((valid(year, month, first).filter(|_| year > 999)?, rest));
    }
    let (second, rest) = number(rest, 2)?;
    let (year, rest) = number(rest.strip_prefix(mark)?, 4)?;
    let (day, month) = match (mark, order) {
        // Dates written with points always put the day first.
        ('.', _) | ('/' | '-', Some(DateOrder::DayFirst)) => (first, second),
        ('/' | '-', Some(DateOrder::MonthFirst)) => (second, first),
        _ => return None,
    };
    Some((valid(year, month, day).filter(|_| year > 999)?, rest))
}

/// Parses a whole text as a time of day: seconds, nanoseconds, and the zone's seconds east of UTC.
fn time(text: &str) -> Option<(i64, u32, Option<i64>)> {
    let (mut hour, rest) = number(text, 2)?;
    let (minute, mut rest) = number(rest.strip_prefix(':')?, 2)?;
    let (mut second, mut nanos) = (0, 0);
    if let Some(behind) = rest.strip_prefix(':') {
        (second, rest) = number(behind, 2)?;
        if let Some(behind) = rest.strip_prefix(['.', ',']) {
            let count = behind.bytes().take_while(u8::is_ascii_digit).count();
            if !(1..=9).contains(&count) {
                return None;
            }
            nanos = behind[..count].parse::<u32>().ok()? * 10u32.pow(9 - count as u32);
            rest = &behind[count..];
        }
    }
    let half = rest.trim_start().to_ascii_lowercase();
    if let "am" | "pm" | "a.m." | "p.m." = half.as_str() {
        if !(1..=12).contains(&hour) {
            return None;
        }
        hour = hour % 12 + if half.starts_with('p') { 12 } else { 0 };
        rest = "";
    }
    if hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    Some((i64::from(hour * 3_600 + minute * 60 + second), nanos, zone(rest.trim_start())?))
}

/// Parses a zone; `Some(None)` for empty text.
fn zone(text: &str) -> Option<Option<i64>> {
    let (sign, rest) = match text.as_bytes().first() {
        None => return Some(None),
        Some(b'+') => (1, &text[1..]),
        Some(b'-') => (-1, &text[1..]),
        _ => return matches!(text, "Z" | "z" | "UTC" | "GMT").then_some(Some(0)),
    };
    let digits: String = rest.chars().filter(|c| *c != ':').collect();
    let (hours, minutes) = match digits.len() {
        2 => (digits.parse::<i64>().ok()?, 0),
        4 => (digits[..2].parse::<i64>().ok()?, digits[2..].parse::<i64>().ok()?),
        _ => return None,
    };
    (hours < 24 && minutes < 60).then_some(Some(sign * (hours * 3_600 + minutes * 60)))
}

#[cfg(test)]
mod tests {
    use super::super::time::timestamp;
    use super::*;

    fn same(text: &str, order: Option<DateOrder>, iso: &str, timed: bool) {
        let found = spelled(text.as_bytes(), order).unwrap_or_else(|| panic!("{text} is a date"));
        assert_eq!(Some(found.instant), timestamp(iso.as_bytes()), "{text}");
        assert_eq!((found.timed, found.zoned), (timed, iso.ends_with('Z')), "{text}");
    }

    #[test]
    fn what_can_be_read_in_one_way_is_read() {
        let noon = "2024-12-31 00:00:00";
        for text in
            ["31.12.2024", "2024/12/31", "2024.12.31", "31 Dec 2024", "31-Dec-2024", "December 31, 2024"]
        {
            same(text, None, noon, false);
        }
        same("2024-1-2", None, "2024-01-02 00:00:00", false);
        same("31.12.2024 8:05", None, "2024-12-31 08:05:00", true);
        same("2024-12-31 13:45", None, "2024-12-31 13:45:00", true);
        same("2024-12-31T13:45Z", None, "2024-12-31 13:45:00Z", true);
        same("2024/12/31 13:45:01.25 +0100", None, "2024-12-31T12:45:01.25Z", true);
        same("12/31/2024 1:45 PM", Some(DateOrder::MonthFirst), "2024-12-31 13:45:00", true);
        same("12/31/2024 12:05 AM", Some(DateOrder::MonthFirst), "2024-12-31 00:05:00", true);
        same("01/02/2024", Some(DateOrder::DayFirst), "2024-02-01 00:00:00", false);
        same("01/02/2024", Some(DateOrder::MonthFirst), "2024-01-02 00:00:00", false);
    }

    #[test]
    fn what_can_be_read_in_two_ways_is_not() {
        for text in [
            "01/02/2024",
            "13/02/2024",
            "31.12.24",
            "1.2.3",
            "1.234.567",
            "10.20.30.40",
            "2024-13-01",
            "31.02.2024",
            "192.168.1000",
            "May 2024",
            "31.12.2024x",
            "31.12.2024 25:00",
            "12/31/2024 13:00 PM",
            "2024-01-02 13",
            "",
        ] {
            assert_eq!(spelled(text.as_bytes(), None), None, "{text}");
        }
    }

    #[test]
    fn dates_tell_their_order() {
        assert_eq!(evidence(b"13/02/2024"), Some(Some(DateOrder::DayFirst)));
        assert_eq!(evidence(b"2/13/2024 8:00"), Some(Some(DateOrder::MonthFirst)));
        assert_eq!(evidence(b"01/02/2024"), Some(None));
        assert_eq!(evidence(b"13.02.2024"), None);
        assert_eq!(evidence(b"2024-01-02"), None);
    }
}
