//! A job's single output file, when the plan is edited before its parts are merged.

use std::path::Path;
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch};
use conveyor_connector_sdk::conformance::TestClock;
use conveyor_model::life::Holder;
use conveyor_model::manifest::StagedRef;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{Committer, NoStaging, SinkConnector, SinkContext};
use conveyor_model::{Epoch, Incarnation, Kind, PipelineId, Result};
use serde_json::{Value, json};

use super::{batch_of, text};
use crate::FileSinkConnector;

/// Ten rows of an epoch, with these columns.
fn rows(epoch: u64, columns: &[&str]) -> RecordBatch {
    let ids: ArrayRef = Arc::new(Int64Array::from_iter_values((0..10).map(|id| epoch as i64 * 10 + id)));
    RecordBatch::try_from_iter(columns.iter().map(|name| (*name, ids.clone()))).unwrap()
}

fn context(config: &Value, columns: &[&str], incarnation: u64) -> SinkContext {
    SinkContext {
        pipeline: PipelineId::new("default", "p"),
        name: "s".into(),
        config: config.clone(),
        schema: rows(0, columns).schema(),
        incarnation: Incarnation(incarnation),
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

fn holder(life: &str, incarnation: u64) -> Holder {
    Holder { life: life.into(), incarnation: Incarnation(incarnation), start: format!("start-{incarnation}") }
}

async fn committer(config: &Value, columns: &[&str], incarnation: u64) -> Box<dyn Committer> {
    FileSinkConnector::default()
        .committer(context(config, columns, incarnation), Arc::new(NoStaging))
        .await
        .unwrap()
}

async fn stage(config: &Value, columns: &[&str], incarnation: u64, epoch: u64) -> Vec<StagedRef> {
    let mut sink = FileSinkConnector::default()
        .open(context(config, columns, incarnation), Arc::new(NoStaging))
        .await
        .unwrap();
    sink.write(batch_of(rows(epoch, columns))).await.unwrap();
    sink.prepare(Epoch(epoch)).await.unwrap()
}

/// One epoch under this plan; the last one ends the job.
async fn run(config: &Value, columns: &[&str], epoch: u64, last: bool) -> Result<()> {
    let staged = stage(config, columns, epoch, epoch).await;
    let mut committer = committer(config, columns, epoch).await;
    committer.ledger().await?;
    committer.claim(&holder("first", epoch)).await?;
    committer.commit(Epoch(epoch), &staged, last).await
}

async fn ids(path: &Path) -> Vec<String> {
    let mut rows = super::read_path(&json!({"path": text(path)})).await;
    rows.sort_unstable();
    rows
}

#[tokio::test]
async fn parts_of_another_plan_are_left_and_not_mixed_in() {
    let edits = [
        ("x.csv", &["id", "v"][..], "x.csv", &["v", "id"][..]),
        ("x.csv", &["id"], "x.csv", &["id", "v"]),
        ("x.ndjson", &["id"], "y.csv", &["id"]),
        ("x.csv", &["id"], "y.csv", &["id"]),
        ("x.csv", &["id"], "x.csv.gz", &["id"]),
        ("x.parquet", &["id"], "x.parquet", &["id", "v"]),
        ("x.parquet", &["id", "v"], "x.parquet", &["id"]),
        ("x.arrow", &["id"], "x.arrow", &["v"]),
        ("x.avro", &["id"], "x.avro", &["id", "v"]),
    ];
    for (before, old, after, new) in edits {
        let what = format!("{before} {old:?} -> {after} {new:?}");
        let dir = tempfile::tempdir().unwrap();
        let config = |name: &str| json!({"path": text(&dir.path().join(name))});
        run(&config(before), old, 1, false).await.unwrap();
        run(&config(after), new, 2, false).await.unwrap();
        run(&config(after), new, 3, true).await.unwrap();
        let made = ids(&dir.path().join(after)).await;
        assert_eq!(made.len(), 20, "{what}: {made:?}");
        let shown = |id: usize| new.iter().map(|c| format!("{c}={id}")).collect::<Vec<_>>().join("|");
        assert_eq!(made, (20..40).map(shown).collect::<Vec<_>>(), "{what}");
        let left = dir.path().join("_conveyor/default.p.s/left");
        assert_eq!(std::fs::read_dir(left).unwrap().count(), 1, "{what}: the rows of before are kept");
        assert_eq!(std::fs::read_dir(dir.path().join("_conveyor/default.p.s/parts")).unwrap().count(), 0);
    }
}

#[tokio::test]
async fn an_edit_that_changes_nothing_of_the_file_goes_on_with_its_parts() {
    let edits = [
        ("x.ndjson", &["id"][..], &["id", "v"][..], json!({})),
        ("x.csv", &["id"], &["id"], json!({"rollSize": 1000})),
        ("x.parquet", &["id", "v"], &["v", "id"], json!({"compression": "snappy"})),
    ];
    for (name, old, new, settings) in edits {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        let mut config = json!({"path": text(&path)});
        run(&config, old, 1, false).await.unwrap();
        config.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
        run(&config, new, 2, true).await.unwrap();
        assert_eq!(ids(&path).await.len(), 20, "{name}");
    }
}

#[tokio::test]
async fn an_edit_that_is_taken_back_finds_its_parts() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("x.csv");
    let config = json!({"path": text(&path)});
    run(&config, &["id"], 1, false).await.unwrap();
    run(&config, &["v"], 2, false).await.unwrap();
    run(&config, &["id"], 3, true).await.unwrap();
    let expected: Vec<_> = (10..20).chain(30..40).map(|id| format!("id={id}")).collect();
    assert_eq!(ids(&path).await, expected);
}

#[tokio::test]
async fn a_folder_that_becomes_a_file_in_it_keeps_its_rows_to_itself() {
    let dir = tempfile::tempdir().unwrap();
    run(&json!({"path": text(dir.path()), "format": "ndjson"}), &["id"], 1, false).await.unwrap();
    run(&json!({"path": text(&dir.path().join("y.ndjson"))}), &["id"], 2, true).await.unwrap();
    let all = ids(&dir.path().join("*.ndjson")).await;
    assert_eq!(all, (10..30).map(|id| format!("id={id}")).collect::<Vec<_>>(), "each row once");
    assert_eq!(ids(&dir.path().join("y.ndjson")).await.len(), 10);
}

#[tokio::test]
async fn a_finished_file_of_other_columns_is_refused_before_a_row_is_read() {
    for (name, old, new) in [
        ("x.csv", &["id"][..], &["id", "v"][..]),
        ("x.parquet", &["id"], &["id", "v"]),
        ("x.parquet", &["id", "v"], &["id"]),
        ("x.arrow", &["id"], &["v"]),
        ("x.avro", &["id"], &["v"]),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let config = json!({"path": text(&dir.path().join(name))});
        run(&config, old, 1, true).await.unwrap();
        let error = committer(&config, new, 2).await.ledger().await.unwrap_err();
        assert_eq!((error.code(), error.kind()), ("target-columns", Kind::BadInput), "{name}");
        committer(&config, old, 2).await.ledger().await.unwrap();
    }
}

#[tokio::test]
async fn a_target_belongs_to_one_life() {
    for name in ["", "x.ndjson"] {
        let dir = tempfile::tempdir().unwrap();
        let config = json!({"path": text(&dir.path().join(name)), "format": "ndjson"});
        // Both check before either has written.
        let (mut one, mut other) =
            (committer(&config, &["id"], 1).await, committer(&config, &["id"], 1).await);
        assert_eq!((one.ledger().await.unwrap(), other.ledger().await.unwrap()), (None, None));
        one.claim(&holder("life-1", 1)).await.unwrap();
        let error = other.claim(&holder("life-2", 1)).await.unwrap_err();
        assert_eq!((error.code(), error.kind()), ("target-taken", Kind::Fenced));
        let said = error.to_string();
        assert!(
            ["life-1", "life-2", "owner.json", "data directory"].iter().all(|word| said.contains(word)),
            "{said}"
        );
        // A copy of the log has the same life, and starts of its own.
        let copy = Holder { start: "copy".into(), ..holder("life-1", 1) };
        assert_eq!(other.claim(&copy).await.unwrap_err().code(), "target-taken");
        one.claim(&holder("life-1", 1)).await.unwrap();
        committer(&config, &["id"], 2).await.claim(&holder("life-1", 2)).await.unwrap();
        assert_eq!(one.claim(&holder("life-1", 1)).await.unwrap_err().code(), "target-taken");
    }
}

#[tokio::test]
async fn two_copies_of_a_data_directory_do_not_commit_the_same_epoch() {
    let dir = tempfile::tempdir().unwrap();
    let config = json!({"path": text(dir.path()), "format": "ndjson"});
    let (mut one, mut copy) = (committer(&config, &["id"], 1).await, committer(&config, &["id"], 1).await);
    one.ledger().await.unwrap();
    copy.ledger().await.unwrap();
    one.commit(Epoch(1), &stage(&config, &["id"], 1, 1).await, false).await.unwrap();
    let mut staged = stage(&config, &["id"], 1, 1).await;
    staged[0].publish = staged[0].publish.replace("-0-0-", "-0-1-");
    let error = copy.commit(Epoch(1), &staged, false).await.unwrap_err();
    assert_eq!((error.code(), error.kind()), ("target-taken", Kind::Fenced));
    assert_eq!(ids(dir.path()).await.len(), 10, "nothing of it is published");
}

/// What the released version has written: an entry, and the part that it names.
fn released(folder: &Path, part: &str) {
    let home = folder.join("_conveyor/default.p.s");
    std::fs::create_dir_all(home.join("manifests")).unwrap();
    std::fs::create_dir_all(home.join("parts")).unwrap();
    let path = "_conveyor/default.p.s/parts/000000000001-000000-000000000-1.part";
    std::fs::write(folder.join(path), part).unwrap();
    let entry = json!({
        "format": 1, "pipeline": "default/p", "sink": "s", "epoch": 1, "incarnation": 1, "last": false, "rows": 1, "bytes": part.len(),
        "files": [{"path": path, "rows": 1, "bytes": part.len()}]
    });
    std::fs::write(home.join("manifests/1.json"), serde_json::to_vec_pretty(&entry).unwrap()).unwrap();
}

#[tokio::test]
async fn parts_of_the_released_version_are_gone_on_with_under_their_own_plan() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("x.csv");
    let config = json!({"path": text(&path)});
    released(dir.path(), "1\n");
    run(&config, &["id"], 2, true).await.unwrap();
    assert_eq!(ids(&path).await.len(), 11);

    // The plan is edited at once. The engine ensures that its predecessor has claimed the target first.
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("x.csv");
    let config = json!({"path": text(&path)});
    released(dir.path(), "1\n");
    committer(&config, &["id"], 2).await.claim(&holder("first", 2)).await.unwrap();
    run(&config, &["v"], 2, true).await.unwrap();
    assert_eq!(ids(&path).await.len(), 10);
}

