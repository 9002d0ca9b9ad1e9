//! Sources, side effects, lookups and sinks.

use std::sync::Arc;
use std::time::Duration;

use arrow::array::{AsArray as _, RecordBatch};
use arrow::datatypes::Int64Type;
use conveyor_connector_sdk::conformance::fixtures::{self, rows};
use conveyor_connector_sdk::conformance::{SinkCase, SourceCase, TestClock, check_sink, check_source, show};
use conveyor_model::lookup::{LookupConnector, LookupRequest};
use conveyor_model::origin::RowIds;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{SinkConnector, SinkContext, SinkRequest};
use conveyor_model::source::{DiscoverRequest, Read, Source, SourceConnector, SourceContext};
use conveyor_model::waits::Waits;
use conveyor_model::{Batch, Epoch, Incarnation, Origin, PipelineId, Positions};
use futures::FutureExt as _;
use serde_json::{Value, json};
use tonic::Status;

use super::fake::{Fake, Messages, State, batches, only_metadata};
use super::grpc;
use crate::contract::{Call, ReadRequest};

/// Each split has three chunks of two batches and one rejected record. The first read fails in the middle of a chunk.
fn read(state: &mut State, request: &ReadRequest) -> Messages {
    let base = request.split.parse::<i64>().unwrap_or(0) * 1000;
    let from = request.position.as_ref().map_or(0, |position| position.as_i64().unwrap());
    let chunk = |n: i64| {
        let rejected = json!({"rejected": [{"record": "eA==", "message": "bad"}]});
        [(rows(base + n * 20, 10), rejected), (rows(base + n * 20 + 10, 10), json!({"position": n + 1}))]
    };
    let mut messages =
        batches((from..3).flat_map(chunk).chain([(rows(0, 0), json!({"done": true}))]).collect());
    state.reads += 1;
    if state.reads == 1 {
        messages.truncate(4);
    }
    messages
}

async fn source_context(endpoint: &str, restore: Positions) -> SourceContext {
    let config = json!({"endpoint": endpoint});
    let request = DiscoverRequest {
        name: "in".into(),
        config,
        declared: Vec::new(),
        mode: Mode::Job,
        keeps_other_fields: false,
        queried_tables: Vec::new(),
    };
    let examined = SourceConnector::examine(&*grpc(), &request, &Positions::new()).await.unwrap();
    let schema = examined.discovered.schema;
    SourceContext {
        pipeline: PipelineId::new("default", "test"),
        name: request.name,
        config: examined.config,
        projection: schema.fields().iter().map(|field| field.name().clone()).collect(),
        full_schema: schema,
        predicate: Default::default(),
        mode: Mode::Job,
        ordered: false,
        subtask: 0,
        parallelism: 1,
        batch_rows: 100,
        restore,
        clock: Arc::new(TestClock::default()),
        usage: Default::default(),
    }
}

async fn open_source(endpoint: &str, restore: Positions) -> Box<dyn Source> {
    SourceConnector::open(&*grpc(), source_context(endpoint, restore).await, None).await.unwrap()
}

async fn read_all(source: &mut dyn Source) -> Vec<String> {
    let mut all = Vec::new();
    loop {
        match source.read().await.unwrap() {
            Read::Rows(read) => all.extend(show(read.batch.rows())),
            Read::Idle => {}
            Read::End => return all,
        }
    }
}

#[tokio::test]
async fn the_source_conforms() {
    let mut fake = Fake { read, ..Fake::new("source", &rows(0, 0)) };
    fake.description.splits = (1..=5).map(|split| split.to_string()).collect();
    let case = SourceCase::new(grpc(), json!({"endpoint": fake.serve().await}));
    check_source(&case.expect_rows(300).expect_rejected(15).job_only()).await;
}

#[tokio::test]
async fn a_source_resumes_after_a_broken_read_and_acknowledges_once_after_the_commit() {
    let fake = Fake { read, ..Fake::new("source", &rows(0, 0)) };
    let endpoint = fake.serve().await;
    let mut source = open_source(&endpoint, Positions::new()).await;
    assert_eq!(read_all(&mut *source).await, show(&rows(0, 60)));
    assert_eq!(fake.state.lock().acks, []);
    let positions = source.positions();
    for epoch in [1, 2] {
        source.committed(Epoch(epoch), &positions).await.unwrap();
    }
    assert_eq!(fake.state.lock().acks, [("default".to_owned(), json!(3))]);
    let stored = r#"{"default": {"position": {"at": 2, "rows": 40, "rejected": 2}}}"#;
    let mut resumed = open_source(&endpoint, serde_json::from_str(stored).unwrap()).await;
    assert_eq!(read_all(&mut *resumed).await, show(&rows(40, 20)));
    let (resumed, whole) = (&resumed.positions()["default"], &positions["default"]);
    assert_eq!(resumed.position.0, json!({"at": 3, "rows": 60, "rejected": 3, "ended": true}));
    assert!(resumed.done && whole.done);
    assert!(["at", "rows", "rejected"].iter().all(|key| resumed.position.0[key] == whole.position.0[key]));
}

