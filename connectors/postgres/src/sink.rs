//! The PostgreSQL sink connector and its settings.
//!
//! The writer stages the rows that the table accepts; the committer writes them and the ledger atomically.

mod binary;
mod bounds;
mod cascades;
mod checks;
mod committer;
mod cutover;
mod direct;
mod dry_run;
mod key_range;
mod ledger;
mod lines;
mod many;
mod merge;
mod own_table;
mod rebuild;
mod rejected_keys;
mod replay_order;
mod result;
mod sequences;
mod spelling;
mod target;
mod trash;
mod truncations;
mod unchanged;
mod validation;
mod writer;

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, SchemaRef};
use async_trait::async_trait;
use conveyor_connector_sdk::replace;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::tables::PLACEHOLDER;
use conveyor_connector_sdk::typed::{OutputInfo, SinkCapabilities, TargetInfo, TypedSink};
use conveyor_model::connector::{Abilities, Probe};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::rebuild::Support;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::runs;
use conveyor_model::sink::{Committer, Held, Product, Sink, SinkContext, SinkRequest, Staging};
use conveyor_model::{Error, Result};
use serde_json::{Value, json};

use self::ledger::Ledger;
use self::target::Target;
use super::changes::is_added;
use super::connection::Connection;
use super::server::{self, Server, WRITER};
use super::session::ISO_DATES;
use super::sql::{NAME_BYTES, TableName};
use super::types::{declaration, no_column};
use crate::codes;

/// How many more sessions the server, the database and the role allow, not counting the one that asks.
const FREE_SESSIONS: &str = "
    SELECT 1 + least(
        current_setting('max_connections')::int - count(pid)
            - CASE WHEN rolsuper THEN 0 ELSE current_setting('superuser_reserved_connections')::int END,
        CASE WHEN NOT rolsuper THEN nullif(datconnlimit, -1) - count(*) FILTER (WHERE datid = d.oid) END,
        CASE WHEN NOT rolsuper THEN nullif(rolconnlimit, -1) - count(*) FILTER (WHERE usesysid = r.oid) END)
    FROM pg_stat_activity, pg_roles r, pg_database d
    WHERE rolname = session_user AND d.datname = current_database() AND datid IS NOT NULL AND usesysid IS NOT NULL
    GROUP BY rolsuper, rolconnlimit, datconnlimit";

/// Writes to a PostgreSQL table exactly once: appends rows, upserts them by key, or applies CDC changes.
#[derive(Settings)]
#[setting(connector = "postgres", since = 2)]
pub struct Config {
    /// The table, as `schema.table`. `{_table}` or `schema.{_table}` copies each table of the source.
    #[setting(operational)]
    table: String,
    /// `upsert` replaces the row with the same key. `changes` also deletes and truncates, as `changeColumn` says.
    #[setting(default = "append")]
    mode: WriteMode,
    /// Makes the job a rebuild that replaces all rows of the table in one transaction, also those of other writers.
    #[setting(operational)]
    existing: Option<Existing>,
    /// The columns of a unique index. By default the table's primary key. They become the primary key of a created table.
    /// The result of a query needs none, but each commit then scans the table.
    #[setting(default)]
    key: Vec<String>,
    /// With `mode: changes`: the column that says `insert`, `update`, `delete` or `truncate`.
    #[setting(default = "_change")]
    change_column: String,
    /// Creates the table if it does not exist, and adds new columns to a table that it has created. With `{_table}`, also alters tables as those of the source are altered.
    #[setting(default = true, operational)]
    create: bool,
    /// With `mode: changes`: adds new columns to a table that the sink has created with this setting. Its earlier rows get null there.
    #[setting(default = false, operational)]
    add_columns: bool,
    /// The table that records which checkpoints are written. By default `conveyor_ledger` in the schema of `table`.
    #[setting(operational)]
    ledger: Option<String>,
    /// Rows that are rejected only at their commit, too late to become dead letters, go to the table `LEDGER_refused` instead of
    /// stopping the pipeline.
    #[setting(default = false, operational)]
    set_aside_refused: bool,
    /// Writes a replayed row even if the table may have a newer one with its key. By default it stays a dead letter.
    #[setting(default = false, operational)]
    replay_overwrites: bool,
    #[setting(flatten)]
    server: server::Settings,
}

#[derive(Debug, Clone, Copy, PartialEq, Settings)]
enum WriteMode {
    Append,
    Upsert,
    Changes,
}

#[derive(Debug, Clone, Copy, PartialEq, Settings)]
enum Existing {
    Replace,
}

#[derive(Clone)]
struct Settings {
    server: Arc<Server>,
    table: TableName,
    /// `table` as the manifest has it.
    written: String,
    ledger: TableName,
    mode: WriteMode,
    existing: Option<Existing>,
    key: Vec<String>,
    change_column: String,
    create: bool,
    add_columns: bool,
    set_aside_refused: bool,
    replay_overwrites: bool,
}

