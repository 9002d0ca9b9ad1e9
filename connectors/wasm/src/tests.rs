//! The step with small modules in the text format.

use std::collections::HashMap;
use std::fmt::Write as _;

use arrow::array::{ArrayRef, BooleanArray, Int32Array, Int64Array, StringArray, StringViewArray};
use arrow::datatypes::{DataType, Field};
use arrow::ipc::CompressionType;
use arrow::ipc::writer::{IpcWriteOptions, StreamWriter};
use arrow::util::display::array_value_to_string;
use conveyor_connector_sdk::conformance::TestClock;
use conveyor_model::dead_letter::RowError;
use conveyor_model::origin::RowIds;
use conveyor_model::{Origin, PipelineId};
use serde_json::json;

use super::*;

/// `f` returns its input, unless that holds one of these words.
const ECHO: &str = r#"(module
  (import "conveyor" "fail" (func $fail (param i32 i32)))
  (import "other" "unused" (func))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (global $leaked (mut i32) (i32.const 0))
  (data (i32.const 0) "traploopgrowfailexitleakwilddeep")
  (data (i32.const 64) "\10\00\00\00\04\00\00\00")
  (func (export "conveyor_alloc") (param i32) (result i32) (i32.const 1024))
  (func $is (param $at i32) (param $word i32) (result i32) (i32.eq (i32.load (local.get $at)) (i32.load (local.get $word))))
  (func $deep (call $deep))
  (func (export "f") (param $from i32) (param $length i32) (result i64) (local $at i32)
    (local.set $at (i32.add (local.get $from) (local.get $length)))
    (loop $next
      (local.set $at (i32.sub (local.get $at) (i32.const 1)))
      (if (call $is (local.get $at) (i32.const 0)) (then unreachable))
      (if (call $is (local.get $at) (i32.const 4)) (then (loop $ever (br $ever))))
      (if (call $is (local.get $at) (i32.const 8))
        (then (loop $more (br_if $more (i32.ne (memory.grow (i32.const 1)) (i32.const -1)))) unreachable))
      (if (call $is (local.get $at) (i32.const 12)) (then (call $fail (i32.const 0) (i32.const 8))))
      (if (call $is (local.get $at) (i32.const 16))
        (then (drop (call $write (i32.const 2) (i32.const 64) (i32.const 1) (i32.const 72))) (call $exit (i32.const 3))))
      (if (call $is (local.get $at) (i32.const 20))
        (then (if (global.get $leaked) (then unreachable)) (global.set $leaked (i32.const 1))))
      (if (call $is (local.get $at) (i32.const 24)) (then (return (i64.const -1))))
      (if (call $is (local.get $at) (i32.const 28)) (then (call $deep)))
      (br_if $next (i32.gt_u (local.get $at) (local.get $from))))
    (i64.or (i64.shl (i64.extend_i32_u (local.get $from)) (i64.const 32)) (i64.extend_i32_u (local.get $length)))))"#;

/// A module whose `f` returns these bytes.
fn constant(answer: &[u8], imports: &str, rest: &str) -> String {
    let mut data = String::new();
    answer.iter().for_each(|byte| write!(data, "\\{byte:02x}").unwrap());
    format!(
        r#"(module {imports} (memory (export "memory") 1) (data (i32.const 0) "{data}") {rest}
          (func (export "conveyor_alloc") (param i32) (result i32) (i32.const 32768))
          (func (export "f") (param i32 i32) (result i64) (i64.const {})))"#,
        answer.len()
    )
}

fn stream(parts: &[RecordBatch], options: IpcWriteOptions) -> Vec<u8> {
    let mut writer = StreamWriter::try_new_with_options(Vec::new(), parts[0].schema_ref(), options).unwrap();
    parts.iter().for_each(|part| writer.write(part).unwrap());
    writer.into_inner().unwrap()
}

fn batch<const N: usize>(columns: [(&str, ArrayRef); N]) -> RecordBatch {
    RecordBatch::try_from_iter_with_nullable(columns.map(|(name, column)| (name, column, true))).unwrap()
}

fn rows(words: &[&str]) -> RecordBatch {
    let ids = Int64Array::from_iter_values(0..words.len() as i64);
    batch([("id", Arc::new(ids)), ("word", Arc::new(StringViewArray::from_iter_values(words)))])
}

