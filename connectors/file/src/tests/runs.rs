//! What a sink leaves after several runs, and what it makes of earlier ones.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::datatypes::{DataType, Field, TimeUnit};
use conveyor_connector_sdk::conformance::TestClock;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{SinkConnector, SinkContext};
use conveyor_model::{Epoch, Incarnation, PipelineId, Result};
use serde_json::{Value, json};

use super::{batch_of, text};
use crate::FileSinkConnector;

fn context(config: &Value, rows: &RecordBatch, epoch: u64) -> SinkContext {
    SinkContext {
        pipeline: PipelineId::new("default", "p"),
        name: "s".into(),
        config: config.clone(),
        schema: rows.schema(),
        incarnation: Incarnation(epoch),
        mode: Mode::Job,
        delivery: Delivery::ExactlyOnce,
        forgotten: None,
        subtask: 0,
        parallelism: 1,
        clock: Arc::new(TestClock::default()),
    }
}

/// A run that commits one epoch; the last one ends the job.
async fn run(config: &Value, rows: &RecordBatch, epoch: u64, last: bool) -> Result<()> {
    let connector = FileSinkConnector::default();
    let mut committer = connector.committer(context(config, rows, epoch)).await?;
    committer.ledger().await?;
    let mut sink = connector.open(context(config, rows, epoch)).await?;
    assert!(sink.write(batch_of(rows.clone())).await?.is_empty());
    let staged = sink.prepare(Epoch(epoch)).await?;
    committer.commit(Epoch(epoch), &staged, last).await
}

fn rows<const N: usize>(columns: [(&str, ArrayRef); N]) -> RecordBatch {
    RecordBatch::try_from_iter_with_nullable(columns.map(|(name, values)| (name, values, true))).unwrap()
}

#[tokio::test]
async fn a_folder_takes_more_of_a_type_that_its_files_store_as_another() {
    let item = |kind: &DataType| Arc::new(Field::new("item", kind.clone(), true));
    let plain = [
        DataType::BinaryView,
        DataType::LargeBinary,
        DataType::Utf8,
        DataType::Int16,
        DataType::UInt32,
        DataType::Timestamp(TimeUnit::Millisecond, Some("+00:00".into())),
        DataType::Time32(TimeUnit::Millisecond),
        DataType::LargeList(item(&DataType::Int64)),
    ];
    let nested = plain.iter().flat_map(|kind| {
        [DataType::List(item(kind)), DataType::Struct(vec![item(kind)].into())]
    });
    let top = [DataType::UInt64, DataType::Duration(TimeUnit::Microsecond), DataType::Time64(TimeUnit::Nanosecond)];
    let kinds = plain.iter().cloned().chain(nested).chain(top);
    let columns = kinds.enumerate().map(|(at, kind)| (format!("c{at}"), new_null_array(&kind, 1), true));
    let all = RecordBatch::try_from_iter_with_nullable(columns).unwrap();
    for format in ["parquet", "ipc", "avro"] {
        let dir = tempfile::tempdir().unwrap();
        let config = json!({"path": text(dir.path()), "format": format});
        for epoch in [1, 2] {
            run(&config, &all, epoch, true).await.unwrap_or_else(|e| panic!("{format}, run {epoch}: {e}"));
        }
        let other = rows([("c0", new_null_array(&DataType::Utf8View, 1))]);
        assert_eq!(run(&config, &other, 3, true).await.unwrap_err().code(), "target-types", "{format}");
    }
}
