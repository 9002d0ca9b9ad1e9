//! URLs and texts with `{column}` placeholders, as lookups and sinks use them.

use std::collections::BTreeSet;

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use arrow::util::display::array_value_to_string;
use conveyor_model::Result;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;

use super::invalid;

/// Everything except the characters that are unreserved in every part of a URL.
pub(super) const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// Maximum URL length in bytes, which is all that RFC 9110 asks servers to support.
const LONGEST_URL: usize = 8000;

/// Placeholders with their values.
pub(super) type Values = Vec<(String, String)>;

/// Whatever is between braces.
pub(super) fn names(template: &str) -> BTreeSet<&str> {
    template.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0)).collect()
}

/// Fails with `BadInput` if a placeholder is in the host, where a row could send credentials to any server.
pub(super) fn check_host(template: &str) -> Result<()> {
    if Url::parse(template).is_ok_and(|url| url.host_str().is_some_and(|host| host.contains('{'))) {
        return Err(invalid("a key would determine which server is contacted")
            .help("write `{column}` in the path or the query of `url`"));
    }
    Ok(())
}

/// One row of these columns as text. A null is empty.
/// Fails if a type cannot be displayed.
pub(super) fn values(columns: &RecordBatch, row: usize) -> Result<Values, ArrowError> {
    let names = columns.schema_ref().fields().iter().map(|field| field.name().clone());
    names
        .zip(columns.columns())
        .map(|(name, column)| Ok((name, array_value_to_string(column, row)?)))
        .collect()
}

/// The URL for these values; `None` if one would address another resource, or cannot be sent.
pub(super) fn filled(template: &str, values: &[(String, String)]) -> Option<Url> {
    let mut url = template.to_owned();
    for (name, value) in values {
        if matches!(value.as_str(), "" | "." | "..") {
            return None;
        }
        url = url.replace(&format!("{{{name}}}"), &utf8_percent_encode(value, ESCAPED).to_string());
    }
    Url::parse(&url).ok().filter(|_| url.len() <= LONGEST_URL)
}

/// A value as text; `None` if it is null.
pub(super) fn value(batch: &RecordBatch, column: &str, row: usize) -> Option<String> {
    array_value_to_string(batch.column_by_name(column).filter(|column| column.is_valid(row))?, row).ok()
}

/// Fills a text with a row's escaped values. Braces around anything but a column stay, as does `${…}`.
///
/// # Errors
/// The column whose value is null, empty, or refused by `escape`.
pub(super) fn text<'a>(
    template: &'a str,
    batch: &RecordBatch,
    row: usize,
    escape: impl Fn(String) -> Option<String>,
) -> Result<String, &'a str> {
    let (mut text, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once('{') {
        text.push_str(before);
        let named = after.split_once('}').filter(|(name, _)| batch.column_by_name(name).is_some());
        if let Some((name, after)) = named.filter(|_| !before.ends_with('$')) {
            text.push_str(
                &value(batch, name, row).filter(|value| !value.is_empty()).and_then(&escape).ok_or(name)?,
            );
            rest = after;
        } else {
            text.push('{');
            rest = after;
        }
    }
    Ok(text + rest)
}
