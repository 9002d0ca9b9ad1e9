//! The `http` lookup: a request for each key, or all pages of a table.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch, Scalar, UInt32Array};
use arrow::compute::kernels::cmp::not_distinct;
use arrow::compute::{and, filter_record_batch, is_null, or, take};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::util::display::array_value_to_string;
use async_trait::async_trait;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::typed::TypedLookup;
use conveyor_model::connector::Probe;
use conveyor_model::lookup::{KeyedTable, LookupRequest};
use conveyor_model::{Error, Result};
use futures::{StreamExt as _, TryStreamExt as _};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::body::{Bodies, Columns, Records, declared_schema, decode_blocking};
use super::client::{Client, Request, for_good};
use super::endpoint::{Endpoint, shown};
use super::paging::{Page, Paging};
use super::{STATUSES, invalid};
use crate::codes;

/// Everything except the characters that are unreserved in every part of a URL.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
/// Maximum URL length in bytes, which is all that RFC 9110 asks servers to support.
const LONGEST_URL: usize = 8000;

/// Looks up rows from an HTTP API.
#[derive(Debug, Default)]
pub struct HttpLookup;

/// A table behind a URL. If `url` has a placeholder `{column}` for each key column, it is requested for each key and requires `schema`.
/// Otherwise the whole table is loaded.
#[derive(Debug, Settings)]
#[setting(connector = "http", validate = Self::validate)]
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
        if self.endpoint.check()?.host_str().is_some_and(|host| host.contains('{')) {
            return Err(invalid("a key would determine which server is contacted")
                .help("write `{column}` in the path or the query of `url`"));
        }
        if self.paging.is_some() && !self.keys().is_empty() {
            return Err(invalid("`paging` has no meaning for a `url` with keys").help("leave it out"));
        }
        Ok(())
    }

    /// The columns used in the URL template.
    fn keys(&self) -> BTreeSet<&str> {
        self.endpoint.url.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0)).collect()
    }
}

#[async_trait]
impl TypedLookup for HttpLookup {
    type Settings = Config;

    async fn discover(&self, config: &Config, request: &LookupRequest) -> Result<SchemaRef> {
        if config.keys().is_empty() {
            let client = Client::new(config.endpoint.impatient(), config.bodies.clone())?;
            let url = Page::first(client.url.clone(), config.paging.as_ref()).url(&client.url)?;
            return client
                .send(&Request::get(url), &[])
                .await?
                .records(&client.bodies)?
                .schema(&request.declared);
        }
        let schema = declared_schema(&request.declared)?;
        match config.keys().into_iter().find(|key| schema.index_of(key).is_err()) {
            Some(key) => Err(invalid(format!("`url` names `{key}`, which is not a column of the table"))
                .help("declare it under `schema`")),
            None => Ok(schema),
        }
    }

    async fn test_connection(&self, config: &Config, request: &LookupRequest) -> Result<Probe> {
        let mut probe =
            Probe::of([format!("{} columns", self.discover(config, request).await?.fields().len())]);
        let any_key: Vec<_> = config.keys().into_iter().map(|name| (name, "0".to_owned())).collect();
        if let Some(url) = filled(&config.endpoint.url, &any_key).filter(|_| !any_key.is_empty()) {
            probe
                .seen
                .extend(Client::new(config.endpoint.clone(), config.bodies.clone())?.probe(url).await?.seen);
        }
        Ok(probe)
    }

    async fn load(&self, config: Config, request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        let Config { endpoint, bodies, paging, .. } = config;
        let client = Client::new(endpoint, bodies)?;
        let mut next = Some(Page::first(client.url.clone(), paging.as_ref()));
        let (mut table, mut known) = (Vec::new(), None);
        while let Some(page) = next {
            let answer = client.send(&Request::get(page.url(&client.url)?), &[]).await.map_err(for_good)?;
            let (bodies, request, paging) = (client.bodies.clone(), request.clone(), paging.clone());
            let rows;
            (rows, known, next) = decode_blocking(move || {
                let records = answer.records(&bodies)?;
                let columns =
                    known.map_or_else(|| columns(&records.schema(&request.declared)?, &request), Ok)?;
                let rows = all_rows(&records, &columns, &answer.url)?;
                let next = paging.map(|paging| paging.after(&page, &answer, &records, rows.num_rows()));
                Ok((rows, Some(columns), next.transpose()?.flatten()))
            })
            .await?;
            table.push(rows);
        }
        Ok(table)
    }

    async fn open_keyed(
        &self,
        config: Config,
        request: &LookupRequest,
        keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        if config.keys().is_empty() {
            return Ok(None);
        }
        if config.keys() != keys.iter().map(String::as_str).collect() {
            let wanted: Vec<_> = keys.iter().map(|key| format!("`{{{key}}}`")).collect();
            return Err(invalid("`url` names different columns than the step's `on`")
                .help(format!("write {} in it", wanted.join(" and "))));
        }
        let concurrency = config.concurrency.max(1);
        Ok(Some(Arc::new(Table {
            columns: columns(&declared_schema(&request.declared)?, request)?,
            client: Client::new(config.endpoint, config.bodies)?,
            miss_on: config.miss_on,
            concurrency,
            turns: Semaphore::new(concurrency),
        })))
    }
}

struct Table {
    client: Client,
    columns: Columns,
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
        let names = key.schema_ref().fields().iter().map(|field| field.name().as_str());
        let values =
            names.zip(key.columns()).map(|(name, column)| Ok((name, array_value_to_string(column, 0)?)));
        let values = values.collect::<Result<Vec<_>, ArrowError>>().map_err(unusable)?;
        let Some(url) = filled(&self.client.endpoint.url, &values) else { return Ok(None) };
        let _turn = self.turns.acquire().await;
        let answer = self.client.send(&Request::get(url), &self.miss_on).await?;
        if !answer.status.is_success() {
            return Ok(None);
        }
        let (bodies, columns) = (self.client.bodies.clone(), self.columns.clone());
        let rows =
            decode_blocking(move || all_rows(&answer.records(&bodies)?, &columns, &answer.url)).await?;
        of_key(&rows, &key).map(Some).map_err(unusable)
    }
}

/// The URL for a key; `None` if the key would address another resource, or cannot be sent.
fn filled(template: &str, values: &[(&str, String)]) -> Option<Url> {
    let mut url = template.to_owned();
    for (name, value) in values {
        if matches!(value.as_str(), "" | "." | "..") {
            return None;
        }
        url = url.replace(&format!("{{{name}}}"), &utf8_percent_encode(value, ESCAPED).to_string());
    }
    Url::parse(&url).ok().filter(|_| url.len() <= LONGEST_URL)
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
fn all_rows(records: &Records, columns: &Columns, url: &Url) -> Result<RecordBatch> {
    let rows = records.decode(columns).map_err(|e| e.in_split(shown(url)))?;
    let Some(bad) = rows.rejected.first() else { return Ok(rows.rows) };
    Err(Error::bad_input(
        codes::HTTP_LOOKUP_RECORD,
        format!("a record of {} does not fit the table's columns", shown(url)),
    )
    .because(bad.error.message.clone())
    .help("declare a type that fits it under `schema`; `string` accepts every value"))
}
