//! Reads times from text as DuckDB does.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use arrow::array::timezone::Tz;
use arrow::array::{Array, ArrayRef, AsArray, StringViewArray, TimestampMicrosecondArray};
use chrono::format::{Item, ParseResult, Parsed, StrftimeItems, parse};
use chrono::{NaiveDateTime, Offset, TimeDelta, TimeZone};
use datafusion_common::{Result, exec_datafusion_err, exec_err};
use regex::Regex;

/// The fields of a format of `strptime`.
fn items(format: &str) -> Result<Vec<Item<'static>>> {
    const OTHER_NAMES: [(&str, &str); 9] = [
        (".%f", "%.f"),
        (".%g", "%.f"),
        (".%n", "%.f"),
        ("%f", "%6f"),
        ("%g", "%3f"),
        ("%n", "%9f"),
        ("%c", "%F %T"),
        ("%x", "%F"),
        ("%z", "%#z"),
    ];
    let parts = format
        .trim()
        .split("%%")
        .map(|part| OTHER_NAMES.iter().fold(part.to_owned(), |part, (from, to)| part.replace(from, to)));
    // Chrono would skip the name of a zone.
    let all = StrftimeItems::new(&Vec::from_iter(parts).join("%%"))
        .parse_to_owned()
        .ok()
        .filter(|_| format.contains('%') && !format.contains("%Z"));
    all.ok_or_else(|| {
        exec_datafusion_err!("the format '{format}' has no field, or one that is not supported")
    })
}

/// Fails for a format with which `strptime` could read no text.
pub(crate) fn check_format(format: &str) -> Result<()> {
    items(format).map(drop)
}

/// Absent fields are those of midnight on 1 January 1900.
fn read(text: &str, format: &[Item<'_>]) -> ParseResult<i64> {
    let mut fields = Parsed::new();
    parse(&mut fields, text.trim(), format.iter())?;
    if fields.year().or(fields.isoyear()).is_none() {
        fields.set_year(
            fields.year_mod_100().map_or(1900, |year| i64::from(year) + if year < 69 { 2000 } else { 1900 }),
        )?;
    }
    // A setter fails, and changes nothing, if the text has given the field another value.
    if fields.ordinal().or(fields.isoweek()).or(fields.week_from_mon()).or(fields.week_from_sun()).is_none() {
        _ = (fields.set_month(1), fields.set_day(1));
    }
    _ = (fields.set_ampm(false), fields.set_hour12(12), fields.set_minute(0), fields.set_second(0));
    let time = fields.to_naive_datetime_with_offset(0)?;
    Ok(time.and_utc().timestamp_micros() - i64::from(fields.offset().unwrap_or(0)) * 1_000_000)
}

/// The text, then formats, of which the first that fits applies. With `is_try`, a text that fits none gives null.
pub(super) fn strptime(all: &[ArrayRef], is_try: bool) -> Result<ArrayRef> {
    let mut known = vec![(None, Vec::new()); all.len() - 1];
    let time = |(row, text): (usize, Option<&str>)| {
        let Some(text) = text.filter(|_| all.iter().all(|one| one.is_valid(row))) else { return Ok(None) };
        for (formats, known) in all[1..].iter().zip(&mut known) {
            let format = formats.as_string_view().value(row);
            if known.0 != Some(format) {
                *known = (Some(format), items(format)?);
            }
            if let Ok(time) = read(text, &known.1) {
                return Ok(Some(time));
            }
        }
        if is_try {
            Ok(None)
        } else {
            exec_err!("'{text:.100}' is not a time in the format '{}'", all[1].as_string_view().value(row))
        }
    };
    Ok(Arc::new(
        all[0]
            .as_string_view()
            .iter()
            .enumerate()
            .map(time)
            .collect::<Result<TimestampMicrosecondArray>>()?,
    ))
}

/// Whether it is a date, or a time in UTC or without a zone, that Arrow reads as it is.
pub(crate) fn is_canonical(text: &str) -> bool {
    match text.as_bytes() {
        [_, _, _, _, b'-', _, _, b'-', _, b'0'..=b'9'] => true,
        [_, _, _, _, b'-', _, _, b'-', _, _, b' ' | b'T', _, _, b':', _, _, b':', _, _, rest @ ..] => {
            rest.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'Z'))
        }
        _ => false,
    }
}

/// Spells a time so that Arrow's cast reads it. Other text stays, so that the cast reports it.
///
/// With one argument, it drops an offset. With a zone as the second, it keeps an offset, or else adds that of the zone.
pub(super) fn iso_time(all: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, name) =
        (all[0].as_string_view(), all.get(1).and_then(|zones| zones.as_string_view().iter().next()?));
    if name.is_none_or(|name| name == "UTC") && texts.iter().flatten().all(is_canonical) {
        return Ok(all[0].clone());
    }
    let zone = name.map(str::parse::<Tz>).transpose()?;
    let spelled = texts
        .iter()
        .map(|text| text.map(|text| respelled(text, zone).map_or(Cow::Borrowed(text), Cow::Owned)));
    Ok(Arc::new(spelled.collect::<StringViewArray>()))
}

fn respelled(text: &str, zone: Option<Tz>) -> Option<String> {
    static TIME: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"(?-u)^(\d{4})[-/ ](\d\d?)[-/ ](\d\d?)(?:[T ] *(\d\d?):(\d\d?)(?::(\d\d?)(\.\d+)?)? *(Z|UTC|[+-]\d\d(?::?\d\d)?)?)?$").expect("a pattern that is written here")
    });
    let found = TIME.captures(text.trim())?;
    let [year, month, day, hour, minute, second, fraction, offset] =
        std::array::from_fn(|at| found.get(at + 1).map_or("", |part| part.as_str()));
    let local = format!("{year}-{month:0>2}-{day:0>2}T{hour:0>2}:{minute:0>2}:{second:0>2}{fraction}");
    let time: NaiveDateTime = local.parse().ok()?;
    let Some(zone) = zone.filter(|_| offset.is_empty()) else {
        return Some(local + zone.map_or("", |_| offset));
    };
    // As for `AT TIME ZONE`: a repeated time is the later one, and a skipped one has the offset from before the change.
    let offset = zone
        .offset_from_local_datetime(&time)
        .latest()
        .unwrap_or_else(|| zone.offset_from_utc_datetime(&(time - TimeDelta::days(1))));
    Some(format!("{:?}Z", time - offset.fix()))
}
