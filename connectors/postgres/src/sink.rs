//! The sink's settings, and what it says about itself.
//!
//! `writer` finds the rows that the table refuses and stages the others; `committer` writes an epoch and its ledger in one transaction.

mod binary;
mod bounds;
mod checks;
mod committer;
mod direct;
mod dry_run;
mod key_range;
mod ledger;
mod lines;
mod merge;
mod target;
mod validation;
mod writer;

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, SchemaRef};
use async_trait::async_trait;
use conveyor_model::connector::fields::field;
use conveyor_model::connector::{ConnectorSpec, FieldKind, FieldSpec, Probe};
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{
    Committer, Held, Product, Sink, SinkConnector, SinkContext, SinkRequest, Staging,
};
use conveyor_model::{Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use self::ledger::Ledger;
use self::target::Target;
use super::changes::{CHANGE, is_added};
use super::connection::Connection;
use super::server::{self, Server, WRITER};
use super::sql::{NAME_BYTES, TableName};
use super::types::{declaration, no_column};

static SPEC: ConnectorSpec = ConnectorSpec {
    name: "postgres",
    doc: "A PostgreSQL table. Rows are appended, updated by key, or applied as changes, exactly once.",
    fields: &[
        server::URL,
        server::PASSWORD,
        FieldSpec {
            name: "table",
            kind: FieldKind::Text,
            required: true,
            default: None,
            doc: "The table, as `schema.table`.",
        },
        field(
            "mode",
            FieldKind::OneOf(&["append", "upsert", "changes"]),
            Some("append"),
            "`upsert` replaces the row with the same key; `changes` also deletes and truncates, as the change column says.",
        ),
        field(
            "key",
            FieldKind::List(&FieldKind::Text),
            None,
            "Columns of a unique index; by default the table's primary key. A created table gets them as its primary key.",
        ),
        field(
            "changeColumn",
            FieldKind::Text,
            Some(CHANGE),
            "With `mode: changes`: the column that says `insert`, `update`, `delete` or `truncate`.",
        ),
        field("create", FieldKind::Bool, Some("true"), "Creates the table if it is not there."),
        field(
            "ledger",
            FieldKind::Text,
            None,
            "The table that records written epochs; by default `conveyor_ledger` in the schema of `table`.",
        ),
        server::TLS,
        server::TIMEOUT,
        server::RETRY_TIMEOUT,
    ],
};

#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum WriteMode {
    #[default]
    Append,
    Upsert,
    Changes,
}

struct Settings {
    server: Arc<Server>,
    table: TableName,
    ledger: TableName,
    mode: WriteMode,
    key: Vec<String>,
    change_column: String,
    create: bool,
}

impl Settings {
    fn parse(config: &Value) -> Result<Self> {
        #[derive(Default, Deserialize)]
        #[serde(rename_all = "camelCase", default)]
        struct Written {
            table: String,
            ledger: Option<String>,
            mode: WriteMode,
            key: Vec<String>,
            change_column: Option<String>,
            create: Option<bool>,
        }
        let Written { table, ledger, mode, key, change_column, create } =
            crate::settings::parse("postgres", config)?;
        let table = TableName::parse(&table)?;
        Ok(Self {
            server: Server::new(config, WRITER)?,
            ledger: ledger
                .map_or_else(|| Ok(table.sibling("conveyor_ledger")), |name| TableName::parse(&name))?,
            change_column: change_column.unwrap_or_else(|| CHANGE.to_owned()),
            create: create.unwrap_or(true),
            table,
            mode,
            key,
        })
    }

    /// Whether a column describes a change. It is written only if the table has it.
    fn is_optional(&self, column: &String) -> bool {
        self.mode == WriteMode::Changes
            && (is_added(column) || *column == self.change_column)
            && !self.key.contains(column)
    }

    /// For a table that the sink has written, and that is gone.
    fn warn_of_loss(&self) {
        tracing::warn!(
            "the table {} was dropped or renamed, and is created again without its earlier rows: to write all rows again, drop it and use \
             `--reset`",
            self.table
        );
    }

    /// A session whose commits are durable, and whose locks do not outlast a frozen process by long.
    async fn connect(&self) -> Result<Connection> {
        let connection = Connection::open(&self.server).await?;
        let limit = self.server.timeout.as_millis().min(i32::MAX as u128);
        let settings = format!(
            "SET statement_timeout = {limit}; SET idle_in_transaction_session_timeout = '2min';
            SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'"
        );
        connection.run(&settings).await?;
        Ok(connection)
    }
}

