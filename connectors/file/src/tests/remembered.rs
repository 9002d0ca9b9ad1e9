//! What a source remembers of its files over many starts, while they are moved, replaced and removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use conveyor_model::hash::splitmix64;
use conveyor_model::plan::Mode;
use serde_json::json;

use super::epochs::{NONE, Pipeline, date, fill, gzip, ids, path, write};
use super::text;

const FILES: usize = 12;

/// A job that has read its files.
async fn after_first_run() -> Pipeline {
    let mut pipeline = Pipeline::new(FILES);
    assert_eq!(pipeline.job().await.unwrap(), ids(0..FILES));
    pipeline
}

#[tokio::test]
async fn positions_do_not_grow_with_the_files_and_an_epoch_saves_only_changes() {
    let mut pipeline = after_first_run().await;
    assert!(pipeline.positions().keys().all(|id| id.starts_with("requires-a-newer-version-of-conveyor#")));
    assert_eq!(pipeline.records(), FILES);
    fill(&pipeline.input, FILES..FILES + 1);
    pipeline.start(Mode::Job).await.unwrap();
    for subtask in 0..2 {
        while pipeline.read(subtask).await.unwrap().is_some() {}
    }
    assert_eq!((pipeline.commit(), pipeline.commit(), pipeline.positions().len()), (1, 0, 2));
    pipeline.keyed = false;
    assert_eq!(
        pipeline.job().await.unwrap_err().code(),
        "position-unreadable",
        "nothing is read without the records"
    );
}

#[tokio::test]
async fn positions_that_name_every_file_become_records() {
    let mut pipeline = Pipeline::new(FILES);
    pipeline.keyed = false;
    pipeline.job().await.unwrap();
    assert_eq!((pipeline.positions().len(), pipeline.records()), (FILES, 0));
    // The first release saved neither nodes nor fingerprints.
    for state in pipeline.saved.iter_mut().flat_map(|(positions, _)| positions.values_mut()) {
        let fields = state.position.0.as_object_mut().unwrap();
        fields.retain(|name, _| ["next", "size", "modifiedUs"].contains(&name.as_str()));
    }
    pipeline.keyed = true;
    assert_eq!(pipeline.job().await.unwrap(), NONE);
    assert_eq!((pipeline.positions().len(), pipeline.records()), (2, FILES));
    fs::rename(path(&pipeline.input, 1), pipeline.input.join("other.ndjson")).unwrap();
    gzip(&path(&pipeline.input, 2));
    assert_eq!(pipeline.job().await.unwrap(), NONE);
}

#[tokio::test]
async fn a_backlog_that_is_stopped_again_and_again_is_read_once() {
    for keyed in [true, false] {
        let (mut pipeline, mut seen) = (Pipeline::new(0), Vec::new());
        pipeline.keyed = keyed;
        for round in 0..8 {
            // New names sort between the old ones.
            for id in round * 6..round * 6 + 6 {
                write(&pipeline.input.join(format!("{:x}.ndjson", splitmix64(id as u64))), id);
            }
            pipeline.parallelism = [1, 3, 3, 2][round % 4];
            pipeline.start(Mode::Job).await.unwrap();
            for subtask in 0..pipeline.parallelism as usize {
                seen.extend(pipeline.read(subtask).await.unwrap().unwrap_or_default());
                pipeline.barrier(subtask);
                // These rows are lost with the process, and come again.
                pipeline.read(subtask).await.unwrap();
            }
        }
        seen.extend(pipeline.job().await.unwrap());
        seen.sort_unstable();
        assert_eq!(seen, ids(0..48), "keyed: {keyed}");
    }
}

#[tokio::test]
async fn other_paths_leave_what_was_read_as_it_is() {
    let mut pipeline = after_first_run().await;
    let (home, input) = (text(pipeline.dir.path()), text(&pipeline.input));
    fill(&pipeline.dir.path().join("other"), FILES..FILES + 1);
    pipeline.config["forgetAfter"] = json!(0);
    for (path, wanted) in [
        (format!("{home}/other"), vec![FILES]),
        (format!("{home}/other"), vec![]),
        (input.clone(), vec![]),
        (format!("{home}/**"), vec![]),
        (format!("{input}/001*.ndjson"), vec![]),
        (home, vec![]),
    ] {
        pipeline.config["path"] = json!(path);
        assert_eq!(pipeline.job().await.unwrap(), wanted, "{path}");
    }
}

