//! A public type of the supported Rust API must be able to gain a field or variant, unless it was released otherwise.

use std::collections::BTreeSet;

use conveyor_tests::workspace::{files, root, short};

/// The public structs and enums that other crates can write as literals or match completely.
fn exhaustive(text: &str) -> Vec<&str> {
    let lines = Vec::from_iter(text.lines());
    let found = lines.iter().enumerate().filter_map(|(at, line)| {
        let rest = line.strip_prefix("pub struct ").or(line.strip_prefix("pub enum "))?;
        let mut attributes = lines[..at].iter().rev().take_while(|line| !line.is_empty());
        let mut body = lines[at + 1..].iter().take_while(|line| **line != "}");
        let is_private = |field: &str| field.starts_with(char::is_alphabetic) && !field.starts_with("pub ");
        let has_private = match rest.split_once('(') {
            Some((_, fields)) => !fields.starts_with("pub "),
            None => {
                line.starts_with("pub struct")
                    && line.ends_with('{')
                    && body.any(|line| line.strip_prefix("    ").is_some_and(is_private))
            }
        };
        let can_grow = has_private || attributes.any(|line| *line == "#[non_exhaustive]");
        rest.split(|c: char| !c.is_alphanumeric()).next().filter(|_| !can_grow)
    });
    found.collect()
}

#[test]
fn only_released_types_are_exhaustive() {
    let mut found = BTreeSet::new();
    for path in files(&["rs"]).expect("the tree can be listed") {
        if let Some((package @ ("model" | "api" | "connectors/sdk"), _)) = short(&path).split_once("/src/") {
            let text = std::fs::read_to_string(&path).expect("a source file");
            found.extend(exhaustive(&text).iter().map(|name| format!("{package} {name}")));
        }
    }
    let released = std::fs::read_to_string(root().join("tests/exhaustive-types.txt")).expect("the list");
    let released = BTreeSet::from_iter(released.lines().map(str::to_owned));
    assert!(
        found.is_subset(&released),
        "add `#[non_exhaustive]` to {:?}",
        Vec::from_iter(found.difference(&released))
    );
    assert!(
        released.is_subset(&found),
        "users' code builds or matches {:?}",
        Vec::from_iter(released.difference(&found))
    );
}
