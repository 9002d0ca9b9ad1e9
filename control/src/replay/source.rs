//! The source of a replay: turns dead letters back into rows with their original origin.

use std::path::Path;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch};
use arrow::datatypes::{Field, SchemaRef};
use async_trait::async_trait;
use bytes::Bytes;
use conveyor_model::connector::{ConnectorSpec, FieldKind, FieldSpec, Registry};
use conveyor_model::dead_letter::Rejected;
use conveyor_model::manifest::Manifest;
use conveyor_model::origin::RowIds;
use conveyor_model::predicate::Predicate;
use conveyor_model::source::{
    DiscoverRequest, Discovered, Pushdown, Read, SavedRecords, Source, SourceConnector, SourceContext,
    SourceRows,
};
use conveyor_model::{Batch, Error, Origin, Position, Positions, Result, RowRef, SplitState};
use conveyor_store::dlq::{retype, schema};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::letters_file;
use crate::codes;
use crate::letters::filtered;
use crate::letters::input::origins;

/// Name of the connector in plans of replays.
pub const CONNECTOR: &str = "dead-letters";

static SPEC: ConnectorSpec = ConnectorSpec {
    name: CONNECTOR,
    doc: "Dead letters of a replay.",
    fields: &[FieldSpec {
        name: "file",
        kind: FieldKind::Path,
        required: true,
        default: None,
        doc: "The dead letters.",
    }],
};

/// Settings.
#[derive(Debug, Serialize, Deserialize)]
pub struct Config {
    /// The dead-letter file.
    pub file: String,
    /// Settings of the source whose records these are; `None` for the rows of a step.
    pub source: Option<serde_json::Value>,
    /// Its connector.
    #[serde(default = "first_release_connector")]
    pub connector: String,
}

/// The first release did not store the connector's name: it could replay only this one.
fn first_release_connector() -> String {
    "file".to_owned()
}

/// Points a replay's plan at a different dead-letter file.
///
/// # Errors
/// If the settings are not those of this source.
pub fn set_file(settings: &mut serde_json::Value, file: &str) -> Result<()> {
    let damaged = || Error::runtime(codes::REPLAY_CONFIG, "the plan of a replay is damaged");
    settings.as_object_mut().ok_or_else(damaged)?.insert("file".to_owned(), file.into());
    Ok(())
}

/// Number of batches that the replay had delivered as of this epoch.
pub fn delivered(epoch: &Manifest) -> usize {
    let splits = epoch.tasks.iter().flat_map(|task| task.ack.positions.values());
    splits.map(next_batch).max().unwrap_or(0)
}

/// Number of dead letters in those batches.
pub(crate) fn delivered_letters(epoch: &Manifest) -> usize {
    let splits = epoch.tasks.iter().flat_map(|task| task.ack.positions.values());
    splits.map(next_letter).max().unwrap_or(0)
}

/// Number of the batch that is read next.
fn next_batch(state: &SplitState) -> usize {
    number(state, "batch")
}

/// Number of the first dead letter in that batch.
fn next_letter(state: &SplitState) -> usize {
    number(state, "letter")
}

fn number(state: &SplitState, key: &str) -> usize {
    let next = state.position.0.get(key).and_then(serde_json::Value::as_u64).unwrap_or(0);
    usize::try_from(next).unwrap_or(usize::MAX)
}

/// The source connector that reads dead letters.
pub struct DeadLetterSource {
    registry: Registry,
}

impl DeadLetterSource {
    /// Creates it for dead letters from the sources in this registry.
    pub fn new(registry: Registry) -> Self {
        Self { registry }
    }

    fn connector(&self, name: &str) -> Result<Arc<dyn SourceConnector>> {
        self.registry.sources.get(name).cloned().ok_or_else(|| {
            let why = format!("this process has no connector {name}, whose records are to be replayed");
            Error::bad_input(codes::CONNECTOR_MISSING, why)
        })
    }
}

#[async_trait]
impl SourceConnector for DeadLetterSource {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    async fn discover(&self, request: &DiscoverRequest) -> Result<Discovered> {
        let fields: Vec<_> = request.declared.clone();
        let schema = Arc::new(arrow::datatypes::Schema::new(fields));
        Ok(Discovered { schema, projection: true, predicate: Pushdown::No, notes: Vec::new() })
    }

