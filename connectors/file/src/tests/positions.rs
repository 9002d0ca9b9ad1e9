//! Sources alone report what was read, from the moment that they open.

use std::sync::Arc;

use conveyor_connector_sdk::conformance::{SourceCase, check_positions};
use conveyor_model::Positions;
use conveyor_model::plan::Mode;
use conveyor_model::source::Read;
use serde_json::{Value, json};

use super::{drain, open, text};
use crate::FileSourceConnector;

fn lines(ids: std::ops::Range<usize>) -> String {
    ids.map(|id| format!("{{\"id\":{id}}}\n")).collect()
}

fn case(config: Value) -> SourceCase {
    SourceCase::new(Arc::new(FileSourceConnector::default()), config)
}

/// Reads `reads` times, from the start.
async fn begun(config: &Value, reads: usize) -> Positions {
    let mut source = open(config, Mode::Job, Positions::new()).await.unwrap();
    for _ in 0..reads {
        source.read().await.unwrap();
    }
    source.positions()
}

#[tokio::test]
async fn files_that_are_gone_or_left_out_stay_known_at_any_parallelism() {
    let dir = tempfile::tempdir().unwrap();
    let folder = text(dir.path());
    for file in 0..6 {
        std::fs::write(dir.path().join(format!("{file}.ndjson")), lines(0..40)).unwrap();
    }
    // Files 0 to 2 are finished, and 3 is partly read: whole, or in pieces.
    for range in [1 << 20, 100] {
        let config = json!({"path": folder, "rangeBytes": range});
        let mut reads = 0;
        let positions = loop {
            reads += 1;
            let positions = begun(&config, reads).await;
            if positions.keys().any(|split| split.contains("3.ndjson")) {
                break positions;
            }
        };
        let gone = tempfile::tempdir().unwrap();
        let away = gone.path().join("0.ndjson");
        std::fs::rename(dir.path().join("0.ndjson"), &away).unwrap();
        check_positions(&case(config.clone()), &positions).await;
        let paths = json!({"paths": [format!("{folder}/2.ndjson"), format!("{folder}/4.ndjson")]});
        let left = open(&paths, Mode::Job, positions.clone()).await.unwrap().positions();
        assert!(left.keys().any(|split| split.starts_with("left-out:")), "{left:?}");
        check_positions(&case(paths), &left).await;
        std::fs::rename(away, dir.path().join("0.ndjson")).unwrap();
    }
}

/// The file for which the released version wrote positions.
fn padded(ids: std::ops::Range<usize>) -> String {
    ids.map(|id| format!("{{\"id\":{id},\"v\":7,\"pad\":\"{}\"}}\n", "x".repeat(60))).collect()
}

/// Restarts from the released version's positions. Returns the rows read and the new positions.
async fn released(positions: &str) -> (usize, Positions) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("x.ndjson");
    std::fs::write(&path, padded(0..3000)).unwrap();
    let modified = std::time::UNIX_EPOCH + std::time::Duration::from_micros(1_797_566_076_755_386);
    std::fs::File::options().write(true).open(&path).unwrap().set_modified(modified).unwrap();
    let positions =
        serde_json::from_str(&positions.replace("FILE", &format!("file://{}", text(&path)))).unwrap();
    let config = json!({"path": text(dir.path()), "rangeBytes": 65536});
    let mut source = open(&config, Mode::Job, positions).await.unwrap();
    let (rows, error) = drain(&mut *source).await;
    assert!(error.is_none(), "{error:?}");
    (rows.len(), source.positions())
}

#[tokio::test]
async fn a_finished_file_is_not_read_again_for_what_was_carried_on_beside_it() {
    // A job that was killed in a large file and finished it after that.
    let pieces = r#"{
        "FILE": {"position": {"next": 259890, "size": 259890, "modifiedUs": 1797566076755386}, "done": true},
        "FILE#0-65536": {"position": {"next": 65594, "size": 259890, "modifiedUs": 1797566076755386, "total": 259890}, "done": true},
        "FILE#65536-131072": {"position": {"next": 104247, "size": 259890, "modifiedUs": 1797566076755386, "total": 259890}}
    }"#;
    // A job whose path excluded a started file, and later included it again.
    let left_out = r#"{
        "FILE": {"position": {"next": 259890, "size": 259890, "modifiedUs": 1797566076755386}, "done": true},
        "left-out:FILE": {"position": {"next": 199077, "size": 259890, "modifiedUs": 1797566076755386}, "done": true}
    }"#;
    for positions in [pieces, left_out] {
        let (read, after) = released(positions).await;
        assert_eq!((read, after.len()), (0, 1), "{after:?}");
        assert!(after.values().all(|split| split.done));
    }
    // The same, killed before it finished the file: only the rest is read.
    let at = padded(0..2500).len();
    let further = left_out.replacen("259890", &at.to_string(), 1).replacen(", \"done\": true", "", 1);
    let (read, after) = released(&further).await;
    assert_eq!((read, after.len()), (500, 1), "{after:?}");
}

#[tokio::test]
async fn what_the_first_release_has_read_stays_read_when_its_folder_is_unpacked() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.ndjson");
    std::fs::write(&path, padded(0..20)).unwrap();
    let size = std::fs::metadata(&path).unwrap().len();
    let half = padded(0..10).len();
    for (next, done, rest) in [(size, true, 0), (half as u64, false, 10)] {
        let position = json!({"next": next, "size": size, "modifiedUs": 1_797_566_076_755_386_u64});
        let name = format!("file://{}", text(&path));
        let positions = serde_json::from_value(json!({name: {"position": position, "done": done}})).unwrap();
        for mode in [Mode::Job, Mode::Streaming] {
            let config = json!({"path": text(dir.path()), "pollInterval": 5});
            let mut source = open(&config, mode, Clone::clone(&positions)).await.unwrap();
            let mut rows = 0;
            for _ in 0..20 {
                match source.read().await.expect("it is the same file") {
                    Read::Rows(read) => rows += read.batch.rows().num_rows(),
                    Read::Idle => {}
                    Read::End => break,
                }
            }
            assert_eq!(rows, rest, "{mode:?}");
        }
    }
}
