//! The PostgreSQL source connector and its settings.

mod digits;
mod feed;
mod missing;
mod overlap;
mod reader;
mod replica;

use std::sync::Arc;

use arrow::datatypes::Schema;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::{Setting as _, Settings, names};
use conveyor_connector_sdk::typed::{InputInfo, SourceCapabilities, TypedSource};
use conveyor_model::connector::{Abilities, Probe};
use conveyor_model::facts::SchemaFact;
use conveyor_model::settings::ConnectorSettings;
use conveyor_model::source::{
    DiscoverRequest, EarlierInput, Examined, Rereader, Source, SourceCheckpoint, SourceContext, Survival,
};
use conveyor_model::{Error, Positions, Result};
use serde_json::{Value, json};

pub(super) use self::feed::Feed;
pub(super) use self::overlap::reads_table;
use super::connection::Connection;
use super::rows::{Records, project};
use super::server::{self, READER, Server};
use super::sql::{TableName, list};
use super::types::{self, Builtin};
use super::{changes, query};
use crate::{as_text, codes};

/// Change data capture (CDC) from PostgreSQL tables, starting with a snapshot; or the rows of a query.
#[derive(Settings)]
#[setting(connector = "postgres", since = 2, validate = Self::validate)]
pub struct Config {
    /// What to read. By default `changes` if `tables` is given, and `query` if `query` is given.
    mode: Option<ReadMode>,
    #[setting(flatten)]
    changes: Option<changes::Settings>,
    #[setting(flatten)]
    query: Option<query::Settings>,
    #[setting(flatten)]
    server: server::Settings,
}

#[derive(Clone, Copy, PartialEq, Settings)]
enum ReadMode {
    Changes,
    Query,
}

impl Config {
    fn validate(&mut self, written: &Value) -> Result<()> {
        let has = |setting: &str| written.get(setting).is_some();
        let (of_query, of_changes) = (names::<query::Settings>(), names::<changes::Settings>());
        let (mode, own, others) = match self.mode.map_or(has("query"), |mode| mode == ReadMode::Query) {
            true => ("query", of_query, of_changes),
            false => ("changes", of_changes, of_query),
        };
        let help = "write `mode: changes` with `tables`, or `mode: query` with `query`";
        if written[own[0]].is_null() || written[own[0]] == json!([]) {
            return Err(Error::bad_input(
                codes::POSTGRES_SETTINGS,
                format!("`mode: {mode}` needs `{}`", own[0]),
            )
            .help(help));
        }
        if let Some(other) = others.iter().find(|setting| has(setting)) {
            return Err(Error::bad_input(
                codes::POSTGRES_SETTINGS,
                format!("`{other}` has no meaning with `mode: {mode}`"),
            )
            .help(help));
        }
        self.changes.as_ref().map_or(Ok(()), |changes| changes.check(has("schemaChanges")))
    }

    /// The settings of the mode that is used.
    fn reading(&self) -> Settings {
        let query = self.query.clone().map(Settings::Query);
        query
            .or_else(|| self.changes.clone().map(Settings::Changes))
            .expect("`validate` requires one of them")
    }

    fn tables(&self) -> Vec<String> {
        normalized(self.changes.as_ref().map_or(&[], |changes| &changes.tables))
    }
}

/// What is read.
#[derive(Clone)]
enum Settings {
    Changes(changes::Settings),
    /// The current rows of the tables, for a dry run.
    Preview(changes::Settings),
    Query(query::Settings),
}

impl Settings {
    /// The one split of the source.
    fn split(&self) -> &'static str {
        match self {
            Self::Changes(_) | Self::Preview(_) => "changes",
            Self::Query(_) => "query",
        }
    }
}

/// The source `postgres`.
#[derive(Debug, Default)]
pub struct PostgresSource;

