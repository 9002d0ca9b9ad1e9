//! Files that several subtasks read in pieces.

use std::fs;

use conveyor_model::plan::Mode;
use serde_json::json;

use super::epochs::{NONE, Pipeline, date, gzip, ids, path};

const FILES: usize = 3;
const ROWS: usize = 4;

/// Each row is a piece.
fn in_pieces() -> Pipeline {
    let mut pipeline = Pipeline::new(0);
    for file in 0..FILES {
        let rows: Vec<_> = (0..ROWS).map(|row| format!("{{\"id\":{:>8}}}\n", file * ROWS + row)).collect();
        fs::write(path(&pipeline.input, file), rows.concat()).unwrap();
        date(&path(&pipeline.input, file), 1_000_000);
    }
    (pipeline.config["rangeBytes"], pipeline.parallelism) = (json!(16), 3);
    pipeline
}

#[tokio::test]
async fn pieces_are_recognized_as_one_file_and_joined_at_the_next_start() {
    let mut pipeline = in_pieces();
    pipeline.start(Mode::Streaming).await.unwrap();
    assert_eq!(pipeline.catch_up().await.unwrap(), ids(0..FILES * ROWS));
    assert_eq!((pipeline.positions().len(), pipeline.records()), (3, FILES * ROWS + 1));
    gzip(&path(&pipeline.input, 0));
    fs::remove_file(path(&pipeline.input, 1)).unwrap();
    assert_eq!(pipeline.catch_up().await.unwrap(), NONE);
    assert_eq!((pipeline.job().await.unwrap(), pipeline.records()), (vec![], FILES + 2));
    date(&path(&pipeline.input, 0).with_extension("ndjson.gz"), 2_000_000);
    gzip(&path(&pipeline.input, 2));
    assert_eq!(pipeline.job().await.unwrap(), NONE);
}

#[tokio::test]
async fn subtasks_may_pass_the_barrier_at_any_moment() {
    for early in 0..FILES * ROWS {
        let (mut pipeline, mut seen) = (in_pieces(), Vec::new());
        pipeline.start(Mode::Job).await.unwrap();
        for subtask in 0..3 {
            for _ in 0..(early + subtask) % 6 {
                seen.extend(pipeline.read(subtask).await.unwrap().unwrap_or_default());
            }
            pipeline.barrier(subtask);
            // It finishes before the next one has its barrier. These rows are not committed.
            while pipeline.read(subtask).await.unwrap().is_some() {}
        }
        pipeline.parallelism = if early < 6 { 3 } else { 2 };
        seen.extend(pipeline.job().await.unwrap());
        seen.sort_unstable();
        assert_eq!(seen, ids(0..FILES * ROWS), "{early}");
        assert_eq!((pipeline.job().await.unwrap(), pipeline.records()), (vec![], FILES), "{early}");
    }
}
