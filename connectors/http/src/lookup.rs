//! The `http` lookup: a request for each key, or all pages of a table.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use arrow::array::{BooleanArray, RecordBatch, Scalar, UInt32Array};
use arrow::compute::kernels::cmp::not_distinct;
use arrow::compute::{and, filter_record_batch, is_null, or, take};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::TypedLookup;
use conveyor_model::connector::Probe;
use conveyor_model::lookup::{KeyedTable, LookupRequest};
use conveyor_model::{Error, Result};
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::Value;
use tokio::sync::Semaphore;

use super::body::{Bodies, Columns, Records, declared_schema};
use super::client::{Client, Request, Response, Target, for_good};
use super::endpoint::Endpoint;
use super::error_body::{self, Expected};
use super::paging::{Address, Outcome, Page, Paging};
use super::{STATUSES, invalid, json, template};
use crate::codes;

/// Looks up rows from an HTTP API.
#[derive(Debug, Default)]
pub struct HttpLookup;

/// A table behind a URL. If `url` has a placeholder `{column}` for each key column, it is requested for each key and requires `schema`.
/// Otherwise the whole table is loaded.
#[derive(Debug, Clone, Settings)]
#[setting(connector = "http", since = 2, validate = Self::validate)]
pub struct Config {
    #[setting(flatten)]
    bodies: Bodies,
    /// Requests in flight, when keys are requested.
    #[setting(default = 8, min = 1, max = 256)]
    concurrency: usize,
    /// Statuses that mean a key has no row.
    #[setting(kind = STATUSES, default = "[404, 410]")]
    miss_on: Vec<u16>,
    /// How to find the next page, when the whole table is loaded.
    paging: Option<Paging>,
    /// Continues if the server reports unread pages or incomplete records, and takes an unknown error with status 200 for a miss.
    #[setting(default = false)]
    allow_partial: bool,
    #[setting(flatten)]
    endpoint: Endpoint,
}

impl Config {
    fn validate(&mut self, written: &Value) -> Result<()> {
        // A status set in the manifest overrides the defaults.
        if written.get("missOn").is_some() {
            self.endpoint.retry_on.retain(|status| !self.miss_on.contains(status));
        }
        self.paging.iter().try_for_each(Paging::check)?;
        // A secret is not read before it is needed.
        if self.endpoint.check()?.is_some() {
            self.keys()?;
        }
        Ok(())
    }

    /// The columns used in the URL template, sorted.
    fn keys(&self) -> Result<Vec<String>> {
        let url = self.endpoint.template()?;
        template::check_host(&url)?;
        let keys: Vec<_> = template::names(&url).into_iter().map(str::to_owned).collect();
        if self.paging.is_some() && !keys.is_empty() {
            return Err(invalid("`paging` has no meaning for a `url` with keys").help("leave it out"));
        }
        Ok(keys)
    }

    fn first_page(&self, client: &Client) -> Result<Page> {
        let access = client.access()?;
        Page::first(&access, Address::of(&access, None)?, self.paging.as_ref())
    }

    /// The records of a page of the whole table. `known` are the columns, unless they are still to be inferred.
    fn records(
        &self,
        answer: &Response,
        request: &LookupRequest,
        known: Option<&Columns>,
    ) -> Result<Records> {
        let columns = known.map_or(&request.declared[..], Columns::all);
        error_body::records(
            answer,
            &self.bodies,
            Expected { columns, is_complete: known.is_some(), is_list: true },
        )
    }

    fn outcome(&self, page: &Page, answer: &Response, records: &Records, count: usize) -> Result<Outcome> {
        page.outcome(self.paging.as_ref(), (answer, &self.bodies), records, count)
    }
}

#[async_trait]
impl TypedLookup for HttpLookup {
    type Settings = Config;

    async fn discover(&self, config: &Config, request: &LookupRequest) -> Result<SchemaRef> {
        Ok(self.examine(config, request).await?.0)
    }

