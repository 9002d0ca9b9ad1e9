//! Several logs sharing a store, target or dead-letter folder; and logs that are moved, copied and restored.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use conveyor_tests::{binary, workspace};
use tempfile::TempDir;

/// A folder in which commands run, so that all paths are relative to it.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        let place = Self(tempfile::tempdir().expect("a temporary folder"));
        fs::create_dir(place.path("in")).expect("an input folder");
        place
    }

    /// State left by the first release: a drained job with dead letters, one of which has a stuck replay.
    fn released() -> Self {
        let place = Self(tempfile::tempdir().expect("a temporary folder"));
        copy(&workspace::root().join("tests/released"), place.0.path());
        place
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn input(&self, name: &str, ids: std::ops::Range<u32>) {
        let text: String = ids.map(|id| format!("{{\"id\":{id}}}\n")).collect();
        fs::write(self.path("in").join(name), text).expect("an input file");
    }

    /// A job over all files in `in`; rows from `least` on are dead letters.
    fn manifest(&self, least: u32, out: &str) {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  mode: job\n  source:\n    name: in\n    \
             file: {{path: in, format: ndjson}}\n    schema: {{id: int64}}\n  steps:\n    - name: small\n      validate: {{rules: \
             {{small: id < {least}}}, onFail: dlq}}\n  sink:\n    name: out\n    file: {{path: {out}, format: ndjson}}\n  dlq: \
             {{maxRatio: 1.0, path: dlq}}\n"
        );
        fs::write(self.path("p.yaml"), text).expect("the manifest can be written");
    }

    fn command(&self, args: &str) -> Command {
        let mut command = binary::command().expect("conveyorctl builds");
        command.current_dir(self.0.path()).args(args.split_whitespace());
        command
    }

    fn said(&self, args: &str) -> (bool, String) {
        let Output { status, stdout, stderr } = self.command(args).output().expect("conveyorctl starts");
        (status.success(), String::from_utf8_lossy(&stdout).into_owned() + &String::from_utf8_lossy(&stderr))
    }

    #[track_caller]
    fn ok(&self, args: &str) -> String {
        let (ok, said) = self.said(args);
        assert!(ok, "{args}: {said}");
        said
    }

    /// The command is refused with this code, and leaves everything but its data directory as it was.
    #[track_caller]
    fn refused(&self, args: &str, data: &str, code: &str) -> String {
        let before = self.all_but(data);
        let (ok, said) = self.said(args);
        assert!(!ok && said.contains(code), "{code} is not in: {said}");
        assert_eq!(self.all_but(data), before, "{args} has changed something");
        said
    }

    fn all_but(&self, data: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut all = BTreeMap::new();
        files(self.0.path(), &mut |path| {
            if !path.starts_with(self.path(data)) {
                all.insert(path.to_owned(), fs::read(path).expect("a file"));
            }
        });
        all
    }

    /// Ids of all published rows of an output folder, sorted.
    fn ids(&self, out: &str) -> Vec<u32> {
        let mut ids = Vec::new();
        for entry in
            fs::read_dir(self.path(out)).expect("an output folder").flatten().filter(|e| e.path().is_file())
        {
            let text = fs::read_to_string(entry.path()).expect("an output file");
            ids.extend(text.lines().map(|l| {
                let digits: String = l.chars().filter(char::is_ascii_digit).collect();
                digits.parse::<u32>().expect("an id")
            }));
        }
        ids.sort_unstable();
        ids
    }
}

fn files(folder: &Path, each: &mut impl FnMut(&Path)) {
    for entry in fs::read_dir(folder).expect("a folder").flatten() {
        if entry.path().is_dir() { files(&entry.path(), each) } else { each(&entry.path()) }
    }
}

fn copy(from: &Path, to: &Path) {
    files(from, &mut |file| {
        let copy = to.join(file.strip_prefix(from).expect("a file below it"));
        fs::create_dir_all(copy.parent().expect("a folder")).expect("a folder");
        fs::copy(file, copy).expect("a copy");
    });
}

#[test]
fn a_second_log_on_one_store_is_refused_and_the_first_goes_on() {
    let place = Folder::new();
    place.input("0", 0..3);
    place.manifest(9, "a");
    place.ok("run -f p.yaml --data-dir da --store s");
    place.manifest(9, "b");
    for _ in 0..2 {
        let said = place.refused("run -f p.yaml --data-dir db --store s", "db", "store-taken");
        assert!(said.contains("pipelines/default/p"), "it says where: {said}");
    }
    assert!(!place.path("b").exists(), "nothing was written");
    place.input("1", 3..5);
    place.manifest(9, "a");
    place.ok("run -f p.yaml --data-dir da --store s");
    assert_eq!(place.ids("a"), [0, 1, 2, 3, 4]);
    // Remove the first log permanently, as the message advises.
    fs::remove_dir_all(place.path("da")).expect("it is there");
    fs::remove_dir_all(place.path("s/pipelines/default/p")).expect("it is there");
    place.manifest(9, "b");
    place.ok("run -f p.yaml --data-dir db --store s");
    assert_eq!(place.ids("b"), [0, 1, 2, 3, 4]);
}

