//! A replayable source: rows in splits, read from any position, some of them broken.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use async_trait::async_trait;
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::dead_letter::{Rejected, RowError};
use conveyor_model::origin::{Origin, RowIds};
use conveyor_model::source::{
    DiscoverRequest, Discovered, Pushdown, Read, SavedRecords, Source, SourceConnector, SourceContext,
    SourceRows,
};
use conveyor_model::{Batch, Error, Position, Positions, Result, RowRef, SplitState, simulation};
use serde::{Deserialize, Serialize};

use crate::target::Row;

/// Name of the connector.
pub(crate) const NAME: &str = "rows";

static SPEC: ConnectorSpec = ConnectorSpec { name: NAME, doc: "Rows of a simulation.", fields: &[] };

/// The source's settings, which define its rows.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Input {
    pub(crate) splits: i64,
    pub(crate) rows: i64,
    pub(crate) batch: i64,
    /// Longest time for a batch.
    pub(crate) pace: Duration,
    /// Splits hold back the watermark before their first read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lists_splits: bool,
}

impl Input {
    /// An input whose size is chosen by the seed.
    pub(crate) fn any() -> Self {
        Self {
            splits: 2 + simulation::below(3) as i64,
            rows: 60 + simulation::below(90) as i64,
            batch: 8 + simulation::below(20) as i64,
            pace: Duration::from_millis(150 + simulation::below(250)),
            lists_splits: false,
        }
    }

    /// All rows with one of these fates, in order.
    pub(crate) fn rows_with(&self, fates: &[Fate]) -> Vec<Row> {
        let ids = (0..self.rows).filter(|id| fates.contains(&fate(*id)));
        (0..self.splits).flat_map(|split| ids.clone().map(move |id| (split, id))).collect()
    }
}

/// A row's expected outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Into the output.
    Written,
    /// A dead letter of the source.
    Broken,
    /// A dead letter of the validation rule.
    Invalid,
    /// Filtered as a duplicate.
    Repeated,
}

/// The fate of a row.
pub(crate) fn fate(id: i64) -> Fate {
    match id {
        _ if id % 29 == 3 => Fate::Broken,
        _ if id % 31 == 8 => Fate::Invalid,
        _ if repeats(id) => Fate::Repeated,
        _ => Fate::Written,
    }
}

/// A row that repeats the key of one some batches before it, if that one was not broken.
fn repeats(id: i64) -> bool {
    id % 7 == 5 && id >= 40 && !matches!(id - 40, before if before % 29 == 3 || before % 31 == 8)
}

/// The key of a row: unique, unless it repeats an earlier one.
pub(crate) fn key(split: i64, id: i64) -> i64 {
    let of = if repeats(id) && !repeats(id - 40) { id - 40 } else { id };
    split * 1_000_000 + of
}

/// Columns of the rows.
pub(crate) fn schema() -> SchemaRef {
    let time = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    Arc::new(Schema::new(vec![
        Field::new("split", DataType::Int64, false),
        Field::new("id", DataType::Int64, false),
        Field::new("key", DataType::Int64, false),
        Field::new("t", time, false),
    ]))
}

/// Opens the source.
pub(crate) struct Rows;

#[async_trait]
impl SourceConnector for Rows {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    async fn discover(&self, _request: &DiscoverRequest) -> Result<Discovered> {
        let (schema, notes) = (schema(), Vec::new());
        Ok(Discovered { schema, projection: false, predicate: Pushdown::No, notes })
    }

    async fn open(&self, context: SourceContext, _: Option<SavedRecords>) -> Result<Box<dyn Source>> {
        let input: Input = serde_json::from_value(context.config.clone()).map_err(|e| {
            Error::bad_input("simulation", "these are no settings of the simulation's source").because(e)
        })?;
        let mine = |s: &i64| s.rem_euclid(i64::from(context.parallelism)) == i64::from(context.subtask);
        let at = |name: &str| context.restore.get(name).and_then(|s| s.position.0.as_i64()).unwrap_or(0);
        let splits = (0..input.splits).filter(mine).map(|s| (s, at(&name(s)))).collect();
        Ok(Box::new(Reader {
            input,
            name: context.name,
            splits,
            next: 0,
            opened: Positions::new(),
            draining: false,
        }))
    }
}

