//! One file that several sinks add rows to.

use std::sync::Arc;

use conveyor_connector_sdk::conformance::TestClock;
use conveyor_model::manifest::StagedRef;
use conveyor_model::origin::RowIds;
use conveyor_model::plan::{Delivery, Mode};
use conveyor_model::sink::{NoStaging, SinkConnector, SinkContext};
use conveyor_model::{Batch, Epoch, Incarnation, Origin, PipelineId, Result};
use serde_json::{Value, json};

use super::{read_path, rows, text};
use crate::FileSinkConnector;

fn context(pipeline: &str, config: &Value) -> SinkContext {
    SinkContext {
        pipeline: PipelineId::new("default", pipeline),
        name: "o".into(),
        config: config.clone(),
        schema: rows(0, 1).schema(),
        incarnation: Incarnation(1),
        mode: Mode::Job,
        delivery: Delivery::ExactlyOnce,
        subtask: 0,
        parallelism: 1,
        forgotten: None,
        clock: Arc::new(TestClock::default()),
        rebuild: None,
        earlier_output: Default::default(),
    }
}

/// Ten rows of a pipeline, staged.
async fn stage(pipeline: &str, config: &Value, from: i64) -> Vec<StagedRef> {
    let mut sink =
        FileSinkConnector::default().open(context(pipeline, config), Arc::new(NoStaging)).await.unwrap();
    let origin = Origin::new("s".into(), "x".into(), RowIds::Range { start: 0, len: 10 });
    sink.write(Batch::new(rows(from, 10), origin)).await.unwrap();
    sink.prepare(Epoch(1)).await.unwrap()
}

async fn publish(pipeline: &str, config: &Value, staged: &[StagedRef]) -> Result<()> {
    let mut committer =
        FileSinkConnector::default().committer(context(pipeline, config), Arc::new(NoStaging)).await?;
    committer.commit(Epoch(1), staged, true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelines_that_append_at_once_lose_no_row() {
    for name in ["all.csv", "all.parquet"] {
        let dir = tempfile::tempdir().unwrap();
        let path = text(&dir.path().join(name));
        let config = json!({"path": path, "existing": "append"});
        let mut all = Vec::new();
        for pipeline in 0..8 {
            let (name, config) = (format!("p{pipeline}"), config.clone());
            let staged = stage(&name, &config, pipeline * 10).await;
            all.push(tokio::spawn(async move { publish(&name, &config, &staged).await }));
        }
        for published in all {
            published.await.unwrap().unwrap();
        }
        let read = read_path(&json!({"path": path})).await;
        let distinct: std::collections::BTreeSet<_> = read.iter().collect();
        assert_eq!((read.len(), distinct.len()), (80, 80), "{name}");
    }
}

#[tokio::test]
async fn a_file_that_another_pipeline_has_made_meanwhile_is_not_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let path = text(&dir.path().join("x.ndjson"));
    let config = json!({"path": path});
    let (first, second) = (stage("a", &config, 0).await, stage("b", &config, 10).await);
    publish("a", &config, &first).await.unwrap();
    let error = publish("b", &config, &second).await.unwrap_err();
    assert_eq!(error.code(), "target-exists", "{error}");
    assert_eq!(read_path(&config).await.len(), 10);
    // Once it is moved aside the rows are written, and other sinks are not blocked.
    std::fs::rename(&path, dir.path().join("a.ndjson")).unwrap();
    publish("b", &config, &second).await.unwrap();
    assert_eq!(read_path(&config).await.len(), 10);
}
