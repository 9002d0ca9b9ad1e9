//! A row that fails in one branch's condition takes all other branches, and is replayed into that one alone.

use std::fs;
use std::path::Path;

use conveyor_tests::{binary, workspace};
use tempfile::TempDir;

/// Runs `conveyorctl` in a folder. Returns whether it succeeded, and its output.
fn run(place: &TempDir, args: &str) -> (bool, String) {
    let mut command = binary::command().expect("conveyorctl builds");
    let output = command.current_dir(place.path()).args(args.split_whitespace()).output();
    let output = output.expect("conveyorctl starts");
    let said =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    (output.status.success(), said)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from).expect("a folder").flatten() {
        let (path, copied) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy(&path, &copied);
        } else {
            fs::copy(&path, copied).expect("a copy");
        }
    }
}

/// The first release's state after five numbers went to `all` and some to `some`; the condition fails for 3.
fn released() -> TempDir {
    let place = tempfile::tempdir().expect("a temporary folder");
    copy(&workspace::root().join("tests/released-branches"), place.path());
    place
}

/// What a sink has written, sorted.
fn ids(place: &TempDir, sink: &str) -> Vec<String> {
    let files = fs::read_dir(place.path().join("out").join(sink)).expect("an output folder").flatten();
    let texts = files.filter(|f| f.path().is_file()).map(|f| fs::read_to_string(f.path()).expect("a text"));
    let mut ids: Vec<String> =
        texts.flat_map(|t| t.lines().map(|l| l.replace(['{', '}', '"'], "")).collect::<Vec<_>>()).collect();
    ids.sort();
    ids
}

fn edit(place: &TempDir, from: &str, to: &str) {
    let manifest = place.path().join("pipeline.yaml");
    let text = fs::read_to_string(&manifest).expect("a manifest");
    let edited = text.replace(from, to);
    assert_ne!(text, edited);
    fs::write(manifest, edited).expect("the manifest can be written");
}

const FIVE: [&str; 5] = ["id:0", "id:1", "id:2", "id:3", "id:4"];
const REPLAY: &str = "dlq replay -f pipeline.yaml --data-dir data";

#[test]
fn the_other_branches_have_the_row_and_a_replay_brings_it_into_the_one_that_failed() {
    let place = released();
    for made in ["data", "dlq", "out"] {
        fs::remove_dir_all(place.path().join(made)).expect("it can be begun again");
    }
    edit(&place, "12 / (", "12 // (");
    let (ok, said) = run(&place, "run -f pipeline.yaml --data-dir data");
    assert!(ok && said.contains("division-by-zero 1"), "{said}");
    assert_eq!(
        (ids(&place, "all"), ids(&place, "some")),
        (FIVE.map(str::to_owned).to_vec(), vec!["id:0".into(), "id:1".into(), "id:2".into()])
    );

    let (ok, said) = run(&place, REPLAY);
    assert!(ok, "{said}");
    assert_eq!(ids(&place, "some").len(), 3, "it has failed again");
    edit(&place, "12 // (id - 3) < 0", "id < 4");
    let (ok, said) = run(&place, REPLAY);
    assert!(ok && said.contains("1 dead letters re-enter"), "{said}");
    assert_eq!(
        (ids(&place, "all"), ids(&place, "some")),
        (FIVE.map(str::to_owned).to_vec(), FIVE[..4].iter().map(|id| (*id).to_owned()).collect())
    );
    let (ok, said) = run(&place, REPLAY);
    assert!(ok && said.contains("no dead letter to replay"), "{said}");
}

#[test]
fn a_letter_of_the_first_release_goes_into_all_branches_for_it_has_taken_none() {
    let place = released();
    assert_eq!((ids(&place, "all").len(), ids(&place, "some").len()), (4, 3));
    let (ok, said) = run(&place, "run -f pipeline.yaml --data-dir data");
    assert!(!ok && said.contains("defaults-changed") && said.contains("dialect: datafusion"), "{said}");
    edit(&place, "spec:\n", "spec:\n  dialect: datafusion\n");
    edit(&place, "12 / (id - 3) < 0", "id < 4");
    let (ok, said) = run(&place, REPLAY);
    assert!(ok, "{said}");
    assert_eq!(
        (ids(&place, "all"), ids(&place, "some")),
        (FIVE.map(str::to_owned).to_vec(), FIVE[..4].iter().map(|id| (*id).to_owned()).collect())
    );
}

#[test]
fn the_limit_of_dead_letters_counts_rows_that_fail_and_not_how_often() {
    let place = tempfile::tempdir().expect("a temporary folder");
    let write = |limit: f64| {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: twice}}\nspec:\n  mode: job\n  source:\n    name: numbers\n    \
             generator: {{rows: 3000}}\n  steps:\n    - select: [id]\n  sinks:\n    - name: a\n      when: 1 // (id % 5 // 3) > 0\n      \
             blackhole: {{}}\n    - name: b\n      when: 2 // (id % 5 // 3) > 0\n      blackhole: {{}}\n  dlq: {{maxRatio: {limit}, ratioOf: input}}\n"
        );
        fs::write(place.path().join("p.yaml"), text).expect("the manifest can be written");
    };
    // Three of five rows fail, on both branches.
    write(0.7);
    let (ok, said) = run(&place, "run -f p.yaml --data-dir enough");
    assert!(ok && said.contains("dead letters 3600"), "{said}");
    write(0.5);
    let (ok, said) = run(&place, "run -f p.yaml --data-dir less");
    assert!(!ok && said.contains("dlq-ratio") && said.contains(" were read (60."), "{said}");
}
