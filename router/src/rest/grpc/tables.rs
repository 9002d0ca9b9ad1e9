//! The tables of Arrow Flight SQL. Their rows come from REST routes, with the caller's permissions.

use std::sync::Arc;
use std::time::Duration;

use arrow_array::RecordBatch;
use arrow_ipc::reader::StreamDecoder;
use arrow_schema::{DataType, Field, Schema, SchemaRef, TimeUnit};
use axum::http::Method;
use conveyor_expr::ExprError;
use conveyor_model::{Error, credit};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use serde_json::Value;
use tokio::sync::{Semaphore, oneshot};
use tonic::Status;

use super::call::{Caller, encoded, internal, status};

pub(super) const CATALOG: &str = "conveyor";
const SYSTEM: &str = "system";
const PIPELINES: &str = "pipelines";
const DEAD_LETTERS: &str = "dead_letters";
/// The limits of a query of `pipelines`, which runs in the router.
const MEMORY: usize = 32 << 20;
const STACK: usize = 64 << 20;
const WITHIN: Duration = Duration::from_secs(15);
static RUNNING: Semaphore = Semaphore::const_new(2);

pub(super) type Rows = (SchemaRef, BoxStream<'static, Result<RecordBatch, Status>>);

/// What one caller can see.
pub(super) struct Tables {
    caller: Caller,
    /// The items of the overview.
    pipelines: Vec<Value>,
}

impl Tables {
    pub(super) async fn of(caller: Caller) -> Result<Self, Status> {
        let items = caller.send(Method::GET, "/v1/overview", None, None).await?["items"].take();
        Ok(Self { caller, pipelines: serde_json::from_value(items).map_err(internal)? })
    }

    fn ids(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pipelines.iter().filter_map(|item| item["namespace"].as_str().zip(item["name"].as_str()))
    }

    /// The schema and name of each table.
    pub(super) fn names(&self) -> Vec<(&str, String)> {
        self.ids()
            .map(|(namespace, name)| (namespace, format!("{name}_{DEAD_LETTERS}")))
            .chain([(SYSTEM, PIPELINES.to_owned())])
            .collect()
    }

    pub(super) async fn query(&self, sql: &str) -> Result<Rows, Status> {
        let parts = conveyor_expr::queried_table(sql).map_err(invalid)?;
        let (schema, table) = match Vec::from_iter(parts.iter().map(String::as_str))[..] {
            [] | [PIPELINES] | [SYSTEM, PIPELINES] | [CATALOG, SYSTEM, PIPELINES] => {
                return self.query_status(sql).await;
            }
            [table] => (None, table),
            [schema, table] | [CATALOG, schema, table] => (Some(schema), table),
            _ => (None, ""),
        };
        let is_meant = |(namespace, name): &(&str, &str)| {
            schema.is_none_or(|schema| schema == *namespace)
                && (table == DEAD_LETTERS || table == format!("{name}_{DEAD_LETTERS}"))
        };
        let [(namespace, name)] = Vec::from_iter(self.ids().filter(is_meant))[..] else {
            let help = format!("the tables are {PIPELINES} and \"NAMESPACE\".\"PIPELINE_{DEAD_LETTERS}\"");
            return Err(Status::not_found(format!(
                "`{}` is not the name of exactly one table; {help}",
                parts.join(".")
            )));
        };
        self.export(&format!(
            "{}/dead-letters/export?format=arrow&all=true&sql={}",
            super::pipeline(namespace, name)?,
            encoded(sql)
        ))
        .await
    }

    async fn export(&self, uri: &str) -> Result<Rows, Status> {
        let mut decoder = StreamDecoder::new();
        let pieces =
            self.caller.open(Method::GET, uri, None, None).await?.into_data_stream().map(move |piece| {
                let (mut bytes, mut batches) = (piece.map_err(cause)?.into(), Vec::new());
                while let Some(batch) = decoder.decode(&mut bytes).map_err(internal)? {
                    batches.push(Ok(batch));
                }
                Ok::<_, Status>(stream::iter(batches))
            });
        let mut batches = pieces.try_flatten().boxed();
        // An export begins with an empty batch.
        let first = batches.try_next().await?.ok_or_else(|| internal("it is empty"))?;
        Ok((first.schema(), batches))
    }

    async fn query_status(&self, sql: &str) -> Result<Rows, Status> {
        let (table, sql, (reply, replied)) =
            (self.status().map_err(internal)?, sql.to_owned(), oneshot::channel());
        let work = async move {
            let table = (PIPELINES.to_owned(), table.schema(), stream::iter([Ok(table)]).boxed());
            let (schema, mut rows) =
                conveyor_expr::restricted_query(&sql, table, MEMORY, usize::MAX).await.map_err(invalid)?;
            let (mut all, mut bytes) = (Vec::new(), 0);
            while let Some(batch) = rows
                .try_next()
                .await
                .map_err(|error| Status::invalid_argument(format!("{:.1000}", error.to_string())))?
            {
                bytes += credit::cost(&batch) as usize;
                if bytes > MEMORY {
                    return Err(Status::resource_exhausted("the result is too large: select shorter values"));
                }
                all.push(Ok(batch));
            }
            Ok((schema, stream::iter(all).boxed()))
        };
        let (permit, runtime) = (RUNNING.acquire().await, tokio::runtime::Handle::current());
        let run = move || {
            drop(reply.send(runtime.block_on(async { tokio::time::timeout(WITHIN, work).await })));
            drop(permit);
        };
        std::thread::Builder::new().name("conveyor-sql".to_owned()).stack_size(STACK).spawn(run)?;
        replied
            .await
            .map_err(internal)?
            .map_err(|_| Status::deadline_exceeded("the query has taken too long: simplify it"))?
    }

    /// The table `pipelines`.
    fn status(&self) -> Result<RecordBatch, arrow_schema::ArrowError> {
        use DataType::{Float64, Int64, Utf8};
        let time = DataType::Timestamp(TimeUnit::Microsecond, Some("+00:00".into()));
        let columns = [
            ("namespace", "/namespace", Utf8),
            ("name", "/name", Utf8),
            ("version", "/version", Int64),
            ("phase", "/phase", Utf8),
            ("reason", "/reason", Utf8),
            ("epoch", "/epoch", Int64),
            ("committed_at", "/committedAtUs", time),
            ("dead_letters", "/deadLetters", Int64),
            ("rows_in_per_second", "/rowsInPerSecond", Float64),
            ("rows_out_per_second", "/rowsOutPerSecond", Float64),
            ("errors_per_second", "/errorsPerSecond", Float64),
            ("latency_seconds", "/latencySeconds", Float64),
            ("watermark_lag_seconds", "/watermarkLagSeconds", Float64),
            ("backlog_records", "/backlog/records", Int64),
            ("backlog_bytes", "/backlog/bytes", Int64),
            ("backlog_files", "/backlog/files", Int64),
        ];
        let row = |item: &Value| {
            Value::from_iter(columns.iter().map(|(name, path, _)| (*name, item.pointer(path).cloned())))
        };
        let schema = Arc::new(Schema::new(Vec::from_iter(
            columns.iter().map(|(name, _, of)| Field::new(*name, of.clone(), true)),
        )));
        let mut decoder = arrow_json::ReaderBuilder::new(schema.clone()).build_decoder()?;
        decoder.serialize(&Vec::from_iter(self.pipelines.iter().map(row)))?;
        Ok(decoder.flush()?.unwrap_or_else(|| RecordBatch::new_empty(schema)))
    }
}

fn invalid(error: ExprError) -> Status {
    status(&Error::bad_input(error.code, error.message).maybe_help(error.help).into())
}

/// Why the body of an export has failed.
fn cause(error: axum::Error) -> Status {
    match error.into_inner().downcast::<axum::Error>() {
        Ok(inner) => cause(*inner),
        Err(other) => other.downcast::<Error>().map_or_else(internal, |own| status(&(*own).into())),
    }
}
