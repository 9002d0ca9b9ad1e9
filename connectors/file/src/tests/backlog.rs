//! The files and bytes that are left to read.

use std::fs;
use std::path::Path;

use conveyor_model::Positions;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Backlog, BacklogGauge, DiscoverRequest, Read, SourceConnector, SourceContext};
use serde_json::json;

use super::epochs::date;
use super::{context, drain, open, text};
use crate::FileSourceConnector;

/// Adds a file of four rows, 16 bytes each.
fn add(folder: &Path, file: usize) {
    let rows: Vec<_> = (0..4).map(|row| format!("{{\"id\":{:>8}}}\n", file * 4 + row)).collect();
    let hidden = folder.join(".new");
    fs::write(&hidden, rows.concat()).unwrap();
    date(&hidden, 1_000_000 + file as u64);
    fs::rename(hidden, folder.join(format!("{file}.ndjson"))).unwrap();
}

fn left(gauges: &[BacklogGauge]) -> (u64, u64) {
    let sum = gauges.iter().map(|gauge| gauge()).reduce(Backlog::plus).unwrap();
    (sum.files.unwrap(), sum.bytes.unwrap())
}

#[tokio::test]
async fn the_shares_of_subtasks_add_up_in_one_process_or_several() {
    for names in [["a", "a"], ["a", "b"]] {
        let folder = tempfile::tempdir().unwrap();
        (0..3).for_each(|file| add(folder.path(), file));
        let (config, mode) = (json!({"path": text(folder.path()), "rangeBytes": 16}), Mode::Job);
        let request = DiscoverRequest {
            name: "s".into(),
            config,
            declared: Vec::new(),
            mode,
            keeps_other_fields: false,
            queried_tables: Vec::new(),
        };
        let connector = FileSourceConnector::default();
        let first =
            context(connector.examine(&request, &Positions::new()).await.unwrap(), mode, Positions::new());
        let mut sources = Vec::new();
        // Sources with different names share nothing, as if they were in different processes.
        for (subtask, name) in (0..).zip(names) {
            let context = SourceContext { subtask, parallelism: 2, name: name.into(), ..first.clone() };
            sources.push(connector.open(context, None).await.unwrap());
        }
        let gauges: Vec<_> = sources.iter_mut().map(|source| source.backlog().unwrap()).collect();
        for source in &mut sources {
            source.read().await.unwrap();
        }
        assert_eq!(left(&gauges), (3, 160), "{names:?}");
        for source in &mut sources {
            drain(&mut **source).await;
        }
        assert_eq!(left(&gauges), (0, 0), "{names:?}");
    }
}

#[tokio::test]
async fn the_backlog_follows_a_folder_while_nothing_is_read() {
    let folder = tempfile::tempdir().unwrap();
    add(folder.path(), 0);
    let config = json!({"path": text(folder.path()), "pollInterval": 10});
    let mut source = open(&config, Mode::Streaming, Positions::new()).await.unwrap();
    let gauges = [source.backlog().unwrap()];
    while !matches!(source.read().await.unwrap(), Read::Rows(_)) {}
    source.read().await.unwrap();
    assert_eq!((left(&gauges), source.has_input()), ((0, 0), false));
    let reaches = async |expected| {
        let reached = async {
            while left(&gauges) != expected {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(60), reached).await.unwrap();
    };
    (1..3).for_each(|file| add(folder.path(), file));
    reaches((2, 128)).await;
    fs::remove_file(folder.path().join("1.ndjson")).unwrap();
    reaches((1, 64)).await;
}