#[tokio::test]
async fn old_files_that_arrive_late_are_read_whatever_was_deleted() {
    for deleted in [0..0, 3..9, 0..FILES] {
        let mut pipeline = Pipeline::new(FILES);
        let late = pipeline.dir.path().join("late");
        fill(&late, 100..103);
        (100..103).for_each(|id| date(&path(&late, id), 1000));
        write(&pipeline.input.join(".upload"), 103);
        assert_eq!(pipeline.job().await.unwrap(), ids(0..FILES));
        deleted.for_each(|id| fs::remove_file(path(&pipeline.input, id)).unwrap());
        fs::rename(late, pipeline.input.join("late")).unwrap();
        fs::rename(pipeline.input.join(".upload"), path(&pipeline.input, 103)).unwrap();
        assert_eq!(pipeline.job().await.unwrap(), ids(100..104));
        assert_eq!(pipeline.job().await.unwrap(), NONE);
    }
}

#[tokio::test]
async fn a_copy_on_another_disk_is_known_with_or_without_its_dates() {
    for keeps_dates in [true, false] {
        let mut pipeline = after_first_run().await;
        let (input, old) = (pipeline.input.clone(), pipeline.dir.path().join("old"));
        fs::rename(&input, &old).unwrap();
        fill(&input, 2..FILES + 2);
        for id in (2..FILES).filter(|_| keeps_dates) {
            let time = fs::metadata(path(&old, id)).unwrap().modified().unwrap();
            fs::File::options().write(true).open(path(&input, id)).unwrap().set_modified(time).unwrap();
        }
        assert_eq!(pipeline.job().await.unwrap(), ids(FILES..FILES + 2));
    }
}

#[tokio::test]
async fn the_path_may_follow_its_folder_to_another_name_or_a_link() {
    let mut pipeline = after_first_run().await;
    let (renamed, link) = (pipeline.dir.path().join("renamed"), pipeline.dir.path().join("link"));
    fs::rename(&pipeline.input, &renamed).unwrap();
    write(&renamed.join("new.ndjson"), 1000);
    std::os::unix::fs::symlink(&renamed, &link).unwrap();
    for (path, wanted) in [(&renamed, &[1000][..]), (&link, &[]), (&link, &[]), (&renamed, &[])] {
        pipeline.config["path"] = json!(text(path));
        assert_eq!(pipeline.job().await.unwrap(), wanted, "{}", path.display());
    }
}

#[tokio::test]
async fn removed_files_are_known_until_their_records_expire() {
    let mut pipeline = after_first_run().await;
    (0..4).for_each(|id| fs::remove_file(path(&pipeline.input, id)).unwrap());
    for returned in 0..2 {
        assert_eq!(pipeline.job().await.unwrap(), NONE);
        fill(&pipeline.input, returned..returned + 1);
    }
    assert_eq!((pipeline.job().await.unwrap(), pipeline.records()), (vec![], FILES));
    // Each start has a clock of its own, so the saved time is moved back.
    for value in pipeline.saved.iter_mut().flat_map(|(_, records)| records.values_mut()) {
        let mut record: serde_json::Value = serde_json::from_slice(value).unwrap();
        if let Some(since_us) = record["goneUs"].as_i64() {
            record["goneUs"] = json!(since_us - 31 * 86_400_000_000);
            *value = serde_json::to_vec(&record).unwrap();
        }
    }
    assert_eq!((pipeline.job().await.unwrap(), pipeline.records()), (vec![], FILES - 2));
    fill(&pipeline.input, 3..4);
    assert_eq!(pipeline.job().await.unwrap(), [3]);
}

#[tokio::test]
async fn each_file_of_a_reused_name_is_read_under_an_identity_of_its_own() {
    for mode in [Mode::Job, Mode::Streaming] {
        let mut pipeline = Pipeline::new(0);
        pipeline.config["onReplace"] = json!("read");
        let (today, next) = (pipeline.input.join("today.ndjson"), pipeline.input.join(".next"));
        pipeline.start(mode).await.unwrap();
        for day in 0..4 {
            // The files have the same length and date.
            write(&next, day);
            date(&next, 1_000_000);
            if day == 2 {
                fs::rename(&today, pipeline.input.join("yesterday.ndjson")).unwrap();
            }
            fs::rename(&next, &today).unwrap();
            let seen = if mode == Mode::Job { pipeline.job().await } else { pipeline.catch_up().await };
            assert_eq!(seen.unwrap(), [day], "{mode:?}");
        }
        let splits: BTreeSet<_> = (0..4).map(|day| pipeline.splits[&day].clone()).collect();
        assert_eq!(splits.len(), 4, "{splits:?}");
        assert!(pipeline.splits[&0].ends_with("/today.ndjson"));
        assert_eq!(pipeline.job().await.unwrap(), NONE);
    }
}

