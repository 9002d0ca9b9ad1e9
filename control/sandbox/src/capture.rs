//! Sinks and a dead-letter queue that keep what is committed in memory, exactly once.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_model::connector::{ConnectorSpec, Registry};
use conveyor_model::dead_letter::{DeadLetterContext, DeadLetterQueue, DeadLetters, DeadRows, RowError};
use conveyor_model::facts::PlanFacts;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode, NodeOutput, Plan};
use conveyor_model::sink::{Committer, Refused, Sink, SinkConnector, SinkContext, Staging};
use conveyor_model::{Batch, Epoch, Error, Incarnation, Life, PipelineId, Result, RowRef};
use parking_lot::Mutex;

use crate::{SPEC, codes};

/// Most rows that one sink, or the dead-letter queue, takes.
const MAX_ROWS: usize = 10_000_000;
/// Estimated overhead of a value that is printed, or is part of a dead letter.
const VALUE_BYTES: usize = 128;

/// The output of a pipeline. It is also its [`DeadLetterQueue`]. Clones share their content.
#[derive(Clone, Default)]
pub struct Capture {
    sinks: Arc<Mutex<BTreeMap<String, Shared<Batch>>>>,
    letters: Shared<Letter>,
    /// See [`Capture::keeping`].
    max_bytes: Option<usize>,
}

/// A dead letter.
#[derive(Debug, Clone)]
pub struct Letter {
    /// The id of the step at which the row failed.
    pub step: String,
    /// That step's display name.
    pub name: String,
    /// Why it failed.
    pub error: RowError,
    /// The row's identity.
    pub origin: RowRef,
    /// The row; `None` for a record that could not be parsed.
    pub row: Option<RecordBatch>,
    /// A record that could not be parsed; otherwise empty.
    pub bytes: Vec<u8>,
}

impl Capture {
    /// Keeps about this many bytes for each sink and for the dead letters, and only counts further rows.
    pub(crate) fn keeping(max_bytes: usize) -> Self {
        Self { max_bytes: Some(max_bytes), ..Self::default() }
    }

    /// How many rows were written to a sink, whether they are kept or not.
    pub fn row_count(&self, sink: &str) -> usize {
        self.sink(sink).target.lock().rows
    }

    /// The same for dead letters.
    pub fn dead_letter_count(&self) -> usize {
        self.letters.lock().rows
    }

    /// Makes all sinks of a plan write here, when it runs with this registry.
    pub fn replace_sinks(&self, plan: &mut Plan, registry: &mut Registry) {
        registry.add_sink(self.clone());
        // There is no earlier output to replace or protect, so rows are shown even if others fail.
        plan.facts = PlanFacts { is_script: plan.facts.is_script, ..PlanFacts::default() };
        for node in &mut plan.nodes {
            if let NodeOutput::Sink(sink) = &mut node.output {
                (sink.connector, sink.delivery) = (SPEC.name.to_owned(), Delivery::ExactlyOnce);
            }
        }
    }

    /// The committed rows of a sink, by epoch and in the order in which each subtask wrote them.
    pub fn rows(&self, sink: &str) -> Vec<(Epoch, Batch)> {
        self.sink(sink).target.lock().published.clone()
    }

    /// The committed dead letters.
    pub fn dead_letters(&self) -> Vec<Letter> {
        self.letters.lock().published.iter().map(|(_, letter)| letter.clone()).collect()
    }

    fn sink(&self, name: &str) -> Writer<Batch> {
        Writer::new(self.sinks.lock().entry(name.to_owned()).or_default(), self.max_bytes)
    }
}

/// The memory of a batch, or its size when it is printed if that is more: rows can share their text.
fn memory(batch: &Batch) -> usize {
    let rows = batch.rows();
    let texts = rows.columns().iter().filter_map(|column| column.as_string_view_opt());
    let text: usize = texts.map(|column| column.total_buffer_bytes_used()).sum();
    rows.get_array_memory_size().max(text) + rows.num_rows() * (rows.num_columns() + 1) * VALUE_BYTES
}

type Shared<T> = Arc<Mutex<Target<T>>>;

struct Target<T> {
    staged: BTreeMap<String, Vec<T>>,
    published: Vec<(Epoch, T)>,
    ledger: Option<Epoch>,
    /// How many objects were ever staged.
    objects: u64,
    /// How many rows were ever written.
    rows: usize,
    /// The memory that they took.
    bytes: usize,
}

impl<T> Default for Target<T> {
    fn default() -> Self {
        Self { staged: BTreeMap::new(), published: Vec::new(), ledger: None, objects: 0, rows: 0, bytes: 0 }
    }
}