fn name(split: i64) -> String {
    format!("split-{split}")
}

struct Reader {
    input: Input,
    name: Arc<str>,
    splits: BTreeMap<i64, i64>,
    next: usize,
    opened: Positions,
    draining: bool,
}

impl Reader {
    /// The split whose turn it is, if there is more to read.
    fn turn(&mut self) -> Option<i64> {
        let rows = self.input.rows;
        let open: Vec<i64> = self.splits.iter().filter(|(_, at)| **at < rows).map(|(s, _)| *s).collect();
        self.next += 1;
        (!open.is_empty() && !self.draining).then(|| open[self.next % open.len()])
    }
}

#[async_trait]
impl Source for Reader {
    fn schema(&self) -> SchemaRef {
        schema()
    }

    async fn read(&mut self) -> Result<Read> {
        tokio::time::sleep(self.input.pace.mul_f64(simulation::below(1000) as f64 / 1000.0)).await;
        let Some(split) = self.turn() else { return Ok(Read::End) };
        let from = self.splits[&split];
        let to = (from + 1 + simulation::below(self.input.batch as u64) as i64).min(self.input.rows);
        self.splits.insert(split, to);
        let done = to == self.input.rows;
        let state = SplitState { position: Position(to.into()), done, event_time_max_us: None };
        self.opened.insert(name(split), state);
        let text: Arc<str> = name(split).into();
        let rejected = (from..to).filter(|id| fate(*id) == Fate::Broken).map(|id| Rejected {
            row: RowRef { source: self.name.clone(), split: text.clone(), position: id as u64, sub: 0 },
            error: RowError::new("broken-row", "the record is broken"),
            bytes: format!("{split} {id}").into_bytes(),
        });
        let rejected = rejected.collect();
        let batch = batch(&self.name, &text, split, from..to)?;
        Ok(Read::Rows(SourceRows { batch, split: text, rejected, pruned: 0, bytes: 32 * (to - from) as u64 }))
    }

    fn positions(&self) -> Positions {
        self.opened.clone()
    }

    fn unopened_event_time_us(&self) -> Option<i64> {
        let unopened = self.splits.iter().filter(|(split, _)| !self.opened.contains_key(&name(**split)));
        unopened.map(|(_, next)| next * 1000).min().filter(|_| self.input.lists_splits)
    }

    fn drain(&mut self) {
        self.draining = true;
    }
}

fn batch(source: &Arc<str>, name: &Arc<str>, split: i64, ids: std::ops::Range<i64>) -> Result<Batch> {
    let good: BooleanArray = ids.clone().map(|id| Some(fate(id) != Fate::Broken)).collect();
    let times: Vec<i64> = ids.clone().collect();
    rows(source, name, split, ids.start, &times, &|id| key(split, id))?.filter(&good).map_err(unfit)
}

fn unfit(error: arrow::error::ArrowError) -> Error {
    Error::runtime("simulation", "rows do not fit their schema").because(error)
}

/// Rows of a split from `first` on, with these event times in milliseconds.
pub(crate) fn rows(
    source: &Arc<str>,
    name: &Arc<str>,
    split: i64,
    first: i64,
    times_ms: &[i64],
    key: &dyn Fn(i64) -> i64,
) -> Result<Batch> {
    let ids = first..first + times_ms.len() as i64;
    let all = |of: &dyn Fn(i64) -> i64| Int64Array::from_iter_values(ids.clone().map(of));
    let times = TimestampMicrosecondArray::from_iter_values(times_ms.iter().map(|ms| ms * 1000));
    let columns: Vec<ArrayRef> = vec![
        Arc::new(all(&|_| split)),
        Arc::new(all(&|id| id)),
        Arc::new(all(key)),
        Arc::new(times.with_timezone("UTC")),
    ];
    let rows = RecordBatch::try_new(schema(), columns).map_err(unfit)?;
    let at = RowIds::Range { start: first as u64, len: rows.num_rows() };
    Ok(Batch::new(rows, Origin::new(source.clone(), name.clone(), at)))
}
