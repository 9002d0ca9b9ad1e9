//! The sink with which a replay leaves rows in the inbox of an `aggregate`, `top` or `join`.

use std::sync::Arc;

use arrow::array::BooleanArray;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_engine::lookups::LookupTables;
use conveyor_engine::operator::{BuildContext, Emitter};
use conveyor_engine::state::MemoryBudget;
use conveyor_engine::{InboxRows, SystemClock, operators};
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::manifest::StagedRef;
use conveyor_model::origin::RowIds;
use conveyor_model::plan::{Delivery, Mode, Port};
use conveyor_model::sink::{Committer, Refused, Sink, SinkConnector, SinkContext, Staging};
use conveyor_model::state::StateRef;
use conveyor_model::step::Step;
use conveyor_model::{Batch, Epoch, Error, Origin, PipelineId, Result, Watermark};
use conveyor_objects::EnvSecrets;
use conveyor_store::Store;
use serde::{Deserialize, Serialize};

use crate::codes;

pub(super) static SPEC: ConnectorSpec =
    ConnectorSpec { name: "inbox", doc: "Rows for the state of a step.", fields: &[] };

/// The settings of the sink: a step's input, as of one checkpoint of the pipeline.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Input {
    pub(super) pipeline: PipelineId,
    pub(super) key: String,
    pub(super) step: Step,
    pub(super) is_right: bool,
    pub(super) watermark: Option<Watermark>,
    pub(super) open_at: Option<Epoch>,
}

pub(super) fn damaged(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::runtime(codes::REPLAY_CONFIG, "the plan of a replay is damaged").because(error)
}

impl Input {
    /// The rows that the step takes, and those that it fails. An empty instance of the step decides.
    pub(super) fn admit(&self, batch: &Batch) -> Result<(Batch, Refused)> {
        let rows = batch.num_rows();
        let (lookups, clock, room) =
            (&LookupTables::default(), Arc::new(SystemClock::new()), MemoryBudget::default());
        let context = BuildContext { subtask: 0, parallelism: 1, lookups, secrets: &EnvSecrets, clock, room };
        let numbers = Origin::new(
            "".into(),
            operators::labels::replayed("", 0).into(),
            RowIds::Listed { at: (0..rows as u64).collect(), sub: None },
        );
        let numbered = Batch::new(
            batch.rows().clone(),
            numbers.with_marks(self.watermark.map(|at| vec![at.0; rows].into())),
        );
        let (port, mut out) = (if self.is_right { Port::Right } else { Port::Main }, Emitter::default());
        operators::build(&self.step, &context)?.on_input(port, numbered, &mut out)?;
        let (mut taken, mut refused) = (vec![true; rows], Refused::new());
        for failed in out.take_failed() {
            refused.extend(
                failed
                    .errors
                    .into_iter()
                    .enumerate()
                    .map(|(at, error)| (failed.rows.origin().get(at).position as usize, error)),
            );
        }
        refused.iter().for_each(|(row, _)| taken[*row] = false);
        Ok((batch.filter(&BooleanArray::from(taken)).map_err(damaged)?, refused))
    }
}

/// The connector.
pub(super) struct Inboxes(pub(super) Arc<Store>);

struct Writer {
    store: Arc<Store>,
    input: Input,
    staged: Vec<StagedRef>,
}

impl Inboxes {
    fn writer(&self, context: SinkContext) -> Result<Box<Writer>> {
        let input = serde_json::from_value(context.config).map_err(damaged)?;
        Ok(Box::new(Writer { store: self.0.clone(), input, staged: Vec::new() }))
    }
}

#[async_trait]
impl SinkConnector for Inboxes {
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
        Ok(self.writer(context)?)
    }

    async fn committer(&self, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(self.writer(context)?)
    }
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let (batch, refused) = self.input.admit(&batch)?;
        if let rows @ 1.. = batch.num_rows() as u64 {
            let encoded = InboxRows { batch, open_at: self.input.open_at }.encode()?;
            let StateRef { key, sha256, bytes } =
                self.store.put_replayed_rows(&self.input.pipeline, encoded).await?;
            self.staged.push(StagedRef { staged: sha256, publish: key, rows, bytes });
        }
        Ok(refused)
    }

    async fn prepare(&mut self, _: Epoch) -> Result<Vec<StagedRef>> {
        Ok(std::mem::take(&mut self.staged))
    }

    fn bytes(&self) -> u64 {
        0
    }
}

#[async_trait]
impl Committer for Writer {
    /// It needs none, because the store adds an epoch's record only once.
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        Ok(None)
    }

    async fn commit(&mut self, _: Epoch, staged: &[StagedRef], _: bool) -> Result<()> {
        if staged.is_empty() {
            return Ok(());
        }
        let object = |rows: &StagedRef| StateRef {
            key: rows.publish.clone(),
            sha256: rows.staged.clone(),
            bytes: rows.bytes,
        };
        let record =
            [(conveyor_store::stored_state_key::parse(&self.input.key), staged.iter().map(object).collect())];
        self.store.add_replay_state(&self.input.pipeline, record.into()).await
    }
}
