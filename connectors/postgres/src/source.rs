//! The source's settings, and what it says about itself.

mod feed;
mod reader;

use std::sync::Arc;

use arrow::datatypes::Schema;
use async_trait::async_trait;
use conveyor_model::connector::fields::field;
use conveyor_model::connector::{ConnectorSpec, FieldKind, Probe};
use conveyor_model::source::{
    DiscoverRequest, Discovered, Examined, Pushdown, Rereader, Source, SourceConnector, SourceContext,
    Survival,
};
use conveyor_model::{Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};

pub(super) use self::feed::Feed;
use super::connection::Connection;
use super::rows::{Records, project};
use super::server::{self, READER, Server};
use super::sql::{TableName, list};
use super::types::{self, Builtin};
use super::{changes, query};

static SPEC: ConnectorSpec = ConnectorSpec {
    name: "postgres",
    doc: "The rows of PostgreSQL tables followed by their changes, or the rows of a query.",
    fields: &[
        server::URL,
        server::PASSWORD,
        field(
            "mode",
            FieldKind::OneOf(&["changes", "query"]),
            None,
            "What is read; by default `changes` with `tables`, and `query` with `query`.",
        ),
        field("tables", FieldKind::List(&FieldKind::Text), None, "Changes: the tables, as `schema.table`."),
        field(
            "snapshot",
            FieldKind::Bool,
            Some("true"),
            "Changes: begins with the rows that a table has, as inserts.",
        ),
        field(
            "slot",
            FieldKind::Text,
            None,
            "Changes: name of the replication slot; by default made from the names of pipeline and source.",
        ),
        field(
            "publication",
            FieldKind::Text,
            None,
            "Changes: an existing publication of the tables; by default one is created with the slot's name.",
        ),
        field(
            "schemaChanges",
            FieldKind::OneOf(&["halt", "evolve", "dlq"]),
            Some("halt"),
            "Changes: when a table's columns change, stop, go on with new columns in `_extra`, or make dead letters of its changes.",
        ),
        field(
            "toast",
            FieldKind::OneOf(&["fetch", "halt", "dlq"]),
            Some("fetch"),
            "Changes: when an update leaves out a large unchanged value, read it from the table, stop, or make a dead letter.",
        ),
        field(
            "heartbeat",
            FieldKind::Duration,
            Some("10s"),
            "Changes: how often the slot advances while the tables are quiet.",
        ),
        field("query", FieldKind::Text, None, "Query: a `SELECT`."),
        field(
            "incremental",
            FieldKind::Text,
            None,
            "Query: a column that grows with each new or changed row. Without it the query is read once.",
        ),
        field(
            "key",
            FieldKind::List(&FieldKind::Text),
            None,
            "Query: columns that tell rows with one value of `incremental` apart; by default all.",
        ),
        field(
            "pollInterval",
            FieldKind::Duration,
            Some("1s"),
            "Query: the pause between two looks for new rows.",
        ),
        field(
            "lateCommits",
            FieldKind::Duration,
            Some("10m"),
            "Query: longest wait for open transactions, which may yet commit lower values of `incremental`.",
        ),
        server::TLS,
        server::TIMEOUT,
        server::RETRY_TIMEOUT,
    ],
};

/// What is read.
#[derive(Clone)]
enum Settings {
    Changes(changes::Settings),
    Query(query::Settings),
}

impl Settings {
    fn parse(config: &Value) -> Result<Self> {
        let has = |setting: &str| config.get(setting).is_some();
        let mode = config["mode"].as_str().unwrap_or(if has("query") { "query" } else { "changes" });
        let (own, others) = match mode {
            "query" => (query::SETTINGS, changes::SETTINGS),
            _ => (changes::SETTINGS, query::SETTINGS),
        };
        let help = "write `mode: changes` with `tables`, or `mode: query` with `query`";
        if !has(own[0]) || config[own[0]] == json!([]) {
            return Err(Error::bad_input("postgres-settings", format!("`mode: {mode}` needs `{}`", own[0]))
                .help(help));
        }
        if let Some(other) = others.iter().find(|setting| has(setting)) {
            return Err(Error::bad_input(
                "postgres-settings",
                format!("`{other}` has no meaning with `mode: {mode}`"),
            )
            .help(help));
        }
        match mode {
            "query" => crate::settings::parse("postgres", config).map(Self::Query),
            _ => crate::settings::parse("postgres", config).map(Self::Changes),
        }
    }

    /// The one split of the source.
    fn split(&self) -> &'static str {
        match self {
            Self::Changes(_) => "changes",
            Self::Query(_) => "query",
        }
    }
}

/// The source `postgres`.
#[derive(Debug, Default)]
pub struct PostgresSource;

