//! Transforms: answers that are right and wrong, several instances, and secured connections.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray as _, RecordBatch, StringViewArray, UInt32Array};
use conveyor_connector_sdk::conformance::fixtures::rows;
use conveyor_connector_sdk::conformance::{TestClock, show};
use conveyor_model::origin::RowIds;
use conveyor_model::transform::{
    Answer, CallError, Transform, TransformConnector, TransformContext, TransformRequest,
};
use conveyor_model::{Batch, Kind, Origin, PipelineId, Result};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tonic::Status;

use super::fake::{Fake, MESSAGE_BYTES, Messages, State, batches};
use super::{grpc, with};
use crate::contract::{Call, ServiceSetting};

fn batch(rows: RecordBatch) -> Batch {
    let ids = RowIds::Range { start: 0, len: rows.num_rows() };
    Batch::new(rows, Origin::new("in".into(), "split".into(), ids))
}

fn replaced(rows: &RecordBatch, name: &str, column: ArrayRef) -> RecordBatch {
    let names = rows.schema_ref().fields().iter().map(|field| field.name());
    let columns =
        names.zip(rows.columns()).map(|(own, old)| (own, if own == name { &column } else { old }.clone()));
    RecordBatch::try_from_iter(columns).unwrap()
}

/// Answers as `config.do` says.
fn answer(state: &mut State, call: &Call, rows: RecordBatch) -> Messages {
    state.rows.push(rows.clone());
    let done = |rows| batches(vec![(rows, json!({"done": true}))]);
    let failing = |rows, row: u32| {
        batches(vec![(rows, json!({"done": true, "errors": [{"row": row, "message": "bad"}]}))])
    };
    let without_indices = rows.project(&[0, 1, 2]).unwrap();
    match call.stage.config.get("do").map_or("echo", String::as_str) {
        "filter" => done(rows.slice(1, 1)),
        "fail-first" => failing(without_indices.slice(1, 2), 0),
        "fail-and-return" => failing(rows, 0),
        "fail-unsent" => failing(rows, 3),
        "lose-a-row" => done(without_indices.slice(0, 2)),
        "unsent-index" => done(replaced(&rows, "_row", Arc::new(UInt32Array::from(vec![0, 1, 3])))),
        "mistype" => done(replaced(&rows, "id", rows.column(1).clone())),
        "no-done" => batches(vec![(rows, json!({}))]),
        "flood" => batches(vec![(rows, json!({})); 100]),
        "raise" => vec![Err(Status::unknown("Traceback: ZeroDivisionError"))],
        "busy" => vec![Err(Status::unavailable("draining"))],
        "hang" => Vec::new(),
        _ => done(rows),
    }
}

fn fake() -> Fake {
    Fake { exchange: answer, ..Fake::new("transform", &rows(0, 0)) }
}

async fn open(config: Value) -> Result<Arc<dyn Transform>> {
    let request =
        TransformRequest { name: "step".into(), config, input: rows(0, 0).schema(), declared: Vec::new() };
    let described = TransformConnector::describe(&*grpc(), &request).await?;
    assert_eq!(described.config["protocol"], "flight");
    let context = TransformContext {
        pipeline: PipelineId::new("default", "test"),
        name: request.name,
        config: described.config,
        input: request.input,
        output: described.output,
        subtask: 0,
        clock: Arc::new(TestClock::default()),
    };
    TransformConnector::open(&*grpc(), context).await
}

fn origins(answer: &Answer) -> Vec<u32> {
    answer.rows.iter().flat_map(|(_, origins)| origins.values().to_vec()).collect()
}

fn summary(result: Result<Answer, CallError>) -> String {
    match result {
        Ok(answer) => format!(
            "{:?} {:?}",
            origins(&answer),
            answer.failed.iter().map(|(row, _)| row).collect::<Vec<_>>()
        ),
        Err(CallError::Raised(error)) => format!("raised {}: {}", error.code, error.message),
        Err(CallError::Lost(error)) => format!("lost {}", error.code),
        Err(CallError::Failed(error)) => format!("failed {:?}", error.kind()),
    }
}

#[tokio::test]
async fn every_answer_accounts_for_its_rows_or_has_a_named_error() {
    let endpoint = fake().serve().await;
    for (behaviour, expected, detail) in [
        ("echo", "[0, 1, 2] []", ""),
        ("filter", "[1] []", ""),
        ("fail-first", "[1, 2] [0]", ""),
        ("fail-and-return", "raised service-answer-invalid", "both an error and a result"),
        ("fail-unsent", "raised service-answer-invalid", "row 3"),
        ("lose-a-row", "raised service-answer-invalid", "2 rows for 3"),
        ("unsent-index", "raised service-answer-invalid", "`_row` is 3"),
        ("mistype", "raised service-answer-type", "`id`"),
        ("no-done", "raised service-answer-incomplete", ""),
        ("flood", "raised service-answer-too-large", "maxAnswerBytes"),
        ("raise", "raised service-exception", "ZeroDivisionError"),
        ("busy", "failed Unavailable", ""),
    ] {
        let config = json!({"endpoint": endpoint, "maxAnswerBytes": 10_000, "config": {"do": behaviour}});
        let said = summary(open(config).await.unwrap().call(&batch(rows(0, 3))).await);
        assert!(said.starts_with(expected) && said.contains(detail), "{behaviour}: {said}");
    }
    let silent =
        open(json!({"endpoint": endpoint, "timeout": 2000, "config": {"do": "hang"}})).await.unwrap();
    assert_eq!(summary(silent.call(&batch(rows(0, 3))).await), "lost service-timeout");
}

