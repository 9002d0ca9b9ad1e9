//! Log rotation in a followed folder: each line is read once, whatever its file is renamed to.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use conveyor_model::Positions;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Read, Source};
use flate2::write::GzEncoder;
use proptest::prelude::*;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{open_declared, text};
use conveyor_connector_sdk::conformance::show;

/// A folder with a log, which grows and is rotated, and the source that follows it.
struct Rotated {
    folder: TempDir,
    config: Value,
    source: Box<dyn Source>,
    written: usize,
    seen: Vec<usize>,
}

impl Rotated {
    async fn new(poll_ms: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let config = json!({"path": text(folder.path()), "follow": true, "pollInterval": poll_ms});
        fs::write(folder.path().join("app.ndjson"), line(0)).unwrap();
        let source = follow(&config, Positions::new()).await;
        Self { folder, config, source, written: 1, seen: Vec::new() }
    }

    /// `app.ndjson`, or its name after `age` rotations.
    fn path(&self, age: usize) -> PathBuf {
        let name = if age == 0 { "app.ndjson".to_owned() } else { format!("app.ndjson.{age}") };
        self.folder.path().join(name)
    }

    fn write(&mut self, lines: usize) {
        let mut text = String::new();
        for _ in 0..lines {
            text.push_str(&line(self.written));
            self.written += 1;
        }
        append(&self.path(0), &text);
    }

    /// Makes room for a log of age 1: all older ones get the next number.
    fn shift(&self) {
        for age in (1..20).rev() {
            for end in ["", ".gz"] {
                let name = |age: usize| PathBuf::from(format!("{}{end}", self.path(age).display()));
                if name(age).exists() {
                    fs::rename(name(age), name(age + 1)).unwrap();
                }
            }
        }
    }

    fn rename(&self) {
        self.shift();
        fs::rename(self.path(0), self.path(1)).unwrap();
        File::create(self.path(0)).unwrap();
    }

    fn copy_and_cut(&self) {
        self.shift();
        fs::copy(self.path(0), self.path(1)).unwrap();
        File::options().write(true).open(self.path(0)).unwrap().set_len(0).unwrap();
    }

    async fn restart(&mut self) {
        self.source = follow(&self.config, self.source.positions()).await;
    }

    /// Reads until `idle` consecutive reads return nothing.
    async fn read(&mut self, idle: usize) {
        let mut idles = 0;
        while idles < idle {
            match self.source.read().await.unwrap() {
                Read::Rows(rows) => {
                    idles = 0;
                    let rows = show(rows.batch.rows());
                    let ids = rows.iter().map(|row| row.split(['=', '|']).nth(1).unwrap().parse().unwrap());
                    self.seen.extend(ids.collect::<Vec<usize>>());
                }
                Read::Idle => idles += 1,
                Read::End => panic!("a followed folder has no end"),
            }
        }
    }

    /// Reads all expected rows, then a little longer to catch unexpected ones.
    async fn finish(&mut self, context: &str) {
        let patience = std::time::Duration::from_secs(20);
        let all = async {
            while self.seen.len() < self.written {
                self.read(1).await;
            }
        };
        let in_time = tokio::time::timeout(patience, all).await.is_ok();
        self.read(15).await;
        let mut seen = self.seen.clone();
        seen.sort_unstable();
        assert!(in_time, "{context}: only {} of {} lines came: {seen:?}", seen.len(), self.written);
        assert_eq!(seen, (0..self.written).collect::<Vec<_>>(), "{context}");
    }
}

async fn follow(config: &Value, from: Positions) -> Box<dyn Source> {
    let columns = [("id", DataType::Int64), ("pad", DataType::Utf8View)];
    let columns = columns.map(|(name, kind)| Arc::new(Field::new(name, kind, true)));
    open_declared(config, Mode::Streaming, from, false, columns.to_vec()).await.unwrap()
}

/// All lines end alike, as many logs do.
fn line(id: usize) -> String {
    let mut line = String::new();
    writeln!(line, "{{\"id\":{id:>6},\"pad\":\"{}\"}}", "x".repeat(80)).unwrap();
    line
}