#[tokio::test]
async fn a_file_that_a_replay_was_the_first_to_make_is_the_pipelines_own() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("x.ndjson");
    let replay = |config: Value| SinkContext {
        pipeline: PipelineId::new("default", "p--replay-0123456789abcdef"),
        ..context(&config, &["id"], 1)
    };
    let connector = FileSinkConnector::default();
    let appends = json!({"path": text(&path), "existing": "append"});
    let mut sink = connector.open(replay(appends.clone()), Arc::new(NoStaging)).await.unwrap();
    sink.write(batch_of(rows(1, &["id"]))).await.unwrap();
    let staged = sink.prepare(Epoch(1)).await.unwrap();
    connector
        .committer(replay(appends), Arc::new(NoStaging))
        .await
        .unwrap()
        .commit(Epoch(1), &staged, true)
        .await
        .unwrap();
    run(&json!({"path": text(&path)}), &["id"], 2, true).await.unwrap();
    assert_eq!(ids(&path).await.len(), 20);
    // This does not apply to another pipeline.
    let other =
        SinkContext { pipeline: PipelineId::new("default", "q"), ..replay(json!({"path": text(&path)})) };
    let error = connector.committer(other, Arc::new(NoStaging)).await.unwrap().ledger().await.unwrap_err();
    assert_eq!(error.code(), "target-exists");
}