    async fn examine(&self, config: &Config, request: &LookupRequest) -> Result<(SchemaRef, Vec<String>)> {
        let (keys, warning) = (config.keys()?, config.endpoint.warning());
        if !keys.is_empty() {
            let schema = declared_schema(&request.declared)?;
            return match keys.iter().find(|key| schema.index_of(key).is_err()) {
                Some(key) => Err(invalid(format!("`url` names `{key}`, which is not a column of the table"))
                    .help("declare it under `schema`")),
                None => Ok((schema, Vec::from_iter(warning))),
            };
        }
        let client = Client::for_planning(config.endpoint.clone(), config.bodies.clone())?;
        let page = config.first_page(&client)?;
        let (get, config, request) = (page.request(), config.clone(), request.clone());
        let read = move |answer: &Response| {
            let records = config.records(answer, &request, None)?;
            let outcome = config.outcome(&page, answer, &records, json::records(&records.bytes).count())?;
            let unread = outcome.doubt.map(|doubt| doubt.warning());
            let warnings = [warning.clone(), unread, error_body::warning(answer, &config.bodies)];
            Ok((records.schema(&request.declared)?, warnings.into_iter().flatten().collect()))
        };
        client.fetch(get, &[], read).await
    }

    async fn test_connection(&self, config: &Config, request: &LookupRequest) -> Result<Probe> {
        let mut probe =
            Probe::of([format!("{} columns", self.discover(config, request).await?.fields().len())]);
        let keys = config.keys()?;
        if !keys.is_empty() {
            probe
                .seen
                .extend(Client::new(config.endpoint.clone(), config.bodies.clone())?.probe(keys).await?.seen);
        }
        Ok(probe)
    }

    async fn load(&self, config: Config, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        let client = Client::new(config.endpoint.clone(), config.bodies.clone())?;
        let mut next = Some(config.first_page(&client)?);
        let (mut table, mut known, config) = (Vec::new(), None::<Columns>, Arc::new(config));
        while let Some(page) = next {
            let (get, ends_on) = (page.request(), page.ends_on(config.paging.as_ref()));
            let (config, wanted, before) = (config.clone(), request.clone(), known.clone());
            let read = move |answer: &Response| {
                if !answer.status.is_success() {
                    return Ok((None, page.beyond_last(answer)));
                }
                let records = config.records(answer, &wanted, before.as_ref())?;
                let columns = before
                    .clone()
                    .map_or_else(|| columns(&records.schema(&wanted.declared)?, &wanted), Ok)?;
                let rows = all_rows(&records, &columns, answer)?;
                let outcome = config.outcome(&page, answer, &records, rows.num_rows())?;
                if !config.allow_partial {
                    error_body::refuse_partial(answer, &config.bodies, &records)?;
                    outcome.doubt.iter().try_for_each(|doubt| doubt.refuse(&page))?;
                }
                Ok(((!outcome.is_repeat).then_some((rows, columns)), outcome))
            };
            let (found, outcome) = client.fetch(get, ends_on, read).await.map_err(for_good)?;
            if let Some(doubt) = outcome.doubt {
                tracing::warn!(lookup = %request.name, "{}", doubt.warning());
            }
            if let Some((rows, columns)) = found {
                table.push(rows);
                known = Some(columns);
            }
            next = outcome.next;
        }
        Ok(table)
    }

    async fn open_keyed(
        &self,
        config: Config,
        request: &LookupRequest,
        keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        let named = config.keys()?;
        if named.is_empty() {
            return Ok(None);
        }
        if named.iter().any(|name| !keys.contains(name)) || keys.iter().any(|key| !named.contains(key)) {
            let wanted: Vec<_> = keys.iter().map(|key| format!("`{{{key}}}`")).collect();
            return Err(invalid("`url` names different columns than the step's `on`")
                .help(format!("write {} in it", wanted.join(" and "))));
        }
        let concurrency = config.concurrency.max(1);
        Ok(Some(Arc::new(Table {
            reader: Arc::new(Reader {
                name: request.name.clone(),
                columns: columns(&declared_schema(&request.declared)?, request)?,
                has_values: request.declared.len() > named.len(),
                bodies: config.bodies.clone(),
                allow_partial: config.allow_partial,
                has_warned: AtomicBool::new(false),
            }),
            template: config.endpoint.template()?,
            client: Client::new(config.endpoint, config.bodies)?,
            miss_on: config.miss_on,
            concurrency,
            turns: Semaphore::new(concurrency),
        })))
    }
}

