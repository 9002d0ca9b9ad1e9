//! Finds settings of the built-in connectors that the first release does not support.
//!
//! That release ignores unknown settings, so plans that use them must not be sent to it.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Map, Value};

/// The first release's settings, frozen: lines of `role connector setting` and any allowed values.
const FIRST: &str = include_str!("newer/first-release.txt");

/// Allowed values by `role connector` and setting; empty if any value is allowed.
type Known = BTreeMap<String, BTreeMap<&'static str, Vec<&'static str>>>;

static KNOWN: LazyLock<Known> = LazyLock::new(|| {
    let mut known = Known::new();
    for line in FIRST.lines() {
        let mut words = line.split(' ');
        if let (Some(role), Some(connector), Some(setting)) = (words.next(), words.next(), words.next()) {
            known.entry(format!("{role} {connector}")).or_default().insert(setting, words.collect());
        }
    }
    known
});

/// Settings that the first release would ignore or misread, each with its value if only the value is new.
/// `of` is the role and connector: `source file`.
pub fn newer(of: &str, config: &Value) -> Vec<String> {
    // A connector that the first release lacks is checked separately, by name.
    let (Some(known), Value::Object(config)) = (KNOWN.get(of), config) else { return Vec::new() };
    let role = of.split(' ').next().unwrap_or_default();
    let is_new = |(setting, value): (&String, &Value)| match (known.get(setting.as_str()), value) {
        // This only marks other settings as detected, and that release treats all as explicit.
        _ if setting == "found" => None,
        (None, _) => Some(setting.clone()),
        _ if is_wider(role, setting, config) => Some(setting.clone()),
        (Some(words), Value::String(word)) if !words.is_empty() && !words.contains(&word.as_str()) => {
            Some(format!("{setting}: {word}"))
        }
        _ => None,
    };
    config.iter().filter_map(is_new).collect()
}

/// Whether a setting that the first release knows is used in a way that it does not support.
fn is_wider(role: &str, setting: &str, config: &Map<String, Value>) -> bool {
    let path = || config.get("path").or(config.get("paths")).map(Value::to_string).unwrap_or_default();
    match (role, setting) {
        // That release required one JSON record per line.
        ("source" | "lookup", "multiline") => {
            let json =
                config.get("format").map_or_else(|| path().contains("json"), |format| format == "ndjson");
            json && config[setting] == true
        }
        // That release could only replace single files.
        ("sink", "existing") => {
            let name = path();
            let name = name.trim_end_matches(['"', '/']).rsplit('/').next().unwrap_or_default().to_owned();
            config[setting] == "replace" && !name.contains('.')
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::newer;

    #[test]
    fn what_the_first_release_would_pass_over_or_misread_is_named() {
        let none: [&str; 0] = [];
        assert_eq!(
            newer("source file", &json!({"path": "in/*.csv", "multiline": true, "format": "csv"})),
            none
        );
        assert_eq!(newer("source file", &json!({"path": "a.csv", "encoding": "utf-16le"})), ["encoding"]);
        assert_eq!(newer("source file", &json!({"path": "a.json", "multiline": true})), ["multiline"]);
        assert_eq!(newer("sink file", &json!({"path": "out", "format": "orc"})), ["format: orc"]);
        assert_eq!(newer("sink file", &json!({"path": "out/all.csv", "existing": "replace"})), none);
        assert_eq!(newer("sink file", &json!({"path": "out/", "existing": "replace"})), ["existing"]);
        assert_eq!(newer("source of-somebody-else", &json!({"anything": 1})), none);
    }
}