impl<T> Target<T> {
    /// Idempotent, because a published object is no longer staged.
    fn publish(&mut self, epoch: Epoch, staged: &[StagedRef]) {
        let items = staged.iter().filter_map(|object| self.staged.remove(&object.staged)).flatten();
        self.published.extend(items.map(|item| (epoch, item)));
        self.ledger = self.ledger.max(Some(epoch));
    }
}

struct Writer<T> {
    target: Shared<T>,
    open: Vec<T>,
    open_rows: u64,
    max_bytes: Option<usize>,
}

impl<T> Writer<T> {
    fn new(target: &Shared<T>, max_bytes: Option<usize>) -> Self {
        Self { target: target.clone(), open: Vec::new(), open_rows: 0, max_bytes }
    }

    /// Counts rows, and says whether to keep them.
    fn count(&mut self, rows: usize, bytes: usize) -> Result<bool> {
        let mut target = self.target.lock();
        target.rows += rows;
        self.open_rows += rows as u64;
        if let Some(max_bytes) = self.max_bytes {
            let has_room = target.bytes < max_bytes;
            target.bytes = target.bytes.saturating_add(bytes);
            return Ok(has_room);
        }
        if target.rows > MAX_ROWS {
            let message = format!("the output has more than {MAX_ROWS} rows, too many to keep in memory");
            return Err(Error::runtime(codes::TEST_ABORTED, message).help("give fewer rows"));
        }
        Ok(true)
    }

    fn close(&mut self) -> Vec<StagedRef> {
        if self.open.is_empty() && self.open_rows == 0 {
            return Vec::new();
        }
        let mut target = self.target.lock();
        target.objects += 1;
        let staged = target.objects.to_string();
        target.staged.insert(staged.clone(), std::mem::take(&mut self.open));
        vec![StagedRef {
            publish: staged.clone(),
            staged,
            rows: std::mem::take(&mut self.open_rows),
            bytes: 0,
        }]
    }
}

#[async_trait]
impl SinkConnector for Capture {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn delivery(&self, _: &serde_json::Value) -> Delivery {
        Delivery::ExactlyOnce
    }

    fn check_schema(&self, _: &serde_json::Value, _: &SchemaRef, _: Mode) -> Result<()> {
        Ok(())
    }

    async fn open(&self, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        Ok(Box::new(self.sink(&context.name)))
    }

    async fn committer(&self, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(self.sink(&context.name)))
    }
}

#[async_trait]
impl Sink for Writer<Batch> {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        if self.count(batch.num_rows(), memory(&batch))? {
            self.open.push(batch);
        }
        Ok(Refused::new())
    }

    async fn prepare(&mut self, _: Epoch) -> Result<Vec<StagedRef>> {
        Ok(self.close())
    }

    fn bytes(&self) -> u64 {
        0
    }
}

#[async_trait]
impl Committer for Writer<Batch> {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        Ok(self.target.lock().ledger)
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _: bool) -> Result<()> {
        self.target.lock().publish(epoch, staged);
        Ok(())
    }
}

#[async_trait]
impl DeadLetterQueue for Capture {
    fn writer(&self, _: DeadLetterContext) -> Box<dyn DeadLetters> {
        Box::new(Writer::new(&self.letters, self.max_bytes))
    }

    async fn publish(&self, epoch: Epoch, staged: &[StagedRef]) -> Result<()> {
        self.letters.lock().publish(epoch, staged);
        Ok(())
    }

    async fn sweep(&self, _: &PipelineId, _: &Life, _: Incarnation) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl DeadLetters for Writer<Letter> {
    async fn write(
        &mut self,
        step: &str,
        name: &str,
        rows: DeadRows,
        _: Option<Vec<Option<i64>>>,
    ) -> Result<()> {
        let bytes = match &rows {
            DeadRows::Raw(all) => all.iter().map(|one| one.bytes.len()).sum(),
            DeadRows::Typed { rows, .. } => memory(rows),
        };
        if !self.count(rows.len(), bytes + rows.len() * (size_of::<Letter>() + VALUE_BYTES))? {
            return Ok(());
        }
        let letter = |error, origin, row| Letter {
            step: step.to_owned(),
            name: name.to_owned(),
            error,
            origin,
            row,
            bytes: Vec::new(),
        };
        match rows {
            DeadRows::Raw(all) => self.open.extend(
                all.into_iter().map(|one| Letter { bytes: one.bytes, ..letter(one.error, one.row, None) }),
            ),
            DeadRows::Typed { rows, errors } => {
                for (row, error) in errors.into_iter().enumerate() {
                    self.open.push(letter(error, rows.origin().get(row), Some(rows.rows().slice(row, 1))));
                }
            }
        }
        Ok(())
    }

    async fn stage(&mut self, _: Epoch) -> Result<Vec<StagedRef>> {
        Ok(self.close())
    }
}