/// Each output row as `INDEX:VALUE,VALUE`.
fn shown(answer: &Answer) -> Vec<String> {
    let mut all = Vec::new();
    for (rows, indices) in &answer.rows {
        for (row, index) in indices.values().iter().enumerate() {
            let values: Vec<_> =
                rows.columns().iter().map(|c| array_value_to_string(c, row).unwrap()).collect();
            all.push(format!("{index}:{}", values.join(",")));
        }
    }
    all
}

/// A module in a file, and the settings of a step that uses it.
struct Rig {
    folder: tempfile::TempDir,
    config: Value,
}

impl Rig {
    fn new(module: &str, mut config: Value) -> Self {
        let folder = tempfile::tempdir().unwrap();
        config["module"] = folder.path().join("m.wasm").to_str().into();
        config["function"] = "f".into();
        let rig = Self { folder, config };
        rig.write(&wat::parse_str(module).unwrap());
        rig
    }

    fn write(&self, module: &[u8]) {
        std::fs::write(self.folder.path().join("m.wasm"), module).unwrap();
    }

    async fn describe(&self, declared: Vec<Field>) -> Result<Described> {
        let (config, declared) = (self.config.clone(), declared.into_iter().map(Arc::new).collect());
        Wasm.describe(&TransformRequest { name: "step".into(), config, input: rows(&[]).schema(), declared })
            .await
    }

    async fn refusal(&self) -> (&'static str, String) {
        let error = self.describe(Vec::new()).await.unwrap_err();
        (error.code(), format!("{} {:?} {:?}", error.message(), error.cause_text(), error.help_text()))
    }
}

async fn open(Described { config, output, .. }: Described) -> Result<Arc<dyn Transform>> {
    let (pipeline, clock) = (PipelineId::new("default", "test"), Arc::new(TestClock::default()));
    let input = rows(&[]).schema();
    Wasm.open(TransformContext { pipeline, name: "step".into(), config, input, output, subtask: 0, clock })
        .await
}

async fn call(step: &dyn Transform, words: &[&str]) -> Result<Answer, RowError> {
    let origin = Origin::new("in".into(), "split".into(), RowIds::Range { start: 0, len: words.len() });
    step.call(&Batch::new(rows(words), origin)).await.map_err(|error| match error {
        CallError::Raised(error) => error,
        other => panic!("{other:?}"),
    })
}

#[tokio::test]
async fn a_failed_call_names_its_cause_and_the_next_one_works() {
    let rig = Rig::new(ECHO, json!({"fuel": 5_000_000, "maxMemory": 1 << 20}));
    let step = open(rig.describe(Vec::new()).await.unwrap()).await.unwrap();
    for (word, code, text) in [
        ("trap", "wasm-trap", "unreachable"),
        ("trap", "wasm-trap", "wasm backtrace"),
        ("loop", "wasm-fuel", "5000000 units"),
        ("grow", "wasm-memory", "1048576 bytes"),
        ("fail", "wasm-trap", "failed: traploop"),
        ("exit", "wasm-trap", "exited with code 3\nit printed: exit"),
        ("wild", "wasm-trap", "outside the module's memory"),
        ("deep", "wasm-trap", "call stack exhausted"),
    ] {
        let error = call(&*step, &["a", word]).await.unwrap_err();
        assert!(error.code == code && error.message.contains(text), "{word}: {error:?}");
        assert_eq!(shown(&call(&*step, &["a", "b"]).await.unwrap()), ["0:0,a", "1:1,b"]);
    }
    // The second call traps because of the first, so its row is not blamed.
    for _ in 0..2 {
        assert_eq!(shown(&call(&*step, &["leak"]).await.unwrap()), ["0:0,leak"]);
    }
    assert_eq!(call(&*step, &["trap"]).await.unwrap_err().code, "wasm-trap");
}

