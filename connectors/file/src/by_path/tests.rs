//! The translation of a script's options into settings.

use conveyor_model::source::SourceConnector;
use conveyor_read_options::{ReadOptions, call_with, columns, option_name};

use super::*;
use crate::FileSourceConnector;

fn read_options(format: &str, given: &Value) -> Result<Value, &'static str> {
    let mut options = ReadOptions::new(format, |sql_type| (sql_type == "TEXT").then(|| "string".to_owned()));
    for (name, value) in given.as_object().unwrap() {
        options.set(name, value.clone())?;
    }
    options.finish()
}

/// The text is compared, because its hash names the source.
#[test]
fn options_of_read_csv_become_settings() {
    let cases = [
        (json!({"auto_detect": true, "ignore_errors": false, "union_by_name": false}), ""),
        (json!({"sep": "\\t", "skip": 2}), r#","delimiter":"\t","skipLines":2"#),
        (json!({"nullstr": "NA", "filename": 1}), r#","nullValues":["NA"],"pathColumn":"filename""#),
        (json!({"encoding": "latin-1", "new_line": "\\r"}), r#","encoding":"latin1","lineEnds":"cr""#),
        (json!({"poll_interval": "1s"}), r#","pollInterval":"1s""#),
        (json!({"timestampformat": "%-d.%m.%Y %H:%M"}), r#","dateOrder":"dmy""#),
        (json!({"dateformat": "%Y-%m-%d"}), r#","dateOrder":null"#),
        (json!({"header": 0}), r#","header":false,"types":null"#),
        (
            json!({"header": true, "columns": {"a": "TEXT"}}),
            r#","header":false,"names":["a"],"types":{"column1":"string"},"skipLines":1"#,
        ),
    ];
    for (given, expected) in cases {
        let settings = read_options("csv", &given).unwrap();
        assert_eq!(settings.to_string(), format!(r#"{{"format":"csv"{expected}}}"#));
    }
}

#[test]
fn options_that_would_mean_something_else_are_refused() {
    let cases = [
        ("ndjson", json!({"all_varchar": true}), "give the types"),
        ("csv", json!({"path": "other.csv"}), "remove it"),
        ("csv", json!({"dateformat": "%b %d"}), "strptime"),
        ("csv", json!({"types": {"a": "WORD"}}), "a type of SQL"),
        ("csv", json!({"names": ["a"]}), "has a header"),
        ("csv", json!({"header": false, "types": {"a": "TEXT"}}), "without a header"),
        ("ndjson", json!({"columns": {"a": "TEXT"}}), "give the types"),
    ];
    for (format, given, expected) in cases {
        let advice = read_options(format, &given).unwrap_err();
        assert!(advice.contains(expected), "{given}: {advice}");
    }
}

#[test]
fn an_option_in_advice_sets_the_setting_that_it_stands_for() {
    let fields = FileSourceConnector::default().spec().fields;
    for field in fields {
        let Some(option) = option_name(field.name) else { continue };
        let settings = read_options("csv", &json!({option: "x"})).unwrap();
        assert!(settings.get(field.name).is_some(), "{option}: {settings}");
    }
    assert_eq!(call_with("skipLines", "1").unwrap(), "read_csv(…, skip = 1)");
    assert_eq!(call_with("dateOrder", "'dmy'").unwrap(), "read_csv(…, dateformat = '%d/%m/%Y')");
    assert_eq!(call_with("dropUnknown", "true").unwrap(), "read_json(…, drop_unknown = true)");
    assert_eq!(call_with("parallelism", "1"), None);
}

#[test]
fn columns_without_a_header_are_counted_from_zero() {
    let stored = ["column1", "column2", "column11", "filename"].map(str::to_owned);
    let settings = json!({"header": false, "names": ["id"]});
    assert_eq!(columns(&settings, &stored), ["id", "column01", "column10", "filename"]);
    assert_eq!(columns(&Value::Null, &stored), stored);
}

#[test]
fn a_source_requires_its_paths_and_columns() {
    let paths = ["a.csv", "b.csv"].map(str::to_owned);
    assert_eq!(ByPath.read(&paths[..1], &Value::Null), json!({"path": "a.csv", "requireColumns": true}));
    assert_eq!(
        ByPath.read(&paths, &json!({"union_by_name": true, "ignore_errors": true})),
        json!({"path": "a.csv", "paths": ["b.csv"], "requireEachPath": true, "requireColumns": false})
    );
}

/// Translates options that are written as in SQL, for a script that also reads `data/in.csv`.
fn copy_to(path: &str, options: &str) -> (Value, Vec<RefusedOption>) {
    let words: Vec<Vec<String>> =
        options.split(", ").map(|option| option.split(' ').map(str::to_owned).collect()).collect();
    let options: Vec<_> = words.iter().map(|words| (words[0].as_str(), &words[1..])).collect();
    let mut refused = Vec::new();
    let settings = ByPath.copy_to(path, &options, &["data/in.csv"], &mut refused);
    (settings, refused)
}

#[test]
fn options_of_copy_become_settings() {
    let cases = [
        ("out", "format JSON, codec uncompressed", json!({"format": "ndjson", "compression": "none"})),
        ("out.csv.gz", "header 0, sep \\t", json!({"header": false, "delimiter": "\t"})),
        ("out.tsv", "new_line \\r\\n, null NA", json!({"lineEnds": "crlf", "nullValue": "NA"})),
        ("out", "partition_by a b, overwrite", json!({"partitionBy": ["a", "b"], "existing": "replaceAll"})),
        ("data", "overwrite", json!({})),
    ];
    for (path, options, mut expected) in cases {
        expected["path"] = path.into();
        assert_eq!(copy_to(path, options), (expected, Vec::new()), "{options}");
    }
}

#[test]
fn a_refusal_names_its_option_of_copy() {
    let cases = [
        ("out.csv", "header, append", 1, "does not support"),
        ("out.csv", "sep ;, delim |", 1, "contradicts"),
        ("out.csv", "header, format parquet", 0, "only to CSV"),
        ("./data", "partition_by a, overwrite", 1, "also uses 'data/in.csv'"),
    ];
    for (path, options, index, expected) in cases {
        let (_, refused) = copy_to(path, options);
        let [refusal] = &refused[..] else { panic!("{options}: {refused:?}") };
        assert_eq!(refusal.index, index, "{options}");
        assert!(refusal.message.contains(expected), "{options}: {refusal:?}");
    }
}
