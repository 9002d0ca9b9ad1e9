//! A table or query as a lookup: loaded whole, or queried for each batch's keys.

use std::sync::Arc;

use arrow::array::{Array, RecordBatch};
use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::TypedLookup;
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::connector::Probe;
use conveyor_model::facts::SchemaFact;
use conveyor_model::lookup::{KeyedTable, LookupRequest};
use conveyor_model::{Error, Result};
use parking_lot::Mutex;

use super::connection::Connection;
use super::rows::{Texts, project};
use super::server::{self, Outage, READER, Server};
use super::session::{selected, style_for};
use super::sql::{TableName, list, literal, names, subquery};
use super::types::{self, Type};
use super::{query, values};
use crate::codes;

/// Maximum keys per statement.
const KEYS: usize = 500;

/// A PostgreSQL table, view or query, loaded whole or queried by key.
#[derive(Settings)]
#[setting(connector = "postgres", since = 2)]
pub struct Config {
    /// The table or view, as `schema.table`.
    table: Option<String>,
    /// A `SELECT`, instead of `table`.
    query: Option<String>,
    /// `bulk` loads all rows, and again after each `refresh`. `key` queries the keys that occur, and caches the results for `refresh`.
    #[setting(default = "bulk")]
    mode: LookupMode,
    #[setting(flatten)]
    server: server::Settings,
}

#[derive(PartialEq, Settings)]
enum LookupMode {
    Bulk,
    Key,
}

/// The lookup `postgres`.
#[derive(Debug, Default)]
pub struct PostgresLookup;

struct Relation {
    server: Arc<Server>,
    /// The `FROM` clause.
    from: String,
    columns: Vec<(String, Type)>,
    schema: SchemaRef,
    /// Pooled connections, at most one per calling task.
    idle: Mutex<Vec<Connection>>,
}

impl Relation {
    async fn open(config: &Config, request: &LookupRequest, projection: &[String]) -> Result<Self> {
        let from = match (&config.table, &config.query) {
            (Some(table), None) => TableName::parse(table)?.sql(),
            (None, Some(query)) => subquery(query),
            _ => {
                return Err(Error::bad_input(
                    codes::POSTGRES_SETTINGS,
                    "a lookup needs either `table` or `query`",
                )
                .help("give one of them"));
            }
        };
        let server = Server::new(&config.server, READER)?;
        let columns = query::columns(&server, &from).await?;
        let schema = Schema::new(types::fields(&columns, &request.declared)?);
        let schema = if projection.is_empty() { Arc::new(schema) } else { project(&schema, projection)? };
        Ok(Self { server, from, columns, schema, idle: Mutex::default() })
    }

    async fn connect(&self) -> Result<Connection> {
        Connection::open_with(&self.server, &style_for(&self.columns)).await
    }

    fn names(&self) -> Vec<String> {
        self.schema.fields().iter().map(|field| field.name().clone()).collect()
    }

    fn select(&self, connection: &Connection) -> String {
        format!("SELECT {} FROM {}", selected(&self.names(), &self.columns, connection.is_utc), self.from)
    }

    fn batch(&self, texts: &mut Texts) -> Result<RecordBatch> {
        let typed = texts.take(&self.names()).typed(&self.schema)?;
        match typed.rejected.into_iter().next() {
            None => Ok(typed.rows),
            Some((_, error, _)) => {
                Err(Error::bad_input(codes::POSTGRES_LOOKUP_VALUE, "a row of the lookup cannot be read")
                    .in_split(&self.server.place)
                    .because(error.message)
                    .help("correct the row, or leave it out with `query`"))
            }
        }
    }

