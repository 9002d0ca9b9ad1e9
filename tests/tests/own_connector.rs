//! A program with a custom connector is a complete Conveyor, and connection tests report what is missing.

use std::path::Path;
use std::process::{Command, Output};

use conveyor_tests::{binary, examples, workspace};

fn run(program: &Path, words: &[&str]) -> Output {
    let mut command = Command::new(program);
    command.current_dir(workspace::root()).env("NO_COLOR", "1").args(words);
    command.output().expect("the program runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn a_program_with_its_own_connector_runs_pipelines() {
    let out = tempfile::tempdir().expect("a folder");
    let manifest = examples::moved("own-connector", out.path()).expect("the manifest is moved");
    let (manifest, data) = (manifest.display().to_string(), out.path().join("data").display().to_string());
    let own = binary::own_connector().expect("it builds");
    let tried = run(&own, &["doctor", "-f", &manifest]);
    let said = text(&tried.stdout);
    assert!(
        tried.status.success() && said.contains("source cards (vcard): 4 columns; 2 address books"),
        "{said}"
    );
    let done = run(&own, &["run", "-f", &manifest, "--data-dir", &data]);
    assert!(done.status.success(), "{}", text(&done.stderr));
    let contacts = std::fs::read_to_string(out.path().join("contacts.csv")).expect("the contacts");
    let mut people: Vec<&str> = contacts.lines().skip(1).collect();
    people.sort_unstable();
    assert_eq!(people.len(), 3, "{contacts}");
    assert!(people[0].contains("Ada Lovelace") && people[0].contains("ada@engine.example"), "{contacts}");
    assert!(people[2].contains("NASA Langley Research Center, Flight Dynamics Branch"), "{contacts}");
    // The card without a name becomes a dead letter, is replayed by the connector, and fails again.
    let letters = run(&own, &["dlq", "replay", "-f", &manifest, "--data-dir", &data]);
    assert!(text(&letters.stderr).contains("1 dead letters re-enter at cards"), "{}", text(&letters.stderr));
    let letters = text(&run(&own, &["dlq", "show", "--data-dir", &data, "-o", "json"]).stdout);
    assert!(letters.contains("card-without-name"), "{letters}");
    let others = run(&binary::conveyorctl().expect("it builds"), &["validate", "-f", &manifest]);
    assert_eq!(
        others.status.code(),
        Some(2),
        "without the connector the manifest is wrong: {}",
        text(&others.stderr)
    );
}

#[test]
fn tries_of_connections_name_what_is_missing_and_leave_nothing() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("in.csv"), "n\n1\n").expect("input");
    std::fs::write(path("taken"), "a file").expect("a file");
    let manifest = |sink: &str| {
        let text = format!(
            "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: copy}}\nspec:\n  mode: job\n  source: {{name: rows, file: {{path: \
             '{}'}}}}\n  sinks:\n    - {{name: good, file: {{path: '{}'}}}}\n    - {{name: other, file: {{path: '{}'}}}}\n",
            path("in.csv"),
            path("good"),
            path(sink),
        );
        std::fs::write(path("copy.yaml"), text).expect("a manifest");
        path("copy.yaml")
    };
    let conveyorctl = binary::conveyorctl().expect("it builds");
    let data = path("data");
    for verb in [&["doctor"][..], &["plan", "--check", "--data-dir", &data]] {
        let fine = run(&conveyorctl, &[verb, &["-f", &manifest("new/deep")]].concat());
        let said = text(&fine.stdout);
        assert!(
            fine.status.success() && said.contains("ok    sink other (file)"),
            "{said}{}",
            text(&fine.stderr)
        );
        let bad = run(&conveyorctl, &[verb, &["-f", &manifest("taken/out")]].concat());
        let (said, why) = (text(&bad.stdout), text(&bad.stderr));
        assert_eq!(bad.status.code(), Some(2), "{said}{why}");
        assert!(
            said.contains("ok    sink good (file)") && said.contains("fails sink other (file)"),
            "{said}"
        );
        assert!(why.contains("target-not-folder") && why.contains(&path("taken")), "{why}");
    }
    let mut left: Vec<_> = std::fs::read_dir(folder.path())
        .expect("a folder")
        .map(|entry| entry.expect("an entry").file_name())
        .collect();
    left.sort();
    assert_eq!(left, ["copy.yaml", "in.csv", "taken"]);
}
