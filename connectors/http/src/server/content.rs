//! Turns a request's body and headers into rows.
//!
//! Headers and the raw body are added to each record as JSON members, so that its dead letter has them for a replay.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use conveyor_model::{Error, Result};
use hyper::HeaderMap;
use serde_json::{Map, Value};

use super::signature::Scheme;
use super::{Config, form};
use crate::body::{Columns, Format, Rows, too_large};
use crate::endpoint::header_name;
use crate::{charset, codes, invalid, json};

/// Parts of the names of headers that hold credentials.
const CREDENTIALS: [&str; 8] =
    ["authorization", "cookie", "token", "secret", "password", "apikey", "signature", "hmac"];

/// How a body is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Records(Format),
    Form,
    /// Of an unknown type, which does not matter because no column comes from it.
    Opaque,
}

impl Config {
    /// The declared columns, and those of headers and body that are not among them.
    pub(super) fn with_request_columns(&self, declared: &[FieldRef]) -> Vec<FieldRef> {
        let missing =
            self.request_columns().filter(|name| declared.iter().all(|field| field.name() != *name));
        let missing = missing.map(|name| Arc::new(Field::new(name, DataType::Utf8View, true)));
        declared.iter().cloned().chain(missing).collect()
    }

    /// Fails with `BadInput` if a column would hold a credential, or is named twice.
    pub(super) fn check_request_columns(&self) -> Result<()> {
        let own = [self.token_header.as_deref(), self.signature.as_ref().map(|signature| signature.header())];
        for (header, column) in &self.header_columns {
            header_name(header)?;
            if CREDENTIALS.iter().any(|part| json::plain_name(header).contains(part))
                || own.iter().flatten().any(|own| own.eq_ignore_ascii_case(header))
            {
                return Err(invalid(format!(
                    "the header `{header}` may hold a credential, so it cannot be a column"
                ))
                .help("remove it from `headerColumns`"));
            }
            if self.request_columns().filter(|other| *other == column).count() > 1 {
                return Err(invalid(format!(
                    "`headerColumns` and `bodyColumn` name the column `{column}` twice"
                ))
                .help("give each its own name"));
            }
        }
        Ok(())
    }

    /// Fails with `BadInput` if a body of this type cannot be read.
    pub(super) fn content(&self, headers: &HeaderMap, columns: &Columns) -> Result<Content> {
        let is_form = form::is_form(headers);
        let help = match self.bodies.format(headers) {
            _ if is_form && (self.forms || self.has_payload_forms()) => return Ok(Content::Form),
            Some(format @ (Format::Json | Format::Ndjson)) => return Ok(Content::Records(format)),
            _ if self.reads_no_records(columns) => return Ok(Content::Opaque),
            None if is_form => "send `Content-Type: application/json` for JSON; for forms, set `forms: true`",
            _ if self.request_columns().next().is_some() => {
                "with `headerColumns` or `bodyColumn`, use application/json or application/x-ndjson"
            }
            Some(format) => return Ok(Content::Records(format)),
            None => {
                "use application/json, application/x-ndjson, text/csv or application/vnd.apache.arrow.stream"
            }
        };
        Err(Error::bad_input(codes::HTTP_MEDIA_TYPE, "the `Content-Type` of the body is not supported")
            .help(help))
    }

    /// A decompressed body as it is parsed: text in UTF-8, and a form as JSON.
    /// Fails with `BadInput` if it cannot be converted.
    pub(super) fn document(
        &self,
        content: Content,
        headers: &HeaderMap,
        body: &Bytes,
        columns: &Columns,
    ) -> Result<(Format, Bytes)> {
        Ok(match content {
            Content::Opaque => (Format::Json, body.clone()),
            Content::Records(Format::Arrow) => (Format::Arrow, body.clone()),
            Content::Records(format) => (format, charset::to_utf8(headers, body.clone())?),
            Content::Form => {
                let form = form::to_json(headers, body, columns.all())?;
                let payload = form["payload"].as_str().filter(|_| self.has_payload_forms());
                (Format::Json, payload.map_or_else(|| form.to_string(), str::to_owned).into())
            }
        })
    }

