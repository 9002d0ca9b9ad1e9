//! What a sink leaves after several runs, and what it makes of earlier ones.

use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, BinaryArray, Int64Array, RecordBatch, StringViewArray, new_null_array};
use arrow::datatypes::{DataType, Field, TimeUnit};
use conveyor_connector_sdk::conformance::TestClock;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{NoStaging, SinkConnector, SinkContext};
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
        rebuild: None,
        earlier_output: Default::default(),
    }
}

/// A run that commits one epoch; the last one ends the job.
async fn run(config: &Value, rows: &RecordBatch, epoch: u64, last: bool) -> Result<()> {
    let connector = FileSinkConnector::default();
    let mut committer = connector.committer(context(config, rows, epoch), Arc::new(NoStaging)).await?;
    committer.ledger().await?;
    let mut sink = connector.open(context(config, rows, epoch), Arc::new(NoStaging)).await?;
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
    let nested =
        plain.iter().flat_map(|kind| [DataType::List(item(kind)), DataType::Struct(vec![item(kind)].into())]);
    let top =
        [DataType::UInt64, DataType::Duration(TimeUnit::Microsecond), DataType::Time64(TimeUnit::Nanosecond)];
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

/// The text of a file, decompressed.
fn content(path: &Path) -> String {
    let bytes = std::fs::read(path).unwrap();
    let mut content = String::new();
    match path.extension().and_then(|end| end.to_str()) {
        Some("gz") => flate2::read::MultiGzDecoder::new(&*bytes).read_to_string(&mut content),
        Some("zst") => zstd::Decoder::new(&*bytes).unwrap().read_to_string(&mut content),
        _ => bytes.as_slice().read_to_string(&mut content),
    }
    .unwrap();
    content
}

#[tokio::test]
async fn formulas_are_escaped_only_for_spreadsheets() {
    let cells = vec!["=1+1", "+49", "-x", "@a", "\tb", "\rc", "a=b"];
    let all = rows([
        ("=text", Arc::new(StringViewArray::from(cells))),
        ("n", Arc::new(Int64Array::from(vec![-1; 7]))),
        ("b", Arc::new(BinaryArray::from_iter((0..7).map(|row| (row == 0).then_some([0xF8u8, 0, 0]))))),
    ]);
    for (spreadsheet, expected) in [
        (
            true,
            "\u{feff}'=text,n,b\n'=1+1,-1,'+AAA\n'+49,-1,\n'-x,-1,\n'@a,-1,\n'\tb,-1,\n\"'\rc\",-1,\na=b,-1,\n",
        ),
        (false, "=text,n,b\n=1+1,-1,+AAA\n+49,-1,\n-x,-1,\n@a,-1,\n\tb,-1,\n\"\rc\",-1,\na=b,-1,\n"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let config = json!({"path": text(dir.path()), "format": "csv", "spreadsheet": spreadsheet});
        run(&config, &all, 1, true).await.unwrap();
        let files = std::fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let files: Vec<_> = files.filter(|path| path.is_file()).map(|path| content(&path)).collect();
        assert_eq!(files, [expected]);
    }
    let other = json!({"path": "out/x.parquet", "spreadsheet": true});
    assert_eq!(
        FileSinkConnector::default().check_schema(&other, &all.schema(), Mode::Job).unwrap_err().code(),
        "setting-value"
    );
}

#[tokio::test]
async fn a_single_file_has_one_byte_order_mark() {
    let one = rows([("t", Arc::new(StringViewArray::from(vec!["=x"])))]);
    for (name, header) in [("x.csv", true), ("x.csv", false), ("x.csv.gz", true), ("x.csv.zst", false)] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        let config = json!({"path": text(&path), "header": header, "spreadsheet": true});
        // A job without rows, one with two parts, and one more.
        run(&config, &one.slice(0, 0), 1, true).await.unwrap();
        for (epoch, last) in [(2, false), (3, true), (4, true)] {
            run(&config, &one, epoch, last).await.unwrap();
        }
        let names = if header { "t\n" } else { "" };
        assert_eq!(content(&path), format!("\u{feff}{names}'=x\n'=x\n'=x\n"), "{name}");
    }
    for (before, spreadsheet, after) in
        [("t\na\n", true, "t\na\n'=x\n"), ("\u{feff}t\na", false, "\u{feff}t\na\n=x\n")]
    {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("x.csv");
        std::fs::write(&path, before).unwrap();
        let config = json!({"path": text(&path), "existing": "append", "spreadsheet": spreadsheet});
        run(&config, &one, 1, true).await.unwrap();
        assert_eq!(content(&path), after);
    }
}

#[tokio::test]
async fn binary_partition_values_are_read_back() {
    let dir = tempfile::tempdir().unwrap();
    let all = rows([
        ("id", Arc::new(Int64Array::from(vec![1, 2]))),
        ("b", Arc::new(BinaryArray::from_iter_values([&b"ab"[..], &b"\x00\xff/"[..]]))),
    ]);
    run(&json!({"path": text(dir.path()), "partitionBy": ["b"]}), &all, 1, true).await.unwrap();
    // Other programs write the bytes themselves.
    std::fs::create_dir(dir.path().join("b=cd")).unwrap();
    std::fs::write(dir.path().join("b=cd/part-00000.ndjson"), "{\"id\":3}\n").unwrap();
    let (config, declared) = (json!({"path": text(dir.path())}), Field::new("b", DataType::Binary, true));
    let source = super::open_declared(&config, Mode::Job, Default::default(), false, vec![declared.into()]);
    let (mut read, error) = super::drain(&mut *source.await.unwrap()).await;
    assert!(error.is_none(), "{error:?}");
    read.sort_unstable();
    assert_eq!(read, ["id=1|b=6162", "id=2|b=00ff2f", "id=3|b=6364"]);
}
