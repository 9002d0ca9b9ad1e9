//! Changes to a pipeline's input folders, between runs and during one: every row is output once.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use conveyor_tests::binary;
use conveyor_tests::failure::succeed;
use conveyor_tests::kill::{now, wait_until};

const PATIENCE: Duration = Duration::from_secs(60);

/// A folder with a manifest, its input and its output.
struct Project {
    _all: tempfile::TempDir,
    here: PathBuf,
}

impl Project {
    /// Each file holds one row, whose id is the file's number.
    fn new(files: usize, mode: &str, path: &str) -> Self {
        let all = tempfile::tempdir().expect("a folder");
        let here = all.path().join("project");
        let project = Self { _all: all, here };
        fs::create_dir_all(project.at("in")).expect("a folder");
        (0..files).for_each(|id| project.write(&format!("in/{id}.csv"), id));
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  mode: {mode}\n  checkpoint: {{interval: 200ms}}\n  \
             source:\n    name: in\n    file: {{path: '{path}', pollInterval: 50ms}}\n  sink: {{name: out, file: {{path: out, format: csv}}}}\n"
        );
        fs::write(project.at("p.yaml"), text).expect("a manifest");
        project
    }

    fn at(&self, name: &str) -> PathBuf {
        self.here.join(name)
    }

    fn write(&self, name: &str, id: usize) {
        fs::write(self.at(name), format!("id,city\n{id},Bonn\n")).expect("a file");
    }

    fn command(&self, flags: &[&str]) -> Command {
        let mut command = binary::command().expect("a binary");
        command.current_dir(&self.here).args(["run", "-f", "p.yaml"]).args(flags);
        command
    }

    /// Runs it to its end. Returns its messages and the ids in the output.
    fn run(&self) -> (String, Vec<usize>) {
        let streams = fs::read_to_string(self.at("p.yaml")).expect("a manifest").contains("mode: streaming");
        let flags: &[&str] = if streams { &["--drain-when-idle", "1s"] } else { &[] };
        let output = self.command(flags).output().expect("it starts");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{said}");
        (said, self.ids())
    }

    fn ids(&self) -> Vec<usize> {
        let files = fs::read_dir(self.at("out")).into_iter().flatten().flatten().map(|entry| entry.path());
        let texts = files.filter(|path| path.is_file()).map(|path| fs::read_to_string(path).expect("a file"));
        let mut ids = Vec::new();
        for text in texts {
            let mut lines = text.lines();
            assert_eq!(lines.next(), Some("id,city"), "no other columns come into the output");
            ids.extend(
                lines.map(|line| {
                    line.split(',').next().and_then(|id| id.parse::<usize>().ok()).expect("an id")
                }),
            );
        }
        ids.sort_unstable();
        ids
    }
}

fn all(count: usize) -> Vec<usize> {
    (0..count).collect()
}

fn sh(folder: &Path, script: &str) {
    succeed(Command::new("sh").current_dir(folder).args(["-ec", script])).expect("it is done");
}

#[test]
fn a_project_that_is_copied_or_moved_goes_on() {
    for files in [3, 400] {
        for script in [
            "mv project other",
            "cp -a project other",
            "cp -r project other; rm -r project",
            "tar cf all.tar project; rm -r project; tar xmf all.tar; mv project other",
        ] {
            let mut project = Project::new(files, "job", "in/*.csv");
            assert_eq!(project.run().1, all(files));
            sh(project.here.parent().expect("a folder"), script);
            project.here = project.here.with_file_name("other");
            project.write("in/new.csv", files);
            assert_eq!(project.run().1, all(files + 1), "{files} files: {script}");
        }
    }
}

#[test]
fn an_emptied_inbox_is_nothing_new_and_its_name_may_be_used_again() {
    for path in ["in", "in/0.csv"] {
        let project = Project::new(1, "job", path);
        assert_eq!(project.run().1, all(1));
        sh(&project.here, "mv in/0.csv archived.csv");
        assert_eq!(project.run().1, all(1), "{path}");
        project.write("in/0.csv", 1);
        assert_eq!(project.run().1, all(2), "{path}");
    }
}

