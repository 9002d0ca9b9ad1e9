//! Turns the options of a `COPY` into the settings of a file sink. Each option has DuckDB's meaning, or is refused.

use std::path::{Component, Path, PathBuf};

use conveyor_model::connector::files::RefusedOption;
use serde_json::{Value as Json, json};

const OPTIONS: &str = "the options are FORMAT, COMPRESSION, HEADER, DELIMITER, QUOTE, NULLSTR, NEW_LINE, \
                       PARTITION_BY, OVERWRITE and OVERWRITE_OR_IGNORE";
const ONLY_FOR_CSV: [&str; 5] = ["header", "delimiter", "quote", "nullValue", "lineEnds"];

pub(super) fn settings(
    path: &str,
    options: &[(&str, &[String])],
    other_paths: &[&str],
    refused: &mut Vec<RefusedOption>,
) -> Json {
    let mut settings = json!({"path": path});
    let mut accepted = Vec::new();
    for (index, (option, values)) in options.iter().enumerate() {
        match setting(option, values) {
            None => {
                let message = format!("COPY does not support this `{option}`");
                refused.push(RefusedOption::new(index, message, instead_of(option)));
            }
            Some((key, value)) if settings.get(key).is_some_and(|earlier| *earlier != value) => {
                let message = format!("`{option}` contradicts an earlier option");
                refused.push(RefusedOption::new(index, message, "remove one of them"));
            }
            Some((key, value)) => {
                settings[key] = value;
                accepted.push((index, option, key));
            }
        }
    }
    // Without partitions, DuckDB writes one file, which it replaces under any option.
    if settings["partitionBy"].is_null()
        && let Some(settings) = settings.as_object_mut()
    {
        settings.shift_remove("existing");
    }
    for (index, option, key) in accepted {
        if ONLY_FOR_CSV.contains(&key) && !is_csv(path, &settings) {
            let message = format!("`{option}` applies only to CSV");
            refused.push(RefusedOption::new(index, message, "remove it, or write FORMAT csv"));
        }
        if key == "existing"
            && settings[key] == "replaceAll"
            && let Some(other) = other_paths.iter().find(|other| is_within(other, path))
        {
            let message =
                format!("OVERWRITE deletes all files in '{path}', but the script also uses '{other}'");
            let help = "write to a folder that has nothing else, or use OVERWRITE_OR_IGNORE";
            refused.push(RefusedOption::new(index, message, help));
        }
    }
    settings
}

/// The help for an option that is refused.
fn instead_of(option: &str) -> &'static str {
    match option {
        "dateformat" | "date_format" | "timestampformat" | "timestamp_format" => {
            "remove it, and format each column with `strftime` in the query, as in \
             `SELECT * REPLACE (strftime(day, '%d/%m/%Y') AS day)`"
        }
        "array" => {
            "for one JSON array, write COPY (SELECT to_json(list({'a': a, 'b': b})) FROM t) \
             TO 'out.json' (FORMAT lines)"
        }
        "append" => {
            "to add rows to a partition, use a manifest with `laterRuns: incremental`. \
             OVERWRITE_OR_IGNORE deletes the earlier rows of each partition that gets a row, \
             so use it only if each run has all rows of its partitions"
        }
        "new_line" => r"write NEW_LINE '\r\n' or NEW_LINE '\n'",
        _ => OPTIONS,
    }
}

/// The setting that an option stands for.
fn setting(option: &str, values: &[String]) -> Option<(&'static str, Json)> {
    let text = values.first().map_or("true", String::as_str);
    Some(match (option, text.to_lowercase().as_str()) {
        ("partition_by", _) if !values.is_empty() => ("partitionBy", json!(values)),
        _ if values.len() > 1 => return None,
        ("header", flag @ ("true" | "1" | "false" | "0")) => ("header", json!(matches!(flag, "true" | "1"))),
        ("overwrite", "true" | "1") => ("existing", json!("replaceAll")),
        ("overwrite_or_ignore", "true" | "1") => ("existing", json!("overwriteOrIgnore")),
        _ if values.is_empty() => return None,
        ("format", "json") => ("format", json!("ndjson")),
        ("format", format) => ("format", json!(format)),
        ("compression" | "codec", codec) => ("compression", json!(codec.replace("uncompressed", "none"))),
        ("delimiter" | "delim" | "sep", _) => ("delimiter", json!(text.replace("\\t", "\t"))),
        ("new_line", "\\r\\n" | "\r\n") => ("lineEnds", json!("crlf")),
        ("new_line", "\\n" | "\n") => ("lineEnds", json!("lf")),
        ("quote", _) => ("quote", json!(text)),
        ("null" | "nullstr", _) => ("nullValue", json!(text)),
        _ => return None,
    })
}

fn is_csv(path: &str, settings: &Json) -> bool {
    // The last extension may be that of a compression.
    let by_name = || path.to_lowercase().rsplit('.').take(2).any(|end| matches!(end, "csv" | "tsv"));
    settings["format"].as_str().map_or_else(by_name, |format| format == "csv")
}

fn is_within(path: &str, folder: &str) -> bool {
    let plain = |path: &str| {
        PathBuf::from_iter(Path::new(path).components().filter(|part| *part != Component::CurDir))
    };
    plain(path).starts_with(plain(folder))
}
