//! The sink. Its writers stage data files or changes, and its committer makes a snapshot of each epoch.

mod append;
mod changes;
mod committer;
mod compact;
mod config;
mod evolve;
mod expire;
mod late_references;
mod ledger;
mod merge;
mod own_columns;
mod purge;
mod rebuild;
mod renames;
mod search;
mod staged;
mod target;
mod trash;
mod verify;

use conveyor_connector_sdk::rounding;
use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::replace;
use conveyor_connector_sdk::settings::{ConnectorSettings as _, invalid};
use conveyor_connector_sdk::tables::{self, CHANGE};
use conveyor_connector_sdk::typed::{OutputInfo, SinkCapabilities, TargetInfo, TypedSink};
use conveyor_model::connector::{Abilities, Probe};
use conveyor_model::plan::{Delivery, Mode, SourcePlan};
use conveyor_model::rebuild::Support;
use conveyor_model::replica::{self, ReplicaSink, TableReader};
use conveyor_model::sink::{Committer, Held, Product, Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::{Result, runs};
use serde_json::{Value, json};

use self::config::{Config, WriteMode};
use self::target::{Target, fields_for};
use crate::catalog::Catalog;
use crate::write::MEMORY_BYTES;

pub(crate) struct TableSink;

#[async_trait]
impl TypedSink for TableSink {
    type Settings = Config;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.trash = Some(trash::open);
    }

    fn replica_support(&self) -> Option<&dyn ReplicaSink> {
        Some(self)
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { exactly_once: true, ..SinkCapabilities::default() }
    }

    fn sends_staged_rows_with(&self, config: Config, _: Delivery) -> bool {
        config.mode != WriteMode::Append
    }

    fn shortest_interval(&self) -> Option<Duration> {
        Some(Duration::from_secs(60))
    }

    fn check_schema(&self, config: Config, schema: &SchemaRef, _: Mode) -> Result<()> {
        if config.has_many() {
            return tables::check(schema, "table");
        }
        let partitions = config.partitions()?;
        let columns = partitions.iter().map(|(_, column)| *column).filter(|column| !column.contains('.'));
        let mut needed = config
            .key
            .iter()
            .map(String::as_str)
            .chain(columns)
            .chain((config.mode == WriteMode::Changes).then_some(CHANGE));
        match needed.find(|name| schema.index_of(name).is_err()) {
            Some(name) => Err(invalid(format!("the rows have no column `{name}`"))
                .help("keep it in the steps, or check `key`, `mode` and `partitionBy`")),
            None => fields_for(schema.fields().iter(), false).map(drop),
        }
    }

    fn likely_mistakes(&self, config: Config, schema: &SchemaRef) -> Vec<String> {
        let keeps_deletes = config.mode == WriteMode::Upsert && schema.index_of(CHANGE).is_ok();
        Vec::from_iter(
            keeps_deletes.then(|| {
                "`mode: upsert` stores a delete as a row: to apply it, set `mode: changes`".to_owned()
            }),
        )
    }

    fn target_info(&self, config: Config) -> TargetInfo {
        let is_append = config.mode == WriteMode::Append;
        TargetInfo {
            identity: Some(json!([config.connection.catalog.identity(), config.name().ok()])),
            description: Some(format!("the table {}", config.table)),
            key_columns: config.key,
            serial: !is_append,
            memory_estimate: Held {
                bytes: MEMORY_BYTES as u64 + if is_append { 0 } else { 3 * merge::ROUND_BYTES },
                setting: None,
            },
            ..TargetInfo::default()
        }
    }

    fn write_mode(&self, config: Config, _: Delivery) -> runs::WriteMode {
        if config.mode == WriteMode::Upsert { runs::WriteMode::Upsert } else { runs::WriteMode::Append }
    }

    fn rebuilds(&self, config: Config) -> Support {
        if config.mode == WriteMode::Append { replace::support(config.existing) } else { Support::Never }
    }

    async fn target_columns(&self, config: Config) -> Result<Vec<arrow::datatypes::Field>> {
        own_columns::fixed_columns(&config).await
    }

    fn output_info(&self, config: Config, _: &SchemaRef, _: Mode) -> OutputInfo {
        let product =
            config.name().ok().map(|name| Product { name: config.connection.product(&name), only: false });
        OutputInfo { product, stores_types: true, parts_layout: None }
    }

    async fn test_connection(&self, config: Config, request: &SinkRequest) -> Result<Probe> {
        let (name, target) = (config.name()?, Target::new(config, request.schema.clone())?);
        if target.config.has_many() {
            target.catalog.tables(&name.namespace).await?;
            return Ok(Probe::of(["tables are checked at their first rows"]));
        }
        let Some(table) = target.catalog.find(&name).await? else {
            return target.own_creation().map(|_| Probe::of(["the table will be created"]));
        };
        table.manifests(table.metadata.current()).await?;
        let is_replaced = own_columns::is_own_result(&target, &table);
        let fitted =
            if is_replaced { own_columns::evolved(&target, &table)? } else { target.fitted(&table)? };
        let is_same = fitted.metadata.current_schema_id == table.metadata.current_schema_id;
        let version = format!("format version {}", table.metadata.format_version);
        Ok(Probe::of([
            version.as_str(),
            if is_same { "the table fits" } else { "columns will be added or widened" },
        ]))
    }

    async fn open(
        &self,
        config: Config,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>> {
        let target = Target::new(config, context.schema.clone())?;
        Ok(match target.config.mode {
            WriteMode::Append if context.rebuild.is_some() => Box::new(
                append::Appender::new(rebuild::tables(&target).await?.1, &context.schema, staging)?
                    .labelled(rebuild::label),
            ),
            WriteMode::Append => {
                Box::new(append::Appender::new(target.open().await?, &context.schema, staging)?)
            }
            _ => Box::new(changes::Stager::open(target, &context, staging).await?),
        })
    }

    async fn committer(
        &self,
        config: Config,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        let rebuild = context.rebuild.clone();
        let context =
            if rebuild.is_some() { SinkContext { name: replace::SINK.into(), ..context } } else { context };
        let publisher =
            committer::Publisher::new(Target::new(config, context.schema.clone())?, context, staging);
        Ok(match rebuild {
            Some(rebuild) => Box::new(rebuild::Replacer::new(publisher, rebuild)),
            None => Box::new(publisher),
        })
    }
}

#[async_trait]
impl ReplicaSink for TableSink {
    async fn narrower_columns(&self, request: &SinkRequest) -> Result<Vec<String>> {
        let config = Config::from_config(&request.config)?;
        if config.has_many() {
            return Ok(Vec::new());
        }
        let (name, target) = (config.name()?, Target::new(config, request.schema.clone())?);
        let table = target.catalog.find(&name).await?.filter(|of| !own_columns::is_own_result(&target, of));
        let columns = table.iter().flat_map(|table| &table.metadata.schema().fields);
        Ok(columns
            .filter_map(|there| {
                let own = request.schema.field_with_name(&there.name).ok()?;
                rounding::warning(&there.name, own.data_type(), &there.kind.arrow())
            })
            .collect())
    }

    fn add_source(&self, config: &mut Value, source: &SourcePlan, is_copy: bool) {
        config["ordered"] = source.config["topics"].is_null().into();
        config["snapshots"] =
            (is_copy && source.config["tables"].is_array() && source.config["snapshot"] != false).into();
    }

    /// An update that lacks values becomes a dead letter, so it overwrites none.
    fn keeps_unchanged_values(&self, config: &Value) -> bool {
        config["mode"] == "changes"
    }

    async fn copies(
        &self,
        request: &SinkRequest,
        originals: &[&replica::Table],
    ) -> Result<Option<Vec<Option<Box<dyn TableReader>>>>> {
        let config = Config::from_config(&request.config)?;
        if config.mode != WriteMode::Changes || !config.has_many() && originals.len() != 1 {
            return Ok(None);
        }
        let (catalog, mut all) = (Catalog::new(&config.connection)?, Vec::new());
        for original in originals {
            let table = catalog.find(&config.copy_of(&original.schema, &original.name)?).await?;
            all.push(table.map(|table| verify::reader(table, original)));
        }
        Ok(Some(all))
    }
}
