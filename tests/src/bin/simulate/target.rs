//! The simulated target system: staged rows, a table, and a ledger that fences by incarnation.
//!
//! It outlives all processes. Any request may fail, and a transaction may commit but lose its response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::AsArray;
use arrow::datatypes::{Int64Type, SchemaRef};
use async_trait::async_trait;
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{Committer, Refused, Sink, SinkConnector, SinkContext, Staging};
use conveyor_model::{Batch, Epoch, Error, Incarnation, Kind, PipelineId, Result, planted, simulation};

use crate::world::{record, violation, with};

/// Name of the connector.
pub(crate) const NAME: &str = "table";

static SPEC: ConnectorSpec = ConnectorSpec { name: NAME, doc: "A table of a simulation.", fields: &[] };

/// Split and id.
pub(crate) type Row = (i64, i64);

/// The system: a table for each pipeline.
#[derive(Default)]
pub(crate) struct Target {
    tables: BTreeMap<String, Table>,
    /// Requests that fail, per thousand.
    pub(crate) unkind: u64,
    /// An outage: all requests fail.
    pub(crate) away: bool,
    objects: u64,
}

/// A table.
#[derive(Default)]
pub(crate) struct Table {
    /// Objects that are not visible.
    staged: BTreeMap<String, Vec<Row>>,
    /// The rows in order, each with the epoch that wrote it.
    pub(crate) rows: Vec<(Epoch, Row)>,
    /// The incarnation and epoch of the last write.
    pub(crate) ledger: Option<(Incarnation, Epoch)>,
}

impl Target {
    /// The table of a pipeline.
    pub(crate) fn table(&mut self, pipeline: &PipelineId) -> &mut Table {
        self.tables.entry(pipeline.to_string()).or_default()
    }
}

impl Table {
    /// The transaction of an epoch.
    fn apply(&mut self, mine: Incarnation, epoch: Epoch, staged: &[StagedRef]) -> Result<Option<String>> {
        let fences = !planted("ledger-unfenced");
        if let Some((theirs, newest)) = self.ledger {
            if theirs > mine && fences {
                let why = format!("the ledger belongs to incarnation {theirs}");
                return Err(Error::new(Kind::Fenced, "ledger-fenced", why));
            }
            let own = fences || theirs == mine;
            if newest >= epoch && own && !planted("ledger-unread") {
                return Ok(None);
            }
        }
        let mut wrong = None;
        if self.ledger.is_some_and(|(theirs, newest)| theirs > mine || newest >= epoch) {
            wrong = Some(format!("epoch {epoch} of {mine} was applied after {:?}", self.ledger));
        }
        for object in staged {
            match self.staged.get(&object.staged) {
                Some(rows) => self.rows.extend(rows.iter().map(|row| (epoch, *row))),
                None => wrong = Some(format!("epoch {epoch} names {}, which was not staged", object.staged)),
            }
        }
        self.ledger = Some((mine, epoch));
        Ok(wrong)
    }
}

/// Opens sinks.
pub(crate) struct Tables;

#[async_trait]
impl SinkConnector for Tables {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn delivery(&self, _: &serde_json::Value) -> Delivery {
        Delivery::ExactlyOnce
    }

    fn check_schema(&self, _config: &serde_json::Value, _schema: &SchemaRef, _mode: Mode) -> Result<()> {
        Ok(())
    }

    async fn open(&self, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        Ok(Box::new(Writer { context, open: Vec::new(), bytes: 0 }))
    }

    async fn committer(&self, context: SinkContext, _: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(Applier(context)))
    }
}

/// A request to the system: it takes time, may fail, or may succeed without a response.
async fn request<T>(what: impl FnOnce(&mut Target) -> Result<T>) -> Result<T> {
    let down = |why: &str| Error::new(Kind::Unavailable, "target-down", why.to_owned());
    tokio::time::sleep(Duration::from_millis(simulation::below(8))).await;
    let (unkind, away) = with(|world| (world.target.unkind, world.target.away));
    if away || simulation::happens(unkind) {
        return Err(down("the target refused"));
    }
    let done = with(|world| what(&mut world.target));
    tokio::time::sleep(Duration::from_millis(simulation::below(8))).await;
    if simulation::happens(unkind) { Err(down("the target did not answer in time")) } else { done }
}

struct Writer {
    context: SinkContext,
    open: Vec<Row>,
    bytes: u64,
}

#[async_trait]
impl Sink for Writer {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        let splits = batch.rows().column(0).as_primitive::<Int64Type>().values();
        let ids = batch.rows().column(1).as_primitive::<Int64Type>().values();
        self.open.extend(splits.iter().copied().zip(ids.iter().copied()));
        self.bytes += 32 * batch.num_rows() as u64;
        Ok(Vec::new())
    }

    async fn prepare(&mut self, epoch: Epoch) -> Result<Vec<StagedRef>> {
        if self.open.is_empty() {
            return Ok(Vec::new());
        }
        let (rows, n) = (self.open.clone(), self.open.len() as u64);
        let (incarnation, subtask) = (self.context.incarnation, self.context.subtask);
        let pipeline = self.context.pipeline.clone();
        let staged = request(move |target| {
            target.objects += 1;
            let name = format!("{incarnation}-{subtask}-{epoch}-{}", target.objects);
            target.table(&pipeline).staged.insert(name.clone(), rows);
            Ok(name)
        });
        let staged = staged.await?;
        record(&format!("staged {staged} with {n} rows"));
        self.open.clear();
        Ok(vec![StagedRef { publish: staged.clone(), staged, rows: n, bytes: 16 * n }])
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

struct Applier(SinkContext);

#[async_trait]
impl Committer for Applier {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        request(|target| Ok(target.table(&self.0.pipeline).ledger.map(|(_, epoch)| epoch))).await
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _last: bool) -> Result<()> {
        let mine = self.0.incarnation;
        let mut wrong = None;
        let done = request(|target| {
            wrong = target.table(&self.0.pipeline).apply(mine, epoch, staged)?;
            Ok(())
        });
        let done = done.await;
        record(&format!("epoch {epoch} of incarnation {mine} at the target: {}", done.is_ok()));
        if let Some(wrong) = wrong {
            violation(wrong);
        }
        done
    }
}
