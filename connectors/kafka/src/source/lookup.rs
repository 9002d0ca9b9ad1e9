//! A topic as a lookup: the last record of each key, in memory. It reads to the end before the first row, and then follows the topic.

mod records;
mod table;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{FieldRef, Schema, SchemaRef};
use async_trait::async_trait;
use conveyor_codecs::registry::RegistryConfig;
use conveyor_connector_sdk::settings::{ConnectorSettings as _, Settings};
use conveyor_connector_sdk::typed::TypedLookup;
use conveyor_model::facts::SchemaFact;
use conveyor_model::lookup::{KeyedTable, LiveTable, LookupRequest};
use conveyor_model::message::{self, KEY, TOMBSTONE, is_hidden};
use conveyor_model::plan::Mode;
use conveyor_model::source::{DiscoverRequest, Examined, Read, Source as _, SourceContext};
use conveyor_model::{Clock, PipelineId, Positions, Result};
use parking_lot::RwLock;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::table::Table;
use super::config::SourceConfig;
use super::discover;
use super::subtask::Subtask;
use crate::config::Connection;

/// The pause before the topic is opened again after a failure.
const REOPEN: Duration = Duration::from_secs(5);
const BATCH_ROWS: usize = 8192;

/// Keeps the last record of each key of Kafka topics in memory, and follows new records. A tombstone deletes its key.
#[derive(Debug, Clone, Settings)]
#[setting(connector = "kafka", since = 6, validate = Self::validate)]
#[expect(dead_code, reason = "the fields describe the settings, which are read as those of a source")]
pub(crate) struct LookupConfig {
    /// The topics, or patterns with `*`.
    topics: BTreeSet<String>,
    /// Format of the record values. `avro` and `protobuf` require `registry`.
    #[setting(default = "json")]
    format: Format,
    /// A schema registry with Confluent's API and wire format.
    registry: Option<RegistryConfig>,
    /// Protobuf: the message whose fields become the columns. By default the first one in the schema.
    message: Option<String>,
    /// Adds a column with the record key: of the type that the registry has for keys, or else a string. `schema` can declare another type.
    key_column: Option<String>,
    #[setting(flatten)]
    connection: Connection,
}

#[derive(Debug, Clone, Copy, Settings)]
enum Format {
    Json,
    Avro,
    Protobuf,
}

impl LookupConfig {
    fn validate(&mut self, written: &Value) -> Result<()> {
        SourceConfig::from_config(&source_settings(written)).map(drop)
    }
}

/// The settings of a source that reads all records, with their tombstones, and commits no offsets.
fn source_settings(lookup: &Value) -> Value {
    let mut config = lookup.clone();
    config["tombstoneColumn"] = TOMBSTONE.into();
    config["group"] = "".into();
    config["onDataLoss"] = "continue".into();
    config
}

/// Looks rows up in Kafka topics.
pub(crate) struct KafkaLookup;

async fn examine(request: &LookupRequest) -> Result<Examined> {
    let config = source_settings(&request.config);
    let settings = SourceConfig::from_config(&config)?;
    let request = DiscoverRequest {
        name: request.name.clone(),
        config,
        declared: request.declared.clone(),
        mode: Mode::Streaming,
        // So that `schema` gives types, and selects nothing.
        keeps_other_fields: true,
        queried_tables: Vec::new(),
    };
    discover::examine(&settings, &request).await
}

fn visible(schema: &Schema) -> Vec<FieldRef> {
    schema.fields().iter().filter(|field| !is_hidden(field.name())).cloned().collect()
}

#[async_trait]
impl TypedLookup for KafkaLookup {
    type Settings = LookupConfig;

    async fn discover(&self, config: &LookupConfig, request: &LookupRequest) -> Result<SchemaRef> {
        Ok(TypedLookup::examine(self, config, request).await?.0)
    }

    async fn examine(&self, _: &LookupConfig, request: &LookupRequest) -> Result<(SchemaRef, Vec<String>)> {
        let found = examine(request).await?;
        let columns = visible(&found.discovered.schema);
        if columns.is_empty() {
            return Err(crate::config::invalid("the topic has no record to infer the columns from")
                .help("declare them under the lookup's `schema`"));
        }
        Ok((Arc::new(Schema::new(columns)), found.warnings))
    }