impl Settings {
    fn new(config: Config) -> Result<Self> {
        let Config {
            table,
            mode,
            existing,
            key,
            change_column,
            create,
            add_columns,
            ledger,
            set_aside_refused,
            replay_overwrites,
            server,
        } = config;
        let (table, written) = (TableName::parse(&table)?, table);
        Ok(Self {
            server: Server::new(&server, WRITER)?,
            ledger: ledger
                .map_or_else(|| Ok(table.sibling("conveyor_ledger")), |name| TableName::parse(&name))?,
            change_column,
            create,
            add_columns,
            set_aside_refused,
            replay_overwrites,
            table,
            written,
            mode,
            key,
            existing,
        })
    }

    /// Whether each row names its table.
    fn has_many(&self) -> bool {
        self.written.contains(PLACEHOLDER)
    }

    /// Whether each row names its table's schema too.
    fn keeps_schemas(&self) -> bool {
        self.has_many() && many::naming::schema(self).is_none()
    }

    /// Whether a column describes a change. It is written only if the table has it.
    fn is_optional(&self, column: &String) -> bool {
        self.mode == WriteMode::Changes
            && (is_added(column) || *column == self.change_column)
            && !self.key.contains(column)
    }

    /// Reports that a table that the sink has written is gone. Only appended rows make sense without the earlier ones.
    fn report_loss(&self) -> Result<()> {
        if self.mode != WriteMode::Append {
            let message =
                format!("the table {} was dropped or renamed, and would lack its earlier rows", self.table);
            return Err(Error::bad_input(codes::POSTGRES_NO_TABLE, message).in_split(&self.server.place).help(
                "restore it, or write all rows again with `--reset`; to continue with only new rows, create it yourself",
            ));
        }
        tracing::warn!(
            "the table {} was dropped or renamed, and is created again without its earlier rows: to write all rows again, drop it and use \
             `--reset`",
            self.table
        );
        Ok(())
    }

    /// Opens a session whose commits are durable, and whose locks expire soon if the process freezes.
    async fn connect(&self) -> Result<Connection> {
        let limit = self.server.timeout.as_millis().min(i32::MAX as u128).to_string();
        let settings =
            [ISO_DATES, ("statement_timeout", &*limit), ("idle_in_transaction_session_timeout", "2min")];
        let connection = Connection::open_with(&self.server, &settings).await?;
        if connection.is("current_setting('synchronous_commit') = 'off'").await? {
            connection.set(&[("synchronous_commit", "on")]).await?;
        }
        Ok(connection)
    }
}

/// The sink `postgres`.
#[derive(Debug, Default)]
pub struct PostgresSink;

#[async_trait]
impl TypedSink for PostgresSink {
    type Settings = Config;

    fn declare_abilities(&self, abilities: &mut Abilities) {
        abilities.trash = Some(trash::open);
    }

    fn replica_support(&self) -> Option<&dyn conveyor_model::replica::ReplicaSink> {
        Some(self)
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { exactly_once: true, ..SinkCapabilities::default() }
    }

    fn sends_staged_rows(&self, _: Delivery) -> bool {
        true
    }

    fn check_schema(&self, config: Config, schema: &SchemaRef, _mode: Mode) -> Result<()> {
        let settings = Settings::new(config)?;
        if settings.existing.is_some() && (settings.has_many() || settings.mode == WriteMode::Changes) {
            return Err(Error::bad_input(codes::POSTGRES_SETTINGS, "`existing` does not apply to changes")
                .help("remove it"));
        }
        if settings.has_many() {
            return many::check(&settings, schema);
        }
        let names = || schema.fields().iter().map(|field| field.name());
        if let Some(name) = settings.key.iter().find(|name| schema.index_of(name).is_err()) {
            return Err(no_column(name, names()));
        }
        if let Some(name) = names().find(|name| !(1..=NAME_BYTES).contains(&name.len())) {
            return Err(Error::bad_input(
                codes::POSTGRES_SETTINGS,
                format!("`{name}` is not a valid column name in PostgreSQL"),
            )
            .help("rename it to 63 bytes at most"));
        }
        let change = schema.field_with_name(&settings.change_column).map(Field::data_type);
        if settings.mode == WriteMode::Changes
            && !matches!(change, Ok(DataType::Utf8View | DataType::Utf8 | DataType::LargeUtf8))
        {
            let message = format!("`mode: changes` needs the string column `{}`", settings.change_column);
            return Err(Error::bad_input(codes::POSTGRES_SETTINGS, message)
                .help("keep it in the steps before the sink, name another one in `changeColumn`, or use `mode: upsert`"));
        }
        conveyor_formats::check_types("PostgreSQL", schema, |kind| {
            declaration(&Field::new("", kind.clone(), true)).is_some()
        })
    }