    /// The rows of a [`Config::document`].
    /// Fails with `BadInput` for a problem with the whole body.
    pub(super) fn rows(
        &self,
        format: Format,
        document: Bytes,
        headers: &HeaderMap,
        body: Bytes,
        columns: &Columns,
    ) -> Result<Rows> {
        let is_text =
            |name: &String| columns.all().iter().any(|c| c.name() == name && c.data_type().is_string());
        let is_payload = self.has_payload_forms() && form::is_form(headers) && body.starts_with(b"payload=");
        let body = if is_payload && self.body_column.as_ref().is_some_and(is_text) {
            document.clone()
        } else {
            body
        };
        let added = self.request_values(headers, body, columns)?;
        let mut records = match self.reads_no_records(columns) {
            true => self.bodies.records(Format::Ndjson, "{}".into())?,
            false => self.bodies.records(format, document)?,
        };
        // Each kind of event has other members, and GitHub does not repeat one that is refused.
        records.may_be_envelope &= self.scheme() != Some(Scheme::Github);
        if !added.is_empty() {
            if self.body_column.is_none() && !columns.keeps_messages() {
                records.refuse_envelope(columns.all())?;
            }
            records.bytes = with_members(&records.bytes, &added, self.bodies.max_decompressed_bytes)?.into();
        }
        records.decode(columns)
    }

    fn request_columns(&self) -> impl Iterator<Item = &String> {
        self.header_columns.values().chain(&self.body_column)
    }

    fn reads_no_records(&self, columns: &Columns) -> bool {
        columns.all().len() == self.request_columns().count()
    }

    /// Whether the sender also posts forms, with JSON in the field `payload`.
    fn has_payload_forms(&self) -> bool {
        matches!(self.scheme(), Some(Scheme::Github | Scheme::Slack))
    }

    fn request_values(
        &self,
        headers: &HeaderMap,
        body: Bytes,
        columns: &Columns,
    ) -> Result<Map<String, Value>> {
        let is_binary =
            |name: &String| columns.all().iter().any(|c| c.name() == name && c.data_type().is_binary());
        let mut values = Map::new();
        for (header, column) in &self.header_columns {
            let all: Vec<&[u8]> = headers.get_all(header).iter().map(|value| value.as_bytes()).collect();
            let bytes = all.join(&b", "[..]);
            let value = match str::from_utf8(&bytes) {
                _ if all.is_empty() => Value::Null,
                _ if is_binary(column) => BASE64_STANDARD.encode(&bytes).into(),
                Ok(text) => text.into(),
                // ISO 8859-1 is the original charset of headers.
                Err(_) => bytes.iter().copied().map(char::from).collect::<String>().into(),
            };
            values.insert(column.clone(), value);
        }
        if let Some(column) = &self.body_column {
            let text = match is_binary(column) {
                true => BASE64_STANDARD.encode(body),
                false => String::from_utf8(charset::to_utf8(headers, body)?.into()).map_err(|_| {
                    Error::bad_input(codes::HTTP_BODY, "the body is not valid UTF-8")
                        .help(format!("declare `{column}: binary` in `schema`"))
                })?,
            };
            values.insert(column.clone(), text.into());
        }
        Ok(values)
    }
}

/// Adds members to each object of these lines, in place of its own with the same names.
fn with_members(lines: &[u8], added: &Map<String, Value>, limit: usize) -> Result<Vec<u8>> {
    let mut start = serde_json::to_vec(added).expect("it is JSON");
    start.pop();
    let mut out = Vec::new();
    for record in json::records(lines.strip_prefix(json::MARK).unwrap_or(lines)) {
        let clashing = json::members(record).filter(|own| added.keys().any(|name| own.contains_key(name)));
        let reduced = clashing.map(|mut own| {
            own.retain(|name, _| !added.contains_key(name));
            serde_json::to_vec(&own).expect("it is JSON")
        });
        match reduced.as_deref().unwrap_or(record).strip_prefix(b"{").map(<[u8]>::trim_ascii_start) {
            Some(rest) => {
                out.extend_from_slice(&start);
                out.extend((!rest.starts_with(b"}")).then_some(b','));
                out.extend_from_slice(rest);
            }
            // The decoder makes it a dead letter.
            None => out.extend_from_slice(record),
        }
        out.push(b'\n');
        if out.len() > limit {
            return Err(too_large(limit));
        }
    }
    Ok(out)
}
