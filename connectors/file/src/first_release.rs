//! Settings that the first release has, in combinations that it would misread. `since` cannot express those.

use serde_json::Value;

/// That release required one JSON record per line.
pub(crate) fn misread_by_readers(config: &Value) -> Vec<String> {
    let is_json = match config.get("format") {
        Some(format) => format == "ndjson",
        None => {
            config.get("path").or(config.get("paths")).is_some_and(|paths| paths.to_string().contains("json"))
        }
    };
    if is_json && config["multiline"] == true { vec!["multiline".to_owned()] } else { Vec::new() }
}

/// That release could only replace single files.
pub(crate) fn misread_by_sink(config: &Value) -> Vec<String> {
    let path = config["path"].as_str().unwrap_or_default().trim_end_matches('/');
    let is_folder = !path.rsplit('/').next().unwrap_or_default().contains('.');
    if is_folder && config["existing"] == "replace" { vec!["existing".to_owned()] } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn multiline_is_new_only_for_json() {
        assert!(
            misread_by_readers(&json!({"path": "json/*", "multiline": true, "format": "csv"})).is_empty()
        );
        assert_eq!(misread_by_readers(&json!({"path": "a.json", "multiline": true})), ["multiline"]);
    }

    #[test]
    fn replacing_is_new_only_for_folders() {
        assert!(misread_by_sink(&json!({"path": "out/all.csv", "existing": "replace"})).is_empty());
        assert_eq!(misread_by_sink(&json!({"path": "out/", "existing": "replace"})), ["existing"]);
    }
}
