//! The source: the result of a query, once or incrementally.

mod poll;

use async_trait::async_trait;
use conveyor_connector_sdk::plain::NoSplits;
use conveyor_connector_sdk::reread;
use conveyor_connector_sdk::settings::{ConnectorSettings as _, invalid};
use conveyor_connector_sdk::typed::{InputInfo, SourceCapabilities, TypedSource};
use conveyor_formats::TextFormat;
use conveyor_model::connector::Abilities;
use conveyor_model::plan::Mode;
use conveyor_model::source::{
    DiscoverRequest, EarlierInput, Examined, Rereader, Source, SourceCheckpoint, SourceContext, Survival,
};
use conveyor_model::{Positions, Result};
use serde_json::{Value, json};

use self::poll::Config;
use crate::client::Server;
use crate::codes;
use crate::relation::Converter;
use crate::sql::TableName;

pub(crate) struct QuerySource;

/// Whether a source with these settings reads a `MergeTree` of the server `of`, also through a view. The settings of a lookup give false.
pub(crate) async fn reads_table(config: &Value, of: &Server, table: &TableName) -> Result<bool> {
    let Ok(Config { selected, .. }) = Config::from_config(config) else { return Ok(false) };
    if selected.server.identity()[0] != of.identity()[0] {
        return Ok(false);
    }
    let database: String = of.client()?.value(&format!("SELECT {}", table.database_value())).await?;
    let relation = selected.open().await?;
    let estimate = format!("SELECT database, table FROM (EXPLAIN ESTIMATE SELECT * FROM {})", relation.from);
    match relation.client.rows::<(String, String)>(&estimate).await {
        // Not every query can be explained, and not by every user.
        Err(error) if error.code() == codes::CLICKHOUSE_REFUSED => Ok(false),
        read => Ok(read?.contains(&(database, table.name.clone()))),
    }
}

#[async_trait]
impl TypedSource for QuerySource {
    type Settings = Config;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.finds_all_missing_input = |config| !config["incremental"].is_null();
        abilities.is_plain_query = |config| config["incremental"].is_null();
    }

    async fn discover(&self, config: &Config, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        let relation = config.selected.open().await?;
        let note = match &config.incremental {
            Some(name) if relation.type_of(name)?.contains("Float") => {
                return Err(invalid(format!("`{name}` is a float, and NaN has no place in an order"))
                    .help("give `incremental` an integer, decimal, time or string"));
            }
            Some(name) => relation.type_of(name).map(|_| {
                format!(
                    "each row is read once, if it appears at most `lag` \
                     after one with the same or a greater `{name}`"
                )
            })?,
            None => "the result is read once, unless the job is a rebuild or only upserts; \
                     an interrupted run continues if it begins with the same rows"
                .to_owned(),
        };
        let warnings = config.selected.warnings(&relation.client).await?;
        Ok(Examined {
            warnings,
            ..Examined::new(request, relation.discovered(&request.declared)?, vec![note])
        })
    }

    fn capabilities(&self) -> SourceCapabilities {
        SourceCapabilities { schema_from_catalog: true, ..SourceCapabilities::default() }
    }

    fn input(&self, Config { selected, .. }: &Config) -> InputInfo {
        InputInfo {
            identity: Some(json!([selected.server.identity(), selected.query, selected.table])),
            ..InputInfo::default()
        }
    }

    async fn find_missing_input(
        &self,
        config: Config,
        context: &SourceContext,
        earlier: &EarlierInput,
    ) -> Result<Option<String>> {
        let Some(name) = &config.incremental else { return Ok(None) };
        let rows = poll::rows_up_to(&config.selected.open().await?, name, context).await?;
        Ok(earlier.missing_rows(rows, name))
    }

    /// A query reads the current rows from the saved value on.
    async fn find_missing_since(
        &self,
        config: Config,
        savepoint: &SourceCheckpoint,
        now: &SourceCheckpoint,
    ) -> Result<Option<String>> {
        let Some(name) = config.incremental.as_ref().filter(|_| now.1.is_output_removed) else {
            return Ok(None);
        };
        let relation = config.selected.open().await?;
        let before = poll::rows_up_to(&relation, name, &savepoint.0).await?;
        let all = poll::rows_up_to(&relation, name, &now.0).await?;
        Ok(now.1.missing_rows_since(&savepoint.1, before, all, name))
    }

    fn positions_after_edit(&self, before: &Value, after: &Value) -> Survival {
        let differs = |setting: &str| before[setting] != after[setting];
        if ["incremental", "table", "database"].into_iter().any(differs)
            || differs("query") && after["incremental"].is_null()
        {
            Survival::Lost("the new result is read from its beginning".to_owned())
        } else if differs("query") {
            Survival::Partly("the new query continues after the last value of `incremental`".to_owned())
        } else {
            Survival::Whole
        }
    }

    fn replay_decoder(&self, _: Config, context: &SourceContext, _: &str) -> Result<Box<dyn Rereader>> {
        Ok(Box::new(reread::Records(TextFormat::Ndjson.decoder(reread::options(context))?)))
    }

    async fn open_read_only(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        TypedSource::open(
            self,
            Config { lag: Default::default(), ..config },
            SourceContext { mode: Mode::Job, ..context },
        )
        .await
    }

    async fn open(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        let converter = Converter::new(context.full_schema.clone(), &context.projection)?;
        if context.subtask > 0 {
            let mode = if config.incremental.is_some() { context.mode } else { Mode::Job };
            return Ok(Box::new(NoSplits::new(converter.projected, mode)));
        }
        poll::open(config, &context, converter).await
    }
}