    async fn open(&self, context: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        let config: Config = serde_json::from_value(context.config.clone()).map_err(|e| {
            Error::runtime(codes::REPLAY_CONFIG, "the plan of a replay is damaged").because(e)
        })?;
        let columns =
            context.projection.iter().map(|name| context.full_schema.field_with_name(name).cloned());
        let columns: Vec<_> = columns.collect::<Result<_, _>>().map_err(|e| {
            Error::runtime(codes::REPLAY_CONFIG, "the plan of a replay is damaged").because(e)
        })?;
        let schema: SchemaRef = Arc::new(arrow::datatypes::Schema::new(columns));
        // There is only one file, whatever its path was when the epoch was committed.
        let next = context.restore.values().map(next_batch).max().unwrap_or(0);
        let letter = context.restore.values().map(next_letter).max().unwrap_or(0);
        // One subtask reads; the others of its node end at once.
        let batches =
            if context.subtask == 0 { Some(letters_file::open(Path::new(&config.file))?) } else { None };
        let decoding = match config.source {
            Some(source) => {
                let connector = self.connector(&config.connector)?;
                let mut context = SourceContext { config: source, ..context };
                let predicate = context.take_predicate();
                Some(Decoding { connector, context, predicate })
            }
            None => None,
        };
        Ok(Box::new(Letters { schema, file: config.file, batches, next, letter, decoding }))
    }
}

/// What is needed to decode a record again.
struct Decoding {
    connector: Arc<dyn SourceConnector>,
    /// Its projection ends with the columns that only the predicate needs.
    context: SourceContext,
    predicate: Predicate,
}

struct Letters {
    schema: SchemaRef,
    file: String,
    batches: Option<letters_file::Letters>,
    next: usize,
    letter: usize,
    decoding: Option<Decoding>,
}

#[async_trait]
impl Source for Letters {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        let Some(batches) = &mut self.batches else { return Ok(Read::End) };
        if self.next >= batches.num_batches() {
            return Ok(Read::End);
        }
        let damaged =
            |e| Error::runtime(codes::REPLAY_FILE, "the dead letters of a replay cannot be read").because(e);
        batches.set_index(self.next).map_err(damaged)?;
        let Some(letters) = batches.next().transpose().map_err(damaged)? else { return Ok(Read::End) };
        self.next += 1;
        self.letter += letters.num_rows();
        let rows = origins(&letters)?;
        let (batch, rejected, pruned) = match &self.decoding {
            Some(decoding) if let Some(corrected) = retype(&letters)? => {
                let passes = conveyor_formats::predicate::evaluate(&decoding.predicate, &corrected)?;
                let batch = self.conformed(&corrected, &rows)?.filter(&passes).map_err(damaged)?;
                (batch, Vec::new(), (passes.len() - passes.true_count()) as u64)
            }
            Some(decoding) => self.decode(decoding, &letters, &rows)?,
            // The steps before the entry point have dropped these rows.
            None if letters[schema::ROW_JSON].is_null(0) && letters[schema::RAW].is_null(0) => (
                Batch::new(RecordBatch::new_empty(self.schema.clone()), Origin::default()),
                Vec::new(),
                rows.len() as u64,
            ),
            None => (self.typed(&letters, &rows)?, Vec::new(), 0),
        };
        Ok(Read::Rows(SourceRows { batch, split: self.file.as_str().into(), rejected, pruned, bytes: 0 }))
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    fn positions(&self) -> Positions {
        let Some(batches) = &self.batches else { return Positions::new() };
        let done = self.next >= batches.num_batches();
        let state = SplitState {
            position: Position(json!({"batch": self.next, "letter": self.letter})),
            done,
            event_time_max_us: None,
        };
        Positions::from([(self.file.clone(), state)])
    }

    fn drain(&mut self) {
        self.batches = None;
    }
}

impl Letters {
    /// Converts rows that were typed when they failed to the current columns. A missing column cannot be
    /// filled in: null would be wrong data.
    fn typed(&self, letters: &RecordBatch, rows: &[RowRef]) -> Result<Batch> {
        let Some(was) = retype(letters)? else {
            return Err(Error::runtime(codes::REPLAY_MIXED, "a replay mixes records and typed rows")
                .in_split(&self.file));
        };
        self.conformed(&was, rows)
    }

