//! A target with immediately visible writes gets an epoch's rows after the commit, atomically with its
//! ledger.

use std::sync::Arc;

use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use async_trait::async_trait;
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode, NodeOutput, Partition};
use conveyor_model::sink::{Committer, Refused, Sink, SinkConnector, SinkContext, Staging};
use conveyor_model::{Batch, Epoch, Error, Result};
use parking_lot::Mutex;

use crate::testing::plans::{World, plan};
use crate::{Metrics, Shutdown};

/// A table and its ledger, which change together.
#[derive(Clone, Default)]
struct Database {
    table: Arc<Mutex<(Vec<i64>, Option<Epoch>)>>,
    /// The next commit fails.
    breaks: Arc<Mutex<bool>>,
    /// It promises rollbacks, which its committer cannot do.
    promises_rollback: bool,
}

/// A subtask that writes, or the committer.
struct Client {
    database: Database,
    staging: Arc<dyn Staging>,
    rows: Vec<Batch>,
}

static SPEC: ConnectorSpec = ConnectorSpec { name: "database", doc: "For tests.", fields: &[] };

impl Database {
    fn client(&self, staging: Arc<dyn Staging>) -> Client {
        Client { database: self.clone(), staging, rows: Vec::new() }
    }
}

#[async_trait]
impl SinkConnector for Database {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn delivery(&self, _: &serde_json::Value) -> Delivery {
        Delivery::ExactlyOnce
    }

    fn check_schema(&self, _: &serde_json::Value, _: &arrow::datatypes::SchemaRef, _: Mode) -> Result<()> {
        Ok(())
    }

    fn can_roll_back(&self, _: &serde_json::Value) -> bool {
        self.promises_rollback
    }

    async fn open(&self, _: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Sink>> {
        Ok(Box::new(self.client(staging)))
    }

    async fn committer(&self, _: SinkContext, staging: Arc<dyn Staging>) -> Result<Box<dyn Committer>> {
        Ok(Box::new(self.client(staging)))
    }
}

#[async_trait]
impl Sink for Client {
    async fn write(&mut self, batch: Batch) -> Result<Refused> {
        self.rows.push(batch);
        Ok(Refused::new())
    }

    async fn prepare(&mut self, _epoch: Epoch) -> Result<Vec<StagedRef>> {
        let rows: Vec<_> = std::mem::take(&mut self.rows).iter().map(|batch| batch.rows().clone()).collect();
        Ok(if rows.is_empty() { Vec::new() } else { vec![self.staging.put(&rows).await?] })
    }

    fn bytes(&self) -> u64 {
        0
    }
}

#[async_trait]
impl Committer for Client {
    async fn ledger(&mut self) -> Result<Option<Epoch>> {
        Ok(self.database.table.lock().1)
    }

    async fn commit(&mut self, epoch: Epoch, staged: &[StagedRef], _last: bool) -> Result<()> {
        let mut new = Vec::new();
        for one in staged {
            for rows in self.staging.get(one).await? {
                new.extend(rows.column(0).as_primitive::<Int64Type>().values().iter().copied());
            }
        }
        if std::mem::take(&mut *self.database.breaks.lock()) {
            return Err(Error::runtime("database-broke", "the connection broke for good"));
        }
        let mut database = self.database.table.lock();
        if database.1 < Some(epoch) {
            database.0.extend(new);
            database.1 = Some(epoch);
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_wait_outside_the_target_until_their_commit() {
    let world = World::new(2, 500, 10);
    let database = Database::default();
    let mut plan = plan(Mode::Job);
    let (source, sink) = (plan.source("src", 2, None), plan.sink("out", 2));
    plan.edge(source, sink, Partition::RoundRobin);
    plan.0.checkpoint_interval_ms = 1;
    let NodeOutput::Sink(out) = &mut plan.0.nodes[1].output else { unreachable!("it is a sink") };
    out.connector = "database".into();
    let plan = Arc::new(plan.0);
    let run = async || {
        let mut components = world.components();
        components.registry.sinks.insert("database", Arc::new(database.clone()));
        let log = world.log.clone();
        let metrics = Arc::new(Metrics::new(&plan));
        crate::run(plan.clone(), 1, log, components, world.config.clone(), metrics, Shutdown::default()).await
    };
    *database.breaks.lock() = true;
    let error = run().await.expect_err("an epoch is committed and not in the database");
    assert_eq!(error.code(), "database-broke");
    assert!(
        run().await.expect("the job ends").finished,
        "the next start has what was staged by the one before"
    );
    let mut rows = database.table.lock().0.clone();
    rows.sort_unstable();
    let mut expected: Vec<i64> = world.expected(|_| true).into_iter().map(|(_, id)| id).collect();
    expected.sort_unstable();
    assert_eq!(rows, expected, "every row once");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_does_not_start_without_the_rollbacks_that_it_promises() {
    let world = World::new(1, 10, 10);
    let database = Database { promises_rollback: true, ..Database::default() };
    let mut plan = plan(Mode::Job);
    let source = plan.source("src", 1, None);
    let sink = plan.sink("out", 1);
    plan.edge(source, sink, Partition::RoundRobin);
    let NodeOutput::Sink(out) = &mut plan.0.nodes[1].output else { unreachable!("it is a sink") };
    out.connector = "database".into();
    let plan = Arc::new(plan.0);
    let mut components = world.components();
    components.registry.sinks.insert("database", Arc::new(database.clone()));
    let log = world.log.clone();
    let metrics = Arc::new(Metrics::new(&plan));
    let run = crate::run(plan, 1, log, components, world.config.clone(), metrics, Shutdown::default());
    let error = run.await.expect_err("a rollback would leave its rows");
    assert!(error.to_string().contains("lacks the ability `Revertible`"), "{error}");
    assert!(database.table.lock().0.is_empty());
}
