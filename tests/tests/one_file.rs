//! Editing an unfinished single-file job: the edit is refused, or a new file starts without the rows written
//! for the old one.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use conveyor_tests::binary;
use tempfile::TempDir;

const ROWS: usize = 4000;

struct Job {
    folder: TempDir,
}

impl Job {
    /// Dies with some epochs committed.
    fn begun(steps: &str, path: &str) -> Self {
        let job = Self { folder: tempfile::tempdir().expect("a temporary folder") };
        let mut first = job.command("run", steps, path, &[]);
        let died =
            first.env("CONVEYOR_CRASH_AT", "engine-publish-sink-before:2").output().expect("it starts");
        assert!(!died.status.success(), "it dies half way");
        job
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn command(&self, verb: &str, steps: &str, path: &str, flags: &[&str]) -> Command {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: one}}\nspec:\n  mode: job\n  parallelism: 1\n  \
             laterRuns: incremental\n  checkpoint: {{interval: 100ms}}\n  \
             source: {{name: rows, generator: {{rows: {ROWS}, rowsPerSecond: 2000}}}}\n  \
             steps: [{steps}]\n  sink: {{name: out, file: {{path: '{}'}}}}\n",
            self.path(path).display()
        );
        let manifest = self.path("p.yaml");
        fs::write(&manifest, text).expect("a manifest");
        let mut command = binary::command().expect("conveyorctl builds");
        command.arg(verb).arg("-f").arg(manifest).arg("--data-dir").arg(self.path("data")).args(flags);
        command
    }

    fn run(&self, steps: &str, path: &str, flags: &[&str]) -> Output {
        self.command("run", steps, path, flags).output().expect("conveyorctl starts")
    }

    /// Rows that were committed for another file and are kept as parts.
    fn left(&self) -> usize {
        let parts =
            fs::read_dir(self.path("out/_conveyor/default.one.out/left")).into_iter().flatten().flatten();
        parts.map(|part| fs::read_to_string(part.path()).expect("a part").lines().count()).sum()
    }
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).expect("the one file").lines().map(str::to_owned).collect()
}

const COLUMNS: &str = "{select: [id, user_id]}";

#[test]
fn rows_of_the_old_plan_stand_in_no_file_of_the_new_one() {
    for (before, after, steps) in [
        ("out/x.csv", "out/x.csv", "{select: [user_id, id]}"),
        ("out/x.ndjson", "out/y.csv", COLUMNS),
        ("out/x.csv", "out/y.csv", COLUMNS),
    ] {
        let job = Job::begun(COLUMNS, before);
        let refused = job.run(steps, after, &[]);
        assert_eq!(refused.status.code(), Some(2), "{after}: {}", said(&refused));
        for word in ["state-would-be-lost", "ledger of the sink out", "--accept-state-loss", "--reset"] {
            assert!(said(&refused).contains(word), "{after}: {word} is not in: {}", said(&refused));
        }
        let planned = job.command("plan", steps, after, &[]).output().expect("it starts");
        let planned = String::from_utf8_lossy(&planned.stdout).into_owned();
        assert!(planned.contains("state rebuilt: ledger of the sink out"), "{after}: {planned}");

        let done = job.run(steps, after, &["--accept-state-loss"]);
        assert!(done.status.success(), "{after}: {}", said(&done));
        let made = lines(&job.path(after));
        let (header, rows) = made.split_first().expect("a header");
        let first = if steps == COLUMNS { "id,user_id" } else { "user_id,id" };
        assert_eq!(header, first, "{after}");
        assert!(rows.iter().all(|row| row.split(',').count() == 2 && !row.contains('{')), "{after}");
        let left = job.left();
        assert!(left > 0 && left + rows.len() == ROWS, "{after}: {} rows and {left} left", rows.len());
    }
}

#[test]
fn the_plan_of_before_ends_the_job_with_all_rows() {
    let job = Job::begun(COLUMNS, "out/x.parquet");
    let refused = job.run("{compute: {w: id + 1}}, {select: [id, user_id, w]}", "out/x.parquet", &[]);
    assert!(
        said(&refused).contains("let the job finish under the previous plan first"),
        "{}",
        said(&refused)
    );
    let done = job.run(COLUMNS, "out/x.parquet", &[]);
    assert!(done.status.success(), "{}", said(&done));
    // Once it has ended there is nothing to lose, and the mismatch with the file is reported.
    let wider = job.run("{compute: {w: id + 1}}, {select: [id, user_id, w]}", "out/x.parquet", &[]);
    assert!(said(&wider).contains("target-columns"), "{}", said(&wider));
    assert_eq!(job.left(), 0);
}

#[test]
fn a_folder_that_becomes_a_file_in_it_has_each_row_once() {
    let job = Job::begun(COLUMNS, "out");
    let refused = job.run(COLUMNS, "out/y.ndjson", &[]);
    assert!(said(&refused).contains("state-would-be-lost"), "{}", said(&refused));
    let done = job.run(COLUMNS, "out/y.ndjson", &["--accept-state-loss"]);
    assert!(done.status.success(), "{}", said(&done));
    let files = fs::read_dir(job.path("out")).expect("the folder").flatten().map(|e| e.path());
    let mut rows: Vec<_> = files.filter(|path| path.is_file()).flat_map(|path| lines(&path)).collect();
    rows.sort_unstable();
    rows.dedup();
    assert_eq!(rows.len(), ROWS);
    let one = lines(&job.path("out/y.ndjson")).len();
    assert!(one > 0 && one < ROWS, "{one} rows came after the edit");
}