#[tokio::test]
async fn a_name_is_free_once_its_file_was_renamed_or_seen_to_be_gone() {
    let mut pipeline = Pipeline::new(1);
    let (file, aside) = (path(&pipeline.input, 0), pipeline.dir.path().join("aside"));
    pipeline.start(Mode::Streaming).await.unwrap();
    assert_eq!(pipeline.catch_up().await.unwrap(), [0]);
    for (from, to) in [(&file, &aside), (&aside, &file), (&file, &aside)] {
        fs::rename(from, to).unwrap();
        assert_eq!(pipeline.catch_up().await.unwrap(), NONE);
    }
    write(&file, 7);
    assert_eq!(pipeline.catch_up().await.unwrap(), [7]);
    // Rotation between two runs.
    pipeline.running.clear();
    fs::rename(&file, pipeline.input.join("monday.ndjson")).unwrap();
    write(&file, 8);
    assert_eq!(pipeline.job().await.unwrap(), [8]);
    // A path that names only this file has nothing new while it is missing.
    pipeline.config["path"] = json!(text(&file));
    fs::remove_file(&file).unwrap();
    assert_eq!(pipeline.job().await.unwrap(), NONE);
    write(&file, 9);
    assert_eq!(pipeline.job().await.unwrap(), [9]);
}

#[tokio::test]
async fn followed_logs_go_on_where_a_job_has_stopped() {
    let mut pipeline = after_first_run().await;
    fs::rename(path(&pipeline.input, 1), pipeline.input.join("other.ndjson")).unwrap();
    assert_eq!(pipeline.job().await.unwrap(), NONE);
    fs::write(path(&pipeline.input, 2), "{\"id\":2}\n{\"id\":50}\n").unwrap();
    (pipeline.config["follow"], pipeline.parallelism) = (json!(true), 1);
    pipeline.start(Mode::Streaming).await.unwrap();
    assert_eq!(pipeline.catch_up().await.unwrap(), [50]);
}

/// A model of a folder and its changes; each number is in exactly one file.
struct World {
    input: PathBuf,
    next: usize,
    /// Existing files by name, each with its number.
    files: BTreeMap<String, usize>,
    random: u64,
}

impl World {
    fn below(&mut self, n: usize) -> usize {
        self.random += 1;
        (splitmix64(self.random) >> 33) as usize % n.max(1)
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
        let at = self.below(self.files.len());
        let Some((name, id)) = self.files.iter().nth(at).map(|(name, id)| (name.clone(), *id)) else {
            return;
        };
        let (path, random) = (self.input.join(&name), self.random);
        match self.below(9) {
            0..3 => self.come(format!("{}-{}.ndjson", splitmix64(random) % 1000, self.next)),
            3 if !name.ends_with(".gz") => {
                fs::rename(&path, self.input.join(format!("renamed-{random}.ndjson"))).unwrap();
                self.files.remove(&name);
                self.files.insert(format!("renamed-{random}.ndjson"), id);
            }
            4 => fs::set_permissions(path, Permissions::from_mode(0o640)).unwrap(),
            5 => {
                fs::remove_file(&path).unwrap();
                self.files.remove(&name);
            }
            6 => {
                fs::create_dir(self.input.join(format!("below-{}", self.next))).unwrap();
                self.come(format!("below-{}/a.ndjson", self.next));
            }
            // This `gzip` does not keep the date, by which a file that is also renamed is recognized.
            7 if !name.ends_with(".gz") && !name.starts_with("renamed") => {
                gzip(&path);
                self.files.remove(&name);
                self.files.insert(format!("{name}.gz"), id);
            }
            _ => {
                // A second hard link, as backups create.
                let link = self.input.with_file_name("link");
                fs::hard_link(&path, &link).unwrap();
                fs::remove_file(link).unwrap();
            }
        }
    }
}

#[tokio::test]
async fn whatever_happens_to_files_each_is_read_once() {
    let run = async |seed: u64| {
        let mut pipeline = Pipeline::new(FILES);
        let files = (0..FILES).map(|id| (format!("{id:04}.ndjson"), id)).collect();
        let mut world = World { input: pipeline.input.clone(), next: FILES, files, random: seed << 20 };
        pipeline.keyed = seed > 0;
        pipeline.start(Mode::Streaming).await.unwrap();
        let mut seen = pipeline.catch_up().await.unwrap();
        for _ in 0..5 {
            let stops = world.below(2) == 0;
            if stops {
                pipeline.running.clear();
            }
            (0..world.below(15)).for_each(|_| world.live());
            if stops {
                pipeline.parallelism = 1 + world.below(3) as u32;
                pipeline.start(Mode::Streaming).await.unwrap_or_else(|e| panic!("seed {seed}: {e}"));
            }
            seen.extend(pipeline.catch_up().await.unwrap_or_else(|e| panic!("seed {seed}: {e}")));
        }
        seen.extend(pipeline.job().await.unwrap());
        let once: BTreeSet<usize> = seen.iter().copied().collect();
        assert_eq!(seen.len(), once.len(), "seed {seed}: some are read twice");
        // A file that was removed before it was read does not count as lost.
        assert!(world.files.values().all(|id| once.contains(id)), "seed {seed}: some are missed");
    };
    futures::future::join_all((0..12).map(run)).await;
}
