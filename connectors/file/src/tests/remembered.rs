//! What a source remembers of many files, while they are moved, changed and removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, FileTimes, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use conveyor_connector_sdk::conformance::show;
use conveyor_model::plan::Mode;
use conveyor_model::source::{Read, Source};
use conveyor_model::{Epoch, Positions, Result, SplitState, level};
use serde_json::{Value, json};

use super::{open, text};

/// More files than are remembered by name.
const MANY: usize = 400;

/// Reads `rows` rows and any that follow immediately, and commits them all.
pub(super) async fn read(source: &mut dyn Source, rows: usize) -> Result<Vec<String>> {
    let (mut seen, mut idle) = (Vec::new(), 0);
    while idle < if seen.len() < rows { 200 } else { 2 } {
        match source.read().await? {
            Read::Rows(rows) => {
                seen.extend(show(rows.batch.rows()));
                idle = 0;
            }
            Read::Idle => idle += 1,
            Read::End => break,
        }
    }
    let positions = source.positions();
    source.committed(Epoch(1), &positions).await?;
    Ok(seen)
}

/// Waits until the source has noticed that a file is gone.
async fn miss(source: &mut dyn Source) {
    for _ in 0..200 {
        let gone = |state: &SplitState| state.position.0.get("gone") == Some(&json!(true));
        if source.positions().values().any(gone) {
            return;
        }
        assert!(matches!(source.read().await.unwrap(), Read::Idle));
    }
    panic!("nobody sees that the file is away");
}

async fn start(config: &Value, mode: Mode, restore: Positions) -> Result<Box<dyn Source>> {
    let mut source = open(config, mode, restore).await?;
    source.set_level(level::NEWEST);
    Ok(source)
}

pub(super) fn write(path: &Path, id: usize) {
    fs::write(path, format!("{{\"id\":{id}}}\n")).unwrap();
}

/// Backdates a file, as unpacking or copying may.
fn date(path: &Path, seconds: u64) {
    let time = UNIX_EPOCH + Duration::from_secs(seconds);
    File::options().write(true).open(path).unwrap().set_times(FileTimes::new().set_modified(time)).unwrap();
}

pub(super) fn folder(files: usize) -> (tempfile::TempDir, PathBuf, Value) {
    let dir = tempfile::tempdir().unwrap();
    let input = dir.path().join("in");
    fs::create_dir(&input).unwrap();
    (0..files).for_each(|id| write(&input.join(format!("{id:04}.ndjson")), id));
    let config = json!({"path": text(&input), "pollInterval": 5});
    (dir, input, config)
}

pub(super) fn ids(seen: Vec<String>) -> Vec<usize> {
    let mut ids: Vec<usize> =
        seen.iter().map(|row| row.strip_prefix("id=").unwrap().parse().unwrap()).collect();
    ids.sort_unstable();
    ids
}

fn bytes(positions: &Positions) -> usize {
    serde_json::to_vec(positions).unwrap().len()
}

