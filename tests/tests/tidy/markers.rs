//! Only the codec of `model/src/facts` reads or writes markers (ADR 53). Tests may spell them, to check stored forms.

use std::collections::BTreeSet;

use conveyor_tests::source_text::{code_only, strings_only};
use conveyor_tests::workspace::{root, short};

use super::{is_test_code, read, rust_files};

const CODEC: &str = "model/src/facts/codec";

/// The literals that begin with `#` and stand for no field of a released struct.
const NOT_MARKERS: &[(&str, &[&str])] = &[
    // Internal columns and accumulators, whose names must differ from those of users.
    ("engine/operators/src/aggregate/", &["#group", "#value", "#cell", "#due", "#nanosec"]),
    ("engine/operators/src/window/identity.rs", &["#split", "#position", "#sub"]),
    ("engine/src/inbox_rows.rs", &["#source", "#split", "#position", "#row"]),
    ("planner/expr/", &["#pane", "#rows", "#aggregate", "#over", "#{:016x}"]),
    ("connectors/iceberg/src/sink/renames.rs", &["#{}"]),
    // Keys of the ledgers that connectors keep in their targets.
    ("connectors/kafka/src/sink/ledger.rs", &["#end", "#transaction/1"]),
    ("connectors/sdk/src/lineage.rs", &["#lineage"]),
    ("connectors/sdk/src/replace.rs", &["#rebuild"]),
    // The syntax of other systems.
    ("connectors/postgres/src/sink/merge.rs", &["#variable_conflict"]),
    ("formats/src/infer.rs", &["#n/a"]),
];

/// The path and the text of each file outside the codec, without its unit tests.
fn product_files() -> Vec<(String, String)> {
    let mut files = Vec::new();
    for (path, text) in rust_files() {
        if !is_test_code(&path) && !short(&path).starts_with(CODEC) {
            let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            files.push((short(&path), product.to_owned()));
        }
    }
    files
}

/// The first word of each literal that has the shape of a marker, or begins with a `known` one. A placeholder may precede that.
fn marker_literals(text: &str, known: &[&str]) -> Vec<String> {
    let strings = strings_only(text);
    let mut found = Vec::new();
    for (at, opening) in strings.match_indices(['"', '}']) {
        let rest = &strings[at + 1..];
        let has_shape = rest
            .strip_prefix('#')
            .is_some_and(|name| name.starts_with(|c: char| c.is_alphabetic() || c == '{'));
        if (opening == "\"" && has_shape) || known.iter().any(|marker| rest.starts_with(marker)) {
            found.extend(rest.split(['"', ' ']).next().map(str::to_owned));
        }
    }
    found
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// Whether code has `module::name`, alone or in a list of imports.
fn has_path(code: &str, module: &str, name: &str) -> bool {
    code.split(&format!("{module}::")).skip(1).any(|rest| match rest.strip_prefix('{') {
        Some(list) => words(list.split('}').next().unwrap_or_default()).any(|word| word == name),
        None => words(rest).next() == Some(name),
    })
}

/// Splits code into the names under which it re-exports items of the codec, and the other statements.
fn split_re_exports(code: &str) -> (Vec<String>, String) {
    let mut names = Vec::new();
    let mut others = String::new();
    for statement in code.split_inclusive(';') {
        match statement.split_once("::markers::") {
            Some((start, list)) if start.trim_start().starts_with("pub use ") => {
                names.extend(list.split(',').filter_map(|item| words(item).last()).map(str::to_owned));
            }
            _ => others.push_str(statement),
        }
    }
    (names, others)
}

#[test]
fn no_marker_is_spelled_outside_the_codec() {
    let declared = strings_only(&read(&root().join(CODEC).join("markers.rs")));
    let known: Vec<&str> = declared.split('"').skip(1).step_by(2).collect();
    assert!(known.contains(&"conveyor.statistics"), "{known:?}");

    let listed: BTreeSet<(&str, &str)> =
        NOT_MARKERS.iter().flat_map(|(place, names)| names.iter().map(move |name| (*place, *name))).collect();
    let mut unused = listed.clone();
    let mut wrong = Vec::new();
    for (path, text) in product_files() {
        for literal in marker_literals(&text, &known) {
            if let Some(entry) =
                listed.iter().find(|(place, name)| path.starts_with(place) && *name == literal)
            {
                unused.remove(entry);
            } else {
                wrong.push(format!("{path}: {literal}"));
            }
        }
    }
    assert!(wrong.is_empty(), "see \"A new fact\" in CONTRIBUTING.md: {wrong:#?}");
    assert!(unused.is_empty(), "take these off NOT_MARKERS: {unused:?}");
}

#[test]
fn released_markers_are_only_re_exported() {
    let mut released = Vec::new();
    let mut files = Vec::new();
    let mut wrong = Vec::new();
    for (path, text) in product_files() {
        let (names, code) = split_re_exports(&code_only(&text));
        let module = path.trim_end_matches(".rs").rsplit('/').next().unwrap_or_default();
        for name in names {
            if words(&code).any(|word| word == name) {
                wrong.push(format!("{path}: {name}"));
            }
            released.push((module.to_owned(), name));
        }
        files.push((path, code));
    }
    assert!(released.contains(&("inbox".to_owned(), "PREFIX".to_owned())), "{released:?}");

    for (path, code) in files {
        for module in ["markers::", "plan_options::"] {
            if code.contains(module) {
                wrong.push(format!("{path}: {module}"));
            }
        }
        let used = released.iter().filter(|(module, name)| has_path(&code, module, name));
        wrong.extend(used.map(|(module, name)| format!("{path}: {module}::{name}")));
    }
    assert!(wrong.is_empty(), "use the types of `conveyor_model::facts` instead: {wrong:#?}");
}

#[test]
fn markers_are_told_from_other_text() {
    let text = r##"f("#new: 1", "{edge}#right", "conveyor.keys", "# Title", "{url}#part"); // "#old""##;
    assert_eq!(marker_literals(text, &["#right", "conveyor.keys"]), ["#new:", "#right", "conveyor.keys"]);
    assert!(has_path("use model::plan::{Edge, RIGHT};", "plan", "RIGHT"));
    assert!(has_path("name.ends_with(plan::RIGHT)", "plan", "RIGHT"));
    assert!(!has_path("use plan::{Edge}; use super::RIGHT;", "plan", "RIGHT"));
}
