//! The sink. Its writer stages the rows that fit the table, and its committer inserts them.

mod attempts;
mod changes;
mod committer;
mod config;
mod ddl;
mod dry_run;
mod grants;
mod guarantee;
mod hidden;
mod layout;
mod ledger;
mod own_columns;
mod partitions;
mod rebuild;
mod recovery;
mod result;
mod trash;
mod writer;
mod zones;

use conveyor_connector_sdk::rounding;
use std::sync::Arc;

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
use conveyor_model::sink::{Committer, Held, Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::{Result, runs};
use serde_json::{Value, json};

use self::config::{Config, WriteMode};
use self::guarantee::Guarantee;
use self::layout::Layout;
use crate::checksums;
use crate::fit::precision;
use crate::table::Table;
use crate::types::Type;

pub(crate) struct TableSink;

/// Checks the table before any row is committed for it. Returns its description, and what limits its guarantee.
async fn check(
    config: &Config,
    schema: &SchemaRef,
    delivery: Delivery,
) -> Result<(&'static str, Option<String>)> {
    if config.has_many() {
        return Ok(("tables are checked at their first rows", None));
    }
    let (client, name) = (config.server.client()?, config.name()?);
    let table = Table::describe(&client, &name)
        .await?
        .filter(|table| !rebuild::is_outdated(config, schema, table) || config.existing.is_none())
        .filter(|table| !result::is_outdated(config, schema, table));
    Layout::of_rows(config, schema, table.as_ref())?;
    let must_not_repeat =
        config.mode == WriteMode::Append && config.existing.is_none() && delivery == Delivery::ExactlyOnce;
    // Older servers do not know this setting, so an insert cannot override it.
    if must_not_repeat && client.setting("deduplicate_insert").await? == Some("disable") {
        return Err(crate::table::unfit(
            &name,
            "`deduplicate_insert` is disabled, so it would not recognize a repeated insert",
        )
        .help("set `deduplicate_insert=enable` in `url`, or give the pipeline `delivery: at_least_once`"));
    }
    match table {
        None if config.create => Ok(("the table will be created", None)),
        None => Err(ddl::missing(&name)),
        Some(table) if must_not_repeat => {
            Ok(("the table fits", Guarantee::of(&client, &name, &table).await?.limit()))
        }
        Some(_) => Ok(("the table fits", None)),
    }
}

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

    fn sends_staged_rows(&self, _: Delivery) -> bool {
        true
    }

    fn first_epoch_rows(&self) -> u64 {
        500_000
    }

    fn check_schema(&self, config: Config, schema: &SchemaRef, _: Mode) -> Result<()> {
        if config.has_many() {
            return tables::check(schema, "table");
        }
        let mut needed = config
            .key
            .iter()
            .map(String::as_str)
            .chain((config.mode == WriteMode::Changes).then_some(CHANGE));
        match needed.find(|name| schema.index_of(name).is_err()) {
            Some(name) => Err(invalid(format!("the rows have no column `{name}`"))
                .help("keep it in the steps, or check `key` and `mode`")),
            None => Ok(()),
        }
    }

    fn target_info(&self, config: Config) -> TargetInfo {
        TargetInfo {
            identity: Some(json!([config.server.identity(), config.name().ok(), config.ledger().ok()])),
            description: Some(format!("the table {}", config.table)),
            key_columns: if config.mode == WriteMode::Append { Vec::new() } else { config.key },
            serial: config.mode != WriteMode::Append,
            // The writer and the committer each hold rows and their encoded copy.
            memory_estimate: Held { bytes: 4 * writer::INSERT_BYTES, setting: None },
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
        rebuild::fixed_columns(&config).await
    }

    fn output_info(&self, _: Config, _: &SchemaRef, _: Mode) -> OutputInfo {
        OutputInfo { stores_types: true, ..OutputInfo::default() }
    }

    async fn test_connection(&self, config: Config, request: &SinkRequest) -> Result<Probe> {
        let client = config.server.client()?;
        let version: String = client.value("SELECT version()").await?;
        let is_rebuild = config.existing.is_some();
        grants::check(&client, &config, is_rebuild).await?;
        let (table, limit) = check(&config, &request.schema, request.delivery).await?;
        Ok(Probe::of(
            [format!("server {version}"), table.to_owned()]
                .into_iter()
                .chain(limit.map(|text| format!("warning: {text}"))),
        ))
    }

    async fn open(
        &self,
        config: Config,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>> {
        // The committer of a rebuild has checked the table.
        if context.rebuild.is_none()
            && context.subtask == 0
            && let (_, Some(limit)) = check(&config, &context.schema, context.delivery).await?
        {
            tracing::warn!("{limit}");
        }
        Ok(Box::new(writer::Writer::open(config, &context, staging).await?))
    }

    async fn committer(
        &self,
        config: Config,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        let rebuild = context.rebuild.clone();
        let publisher = committer::Publisher::new(config, context, staging)?;
        Ok(match rebuild {
            Some(rebuild) => Box::new(rebuild::Replacer::new(publisher, rebuild)),
            None => Box::new(publisher),
        })
    }
}

#[async_trait]
impl ReplicaSink for TableSink {
    async fn weaker_guarantee(&self, request: &SinkRequest) -> Result<Option<String>> {
        let (_, limit) =
            check(&Config::from_config(&request.config)?, &request.schema, request.delivery).await?;
        Ok(limit)
    }

    async fn changed_default(
        &self,
        request: &SinkRequest,
        given: &Value,
        stored: &Value,
    ) -> Result<Option<replica::ChangedDefault>> {
        if !given[zones::SETTING].is_null() || !stored[zones::SETTING].is_null() {
            return Ok(None);
        }
        zones::changed_default(&Config::from_config(&request.config)?, &request.schema).await
    }

    async fn narrower_columns(&self, request: &SinkRequest) -> Result<Vec<String>> {
        let config = Config::from_config(&request.config)?;
        if config.has_many() {
            return Ok(Vec::new());
        }
        let table = Table::describe(&config.server.client()?, &config.name()?).await?;
        let table = table.filter(|table| !result::is_outdated(&config, &request.schema, table));
        let widened =
            Vec::from_iter(table.iter().flat_map(|of| own_columns::widened(&config, &request.schema, of)));
        let columns = table.iter().flat_map(|table| &table.columns);
        let columns = columns.filter(|there| widened.iter().all(|(column, _)| column.name != there.name));
        Ok(columns
            .filter_map(|there| {
                let own = request.schema.field_with_name(&there.name).ok()?;
                rounding::warning(&there.name, own.data_type(), &precision(&Type::parse(&there.kind)))
            })
            .collect())
    }

    fn add_source(&self, config: &mut Value, source: &SourcePlan, _: bool) {
        config["ordered"] = source.config["topics"].is_null().into();
        config["listed"] = source.config["tables"].as_array().cloned().unwrap_or_default().into();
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
        let (client, mut all) = (config.server.client()?, Vec::new());
        for original in originals {
            all.push(
                checksums::reader(&client, config.copy_of(&original.schema, &original.name)?, original)
                    .await?,
            );
        }
        Ok(Some(all))
    }
}
