//! What identifies a page, and where a response says how to continue.

use conveyor_connector_sdk::settings::Settings;
use conveyor_model::Result;
use conveyor_model::hash::fnv1a;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::with_param;
use crate::client::Response;
use crate::endpoint::{Access, header_name};
use crate::{invalid, json};

/// The request for a page. Stored as part of the position.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    /// As from [`Access::store`].
    pub(crate) url: String,
    /// The JSON to post.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) body: Option<String>,
}

impl Address {
    pub(crate) fn of(access: &Access, body: Option<String>) -> Result<Self> {
        Ok(Self { url: access.store(access.url.clone())?, body })
    }

    /// The body, if `param` is a path into it.
    pub(crate) fn body_with(&self, param: &str) -> Option<&str> {
        self.body.as_deref().filter(|_| param.starts_with('/'))
    }

    /// Sets a query parameter, or a place in the body, to a JSON value. A string in the body stays a string.
    /// Fails with `BadInput` if the body cannot have that place.
    pub(crate) fn with(&self, access: &Access, param: &str, value: &str) -> Result<Self> {
        let text = json::text(value.as_bytes()).unwrap_or_default();
        let Some(body) = self.body_with(param) else {
            let url = access.store(with_param(access.restore(&self.url)?, param, &text))?;
            return Ok(Self { url, body: self.body.clone() });
        };
        let is_string = json::find(body.as_bytes(), param).is_some_and(|old| old.starts_with(b"\""));
        let value = if is_string && !text.is_empty() { &Value::from(text).to_string() } else { value };
        Ok(Self { url: self.url.clone(), body: Some(json::set(body, param, value)?) })
    }

    pub(super) fn hash(&self) -> u64 {
        fnv1a(&self.url) ^ self.body.as_ref().map_or(0, fnv1a)
    }
}

/// Where a response has the value that the next request sends.
#[derive(Debug, Clone, Settings)]
pub(crate) struct Continuation {
    /// Where a JSON body has the next URL or token, written like `records`.
    pub(super) next: Option<String>,
    /// Takes it from this field of the last record.
    pub(crate) next_field: Option<String>,
    /// Takes it from this header.
    next_header: Option<String>,
}

impl Continuation {
    fn names(&self) -> impl Iterator<Item = &str> {
        [&self.next, &self.next_field, &self.next_header].into_iter().filter_map(Option::as_deref)
    }

    /// The member, field or header, if one is set.
    pub(crate) fn name(&self) -> Option<&str> {
        self.names().next()
    }

    /// Fails with `BadInput` if several are set, or the header's name is invalid.
    pub(crate) fn check(&self) -> Result<()> {
        if self.names().count() > 1 {
            return Err(invalid("`next`, `nextField` and `nextHeader` cannot be combined").help("keep one"));
        }
        self.next_header.iter().try_for_each(|name| header_name(name).map(drop))
    }

    /// The value as JSON. `lines` are the response's records.
    pub(crate) fn find(&self, answer: &Response, lines: &[u8]) -> Option<String> {
        if let Some(name) = &self.next_header {
            // Some servers write the word on the last page.
            let text = answer.header_texts(name).pop()?;
            return Some(if text == "null" { text } else { Value::from(text).to_string() });
        }
        let document = if self.next_field.is_some() { json::records(lines).last()? } else { &answer.body };
        String::from_utf8(json::find(document, self.name()?)?.to_vec()).ok()
    }
}
