//! Splits text into lists, and formats values.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, AsArray, ListBuilder, StringViewArray, StringViewBuilder};
use arrow::compute::cast;
use arrow::datatypes::Int64Type;
use arrow_schema::DataType;
use datafusion_common::{Result, exec_datafusion_err, exec_err};
use regex::Regex;

/// Builds a list for each text. `fill` also gets the pattern in the second argument, and the number of the row.
fn by_pattern(
    all: &[ArrayRef],
    fill: impl Fn(&str, &Regex, usize, &mut StringViewBuilder),
) -> Result<ArrayRef> {
    let (mut lists, mut last) = (ListBuilder::new(StringViewBuilder::new()), None::<Regex>);
    for row in 0..all[0].len() {
        let is_valid = all.iter().all(|one| one.is_valid(row));
        if is_valid {
            let pattern = all[1].as_string_view().value(row);
            let regex =
                last.take().filter(|last| last.as_str() == pattern).map_or_else(|| Regex::new(pattern), Ok);
            let regex =
                last.insert(regex.map_err(|_| {
                    exec_datafusion_err!("'{pattern:.100}' is not a valid regular expression")
                })?);
            fill(all[0].as_string_view().value(row), regex, row, lists.values());
        }
        lists.append(is_valid);
    }
    Ok(Arc::new(lists.finish()))
}

pub(super) fn extract_all(all: &[ArrayRef]) -> Result<ArrayRef> {
    by_pattern(all, |text, regex, row, list| {
        let group = all.get(2).map_or(0, |groups| {
            groups.as_primitive::<Int64Type>().value(row).unsigned_abs().min(1000) as usize
        });
        list.extend(regex.captures_iter(text).map(|found| found.get(group).map(|part| part.as_str())));
    })
}

pub(super) fn split(all: &[ArrayRef]) -> Result<ArrayRef> {
    by_pattern(all, |text, regex, _, list| {
        let mut start = 0;
        // An empty match at either end separates nothing.
        for found in regex
            .find_iter(text)
            .filter(|found| !found.is_empty() || (1..text.len()).contains(&found.start()))
        {
            list.append_value(&text[std::mem::replace(&mut start, found.end())..found.start()]);
        }
        list.append_value(&text[start..]);
    })
}

/// The elements of `[a, 'b, c', NULL]` or of a JSON array. With a second argument, other text gives null.
pub(super) fn to_list(all: &[ArrayRef]) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringViewBuilder::new());
    for text in all[0].as_string_view() {
        match (text, text.and_then(elements)) {
            (Some(text), None) if all.len() == 1 => {
                return exec_err!("'{text:.100}' is not a list, such as [a, b]");
            }
            (_, found) => lists.append_option(found),
        }
    }
    Ok(Arc::new(lists.finish()))
}

fn elements(text: &str) -> Option<Vec<Option<String>>> {
    let inner = text.trim().strip_prefix('[')?.strip_suffix(']')?.trim();
    let (mut depth, mut quote, mut is_escaped) = (0_i32, None, false);
    let parts = Vec::from_iter(inner.split(|next| {
        match (next, quote) {
            _ if std::mem::take(&mut is_escaped) => {}
            ('\\', Some(_)) => is_escaped = true,
            (_, Some(open)) => quote = (next != open).then_some(open),
            ('"' | '\'', None) => quote = Some(next),
            ('[' | '{' | '(', None) => depth += 1,
            (']' | '}' | ')', None) => depth -= 1,
            (_, None) => return next == ',' && depth == 0,
        }
        false
    }));
    let value = |part: &str| match part.as_bytes() {
        _ if part.eq_ignore_ascii_case("null") => None,
        [b'"', ..] if let Ok(text) = serde_json::from_str(part) => Some(text),
        [b'"', .., b'"'] | [b'\'', .., b'\''] => {
            Some(part[1..part.len() - 1].replace("\\'", "'").replace("\\\\", "\\"))
        }
        _ => Some(part.to_owned()),
    };
    (depth == 0 && quote.is_none())
        .then(|| parts.into_iter().filter(|_| !inner.is_empty()).map(str::trim).map(value).collect())
}

/// The options of a field of `format`, such as `*>+12,.2f`.
pub(crate) struct Spec<'a> {
    fill: &'a str,
    align: &'a str,
    has_plus: bool,
    has_zeros: bool,
    width: usize,
    has_commas: bool,
    digits: Option<usize>,
}

impl<'a> Spec<'a> {
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        static SPEC: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"^(?:(.)?([<>^]))?(\+)?(0)?([0-9]{0,3})(,)?(?:[sd]|(?:\.([0-9]{1,2}))?(f))?$")
                .expect("a pattern that is written here")
        });
        let found = SPEC.captures(text)?;
        let part = |at| found.get(at).map(|part| part.as_str());
        let number = |at| part(at)?.parse().ok();
        Some(Self {
            fill: part(1).unwrap_or(" "),
            align: part(2).unwrap_or(""),
            has_plus: part(3).is_some(),
            has_zeros: part(4).is_some(),
            width: number(5).unwrap_or(0),
            has_commas: part(6).is_some(),
            digits: part(8).map(|_| number(7).unwrap_or(6)),
        })
    }

    /// Whether it shows a value as a cast to text does.
    pub(crate) fn is_plain(&self) -> bool {
        self.width == 0 && !self.has_plus && !self.has_commas && self.digits.is_none()
    }

    fn number(&self, text: &str) -> String {
        let rounded =
            self.digits.zip(text.parse::<f64>().ok()).map(|(digits, value)| format!("{value:.digits$}"));
        let text = rounded.as_deref().unwrap_or(text);
        let sign = if text.starts_with('-') {
            "-"
        } else if self.has_plus {
            "+"
        } else {
            ""
        };
        let mut digits = text.trim_start_matches('-').to_owned();
        if self.has_commas {
            let whole = digits.bytes().take_while(u8::is_ascii_digit).count();
            (1..whole).rev().skip(2).step_by(3).for_each(|at| digits.insert(at, ','));
        }
        let width = if self.has_zeros { self.width.saturating_sub(sign.len()) } else { 0 };
        format!("{sign}{digits:0>width$}")
    }

    fn apply(&self, text: &str, is_number: bool) -> String {
        let text = if is_number { &self.number(text) } else { text };
        let missing = self.width.saturating_sub(text.chars().count());
        let before = match (self.align, is_number) {
            (">", _) | ("", true) => missing,
            ("^", _) => missing / 2,
            _ => 0,
        };
        [&self.fill.repeat(before), text, &self.fill.repeat(missing - before)].concat()
    }
}

/// A value, and a constant [`Spec`].
pub(super) fn format_value(all: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, is_number) = (cast(&all[0], &DataType::Utf8View)?, all[0].data_type().is_numeric());
    let Some(spec) = all[1].as_string_view().iter().next().flatten().and_then(Spec::parse) else {
        return Ok(texts);
    };
    Ok(Arc::new(
        texts
            .as_string_view()
            .iter()
            .map(|text| Some(spec.apply(text?, is_number)))
            .collect::<StringViewArray>(),
    ))
}
