//! The action lines and results of Elasticsearch's bulk API.

use arrow::array::RecordBatch;
use conveyor_connector_sdk::settings::Settings;
use conveyor_model::dead_letter::RowError;
use serde_json::Value;

use super::receipt::{self, Verdict};
use super::rows::Row;
use super::{Config, Results};
use crate::client::Response;
use crate::{codes, json, template};

/// A longer `_id` makes the server refuse the whole request.
const LONGEST_ID: usize = 512;

#[derive(Debug, Settings)]
pub(super) struct Bulk {
    /// The index, which may contain `{column}`. By default the one in `url`.
    pub(super) index: Option<String>,
    /// `index` replaces a document. Data streams need `create`.
    #[setting(kind = OneOf(&["index", "create"]), default = "index")]
    action: String,
}

impl Bulk {
    pub(super) fn results(&self) -> Results {
        Results { list: Some("items".to_owned()), status: format!("/{}/status", self.action) }
    }

    /// Whether a row replaces its document, so that it can be sent twice.
    pub(super) fn replaces(&self) -> bool {
        self.action == "index"
    }

    /// What an item of the response means for its row; `None` if it has no status.
    pub(super) fn verdict<'a>(&self, config: &Config, row: &Row<'_>, item: &'a [u8]) -> Option<Verdict<'a>> {
        let item = json::find(item, &self.action)?;
        let status = json::scalar(item, "status")?.parse().ok()?;
        if (200..300).contains(&status) {
            return Some(Verdict::Accepted);
        }
        let error = json::find(item, "error").unwrap_or(item);
        let is_blocked = matches!(status, 401 | 403)
            || json::scalar(error, "type").is_some_and(|name| name == "index_closed_exception");
        Some(match status {
            _ if is_blocked && !config.reject_on.contains(&403) => Verdict::Deferred(error),
            400 if !row.omits_id && contains(error, "_id must be unset") => Verdict::OmitId,
            // An earlier attempt has stored this very row.
            409 if !self.replaces() && config.key.is_empty() && !row.omits_id => Verdict::Accepted,
            _ => receipt::of_status(config, status, error),
        })
    }

    /// The line before a row, with its line break.
    /// Fails if the row's values make no id or index.
    pub(super) fn action_line(
        &self,
        key: &[String],
        batch: &RecordBatch,
        row: &Row<'_>,
    ) -> Result<String, RowError> {
        let parts: Option<Vec<_>> = key.iter().map(|name| template::value(batch, name, row.index)).collect();
        let id = parts.map(|mut parts| match parts.len() {
            0 => format!("{:032x}", row.id),
            1 => parts.remove(0),
            _ => Value::from(parts).to_string(),
        });
        let id = id.filter(|id| (1..=LONGEST_ID).contains(&id.len())).ok_or_else(|| {
            let key = key.join("` with `");
            let why =
                format!("`{key}` cannot be a document's id: it is null, empty or over {LONGEST_ID} bytes");
            RowError::new(codes::HTTP_BULK_VALUE, why)
        })?;
        let index = self.index.as_ref().map(|index| index_member(index, batch, row.index)).transpose()?;
        Ok(format!("{{\"{}\":{{{}\"_id\":{}}}}}\n", self.action, index.unwrap_or_default(), Value::from(id)))
    }
}

/// An action line for a time series index, which computes its own ids.
pub(super) fn without_id(line: &str) -> String {
    let (start, _) = line.split_once("\"_id\":").expect("an action line ends with an id");
    format!("{}}}}}\n", start.trim_end_matches(','))
}

/// Whether the server lacks the memory for a request, which may be too large ever to fit.
pub(super) fn lacks_memory(answer: &Response) -> bool {
    answer.status == 429 && contains(&answer.body, "bytes")
}

fn contains(text: &[u8], words: &str) -> bool {
    memchr::memmem::find(text, words.as_bytes()).is_some()
}

fn index_member(index: &str, batch: &RecordBatch, row: usize) -> Result<String, RowError> {
    // Names that begin with a dot are the server's own.
    let plain = |value: String| {
        let is_plain = value.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c));
        (is_plain && !value.starts_with('.')).then_some(value)
    };
    let name = template::text(index, batch, row, plain).map_err(|column| {
        let why = format!(
            "`{column}` cannot be part of an index name: it must have only letters, digits, `-`, `_` and inner dots"
        );
        RowError::new(codes::HTTP_BULK_VALUE, why)
    })?;
    Ok(format!("\"_index\":{},", Value::from(name)))
}
