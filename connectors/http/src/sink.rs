//! The `http` sink. A write waits until each row is accepted or rejected, so none is in flight at a barrier.

mod bulk;
mod headers;
mod lane;
mod receipt;
mod rows;
mod unfilled;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::plain::NoLedger;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::{TargetInfo, TypedSink};
use conveyor_formats::{Encoder, TextFormat};
use conveyor_model::connector::{Abilities, Probe};
use conveyor_model::manifest::StagedRef;
use conveyor_model::message::MessageSink;
use conveyor_model::plan::Mode;
use conveyor_model::settings::ConnectorSettings as _;
use conveyor_model::sink::{Committer, Held, Refused, Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Error, Result};
use futures::future::try_join_all;
use lane::Sender;
use serde_json::Value;

use self::bulk::Bulk;
use self::headers::RowHeaders;
use super::body::Bodies;
use super::client::{Client, for_good};
use super::endpoint::{Endpoint, header_name, without_credentials};
use super::{STATUSES, invalid, template};

const ROWS: &str = "{rows}";
const LITERAL_BRACES: &str = "to send braces, write `%7B` and `%7D`";

/// Sends rows to a URL.
#[derive(Debug, Default)]
pub struct HttpSink;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
enum Format {
    Json,
    Ndjson,
    Object,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
enum Compression {
    None,
    Gzip,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
enum Idempotency {
    Request,
    Row,
    None,
}

#[derive(Debug, Settings)]
struct Results {
    /// Where the response has the array: a field name, or a path such as `/data/items`. By default the response is the array.
    list: Option<String>,
    /// The field of a result that has its HTTP status, `true` or `false`, or a word such as `created` or `failed`.
    #[setting(default = "status")]
    status: String,
}

/// Sends rows to a URL as JSON, at least once. Idempotency keys let the server drop duplicates.
#[derive(Debug, Settings)]
#[setting(connector = "http", since = 2, validate = Self::validate, operational)]
pub struct Config {
    /// HTTP method.
    #[setting(kind = OneOf(&["POST", "PUT", "PATCH"]), default = "POST")]
    method: String,
    /// The body: an array of objects (`json`), one object per line (`ndjson`), or a single row (`object`).
    #[setting(default = "json")]
    format: Format,
    /// JSON around the body. The sink fills in `{rows}`.
    envelope: Option<String>,
    /// Writes to Elasticsearch's `_bulk`, and fills in each `_id` from `key`, or else from the row's id.
    bulk: Option<Bulk>,
    /// `Content-Encoding` of the bodies.
    #[setting(default = "none")]
    compression: Compression,
    /// Maximum number of rows in a request.
    #[setting(default = 500, min = 1, max = 1_000_000)]
    batch_rows: usize,
    /// Maximum size of a request before compression. A larger row is sent alone.
    #[setting(kind = Size, default = "1MiB")]
    batch_bytes: usize,
    /// Key columns. Rows with equal keys are sent in order.
    #[setting(default)]
    key: Vec<String>,
    /// Requests in flight for each subtask.
    #[setting(default = 1, min = 1, max = 256)]
    concurrency: usize,
    /// `request`: a retried request keeps its idempotency key. `row`: one row per request, with a key that also survives a restart.
    #[setting(default = "request")]
    idempotency: Idempotency,
    /// The header for the idempotency key.
    #[setting(default = "Idempotency-Key")]
    idempotency_header: String,
    /// Adds a field with this name to each row, with an id that survives a restart.
    #[setting(alters_rows)]
    id_field: Option<String>,
    /// Statuses that mean a row is invalid. The request is split in halves until the invalid rows are found; they become dead letters.
    #[setting(kind = STATUSES, default = "[400, 409, 413, 422]")]
    reject_on: Vec<u16>,
    /// For servers whose 2xx response has an array with a result for each row, in row order.
    results: Option<Results>,
    /// Without `results` or `bulk`: counts any 2xx response as a success, even if its body seems to report a failure.
    #[setting(default = false)]
    ignore_response_body: bool,
    #[setting(flatten)]
    endpoint: Endpoint,
}

impl Config {
    fn validate(&mut self, written: &Value) -> Result<()> {
        // A status set in the manifest overrides the defaults.
        if written.get("rejectOn").is_some() {
            self.endpoint.retry_on.retain(|status| !self.reject_on.contains(status));
        }
        if written.get("batchRows").is_some() && self.batch_rows > self.most_rows() {
            return Err(invalid("`format: object` and `idempotency: row` send one row per request")
                .help("leave `batchRows` out"));
        }
        if let Some(bulk) = &self.bulk {
            if let Some(name) =
                ["format", "envelope", "results"].iter().find(|name| written.get(name).is_some())
            {
                return Err(invalid(format!("`{name}` has no meaning with `bulk`")).help("leave it out"));
            }
            (self.format, self.results) = (Format::Ndjson, Some(bulk.results()));
        }
        let Some(envelope) = &self.envelope else { return Ok(()) };
        if self.format == Format::Ndjson {
            return Err(
                invalid("`envelope` cannot hold lines").help("use `format: json` or `format: object`")
            );
        }
        // The quotes make it invalid within a string.
        let sample = serde_json::from_str::<Value>(&envelope.replace(ROWS, r#"["row"]"#));
        if sample.is_err() || envelope.matches(ROWS).count() != 1 {
            return Err(invalid("`envelope` must be JSON with `{rows}` in place of one value")
                .help(r#"write it like `'{"records": {rows}}'`"#));
        }
        Ok(())
    }

    /// The text before and after the rows.
    fn around(&self) -> (&str, &str) {
        self.envelope.as_ref().and_then(|text| text.split_once(ROWS)).unwrap_or_default()
    }

    /// The columns that fill the placeholders of `url`. Other braces are sent as they are.
    ///
    /// # Errors
    /// `BadInput` if a placeholder cannot be filled.
    fn url_columns(&self, url: &str, schema: &SchemaRef) -> Result<Vec<String>> {
        template::check_host(url)?;
        let path = url.split('?').next().unwrap_or_default();
        if let Some(name) = unknown_placeholder(path, schema) {
            let all: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
            return Err(invalid(format!("`url` names `{name}`, which is not a column"))
                .help(format!("the columns are {}; {LITERAL_BRACES}", all.join(", "))));
        }
        let columns: Vec<_> =
            placeholders(url).filter(|name| schema.index_of(name).is_ok()).map(str::to_owned).collect();
        match columns.first() {
            Some(name) if self.most_rows() > 1 => Err(invalid(format!(
                "`url` has `{{{name}}}`, but a request has several rows"
            ))
            .help(format!(
                "send one row per request with `format: object`, and without `batchRows`; {LITERAL_BRACES}"
            ))),
            _ => Ok(columns),
        }
    }

    /// Maximum rows per request.
    fn most_rows(&self) -> usize {
        if self.format == Format::Object || self.idempotency == Idempotency::Row {
            1
        } else {
            self.batch_rows.max(1)
        }
    }
}

fn no_column(setting: &str, name: &str, schema: &SchemaRef) -> Error {
    let all: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    invalid(format!("`{setting}` names `{name}`, which is not a column"))
        .help(format!("the columns are {}", all.join(", ")))
}

/// The names between braces, except those of `${…}`, which look like variables and get a warning from the planner.
fn placeholders(url: &str) -> impl Iterator<Item = &str> {
    template::names(url).into_iter().filter(move |name| !url.contains(&format!("${{{name}}}")))
}

/// The first placeholder that could be the name of a column, but is not.
fn unknown_placeholder<'a>(url: &'a str, schema: &SchemaRef) -> Option<&'a str> {
    let is_name = |name: &str| {
        name.starts_with(char::is_alphabetic) && name.chars().all(|c| c.is_alphanumeric() || c == '_')
    };
    placeholders(url).find(|name| is_name(name) && schema.index_of(name).is_err())
}

#[async_trait]
impl TypedSink for HttpSink {
    type Settings = Config;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.sends_identities = |_| true;
        abilities.writes_messages =
            |config| Some(MessageSink::new(Config::from_config(config).ok()?.key, Vec::new()));
    }

    fn templates(&self) -> &'static [&'static str] {
        &["url", "headers", "envelope", "bulk"]
    }

