//! Tests of compatibility, differences and version numbers.

use super::*;

/// Columns from `a: int64; b?: string`, where `?` marks an optional one.
fn columns(text: &str) -> Vec<Column> {
    let column = |one: &str| {
        let (name, type_name) = one.split_once(": ").unwrap();
        Column {
            name: name.trim_end_matches('?').into(),
            type_name: type_name.into(),
            optional: name.ends_with('?'),
        }
    };
    text.split("; ").filter(|one| !one.is_empty()).map(column).collect()
}

fn draft(text: &str) -> Draft {
    Draft { name: "orders".into(), version: None, compatibility: None, columns: columns(text) }
}

#[test]
fn each_change_is_compatible_in_the_directions_that_lose_nothing() {
    for (old, new, backward, forward) in [
        ("a: int8; b: date", "b: date; a: int8", true, true),
        ("a: int8", "a: int8; b?: date", true, true),
        ("a: int8", "a: int8; b: date", false, true),
        ("a: int8", "a?: int8", true, false),
        ("a: int8", "b: int8", false, false),
        ("a: int32", "a: int64", true, false),
        ("a: uint32", "a: int64", true, false),
        ("a: uint32", "a: int32", false, false),
        ("a: int8", "a: uint64", false, false),
        ("a: int32", "a: float64", true, false),
        ("a: int32", "a: float32", false, false),
        ("a: int64", "a: float64", false, false),
        ("a: float32", "a: float64", true, false),
        ("a: int64", "a: string", false, false),
        ("a: date", "a: int64", false, false),
        ("a: timestamp", "a: timestamp_local", false, false),
        ("a: decimal(5, 2)", "a: decimal(50, 3)", true, false),
        ("a: decimal(5, 2)", "a: decimal(5, 3)", false, false),
        ("a: list<map<string, int8>>", "a: list<map<string, int16>>", true, false),
        ("a: struct<x: int8>", "a: struct<x: int16, y: date>", true, false),
    ] {
        let (a, b) = (columns(old), columns(new));
        let allowed = Compatibility::ALL.map(|mode| conflicts(&a, &b, mode).is_empty());
        assert_eq!(allowed, [backward, forward, backward && forward, true], "{old} -> {new}");
        let back = Compatibility::ALL.map(|mode| conflicts(&b, &a, mode).is_empty());
        assert_eq!(back, [forward, backward, backward && forward, true], "{new} -> {old}");
    }
}

#[test]
fn changes_are_listed_by_column() {
    let all = changes(&columns("a: int8; b: date; c: bool"), &columns("c: bool; a?: int16; d: string"));
    let lines: Vec<_> = all.iter().map(ToString::to_string).collect();
    assert_eq!(lines, ["~ a: int8 -> int16 (optional)", "+ d: string", "- b: date"]);
}

#[test]
fn a_draft_is_a_known_version_or_the_next_one() {
    let first =
        Draft { compatibility: Some(Compatibility::Full), ..draft("a: decimal(5,2)") }.among(&[]).unwrap();
    let stored = r#"{"name":"orders","version":1,"compatibility":"full","columns":[{"name":"a","type":"decimal(5, 2)","optional":false}]}"#;
    assert_eq!(serde_json::to_string(&first).unwrap(), stored);
    let mut all = vec![serde_json::from_str::<Version>(stored).unwrap()];
    all.push(draft("a: decimal(5, 2); b?: date").among(&all).unwrap());
    assert_eq!((all[1].version, all[1].compatibility), (2, Compatibility::Full));
    assert_eq!(draft("a: decimal( 5 , 2 )").among(&all).unwrap(), first);

    let numbered = |version, text| Draft { version: Some(version), ..draft(text) }.among(&all);
    assert_eq!(numbered(3, "a: decimal(5, 2)").unwrap().version, 3, "old columns become active again");
    for version in [2, 4] {
        assert_eq!(numbered(version, "a: decimal(5, 2)").unwrap_err().code(), "schema-version-differs");
    }
    let broken = draft("b: int8");
    assert_eq!(
        broken.among(&all).unwrap_err().message(),
        "the schema `orders` lacks full compatibility with its version 2: \
         `b` is not optional in the new version, but old rows may lack it; \
         `b` is int8 in the new version, which cannot hold every date of old rows; \
         `a` is not optional in the old version, but new rows may lack it; \
         `b` is date in the old version, which cannot hold every int8 of new rows"
    );
    assert_eq!(Draft { compatibility: Some(Compatibility::None), ..broken }.among(&all).unwrap().version, 3);
}

#[test]
fn invalid_drafts_are_refused() {
    let large = format!("{}: int8", "a".repeat(MAX_BYTES));
    let drafts = ["", "a: int8; a: int8", ": int8", "a: integer", &large].map(draft);
    for wrong in drafts.into_iter().chain([Draft { name: "a/b".into(), ..draft("a: int8") }]) {
        assert_eq!(wrong.among(&[]).unwrap_err().code(), "schema-invalid");
    }
}
