//! JSON functions, masks of members and lookups with several matches.

use std::fs;
use std::process::Command;

use conveyor_tests::{oracle, python};
use serde_json::{Value, json};

use crate::dry_run::from_lines;
use crate::rig::{MANIFEST, Rig, assert_each_once, dry_run_report};

/// A job with these steps over the text column `j`.
fn over_texts(texts: &[Option<&str>], steps: &Value) -> Rig {
    let lines: String = texts.iter().map(|text| json!({"j": text}).to_string() + "\n").collect();
    from_lines(&lines, "schema: {j: string}", &format!("mode: job\nsteps: {steps}"))
}

#[test]
fn json_functions_agree_with_duckdb() {
    let texts = [
        r#" {"a": {"b": [1, -2, 2.5, null]}, "x.y": "q\"\\ é", "": 1} "#,
        r#"{"a": "\u00e9\n", "a": 2, "a/b": true}"#,
        r#"{"a": null}"#,
        r#"[{"a": 18446744073709551615}, [], "x y"]"#,
        "null",
        "7",
    ];
    let mut calls = [
        "j -> 'a' -> 'b' ->> 1",
        "j ->> -1",
        "json_valid(j || ']')",
        "to_json([j, NULL])",
        "json_keys(j)",
        "json_extract(j, 0)",
    ]
    .map(String::from)
    .to_vec();
    for function in ["extract", "extract_string", "exists", "type", "array_length", "keys"] {
        let paths = [
            "$.a.b",
            "$.a.b[1]",
            "$.a.b[#-2]",
            "$.a.b[3]",
            "$.\"x.y\"",
            "$[0].a",
            "/0",
            "/a~1b",
            "$[9]",
            "x.y",
        ];
        calls.extend(paths.map(|path| format!("json_{function}(j, '{path}')")));
    }
    calls.push("j ->> 'a'".to_owned());
    let columns: Vec<_> = calls.iter().enumerate().map(|(at, call)| format!("{call} AS c{at}")).collect();
    let query = format!("SELECT {} FROM input", columns.join(", "));
    let rig = over_texts(&[&texts.map(Some)[..], &[None]].concat(), &json!([{"sql": query}]));
    let script = "import duckdb, json, sys
input = duckdb.read_json(sys.argv[1], columns={'j': 'VARCHAR'})
print(json.dumps(duckdb.sql(sys.argv[2]).fetchall()))";
    let mut duckdb = Command::new(python::with(oracle::DUCKDB).expect("Python"));
    let answer = duckdb.args(["-c", script]).arg(rig.path("in.ndjson")).arg(&query).output().expect("DuckDB");
    assert!(answer.status.success(), "{}", String::from_utf8_lossy(&answer.stderr));
    let (expected, found): (Vec<Value>, _) =
        (serde_json::from_slice(&answer.stdout).expect("JSON"), dry_run_report(&rig, &[]));
    assert_eq!(found["sinks"][0]["count"], expected.len());
    for (row, expected) in expected.iter().enumerate() {
        for (at, call) in calls.iter().enumerate() {
            assert_eq!(found["sinks"][0]["rows"][row][format!("c{at}")], expected[at], "{call} in row {row}");
        }
    }
}

#[test]
fn numbers_keep_their_digits_and_bad_json_fails_its_row() {
    let number = "123456789012345678901234567890.10";
    let steps = json!([{"filter": "j ->> 'k' = 'x' AND 'x' = j ->> 'k'"}, {"compute": {"j": "json_extract_path_text(j, 'n', '0')"}}]);
    let rig =
        over_texts(&[Some(&format!(r#"{{"k": "x", "n": [{number}]}}"#)), Some(r#"{"k": "x","#)], &steps);
    let found = dry_run_report(&rig, &[]);
    assert_eq!(found["sinks"][0]["rows"], json!([{"j": number}]));
    assert!(found["deadLetters"][0]["message"].to_string().contains("not valid JSON"), "{found}");
    let rig = over_texts(&[None], &json!([{"compute": {"j": "j -> '$.a[*]'"}}]));
    assert!(rig.refused(&["plan", MANIFEST]).contains("is not a path to one JSON value"));
}

#[test]
fn members_are_masked_through_structs_and_lists() {
    let row = |dotted: &str, tag: &str, pin: Value| json!({"u.name": dotted, "u": {"name": "ada", "tags": [tag, null], "cards": [{"pin": pin, "n": 1}, null]}});
    let lines = format!("{}\n{{}}\n", row("x", "y", json!(123_456)));
    let masking = |masks: &str| from_lines(&lines, "", &format!("mode: job\nsteps: [{{mask: {{{masks}}}}}]"));
    let rig = masking("u.name: redact, u.tags: redact, u.cards.pin: partial");
    assert_eq!(
        dry_run_report(&rig, &[])["sinks"][0]["rows"],
        json!([row("***", "***", json!("**3456")), {"u.name": null, "u": null}])
    );
    assert!(rig.ok(&["run", MANIFEST]).stderr.contains("`u.cards.pin` unmasked"));
    for (masks, said) in
        [("u.cards.pim: hash", "did you mean `pin`?"), ("u: nullify, u.tags: hash", "the same values")]
    {
        assert!(masking(masks).refused(&["plan", MANIFEST]).contains(said), "{masks}");
    }
}

#[test]
fn each_match_is_a_row_with_its_own_identity() {
    let with = |setting: &str| {
        let keys = format!(
            "mode: job\ndlq: {{maxRatio: 1.0}}\nsteps: [{{lookup: {{file: {{path: t.csv}}, on: k, {setting}}}}},\n  \
             {{validate: {{rules: {{some: v IS NULL OR v % 5000 > 0}}, onFail: dlq}}}}]"
        );
        let rig = from_lines("{\"k\":1}\n{\"k\":2}\n", "", &keys);
        let table = (0..20_000).fold("k,v".to_owned(), |table, v| table + &format!("\n1,{v}"));
        fs::write(rig.path("t.csv"), table).expect("the table");
        rig
    };
    assert!(with("").refused(&["run", MANIFEST]).contains("`onMany: all`"));
    let rig = with("onMany: all");
    let found = dry_run_report(&rig, &["--limit", "2"]);
    let rows = found["sinks"][0]["rows"].as_array().expect("rows");
    assert_eq!(rows.last(), Some(&json!({"k": 2, "v": null})));
    rig.ok(&["run", MANIFEST]);
    let failed = rig.letters().into_iter().map(|letter| letter["row_index"].as_u64().expect("its number"));
    assert_each_once(rows.iter().filter_map(|row| row["v"].as_u64()).chain(failed), 20_000);
}