    fn routes_by(&self) -> Option<&'static str> {
        Some("url")
    }

    fn check_schema(&self, mut config: Config, schema: &SchemaRef, _mode: Mode) -> Result<()> {
        config.endpoint.check()?;
        config.url_columns(config.endpoint.plain_url().unwrap_or_default(), schema)?;
        header_name(&config.idempotency_header)?;
        RowHeaders::take(&mut config.endpoint.headers, schema)?;
        let index = config.bulk.as_ref().and_then(|bulk| bulk.index.as_deref());
        if let Some(name) = index.and_then(|index| unknown_placeholder(index, schema)) {
            return Err(no_column("bulk.index", name, schema));
        }
        if config.bulk.is_some()
            && (schema.index_of("_id").is_ok() || config.id_field.as_deref() == Some("_id"))
        {
            return Err(invalid("Elasticsearch refuses documents with a field `_id`")
                .help("rename it; `key` names the columns of a document's id"));
        }
        if let Some(name) = config.key.iter().find(|name| schema.index_of(name).is_err()) {
            return Err(no_column("key", name, schema));
        }
        if let Some(name) = config.id_field.as_ref().filter(|name| schema.index_of(name).is_ok()) {
            return Err(invalid(format!("`idField` names `{name}`, which the rows already have"))
                .help("choose another name"));
        }
        TextFormat::Ndjson.encoder(schema).map(drop)
    }

    fn likely_mistakes(&self, config: Config, schema: &SchemaRef) -> Vec<String> {
        let unknown = config.endpoint.plain_url().and_then(|url| unknown_placeholder(url, schema));
        let literal = unknown.map(|name| {
            format!("`{{{name}}}` in `url` is not a column, and is taken literally; {LITERAL_BRACES}")
        });
        let in_headers = config.endpoint.headers.iter().filter_map(|(header, text)| {
            let name = unknown_placeholder(text, schema)?;
            Some(format!("`{{{name}}}` in the header `{header}` is not a column, and is taken literally"))
        });
        let unfilled = unfilled::warnings(&config, schema);
        config.endpoint.warning().into_iter().chain(literal).chain(in_headers).chain(unfilled).collect()
    }

