//! Sinks with many open files: their memory, and a folder for each table.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, StringViewArray};
use conveyor_connector_sdk::conformance::TestClock;
use conveyor_connector_sdk::settings::ConnectorSettings as _;
use conveyor_model::origin::RowIds;
use conveyor_model::{Incarnation, Origin, PipelineId};
use conveyor_objects::EnvSecrets;
use serde_json::{Value, json};

use super::*;

fn open(config: Value, rows: &RecordBatch) -> FileSink {
    let context = SinkContext {
        pipeline: PipelineId::new("default", "p"),
        name: "s".into(),
        config,
        schema: rows.schema(),
        incarnation: Incarnation(1),
        mode: conveyor_model::plan::Mode::Streaming,
        delivery: Delivery::ExactlyOnce,
        subtask: 0,
        parallelism: 1,
        forgotten: None,
        clock: Arc::new(TestClock::default()),
        rebuild: None,
        earlier_output: Default::default(),
    };
    FileSink::open(SinkConfig::from_config(&context.config).unwrap(), context, &EnvSecrets).unwrap()
}

/// A row for each of `partitions`, with a text that compresses badly.
fn mixed(from: i64, partitions: i64) -> RecordBatch {
    let parts: ArrayRef = Arc::new(Int64Array::from_iter_values(0..partitions));
    let text = (from..from + partitions).map(|id| {
        let words =
            (0..100).map(|at| format!("{:x} ", ((id * 100 + at) as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15)));
        Some(words.collect::<String>())
    });
    let text: ArrayRef = Arc::new(StringViewArray::from_iter(text));
    RecordBatch::try_from_iter([("part", parts), ("text", text)]).unwrap()
}

#[tokio::test]
async fn open_files_share_the_memory_for_rows() {
    let (partitions, row_group) = (50, 64 << 10);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    let config =
        json!({"path": path, "format": "parquet", "partitionBy": ["part"], "maxRowGroupBytes": row_group});
    let mut sink = open(config, &mixed(0, 1));
    let mut most = 0;
    for batch in 0..40 {
        let rows = mixed(batch * partitions, partitions);
        let ids = RowIds::Range { start: 0, len: rows.num_rows() };
        sink.write(Batch::new(rows, Origin::new("s".into(), "x".into(), ids))).await.unwrap();
        most = most.max(sink.open.values().map(|open| open.memory).sum());
    }
    // 3.4 MB were written, and no file has filled a row group.
    let room = usize::try_from(ROW_GROUPS).unwrap() * row_group;
    assert!((room / 2..=room).contains(&most), "{most} bytes");
    let staged = sink.prepare(Epoch(1)).await.unwrap();
    assert_eq!((staged.len(), staged.iter().map(|s| s.rows).sum::<u64>()), (50, 2_000));
}

#[tokio::test]
async fn fewer_files_are_open_where_each_takes_much() {
    let wide = |columns: usize| {
        let column = |at| (format!("c{at}"), Arc::new(Int64Array::from(vec![1])) as ArrayRef);
        RecordBatch::try_from_iter((0..columns).map(column)).unwrap()
    };
    let most = |path: &str, format: &str, columns| {
        open(json!({"path": path, "format": format, "partitionBy": ["c0"]}), &wide(columns)).most_open
    };
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_str().unwrap();
    assert_eq!([10, 201, 5_000].map(|columns| most(path, "parquet", columns)), [64, 10, 1]);
    assert_eq!(most(path, "ndjson", 5_000), 64);
    assert_eq!(most("s3://bucket/out", "ndjson", 10), 16, "an upload holds a part");
}

#[tokio::test]
async fn tables_keep_their_columns_whether_their_rows_wait_or_not() {
    let row = |table: &str, change: &str, kinds: &[&str], values: Value| {
        let columns =
            kinds.iter().zip(["a", "b"]).map(|(kind, name)| json!({"name": name, "sql": "", "type": kind}));
        let definition = json!({"schema": "_s", "name": table, "columns": columns.collect::<Vec<_>>()});
        [change.to_owned(), definition.to_string(), values.to_string()]
    };
    let rows = [
        row("../x", "insert", &["date"], json!({"a": "infinity"})),
        row("empty", "create", &["int32"], json!({})),
        row("../x", "update", &["date", "list<string>"], json!({"a": "2026-03-01", "b": "{p,q}"})),
        row(&"/".repeat(90), "insert", &["int32"], json!({"a": "1"})),
        row("f", "insert", &["float64"], json!({"a": "NaN"})),
        row("f", "insert", &["float64"], json!({"a": "1.5"})),
    ];
    let column =
        |at: usize| Arc::new(StringViewArray::from_iter_values(rows.iter().map(|row| &row[at]))) as ArrayRef;
    let batch =
        RecordBatch::try_from_iter([("_change", column(0)), ("_definition", column(1)), ("_row", column(2))])
            .unwrap();
    for most_open in [0, 1, 4] {
        let dir = tempfile::tempdir().unwrap();
        let mut sink = open(json!({"path": dir.path().join("{_table}/raw")}), &batch);
        sink.most_open = most_open;
        let refused = sink.write_batch(&batch).await.unwrap();
        assert_eq!(refused.iter().map(|(row, _)| *row).collect::<Vec<_>>(), [3, 4]);
        assert_eq!(sink.open.len(), most_open);
        let staged = sink.stage(Epoch(1)).await.unwrap();
        let files = staged.iter().map(|file| {
            let content = std::fs::read_to_string(dir.path().join(&file.staged)).unwrap();
            format!("{}:{}", file.publish.rsplit_once('/').unwrap().0, content.trim_end())
        });
        let mut files: Vec<_> = files.collect();
        files.sort();
        let wanted = [
            r#"%5Fs.%22..%2Fx%22/raw:{"a":"2026-03-01","b":["p","q"],"_change":"update","_unconverted":null}"#,
            r#"%5Fs.%22..%2Fx%22/raw:{"a":null,"_change":"insert","_unconverted":"{\"a\":\"infinity\"}"}"#,
            "%5Fs.empty/raw:",
            r#"%5Fs.f/raw:{"a":1.5,"_change":"insert","_unconverted":null}"#,
        ];
        assert_eq!(files, wanted);
    }
}
