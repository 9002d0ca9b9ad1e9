//! The effect of edited file settings on a source's positions and on a sink's target.

use conveyor_connector_sdk::settings::{ConnectorSettings as _, Setting as _};
use conveyor_model::source::Survival;
use serde_json::{Value, json};

use crate::base::config::{Format, SourceConfig, by_name};
use crate::base::decompress::Compression;
use crate::base::overlap;
use crate::write::target::is_one_file;

/// Settings that select the files to read.
const PLACES: [&str; 2] = ["path", "paths"];
/// Settings that prevent splitting a file into ranges.
const WHOLE: [&str; 3] = ["multiline", "follow", "recordStart"];

/// How the edit affects a source's positions.
pub(crate) fn positions_after(before: &Value, after: &Value) -> Survival {
    if counts_otherwise(before, after) {
        return Survival::Lost(
            "positions do not carry over to another format or compression; every file is read from the start"
                .to_owned(),
        );
    }
    let edited = |settings: &[&str]| settings.iter().any(|setting| before[setting] != after[setting]);
    let mut reason = "splits that still exist are resumed, others are read from the start".to_owned();
    if edited(&PLACES) {
        reason += "; partly read files that are now excluded are not resumed";
    }
    if edited(&WHOLE) {
        reason += "; if a large file is partly read, the pipeline stops until the setting is changed back";
    }
    Survival::Partly(reason)
}

/// Whether an edit of `format` or `compression` changes the unit of positions: text bytes, decompressed
/// bytes, or rows. Spelling out what the file names already imply changes nothing.
fn counts_otherwise(before: &Value, after: &Value) -> bool {
    let edited = ["format", "compression"].iter().any(|setting| before[setting] != after[setting]);
    edited && units(before) != units(after)
}

/// Format and compression from the settings, falling back on the file names.
fn units(config: &Value) -> (Option<Format>, Compression) {
    let patterns = SourceConfig::from_config(config).and_then(|config| config.patterns());
    let (format, compression) = by_name(patterns.unwrap_or_default().first().map_or("", String::as_str));
    let compression = match config["compression"].as_str() {
        Some("none") => Compression::None,
        Some("gzip") => Compression::Gzip,
        Some("zstd") => Compression::Zstd,
        _ => compression,
    };
    (Format::parse(&config["format"]).ok().or(format), compression)
}

/// The identity of a sink's target: its normalized path and whether it is a folder. Connection settings are
/// not part of it.
pub(crate) fn target(path: &str) -> Value {
    let name = overlap::name(None, path).unwrap_or_else(|| path.to_owned());
    json!([name.trim_end_matches('/'), is_one_file(path)])
}

#[cfg(test)]
mod tests {
    use conveyor_model::sink::SinkConnector;

    use super::*;

    #[test]
    fn a_setting_that_says_what_the_name_says_changes_nothing() {
        let plain = json!({"path": "in/*.csv"});
        for (after, otherwise) in [
            (json!({"path": "in/*.csv", "format": "csv", "compression": "none"}), false),
            (json!({"path": "in/*.csv", "compression": "auto"}), false),
            (json!({"path": "in/*.jsonl"}), false),
            (json!({"path": ["in/*.csv"], "format": "csv"}), false),
            (json!({"path": "in/*.csv", "format": "lines"}), true),
            (json!({"path": "in/*.csv", "compression": "gzip"}), true),
        ] {
            assert_eq!(counts_otherwise(&plain, &after), otherwise, "{after}");
            assert_eq!(counts_otherwise(&after, &plain), otherwise, "{after}");
        }
    }

    #[test]
    fn positions_survive_partly_with_the_reason() {
        let plain = json!({"path": "in/*.csv"});
        let reason = |after: Value| match positions_after(&plain, &after) {
            Survival::Partly(reason) => reason,
            other => panic!("{other:?}"),
        };
        assert!(
            reason(json!({"path": "in/a.csv"}))
                .contains("partly read files that are now excluded are not resumed")
        );
        let whole = reason(json!({"path": "in/*.csv", "multiline": true}));
        assert!(
            whole.contains("partly read, the pipeline stops until the setting is changed back"),
            "{whole}"
        );
        let lost = positions_after(&plain, &json!({"path": "in/*.csv", "format": "ndjson"}));
        assert!(matches!(lost, Survival::Lost(_)), "{lost:?}");
    }

    #[test]
    fn one_target_has_one_name() {
        let target =
            |config: &Value| (&crate::FileSinkConnector::default() as &dyn SinkConnector).target(config);
        let of = |path: &str| target(&json!({"path": path, "accessKeyId": {"secret": {"env": "X"}}}));
        assert_eq!(of("out"), of("./out/"));
        assert_eq!(of("s3://b/out"), of("s3://b/out/"));
        assert_eq!(of("out/a.csv"), target(&json!({"path": "out//a.csv", "existing": "append"})));
        assert_ne!(of("out"), of("out2"));
        assert_ne!(of("out/a.csv"), of("out/a.csv/"), "a folder may be called so, too");
    }
}