#[tokio::test]
async fn a_function_gets_its_config_and_only_the_columns_that_it_reads() {
    let rig = Rig::new(ECHO, json!({"reads": ["id"]}));
    let described = rig.describe(Vec::new()).await.unwrap();
    assert_eq!((&described.config["returns"], &described.output), (&json!(["id"]), &rows(&[]).schema()));
    assert_eq!(shown(&call(&*open(described).await.unwrap(), &["trap"]).await.unwrap()), ["0:0,trap"]);

    let mut rig = Rig::new(ECHO, json!({"config": {"key": "fail"}}));
    assert!(matches!(rig.refusal().await, ("wasm-columns", text) if text.contains("failed: traploop")));
    let secret = rig.folder.path().join("secret");
    std::fs::write(&secret, "hidden").unwrap();
    rig.config["config"]["key"] = json!({"secret": {"file": secret}});
    let config = Config::from_config(&rig.config).unwrap();
    let sent = columns::sent(&rows(&[]).schema(), &config).unwrap();
    assert_eq!(sent.metadata(), &HashMap::from([("key".to_owned(), "hidden".to_owned())]));
    assert_eq!(sent.field(1).data_type(), &DataType::Utf8);
    let reserved = batch([("_keep", Arc::new(BooleanArray::from(vec![false])))]);
    assert_eq!(columns::sent(&reserved.schema(), &config).unwrap_err().code(), "duplicate-column");
}

fn merged(answer: &[u8]) -> Result<Answer, String> {
    let input = rows(&["a", "b", "c", "d"]);
    let planned =
        batch([("word", Arc::new(StringArray::from(vec![""]))), ("n", Arc::new(Int32Array::from(vec![0])))]);
    let (returned, output) = columns::plan(&input.schema(), &planned.schema(), &[]).unwrap();
    let (_, parts) = ipc::decode(&answer.into(), 4)?;
    Merger { returned, output, max_bytes: 4096 }.merge(&input, &parts)
}

#[test]
fn answers_replace_append_filter_and_fail_and_bad_ones_are_refused() {
    let words: ArrayRef = Arc::new(StringArray::from(vec!["A", "B", "C", "D"]));
    let n: ArrayRef = Arc::new(Int32Array::from(vec![5, 6, 7, 8]));
    let keep: ArrayRef = Arc::new(BooleanArray::from(vec![Some(true), None, Some(true), Some(true)]));
    let errors: ArrayRef = Arc::new(StringArray::from(vec![None, None, Some("no"), None]));
    let good = batch([("n", n.clone()), ("word", words.clone()), ("_keep", keep), ("_error", errors)]);
    let plain = |rows: RecordBatch| stream(&[rows], IpcWriteOptions::default());
    let whole = stream(&[good.slice(0, 2), good.slice(2, 2)], IpcWriteOptions::default());
    let answer = merged(&whole).unwrap();
    assert_eq!(shown(&answer), ["0:0,A,5", "3:3,D,8"]);
    assert_eq!(answer.failed, [(2, RowError::new("wasm-row-failed", "the function rejected the row: no"))]);

    let compressed = IpcWriteOptions::default().try_with_compression(Some(CompressionType::ZSTD)).unwrap();
    let long: ArrayRef = Arc::new(StringArray::from(vec!["x".repeat(2000); 4]));
    for (bytes, why) in [
        (Vec::new(), "no complete Arrow IPC stream"),
        (whole[..whole.len() - 20].to_vec(), "no complete Arrow IPC stream"),
        (plain(good.slice(0, 3)), "3 rows for 4"),
        (stream(&[good.clone(), good.clone()], IpcWriteOptions::default()), "8 rows for 4"),
        (stream(std::slice::from_ref(&good), compressed), "compressed"),
        (plain(batch([("word", words.clone())])), "`n` is missing"),
        (plain(batch([("word", words.clone()), ("n", words.clone())])), "cannot be converted"),
        (plain(batch([("word", words.clone()), ("n", n.clone()), ("id", n.clone())])), "the column `id`"),
        (plain(batch([("word", words.clone()), ("n", n.clone()), ("_keep", n.clone())])), "booleans"),
        (plain(batch([("word", words), ("n", n.clone()), ("_error", n.clone())])), "text"),
        (plain(batch([("word", long), ("n", n)])), "more than 4096 bytes"),
    ] {
        let error = merged(&bytes).unwrap_err();
        assert!(error.contains(why), "{why}: {error}");
    }
    // No damage makes the decoder panic, or lose a row that is not filtered out.
    let bytes = plain(good.project(&[0, 1]).unwrap());
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 0x7F;
        assert!(merged(&damaged).ok().is_none_or(|answer| shown(&answer).len() == 4), "byte {at}");
    }
}