#[tokio::test]
async fn a_source_that_starts_over_doubles_no_rows() {
    /// Has ten more rows at each call, and other rows at the third.
    fn read(state: &mut State, _: &ReadRequest) -> Messages {
        state.reads += 1;
        let (base, chunks) = match state.reads {
            1 => (0, 2),
            2 => (0, 3),
            _ => (1, 4),
        };
        let chunk = |n: i64| (rows(base + n * 10, 10), json!({"position": n, "done": n + 1 == chunks}));
        batches((0..chunks).map(chunk).collect())
    }
    let fake = Fake { read, ..Fake::new("source", &rows(0, 0)) };
    let (endpoint, mut positions) = (fake.serve().await, Positions::new());
    for new in [rows(0, 20), rows(20, 10)] {
        let mut source = open_source(&endpoint, positions).await;
        assert_eq!(read_all(&mut *source).await, show(&new));
        positions = source.positions();
    }
    assert_eq!(failure(open_source(&endpoint, positions).await).await, "service-position-ignored");
}

#[tokio::test]
async fn a_job_ends_if_its_source_keeps_raising() {
    let fake =
        Fake { read: |_, _| vec![Err(Status::unknown("KeyError"))], ..Fake::new("source", &rows(0, 0)) };
    let mut context = source_context(&fake.serve().await, Positions::new()).await;
    context.config["timeout"] = 500.into();
    assert_eq!(
        failure(SourceConnector::open(&*grpc(), context, None).await.unwrap()).await,
        "service-failed"
    );
}

/// The code of the error that a source gives before any row.
async fn failure(mut source: Box<dyn Source>) -> &'static str {
    loop {
        match source.read().await {
            Ok(read) => assert!(matches!(read, Read::Idle)),
            Err(error) => return error.code(),
        }
    }
}