#[async_trait]
impl TypedSource for PostgresSource {
    type Settings = Config;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.finds_all_missing_input = |config| !config["incremental"].is_null();
        abilities.is_plain_query = |config| !config["query"].is_null() && config["incremental"].is_null();
        abilities.consumes_position = |config| config["query"].is_null();
    }

    fn replica_support(&self) -> Option<&dyn conveyor_model::replica::ReplicaSource> {
        Some(self)
    }

    async fn discover(&self, config: &Config, request: &DiscoverRequest, _: &Positions) -> Result<Examined> {
        let server = Server::new(&config.server, READER)?;
        if let Some(of) = config.changes.as_ref().filter(|_| !request.queried_tables.is_empty()) {
            return of
                .examine_queried(&Connection::open(&server).await?, request, &request.queried_tables)
                .await;
        }
        if let Some(of) = config.changes.as_ref().filter(|of| of.is_separate()) {
            return of.examine_separate(&Connection::open(&server).await?, request).await;
        }
        let (columns, added, warnings, tables) = match config.reading() {
            Settings::Changes(of) | Settings::Preview(of) => {
                let (columns, warnings, tables) =
                    of.examine(&Connection::open(&server).await?, request).await?;
                (columns, of.added_fields(), warnings, tables)
            }
            Settings::Query(of) => (of.columns(&server).await?, Vec::new(), of.warnings(), Vec::new()),
        };
        let as_text =
            as_text::fact(&server, &as_text::with_own_arrays(&columns, &tables), &request.declared).await?;
        let keys = Vec::from_iter(tables.iter().map(|table| match table.key() {
            [] => table.deferrable_key().unwrap_or_default().to_vec(),
            key => key.to_vec(),
        }));
        let zone = Connection::open(&server).await?.zone;
        let mut schema = Schema::new([types::fields(&columns, &request.declared)?, added].concat());
        SchemaFact::TEXT_COLUMNS.set(&mut schema, &as_text);
        SchemaFact::DATABASE_ZONE.set(&mut schema, &zone);
        SchemaFact::TABLE_KEYS.set(&mut schema, &keys);
        config.changes.iter().for_each(|of| of.offer(&tables, request, &mut schema));
        let is_text =
            |name: &str| schema.field_with_name(name).is_ok_and(|field| !field.data_type().is_numeric());
        let numbers = columns.iter().filter(|(name, kind)| {
            kind.builtin() == Builtin::NUMERIC && !kind.arrow().is_numeric() && is_text(name)
        });
        let notes = numbers.map(|(name, _)| {
            format!("`{name}` may have over 38 digits and is read as a string; to compute with it, declare it in `schema`, \
                as `decimal(18, 2)` for example")
        });
        let notes = notes.collect();
        Ok(Examined { warnings, ..Examined::new(request, Arc::new(schema), notes) })
    }

    fn capabilities(&self) -> SourceCapabilities {
        SourceCapabilities { schema_from_catalog: true, ..SourceCapabilities::default() }
    }

    fn reads_product(&self, config: &Config, product: &str) -> bool {
        let Ok(server) = Server::new(&config.server, READER) else { return false };
        let table = server.products("").iter().find_map(|start| product.strip_prefix(start.as_str()));
        table.zip(config.changes.as_ref()).is_some_and(|(table, changes)| changes.reads(table))
    }

    fn input(&self, config: &Config) -> InputInfo {
        let database = Server::new(&config.server, READER).ok().map(|server| server.identity.clone());
        let query = config.query.as_ref().map(|of| &of.query);
        let identity = json!({"database": database, "tables": config.tables(), "query": query});
        InputInfo { identity: Some(identity), ..InputInfo::default() }
    }

    fn is_rereadable(&self, config: &Config) -> bool {
        config.changes.as_ref().is_none_or(|changes| changes.snapshot)
    }

    async fn find_missing_input(
        &self,
        config: Config,
        context: &SourceContext,
        earlier: &EarlierInput,
    ) -> Result<Option<String>> {
        missing::find(&config, context, earlier).await
    }

    async fn find_missing_since(
        &self,
        config: Config,
        savepoint: &SourceCheckpoint,
        now: &SourceCheckpoint,
    ) -> Result<Option<String>> {
        missing::since(&config, savepoint, now).await
    }

    fn positions_after_edit(&self, before: &Value, after: &Value) -> Survival {
        let differs = |setting: &str| before[setting] != after[setting];
        let server = |config| Server::new(&server::Settings::parse(config).ok()?, READER).ok();
        let database = |config| server(config).map(|server| server.database.clone());
        let place = |config| server(config).map(|server| server.identity.clone());
        let tables = |config: &Value| normalized(&Vec::parse(&config["tables"]).unwrap_or_default());
        if database(before) != database(after) {
            return Survival::Lost("it is another database".to_owned());
        }
        if before["query"].is_null() != after["query"].is_null()
            || differs("query") && after["incremental"].is_null()
        {
            return Survival::Lost("`query` has changed".to_owned());
        }
        if let Some(setting) = ["slot", "publication", "incremental"].into_iter().find(|s| differs(s)) {
            return Survival::Lost(format!("`{setting}` has changed"));
        }
        let changes = |config| changes::Settings::parse(config).ok();
        let is_separate = |config| changes(config).is_some_and(|of| of.is_separate());
        if is_separate(before) != is_separate(after) {
            return Survival::Lost("a pattern or `separateTables` gives rows another form".to_owned());
        }
        if differs("query") || differs("key") {
            let why = "it resumes at the last value of `incremental`: rows with that value may be read again, older ones \
             are not";
            return Survival::Partly(why.to_owned());
        }
        if place(before) != place(after) {
            return Survival::Partly(
                "they are valid only if the new address leads to the same database".to_owned(),
            );
        }
        let kept = changes(after);
        match list(tables(before).iter().filter(|table| !kept.as_ref().is_some_and(|of| of.selects(table)))) {
            gone if gone.is_empty() => Survival::Whole,
            gone => Survival::Partly(format!("the position of {gone} is discarded")),
        }
    }

    async fn test_connection(&self, config: &Config, request: &DiscoverRequest) -> Result<Probe> {
        let found = self.discover(config, request, &Positions::new()).await?;
        let (columns, config) = (found.discovered.schema.fields().len(), Config::from_config(&found.config)?);
        let server = Server::new(&config.server, READER)?;
        let (version, right) = match config.reading() {
            Settings::Changes(of) | Settings::Preview(of) => {
                let connection = Connection::open(&server).await?;
                let found = changes::probe(&connection, &of, &request.name).await?;
                (connection.version, found)
            }
            Settings::Query(of) => {
                (query::probe(&server, &super::sql::subquery(&of.query)).await?, "may read".to_owned())
            }
        };
        Ok(Probe::of([format!("server {version}"), format!("{columns} columns"), right]))
    }

    fn replay_decoder(&self, _: Config, context: &SourceContext, _split: &str) -> Result<Box<dyn Rereader>> {
        Ok(Box::new(Records(project(&context.full_schema, &context.projection)?)))
    }

    async fn open_read_only(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        let settings = match config.reading() {
            Settings::Changes(of) | Settings::Preview(of) => Settings::Preview(of),
            Settings::Query(of) => Settings::Query(of.once()),
        };
        Ok(Box::new(reader::Reader::new(settings, Server::new(&config.server, READER)?, context)?))
    }

    async fn open(&self, config: Config, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(reader::Reader::new(config.reading(), Server::new(&config.server, READER)?, context)?))
    }
}

