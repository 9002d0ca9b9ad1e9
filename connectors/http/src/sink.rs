//! The `http` sink. A write returns when the server has taken or refused each row, so a barrier finds nothing under way.

mod lane;
mod rows;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::plain::NoLedger;
use conveyor_formats::{Encoder, TextFormat};
use conveyor_model::connector::{ConnectorSpec, Probe};
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{Committer, Held, Refused, Sink, SinkConnector, SinkContext, SinkRequest};
use conveyor_model::waits::Waiting;
use conveyor_model::{Batch, Epoch, Result};
use futures::future::try_join_all;
use lane::Sender;
use serde::Deserialize;
use serde_json::Value;

use super::body::Bodies;
use super::client::{Client, for_good};
use super::endpoint::{Endpoint, header_name};
use super::{NAME, fields, invalid};
use crate::settings;

/// Sends rows to a URL.
#[derive(Debug, Default)]
pub struct HttpSink;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Format {
    Json,
    Ndjson,
    Object,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Compression {
    None,
    Gzip,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Idempotency {
    Request,
    Row,
    None,
}

#[derive(Debug, Deserialize)]
struct Results {
    list: Option<String>,
    status: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Config {
    #[serde(flatten)]
    endpoint: Endpoint,
    method: String,
    format: Format,
    compression: Compression,
    batch_rows: Option<usize>,
    batch_bytes: usize,
    key: Vec<String>,
    concurrency: usize,
    idempotency: Idempotency,
    idempotency_header: String,
    id_field: Option<String>,
    reject_on: Vec<u16>,
    results: Option<Results>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            endpoint: Endpoint::default(),
            method: "POST".to_owned(),
            format: Format::Json,
            compression: Compression::None,
            batch_rows: None,
            batch_bytes: 1 << 20,
            key: Vec::new(),
            concurrency: 1,
            idempotency: Idempotency::Request,
            idempotency_header: "Idempotency-Key".to_owned(),
            id_field: None,
            reject_on: vec![400, 409, 413, 422],
            results: None,
        }
    }
}

impl Config {
    fn parse(written: &Value) -> Result<Self> {
        let mut config: Self = settings::parse(NAME, written)?;
        // What the manifest says of a status counts before a default.
        if written.get("rejectOn").is_some() {
            config.endpoint.retry_on.retain(|status| !config.reject_on.contains(status));
        }
        Ok(config)
    }

    /// Most rows in a request.
    fn most_rows(&self) -> usize {
        if self.format == Format::Object || self.idempotency == Idempotency::Row {
            1
        } else {
            self.batch_rows.unwrap_or(500).max(1)
        }
    }
}

#[async_trait]
impl SinkConnector for HttpSink {
    fn spec(&self) -> &'static ConnectorSpec {
        &fields::SINK
    }

    fn delivery(&self) -> Delivery {
        Delivery::AtLeastOnce
    }

    fn check(&self, config: &Value, schema: &SchemaRef, _mode: Mode) -> Result<()> {
        let config = Config::parse(config)?;
        config.endpoint.check()?;
        header_name(&config.idempotency_header)?;
        if let Some(name) = config.key.iter().find(|name| schema.index_of(name).is_err()) {
            let all: Vec<_> = schema.fields().iter().map(|field| field.name().as_str()).collect();
            return Err(invalid(format!("`key` names `{name}`, which is no column"))
                .help(format!("the columns are {}", all.join(", "))));
        }
        if let Some(name) = config.id_field.as_ref().filter(|name| schema.index_of(name).is_ok()) {
            return Err(invalid(format!("`idField` names `{name}`, which the rows have already"))
                .help("choose another name"));
        }
        if config.batch_rows.is_some_and(|rows| rows > config.most_rows()) {
            return Err(invalid("`format: object` and `idempotency: row` send one row a request")
                .help("leave `batchRows` out"));
        }
        TextFormat::Ndjson.encoder(schema).map(drop)
    }

    fn keeps_together(&self, config: &Value) -> Vec<String> {
        Config::parse(config).map(|config| config.key).unwrap_or_default()
    }

    fn target(&self, config: &Value) -> Value {
        config["url"].clone()
    }

    fn alters_rows(&self, setting: &str) -> bool {
        setting == "idField"
    }

    fn for_replay(&self, mut config: Value) -> Value {
        // A server that has stored its refusal under the row's key would only repeat it.
        if config["idempotency"] == "row" {
            config["idempotency"] = "request".into();
            config["batchRows"] = 1.into();
        }
        config
    }

    fn holds(&self, config: &Value) -> Held {
        let bytes = Config::parse(config)
            .map_or(0, |config| config.batch_bytes.saturating_mul(2 * config.concurrency));
        Held { bytes: bytes as u64, setting: Some("batchBytes") }
    }

    fn newer(&self, config: &Value) -> Vec<String> {
        settings::newer("sink http", config)
    }

    async fn probe(&self, request: &SinkRequest) -> Result<Probe> {
        let client = Client::new(Config::parse(&request.config)?.endpoint, Bodies::default())?;
        client.probe(client.url.clone()).await
    }

    async fn open(&self, context: SinkContext) -> Result<Box<dyn Sink>> {
        let config = Config::parse(&context.config)?;
        let client = Client::new(config.endpoint.clone(), Bodies::default())?;
        Ok(Box::new(Writer {
            name: format!("{}/{}", context.pipeline, context.name),
            encoder: TextFormat::Ndjson.encoder(&context.schema)?,
            sender: Sender { config, client, bytes: AtomicU64::new(0) },
        }))
    }

    async fn committer(&self, _context: SinkContext) -> Result<Box<dyn Committer>> {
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
        let sent = try_join_all(lanes.iter().map(|lane| sender.send(lane))).await.map_err(for_good)?;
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