    /// Formats keys as SQL. A key that the column would round matches no row, and is omitted.
    fn tuples(&self, keys: &RecordBatch) -> Result<Vec<String>> {
        let mut texts = Vec::new();
        for (field, array) in keys.schema_ref().fields().iter().zip(keys.columns()) {
            let column = self.columns.iter().find(|(name, _)| name == field.name());
            let unknown = || types::no_column(field.name(), self.columns.iter().map(|(name, _)| name));
            texts.push(values::texts(array, column.ok_or_else(unknown)?.1)?);
        }
        let possible =
            |row: &usize| texts.iter().all(|of| of.is_valid(*row) && !of.value(*row).contains('\0'));
        let tuple = |row| format!("({})", list(texts.iter().map(|of| literal(of.value(row)))));
        Ok((0..keys.num_rows()).filter(possible).map(tuple).collect())
    }

    async fn ask(&self, key: &str, tuples: &[String]) -> Result<RecordBatch> {
        let idle = self.idle.lock().pop().filter(|connection| !connection.is_closed());
        let connection = match idle {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let mut texts = Texts::new(self.schema.fields().len());
        let mut parts: Vec<&[String]> = tuples.chunks(KEYS).collect();
        while let Some(part) = parts.pop() {
            let query = format!("{} WHERE ({key}) IN ({})", self.select(&connection), list(part));
            match connection.rows(&query).await {
                Ok(rows) => rows.iter().for_each(|row| texts.push(|at| row.get(at))),
                Err(fault) if !fault.state().starts_with("22") => return Err(fault.into()),
                Err(_) if part.len() > 1 => parts.extend(part.chunks(part.len().div_ceil(2))),
                // An invalid key, such as a malformed UUID, fails before the query runs. It has no row.
                Err(fault) => match connection.run(&format!("{query} LIMIT 0")).await {
                    Ok(()) => return Err(fault.into()),
                    Err(early) => drop(early.of_rows()?),
                },
            }
        }
        self.idle.lock().push(connection);
        self.batch(&mut texts)
    }
}

#[async_trait]
impl KeyedTable for Relation {
    /// One query asks for all keys.
    fn concurrency(&self) -> usize {
        128
    }

    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        let key = names(keys.schema_ref().fields().iter().map(|field| field.name()));
        let (tuples, mut outage) = (self.tuples(keys)?, Outage::default());
        loop {
            match self.ask(&key, &tuples).await {
                Ok(rows) => return Ok(vec![rows]),
                Err(error) => tokio::time::sleep(outage.pause(&self.server, error)?).await,
            }
        }
    }
}

#[async_trait]
impl TypedLookup for PostgresLookup {
    type Settings = Config;

    async fn discover(&self, config: &Config, request: &LookupRequest) -> Result<SchemaRef> {
        let Relation { server, columns, schema, .. } = Relation::open(config, request, &[]).await?;
        let fact = crate::as_text::fact(&server, &columns, &request.declared).await?;
        let mut schema = Schema::new(schema.fields().clone());
        SchemaFact::TEXT_COLUMNS.set(&mut schema, &fact);
        Ok(Arc::new(schema))
    }

    async fn load(&self, config: Config, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        let relation = Relation::open(&config, request, &request.projection).await?;
        let connection = relation.connect().await?;
        let mut rows = connection.stream(&relation.select(&connection)).await?;
        let (mut texts, mut batches) = (Texts::new(relation.schema.fields().len()), Vec::new());
        while let Some(row) = rows.next().await? {
            if texts.is_full(BATCH_ROWS) {
                batches.push(relation.batch(&mut texts)?);
            }
            texts.push(|at| row.get(at));
        }
        batches.push(relation.batch(&mut texts)?);
        Ok(batches)
    }

    async fn open_keyed(
        &self,
        config: Config,
        request: &LookupRequest,
        _keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        if config.mode != LookupMode::Key {
            return Ok(None);
        }
        Ok(Some(Arc::new(Relation::open(&config, request, &request.projection).await?)))
    }

    async fn test_connection(&self, config: &Config, request: &LookupRequest) -> Result<Probe> {
        let relation = Relation::open(config, request, &[]).await?;
        let version = query::probe(&relation.server, &relation.from).await?;
        Ok(Probe::of([
            format!("server {version}"),
            format!("{} columns", relation.columns.len()),
            "may read".to_owned(),
        ]))
    }
}