#[tokio::test]
async fn a_rejected_record_is_replayed_only_once_it_is_corrected() {
    let fake = Fake::new("source", &rows(0, 0).project(&[0]).unwrap());
    let context = source_context(&fake.serve().await, Positions::new()).await;
    let mut reader = grpc().replay_decoder(&context, "default").unwrap();
    let read = reader.reread(&r#"{"correctedRow": {"id": 5}}"#.into()).unwrap();
    assert_eq!((ids(&read.rows), read.rejected.len()), (&[5][..], 0));
    for record in ["5;x", r#"{"id": 5}"#, r#"[{"id": 5}]"#, r#"{"correctedRow": {"id": "x"}}"#] {
        let read = reader.reread(&record.into()).unwrap();
        let (error, bytes) = &read.rejected[0];
        assert_eq!((read.rows.num_rows(), &bytes[..]), (0, record.as_bytes()));
        assert_ne!(error.message.contains("correctedRow"), record.contains("correctedRow"), "{error:?}");
    }
}

#[tokio::test]
async fn a_side_effect_that_has_ended_does_not_run_again() {
    let fake = Fake::new("effect", &rows(0, 0));
    let (endpoint, mut positions) = (fake.serve().await, Positions::new());
    for _ in 0..2 {
        let mut effect = open_source(&endpoint, positions).await;
        assert!(read_all(&mut *effect).await.is_empty() && effect.schema().fields().is_empty());
        positions = effect.positions();
        assert_eq!(fake.state.lock().runs, 1);
    }
}

#[tokio::test]
async fn a_side_effect_that_raises_is_shown_and_run_again() {
    let fake = Fake::new("effect", &rows(0, 0));
    fake.state.lock().raises = true;
    let (mut effect, waits) = (open_source(&fake.serve().await, Positions::new()).await, Waits::default());
    effect.set_waiting(waits.place());
    let both = async {
        while !waits.longest().is_some_and(|wait| wait.why.contains("Traceback")) {
            assert!(matches!(effect.read().await.unwrap(), Read::Idle));
        }
        fake.state.lock().raises = false;
        read_all(&mut *effect).await
    };
    assert!(tokio::time::timeout(Duration::from_secs(120), both).await.unwrap().is_empty());
    assert_eq!((fake.state.lock().runs, waits.longest()), (1, None));
}

fn ids(rows: &RecordBatch) -> &[i64] {
    rows.column(0).as_primitive::<Int64Type>().values()
}

#[tokio::test]
async fn a_lookup_asks_for_a_limited_number_of_keys_at_a_time() {
    let exchange = |state: &mut State, _: &Call, keys: RecordBatch| {
        state.rows.push(keys.clone());
        batches(vec![(rows(ids(&keys)[0], 1), json!({"done": true}))])
    };
    let fake = Fake { exchange, ..Fake::new("lookup", &rows(0, 0)) };
    let config = json!({"endpoint": fake.serve().await, "maxBatchRows": 2});
    let request =
        LookupRequest { name: "table".into(), config, declared: Vec::new(), projection: Vec::new() };
    assert_eq!(LookupConnector::discover(&*grpc(), &request).await.unwrap(), rows(0, 0).schema());
    let table = grpc().open_keyed(&request, &["id".to_owned()]).await.unwrap().unwrap();
    assert_eq!(table.find(&rows(5, 3).project(&[0]).unwrap()).await.unwrap(), [rows(5, 1), rows(7, 1)]);
    assert_eq!(fake.state.lock().rows.iter().map(RecordBatch::num_rows).collect::<Vec<_>>(), [2, 1]);
}

/// Raises for the id -3, refuses the id -5, and forgets the ledger if `config.forgets` is set.
fn write(state: &mut State, call: &Call, rows: RecordBatch) -> Messages {
    assert_eq!(call.rows, rows.num_rows() as u64);
    if ids(&rows).contains(&-3) {
        return vec![Err(Status::unknown("Traceback"))];
    }
    let refused = ids(&rows).iter().position(|id| *id == -5).map(|row| json!({"row": row, "message": "bad"}));
    if let Some(ledger) = call.ledger.clone().filter(|_| !call.stage.config.contains_key("forgets")) {
        state.ledger = ledger;
    }
    if call.op != "check" {
        state.rows.push(rows);
    }
    only_metadata(json!({"done": true, "errors": Vec::from_iter(refused)}))
}

async fn planned_sink(ledger: bool) -> (Fake, SinkContext) {
    let mut fake = Fake { exchange: write, ..Fake::new("sink", &rows(0, 0)) };
    fake.description.ledger = ledger;
    let request = SinkRequest {
        pipeline: PipelineId::new("default", "test"),
        name: "out".into(),
        config: json!({"endpoint": fake.serve().await}),
        schema: rows(0, 0).schema(),
        mode: Mode::Streaming,
        delivery: Delivery::ExactlyOnce,
    };
    let config = SinkConnector::describe(&*grpc(), &request).await.unwrap();
    let context = SinkContext {
        pipeline: request.pipeline,
        name: request.name,
        delivery: grpc().delivery(&config),
        config,
        schema: request.schema,
        incarnation: Incarnation(1),
        mode: request.mode,
        subtask: 0,
        parallelism: 1,
        forgotten: None,
        clock: Arc::new(TestClock::default()),
        rebuild: None,
        earlier_output: Default::default(),
    };
    (fake, context)
}

#[tokio::test]
async fn a_sink_with_a_ledger_conforms() {
    let (fake, context) = planned_sink(true).await;
    assert_eq!(context.delivery, Delivery::ExactlyOnce);
    let read_back =
        move || std::future::ready(fake.state.lock().rows.iter().flat_map(show).collect::<Vec<_>>()).boxed();
    check_sink(&SinkCase::new(
        grpc(),
        context.config,
        Mode::Streaming,
        fixtures::batches(),
        Arc::new(read_back),
    ))
    .await;
}

#[tokio::test]
async fn a_sink_that_breaks_the_promise_of_its_ledger_is_noticed() {
    let (_fake, mut context) = planned_sink(true).await;
    context.config["config"] = json!({"forgets": true});
    let (_other, unledgered) = planned_sink(false).await;
    let mut replaced = context.clone();
    replaced.config["endpoint"] = unledgered.config["endpoint"].clone();
    for (context, why) in [(context, "its ledger does not say so"), (replaced, "keeps no ledger")] {
        let mut committer =
            grpc().committer(context, Arc::new(conveyor_model::sink::NoStaging)).await.unwrap();
        let error = committer.commit(Epoch(1), &[], false).await.unwrap_err();
        assert!(error.code() == "service-ledger" && error.message().contains(why), "{error}");
    }
}

#[tokio::test]
async fn a_sinks_exception_costs_only_the_row_that_causes_it() {
    let (fake, context) = planned_sink(false).await;
    assert_eq!(context.delivery, Delivery::AtLeastOnce);
    let mut moved = context.config.clone();
    moved["endpoint"] = Value::from("elsewhere:1");
    assert_eq!(grpc().target_info(&moved).identity, grpc().target_info(&context.config).identity);
    let mut sink =
        SinkConnector::open(&*grpc(), context, Arc::new(conveyor_model::sink::NoStaging)).await.unwrap();
    let origin = Origin::new("in".into(), "split".into(), RowIds::Range { start: 0, len: 8 });
    let refused = sink.write(Batch::new(rows(-8, 8), origin)).await.unwrap();
    let refused: Vec<_> = refused.iter().map(|(row, error)| (*row, &*error.code)).collect();
    assert_eq!(refused, [(3, "service-row-failed"), (5, "service-exception")]);
    assert_eq!(
        fake.state.lock().rows.iter().flat_map(ids).copied().collect::<Vec<_>>(),
        [-8, -7, -6, -5, -4, -2, -1]
    );
}
