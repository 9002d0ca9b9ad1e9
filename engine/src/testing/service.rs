//! A service that acts as a transform and as a keyed lookup, with latency, exceptions, crashes and outages.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{AsArray as _, RecordBatch, UInt32Array};
use arrow::datatypes::{Int64Type, SchemaRef};
use async_trait::async_trait;
use conveyor_model::connector::ConnectorSpec;
use conveyor_model::dead_letter::RowError;
use conveyor_model::lookup::{KeyedTable, LookupConnector, LookupRequest};
use conveyor_model::service::ServiceRef;
use conveyor_model::step::Op;
use conveyor_model::transform::{
    Answer, CallError, Described, Limits, RemoteStep, Transform, TransformConnector, TransformContext,
    TransformRequest,
};
use conveyor_model::{Batch, Error, Result};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{ids, schema};

static SPEC: ConnectorSpec = ConnectorSpec { name: "service", doc: "For tests.", fields: &[] };

/// The limits of the transform.
pub(crate) const LIMITS: Limits = Limits { calls: 4, bytes: 1 << 20, rows: 1000 };
/// How long the service is down after a crash.
const RESTART: Duration = Duration::from_millis(200);

type FailedRows = Vec<(u32, RowError)>;

/// What the transform does with a row.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Fate {
    Copies(usize),
    Fail,
    Raise,
    Crash,
    /// The call fails for good, whatever its rows.
    Refuse,
}

/// The service's behaviour, and what it has seen.
pub(crate) struct ServiceState {
    pub(crate) fate: fn(i64) -> Fate,
    /// The time of a call, by its number.
    pub(crate) latency_ms: fn(u64) -> u64,
    pub(crate) down_until: Option<Instant>,
    pub(crate) crashes: u32,
    pub(crate) calls: u64,
    in_flight: usize,
    pub(crate) most_in_flight: usize,
}

pub(crate) struct Service(pub(crate) Mutex<ServiceState>);

impl Default for Service {
    fn default() -> Self {
        Self(Mutex::new(ServiceState {
            fate: |_| Fate::Copies(1),
            latency_ms: |_| 20,
            down_until: None,
            crashes: 0,
            calls: 0,
            in_flight: 0,
            most_in_flight: 0,
        }))
    }
}

impl Service {
    /// The step that calls it.
    pub(crate) fn step() -> Op {
        let (config, reads) = (serde_json::Value::Null, vec!["id".into(), "t".into()]);
        RemoteStep { connector: "service".into(), config, reads, output: schema() }.into()
    }

    /// Loses the calls in flight, and restarts.
    pub(crate) fn kill(&self) {
        let mut state = self.0.lock();
        state.crashes += 1;
        state.down_until = Some(Instant::now() + RESTART);
    }

    /// Takes the time of a call; returns whether the service has survived it.
    async fn serve(&self) -> Result<bool> {
        let (crashes, latency_ms) = {
            let mut state = self.0.lock();
            if state.down_until.is_some_and(|until| Instant::now() < until) {
                return Err(Error::unavailable("service-down", "connection refused"));
            }
            state.calls += 1;
            state.in_flight += 1;
            state.most_in_flight = state.most_in_flight.max(state.in_flight);
            (state.crashes, (state.latency_ms)(state.calls))
        };
        sleep(Duration::from_millis(latency_ms)).await;
        let mut state = self.0.lock();
        state.in_flight -= 1;
        Ok(state.crashes == crashes)
    }

    /// The input row of each output row, and the rows that fail.
    async fn answer(&self, ids: Vec<i64>) -> Result<(Vec<u32>, FailedRows), CallError> {
        let lost = || CallError::Lost(RowError::new("crashed", "the service died"));
        if !self.serve().await.map_err(CallError::Failed)? {
            return Err(lost());
        }
        let fate = self.0.lock().fate;
        let (mut from, mut failed) = (Vec::new(), Vec::new());
        for (row, id) in (0..).zip(ids) {
            match fate(id) {
                Fate::Copies(copies) => from.extend(std::iter::repeat_n(row, copies)),
                Fate::Fail => failed.push((row, RowError::new("failed", "a bad row"))),
                Fate::Raise => return Err(CallError::Raised(RowError::new("raised", "a traceback"))),
                Fate::Crash => {
                    self.kill();
                    return Err(lost());
                }
                Fate::Refuse => return Err(CallError::Failed(Error::bad_input("refused", "no transform"))),
            }
        }
        Ok((from, failed))
    }
}

#[async_trait]
impl Transform for Service {
    fn limits(&self) -> Limits {
        LIMITS
    }

    async fn call(&self, rows: &Batch) -> Result<Answer, CallError> {
        assert!(rows.num_rows() <= LIMITS.rows);
        let (from, failed) = self.answer(ids(rows)).await?;
        let from = UInt32Array::from(from);
        let output = rows.take(&from).expect("the rows are there").rows().clone();
        Ok(Answer { rows: vec![(output, from)], failed })
    }
}

#[async_trait]
impl KeyedTable for Service {
    async fn find(&self, _keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        Err(Error::runtime("test", "a service gets `call`"))
    }

    /// It has no rows.
    async fn call(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>, CallError> {
        self.answer(keys.column(0).as_primitive::<Int64Type>().values().to_vec()).await.map(|_| Vec::new())
    }
}

#[derive(Clone)]
pub(crate) struct ServiceConnector(pub(crate) Arc<Service>);

fn unplanned() -> Error {
    Error::runtime("test", "tests make their plans by hand")
}

#[async_trait]
impl TransformConnector for ServiceConnector {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn service(&self, _config: &serde_json::Value) -> Option<ServiceRef> {
        Some(ServiceRef::Named("test".into()))
    }

    async fn describe(&self, _request: &TransformRequest) -> Result<Described> {
        Err(unplanned())
    }

    async fn open(&self, _context: TransformContext) -> Result<Arc<dyn Transform>> {
        Ok(self.0.clone())
    }
}

#[async_trait]
impl LookupConnector for ServiceConnector {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn service(&self, config: &serde_json::Value) -> Option<ServiceRef> {
        TransformConnector::service(self, config)
    }

    fn as_transform(&self) -> Option<Arc<dyn TransformConnector>> {
        Some(Arc::new(self.clone()))
    }

    async fn discover(&self, _request: &LookupRequest) -> Result<SchemaRef> {
        Err(unplanned())
    }

    async fn load(&self, _request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        Err(unplanned())
    }

    async fn open_keyed(
        &self,
        _request: &LookupRequest,
        _keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        Ok(Some(self.0.clone()))
    }
}