#[test]
fn a_moved_data_directory_goes_on_and_of_two_copies_the_one_that_ran_last() {
    let place = Folder::new();
    place.input("0", 0..2);
    place.manifest(9, "a");
    place.ok("run -f p.yaml --data-dir da --store s");
    fs::rename(place.path("da"), place.path("moved")).expect("it can be moved");
    copy(&place.path("moved"), &place.path("copy"));
    place.input("1", 2..3);
    place.ok("run -f p.yaml --data-dir moved --store s");
    let said = place.refused("run -f p.yaml --data-dir copy --store s", "copy", "store-taken");
    assert!(said.contains("copied"), "{said}");
    place.input("2", 3..4);
    place.ok("run -f p.yaml --data-dir moved --store s");
    assert_eq!(place.ids("a"), [0, 1, 2, 3]);
}

#[test]
fn a_log_from_a_backup_goes_on_from_its_store_with_each_row_once() {
    let place = Folder::new();
    place.input("0", 0..2);
    place.manifest(99, "a");
    place.ok("run -f p.yaml --data-dir d --store s");
    copy(&place.path("d"), &place.path("backup"));
    for n in 2..8 {
        place.input(&n.to_string(), n..n + 1);
        place.ok("run -f p.yaml --data-dir d --store s");
    }
    fs::remove_dir_all(place.path("d")).expect("it is lost");
    fs::rename(place.path("backup"), place.path("d")).expect("it is brought back");
    let said = place.refused("run -f p.yaml --data-dir d --store s", "d", "store-taken");
    assert!(said.contains("--restored"), "{said}");
    place.input("8", 8..9);
    let said = place.ok("run -f p.yaml --data-dir d --store s --restored");
    assert!(said.contains("resumes from epoch"), "{said}");
    assert_eq!(place.ids("a"), (0..9).collect::<Vec<_>>());
    // There is nothing left to catch up with.
    assert!(!place.ok("run -f p.yaml --data-dir d --store s --restored").contains("resumes from epoch"));
    // Even a log that is lost altogether.
    fs::remove_dir_all(place.path("d")).expect("it is lost");
    place.input("9", 9..10);
    place.ok("run -f p.yaml --data-dir d --store s --restored");
    assert_eq!(place.ids("a"), (0..10).collect::<Vec<_>>());
}

#[test]
fn a_second_log_on_one_target_is_refused_before_it_writes() {
    let place = Folder::new();
    place.input("0", 0..2);
    place.manifest(9, "a");
    // It has more starts and as many epochs, so only the life distinguishes it.
    place.manifest(9, "b");
    place.ok("run -f p.yaml --data-dir db");
    place.ok("run -f p.yaml --data-dir db --reset");
    place.manifest(9, "a");
    place.ok("run -f p.yaml --data-dir da");
    let (ok, said) = place.said("run -f p.yaml --data-dir db --accept-state-loss");
    assert!(!ok && said.contains("target-taken"), "{said}");
    assert_eq!(place.ids("a"), [0, 1]);
    place.ok("run -f p.yaml --data-dir da");
}

#[test]
fn two_logs_that_begin_at_once_on_one_target_write_all_rows_once() {
    for _ in 0..3 {
        let place = Folder::new();
        place.input("0", 0..2000);
        place.manifest(9999, "a");
        let start =
            |data| place.command(&format!("run -f p.yaml -q --data-dir {data}")).spawn().expect("it starts");
        let both = [start("da"), start("db")];
        let ended = both.map(|mut run| run.wait().expect("it ends").success());
        assert_ne!(ended[0], ended[1], "one of them is refused");
        assert_eq!(place.ids("a"), (0..2000).collect::<Vec<_>>());
    }
}

#[test]
fn dead_letters_outlive_their_log_and_stay_apart_from_those_of_the_next() {
    let place = Folder::new();
    place.input("0", 0..4);
    place.manifest(3, "a");
    place.ok("run -f p.yaml --data-dir d");
    // A deliberate fresh start reuses the same epoch and incarnation numbers.
    for gone in ["d", "a"] {
        fs::remove_dir_all(place.path(gone)).expect("it is there");
    }
    place.ok("run -f p.yaml --data-dir d");
    let listed = place.ok("dlq ls --data-dir d -o json");
    let listed: serde_json::Value = serde_json::from_str(&listed).expect("JSON");
    let lives: Vec<&str> =
        listed.as_array().expect("a list").iter().map(|l| l["life"].as_str().expect("a life")).collect();
    assert!(lives.len() == 2 && lives[0] != lives[1], "{listed}");
    place.manifest(9, "a");
    let said = place.ok("dlq replay -f p.yaml --data-dir d");
    assert!(said.contains("1 dead letters re-enter") && said.contains("--life"), "{said}");
    assert_eq!(place.ids("a"), [0, 1, 2, 3]);
    assert!(place.ok("dlq replay -f p.yaml --data-dir d").contains("no dead letter to replay"));
    // The other log's dead letters are included on request.
    let own = place.ok("dlq ls --data-dir d");
    let other = lives.iter().find(|life| own.contains(&life[..8])).expect("the table names the other life");
    place.ok(&format!("dlq replay -f p.yaml --data-dir d --life {}", &other[..6]));
    assert_eq!(place.ids("a"), [0, 1, 2, 3, 3]);
    let (ok, said) = place.said("dlq replay -f p.yaml --data-dir d --life nobody");
    assert!(!ok && said.contains("unknown-life") && said.contains(other), "{said}");
}