struct Table {
    client: Client,
    template: String,
    reader: Arc<Reader>,
    miss_on: Vec<u16>,
    concurrency: usize,
    /// Enforces `concurrency` across subtasks.
    turns: Semaphore,
}

#[async_trait]
impl KeyedTable for Table {
    fn concurrency(&self) -> usize {
        self.concurrency
    }

    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        let asked = futures::stream::iter(0..keys.num_rows()).map(|row| self.ask(keys.slice(row, 1)));
        let found: Vec<_> = asked.buffer_unordered(self.concurrency).try_collect().await.map_err(for_good)?;
        Ok(found.into_iter().flatten().collect())
    }
}

impl Table {
    async fn ask(&self, key: RecordBatch) -> Result<Option<RecordBatch>> {
        let unusable = |e| invalid("a key column has a type that cannot be used in a URL").because(e);
        let values = template::values(&key, 0).map_err(unusable)?;
        if template::filled(&self.template, &values).is_none() {
            return Ok(None);
        }
        let (_turn, reader) = (self.turns.acquire().await, self.reader.clone());
        let rows = self
            .client
            .fetch(Request::get(Target::Url(values)), &self.miss_on, move |answer| reader.rows(answer))
            .await?;
        rows.map(|rows| of_key(&rows, &key)).transpose().map_err(unusable)
    }
}

/// Decodes the responses for keys.
struct Reader {
    name: Arc<str>,
    bodies: Bodies,
    columns: Columns,
    /// There are columns other than the keys, which a response need not repeat.
    has_values: bool,
    allow_partial: bool,
    has_warned: AtomicBool,
}

impl Reader {
    /// `None` for a miss.
    fn rows(&self, answer: &Response) -> Result<Option<RecordBatch>> {
        if !answer.status.is_success() {
            return Ok(None);
        }
        let expected = Expected { columns: self.columns.all(), is_complete: self.has_values, is_list: false };
        match error_body::records(answer, &self.bodies, expected) {
            Err(error) if error_body::is_miss(&error, answer, &self.bodies) => {
                if !self.allow_partial && error_body::is_doubtful_miss(answer) {
                    return Err(error.help("remove the cause that the server names; if it only means that a key has no row, set `allowPartial: true`"));
                }
                if !self.has_warned.swap(true, Relaxed) {
                    tracing::warn!(lookup = %self.name, "{}; this and similar responses count as misses", error.message());
                }
                Ok(None)
            }
            Err(error) => Err(error),
            Ok(records) => {
                if !self.allow_partial {
                    error_body::refuse_partial(answer, &self.bodies, &records)?;
                }
                all_rows(&records, &self.columns, answer).map(Some)
            }
        }
    }
}

/// A response's rows for a key. The response need not repeat the key, and a search may return other rows.
fn of_key(rows: &RecordBatch, key: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let (mut columns, mut keep) = (rows.columns().to_vec(), BooleanArray::from(vec![true; rows.num_rows()]));
    for (field, value) in key.schema_ref().fields().iter().zip(key.columns()) {
        let column = &mut columns[rows.schema_ref().index_of(field.name())?];
        keep = and(&keep, &or(&is_null(column)?, &not_distinct(column, &Scalar::new(value))?)?)?;
        *column = take(value, &UInt32Array::from(vec![0; rows.num_rows()]), None)?;
    }
    filter_record_batch(&RecordBatch::try_new(rows.schema(), columns)?, &keep)
}

fn columns(schema: &SchemaRef, request: &LookupRequest) -> Result<Columns> {
    let all: Vec<_> = schema.fields().iter().map(|field| field.name().clone()).collect();
    Columns::new(schema, if request.projection.is_empty() { &all } else { &request.projection })
}

/// An incomplete table would enrich wrongly, so any bad record is an error.
fn all_rows(records: &Records, columns: &Columns, answer: &Response) -> Result<RecordBatch> {
    let rows = records.decode(columns)?;
    let Some(bad) = rows.rejected.first() else { return Ok(rows.rows) };
    Err(Error::bad_input(
        codes::HTTP_LOOKUP_RECORD,
        format!("a record of {} does not fit the table's columns", answer.shown()),
    )
    .because(answer.quote(bad.error.message.as_bytes()))
    .help("declare a type that fits it under `schema`; `string` accepts every value"))
}