    fn target_info(&self, config: Config) -> TargetInfo {
        let bytes = config.batch_bytes.saturating_mul(2 * config.concurrency) as u64;
        TargetInfo {
            identity: Some(config.endpoint.identity()),
            key_columns: config.key,
            memory_estimate: Held { bytes, setting: Some("batchBytes") },
            replay_overrides: match config.idempotency {
                // A server that stored its rejection under the row's key would only repeat it.
                Idempotency::Row => vec![("idempotency", "request".into()), ("batchRows", 1.into())],
                _ => Vec::new(),
            },
            ..TargetInfo::default()
        }
    }

    fn same_target(&self, one: &Value, other: &Value) -> bool {
        // Nothing is staged for a destination, and a secret's value can change without an edit anyway.
        let (Some(one), Some(other)) = (one.as_str(), other.as_str()) else { return true };
        without_credentials(one) == without_credentials(other)
    }

    async fn test_connection(&self, mut config: Config, request: &SinkRequest) -> Result<Probe> {
        let columns = config.url_columns(&config.endpoint.template()?, &request.schema)?;
        RowHeaders::take(&mut config.endpoint.headers, &request.schema)?;
        Client::new(config.endpoint, Bodies::default())?.probe(columns).await
    }

    async fn open(
        &self,
        mut config: Config,
        context: SinkContext,
        _: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>> {
        config.endpoint.check()?;
        let headers = RowHeaders::take(&mut config.endpoint.headers, &context.schema)?;
        let client = Client::new(config.endpoint.clone(), Bodies::default())?;
        let url = config.endpoint.template()?;
        let url_columns = config.url_columns(&url, &context.schema)?;
        Ok(Box::new(Writer {
            name: format!("{}/{}", context.pipeline, context.name),
            encoder: TextFormat::Ndjson.encoder(&context.schema)?,
            sender: Sender {
                config,
                client,
                url,
                url_columns,
                headers,
                bytes: AtomicU64::new(0),
                omits_ids: AtomicBool::new(false),
            },
        }))
    }

    async fn committer(&self, _: Config, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(NoLedger::default()))
    }
}

struct Writer {
    /// Pipeline and sink, for the ids of rows.
    name: String,
    encoder: Box<dyn Encoder>,
    sender: Sender,
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let (sender, mut lines) = (&self.sender, Vec::new());
        let mut refused = self.encoder.encode(batch.rows(), &mut lines)?;
        let lanes = rows::lanes(&sender.config, &self.name, &batch, &lines, &refused)?;
        let sent =
            try_join_all(lanes.iter().map(|lane| sender.send(batch.rows(), lane))).await.map_err(for_good)?;
        refused.extend(sent.into_iter().flatten());
        refused.sort_unstable_by_key(|(index, _)| *index);
        Ok(refused)
    }

    fn gathers(&self) -> usize {
        self.sender.config.most_rows() * self.sender.config.concurrency
    }

    async fn prepare(&mut self, _epoch: Epoch) -> Result<Vec<StagedRef>> {
        Ok(Vec::new())
    }

    fn bytes(&self) -> u64 {
        self.sender.bytes.load(Relaxed)
    }

    fn set_waiting(&mut self, waiting: Waiting) {
        self.sender.client.set_waiting(waiting);
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{DataType, Field, Schema};

    use super::*;

    #[test]
    fn moving_a_credential_into_a_secret_keeps_the_destination() {
        let plain = Value::from("http://localhost/a?apiKey=1&table=t");
        for (other, is_same) in [
            (serde_json::json!({"secret": {"env": "URL"}}), true),
            ("http://localhost/a?table=t".into(), true),
            ("http://localhost/a?table=u".into(), false),
            ("http://localhost/b?table=t".into(), false),
        ] {
            assert_eq!(HttpSink.same_target(&plain, &other), is_same, "{other}");
        }
    }

    #[test]
    fn a_column_in_the_url_needs_one_row_per_request() {
        let schema = Arc::new(Schema::new(vec![Field::new("sku", DataType::Utf8, true)]));
        for (url, format, expected) in [
            ("http://localhost/{sku}?q={sku}", "object", Ok(1)),
            ("http://localhost/?q={sku}", "json", Err("a request has several rows")),
            ("http://localhost/{skew}", "object", Err("`skew`, which is not a column")),
            ("http://{sku}.localhost/", "object", Err("which server is contacted")),
            (r#"http://localhost/${sku}?q={"a":1}&r={other}"#, "json", Ok(0)),
        ] {
            let config = Config::from_config(&serde_json::json!({"url": url, "format": format})).unwrap();
            match (config.url_columns(url, &schema), expected) {
                (Err(error), Err(words)) => assert!(error.message().contains(words), "{error}"),
                (found, expected) => {
                    assert_eq!(found.ok().map(|columns| columns.len()), expected.ok(), "{url}")
                }
            }
        }
    }
}
