//! Lines are decoded as by a strict parser, regardless of earlier lines and of the projection.

use super::*;
use crate::ndjson::JsonSplitter;

/// All columns, few of them, and few with a condition that only `amount` 7 meets.
fn ways() -> [DecodeOptions; 3] {
    let two = schema(&[("amount", DataType::Float64), ("name", DataType::Utf8View)]);
    let few = DecodeOptions { projection: vec!["amount".into(), "name".into()], ..all(&flat()) };
    [all(&two), few.clone(), DecodeOptions { predicate: at_least(5.0), ..few }]
}

#[test]
fn blanks_may_change_from_line_to_line() {
    let input = "{\"x\":1,\"amount\":7,\"name\":\"a\"}\n{\"x\": 1, \"amount\": 7, \"name\": \"a\"}\n\
                 {\"x\":  1, \"amount\": \t7, \"name\":  \"a\" }\n\u{feff}{\"x\":1,\"amount\":7,\"name\":\"a\"}\n";
    for options in ways() {
        let found = decode(&JSON, options, input.as_bytes(), &[input.len()]);
        assert_eq!(found.rejected, []);
        assert_eq!(found.json(), "{\"amount\":7.0,\"name\":\"a\"}\n".repeat(4));
    }
}

#[test]
fn no_part_of_a_broken_line_passes_for_a_row_or_is_dropped() {
    for line in [
        r#"{"amount":7,"name":"say "hi" now"}"#,
        r#"{"amount":7,"name":"5" disk"}"#,
        r#"{"amount":7,"name":{"x":1}"#,
        r#"{"name":"a","amount":1,5}"#,
        r#"{"name":"a","amount":1 200}"#,
        r#"{"name":"a","amount":0x1F}"#,
        r#"{"amount":1,"name":"a"},{"amount":7,"name":"b"}"#,
        r#"{"amount":1,"name":"a"} junk {"id":7}"#,
        r#"{"amount":1,"name":"cut{"amount":7,"name":"b"}"#,
        r#"{"amount":1,"name":"a","x":"cut{"amount":7,"name":"b"}"#,
    ] {
        // The second line uses the keys learned from the first, and the last has few bytes after it.
        let input = format!("{line}\n").repeat(3);
        for options in ways() {
            let found = decode(&JSON, options, input.as_bytes(), &[input.len()]);
            let codes: Vec<_> = found.codes().into_iter().map(|(code, ..)| code).collect();
            assert_eq!(codes, ["json-syntax"; 3], "{line}");
        }
    }
}

#[test]
fn an_element_without_its_end_costs_no_other_one() {
    let mut text = b"[\n {\"amount\":6,\"x\": {}},\n {\"amount\":7,\"x\":[{},{}]\n,\n {\"amount\":8},\n {\"amount\":9}\n]\n".to_vec();
    JsonSplitter::default().rewrite(&mut text);
    let found = decode(&JSON, all(&schema(&[("amount", DataType::Int64)])), &text, &[text.len()]);
    assert_eq!(found.json(), "{\"amount\":6}\n{\"amount\":8}\n{\"amount\":9}\n");
    assert_eq!(found.rejected.len(), 1);
}

proptest! {
    #[test]
    fn one_changed_byte_is_judged_as_serde_judges_it(at in 0usize..40, byte in prop::sample::select(b" ,:\"{}[]x1".to_vec()), inserts: bool) {
        let good = br#"{"amount":7.5,"name":"a b"}"#;
        let (mut line, at) = (good.to_vec(), at % good.len());
        if inserts { line.insert(at, byte) } else { line[at] = byte }
        let theirs = serde_json::from_slice::<serde_json::Value>(&line);
        let input = [&good[..], b"\n", &line, b"\n", good].concat();
        let [whole, ..] = ways();
        let found = decode(&JSON, whole, &input, &[input.len()]);
        prop_assert_eq!(found.rejected.len(), usize::from(theirs.is_err()), "{}", String::from_utf8_lossy(&line));
    }
}
