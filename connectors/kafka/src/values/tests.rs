//! Tests of schema references, and of values that no serializer writes.

use arrow::datatypes::{DataType, Field, TimeUnit};
use conveyor_connector_sdk::conformance::show;
use proptest::prelude::*;

use super::avro::AvroSchema;
use super::protobuf_read;
use super::protobuf_schema::ProtoSchema;
use crate::registry::Registered;

fn registered(schema: &str, name: &str, import: &str) -> Registered {
    let mut found = Registered::default();
    found.schema = schema.to_owned();
    found.imports.insert(name.to_owned(), import.to_owned());
    found
}

fn avro() -> AvroSchema {
    let trip = r#"{"type": "record", "name": "Trip", "namespace": "geo", "fields": [
        {"name": "from", "type": "Place"}, {"name": "to", "type": ["null", "geo.Place"]}]}"#;
    let place = r#"{"type": "record", "name": "geo.Place", "fields": [{"name": "name", "type": "string"}]}"#;
    AvroSchema::parse(&registered(trip, "geo.Place", place)).unwrap()
}

fn protobuf() -> ProtoSchema {
    let trip = r#"syntax = "proto3"; import "place.proto"; message Trip { Place from = 1; repeated int32 stops = 2; }"#;
    let place = r#"syntax = "proto3"; message Place { string name = 1; int32 height = 2; }"#;
    ProtoSchema::parse(&registered(trip, "place.proto", place)).unwrap()
}

#[test]
fn an_avro_type_of_another_schema_is_used_twice() {
    assert_eq!(show(&avro().decode(&[(0, b"\x02a\x02\x02b")]).unwrap()), ["from={name: a}|to={name: b}"]);
}

#[test]
fn protobuf_merges_messages_and_lists_and_passes_over_unknown_fields() {
    let value = b"\x0a\x03\x0a\x01a\x10\x01\x78\x09\x0a\x02\x10\x07\x12\x02\x02\x03";
    let rows = protobuf_read::decode(&protobuf().named(None).unwrap(), &[(0, value)]).unwrap();
    assert_eq!(show(&rows), ["from={name: a, height: 7}|stops=[1, 2, 3]"]);
}

#[test]
fn a_timestamp_beyond_nanoseconds_is_read_where_microseconds_are_planned() {
    let text = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; message M { google.protobuf.Timestamp until = 1; }"#;
    let schema = ProtoSchema::parse(&registered(text, "unused", "")).unwrap();
    let value = b"\x0a\x07\x08\xff\x82\xd1\xff\xaf\x07";
    let error = protobuf_read::decode(&schema.named(None).unwrap(), &[(0, value)]).unwrap_err();
    assert!(error.message.contains("`until`") && error.message.contains("declare it"), "{error:?}");
    let planned = Field::new("until", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())), true);
    let rows = protobuf_read::decode(&schema.at(&[], &vec![planned].into()).unwrap(), &[(0, value)]).unwrap();
    assert_eq!(show(&rows), ["until=9999-12-31T23:59:59Z"]);
}

proptest! {
    #[test]
    fn any_bytes_are_one_row_or_an_error(bytes in proptest::collection::vec(prop_oneof![0_u8..20, any::<u8>()], 0..12)) {
        if let Ok(rows) = protobuf_read::decode(&protobuf().named(None).unwrap(), &[(0, &bytes)]) {
            prop_assert_eq!(rows.num_rows(), 1);
        }
        let mut bad = Vec::new();
        prop_assert_eq!(avro().well_formed(&[(0, &bytes)], &mut bad).len() + bad.len(), 1);
    }
}