    async fn load(&self, _: LookupConfig, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        let (_, table) = Reader::load(request, &[]).await?;
        Ok(vec![table.read().all()?])
    }

    async fn open_keyed(
        &self,
        _: LookupConfig,
        request: &LookupRequest,
        keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        let (reader, table) = Reader::load(request, keys).await?;
        let mut follower = JoinSet::new();
        follower.spawn(reader.follow(table.clone()));
        Ok(Some(Arc::new(Live { table, _follower: follower })))
    }
}

/// A table, and the task that updates it.
struct Live {
    table: Arc<RwLock<Table>>,
    _follower: JoinSet<()>,
}

#[async_trait]
impl KeyedTable for Live {
    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        Ok(vec![self.find_now(keys.columns())?])
    }

    fn as_live(&self) -> Option<&dyn LiveTable> {
        Some(self)
    }
}

impl LiveTable for Live {
    fn find_now(&self, keys: &[ArrayRef]) -> Result<RecordBatch> {
        self.table.read().find(keys)
    }
}

/// Reads the topics from where it has stopped.
struct Reader {
    config: SourceConfig,
    context: SourceContext,
}

impl Reader {
    /// Reads to the current end. The table is indexed by the columns `keys`.
    async fn load(request: &LookupRequest, keys: &[String]) -> Result<(Self, Arc<RwLock<Table>>)> {
        let config = source_settings(&request.config);
        let mut columns = visible(&examine(request).await?.discovered.schema);
        columns.retain(|field| request.projection.is_empty() || request.projection.contains(field.name()));
        let table = Arc::new(RwLock::new(Table::new(Arc::new(Schema::new(columns.clone())), keys)?));
        columns.extend([KEY, TOMBSTONE].map(message::field));
        let projection = columns.iter().map(|field| field.name().clone()).collect();
        let mut full_schema = Schema::new(columns);
        // Fields that no step uses need no warning.
        SchemaFact::KEEPS_MESSAGE.declare(&mut full_schema);
        let context = SourceContext {
            pipeline: PipelineId::new("lookup", &*request.name),
            name: request.name.clone(),
            config: config.clone(),
            full_schema: Arc::new(full_schema),
            projection,
            predicate: Default::default(),
            mode: Mode::Job,
            ordered: false,
            subtask: 0,
            parallelism: 1,
            batch_rows: BATCH_ROWS,
            restore: Positions::new(),
            clock: Arc::new(Elapsed(Instant::now())),
            usage: Default::default(),
        };
        let mut reader = Self { config: SourceConfig::from_config(&config)?, context };
        reader.read(&table).await?;
        reader.context.mode = Mode::Streaming;
        Ok((reader, table))
    }

    /// Applies records until the source ends or fails.
    async fn read(&mut self, table: &RwLock<Table>) -> Result<()> {
        let mut source = Subtask::open(&self.config, &self.context).await?;
        let ended = loop {
            match source.read().await {
                Ok(Read::Rows(rows)) => table.write().apply(&rows)?,
                Ok(Read::Idle) => {}
                Ok(Read::End) => break Ok(()),
                Err(error) => break Err(error),
            }
            // The caller checks the memory whenever this continues.
            tokio::task::yield_now().await;
        };
        self.context.restore = source.positions();
        ended
    }

    async fn follow(mut self, table: Arc<RwLock<Table>>) {
        while let Err(error) = self.read(&table).await {
            tracing::warn!(lookup = %self.context.name, %error, "the topic cannot be read; its last records stay in use");
            tokio::time::sleep(REOPEN).await;
        }
    }
}

/// A lookup gets no clock, and its source needs one only for durations.
struct Elapsed(Instant);

impl Clock for Elapsed {
    fn wall_us(&self) -> i64 {
        0
    }

    fn monotonic_us(&self) -> u64 {
        self.0.elapsed().as_micros() as u64
    }
}
