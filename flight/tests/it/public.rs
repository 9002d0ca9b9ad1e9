//! Any Flight client can list edges and watch one; a slow one does no harm.

use std::sync::Arc;
use std::time::Duration;

use crate::support::clients::{Setup, rows, setup};
use arrow_array::RecordBatch;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use arrow_flight::decode::FlightRecordBatchStream;
use arrow_flight::error::FlightError;
use arrow_flight::{Criteria, FlightData, FlightDescriptor, FlightInfo, Ticket};
use conveyor_flight::{EdgeTap, Taps};
use conveyor_model::PipelineId;
use conveyor_model::edge::Watchers as _;
use futures::TryStreamExt;
use tonic::Code;

fn tap(taps: &Taps, edge: &str) -> Arc<EdgeTap> {
    taps.edge(&PipelineId::new("default", "p"), edge, &rows(0, 1).schema())
}

async fn watch(setup: &Setup, ticket: &str) -> tonic::Streaming<FlightData> {
    setup.client.clone().do_get(Ticket::new(ticket.to_owned())).await.unwrap().into_inner()
}

/// The first rows as a viewer gets them: with plain strings in place of views.
fn shown(count: usize) -> RecordBatch {
    let rows = rows(0, count);
    let plain = arrow_cast::cast(&rows["t"], &arrow_schema::DataType::Utf8).unwrap();
    RecordBatch::try_from_iter([("n", rows["n"].clone()), ("t", plain), ("w", rows["w"].clone())]).unwrap()
}

