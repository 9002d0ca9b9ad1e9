//! Duplicate keys in an object.

use super::*;

#[test]
fn a_row_that_a_condition_drops_hides_no_second_value_at_any_distance() {
    for (rest, code) in [
        (r#","amount":9}"#, Some("json-key-twice")),
        (r#","\u0061mount":9}"#, Some("json-key-twice")),
        (r#"}{"id":9}"#, Some("json-syntax")),
        (r#","around":{"amount":9}}"#, None),
        ("}", None),
    ] {
        let line = |length| format!("{{\"amount\":1,\"name\":\"{}\"{rest}\n", "x".repeat(length));
        let input: String = (0..50).map(line).collect();
        let options = DecodeOptions { predicate: at_least(5.0), ..all(&flat()) };
        let found = decode(&JSON, options, input.as_bytes(), &[input.len()]);
        let codes: Vec<_> = found.codes().into_iter().map(|(code, ..)| code).collect();
        assert_eq!(codes, code.map_or(vec![], |code| vec![code; 50]), "{rest}");
    }
}

#[test]
fn a_key_that_stands_there_twice_is_no_value() {
    let input = r#"{"id":1,"x":2,"id":1}
{"id":2,"name":"\n","x":{"id":1}}
{"id":3,"x":1,"x":2}
{"\u0069d":4,"id":4}
{"id":5,"name":"a","x":[{"name":1}], "name" : "a"}
{"id":6,"x":"\"id\":","name":null}
{"id":7,"big":1,"list":[{"a":1,"a":1}]}
"#;
    let list = Arc::new(Field::new(
        "item",
        DataType::Struct(Fields::from(vec![Field::new("a", DataType::Int64, true)])),
        true,
    ));
    let of = |more: usize| {
        let mut columns = vec![
            ("id", DataType::Int64),
            ("name", DataType::Utf8View),
            ("list", DataType::List(list.clone())),
        ];
        // Too many to be searched for individually.
        columns.extend(["m", "n", "o"].iter().take(more).map(|name| (*name, DataType::Int64)));
        schema(&columns)
    };
    for schema in [of(0), of(3)] {
        let found = decode(&JSON, all(&schema), input.as_bytes(), &[input.len()]);
        let ids = found.rows.column(0).as_primitive::<arrow::datatypes::Int64Type>();
        assert_eq!(ids.values(), &[2, 3, 6]);
        let twice = |column, at| ("json-key-twice", column, at);
        assert_eq!(found.codes(), [twice("id", 0), twice("id", 77), twice("name", 98), twice("list", 184)]);
        // Whatever else is wrong with it, a record is left out if a condition is certainly not true.
        let options = DecodeOptions {
            predicate: Predicate {
                all: vec![Condition::Compare {
                    column: "id".into(),
                    op: Comparison::Gt,
                    value: Literal::Int(4),
                }],
            },
            projection: vec!["id".into()],
            ..all(&schema)
        };
        let found = decode(&JSON, options, input.as_bytes(), &[input.len()]);
        assert_eq!((found.pruned, found.rows.num_rows()), (2, 3));
        assert_eq!(found.codes(), [twice("id", 0), twice("id", 77)]);
    }
}
