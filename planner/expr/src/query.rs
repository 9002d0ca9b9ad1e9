//! Full read-only SQL over a few streamed tables, in bounded memory.

mod restricted;

use std::fmt;
use std::sync::{Arc, Mutex};

use arrow::array::RecordBatch;
use arrow_schema::{Schema, SchemaRef};
use conveyor_model::batch::BATCH_ROWS;
use conveyor_model::{Error, credit};
use datafusion::catalog::streaming::StreamingTable;
use datafusion::common::DataFusionError;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use datafusion::prelude::{SessionConfig, SessionContext};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

pub use self::restricted::restricted_query;
use crate::error::ExprError;
use crate::{bounded, codes};

/// Target batch size in bytes, estimated from the first rows. External sorts buffer some per spill file.
const BATCH_BYTES: usize = 2 << 20;

/// Rows as they come.
type Rows = BoxStream<'static, Result<RecordBatch, Error>>;

/// Runs one query over `tables`, each a name, its schema and its rows, and streams the result with its schema.
///
/// Sorts, joins and aggregates take at most `memory_limit_bytes` and spill to temporary files where they can. A table
/// is a stream and can be scanned once in a query. Names keep their case, as everywhere in this crate.
///
/// # Errors
/// If the text is not one query that only reads, or does not fit the tables. While streaming: what a table's stream
/// gave, `memory-exhausted`, or `query-failed` for a value that an expression cannot take.
pub fn query(
    sql: &str,
    tables: Vec<(String, SchemaRef, Rows)>,
    memory_limit_bytes: usize,
) -> BoxFuture<'_, Result<(SchemaRef, Rows), ExprError>> {
    // Boxed, or each crate that awaits it would compile it again.
    Box::pin(async move {
        let columns: Vec<_> =
            tables.iter().flat_map(|(_, schema, _)| schema.fields().iter().cloned()).collect();
        let columns = Schema::new(columns);
        let planning = |e: DataFusionError| ExprError::planning(&e, sql, &columns);

        let runtime = RuntimeEnvBuilder::new().with_memory_limit(memory_limit_bytes, 1.0);
        let context = session(tables, runtime, BATCH_ROWS).await.map_err(planning)?;
        let frame = conveyor_sql::session::plan_read_only(&context, sql).await.map_err(|error| {
            let is_write = refuses_write(&error);
            let made = planning(error);
            if is_write {
                return ExprError::new(codes::READ_ONLY, made.message)
                    .help("only read-only queries are possible here");
            }
            made
        })?;
        let stream = conveyor_sql::session::execute(frame).await.map_err(planning)?;
        let schema = stream.schema();
        Ok((schema, stream.map(move |rows| rows.map_err(|e| running(e, memory_limit_bytes))).boxed()))
    })
}

/// Whether DataFusion has refused a statement that is not a query. Only its wording tells.
fn refuses_write(error: &DataFusionError) -> bool {
    let text = error.find_root().strip_backtrace();
    text.lines().next().is_some_and(|line| line.contains("not supported: ") || line.contains("not allowed"))
}

/// A session with these tables, read in batches of at most `batch_rows` rows.
async fn session(
    tables: Vec<(String, SchemaRef, Rows)>,
    runtime: RuntimeEnvBuilder,
    mut batch_rows: usize,
) -> Result<SessionContext, DataFusionError> {
    let mut opened = Vec::new();
    for (name, schema, mut rows) in tables {
        let first = rows.next().await;
        if let Some(Ok(first)) = &first
            && first.num_rows() > 0
        {
            let row_bytes = (credit::cost(first) as usize).div_ceil(first.num_rows());
            batch_rows = batch_rows.min(BATCH_BYTES.div_ceil(row_bytes));
        }
        let rest = first.is_some().then_some(rows);
        opened.push((name, schema, stream::iter(first).chain(stream::iter(rest).flatten()).boxed()));
    }
    let mut config = SessionConfig::new()
        .with_batch_size(batch_rows)
        .with_target_partitions(1)
        .with_information_schema(false);
    config.options_mut().sql_parser.enable_ident_normalization = false;
    let context = SessionContext::new_with_config_rt(config, runtime.build_arc()?);
    for (name, schema, rows) in opened {
        let rows = rows.map_ok(move |rows| stream::iter(pieces(rows, batch_rows))).try_flatten();
        // Functions that check their sizes have a new budget for each batch.
        let rows = rows.inspect_ok(|rows| bounded::begin(rows.num_rows())).boxed();
        let once =
            Arc::new(Once { name: name.clone(), schema: Arc::clone(&schema), rows: Mutex::new(Some(rows)) });
        let table = StreamingTable::try_new(schema, vec![once])?;
        let quoted = datafusion::common::TableReference::bare(name);
        context.register_table(quoted, Arc::new(table))?;
    }
    Ok(context)
}

/// Splits rows into batches of at most `most` rows that own their strings: a sort charges a whole shared
/// buffer to each batch.
fn pieces(rows: RecordBatch, most: usize) -> impl Iterator<Item = Result<RecordBatch, Error>> {
    (0..rows.num_rows()).step_by(most).map(move |from| {
        if rows.num_rows() <= most {
            return Ok(rows.clone());
        }
        let failed = |e| Error::runtime(codes::QUERY_FAILED, "the query failed").because(e);
        credit::detached(&rows, from..rows.num_rows().min(from + most)).map_err(failed)
    })
}

/// Converts an execution error. Our own errors that passed through DataFusion are returned unchanged.
fn running(error: DataFusionError, memory: usize) -> Error {
    match error {
        DataFusionError::External(cause) => match cause.downcast::<Error>() {
            Ok(own) => *own,
            Err(other) => Error::runtime(codes::QUERY_FAILED, "the query failed").because(other),
        },
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => running(*inner, memory),
        other if matches!(other.find_root(), DataFusionError::ResourcesExhausted(_)) => {
            let why = format!("the query exceeds its memory limit of {} MiB", memory >> 20);
            Error::exhausted(codes::MEMORY_EXHAUSTED, why)
                .because(other)
                .help("select fewer columns, or add a condition or a LIMIT")
        }
        other => Error::runtime(codes::QUERY_FAILED, "the query failed").because(other),
    }
}

/// A table whose rows come from a stream, once.
struct Once {
    name: String,
    schema: SchemaRef,
    rows: Mutex<Option<Rows>>,
}

impl fmt::Debug for Once {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "table {}", self.name)
    }
}

impl PartitionStream for Once {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let rows = self.rows.lock().ok().and_then(|mut rows| rows.take());
        let name = self.name.clone();
        let rows = rows.unwrap_or_else(|| {
            let twice = Error::bad_input(
                codes::TABLE_READ_TWICE,
                format!("the query reads table `{name}` twice"),
            )
            .help("a table can be read only once here: use CASE or window functions instead of a self-join");
            stream::once(async move { Err(twice) }).boxed()
        });
        let rows = rows.map(|batch| batch.map_err(|e| DataFusionError::External(Box::new(e))));
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), rows))
    }
}
