//! Splits that appear while a source runs: new files, partitions or tables.

use std::time::Duration;

use conveyor_model::Positions;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Read, Source};

use super::source::{Readout, Setting, SourceCase, discover, open, read};

/// Subtasks that run at the same time.
const SUBTASKS: u32 = 3;
/// A new split must be discovered within this time.
const FOUND_WITHIN: Duration = Duration::from_secs(60);

/// Runs a streaming source in several subtasks while `appear` creates splits with `rows` rows. Each row must
/// arrive once, each split must have one reader, and a restart at another parallelism must resume after them.
///
/// # Panics
/// If the source breaks the contract.
pub async fn check_new_splits(case: &SourceCase, appear: impl FnOnce(), rows: usize) {
    let found = discover(case, Mode::Streaming).await;
    let setting = Setting::streaming(&found, SUBTASKS, Positions::new());
    let mut running = Vec::new();
    for subtask in 0..SUBTASKS {
        running.push(open(case, &found, &setting, subtask).await);
    }
    let mut seen = Readout::default();
    until_idle(&mut running, &mut seen).await;
    let before = seen.rows.len();
    appear();
    let all = async {
        while seen.rows.len() < before + rows {
            until_idle(&mut running, &mut seen).await;
        }
    };
    let in_time = tokio::time::timeout(FOUND_WITHIN, all).await.is_ok();
    assert!(in_time, "{} of {rows} rows of new splits have come", seen.rows.len() - before);
    until_idle(&mut running, &mut seen).await;
    assert_eq!(seen.rows.len(), before + rows, "rows of new splits");
    let restore = positions(&running);
    drop(running);
    let setting = Setting::streaming(&found, SUBTASKS - 1, restore);
    let mut running = Vec::new();
    for subtask in 0..setting.parallelism {
        running.push(open(case, &found, &setting, subtask).await);
    }
    let mut again = Readout::default();
    until_idle(&mut running, &mut again).await;
    assert!(again.rows.is_empty(), "rows of new splits come again after a restart: {:?}", again.rows);
}

/// Merges the positions of all subtasks, which must not share a split.
fn positions(running: &[Box<dyn Source>]) -> Positions {
    let mut all = Positions::new();
    for (split, state) in running.iter().flat_map(|source| source.positions()) {
        let twice = all.insert(split.clone(), state).is_some();
        assert!(!twice, "two subtasks have the split `{split}` among their positions");
    }
    all
}

/// Reads round-robin until all subtasks have been idle a few times: new data may need to settle.
async fn until_idle(running: &mut [Box<dyn Source>], seen: &mut Readout) {
    let mut idle = 0;
    while idle < 5 {
        idle += 1;
        for source in running.iter_mut() {
            match read(&mut **source, FOUND_WITHIN).await {
                Read::Rows(rows) => {
                    idle = 0;
                    seen.take(rows);
                }
                Read::Idle => {}
                Read::End => panic!("a source that runs on has no end, for new splits may come"),
            }
        }
    }
}