#[test]
fn what_another_log_has_replayed_is_replayed_in_this_one_too() {
    let place = Folder::new();
    place.input("0", 0..4);
    for _ in 0..2 {
        place.manifest(3, "a");
        place.ok("run -f p.yaml --data-dir d");
        place.manifest(9, "a");
        place.ok("dlq replay -f p.yaml --data-dir d");
        assert_eq!(place.ids("a"), [0, 1, 2, 3]);
        for gone in ["d", "a"] {
            fs::remove_dir_all(place.path(gone)).expect("it is there");
        }
    }
}

#[test]
fn a_finished_job_starts_again_after_its_output_was_moved_away() {
    let place = Folder::new();
    place.input("0", 0..2);
    place.manifest(9, "a");
    place.ok("run -f p.yaml --data-dir d");
    for (at, out) in [(2, "a"), (3, "b")] {
        fs::rename(place.path("a"), place.path(&format!("kept-{at}"))).expect("it can be moved");
        place.input(&at.to_string(), at..at + 1);
        place.manifest(9, out);
        place.ok("run -f p.yaml --data-dir d --accept-state-loss");
        assert_eq!(place.ids(out), [at], "what is new since then");
    }
}

#[test]
fn what_the_first_release_has_stored_goes_on() {
    let place = Folder::released();
    place.ok("run -f pipeline.yaml --data-dir data");
    let good: Vec<u32> = (0..60).filter(|id| id % 10 != 3).collect();
    assert_eq!(place.ids("out"), good);
    let letters: serde_json::Value =
        serde_json::from_str(&place.ok("dlq ls --data-dir data -o json")).expect("JSON");
    let listed = letters.as_array().expect("a list");
    assert!(listed.len() == 1 && listed[0]["rows"] == 6 && listed[0]["life"].is_string(), "{letters}");
    let said = place.ok("dlq replay -f repaired.yaml --data-dir data");
    assert!(said.contains("rolled back"), "a replay was stuck under a manifest that could not work: {said}");
    assert_eq!(place.ids("out"), (0..60).collect::<Vec<_>>());
    assert!(place.ok("dlq replay -f repaired.yaml --data-dir data").contains("no dead letter to replay"));
}

#[test]
fn a_renamed_pipeline_is_warned_of_and_starting_over_works_as_advised() {
    let place = Folder::new();
    place.input("a.ndjson", 0..3);
    place.manifest(9, "out");
    assert!(!place.ok("run p.yaml").contains("rows-again"));
    let text = fs::read_to_string(place.path("p.yaml")).expect("the manifest");
    let variant = |name: &str, from: &str, to: &str| {
        let text = text.replace("{name: p}", &format!("{{name: {name}}}")).replace(from, to);
        fs::write(place.path(&format!("{name}.yaml")), text).expect("the manifest can be written");
    };
    variant("renamed", "name: out", "name: result");
    variant("other-source", "path: in,", "path: in/a.ndjson,");
    variant("other-target", "path: out,", "path: elsewhere,");
    for args in ["plan p.yaml", "plan other-source.yaml", "plan other-target.yaml"] {
        assert!(!place.ok(args).contains("rows-again"), "{args}");
    }
    for args in
        ["plan renamed.yaml", "plan renamed.yaml --data-dir new", "run renamed.yaml --accept-state-loss"]
    {
        let said = place.ok(args);
        assert!(
            said.contains("warning[rows-again]") && said.contains("of default/p,") == args.ends_with("new"),
            "{args}: {said}"
        );
        assert!(said.contains("keep the name default/p "), "{args}: {said}");
    }
    assert!(!place.ok("run renamed.yaml").contains("rows-again"), "only before its first commit");

    let single = text.replace("path: out,", "path: single/all.ndjson,") + "  laterRuns: incremental\n";
    fs::write(place.path("p.yaml"), single).expect("the manifest can be written");
    place.ok("run p.yaml --data-dir lost");
    fs::remove_dir_all(place.path("lost")).expect("the data directory");
    fs::remove_file(place.path("single/all.ndjson")).expect("the output");
    let (ok, said) = place.said("run p.yaml --data-dir lost");
    let flags = said.split("add `").nth(1).and_then(|rest| rest.split('`').next());
    assert!(!ok, "{said}");
    place.ok(&format!("run p.yaml --data-dir lost {}", flags.unwrap_or_else(|| panic!("{said}"))));
    assert_eq!(fs::read_to_string(place.path("single/all.ndjson")).expect("the output").lines().count(), 3);
}
