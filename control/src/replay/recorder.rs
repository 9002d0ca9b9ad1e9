//! The sinks and the dead-letter queue of a dry run. They count rows, and keep a few.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_api::repair::{Preview, PreviewFailure, PreviewOutput};
use conveyor_api::rows::Rows;
use conveyor_engine::carries_dead_letters;
use conveyor_model::connector::{ConnectorSpec, Registry};
use conveyor_model::dead_letter::{DeadLetterContext, DeadLetterQueue, DeadLetters, DeadRows};
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode, NodeOutput, Plan};
use conveyor_model::sink::{Committer, Refused, Sink, SinkConnector, SinkContext, Staging};
use conveyor_model::{Batch, Epoch, Incarnation, Life, PipelineId, Result};
use parking_lot::Mutex;

use super::inbox_sink::Input;
use crate::answer::{MAX_BYTES, Table, json};

/// Rows that are shown of each kind.
pub(super) const SHOWN: usize = 5;

static SPEC: ConnectorSpec = ConnectorSpec { name: "dry-run", doc: "Counts rows.", fields: &[] };

#[derive(Clone)]
pub(super) struct Recorder {
    pub(super) preview: Arc<Mutex<Preview>>,
    /// The sink that it stands for.
    sink: Arc<str>,
    /// If that is an inbox.
    input: Option<Input>,
}

/// Fills a sample with the first rows of a batch, if they have its columns.
pub(super) fn add_to_sample(sample: &mut Rows, rows: &RecordBatch) {
    if sample.truncated {
        return;
    }
    let mut table = Table::new(rows.schema_ref(), SHOWN - sample.rows.len());
    table.add(rows);
    if sample.rows.is_empty() {
        *sample = table.answer;
    } else if sample.columns == table.answer.columns
        && json([&sample.rows, &table.answer.rows]).len() <= MAX_BYTES
    {
        sample.rows.extend(table.answer.rows);
        sample.truncated = table.answer.truncated;
    } else {
        sample.truncated = true;
    }
}

pub(super) fn add_failures(preview: &mut Preview, step: &str, code: &str, message: &str, rows: usize) {
    let known = preview.failures.iter().position(|known| known.step == step && known.code == code);
    let at = known.unwrap_or_else(|| {
        let mut new = PreviewFailure::default();
        (new.step, new.code, new.message) = (step.to_owned(), code.to_owned(), message.to_owned());
        preview.failures.push(new);
        preview.failures.len() - 1
    });
    preview.failures[at].rows += rows as u64;
}

impl Recorder {
    /// Takes the place of all sinks of a plan, when that runs with this registry.
    pub(super) fn new(mut preview: Preview, plan: &mut Plan, registry: &mut Registry) -> Self {
        for node in &mut plan.nodes {
            let NodeOutput::Sink(sink) = &mut node.output else { continue };
            (sink.connector, sink.delivery) = (SPEC.name.to_owned(), Delivery::ExactlyOnce);
            let is_listed = preview.outputs.iter().any(|output| output.sink == sink.name);
            if !is_listed && !plan.edges.iter().any(|edge| edge.to == node.id && carries_dead_letters(edge)) {
                let mut output = PreviewOutput::default();
                output.sink.clone_from(&sink.name);
                preview.outputs.push(output);
            }
        }
        let recorder = Self { preview: Arc::new(Mutex::new(preview)), sink: "".into(), input: None };
        registry.add_sink(recorder.clone());
        recorder
    }
}

#[async_trait]
impl SinkConnector for Recorder {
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
        Ok(Box::new(Self {
            sink: context.name,
            input: serde_json::from_value(context.config).ok(),
            ..self.clone()
        }))
    }

    async fn committer(&self, _: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Sink for Recorder {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let (batch, refused) = match &self.input {
            Some(input) => input.admit(&batch)?,
            None => (batch, Refused::new()),
        };
        if let Some(output) = self.preview.lock().outputs.iter_mut().find(|output| *output.sink == *self.sink)
        {
            output.rows += batch.num_rows() as u64;
            add_to_sample(&mut output.sample, batch.rows());
        }
        Ok(refused)
    }

    async fn prepare(&mut self, _: Epoch) -> Result<Vec<StagedRef>> {
        Ok(Vec::new())
    }

    fn bytes(&self) -> u64 {
        0
    }
}

#[async_trait]
impl Committer for Recorder {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        Ok(None)
    }

    async fn commit(&mut self, _: Epoch, _: &[StagedRef], _: bool) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl DeadLetterQueue for Recorder {
    fn writer(&self, _: DeadLetterContext) -> Box<dyn DeadLetters> {
        Box::new(self.clone())
    }

    async fn publish(&self, _: Epoch, _: &[StagedRef]) -> Result<()> {
        Ok(())
    }

    async fn sweep(&self, _: &PipelineId, _: &Life, _: Incarnation) -> Result<()> {
        Ok(())
    }
}

#[async_trait]
impl DeadLetters for Recorder {
    async fn write(
        &mut self,
        _: &str,
        name: &str,
        rows: DeadRows,
        _: Option<Vec<Option<i64>>>,
    ) -> Result<()> {
        let errors = match rows {
            DeadRows::Raw(all) => all.into_iter().map(|one| one.error).collect(),
            DeadRows::Typed { errors, .. } => errors,
        };
        let mut preview = self.preview.lock();
        errors.iter().for_each(|error| add_failures(&mut preview, name, &error.code, &error.message, 1));
        Ok(())
    }

    async fn stage(&mut self, _: Epoch) -> Result<Vec<StagedRef>> {
        Ok(Vec::new())
    }
}
