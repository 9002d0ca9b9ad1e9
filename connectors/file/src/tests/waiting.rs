//! Files that are listed but not yet opened.

use std::fs;
use std::sync::Arc;

use arrow::array::{AsArray as _, RecordBatch};
use arrow::datatypes::Int64Type;
use conveyor_model::plan::Mode;

use super::epochs::{NONE, Pipeline, date, gzip, ids, path, write};

#[tokio::test]
async fn they_hold_back_the_watermark_at_their_first_event_time() {
    let mut pipeline = Pipeline::new(0);
    (pipeline.ordered, pipeline.parallelism) = (true, 1);
    [50, 70, 20, 90]
        .into_iter()
        .enumerate()
        .for_each(|(file, time)| write(&path(&pipeline.input, file), time));
    let first = |rows: &RecordBatch| rows.column(0).as_primitive::<Int64Type>().iter().flatten().next();
    pipeline.usage.first_event_time = Some(Arc::new(first));
    pipeline.start(Mode::Job).await.unwrap();
    let mut limits = vec![pipeline.running[0].unopened_event_time_us()];
    while pipeline.read(0).await.unwrap().is_some() {
        limits.push(pipeline.running[0].unopened_event_time_us());
    }
    assert_eq!(limits, [Some(i64::MIN), Some(20), Some(20), Some(90), None]);
}

#[tokio::test]
async fn one_that_has_not_settled_at_the_start_holds_back_the_watermark_unless_it_is_empty() {
    for (content, limit) in [("{\"id\": 1}\n", Some(i64::MIN)), ("", None)] {
        let mut pipeline = Pipeline::new(1);
        (pipeline.ordered, pipeline.config["pollInterval"]) = (true, 3_600_000.into());
        fs::write(path(&pipeline.input, 0), content).unwrap();
        pipeline.start(Mode::Streaming).await.unwrap();
        assert_eq!(pipeline.running[0].unopened_event_time_us(), limit);
    }
}

#[tokio::test]
async fn they_may_be_renamed_compressed_replaced_or_removed() {
    let mut pipeline = Pipeline::new(5);
    let input = pipeline.input.clone();
    (0..5).for_each(|id| date(&path(&input, id), 1_000_000));
    pipeline.start(Mode::Streaming).await.unwrap();
    fs::rename(path(&input, 0), input.join("other.ndjson")).unwrap();
    gzip(&path(&input, 1));
    date(&path(&input, 2), 2_000_000);
    write(&path(&input, 4), 3);
    fs::remove_file(path(&input, 3)).unwrap();
    let mut seen = pipeline.catch_up().await.unwrap();
    seen.extend(pipeline.catch_up().await.unwrap());
    seen.sort_unstable();
    assert_eq!(seen, ids(0..4));
    assert_eq!(pipeline.job().await.unwrap(), NONE);
}