/// Waits for a viewer.
async fn watched(tap: &EdgeTap) {
    while !tap.are_there() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn edges_and_sources_are_listed_with_their_schemas_and_places() {
    let mut setup = setup().await;
    let flights = setup.client.list_flights(Criteria::default()).await.unwrap().into_inner();
    let flights: Vec<FlightInfo> = flights.try_collect().await.unwrap();
    let paths: Vec<_> = flights.iter().map(|f| f.flight_descriptor.clone().unwrap().path).collect();
    assert_eq!(paths, [["default/p", "a"], ["default/p", "b"], ["default/p", "far"], ["default/p", "in"]]);
    assert_eq!(flights[0].clone().try_decode_schema().unwrap(), *shown(1).schema());
    let places = |f: &FlightInfo| -> Vec<String> {
        f.endpoint.iter().map(|e| e.location.iter().map(|l| l.uri.as_str()).collect::<String>()).collect()
    };
    assert_eq!(places(&flights[0]), ["grpc://a:1", "grpc://b:1"]);
    assert_eq!(places(&flights[3]), ["grpc://a:1", "grpc://b:1"]);
    assert_eq!(
        (&*flights[1].app_metadata, &*flights[2].app_metadata),
        (&br#"{"kind":"edge"}"#[..], &br#"{"kind":"source"}"#[..])
    );
    assert!(flights[2].endpoint[0].ticket.is_none());
    let named = |path: &[&str]| FlightDescriptor::new_path(path.iter().map(|p| (*p).to_owned()).collect());
    let info = setup.client.get_flight_info(named(&["p", "a"])).await.unwrap().into_inner();
    assert_eq!(info, flights[0]);
    let info = setup.client.get_flight_info(named(&["p", "in", "a-producer"])).await.unwrap().into_inner();
    assert_eq!(places(&info), ["grpc://b:1"], "where the producer's rows are taken");
    setup.client.get_schema(named(&["p", "a"])).await.unwrap();
    for (path, code) in [
        (&["p", "c"][..], Code::InvalidArgument),
        (&["p"], Code::InvalidArgument),
        (&["lost", "a"], Code::Unavailable),
        (&["p", "soon"], Code::Unavailable),
    ] {
        assert_eq!(setup.client.get_flight_info(named(path)).await.unwrap_err().code(), code);
    }
}

#[tokio::test]
async fn a_ticket_leads_to_the_rows_until_the_edge_ends() {
    let mut setup = setup().await;
    let first = tap(&setup.taps, "a");
    assert!(Arc::ptr_eq(&first, &tap(&setup.taps, "a")), "subtasks share an edge");
    let named = FlightDescriptor::new_path(vec!["p".into(), "a".into()]);
    let info = setup.client.get_flight_info(named).await.unwrap().into_inner();
    let ticket = info.endpoint[0].ticket.clone().unwrap();
    let stream = setup.client.do_get(ticket.clone()).await.unwrap().into_inner();
    watched(&first).await;
    first.show(&rows(0, 3));
    drop(first);
    let data = stream.map_err(|e| FlightError::Tonic(Box::new(e)));
    let got: Vec<RecordBatch> =
        FlightRecordBatchStream::new_from_flight_data(data).try_collect().await.unwrap();
    assert_eq!(got, [shown(3)]);
    let gone = setup.client.do_get(ticket).await.unwrap_err();
    assert_eq!(gone.code(), Code::Unavailable, "the directory still knows it: {gone}");
}

#[tokio::test]
async fn a_viewer_gets_the_columns_and_rows_that_it_asks_for() {
    let setup = setup().await;
    let tap = tap(&setup.taps, "a");
    assert!(!tap.are_there());
    tap.show(&rows(0, 5));
    let ticket = r#"{"pipeline":"p","edge":"a","columns":["w","n"],"where":"n > 10","limit":4}"#;
    let stream = watch(&setup, ticket).await;
    watched(&tap).await;
    for start in [0, 9, 20] {
        tap.show(&rows(start, 4));
    }
    let data = stream.map_err(|e| FlightError::Tonic(Box::new(e)));
    let got: Vec<RecordBatch> =
        FlightRecordBatchStream::new_from_flight_data(data).try_collect().await.unwrap();
    let expected = [rows(11, 2).project(&[2, 0]).unwrap(), rows(20, 2).project(&[2, 0]).unwrap()];
    let numbers = |b: &RecordBatch| b.column(1).as_primitive::<Int64Type>().values().to_vec();
    assert_eq!(got.iter().map(numbers).collect::<Vec<_>>(), expected.iter().map(numbers).collect::<Vec<_>>());
    assert_eq!(got[0].schema(), expected[0].schema());
    while tap.are_there() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_viewer_that_does_not_read_misses_rows_and_is_told() {
    let setup = setup().await;
    let tap = tap(&setup.taps, "a");
    let mut stream = watch(&setup, r#"{"pipeline":"default/p","edge":"a"}"#).await;
    watched(&tap).await;
    let batch = rows(0, 8192);
    // More than a queue and the windows of a connection hold; nothing waits for the viewer.
    let shown = 400;
    (0..shown).for_each(|_| tap.show(&batch));
    tap.show(&rows(7, 1));
    drop(tap);
    let (mut seen, mut missed) = (0, 0);
    while let Some(data) = stream.message().await.unwrap() {
        if data.app_metadata.is_empty() {
            continue;
        }
        let metadata: serde_json::Value = serde_json::from_slice(&data.app_metadata).unwrap();
        missed = metadata["missed"].as_u64().unwrap();
        let message = arrow_ipc::root_as_message(&data.data_header).unwrap();
        seen += message.header_as_record_batch().map_or(0, |b| b.length() as u64);
    }
    assert!(missed > 0);
    assert!(seen >= 8192 && seen + missed >= shown * 8192, "{seen} {missed}");
}

#[tokio::test]
async fn tickets_that_ask_for_what_there_is_not_are_refused() {
    let mut setup = setup().await;
    let _tap = tap(&setup.taps, "a");
    for ticket in [
        "",
        "{}",
        r#"{"pipeline":"p","edge":"none"}"#,
        r#"{"pipeline":"q","edge":"none"}"#,
        r#"{"pipeline":"p","edge":"a","columns":["x"]}"#,
        r#"{"pipeline":"p","edge":"a","where":"drop table"}"#,
        r#"{"pipeline":"p","edge":"a","limit":-1}"#,
        r#"{"pipeline":"p","edge":"a","more":1}"#,
    ] {
        let error = setup.client.do_get(Ticket::new(ticket)).await.unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument, "{ticket}: {error}");
    }
    let elsewhere = setup.client.do_get(Ticket::new(r#"{"pipeline":"p","edge":"b"}"#)).await.unwrap_err();
    assert_eq!(elsewhere.code(), Code::Unavailable);
    assert!(elsewhere.message().contains("grpc://a:1"), "{elsewhere}");
}

#[tokio::test]
async fn a_condition_that_takes_long_to_plan_keeps_nobody_waiting() {
    let mut setup = setup().await;
    let _tap = tap(&setup.taps, "a");
    let mut viewer = setup.client.clone();
    let slow = Ticket::new(r#"{"pipeline":"p","edge":"a","where":"slow"}"#);
    let watching = tokio::spawn(async move { viewer.do_get(slow).await.map(drop) });
    setup.filters.begun.notified().await;
    let flights =
        tokio::time::timeout(Duration::from_secs(30), setup.client.list_flights(Criteria::default()));
    flights.await.expect("others are answered").unwrap();
    setup.filters.go_on();
    watching.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_edge_has_room_for_a_few_viewers() {
    let mut setup = setup().await;
    let _tap = tap(&setup.taps, "a");
    let mut streams = Vec::new();
    let ticket = || Ticket::new(r#"{"pipeline":"p","edge":"a"}"#);
    let error = loop {
        match setup.client.do_get(ticket()).await {
            Ok(stream) => streams.push(stream),
            Err(error) => break error,
        }
    };
    assert_eq!(error.code(), Code::ResourceExhausted);
    assert_eq!(streams.len(), 16);
    drop(streams);
}
