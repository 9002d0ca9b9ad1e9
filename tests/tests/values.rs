//! Values that could be lost or doubled are reported, and the advice in messages works when it is pasted.

use std::fs;
use std::path::Path;

use conveyor_tests::binary;
use serde_json::Value;

/// Runs a job over the files in `in`, with further keys of the source. Returns its exit code, stdout and stderr.
fn run(folder: &Path, source: &str, steps: &str, flags: &[&str]) -> (Option<i32>, String, String) {
    let sink = if flags.is_empty() { "stdout: {format: ndjson}" } else { "blackhole: {}" };
    let file = if source.starts_with("file:") { "" } else { "file: {path: in}" };
    let text = format!(
        "apiVersion: etl.router/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  mode: job\n  parallelism: 1\n  \
         source:\n    name: in\n    {file}\n    {source}\n  steps: [{steps}]\n  sink: {{name: out, {sink}}}\n"
    );
    fs::write(folder.join("p.yaml"), text).expect("a manifest");
    let mut command = binary::command().expect("conveyorctl builds");
    command.current_dir(folder).args(["run", "-f", "p.yaml", "--data-dir", "data"]).args(flags);
    let output = command.output().expect("it starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    fs::create_dir(folder.path().join("in")).expect("a folder");
    for (name, text) in files {
        fs::write(folder.path().join("in").join(name), text).expect("the input");
    }
    folder
}

#[test]
fn advice_works_when_pasted_and_its_warning_goes() {
    let cases = [
        ("a.csv", "k,end\n1,2/3/21\n2,12/31/21\n", "", r#""end":"2021-02-03""#),
        ("a.csv", "k,Paid on\n1,31-DEC-21\n", "", r#""Paid on":"2021-12-31""#),
        ("a.csv", "k;Net, total\n1;1.204,50 €\n2;3,00 €\n", "", r#""Net, total":1204.5"#),
        ("a.csv", "k;sum\n1;1 204,50 €\n2;3,00 €\n", "", r#""sum":1204.5"#),
        ("a.csv", "k,a: b\n1,12345678901234567.89\n2,1.5\n3,2.5\n", "", "12345678901234567.89"),
        ("a.csv", "Item no,v\n1,2\n,\n", "", r#""Item no":1"#),
        ("a.ndjson", "{\"it's\":7}\n{\"it's\":\"N/A\"}\n{\"it's\":2}\n", "", r#""it's":null"#),
        ("a.csv", "k,seen at\n1,1751322600\n", "{cast: {seen at: timestamp}}", "2025-06-30T22:30:00Z"),
        ("a.csv", "k,f\n1,2.7\n", "{cast: {f: int32}}", r#""f":3"#),
    ];
    for (name, text, steps, wanted) in cases {
        let (_, _, said) = run(folder(&[(name, text)]).path(), "", steps, &[]);
        let is_advice =
            |part: &&str| ["compute: ", "filter: ", "schema: "].iter().any(|key| part.starts_with(key));
        let advice = said.split('`').find(is_advice).unwrap_or_else(|| panic!("{text}: {said}"));
        let step = format!("{{{advice}}}");
        let (source, steps) = if advice.starts_with("schema") { (advice, "") } else { ("", step.as_str()) };
        let (code, rows, said) = run(folder(&[(name, text)]).path(), source, steps, &[]);
        assert!(code == Some(0) && rows.contains(wanted), "{advice}: {rows} {said}");
        assert!(said.contains("dead letters 0") && !said.contains("is text"), "{advice}: {said}");
    }
}

#[test]
fn a_first_record_does_not_become_the_header() {
    let records = folder(&[("a.csv", "1,Ann,30\n2,Bob,41\n")]);
    let (code, _, said) = run(records.path(), "", "", &[]);
    assert!(code == Some(2) && said.contains("`header: false`"), "{said}");
    assert_eq!(run(records.path(), "file: {path: in, header: false}", "", &[]).1.lines().count(), 2);
    for text in ["0,1\n7,3\n", "name,1,5,10\nAnn,7,3,2\n", "name,2023,2024\nAnn,7,3\n"] {
        assert_eq!(run(folder(&[("a.csv", text)]).path(), "", "", &[]).1.lines().count(), 1, "{text}");
    }
}

#[test]
fn json_files_merge_as_one_file_does() {
    let first = r#"{"e":{"by":"cron","tags":[],"at":null}}"#;
    let second = r#"{"e":{"by":{"id":7},"tags":[{"k":1}],"at":{"x":2},"zone":"b"}}"#;
    let (_, together, _) = run(folder(&[("a.ndjson", &format!("{first}\n{second}"))]).path(), "", "", &[]);
    let (_, apart, said) = run(folder(&[("a.ndjson", first), ("b.ndjson", second)]).path(), "", "", &[]);
    assert!(apart == together && apart.contains(r#""at":{"x":2},"zone":"b""#), "{apart} {together}");
    assert!(said.contains("differs between files: `e.by`\n"), "{said}");
    let (empty, filled) = (r#"{"l":[],"o":{"a":null}}"#, r#"{"l":[1],"o":{"a":2}}"#);
    let (_, rows, said) = run(folder(&[("a.ndjson", empty), ("b.ndjson", filled)]).path(), "", "", &[]);
    assert!(rows.contains(filled), "{rows} {said}");
}

#[test]
fn dropped_values_are_counted_unless_the_manifest_leaves_them_out() {
    // Only the start of a second file is sampled.
    let usual = format!("{{\"id\":1,\"o\":{{\"a\":1}},\"pad\":\"{}\"}}\n", "x".repeat(1000));
    let later = usual.repeat(200) + "{\"id\":2,\"o\":{\"a\":1,\"b\":2},\"new\":1,\"newer\":2}\n";
    let files = [("a.ndjson", usual.as_str()), ("b.ndjson", later.as_str())];
    let lenient = "file: {path: in, dropUnknown: true}";
    let (_, _, said) = run(folder(&files).path(), lenient, "", &[]);
    assert!(said.contains("in: 3 values were dropped"), "{said}");
    for (source, steps, dropped) in [
        ("schema: {id: int32}", "{drop: [pad]}", Some(3)),
        ("", "{select: [id, o]}", Some(1)),
        ("", "{sql: SELECT * FROM input WHERE id > 0}", Some(3)),
        ("", "{sql: 'SELECT t.*, 1 AS selected FROM input t'}", Some(3)),
        ("", "{sql: SELECT DISTINCT * FROM input}", Some(3)),
        ("", "{flatten: {}}", Some(3)),
        ("", "{dedupe: {key: [o]}}, {select: [id]}", Some(1)),
        ("", "{compute: {j: to_json(id), a: o.a}}, {select: [j, a]}", None),
        ("", "{select: [o]}, {flatten: {}}", Some(1)),
        ("", "{flatten: {}}, {select: [o_a]}", None),
        ("", "{sql: SELECT to_json(o) AS text FROM input}", Some(1)),
        ("", "{select: [id]}, {join: {with: in, on: [id]}}", Some(3)),
        ("", "{select: [id]}, {join: {with: in, on: [id], select: [pad]}}", None),
        ("schema: {o: 'struct<a: int64>'}", "", Some(2)),
        ("schema: {id: int64, o: 'struct<a: int64>', pad: string}", "", None),
    ] {
        let (code, _, said) = run(folder(&files).path(), source, steps, &[]);
        assert_eq!(
            (code == Some(0), said.contains("values-dropped")),
            (dropped.is_none(), dropped.is_some()),
            "{said}"
        );
        let (_, summary, said) =
            run(folder(&files).path(), &format!("{lenient}\n    {source}"), steps, &["-o", "json"]);
        let summary: Value = serde_json::from_str(&summary).unwrap_or_else(|_| panic!("{said}"));
        assert_eq!(
            summary[0]["nodes"][0]["thisRun"]["droppedValues"].as_u64(),
            dropped,
            "{source} {steps}: {summary}"
        );
    }
    for steps in ["{compute: {a: o.a}}, {select: [a]}", "{sql: SELECT id * 2 AS twice FROM input}"] {
        assert_eq!(run(folder(&files).path(), "", steps, &[]).0, Some(0), "{steps}");
    }
    assert!(run(folder(&files).path(), "", "{drop: [o, pad]}", &[]).2.contains("values-dropped"));
    let stopped = folder(&files);
    assert_ne!(run(stopped.path(), "", "", &[]).0, Some(0));
    let (code, rows, said) =
        run(stopped.path(), "schema: {o: 'struct<a: int64, b: int64>', new: int64, newer: int64}", "", &[]);
    assert!(code == Some(0) && rows.contains(r#""new":1,"newer":2"#), "{said}");
}

#[test]
fn an_export_that_overlaps_is_reported_with_a_window_and_cleaned_without() {
    let rows = |days: std::ops::Range<u32>| {
        days.fold("k,at\n".to_owned(), |text, day| text + &format!("{day},2025-03-{day:02}T00:00:00Z\n"))
    };
    for (step, passed) in [("{dedupe: {key: [k], within: 1m}}", 5), ("{dedupe: {key: [k]}}", 2)] {
        let folder = folder(&[("1.csv", &rows(1..7))]);
        assert_eq!(run(folder.path(), "eventTime: {column: at}", step, &[]).1.lines().count(), 6);
        fs::write(folder.path().join("in/2.csv"), rows(3..9)).expect("the input");
        let (_, rows, said) = run(folder.path(), "eventTime: {column: at}", step, &[]);
        assert_eq!(rows.lines().count(), passed, "{said}");
        assert_eq!(said.contains("3 rows came too late"), passed == 5, "{said}");
    }
}
