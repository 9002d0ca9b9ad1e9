//! Settings that change while files are partly read.

use std::fmt::Write;

use conveyor_connector_sdk::conformance::show;
use conveyor_model::plan::Mode;
use conveyor_model::source::Read;
use conveyor_model::{Positions, Result};
use serde_json::{Value, json};

use super::{drain, open_ordered, text};

const ROWS: usize = 400;

fn csv(folder: &std::path::Path, name: &str, from: usize) {
    let mut text = "id\n".to_owned();
    (from..from + ROWS).for_each(|id| writeln!(text, "{id}").unwrap());
    std::fs::write(folder.join(name), text).unwrap();
}

/// Reads some rows under the original settings.
async fn begin(config: &Value, ordered: bool, reads: usize) -> (Vec<String>, Positions) {
    let mut source = open_ordered(config, Mode::Job, Positions::new(), ordered).await.unwrap();
    let mut seen = Vec::new();
    for _ in 0..reads {
        if let Read::Rows(rows) = source.read().await.unwrap() {
            seen.extend(show(rows.batch.rows()));
        }
    }
    (seen, source.positions())
}

/// Reads the rest under other settings.
async fn go_on(config: &Value, ordered: bool, from: Positions) -> Result<(Vec<String>, Positions)> {
    let mut source = open_ordered(config, Mode::Job, from, ordered).await?;
    let (rows, error) = drain(&mut *source).await;
    error.map_or(Ok((rows, source.positions())), Err)
}

fn sorted(mut rows: Vec<String>) -> Vec<String> {
    rows.sort_by_key(|row| row.trim_start_matches("id=").parse::<usize>().unwrap());
    rows
}

fn ids(ids: std::ops::Range<usize>) -> Vec<String> {
    ids.map(|id| format!("id={id}")).collect()
}

#[tokio::test]
async fn a_file_that_is_half_read_may_be_cut_in_other_pieces() {
    let dir = tempfile::tempdir().unwrap();
    csv(dir.path(), "a.csv", 0);
    let config = |bytes: usize| json!({"path": text(dir.path()), "rangeBytes": bytes});
    for (before, after) in [(300, 500), (500, 300), (300, 1 << 20), (1 << 20, 300)] {
        for reads in [1, 15, 33] {
            for ordered in [false, true] {
                let (mut seen, positions) = begin(&config(before), false, reads).await;
                let (rest, done) = go_on(&config(after), ordered, positions).await.unwrap();
                assert!(!ordered || rest == sorted(rest.clone()), "in the order of the file");
                seen.extend(rest);
                assert_eq!(sorted(seen), ids(0..ROWS), "{before} {after} {reads} {ordered}");
                let (again, _) = go_on(&config(before), false, done).await.unwrap();
                assert_eq!(again, ids(0..0));
            }
        }
    }
}

#[tokio::test]
async fn a_file_that_the_path_leaves_out_waits_until_it_is_named_again() {
    let dir = tempfile::tempdir().unwrap();
    csv(dir.path(), "a.csv", 0);
    csv(dir.path(), "b.csv", ROWS);
    for bytes in [300, 1 << 20] {
        let config =
            |name: &str| json!({"path": format!("{}/{name}.csv", text(dir.path())), "rangeBytes": bytes});
        let (mut seen, positions) = begin(&config("*"), false, 15).await;
        let (rest, positions) = go_on(&config("b"), false, positions).await.unwrap();
        seen.extend(rest);
        assert!(positions.values().all(|split| split.done), "nobody waits for the event time of the other");
        assert!(seen.len() < 2 * ROWS);
        let (rest, _) = go_on(&config("*"), false, positions.clone()).await.unwrap();
        seen.extend(rest);
        assert_eq!(sorted(seen), ids(0..2 * ROWS));
    }
    let (_, positions) = begin(&json!({"path": text(dir.path())}), false, 3).await;
    std::fs::remove_file(dir.path().join("a.csv")).unwrap();
    let path = json!({"path": text(&dir.path().join("b.csv"))});
    assert_eq!(go_on(&path, false, positions).await.err().unwrap().code(), "file-vanished");
}

#[tokio::test]
async fn what_was_read_in_pieces_is_not_read_again_as_a_whole() {
    let dir = tempfile::tempdir().unwrap();
    csv(dir.path(), "a.csv", 0);
    let config = |more: Value| {
        let mut config = json!({"path": text(dir.path()), "rangeBytes": 300});
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        config
    };
    let (_, positions) = begin(&config(json!({})), false, 15).await;
    for (mode, more) in [(Mode::Job, json!({"multiline": true})), (Mode::Streaming, json!({"follow": true}))]
    {
        let error = open_ordered(&config(more), mode, positions.clone(), false).await.err().unwrap();
        assert_eq!(error.code(), "split-layout-changed", "{error}");
    }
}
