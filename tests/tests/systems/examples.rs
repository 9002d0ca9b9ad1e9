//! Runs each of the smaller examples unchanged, and compares its complete output with DuckDB's or Python's.

use conveyor_tests::{docs, examples, oracle, workspace};

/// Runs `examples/<name>` and lets `tests/oracle/<script>` judge.
fn agrees(name: &str, script: &str) {
    let out = tempfile::tempdir().expect("a temporary folder");
    let manifest = examples::moved(name, out.path()).expect("the manifest is moved");
    examples::run(&manifest).expect("the example runs");
    let data = workspace::root().join("examples").join(name).join("data");
    oracle::judge(script, &[&data, out.path()]).expect("the same rows");
}

#[test]
fn logs_are_parsed_masked_and_freed_of_duplicates() {
    agrees("logs-ndjson", "logs_ndjson.py");
}

#[test]
fn orders_of_two_kinds_become_one_table() {
    agrees("orders", "orders.py");
}

#[test]
fn the_nexmark_queries_give_the_answers_of_sql() {
    let (out, example) = (tempfile::tempdir().expect("a folder"), workspace::root().join("examples/nexmark"));
    let files = workspace::files(&["yaml"]).expect("the tree can be listed");
    let texts = files.iter().filter(|file| file.starts_with(&example)).map(std::fs::read_to_string);
    let text = texts.collect::<Result<Vec<_>, _>>().expect("manifests").join("---\n");
    // With one checkpoint, each key has one update.
    let text =
        text.replace("interval: 10s", "interval: 1h").replace("out/nexmark", &out.path().to_string_lossy());
    let manifest = out.path().join("pipeline.yaml");
    std::fs::write(&manifest, text).expect("the manifest is written");
    examples::run(&manifest).expect("the queries run");
    oracle::judge("nexmark.py", &[&example, out.path()]).expect("the same rows");
}

#[test]
fn what_is_not_run_is_still_in_the_docs() {
    for exception in docs::not_run().expect("a list with reasons") {
        let text = std::fs::read_to_string(workspace::root().join(&exception.page)).expect(&exception.page);
        let blocks = docs::blocks(&text);
        let there = blocks.iter().any(|b| b.text.lines().any(|line| line.starts_with(&exception.begins)));
        assert!(there, "{exception:?} is gone: take it off the list");
    }
}

#[test]
fn blocks_are_found_with_their_place() {
    let page = "a\n\n   ```sh\n   one \\\n     two\n   ```\n```yaml\n# x.yaml\na: 1\n```\n";
    let found: Vec<_> = docs::blocks(page).into_iter().map(|b| (b.language, b.line, b.text)).collect();
    let expected = [("sh", 3, "one \\\n  two\n"), ("yaml", 7, "# x.yaml\na: 1\n")];
    assert_eq!(found, expected.map(|(language, line, text)| (language.into(), line, text.into())));
}