#[tokio::test]
async fn rows_are_split_to_the_services_message_size_and_sent_without_views() {
    let fake = fake();
    let transform = open(json!({"endpoint": fake.serve().await})).await.unwrap();
    let answer = transform.call(&batch(rows(0, 3000))).await.unwrap();
    assert_eq!(answer.rows[0].0, rows(0, 3000));
    assert!(fake.state.lock().rows[0].column(1).as_string_opt::<i32>().is_some());
    let long =
        replaced(&rows(0, 1), "name", Arc::new(StringViewArray::from(vec!["x".repeat(MESSAGE_BYTES)])));
    assert!(summary(transform.call(&batch(long)).await).starts_with("raised service-row-too-large"));
}

#[tokio::test]
async fn planning_says_why_a_service_does_not_fit() {
    let changed = |change: fn(&mut crate::contract::Description)| {
        let mut fake = fake();
        change(&mut fake.description);
        fake
    };
    fn setting(required: bool) -> Vec<ServiceSetting> {
        vec![ServiceSetting { name: "limit".into(), doc: String::new(), required }]
    }
    for (fake, why) in [
        (changed(|d| d.kind = "sink".into()), "of kind `sink`"),
        (changed(|d| d.contract = 2), "version 2"),
        (changed(|d| d.output_schema = None), "which columns"),
        (changed(|d| d.input_columns = vec!["price".into()]), "reads the column `price`"),
        (changed(|d| d.settings = setting(true)), "needs the setting `limit`"),
        (changed(|d| d.settings = setting(false)), "no setting `do`"),
    ] {
        let error =
            open(json!({"endpoint": fake.serve().await, "config": {"do": "echo"}})).await.err().unwrap();
        assert!(error.kind() == Kind::BadInput && error.message().contains(why), "{error}");
    }
}

#[tokio::test]
async fn calls_go_to_the_instances_that_are_up() {
    // Bound but not listening, so that no other test gets the port.
    let down = TcpSocket::new_v4().unwrap();
    down.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let down = down.local_addr().unwrap().to_string();
    assert_eq!(open(json!({"endpoint": down})).await.err().unwrap().kind(), Kind::Unavailable);
    assert!(crate::identify(&down).await.is_none());
    for more in [json!({}), json!({"balance": "least-loaded"}), json!({"balance": "key", "key": ["name"]})] {
        let (one, other) = (fake(), fake());
        let endpoints = [one.serve().await, down.clone(), other.serve().await];
        assert_eq!(crate::identify(&endpoints[0]).await.unwrap().name, "fake");
        let transform = open(with(json!({"endpoints": endpoints}), more.clone())).await.unwrap();
        for _ in 0..4 {
            let answer = transform.call(&batch(rows(0, 50))).await.unwrap();
            assert_eq!((origins(&answer), show(&answer.rows[0].0)), ((0..50).collect(), show(&rows(0, 50))));
        }
        let [one, other] = [one, other].map(|fake| {
            let seen = fake.state.lock().rows.clone();
            seen.iter().flat_map(|rows| show(&rows.project(&[1]).unwrap())).collect::<BTreeSet<_>>()
        });
        assert!(!one.is_empty() && !other.is_empty(), "{more}");
        assert_eq!(one.is_disjoint(&other), more["balance"] == "key", "{more}");
    }
}

#[tokio::test]
async fn a_token_is_sent_over_tls_to_a_trusted_server_only() {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = rustls_pki_types::PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let server = rustls::ServerConfig::builder_with_provider(conveyor_connector_sdk::tls::provider())
        .with_safe_default_protocol_versions()
        .and_then(|builder| {
            builder.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key.into())
        });
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(server.unwrap()));
    let (fake, listener) = (fake(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (behind, endpoint) = (fake.serve().await, listener.local_addr().unwrap().to_string());
    tokio::spawn(async move {
        loop {
            if let Ok(mut secured) = acceptor.accept(listener.accept().await.unwrap().0).await {
                let mut plain = TcpStream::connect(&behind).await.unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut secured, &mut plain).await });
            }
        }
    });
    let folder = tempfile::tempdir().unwrap();
    let (ca, token) = (folder.path().join("ca.pem"), folder.path().join("token"));
    std::fs::write(&ca, made.cert.pem()).unwrap();
    std::fs::write(&token, "sesame\n").unwrap();
    let config = json!({"endpoint": endpoint, "token": {"secret": {"file": token}}});
    let error = open(with(config.clone(), json!({"tls": {}}))).await.err().unwrap();
    assert!(error.to_string().contains("certificate"), "{error}");
    assert_eq!(fake.state.lock().authorization, None);
    open(with(config, json!({"tls": {"caCert": ca}}))).await.unwrap();
    assert_eq!(fake.state.lock().authorization.as_deref(), Some("Bearer sesame"));
}
