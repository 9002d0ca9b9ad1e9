//! A watched folder forgets files that several subtasks read in pieces, like any others.

use std::fs;

use conveyor_connector_sdk::conformance::show;
use conveyor_model::plan::Mode;
use conveyor_model::source::{DiscoverRequest, Read, Source, SourceConnector, SourceContext};
use conveyor_model::{Epoch, Positions, level};
use serde_json::{Value, json};

use super::remembered::ids;
use super::{context, open, text};
use crate::FileSourceConnector;

const FILES: usize = 320;
const ROWS: usize = 4;

async fn subtasks(config: &Value) -> Vec<Box<dyn Source>> {
    let (connector, mode) = (FileSourceConnector::default(), Mode::Streaming);
    let request = DiscoverRequest { name: "s".into(), config: config.clone(), declared: Vec::new(), mode };
    let context = context(connector.examine(&request).await.unwrap(), mode, Positions::new());
    let mut all = Vec::new();
    for subtask in 0..3 {
        let mut source =
            connector.open(SourceContext { subtask, parallelism: 3, ..context.clone() }).await.unwrap();
        source.set_level(level::NEWEST);
        all.push(source);
    }
    all
}

async fn read(source: &mut dyn Source) -> Vec<String> {
    let mut seen = Vec::new();
    while let Read::Rows(rows) = source.read().await.unwrap() {
        seen.extend(show(rows.batch.rows()));
    }
    seen
}

#[tokio::test]
async fn pieces_become_one_position_and_every_epoch_on_the_way_reads_nothing_again() {
    let folder = tempfile::tempdir().unwrap();
    let path = |file: usize| folder.path().join(format!("{file:04}.ndjson"));
    for file in 0..FILES {
        let rows: Vec<_> = (0..ROWS).map(|row| format!("{{\"id\":{:>8}}}\n", file * ROWS + row)).collect();
        fs::write(path(file), rows.concat()).unwrap();
    }
    let config = json!({"path": text(folder.path()), "pollInterval": 5, "rangeBytes": 16});
    let (mut all, mut seen) = (subtasks(&config).await, Vec::new());
    for _ in 0..200 {
        for source in &mut all {
            seen.extend(read(&mut **source).await);
        }
        if seen.len() >= FILES * ROWS {
            break;
        }
    }
    assert_eq!(ids(seen), (0..FILES * ROWS).collect::<Vec<_>>());
    let mut sizes = Vec::new();
    for epoch in 1..=8 {
        let parts: Vec<Positions> = all.iter().map(|source| source.positions()).collect();
        let whole: Positions = parts.iter().flat_map(Clone::clone).collect();
        sizes.push(whole.len());
        let mut restarted = open(&config, Mode::Job, whole).await.unwrap();
        assert_eq!(read(&mut *restarted).await, [""; 0], "after epoch {epoch}");
        fs::remove_file(path(epoch)).unwrap();
        for (source, part) in all.iter_mut().zip(&parts) {
            source.committed(Epoch(epoch as u64), part).await.unwrap();
            assert_eq!(read(&mut **source).await, [""; 0]);
        }
    }
    assert!(sizes[0] >= FILES * ROWS && sizes[7] < 270, "{sizes:?}");
}