    fn target_info(&self, config: Config) -> TargetInfo {
        let identity = |of: Settings| {
            let table = if of.keeps_schemas() { of.table.name.clone() } else { of.table.sql() };
            json!({"database": of.server.identity, "table": table, "ledger": of.ledger.sql()})
        };
        let noun = if config.table.contains(PLACEHOLDER) { "tables" } else { "table" };
        TargetInfo {
            description: Some(format!("the {noun} {}", config.table)),
            key_columns: config.key.clone(),
            identity: Settings::new(config).ok().map(identity),
            serial: true,
            // Doubled for the part that the committer sends.
            memory_estimate: Held { bytes: 2 * conveyor_connector_sdk::staged::HELD_BYTES, setting: None },
            ..TargetInfo::default()
        }
    }

    fn write_mode(&self, config: Config, _: Delivery) -> runs::WriteMode {
        if config.mode == WriteMode::Upsert { runs::WriteMode::Upsert } else { runs::WriteMode::Append }
    }

    fn rebuilds(&self, config: Config) -> Support {
        match config.mode == WriteMode::Changes || config.table.contains(PLACEHOLDER) {
            true => Support::Never,
            false => replace::support(config.existing.map(|Existing::Replace| replace::Existing::Replace)),
        }
    }

    async fn target_columns(&self, config: Config) -> Result<Vec<Field>> {
        rebuild::columns::fixed(&Settings::new(config)?).await
    }

    fn output_info(&self, config: Config, _schema: &SchemaRef, _mode: Mode) -> OutputInfo {
        let product = |of: Settings| {
            let table = if of.keeps_schemas() { of.table.name.clone() } else { of.table.to_string() };
            Product { name: of.server.product(&table), only: false }
        };
        OutputInfo {
            product: Settings::new(config).ok().map(product),
            stores_types: true,
            parts_layout: None,
        }
    }

    async fn test_connection(&self, config: Config, request: &SinkRequest) -> Result<Probe> {
        let (mut settings, mut schema) = (Settings::new(config)?, request.schema.clone());
        spelling::follow_table(&mut settings, &mut schema).await?;
        let (connection, ledger) =
            (settings.connect().await?, Ledger::new(&settings, &request.pipeline, &request.name));
        let exists = connection.is(&settings.table.exists()).await?;
        connection.run("BEGIN; SET LOCAL lock_timeout = '10s'").await?;
        ledger.create(&connection).await?;
        connection.run(&ledger.try_rights()).await?;
        let right = if settings.has_many() {
            match many::check_rights(&connection, &settings).await? {
                true => "may turn off foreign keys and triggers",
                false => "no table has foreign keys or triggers",
            }
        } else {
            let target = match is_keyed_result(&schema) {
                true => result::as_altered(&connection, &settings, &schema).await?,
                false => Target::open(&connection, &settings, &schema).await?,
            };
            // The server checks a statement's permissions even if it affects no rows.
            let statements = [
                target.empty_copy.clone().unwrap_or_default(),
                target.temporary(merge::BATCH),
                target.merge_at_once(merge::BATCH, "false"),
            ];
            connection.run(&statements.join("; ")).await?;
            if exists { "may write" } else { "may create the table" }
        };
        let mut seen = vec![format!("server {}", connection.version), right.to_owned()];
        seen.extend(ledger.refused_so_far(&connection).await?);
        connection.run("ROLLBACK").await?;
        if !connection.pooled {
            seen.extend(
                connection.value(FREE_SESSIONS).await?.map(|free| format!("needs 2 of {free} free sessions")),
            );
        }
        Ok(Probe::of(seen))
    }

    async fn prepare_cutover(
        &self,
        config: Config,
        request: &SinkRequest,
        sources: &[(String, Value)],
    ) -> Result<Vec<String>> {
        let settings = Settings::new(config)?;
        let connection = settings.connect().await?;
        let ledger = Ledger::new(&settings, &request.pipeline, &request.name);
        if connection.is(&ledger.refused.exists()).await?
            && let Some(refused) = ledger.refused_so_far(&connection).await?
        {
            return Err(Error::bad_input(
                codes::POSTGRES_COPY_INCOMPLETE,
                format!("the copy is incomplete: {refused}"),
            )
            .help("write those rows to their tables, delete them from that table, and repeat this command"));
        }
        let sequences = sequences::update(&connection, &settings, sources).await?;
        Ok([sequences, cutover::refresh_views(&connection, &settings).await?].concat())
    }

    async fn open(
        &self,
        config: Config,
        mut context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Sink>> {
        let mut settings = Settings::new(config)?;
        spelling::follow_table(&mut settings, &mut context.schema).await?;
        if settings.has_many() {
            return Ok(Box::new(many::Writer::open(settings, &context, staging).await?));
        }
        Ok(Box::new(writer::Writer::open(settings, &context, staging).await?))
    }

    async fn committer(
        &self,
        config: Config,
        mut context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        let rebuild = context.rebuild.clone();
        let mut settings = Settings::new(config)?;
        spelling::follow_table(&mut settings, &mut context.schema).await?;
        let publisher = committer::Publisher::open(settings, context, staging).await?;
        Ok(match rebuild {
            Some(rebuild) => Box::new(rebuild::Replacer::new(publisher, rebuild)),
            None => Box::new(publisher),
        })
    }
}