#[async_trait]
impl SourceConnector for PostgresSource {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        Ok(self.examine(request).await?.discovered)
    }

    async fn examine(&self, request: &DiscoverRequest) -> Result<Examined> {
        let settings = Settings::parse(&request.config)?;
        let connection = Connection::open(&Server::new(&request.config, READER)?).await?;
        let (columns, added, warnings) = match &settings {
            Settings::Changes(of) => {
                (of.columns(&connection).await?, of.added_fields(), changes::warnings(request.mode))
            }
            Settings::Query(of) => (of.columns(&connection).await?, Vec::new(), of.warnings()),
        };
        let schema = Arc::new(Schema::new([types::fields(&columns, &request.declared)?, added].concat()));
        let is_text =
            |name: &str| schema.field_with_name(name).is_ok_and(|field| !field.data_type().is_numeric());
        let numbers =
            columns.iter().filter(|(name, kind)| kind.builtin() == Builtin::NUMERIC && is_text(name));
        let notes = numbers.map(|(name, _)| {
            format!("`{name}` may have over 38 digits and is read as a string; to compute with it, declare it in `schema`, \
                as `decimal(18, 2)` for example")
        });
        let notes = notes.collect();
        let discovered = Discovered { schema, projection: true, predicate: Pushdown::No, notes };
        Ok(Examined { discovered, config: request.config.clone(), warnings })
    }

    fn states_columns(&self) -> bool {
        true
    }

    fn reads(&self, config: &Value, product: &str) -> bool {
        Server::new(config, READER).is_ok_and(|server| {
            tables(config).iter().any(|table| format!("{}/{table}", server.place) == product)
        })
    }

    fn place(&self, config: &Value) -> Value {
        json!({"database": Server::place_of(config), "tables": tables(config), "query": config["query"]})
    }

    fn positions_after(&self, before: &Value, after: &Value) -> Survival {
        let differs = |setting: &str| before[setting] != after[setting];
        let database =
            |config| Server::new(config, READER).ok().map(|s| s.config.get_dbname().map(str::to_owned));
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
        if differs("query") || differs("key") {
            let why = "it goes on at the last value of `incremental`: rows with that value may come again, older ones do not";
            return Survival::Partly(why.to_owned());
        }
        if Server::place_of(before) != Server::place_of(after) {
            return Survival::Partly(
                "they are valid only if the new address leads to the same database".to_owned(),
            );
        }
        let kept = tables(after);
        match list(tables(before).iter().filter(|table| !kept.contains(table))) {
            gone if gone.is_empty() => Survival::Whole,
            gone => Survival::Partly(format!("the position of {gone} is forgotten")),
        }
    }

    fn alters_rows(&self, setting: &str) -> bool {
        matches!(setting, "mode" | "query" | "toast" | "schemaChanges")
    }

    async fn probe(&self, request: &DiscoverRequest) -> Result<Probe> {
        let columns = self.discover(request).await?.schema.fields().len();
        let connection = Connection::open(&Server::new(&request.config, READER)?).await?;
        let right = match Settings::parse(&request.config)? {
            Settings::Changes(of) => changes::probe(&connection, &of).await.map(|()| "may replicate")?,
            Settings::Query(of) => {
                query::probe(&connection, &super::sql::subquery(&of.query)).await.map(|()| "may read")?
            }
        };
        Ok(Probe::of([
            format!("server {}", connection.version),
            format!("{columns} columns"),
            right.to_owned(),
        ]))
    }

    fn rereader(&self, context: &SourceContext, _split: &str) -> Result<Box<dyn Rereader>> {
        Ok(Box::new(Records(project(&context.full_schema, &context.projection)?)))
    }

    async fn open(&self, context: SourceContext) -> Result<Box<dyn Source>> {
        Ok(Box::new(reader::Reader::new(Settings::parse(&context.config)?, context)?))
    }
}

/// The tables of settings, however they are spelled and ordered.
fn tables(config: &Value) -> Vec<String> {
    let written = Vec::<String>::deserialize(&config["tables"]).unwrap_or_default();
    let mut names: Vec<_> =
        written.iter().flat_map(|text| TableName::parse(text)).map(|name| name.to_string()).collect();
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_survive_edits_that_leave_their_meaning() {
        let before = json!({"url": "postgres://a@localhost/shop", "tables": ["orders", "items"]});
        let after = |setting: &str, value: Value| {
            let mut after = before.clone();
            after[setting] = value;
            PostgresSource.positions_after(&before, &after)
        };
        assert_eq!(after("url", json!("postgres://b@127.0.0.1:5432/shop")), Survival::Whole);
        assert_eq!(after("tables", json!(["public.items", "orders", "more"])), Survival::Whole);
        assert!(
            matches!(after("tables", json!(["items"])), Survival::Partly(why) if why.contains("public.orders"))
        );
        assert!(matches!(after("url", json!("postgres://a@localhost/other")), Survival::Lost(_)));
        assert!(matches!(after("slot", json!("other")), Survival::Lost(_)));
    }
}
