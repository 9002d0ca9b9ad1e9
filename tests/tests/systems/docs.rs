//! Runs the commands of the documentation, and the tests of the examples.

use std::path::PathBuf;
use std::process::Command;

use conveyor_tests::failure::succeed;
use conveyor_tests::workspace::{files, root, short};
use conveyor_tests::{binary, docs};

#[test]
fn every_command_of_the_docs_runs_as_it_stands() {
    let exceptions = docs::not_run().expect("a list with reasons");
    let run = |page: &String| docs::Checkout::new().and_then(|fresh| fresh.run(page, &exceptions)).err();
    let mut pages = docs::pages().expect("pages");
    if let Ok(only) = std::env::var("DOCS_PAGE") {
        pages.retain(|page| *page == only);
        assert!(!pages.is_empty(), "DOCS_PAGE must be the path of a page, such as docs/sql.md");
    }
    let failed: Vec<String> = pages.iter().filter_map(run).map(|e| format!("{e:#}")).collect();
    assert!(failed.is_empty(), "{}", failed.join("\n\n"));
}

#[test]
fn every_example_has_a_test_that_passes() {
    let all = files(&["yaml"]).expect("the tree can be listed");
    let is_example =
        |file: &&PathBuf| short(file).starts_with("examples/") && file.ends_with("pipeline.yaml");
    for folder in all.iter().filter(is_example).filter_map(|file| file.parent()) {
        let own = folder.ends_with("own-connector");
        let mut command = Command::new(
            if own { binary::own_connector() } else { binary::conveyorctl() }.expect("a binary"),
        );
        command.current_dir(root());
        if folder.ends_with("typescript") {
            let build = "test -e dist/server.js || { npm ci --ignore-scripts --no-audit && npm run build; }";
            succeed(Command::new("sh").args(["-c", build]).current_dir(folder)).expect("the tests need Node");
            command.current_dir(folder);
        }
        let manifests: Vec<_> = all.iter().filter(|file| file.parent() == Some(folder)).collect();
        let done = succeed(command.arg("test").args(&manifests)).expect("its tests pass");
        // One for each file but `test.yaml`.
        assert_eq!(String::from_utf8_lossy(&done.stdout).lines().count(), manifests.len() - 1, "{folder:?}");
    }
    // That folder is for kubectl, which knows no Tests.
    let resources = ["test", "examples/kubernetes", "examples/flights/test.yaml"];
    succeed(binary::command().expect("a binary").args(resources)).expect("it passes");
}
