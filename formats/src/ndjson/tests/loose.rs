//! Records that differ from their schema: quoted numbers, and keys that it lacks.

use arrow::datatypes::{DataType, Field};
use bytes::Bytes;

use super::JSON;
use crate::DecodeOptions;
use crate::text::testing::{all, decode, schema};

#[test]
fn numbers_and_booleans_may_be_in_quotes_if_nothing_is_lost() {
    let columns = schema(&[("n", DataType::Int16), ("f", DataType::Float32), ("ok", DataType::Boolean)]);
    let lines = [
        r#"{"n":"404","f":"0.25","ok":"true"}"#,
        r#"{"n":"007"}"#,
        r#"{"n":"1.5"}"#,
        r#"{"n":"70000"}"#,
        r#"{"n":"null"}"#,
        r#"{"f":"1.5s"}"#,
        r#"{"f":""}"#,
    ];
    let found = decode(&JSON, all(&columns), lines.join("\n").as_bytes(), &[]);
    assert_eq!(found.json(), "{\"n\":404,\"f\":0.25,\"ok\":true}\n");
    assert_eq!(found.rejected.len(), lines.len() - 1);
}

#[test]
fn values_that_the_schema_lacks_are_counted_in_delivered_rows() {
    let object = DataType::Struct(vec![Field::new("a", DataType::Int64, true)].into());
    let columns = schema(&[("o", object), ("id", DataType::Int64), ("unused", DataType::Int64)]);
    let lines = [
        r#"{"new":1,"o":{"a":1,"b":2,"c":null},"unused":3,"id":1,"last":[],"none":null}"#,
        r#"{"new":1,"o":{"b":2},"id":"a dead letter"}"#,
        r#"{"new":1,"id":3}"#,
    ];
    let options = DecodeOptions { projection: vec!["o".into(), "id".into()], ..all(&columns) };
    let found = JSON.decoder(options).unwrap().decode(&Bytes::from(lines.join("\n")), 0, true).unwrap();
    assert_eq!((found.rows.num_rows(), found.unplanned.columns, found.unplanned.members["o"]), (2, 3, 1));
}
