//! Only connectors know the names of connectors and of their settings.

use std::collections::BTreeSet;

use conveyor_model::connector::{ConnectorSpec, STORE_FIELDS};
use conveyor_tests::source_text::strings_only;
use conveyor_tests::workspace::{files, short};

use super::homonyms::HOMONYMS;

/// The number of words in [`EXCEPTIONS`]. It may only fall: a new need is an ability in the connector's descriptor.
const MAX_EXCEPTIONS: usize = 30;

/// Code that does name a connector or a setting: the file, the words, and why it cannot ask the connector.
const EXCEPTIONS: &[(&str, &[&str], &str)] = &[
    (
        "model/src/connector/released.rs",
        &[
            "body",
            "brokers",
            "compression",
            "envelope",
            "follow",
            "format",
            "function",
            "incremental",
            "mode",
            "path",
            "paths",
            "query",
            "table",
            "tables",
            "topic",
            "topics",
            "url",
        ],
        "users' connectors declare nothing, and rely on what releases inferred from these names",
    ),
    (
        "model/src/functions.rs",
        &["function", "group", "groupBy", "per", "takes"],
        "its released functions get only the settings of a step",
    ),
    ("planner/src/manifest/other_tools.rs", &["grpc"], "advice for a program that lacks the connector"),
    ("planner/src/manifest/service.rs", &["wasm"], "advice for a program that lacks the connector"),
    ("control/src/replay/source.rs", &["file"], "the first release stored replays without their connector"),
    (
        "deploy/kubernetes/operator/src/pipeline/secrets.rs",
        &["brokers", "http", "kafka", "postgres", "url"],
        "the operator has no connectors",
    ),
];

/// Each file with each of its words.
fn exceptions() -> impl Iterator<Item = (&'static str, &'static str)> {
    EXCEPTIONS.iter().flat_map(|(file, words, _)| words.iter().map(move |word| (*file, *word)))
}

#[test]
fn exceptions_do_not_grow() {
    let count = exceptions().count();
    assert!(count <= MAX_EXCEPTIONS, "{count} exceptions: let the connector declare what is needed");
}

/// Names of all connectors and their settings, except object store settings, which other crates also use.
fn words_of_connectors() -> BTreeSet<&'static str> {
    let registry = conveyor_connectors::registry();
    let specs: Vec<&'static ConnectorSpec> = (registry.sources.values().map(|c| c.spec()))
        .chain(registry.sinks.values().map(|c| c.spec()))
        .chain(registry.lookups.values().map(|c| c.spec()))
        .collect();
    let settings = specs.iter().flat_map(|spec| spec.fields).map(|field| field.name);
    let own = settings.filter(|name| !STORE_FIELDS.iter().any(|shared| shared.name == *name));
    specs.iter().map(|spec| spec.name).chain(own).collect()
}

/// Whether the file is a step that declares a setting of this name.
fn is_own_setting(file: &str, text: &str, word: &str) -> bool {
    let text: String = text.split_whitespace().collect();
    let declares = |by: &&str| text.contains(&format!("{by}(\"{word}\","));
    file.starts_with("planner/src/steps/") && ["key", "required"].iter().any(declares)
}

#[test]
fn only_the_connectors_know_connectors_and_their_settings_by_name() {
    let words = words_of_connectors();
    assert!(words.contains("generator") && words.contains("pollInterval"), "{words:?}");
    let homonyms = HOMONYMS.iter().map(|(file, word, _)| (*file, *word));
    let mut unused: Vec<_> = homonyms.chain(exceptions()).collect();
    let mut wrong = Vec::new();
    for path in files(&["rs"]).expect("the tree can be listed") {
        let name = short(&path);
        // The importer writes manifests, as a user does.
        let apart = ["planner/src/import", "formats/", "connectors/", "tests/", "benches/", "examples/"]
            .iter()
            .any(|folder| name.starts_with(folder));
        let tests = name
            .split('/')
            .any(|part| ["tests", "tests.rs", "testing", "testing.rs", "examples"].contains(&part));
        if apart || tests {
            continue;
        }
        let text = std::fs::read_to_string(&path).expect("a source file");
        // Unit tests are at the end of a file.
        let code = strings_only(text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default());
        let used_here =
            |word: &&&str| code.contains(&format!("\"{word}\"")) && !is_own_setting(&name, &text, word);
        for word in words.iter().filter(used_here) {
            if let Some(listed) = unused.iter().position(|entry| *entry == (name.as_str(), *word)) {
                unused.remove(listed);
            } else {
                wrong.push(format!(
                    "{name} has \"{word}\", which belongs to a connector: ask its descriptor, or add the word \
                     to HOMONYMS if it means something else there"
                ));
            }
        }
    }
    for (file, word) in unused {
        wrong.push(format!("{file} no longer has \"{word}\": remove that entry"));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
