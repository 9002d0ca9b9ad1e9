//! Tests of schema inference.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, FieldRef};
use expect_test::expect;

use super::super::{CsvOptions, TextFormat};

fn told(format: &TextFormat, sample: &str, complete: bool, declared: &[FieldRef]) -> String {
    match format.infer(sample.as_bytes(), complete, declared) {
        Ok(found) => {
            let fields = found.schema.fields().iter().map(|f| format!("{}: {}\n", f.name(), f.data_type()));
            fields.chain(found.notes.iter().map(|n| format!("({n})\n"))).collect()
        }
        Err(error) => error.to_string(),
    }
}

fn declared(name: &str, data_type: DataType) -> FieldRef {
    Arc::new(Field::new(name, data_type, true))
}

#[test]
fn ndjson() {
    let sample = r#"{"b":1,"a":"2024-01-01T00:00:00Z","n":null,"mixed":1,"l":[1,2.5],"o":{"x":1},"big":18446744073709551615}
broken
{"b":2.5,"a":"2024-01-01T00:00:00.5+01:00","mixed":"x","c":true,"l":[],"o":{"y":[null]},"naive":"2024-01-01T00:00:00"}
{"b":"cut
"#;
    let json = TextFormat::Ndjson;
    let decimal = declared("b", DataType::Decimal128(9, 2));
    expect![[r#"
        b: Decimal128(9, 2)
        a: Timestamp(µs, "UTC")
        n: Utf8View
        mixed: Utf8View
        l: List(Float64)
        o: Struct("x": Int64, "y": List(Utf8View))
        big: UInt64
        c: Boolean
        naive: Utf8View
        new: Int32
        (schema inferred from the first 2 records)
        (2 of the sampled records cannot be read and were skipped)
    "#]]
    .assert_eq(&told(&json, sample, false, &[decimal, declared("new", DataType::Int32)]));
    expect!["none of the first 2 lines is a JSON object [schema-unknown]; check the format, or declare the columns under `schema`"].assert_eq(&told(&json, "not\njson\n", false, &[]));
    expect![[r#"
        a: Int64
        (schema inferred from 1 records)
    "#]]
    .assert_eq(&told(&json, "{\"a\":1}", true, &[]));
    assert!(told(&json, "", true, &[]).contains("schema-unknown"));
}

#[test]
fn csv() {
    let sample = "id,zip,x,when,day,flag,empty,mixed\n1,01234,1,2024-01-01 00:00:00,2024-01-01,true,,1\n2,9,2.5,2024-01-01,NA,FALSE,,x\nshort\n";
    let format = TextFormat::Csv(CsvOptions { null_values: vec!["NA".into()], ..CsvOptions::default() });
    expect![[r#"
        id: Int64
        zip: Utf8View
        x: Utf8View
        when: Timestamp(µs)
        day: Date32
        flag: Boolean
        empty: Utf8View
        mixed: Utf8View
        (schema inferred from 2 records)
        (1 of the sampled records cannot be read and were skipped)
    "#]]
    .assert_eq(&told(&format, sample, true, &[declared("x", DataType::Utf8View)]));
    expect!["there is no column `y` among id, zip, x, when, day, flag, empty, mixed [unknown-column]; declare columns that the file has"].assert_eq(&told(&format, sample, true, &[declared("y", DataType::Utf8View)]));
    assert_eq!(
        super::header_names(&CsvOptions::default(), b"a,b,a,a_1,a").unwrap(),
        ["a", "b", "a_2", "a_1", "a_3"]
    );
    let bare = TextFormat::Csv(CsvOptions { header: false, ..CsvOptions::default() });
    expect![[r#"
        column1: Int64
        column2: Utf8View
        (schema inferred from 1 records)
    "#]]
    .assert_eq(&told(&bare, "1,\"a\"\n", true, &[]));
    assert!(told(&format, "", true, &[]).contains("schema-unknown"));
}

#[test]
fn csv_says_why_numbers_are_text() {
    let csv = CsvOptions { thousands: Some(b','), ..CsvOptions::default() };
    let sample = "price,sold,sum\n$1.50,\"1,200\",\"1,200.5\"\n$2,7,\"2,000\"\n";
    let found = TextFormat::Csv(csv).infer(sample.as_bytes(), true, &[]).expect("a schema");
    let types: Vec<_> = found.schema.fields().iter().map(|f| f.data_type().to_string()).collect();
    assert_eq!(types, ["Utf8View", "Utf8View", "Float64"]);
    let warnings: Vec<_> = found.warnings.iter().map(|(name, why)| (name.as_str(), why.as_str())).collect();
    assert!(
        matches!(warnings[..], [("price", a), ("sold", b)] if a.contains("`$`") && b.contains("sold: int64")),
        "{warnings:?}"
    );
}

/// The type inferred for these values, in CSV and, if they are valid JSON, in NDJSON.
fn found(values: &[&str]) -> (String, Option<String>) {
    let type_of = |format: &TextFormat, sample: String| {
        let found = format.infer(sample.as_bytes(), true, &[]).expect("a schema");
        found.schema.field(0).data_type().to_string()
    };
    let csv = values.iter().fold("a,b\n".to_string(), |text, v| text + v + ",1\n");
    let json = values.iter().all(|v| serde_json::from_str::<serde_json::Value>(v).is_ok());
    let lines = values.iter().map(|v| format!("{{\"a\":{v}}}\n")).collect();
    (type_of(&TextFormat::Csv(CsvOptions::default()), csv), json.then(|| type_of(&TextFormat::Ndjson, lines)))
}

#[test]
fn no_type_is_found_that_would_lose_something() {
    let both = |values: &[&str], wanted: &str| {
        let (csv, json) = found(values);
        assert_eq!((csv.as_str(), json.as_deref().unwrap_or(wanted)), (wanted, wanted), "{values:?}");
    };
    both(&["1", "-9223372036854775808"], "Int64");
    both(&["1", "11898508762506083287"], "UInt64");
    both(&["-1", "11898508762506083287"], "Utf8View");
    both(&["123456789012345678901234567890"], "Utf8View");
    both(&["9007199254740993", "1.5"], "Utf8View");
    both(&["9007199254740992", "1.5"], "Float64");
    both(&["1.5", "1e30"], "Float64");
    for (values, wanted) in [
        (&["01220", "10115"], "Utf8View"),
        (&["+4930123", "1"], "Utf8View"),
        (&["3.0", "4"], "Float64"),
        (&[".5", "+1.5"], "Float64"),
        (&["1.5", "NaN"], "Float64"),
        (&["Nan", "Inf"], "Utf8View"),
        (&["2024-01-01", "2024-01-01 10:00:00"], "Timestamp(µs)"),
        (&["2024-01-01T10:00:00.123456789", "2024-01-01 10:00:00"], "Timestamp(ns)"),
        (&["2024-01-01T10:00:00Z", "2024-01-01 10:00:00"], "Utf8View"),
        (&["2024-01-01T10:00:00Z", "2024-01-01T10:00:00+02:00"], "Timestamp(µs, \"UTC\")"),
    ] {
        assert_eq!(found(values).0, wanted, "{values:?}");
    }
}

#[test]
fn lines() {
    expect![[r#"
        line: Utf8View
    "#]]
    .assert_eq(&told(&TextFormat::Lines, "", true, &[]));
    assert!(
        told(&TextFormat::Lines, "", true, &[declared("line", DataType::Int64)]).contains("lines-schema")
    );
}
