//! The `stdout` sink: writes whole lines as they arrive, at least once.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::plain::{NoLedger, Output};
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::{SinkCapabilities, TargetInfo, TypedSink};
use conveyor_formats::{CsvOptions, Encoder, TextFormat};
use conveyor_model::connector::Abilities;
use conveyor_model::manifest::StagedRef;
use conveyor_model::message::MessageSink;
use conveyor_model::plan::Mode;
use conveyor_model::rebuild::Support;
use conveyor_model::settings::ConnectorSettings as _;
use conveyor_model::sink::{Committer, Refused, Sink, SinkContext, Staging};
use conveyor_model::{Batch, Epoch, Result};
use serde_json::Value;

use super::Text;

/// Bytes buffered before a write within an epoch.
const FLUSH: usize = 256 << 10;

/// Writes rows as lines of text to standard output. After a crash some rows may be printed twice.
#[derive(Settings)]
#[setting(connector = "stdout", since = 1)]
pub struct Config {
    #[setting(flatten)]
    text: Text,
    /// CSV: the text that is written for null.
    #[setting(default = "")]
    null_value: String,
}

impl Config {
    fn format(self) -> Result<TextFormat> {
        self.text.format(CsvOptions { null_text: self.null_value, ..CsvOptions::default() })
    }
}

/// Writes to standard output.
pub struct Stdout {
    output: Output,
    /// Sinks whose CSV header is written.
    headed: Arc<Mutex<HashSet<String>>>,
}

impl Default for Stdout {
    fn default() -> Self {
        Self::to(Output::new(std::io::stdout()))
    }
}

impl Stdout {
    pub(crate) fn to(output: Output) -> Self {
        Self { output, headed: Arc::default() }
    }
}

fn encoder(format: &TextFormat, schema: &SchemaRef, header: bool) -> Result<Box<dyn Encoder>> {
    match format {
        TextFormat::Csv(csv) => {
            let mut csv = csv.clone();
            csv.header &= header;
            TextFormat::Csv(csv).encoder(schema)
        }
        other => other.encoder(schema),
    }
}

struct StdoutSink {
    output: Output,
    encoder: Box<dyn Encoder>,
    buffer: Vec<u8>,
    bytes: u64,
}

impl StdoutSink {
    fn flush(&mut self) -> Result<()> {
        if !self.buffer.is_empty() {
            self.output.write(&self.buffer)?;
            self.bytes += self.buffer.len() as u64;
            self.buffer.clear();
        }
        Ok(())
    }
}

#[async_trait]
impl Sink for StdoutSink {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let refused = self.encoder.encode(batch.rows(), &mut self.buffer)?;
        if self.buffer.len() >= FLUSH {
            self.flush()?;
        }
        Ok(refused)
    }

    async fn prepare(&mut self, _epoch: Epoch) -> Result<Vec<StagedRef>> {
        self.flush()?;
        Ok(Vec::new())
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[async_trait]
impl TypedSink for Stdout {
    type Settings = Config;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.prints = Some(serde_json::json!({"format": "csv"}));
        abilities.writes_messages = |config| {
            let format = Config::from_config(config).and_then(|config| config.format()).ok()?;
            (format == TextFormat::Ndjson).then(MessageSink::default)
        };
    }

    fn rebuilds(&self, _: Self::Settings) -> Support {
        Support::KeepsNothing
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { writes_stdout: true, ..SinkCapabilities::default() }
    }

    fn target_info(&self, _: Config) -> TargetInfo {
        TargetInfo { identity: Some(Value::Null), ..TargetInfo::default() }
    }

    fn check_schema(&self, config: Config, schema: &SchemaRef, _mode: Mode) -> Result<()> {
        config.format()?.encoder(schema).map(drop)
    }

    async fn open(&self, config: Config, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        let format = config.format()?;
        let key = format!("{}/{}/{}", context.pipeline, context.name, context.incarnation);
        {
            // Written under the lock by the first subtask to open, so that no row can precede it.
            let mut headed = self.headed.lock().unwrap_or_else(PoisonError::into_inner);
            if matches!(format, TextFormat::Csv(_)) && headed.insert(key) {
                let mut head = Vec::new();
                let mut first = encoder(&format, &context.schema, true)?;
                first.encode(&RecordBatch::new_empty(context.schema.clone()), &mut head)?;
                first.finish(&mut head)?;
                self.output.write(&head)?;
            }
        }
        let encoder = encoder(&format, &context.schema, false)?;
        Ok(Box::new(StdoutSink { output: self.output.clone(), encoder, buffer: Vec::new(), bytes: 0 }))
    }

    async fn committer(&self, _: Config, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(NoLedger::default()))
    }
}