    fn conformed(&self, was: &RecordBatch, rows: &[RowRef]) -> Result<Batch> {
        let mut columns: Vec<ArrayRef> = Vec::with_capacity(self.schema.fields().len());
        for field in self.schema.fields() {
            let column = match was.column_by_name(field.name()) {
                Some(column) if column.data_type() == field.data_type() => column.clone(),
                Some(column) => cast_exactly(column, field, rows)?,
                // A row from a plan without this column has all its values.
                None if **field == conveyor_model::replica::unchanged_columns() => {
                    arrow::array::new_null_array(field.data_type(), was.num_rows())
                }
                None => {
                    let why = format!("the dead letters do not have the column `{}`", field.name());
                    return Err(Error::bad_input(codes::REPLAY_COLUMNS, why).in_split(&self.file));
                }
            };
            columns.push(column);
        }
        let batch = RecordBatch::try_new(self.schema.clone(), columns).map_err(|e| {
            Error::bad_input(codes::REPLAY_TYPE, "dead letters no longer fit the step's input").because(e)
        })?;
        Ok(Batch::new(batch, origin(rows)))
    }

    /// Decodes raw records again. Also returns the number of rows that the predicate drops.
    fn decode(
        &self,
        decoding: &Decoding,
        letters: &RecordBatch,
        rows: &[RowRef],
    ) -> Result<(Batch, Vec<Rejected>, u64)> {
        let raw = letters.column_by_name(schema::RAW).and_then(|c| c.as_binary_opt::<i32>());
        let Some(raw) = raw else {
            return Err(Error::runtime(codes::REPLAY_FILE, "dead letters without the column `raw`")
                .in_split(&self.file));
        };
        let (mut parts, mut picked, mut rejected) = (Vec::new(), Vec::new(), Vec::new());
        let mut pruned = 0;
        for (i, row) in rows.iter().enumerate() {
            let record = if raw.is_valid(i) { raw.value(i) } else { b"" };
            let mut reader = decoding.connector.replay_decoder(&decoding.context, &row.split)?;
            let read = reader.reread(&Bytes::copy_from_slice(record))?;
            let passes = conveyor_formats::predicate::evaluate(&decoding.predicate, &read.rows)?;
            pruned += passes.false_count() as u64;
            picked.extend(std::iter::repeat_n(i as u32, passes.true_count()));
            let mut kept = filtered(&read.rows, &passes)?;
            while kept.num_columns() > self.schema.fields().len() {
                kept.remove_column(kept.num_columns() - 1);
            }
            parts.push(kept);
            let again =
                |(error, bytes): (_, Bytes)| Rejected { row: row.clone(), error, bytes: bytes.into() };
            rejected.extend(read.rejected.into_iter().map(again));
        }
        let batch = arrow::compute::concat_batches(&self.schema, &parts).map_err(|e| {
            Error::runtime(codes::REPLAY_TYPE, "decoded dead letters cannot be combined").because(e)
        })?;
        Ok((Batch::new(batch, origin(rows).take(&picked)), rejected, pruned))
    }
}

/// Converts a column whose type has changed since its rows failed. `CAST` alone would cut off fractions and times of day.
fn cast_exactly(column: &ArrayRef, field: &Field, rows: &[RowRef]) -> Result<ArrayRef> {
    let (name, from, to) = (field.name(), column.data_type(), field.data_type());
    let cast = conveyor_expr::cast(column, to, name);
    let mut unfit = cast.failures.first().map(|(row, error)| (*row, error.message.to_string()));
    if unfit.is_none() && from.is_primitive() && to.is_primitive() && !to.is_floating() {
        let back = conveyor_expr::cast(&cast.values, from, name).values;
        let changed =
            (0..column.len()).find(|&row| back.slice(row, 1).to_data() != column.slice(row, 1).to_data());
        unfit = changed.map(|row| (row, "its new type would change the value".to_owned()));
    }
    let Some((row, why)) = unfit else { return Ok(cast.values) };
    Err(Error::bad_input(
        codes::REPLAY_TYPE,
        format!("a dead letter's column `{name}` no longer fits: {why}"),
    )
    .in_split(&rows[row].split)
    .at_position(rows[row].position)
    .help("correct that value, or leave the row out with a condition"))
}

fn origin(rows: &[RowRef]) -> Origin {
    let one = |row: &RowRef| {
        let at = RowIds::Listed { at: vec![row.position].into(), sub: Some(vec![row.sub].into()) };
        Origin::new(row.source.clone(), row.split.clone(), at)
    };
    Origin::concat(&rows.iter().map(one).collect::<Vec<_>>())
}
