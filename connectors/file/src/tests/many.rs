//! Sinks with many partitions, and with many columns.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use conveyor_connector_sdk::conformance::TestClock;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{NoStaging, Sink, SinkConnector, SinkContext};
use conveyor_model::{Epoch, Incarnation, PipelineId};
use parquet::file::reader::{FileReader, SerializedFileReader};
use serde_json::{Value, json};

use super::{batch_of, read_path, text};
use crate::FileSinkConnector;

async fn open(config: Value, rows: &RecordBatch) -> Box<dyn Sink> {
    let context = SinkContext {
        pipeline: PipelineId::new("default", "p"),
        name: "s".into(),
        config,
        schema: rows.schema(),
        incarnation: Incarnation(1),
        mode: Mode::Streaming,
        delivery: Delivery::AtLeastOnce,
        subtask: 0,
        parallelism: 1,
        forgotten: None,
        clock: Arc::new(TestClock::default()),
        rebuild: None,
        earlier_output: Default::default(),
    };
    FileSinkConnector::default().open(context, Arc::new(NoStaging)).await.unwrap()
}

/// Files below a folder, excluding the sink's metadata.
fn files(folder: &Path) -> Vec<std::path::PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true if path.ends_with("_conveyor") => {}
            true => found.extend(files(&path)),
            false => found.push(path),
        }
    }
    found
}

/// A row for each of `partitions`, of which the first has the number `from`.
fn mixed(from: i64, partitions: i64) -> RecordBatch {
    let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(from..from + partitions));
    let parts: ArrayRef =
        Arc::new(Int64Array::from_iter_values((from..from + partitions).map(|id| id % partitions)));
    RecordBatch::try_from_iter([("id", ids), ("part", parts)]).unwrap()
}

#[tokio::test]
async fn partitions_that_come_mixed_become_one_file_each() {
    let (partitions, batches) = (100, 60);
    for (format, extension) in
        [("ndjson", "ndjson"), ("csv", "csv"), ("parquet", "parquet"), ("ipc", "arrow"), ("avro", "avro")]
    {
        let dir = tempfile::tempdir().unwrap();
        let config = json!({"path": text(dir.path()), "format": format, "partitionBy": ["part"]});
        let mut sink = open(config, &mixed(0, 1)).await;
        for epoch in 0..2 {
            for batch in 0..batches {
                let rows = mixed((epoch * batches + batch) * partitions, partitions);
                assert!(sink.write(batch_of(rows)).await.unwrap().is_empty());
            }
            sink.prepare(Epoch(epoch.unsigned_abs() + 1)).await.unwrap();
            let written = files(dir.path()).len();
            assert_eq!(written, (epoch as usize + 1) * partitions as usize, "{format}");
        }
        let read = read_path(&json!({"path": format!("{}/**/*.{extension}", text(dir.path()))})).await;
        let once: BTreeSet<&String> = read.iter().collect();
        assert_eq!((read.len(), once.len()), (12_000, 12_000), "{format}");
        let wrong = |row: &&String| {
            let number = |name: &str| -> i64 {
                row.split('|').find_map(|cell| cell.strip_prefix(name)).unwrap().parse().unwrap()
            };
            number("id=") % partitions != number("part=")
        };
        assert_eq!(read.iter().find(wrong), None, "{format}");
    }
}

#[tokio::test]
async fn a_row_group_holds_as_many_bytes_however_many_columns_there_are() {
    for columns in [10, 600, 3_000] {
        let dir = tempfile::tempdir().unwrap();
        let config = json!({"path": text(dir.path()), "format": "parquet"});
        let rows = |from: i64| {
            let column = |at: i64| (from..from + 20).map(move |row| row * 31 + at);
            let columns = (0..columns)
                .map(|at| (format!("c{at}"), Arc::new(Int64Array::from_iter_values(column(at))) as ArrayRef));
            RecordBatch::try_from_iter(columns).unwrap()
        };
        let mut sink = open(config, &rows(0)).await;
        for batch in 0..15 {
            sink.write(batch_of(rows(batch * 20))).await.unwrap();
        }
        sink.prepare(Epoch(1)).await.unwrap();
        let written = files(dir.path());
        assert_eq!(written.len(), 1);
        let reader = SerializedFileReader::new(File::open(&written[0]).unwrap()).unwrap();
        // 300 rows of 3,000 numbers are 7 MB; a row group takes 16 MiB.
        assert_eq!(reader.metadata().num_row_groups(), 1, "{columns} columns");
    }
}