/// The configured tables, with spelling and order normalized.
fn normalized(written: &[String]) -> Vec<String> {
    let mut names: Vec<_> =
        written.iter().flat_map(|text| TableName::parse(text)).map(|name| name.to_string()).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_reads_the_copies_that_it_matches() {
        let settings = json!({"tables": ["public.*", "a*c.\"*\""], "exclude": ["*_copy"]});
        let settings = changes::Settings::parse(&settings).unwrap();
        for table in ["public.t", "abc.*", "{_table}", "public.new_{_table}"] {
            assert!(settings.reads(table), "{table}");
        }
        for table in ["public.t_copy", "abc.t", "{_table}_copy", "copy.{_table}"] {
            assert!(!settings.reads(table), "{table}");
        }
    }

    #[test]
    fn positions_survive_edits_that_leave_their_meaning() {
        let before = json!({"url": "postgres://a@localhost/shop", "tables": ["orders", "items"]});
        let after = |setting: &str, value: Value| {
            let mut after = before.clone();
            after[setting] = value;
            PostgresSource.positions_after_edit(&before, &after)
        };
        assert_eq!(after("url", json!("postgres://b@127.0.0.1:5432/shop")), Survival::Whole);
        assert_eq!(after("tables", json!(["public.items", "orders", "more"])), Survival::Whole);
        assert!(
            matches!(after("tables", json!(["items"])), Survival::Partly(why) if why.contains("public.orders"))
        );
        assert!(matches!(after("url", json!("postgres://a@localhost/other")), Survival::Lost(_)));
        assert!(matches!(after("tables", json!(["public.*"])), Survival::Lost(_)));
        assert!(matches!(after("slot", json!("other")), Survival::Lost(_)));
    }
}
