//! Operators that a chain calls more than once for a batch: lookups by key, and large results.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{DataType, Int64Type, SchemaRef};
use async_trait::async_trait;
use conveyor_model::connector::{ConnectorSpec, Registry};
use conveyor_model::dead_letter::RowError;
use conveyor_model::lookup::{KeyedTable, LookupConnector, LookupRequest};
use conveyor_model::plan::LookupPlan;
use conveyor_model::plan::Port;
use conveyor_model::service::ServiceRef;
use conveyor_model::step::{LookupResult, LookupStep, NamedExpr, OnMiss, Op};
use conveyor_model::transform::CallError;
use conveyor_model::{Error, Result};
use futures::executor::block_on;
use parking_lot::Mutex;

use crate::lookups::LookupTables;
use crate::operator::BuildContext;
use crate::operators::build;
use crate::operators::testing::*;

/// A table of all even numbers, in which each has its square. It cannot be loaded.
#[derive(Clone, Default)]
struct Squares {
    /// Keys that were asked for, in order.
    asked: Arc<Mutex<Vec<i64>>>,
    /// Number of queries that will still fail as unavailable.
    away: Arc<Mutex<u32>>,
    /// If it is set, the table is a service, which raises an exception for this key.
    raises: Arc<Mutex<Option<i64>>>,
}

static SPEC: ConnectorSpec = ConnectorSpec { name: "squares", doc: "For tests.", fields: &[] };

fn table() -> SchemaRef {
    schema(&[("k", DataType::Int64), ("square", DataType::Int64)])
}

#[async_trait]
impl LookupConnector for Squares {
    fn spec(&self) -> &'static ConnectorSpec {
        &SPEC
    }

    fn service(&self, _config: &serde_json::Value) -> Option<ServiceRef> {
        self.raises.lock().map(|_| ServiceRef::Named("squares".into()))
    }

    async fn discover(&self, _request: &LookupRequest) -> Result<SchemaRef> {
        Ok(table())
    }

    async fn load(&self, _request: &LookupRequest) -> Result<Vec<RecordBatch>> {
        Err(Error::runtime("endless", "there are too many numbers"))
    }

    async fn open_keyed(
        &self,
        _request: &LookupRequest,
        keys: &[String],
    ) -> Result<Option<Arc<dyn KeyedTable>>> {
        Ok((keys == ["k"]).then(|| Arc::new(self.clone()) as _))
    }
}

#[async_trait]
impl KeyedTable for Squares {
    fn concurrency(&self) -> usize {
        8
    }