fn append(path: &Path, text: &str) {
    File::options().append(true).create(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
}

/// As `gzip` does: the compressed file keeps the original's time, and the original is deleted last.
fn gzip(path: &Path) -> (PathBuf, Vec<u8>) {
    let mut packed = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(&fs::read(path).unwrap()).unwrap();
    (PathBuf::from(format!("{}.gz", path.display())), packed.finish().unwrap())
}

fn pack(path: &Path) {
    let (to, packed) = gzip(path);
    fs::write(&to, packed).unwrap();
    let modified = fs::metadata(path).unwrap().modified().unwrap();
    File::options().write(true).open(to).unwrap().set_modified(modified).unwrap();
    fs::remove_file(path).unwrap();
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Write(usize),
    Rename,
    CopyAndCut,
    /// Compresses the log of this age.
    Pack(usize),
    Read,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1usize..30).prop_map(Step::Write),
        2 => Just(Step::Rename),
        1 => Just(Step::CopyAndCut),
        2 => (1usize..3).prop_map(Step::Pack),
        3 => Just(Step::Read),
        2 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, max_shrink_iters: 60, ..ProptestConfig::default() })]

    #[test]
    fn each_line_is_read_once_however_its_log_is_rotated(steps in prop::collection::vec(step(), 1..14)) {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(live_through(&steps));
    }
}

async fn live_through(steps: &[Step]) {
    let mut log = Rotated::new(1).await;
    for step in steps {
        match *step {
            Step::Write(lines) => log.write(lines),
            Step::Rename => log.rename(),
            Step::CopyAndCut => log.copy_and_cut(),
            Step::Pack(age) if log.path(age).exists() => pack(&log.path(age)),
            Step::Pack(_) => {}
            Step::Read => log.read(2).await,
            Step::Restart => log.restart().await,
        }
    }
    log.finish(&format!("{steps:?}")).await;
}

#[tokio::test]
async fn a_log_that_gets_the_name_of_an_unread_one_is_not_read_again() {
    use Step::{Read, Rename, Restart, Write};
    live_through(&[Rename, Rename, Write(1), Read, Rename, Restart]).await;
    live_through(&[Rename, Rename, Write(1), Read, Rename, Restart, Step::Pack(2)]).await;
    live_through(&[Read, Rename, Write(1), Restart, Rename, Write(1)]).await;
}

#[tokio::test]
async fn a_copy_that_is_being_made_is_no_new_log() {
    for packed in [false, true] {
        let mut log = Rotated::new(40).await;
        log.write(500);
        log.read(2).await;
        let (to, copy) =
            if packed { gzip(&log.path(0)) } else { (log.path(1), fs::read(log.path(0)).unwrap()) };
        for piece in copy.chunks(copy.len().div_ceil(3)) {
            let mut file = File::options().append(true).create(true).open(&to).unwrap();
            file.write_all(piece).unwrap();
            log.read(2).await;
        }
        File::options().write(true).open(log.path(0)).unwrap().set_len(0).unwrap();
        log.write(3);
        log.finish(if packed { "compressed" } else { "copied" }).await;
    }
}

#[tokio::test]
async fn lines_that_follow_the_renaming_are_read() {
    let mut log = Rotated::new(5).await;
    log.write(10);
    log.read(2).await;
    // The writer still has the old file open, and keeps appending to it for a while.
    let mut file = File::options().append(true).open(log.path(0)).unwrap();
    log.rename();
    log.read(3).await;
    for _ in 0..3 {
        file.write_all(line(log.written).as_bytes()).unwrap();
        log.written += 1;
        log.read(2).await;
    }
    log.finish("written after the renaming").await;
    assert!(log.source.positions().values().any(|split| split.done), "nobody waits for the old one");
}

#[tokio::test]
async fn two_logs_that_begin_alike_are_two() {
    let mut log = Rotated::new(5).await;
    log.read(2).await;
    let other = log.folder.path().join("other.ndjson");
    append(&other, &line(0));
    log.read(60).await;
    assert_eq!(log.seen, [0, 0], "it stays as it is, and so is no copy that is about to replace the log");
    append(&other, &line(7));
    log.read(3).await;
    assert_eq!(log.seen, [0, 0, 7]);
}

#[tokio::test]
async fn one_subtask_reads_all_logs() {
    let mut log = Rotated::new(5).await;
    log.write(5);
    log.read(2).await;
    conveyor_connector_sdk::conformance::check_positions(
        &conveyor_connector_sdk::conformance::SourceCase::new(
            Arc::new(crate::FileSourceConnector::default()),
            log.config.clone(),
        ),
        &log.source.positions(),
    )
    .await;
}