#[test]
fn what_is_done_between_two_runs_reads_nothing_twice() {
    for (mode, script) in [
        ("job", "touch in/*"),
        ("streaming", "touch in/1.csv; cp in/2.csv x; rm in/2.csv; mv x in/2.csv"),
        ("job", "gzip in/1.csv in/2.csv"),
        ("job", "ln in/1.csv in/hard.csv; ln -s 2.csv in/soft.csv; ln -s ../in/0.csv in/other.csv"),
        ("streaming", "mkdir in/below; mv in/1.csv in/below/7.csv"),
    ] {
        let project = Project::new(3, mode, "in");
        assert_eq!(project.run().1, all(3));
        sh(&project.here, script);
        project.write("in/new.csv", 3);
        assert_eq!(project.run().1, all(4), "{mode}: {script}");
        assert_eq!(project.run().1, all(4), "{mode}: {script}");
    }
}

#[test]
fn a_folder_that_is_away_and_comes_back_while_the_pipeline_runs_is_known() {
    let project = Project::new(400, "streaming", "in/*.csv");
    let mut running = project.command(&["-q"]).stderr(Stdio::null()).spawn().expect("it starts");
    let rows = |count: usize| {
        let deadline = now() + PATIENCE;
        while project.ids().len() < count {
            assert!(now() < deadline, "only {} rows came", project.ids().len());
            std::thread::yield_now();
        }
    };
    rows(400);
    // Once the last file is read, all earlier changes have been seen.
    for (id, script) in [
        (400, "mv in away; mkdir in"),
        (401, "rmdir in || mv in/*.csv away; rm -rf in; mv away in"),
        (402, "touch in/*"),
    ] {
        sh(&project.here, script);
        project.write(&format!("in/{id}.csv"), id);
        rows(id + 1);
    }
    succeed(Command::new("kill").arg(running.id().to_string())).expect("it is asked to end");
    wait_until(&mut running, now() + PATIENCE, || false).expect("it can be waited for").expect("it ends");
    assert_eq!(project.ids(), all(403));
}

#[test]
fn folders_may_be_called_as_wildcards_look() {
    let project = Project::new(0, "job", "in/[x] y");
    fs::create_dir(project.at("in/[x] y")).expect("a folder");
    (0..2).for_each(|id| project.write(&format!("in/[x] y/{id}.csv"), id));
    assert_eq!(project.run().1, all(2));
    project.write("in/[x] y/2.csv", 2);
    assert_eq!(project.run().1, all(3));
}

#[test]
fn a_file_that_was_set_aside_stays_so_until_it_is_mended_or_declared() {
    let project = Project::new(1, "streaming", "in/*.csv");
    let mut running = project.command(&["-q"]).stderr(Stdio::null()).spawn().expect("it starts");
    let rows = |count: usize| {
        let deadline = now() + PATIENCE;
        while project.ids().len() < count {
            assert!(now() < deadline, "{count} files are not read");
            std::thread::yield_now();
        }
    };
    // It arrives after the columns are planned, and is skipped before the last epoch.
    rows(1);
    fs::write(project.at("in/0stray.csv"), "id,colour\n7,red\n").expect("a file");
    for id in 1..3 {
        project.write(&format!("in/{id}.csv"), id);
        rows(id + 1);
    }
    running.kill().expect("it runs");
    running.wait().expect("it ends");
    for _ in 0..2 {
        let (said, ids) = project.run();
        assert_eq!(ids, all(3), "{said}");
        assert!(said.contains("1 files aside") && said.contains("stray.csv"), "{said}");
    }
    let manifest = fs::read_to_string(project.at("p.yaml")).expect("a manifest");
    fs::write(project.at("p.yaml"), manifest.replace("mode: streaming", "mode: job")).expect("a manifest");
    let job = project.command(&[]).output().expect("it starts");
    let said = String::from_utf8_lossy(&job.stderr);
    assert!(job.status.code() == Some(2) && said.contains("stray.csv"), "a job leaves no file out: {said}");
    assert_eq!(project.ids(), all(3));
    let mut file = fs::File::create(project.at("in/0stray.csv")).expect("a file");
    file.write_all(b"id,city\n3,Bonn\n").expect("it is mended");
    assert_eq!(project.run().1, all(4));
}