#[tokio::test]
async fn planning_finds_the_columns_and_refuses_what_cannot_work() {
    let answer = batch([("n", Arc::new(Int32Array::from(Vec::<i32>::new())))]);
    let answer = stream(&[answer], IpcWriteOptions::default());
    let mut rig = Rig::new(&constant(&answer, "", ""), json!({}));
    let declare = |name, kind| vec![Field::new(name, kind, true)];
    let output = rig.describe(declare("n", DataType::Int64)).await.unwrap().output;
    assert_eq!(columns::names(&output), ["id", "word", "n"]);
    assert_eq!(output.field(2).data_type(), &DataType::Int64);
    for declared in [declare("n", DataType::Date32), declare("other", DataType::Int64)] {
        assert_eq!(rig.describe(declared).await.unwrap_err().code(), "wasm-columns");
    }
    let good = rig.config.clone();
    for (setting, value, code, why) in [
        ("function", json!("g"), "wasm-module", "it exports `memory`, `conveyor_alloc`, `f`"),
        ("function", json!("conveyor_alloc"), "wasm-module", "(i32, i32) -> i64"),
        ("module", json!("no-such.wasm"), "wasm-module", "cannot be read"),
        ("maxMemory", json!(1000), "wasm-module", "raise `maxMemory`"),
        ("reads", json!(["ib"]), "unknown-column", "they have id, word"),
        ("moduleSha256", json!("00"), "wasm-module-changed", "expects 00"),
    ] {
        rig.config = good.clone();
        rig.config[setting] = value;
        let refusal = rig.refusal().await;
        assert!(refusal.0 == code && refusal.1.contains(why), "{setting}: {refusal:?}");
    }
    rig.config = good;
    let described = rig.describe(Vec::new()).await.unwrap();
    rig.write(b"(module)");
    assert_eq!(open(described).await.err().unwrap().code(), "wasm-module-changed");
    assert!(rig.refusal().await.1.contains("no WebAssembly binary"));
}

#[tokio::test]
async fn wasi_gives_no_files_and_no_real_time_and_a_module_is_compiled_once() {
    let imports = r#"
      (import "wasi_snapshot_preview1" "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "fd_prestat_get" (func $folder (param i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "environ_sizes_get" (func $variables (param i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "clock_time_get" (func $now (param i32 i64 i32) (result i32)))
      (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
      (import "wasi_snapshot_preview1" "random_get" (func $random (param i32 i32) (result i32)))"#;
    let start = r#"
      (func $check (param i32 i32) (if (i32.ne (local.get 0) (local.get 1)) (then unreachable)))
      (func (export "_initialize")
        (call $check (i32.const 8) (call $folder (i32.const 3) (i32.const 9000)))
        (call $check (i32.const 8) (call $open (i32.const 3) (i32.const 0) (i32.const 0) (i32.const 1) (i32.const 0)
          (i64.const 0) (i64.const 0) (i32.const 0) (i32.const 9000)))
        (call $check (i32.const 0) (call $random (i32.const 9000) (i32.const 8)))
        (call $check (i32.const 0) (i64.eqz (i64.load (i32.const 9000))))
        (call $check (i32.const 0) (call $variables (i32.const 9000) (i32.const 9004)))
        (call $check (i32.const 1) (i64.eqz (i64.load (i32.const 9000))))
        (i64.store (i32.const 9124) (i64.const 3600000000000))
        (call $check (i32.const 0) (call $poll (i32.const 9100) (i32.const 9200) (i32.const 1) (i32.const 9300)))
        (call $check (i32.const 0) (call $now (i32.const 0) (i64.const 0) (i32.const 9000)))
        (call $check (i32.const 1) (i64.eq (i64.load (i32.const 9000)) (i64.const 3600000001000))))"#;
    let answer = stream(&[rows(&[])], IpcWriteOptions::default());
    let rig = Rig::new(&constant(&answer, imports, start), json!({}));
    rig.describe(Vec::new()).await.unwrap();
    let load = || module::load(&Config::from_config(&rig.config).unwrap()).unwrap().0;
    assert!(wasmtime::Module::same(load().module(), load().module()));

    let endless = constant(&answer, "", r#"(func (export "_initialize") (loop (br 0)))"#);
    let refusal = Rig::new(&endless, json!({"fuel": 100_000})).refusal().await;
    assert!(refusal.1.contains("fails when it starts") && refusal.1.contains("fuel"), "{refusal:?}");
}