    async fn call(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>, CallError> {
        let bad = *self.raises.lock();
        if keys.column(0).as_primitive::<Int64Type>().iter().any(|key| key == bad) {
            return Err(CallError::Raised(RowError::new("raised", "a traceback")));
        }
        self.find(keys).await.map_err(CallError::Failed)
    }

    async fn find(&self, keys: &RecordBatch) -> Result<Vec<RecordBatch>> {
        let away = std::mem::replace(&mut *self.away.lock(), 0);
        if away > 0 {
            *self.away.lock() = away - 1;
            return Err(Error::unavailable("away", "the table is away"));
        }
        let keys = keys.column(0).as_primitive::<Int64Type>().values();
        self.asked.lock().extend(keys);
        let even = || keys.iter().filter(|k| *k % 2 == 0);
        let columns = vec![ints(even().map(|k| Some(*k))), ints(even().map(|k| Some(k * k)))];
        Ok(vec![RecordBatch::try_new(table(), columns).expect("two columns")])
    }
}

fn lookup() -> LookupStep {
    LookupStep {
        table: "squares".into(),
        on: vec![("n".into(), "k".into())],
        select: vec![("square".into(), "square".into())],
        on_miss: OnMiss::Keep,
        result: LookupResult::Merge,
    }
}

async fn open(squares: &Squares, refresh_ms: Option<u64>, step: &LookupStep) -> Result<LookupTables> {
    let mut registry = Registry::default();
    registry.lookups.insert("squares", Arc::new(squares.clone()));
    let plan = LookupPlan {
        connector: "squares".into(),
        config: serde_json::Value::Null,
        declared: Vec::new(),
        projection: Vec::new(),
        schema: table(),
        refresh_ms,
    };
    LookupTables::open(&[("squares".to_owned(), plan)].into(), [step], &registry).await
}

fn chain(tables: &LookupTables, clock: &Arc<TestClock>) -> (crate::chain::Chain, SchemaRef) {
    let (input, output) =
        (schema(&[("n", DataType::Int64)]), schema(&[("n", DataType::Int64), ("square", DataType::Int64)]));
    let context = BuildContext {
        subtask: 0,
        parallelism: 1,
        lookups: tables,
        secrets: &OneKey,
        clock: clock.clone(),
        room: crate::state::MemoryBudget::default(),
    };
    let operator = build(&step(Op::Lookup(lookup()), &input, &output), &context).unwrap();
    (crate::chain::Chain::new([(crate::testing::info("lookup"), operator)]), input)
}

#[tokio::test(start_paused = true)]
async fn a_key_that_raises_fails_all_its_rows_and_is_asked_for_again() {
    let squares = Squares::default();
    *squares.raises.lock() = Some(4);
    let tables = open(&squares, None, &lookup()).await.unwrap();
    let (mut chain, input) = chain(&tables, &Arc::default());
    for (found, failed) in
        [(vec![None, Some(4), Some(36)], 2), (vec![None, Some(4), Some(16), Some(36), Some(16)], 0)]
    {
        let mut flow = crate::chain::Flow::default();
        let keys = ints([None, Some(2), Some(4), Some(6), Some(4)]);
        chain.push(Port::Main, batch(&input, vec![keys]));
        chain.resume(&mut flow).await.unwrap();
        let squares_found = flow.batches[0].rows().column(1).as_primitive::<Int64Type>();
        assert_eq!(squares_found.iter().collect::<Vec<_>>(), found);
        assert_eq!(flow.failed.iter().map(|(_, rows)| rows.errors.len()).sum::<usize>(), failed);
        *squares.raises.lock() = Some(-1);
    }
    assert_eq!(*squares.asked.lock(), [2, 6, 4]);
}

#[tokio::test(start_paused = true)]
async fn each_key_is_asked_for_once_until_its_answer_is_too_old() {
    let squares = Squares::default();
    *squares.away.lock() = 2;
    let tables = open(&squares, Some(1000), &lookup()).await.unwrap();
    assert!(!tables.has("squares"), "nothing is to be refreshed");
    let clock = Arc::new(TestClock::default());
    let (mut chain, input) = chain(&tables, &clock);
    for (rows, found, asked) in [
        (vec![Some(2), Some(3), None, Some(2)], vec![Some(4), None, None, Some(4)], vec![2, 3]),
        (vec![Some(3), Some(4), Some(2)], vec![None, Some(16), Some(4)], vec![2, 3, 4]),
    ] {
        let mut flow = crate::chain::Flow::default();
        chain.push(Port::Main, batch(&input, vec![ints(rows)]));
        chain.resume(&mut flow).await.unwrap();
        let squares_found = flow.batches[0].rows().column(1).as_primitive::<Int64Type>();
        assert_eq!(squares_found.iter().collect::<Vec<_>>(), found);
        assert_eq!(*squares.asked.lock(), asked);
    }
    clock.0.store(1_000_000, Ordering::Relaxed);
    chain.push(Port::Main, batch(&input, vec![ints([Some(4)])]));
    chain.resume(&mut crate::chain::Flow::default()).await.unwrap();
    assert_eq!(*squares.asked.lock(), [2, 3, 4, 4]);
    // Batches grow until they have twice as many new keys as the table answers at once.
    for round in 1..=6 {
        let keys = (0..chain.input_rows() as i64).map(|row| Some(1000 * round + row / 10));
        chain.push(Port::Main, batch(&input, vec![ints(keys)]));
        chain.resume(&mut crate::chain::Flow::default()).await.unwrap();
    }
    assert!((151..=160).contains(&chain.input_rows()), "{} rows with ten of each key", chain.input_rows());
}

#[tokio::test]
async fn a_table_that_does_not_answer_by_a_key_is_loaded() {
    let step = LookupStep { on: vec![("n".into(), "square".into())], ..lookup() };
    let error = open(&Squares::default(), None, &step).await.err().expect("it cannot be loaded");
    assert_eq!(error.code(), "endless");
}

#[test]
fn columns_that_are_too_much_at_once_are_made_in_parts() {
    let input = schema(&[("n", DataType::Int64)]);
    let output = schema(&[("n", DataType::Int64), ("t", DataType::Utf8View)]);
    let columns = vec![NamedExpr { name: "t".into(), expr: "repeat('x', n)".into() }];
    let lengths: Vec<i64> = (0..100).map(|n| if n == 7 { 1 << 40 } else { 2_000_000 }).collect();
    let rows = batch(&input, vec![ints(lengths.iter().copied().map(Some))]);
    let compute = step(Op::Compute { columns }, &input, &output);
    let mut chain = crate::chain::Chain::new([(crate::testing::info("c"), build_alone(&compute).unwrap())]);
    let mut flow = crate::chain::Flow::default();
    let (mut parts, mut positions, mut failed) = (0, Vec::new(), 0);
    chain.push(conveyor_model::plan::Port::Main, rows);
    loop {
        let has_more = block_on(chain.resume(&mut flow)).unwrap();
        // What is in memory together: one part, and the one that made it too much.
        let bytes: u64 = flow.batches.iter().map(|b| conveyor_model::credit::cost(b.rows())).sum();
        assert!(bytes <= 2 * conveyor_model::credit::MAX_WINDOW, "{bytes}");
        parts += 1;
        failed += flow.failed.iter().map(|(_, f)| f.errors.len()).sum::<usize>();
        for batch in std::mem::take(&mut flow).batches {
            positions.extend((0..batch.num_rows()).map(|row| batch.origin().get(row).position));
        }
        if !has_more {
            break;
        }
    }
    assert!(parts > 1);
    assert_eq!((positions.len(), failed), (99, 1));
    assert!(positions.is_sorted());
}