#[tokio::test]
async fn what_is_remembered_does_not_grow_with_the_files() {
    for mode in [Mode::Job, Mode::Streaming] {
        let (_dir, input, config) = folder(MANY);
        let mut source = start(&config, mode, Positions::new()).await.unwrap();
        assert_eq!(ids(read(&mut *source, MANY).await.unwrap()), (0..MANY).collect::<Vec<_>>());
        let before = source.positions();
        assert!(before.len() < 300, "{} of {MANY} files are named", before.len());
        // Ten times as many files need no more state.
        (MANY..10 * MANY).for_each(|id| write(&input.join(format!("{id:04}.ndjson")), id));
        let mut source = start(&config, mode, before.clone()).await.unwrap();
        assert_eq!(ids(read(&mut *source, 9 * MANY).await.unwrap()), (MANY..10 * MANY).collect::<Vec<_>>());
        let after = source.positions();
        assert!(
            bytes(&after) < bytes(&before) * 5 / 4,
            "{} bytes, and {} before",
            bytes(&after),
            bytes(&before)
        );
        let mut source = start(&config, mode, after).await.unwrap();
        assert!(read(&mut *source, 0).await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn a_job_with_one_epoch_forgets_names_too() {
    let (_dir, input, config) = folder(MANY);
    let mut source = start(&config, Mode::Job, Positions::new()).await.unwrap();
    while !matches!(source.read().await.unwrap(), Read::End) {}
    // The first release's positions list every file, without its inode.
    let mut positions = source.positions();
    for state in positions.values_mut() {
        state.position.0.as_object_mut().unwrap().remove("node");
    }
    assert_eq!(positions.len(), MANY);
    for _ in 0..2 {
        let mut source = start(&config, Mode::Job, positions).await.unwrap();
        assert!(matches!(source.read().await.unwrap(), Read::End));
        positions = source.positions();
        assert!(positions.len() < 300, "{} of {MANY} files are named", positions.len());
    }
    fs::rename(input.join("0001.ndjson"), input.join("other.ndjson")).unwrap();
    let mut source = start(&config, Mode::Job, positions).await.unwrap();
    assert!(matches!(source.read().await.unwrap(), Read::End), "it has another name, and was read");
}

#[tokio::test]
async fn a_load_that_is_broken_off_goes_on_where_it_was() {
    let (_dir, input, config) = folder(3 * MANY);
    // Name order differs from time order.
    (0..3 * MANY).rev().step_by(7).for_each(|id| write(&input.join(format!("{id:04}.ndjson")), id));
    let mut positions = Positions::new();
    let mut seen = Vec::new();
    for _ in 0..20 {
        let mut source = start(&config, Mode::Job, positions).await.unwrap();
        for _ in 0..100 {
            if let Read::Rows(rows) = source.read().await.unwrap() {
                seen.extend(show(rows.batch.rows()));
            }
        }
        positions = source.positions();
        source.committed(Epoch(1), &positions).await.unwrap();
        positions = source.positions();
    }
    assert_eq!(ids(seen), (0..3 * MANY).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_file_that_was_read_and_is_written_again_stops_the_source() {
    for (id, stopped) in [(0, false), (0, true), (MANY - 1, false), (MANY - 1, true)] {
        let (_dir, input, config) = folder(MANY);
        let mut source = start(&config, Mode::Streaming, Positions::new()).await.unwrap();
        read(&mut *source, MANY).await.unwrap();
        let change = || fs::write(input.join(format!("{id:04}.ndjson")), "{\"id\":1}\n{\"id\":2}\n").unwrap();
        let error = if stopped {
            let positions = source.positions();
            drop(source);
            change();
            start(&config, Mode::Streaming, positions).await.err()
        } else {
            change();
            read(&mut *source, 1).await.err()
        };
        let error = error.expect("it is no longer what was read");
        assert_eq!(error.code(), "file-changed", "{error}");
        assert!(error.to_string().contains(&format!("{id:04}.ndjson")), "{error}");
    }
}

#[tokio::test]
async fn other_paths_leave_what_was_read_as_it_is() {
    let (dir, input, config) = folder(MANY);
    let other = dir.path().join("other");
    fs::create_dir(&other).unwrap();
    write(&other.join("new.ndjson"), MANY);
    let mut source = start(&config, Mode::Job, Positions::new()).await.unwrap();
    read(&mut *source, MANY).await.unwrap();
    let mut positions = source.positions();
    for (path, wanted) in [
        (text(&other), vec![MANY]),
        (text(&input), vec![]),
        (format!("{}/**", text(dir.path())), vec![]),
        (format!("{}/02*.ndjson", text(&input)), vec![]),
        (text(dir.path()), vec![]),
    ] {
        let mut source = start(&json!({"path": path}), Mode::Job, positions).await.unwrap();
        assert_eq!(ids(read(&mut *source, 0).await.unwrap()), wanted, "{path}");
        positions = source.positions();
    }
}

/// Runs a job from these positions on, and returns what it reads.
async fn job(path: &Path, positions: &mut Positions) -> Vec<usize> {
    let config = json!({"path": text(path), "format": "ndjson"});
    let mut source = start(&config, Mode::Job, positions.clone()).await.unwrap();
    let seen = read(&mut *source, 0).await.unwrap();
    *positions = source.positions();
    ids(seen)
}

fn fill(folder: &Path, ids: std::ops::Range<usize>) {
    fs::create_dir_all(folder).unwrap();
    ids.rev().for_each(|id| write(&folder.join(format!("{id:04}.ndjson")), id));
    // What follows gets a later time.
    std::thread::sleep(Duration::from_millis(50));
}

#[tokio::test]
async fn a_folder_of_older_files_that_is_moved_in_during_a_stop_is_read() {
    for (new, deleted) in [(200, 0..0), (5, 0..600), (200, 100..300)] {
        let (dir, input, _) = folder(0);
        fill(&dir.path().join("late"), 1000..1000 + new);
        fill(&input.join("first"), 0..600);
        let mut positions = Positions::new();
        assert_eq!(job(&input, &mut positions).await.len(), 600);
        deleted.for_each(|id| fs::remove_file(input.join(format!("first/{id:04}.ndjson"))).unwrap());
        fs::rename(dir.path().join("late"), input.join("late")).unwrap();
        assert_eq!(job(&input, &mut positions).await, Vec::from_iter(1000..1000 + new));
        assert!(job(&input, &mut positions).await.is_empty());
    }
}

#[tokio::test]
async fn deleting_many_files_during_a_stop_brings_no_other_one_again() {
    for pause_ms in [0, 50] {
        let (dir, input, _) = folder(0);
        fill(&input, 1..600);
        // The newest file comes by a rename, and is read first.
        write(&dir.path().join("new"), 0);
        fs::rename(dir.path().join("new"), input.join("0000.ndjson")).unwrap();
        std::thread::sleep(Duration::from_millis(pause_ms));
        let mut positions = Positions::new();
        assert_eq!(job(&input, &mut positions).await.len(), 600);
        (100..300).for_each(|id| fs::remove_file(input.join(format!("{id:04}.ndjson"))).unwrap());
        assert!(job(&input, &mut positions).await.is_empty());
    }
}

#[tokio::test]
async fn the_path_may_follow_its_folder_to_another_name_or_a_link() {
    let (dir, input, _) = folder(2 * MANY);
    let (renamed, link) = (dir.path().join("renamed"), dir.path().join("link"));
    let mut positions = Positions::new();
    job(&input, &mut positions).await;
    fs::rename(&input, &renamed).unwrap();
    write(&renamed.join("new.ndjson"), 1000);
    assert_eq!(job(&renamed, &mut positions).await, [1000]);
    std::os::unix::fs::symlink(&renamed, &link).unwrap();
    for path in [&renamed, &link, &link, &renamed] {
        assert!(job(path, &mut positions).await.is_empty(), "{}", path.display());
    }
}

#[tokio::test]
async fn files_that_are_away_over_several_starts_are_known_when_all_are_back() {
    let (dir, input, _) = folder(MANY);
    let (away, mut positions) = (dir.path().join("away"), Positions::new());
    job(&input, &mut positions).await;
    fs::rename(&input, &away).unwrap();
    fill(&input, 1000..1010);
    assert_eq!(job(&input, &mut positions).await.len(), 10);
    assert!(job(&input, &mut positions).await.is_empty());
    for file in fs::read_dir(away).unwrap().flatten() {
        fs::rename(file.path(), input.join(file.file_name())).unwrap();
    }
    assert!(job(&input, &mut positions).await.is_empty());
}

/// A model of a folder and its changes; each number is in exactly one file.
struct World {
    input: PathBuf,
    next: usize,
    /// Existing files by name, each with its number.
    files: BTreeMap<String, usize>,
    /// Files that were moved away after they had been read.
    away: Vec<(String, usize)>,
    random: u64,
}

impl World {
    fn below(&mut self, n: usize) -> usize {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % n.max(1)
    }

    fn any(&mut self) -> Option<String> {
        let at = self.below(self.files.len());
        self.files.keys().nth(at).cloned()
    }

    fn come(&mut self, name: String) {
        let aside = self.input.with_file_name("aside");
        write(&aside, self.next);
        // Some have the date of a file that was read long before, or all the same one.
        match self.below(4) {
            0 => date(&aside, 1_000_000_000),
            1 => date(&aside, 1_000_000_000 + self.next as u64),
            _ => {}
        }
        fs::rename(aside, self.input.join(&name)).unwrap();
        self.files.insert(name, self.next);
        self.next += 1;
    }

    /// Applies a random change.
    fn live(&mut self) {
        let Some(name) = self.any() else { return self.come("first.ndjson".into()) };
        let path = self.input.join(&name);
        match self.below(8) {
            0..3 => self.come(format!("{}-{}.ndjson", self.random % 1000, self.next)),
            3 => {
                let new = format!("renamed-{}.ndjson", self.random % 1_000_000);
                if !self.files.contains_key(&new) {
                    fs::rename(&path, self.input.join(&new)).unwrap();
                    let id = self.files.remove(&name).unwrap();
                    self.files.insert(new, id);
                }
            }
            4 => {
                fs::set_permissions(path, Permissions::from_mode(0o640)).unwrap();
            }
            5 => {
                let away = self.input.with_file_name(format!("away-{}", self.away.len()));
                fs::rename(&path, away).unwrap();
                let id = self.files.remove(&name).unwrap();
                self.away.push((name, id));
            }
            6 => {
                let folder = self.input.join(format!("below-{}", self.next));
                fs::create_dir(&folder).unwrap();
                let name = format!("below-{}/a.ndjson", self.next);
                self.come(name);
            }
            _ => {
                // A second hard link, as backups create, changes the ctime.
                let link = self.input.with_file_name("link");
                fs::hard_link(&path, &link).unwrap();
                fs::remove_file(link).unwrap();
            }
        }
    }
}

#[tokio::test]
async fn whatever_happens_to_files_each_is_read_once() {
    for seed in 0..12 {
        let (_dir, input, config) = folder(MANY);
        let files = (0..MANY).map(|id| (format!("{id:04}.ndjson"), id)).collect();
        let mut world = World { input, next: MANY, files, away: Vec::new(), random: seed };
        let mut source = start(&config, Mode::Streaming, Positions::new()).await.unwrap();
        let mut seen = read(&mut *source, MANY).await.unwrap();
        for round in 0..6 {
            let stops = world.below(2) == 0;
            if stops {
                let positions = source.positions();
                drop(source);
                (0..world.below(25)).for_each(|_| world.live());
                source = start(&config, Mode::Streaming, positions)
                    .await
                    .unwrap_or_else(|e| panic!("{seed}: {e}"));
            } else {
                (0..world.below(25)).for_each(|_| world.live());
            }
            // Existing files that have not been read yet.
            let known = ids(seen.clone());
            let left = world.files.values().filter(|id| known.binary_search(id).is_err()).count();
            let new = read(&mut *source, left).await;
            seen.extend(new.unwrap_or_else(|e| panic!("seed {seed}, round {round}: {e}")));
        }
        // A file removed before it was read does not count as lost.
        let taken: BTreeSet<usize> = world.away.iter().map(|(_, id)| *id).collect();
        let found = ids(seen);
        let once: BTreeSet<usize> = found.iter().copied().collect();
        assert_eq!(found.len(), once.len(), "seed {seed}: some are read twice");
        let missed: Vec<usize> =
            (0..world.next).filter(|id| !once.contains(id) && !taken.contains(id)).collect();
        assert!(missed.is_empty(), "seed {seed}: {missed:?} are missed");
    }
}

#[tokio::test]
async fn a_name_that_was_away_has_another_file() {
    let (_dir, input, config) = folder(3);
    let path = input.join("0001.ndjson");
    let mut source = start(&config, Mode::Streaming, Positions::new()).await.unwrap();
    assert_eq!(ids(read(&mut *source, 3).await.unwrap()), [0, 1, 2]);
    let aside = input.with_file_name("aside");
    fs::rename(&path, &aside).unwrap();
    miss(&mut *source).await;
    // The same file again.
    fs::rename(&aside, &path).unwrap();
    assert!(read(&mut *source, 0).await.unwrap().is_empty());
    fs::remove_file(&path).unwrap();
    miss(&mut *source).await;
    write(&path, 7);
    assert_eq!(ids(read(&mut *source, 1).await.unwrap()), [7]);
    // The same across a restart.
    fs::remove_file(&path).unwrap();
    miss(&mut *source).await;
    let positions = source.positions();
    drop(source);
    write(&path, 8);
    let mut source = start(&config, Mode::Streaming, positions).await.unwrap();
    assert_eq!(ids(read(&mut *source, 1).await.unwrap()), [8]);
}