/// The sink `postgres`.
#[derive(Debug, Default)]
pub struct PostgresSink;

#[async_trait]
impl SinkConnector for PostgresSink {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn delivery(&self) -> Delivery {
        Delivery::ExactlyOnce
    }

    fn check(&self, config: &Value, schema: &SchemaRef, _mode: Mode) -> Result<()> {
        let settings = Settings::parse(config)?;
        let names = || schema.fields().iter().map(|field| field.name());
        if let Some(name) = settings.key.iter().find(|name| schema.index_of(name).is_err()) {
            return Err(no_column(name, names()));
        }
        if let Some(name) = names().find(|name| !(1..=NAME_BYTES).contains(&name.len())) {
            return Err(Error::bad_input(
                "postgres-settings",
                format!("`{name}` cannot be the name of a column in PostgreSQL"),
            )
            .help("rename it to 63 bytes at most"));
        }
        let change = schema.field_with_name(&settings.change_column).map(Field::data_type);
        if settings.mode == WriteMode::Changes
            && !matches!(change, Ok(DataType::Utf8View | DataType::Utf8 | DataType::LargeUtf8))
        {
            let message = format!("`mode: changes` needs the string column `{}`", settings.change_column);
            return Err(Error::bad_input("postgres-settings", message)
                .help("keep it in the steps before the sink, name another one in `changeColumn`, or use `mode: upsert`"));
        }
        conveyor_formats::check_types("PostgreSQL", schema, |kind| {
            declaration(&Field::new("", kind.clone(), true)).is_some()
        })
    }

    fn keeps_together(&self, config: &Value) -> Vec<String> {
        Settings::parse(config).map(|settings| settings.key).unwrap_or_default()
    }

    fn is_serial(&self, _config: &Value) -> bool {
        true
    }

    fn destination(&self, config: &Value) -> Option<String> {
        Some(format!("the table {}", config["table"].as_str()?))
    }

    fn target(&self, config: &Value) -> Value {
        let target = |of: Settings| json!({"database": of.server.place, "table": of.table.sql(), "ledger": of.ledger.sql()});
        Settings::parse(config).map_or_else(|_| config.clone(), target)
    }

    fn product(&self, config: &Value, _schema: &SchemaRef, _mode: Mode) -> Option<Product> {
        let Settings { server, table, .. } = Settings::parse(config).ok()?;
        Some(Product { name: format!("{}/{table}", server.place), only: false })
    }

    fn alters_rows(&self, setting: &str) -> bool {
        matches!(setting, "mode" | "key" | "changeColumn")
    }

    fn writes_types(&self, _config: &Value, _schema: &SchemaRef, _mode: Mode) -> bool {
        true
    }

    fn holds(&self, _config: &Value) -> Held {
        // As much again for the part that the committer sends.
        Held { bytes: 2 * conveyor_connector_sdk::staged::HELD_BYTES, setting: None }
    }

    async fn probe(&self, request: &SinkRequest) -> Result<Probe> {
        let settings = Settings::parse(&request.config)?;
        let (connection, ledger) =
            (settings.connect().await?, Ledger::new(&settings, &request.pipeline, &request.name));
        let exists = connection.is(&settings.table.exists()).await?;
        connection.run("BEGIN; SET LOCAL lock_timeout = '10s'").await?;
        ledger.create(&connection).await?;
        let target = Target::open(&connection, &settings, &request.schema).await?;
        // The server checks the rights of a statement also if it has no rows.
        let statements = [
            target.temporary(merge::BATCH),
            target.merge_at_once(merge::BATCH, "false"),
            ledger.try_rights(),
        ];
        connection.run(&statements.join("; ")).await?;
        let mut seen = vec![
            format!("server {}", connection.version),
            if exists { "may write" } else { "may create the table" }.to_owned(),
        ];
        seen.extend(ledger.refused_so_far(&connection).await?);
        connection.run("ROLLBACK").await?;
        Ok(Probe::of(seen))
    }

    async fn open_staged(&self, context: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        Ok(Box::new(writer::Writer::open(&context, staging).await?))
    }

    async fn committer_staged(
        &self,
        context: SinkContext,
        staging: Arc<dyn Staging>,
    ) -> Result<Box<dyn Committer>> {
        Ok(Box::new(committer::Publisher::open(context, staging).await?))
    }
}
