//! Sinks.

use std::sync::Arc;

use conveyor_connector_sdk::conformance::fixtures::batches;
use conveyor_connector_sdk::conformance::{SinkCase, check_sink};
use conveyor_model::plan::Mode;
use conveyor_model::sink::{NoStaging, SinkConnector};
use futures::FutureExt;
use serde_json::{Value, json};

use super::{read_path, rows, text};
use crate::FileSinkConnector;

/// Runs the suite on a file sink whose output is read back with `read`.
async fn conforms(config: Value, mode: Mode, read: Value) {
    let back = move || {
        let read = read.clone();
        async move { read_path(&read).await }.boxed()
    };
    let sink = Arc::new(FileSinkConnector::default());
    check_sink(&SinkCase::new(sink, config, mode, batches(), Arc::new(back))).await;
}

#[tokio::test]
async fn folders_of_every_format_conform() {
    for (format, extension) in
        [("ndjson", "ndjson"), ("csv", "csv"), ("parquet", "parquet"), ("ipc", "arrow"), ("avro", "avro")]
    {
        let dir = tempfile::tempdir().unwrap();
        let read = json!({"path": format!("{}/*.{extension}", text(dir.path()))});
        conforms(json!({"path": text(dir.path()), "format": format}), Mode::Streaming, read).await;
    }
}

#[tokio::test]
async fn compressed_folders_conform() {
    for (format, codec, extension) in [
        ("ndjson", "gzip", "ndjson.gz"),
        ("csv", "zstd", "csv.zst"),
        ("parquet", "snappy", "parquet"),
        ("ipc", "lz4", "arrow"),
        ("ipc", "zstd", "arrow"),
        ("avro", "snappy", "avro"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let read = json!({"path": format!("{}/*.{extension}", text(dir.path()))});
        let config = json!({"path": text(dir.path()), "format": format, "compression": codec});
        conforms(config, Mode::Streaming, read).await;
    }
}

#[tokio::test]
async fn one_file_conforms() {
    for name in ["x.ndjson", "x.csv", "x.csv.gz", "x.ndjson.zst", "x.parquet", "x.arrow", "x.avro"] {
        let dir = tempfile::tempdir().unwrap();
        let path = text(&dir.path().join(name));
        conforms(json!({"path": path}), Mode::Job, json!({"path": path})).await;
        // Nothing but the file and the ledger is left.
        let left: Vec<_> = walk(dir.path()).into_iter().filter(|p| !p.contains("/manifests/")).collect();
        assert_eq!(left, [path]);
    }
}

fn walk(folder: &std::path::Path) -> Vec<String> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(walk(&path));
        } else {
            files.push(text(&path));
        }
    }
    files
}

#[tokio::test]
async fn partitions_roll_and_are_hive_folders() {
    let dir = tempfile::tempdir().unwrap();
    let sink = FileSinkConnector::default();
    let config =
        json!({"path": text(dir.path()), "partitionBy": ["name"], "rollSize": 1, "format": "ndjson"});
    let batch = rows(0, 14);
    let context = conveyor_model::sink::SinkContext {
        pipeline: conveyor_model::PipelineId::new("default", "p"),
        name: "s".into(),
        config,
        schema: batch.schema(),
        incarnation: conveyor_model::Incarnation(1),
        mode: Mode::Job,
        delivery: conveyor_model::plan::Delivery::AtLeastOnce,
        subtask: 0,
        parallelism: 1,
        forgotten: None,
        clock: Arc::new(conveyor_connector_sdk::conformance::TestClock::default()),
        rebuild: None,
        earlier_output: Default::default(),
    };
    let mut open = sink.open(context, Arc::new(NoStaging)).await.unwrap();
    let ids = conveyor_model::origin::RowIds::Range { start: 0, len: 14 };
    let origin = conveyor_model::Origin::new("s".into(), "x".into(), ids);
    assert!(open.write(conveyor_model::Batch::new(batch, origin)).await.unwrap().is_empty());
    // At-least-once: visible immediately, without a committer.
    assert!(open.prepare(conveyor_model::Epoch(1)).await.unwrap().is_empty());
    let files: Vec<_> = walk(dir.path());
    assert_eq!(files.len(), 7, "{files:?}");
    assert!(files.iter().all(|f| f.contains("/name=name ") && f.ends_with(".ndjson")), "{files:?}");
    let read = read_path(&json!({"path": format!("{}/*/*.ndjson", text(dir.path()))})).await;
    assert_eq!(read.len(), 14);
    assert!(
        read.iter().all(|r| r.contains("name=name ")),
        "partition columns are in the folders' names: {read:?}"
    );
}

#[test]
fn impossible_settings_are_refused_with_a_way_out() {
    let sink = FileSinkConnector::default();
    let schema = rows(0, 1).schema();
    let code = |config: Value, mode| {
        let error = sink.check_schema(&config, &schema, mode).unwrap_err();
        assert!(!error.message().is_empty());
        error.code()
    };
    assert_eq!(code(json!({"path": "out/x.csv"}), Mode::Streaming), "single-file-streaming");
    assert_eq!(code(json!({"path": "out/x.parquet"}), Mode::Streaming), "single-file-streaming");
    assert_eq!(
        code(json!({"path": "out/x.csv", "partitionBy": ["id"]}), Mode::Job),
        "single-file-partitions"
    );
    assert_eq!(code(json!({"path": "out", "partitionBy": ["ids"]}), Mode::Job), "column-unknown");
    assert_eq!(
        code(json!({"path": "out", "partitionBy": ["id", "name", "amount"]}), Mode::Job),
        "no-columns"
    );
    assert_eq!(
        code(json!({"path": "out", "format": "parquet", "compression": "gzip"}), Mode::Job),
        "compression-not-possible"
    );
    assert!(
        sink.check_schema(&json!({"path": "out", "format": "parquet"}), &schema, Mode::Streaming).is_ok()
    );
}

#[tokio::test]
async fn an_unwritable_target_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    std::fs::write(&path, "in the way").unwrap();
    let config = json!({"path": text(&path.join("out"))});
    let context = |config| conveyor_model::sink::SinkContext {
        pipeline: conveyor_model::PipelineId::new("default", "p"),
        name: "s".into(),
        config,
        schema: rows(0, 1).schema(),
        incarnation: conveyor_model::Incarnation(1),
        mode: Mode::Job,
        delivery: conveyor_model::plan::Delivery::ExactlyOnce,
        subtask: 0,
        parallelism: 1,
        forgotten: None,
        clock: Arc::new(conveyor_connector_sdk::conformance::TestClock::default()),
        rebuild: None,
        earlier_output: Default::default(),
    };
    let mut sink = FileSinkConnector::default().open(context(config), Arc::new(NoStaging)).await.unwrap();
    let ids = conveyor_model::origin::RowIds::Range { start: 0, len: 1 };
    let origin = conveyor_model::Origin::new("s".into(), "x".into(), ids);
    let error = sink.write(conveyor_model::Batch::new(rows(0, 1), origin)).await.unwrap_err();
    assert!(error.to_string().contains("/file/out"), "{error}");
    assert_eq!(error.kind(), conveyor_model::Kind::BadInput, "{error:?}");
}
