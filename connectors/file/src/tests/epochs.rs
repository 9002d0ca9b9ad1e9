//! Runs the subtasks of a file source and saves their positions and records, as the engine does.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use arrow::array::AsArray as _;
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use conveyor_model::plan::Mode;
use conveyor_model::source::{
    DiscoverRequest, Examined, Read, SavedRecords, Source, SourceConnector as _, SourceContext, Usage,
};
use conveyor_model::{Positions, Result};
use serde_json::{Value, json};

use super::{context, text};
use crate::FileSourceConnector;

/// The ids of files that only show that a scan has happened begin here.
const PROBES: usize = 1_000_000;

type KeyedState = BTreeMap<Arc<str>, Vec<u8>>;

/// A pipeline on a folder of files with a column `id`.
pub(super) struct Pipeline {
    pub(super) dir: tempfile::TempDir,
    pub(super) input: PathBuf,
    pub(super) config: Value,
    pub(super) parallelism: u32,
    /// Whether the subtasks may keep records.
    pub(super) keyed: bool,
    /// Whether the source has an event time.
    pub(super) ordered: bool,
    pub(super) usage: Usage,
    pub(super) running: Vec<Box<dyn Source>>,
    /// What each subtask has saved.
    pub(super) saved: Vec<(Positions, KeyedState)>,
    /// The split in the identity of each row that was read.
    pub(super) splits: BTreeMap<usize, Arc<str>>,
    probes: usize,
}

impl Pipeline {
    /// With files of one row each, whose ids count from 0.
    pub(super) fn new(files: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let input = dir.path().join("in");
        fill(&input, 0..files);
        let config = json!({"path": text(&input), "pollInterval": 5});
        let (running, saved, splits) = (Vec::new(), Vec::new(), BTreeMap::new());
        Self {
            dir,
            input,
            config,
            parallelism: 2,
            keyed: true,
            ordered: false,
            usage: Usage::default(),
            running,
            saved,
            splits,
            probes: 0,
        }
    }

    /// Starts from what was saved.
    pub(super) async fn start(&mut self, mode: Mode) -> Result<()> {
        self.running.clear();
        let (config, declared) = (self.config.clone(), Vec::new());
        let request = DiscoverRequest {
            name: "s".into(),
            config,
            declared,
            mode,
            keeps_other_fields: false,
            queried_tables: Vec::new(),
        };
        let schema = Arc::new(Schema::new(vec![Field::new("id", DataType::Int64, true)]));
        let context = context(Examined::new(&request, schema, Vec::new()), mode, self.positions());
        let kept = self.saved.len() == self.parallelism as usize;
        let records =
            SavedRecords::new(self.saved.iter().flat_map(|(_, records)| records.clone()).collect(), kept);
        let connector = FileSourceConnector::default();
        for subtask in 0..self.parallelism {
            let context = SourceContext {
                subtask,
                parallelism: self.parallelism,
                ordered: self.ordered,
                usage: self.usage.clone(),
                ..context.clone()
            };
            self.running.push(connector.open(context, self.keyed.then(|| records.clone())).await?);
        }
        if !kept {
            self.saved = vec![Default::default(); self.running.len()];
        }
        self.commit();
        Ok(())
    }

    /// The barrier of one subtask. Returns how many records it has changed.
    pub(super) fn barrier(&mut self, subtask: usize) -> usize {
        let (source, (positions, records)) = (&mut self.running[subtask], &mut self.saved[subtask]);
        *positions = source.positions();
        let changes = source.take_record_changes();
        for (key, value) in changes.iter().cloned() {
            match value {
                Some(value) => records.insert(key, value),
                None => records.remove(&key),
            };
        }
        changes.len()
    }

    /// The barrier of all subtasks.
    pub(super) fn commit(&mut self) -> usize {
        (0..self.running.len()).map(|subtask| self.barrier(subtask)).sum()
    }

    pub(super) fn positions(&self) -> Positions {
        self.saved.iter().flat_map(|(positions, _)| positions.clone()).collect()
    }

    pub(super) fn records(&self) -> usize {
        self.saved.iter().map(|(_, records)| records.len()).sum()
    }

    /// One read of a subtask; `None` if it has no rows.
    pub(super) async fn read(&mut self, subtask: usize) -> Result<Option<Vec<usize>>> {
        let Read::Rows(rows) = self.running[subtask].read().await? else { return Ok(None) };
        let ids = rows.batch.rows().column(0).as_primitive::<Int64Type>().iter().flatten();
        let ids: Vec<usize> = ids.map(|id| id as usize).collect();
        self.splits.extend(ids.iter().map(|id| (*id, rows.batch.origin().get(0).split)));
        Ok(Some(ids))
    }

    /// Reads each subtask until it has no rows.
    async fn pass(&mut self, seen: &mut Vec<usize>) -> Result<()> {
        for subtask in 0..self.running.len() {
            while let Some(ids) = self.read(subtask).await? {
                seen.extend(ids);
            }
        }
        seen.sort_unstable();
        Ok(())
    }

    /// Runs a job to its end, and returns the ids that it reads.
    pub(super) async fn job(&mut self) -> Result<Vec<usize>> {
        self.start(Mode::Job).await?;
        let mut seen = Vec::new();
        self.pass(&mut seen).await?;
        self.commit();
        self.running.clear();
        Ok(seen)
    }

    /// Reads until a file that is written now has arrived, so that all earlier changes were seen, and commits.
    pub(super) async fn catch_up(&mut self) -> Result<Vec<usize>> {
        self.probes += 1;
        let (probe, mut seen) = (PROBES + self.probes, Vec::new());
        fill(&self.input, probe..probe + 1);
        for _ in 0..300 {
            self.pass(&mut seen).await?;
            if seen.last() == Some(&probe) {
                // Its scan has queued files for subtasks that were read before it.
                for subtask in 0..self.running.len() - 1 {
                    while let Some(ids) = self.read(subtask).await? {
                        seen.extend(ids);
                    }
                }
                self.commit();
                seen.retain(|id| *id != probe);
                seen.sort_unstable();
                return Ok(seen);
            }
        }
        panic!("a new file is not read");
    }
}

pub(super) fn path(folder: &Path, id: usize) -> PathBuf {
    folder.join(format!("{id:04}.ndjson"))
}

pub(super) fn write(path: &Path, id: usize) {
    fs::write(path, format!("{{\"id\":{id}}}\n")).unwrap();
}

pub(super) fn fill(folder: &Path, ids: std::ops::Range<usize>) {
    fs::create_dir_all(folder).unwrap();
    ids.for_each(|id| write(&path(folder, id), id));
}

/// Sets a file's modification time, in seconds since the Unix epoch.
pub(super) fn date(path: &Path, seconds: u64) {
    let time = UNIX_EPOCH + Duration::from_secs(seconds);
    File::options().write(true).open(path).unwrap().set_modified(time).unwrap();
}

/// Writes a compressed copy next to a file, atomically.
pub(super) fn gzip_copy(path: &Path) {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(&fs::read(path).unwrap()).unwrap();
    fs::write(path.with_file_name(".packed"), packed.finish().unwrap()).unwrap();
    fs::rename(path.with_file_name(".packed"), path.with_extension("ndjson.gz")).unwrap();
}

pub(super) fn gzip(path: &Path) {
    gzip_copy(path);
    fs::remove_file(path).unwrap();
}

pub(super) fn ids(ids: std::ops::Range<usize>) -> Vec<usize> {
    ids.collect()
}

pub(super) const NONE: [usize; 0] = [];
