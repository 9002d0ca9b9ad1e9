//! The JSON records in a message's body: one object, an array or lines of them, each possibly in gzip.

use std::collections::BTreeMap;
use std::io::Read as _;

use bytes::Bytes;
use conveyor_connector_sdk::queue::Message;
use conveyor_model::Result;
use conveyor_model::dead_letter::RowError;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::codes;

/// The most that a body in gzip may expand to.
const MOST_BYTES: u64 = 64 << 20;

/// Whether it can only be one record.
pub(super) fn is_single(message: &Message) -> bool {
    message
        .body
        .as_deref()
        .is_none_or(|body| body.starts_with(b"{") && memchr::memchr(b'\n', body.trim_ascii_end()).is_none())
}

/// A body that is not valid JSON is one record, whose reader reports the place.
pub(super) fn split(message: &Message) -> Result<Vec<Bytes>, RowError> {
    let mut body = message.body.clone().unwrap_or_default();
    if message.uncompressed_size().is_some() {
        let (mut plain, invalid) = (Vec::new(), |why: String| RowError::new(codes::JSON_SYNTAX, why));
        let read = flate2::read::MultiGzDecoder::new(&body[..]).take(MOST_BYTES + 1).read_to_end(&mut plain);
        if read.map_err(|error| invalid(format!("the body is not valid gzip: {error}")))? as u64 > MOST_BYTES
        {
            return Err(invalid("the body has over 64 MiB without its compression".to_owned()));
        }
        body = plain.into();
    }
    let text = body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(&body).trim_ascii();
    let records: Option<Vec<&RawValue>> = match text.first() {
        Some(b'[') => serde_json::from_slice(text).ok(),
        Some(b'{') => serde_json::Deserializer::from_slice(text).into_iter().collect::<Result<_, _>>().ok(),
        _ => None,
    };
    Ok(records.map_or_else(
        || vec![body.clone()],
        |all| all.iter().map(|record| body.slice_ref(record.get().as_bytes())).collect(),
    ))
}

/// The error for an object that has none of these fields. As a row of nulls, its content would be lost.
pub(super) fn without_fields(record: &[u8], declared: &[String]) -> Option<RowError> {
    let found: BTreeMap<String, IgnoredAny> =
        serde_json::from_slice(crate::framed(record).map_or(record, |(_, json)| json)).ok()?;
    (!declared.iter().any(|name| found.contains_key(name))).then(|| {
        let names = Vec::from_iter(found.into_keys()).join(", ");
        RowError::new(
            codes::MESSAGE_FIELDS,
            format!(
                "the message has none of the fields in `schema`, but [{names:.200}]: \
                 correct `schema`, and replay it"
            ),
        )
    })
}
