//! Headers with `{column}` placeholders.

use std::collections::BTreeMap;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use hyper::header::{CONNECTION, CONTENT_LENGTH, HOST, HeaderName, HeaderValue, TRANSFER_ENCODING};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::placeholders;
use crate::endpoint::header_name;
use crate::{codes, invalid, template};

/// Escaped in a value that is the whole header, in addition to all that is not ASCII.
const ALONE: &AsciiSet = &CONTROLS.add(b'%');
/// Escaped in a value within other text, where it must not end a quote or begin another item.
const WITHIN: &AsciiSet = &ALONE.add(b'"').add(b'\\').add(b',').add(b';');
/// Maximum bytes of a value. Common servers refuse a header line of 8 KiB.
const LONGEST: usize = 4096;

/// The headers that differ from row to row, with their templates.
pub(super) struct RowHeaders(Vec<(HeaderName, String)>);

impl RowHeaders {
    /// Removes those that name a column from `all`.
    /// Fails with `BadInput` if a row must not decide one of them.
    pub(super) fn take(all: &mut BTreeMap<String, String>, schema: &SchemaRef) -> Result<Self> {
        let (own, fixed): (BTreeMap<_, _>, _) = std::mem::take(all)
            .into_iter()
            .partition(|(_, text)| placeholders(text).any(|name| schema.index_of(name).is_ok()));
        *all = fixed;
        let checked = own.into_iter().map(|(name, text)| {
            let header = header_name(&name)?;
            if [HOST, CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING].contains(&header) {
                return Err(invalid(format!("a row must not decide the header `{name}`"))
                    .help("give it a fixed value"));
            }
            Ok((header, text))
        });
        checked.collect::<Result<_>>().map(Self)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &HeaderName> {
        self.0.iter().map(|(name, _)| name)
    }

    /// A row's values, in the order of [`Self::names`].
    /// Fails if a value cannot be sent.
    pub(super) fn values(&self, batch: &RecordBatch, row: usize) -> Result<Vec<HeaderValue>, RowError> {
        let fill = |(name, text): &(HeaderName, String)| {
            let set = if text.rfind('{') == Some(0) && text.ends_with('}') { ALONE } else { WITHIN };
            let escape = |value: String| {
                let escaped = utf8_percent_encode(&value, set).to_string();
                let is_usable = !value.contains(char::is_control) && escaped.trim() == escaped;
                (is_usable && escaped.len() <= LONGEST).then_some(escaped)
            };
            let value = template::text(text, batch, row, escape).map_err(|column| {
                let why = format!(
                    "`{column}` cannot be part of the header `{name}`: it is null, empty or over {LONGEST} bytes, \
                     or has a control character, or a space at an end"
                );
                RowError::new(codes::HTTP_HEADER_VALUE, why)
            })?;
            Ok(HeaderValue::from_bytes(value.as_bytes()).expect("the template and its values are checked"))
        };
        self.0.iter().map(fill).collect()
    }
}
