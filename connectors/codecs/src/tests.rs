//! Tests of schema references and resolution, and of values that no serializer writes.

use std::sync::Arc;

use arrow::array::{NullArray, RecordBatch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, TimeUnit};
use conveyor_connector_sdk::conformance::show;
use conveyor_connector_sdk::settings::Setting as _;
use conveyor_formats::DecodeOptions;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::avro::{AvroRecord, AvroSchema};
use super::protobuf_schema::ProtoSchema;
use super::{Decoded, Part, SchemaReader, ValueWriter, WriterSchema, protobuf_read};
use crate::config::Format;
use crate::registry::{Registered, Registry, RegistryConfig};

fn registered(schema: &str, name: &str, import: &str) -> Registered {
    let mut found = Registered::default();
    found.schema = schema.to_owned();
    found.imports.insert(name.to_owned(), import.to_owned());
    found
}

fn avro() -> AvroRecord {
    let trip = r#"{"type": "record", "name": "Trip", "namespace": "geo", "fields": [
        {"name": "from", "type": "Place"}, {"name": "to", "type": ["null", "geo.Place"]}]}"#;
    let place = r#"{"type": "record", "name": "geo.Place", "fields": [{"name": "name", "type": "string"}]}"#;
    AvroSchema::parse(&registered(trip, "geo.Place", place)).unwrap().records.remove(0)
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
    let rows = protobuf_read::decode(&schema.at(&[], &vec![planned].into()).unwrap().members, &[(0, value)])
        .unwrap();
    assert_eq!(show(&rows), ["until=9999-12-31T23:59:59Z"]);
}

fn schema(text: &str) -> WriterSchema {
    WriterSchema::parse(None, &registered(text, "unused", "{}")).unwrap()
}

/// Reads values, each with the index of its schema among the subject's `versions`, into these columns.
fn read_as(part: Part, columns: Vec<FieldRef>, versions: &[&str], values: &[(u8, &[u8])]) -> Vec<String> {
    let planned = Arc::new(Schema::new(columns));
    let config = RegistryConfig::parse(&json!({"url": "http://127.0.0.1:1"})).unwrap();
    let options = DecodeOptions {
        full_schema: planned.clone(),
        projection: planned.fields().iter().map(|field| field.name().clone()).collect(),
        predicate: Default::default(),
        batch_rows: 100,
        max_record_bytes: 1 << 20,
    };
    let mut reader = SchemaReader::new(part, Registry::new(&config).unwrap(), options, planned.clone())
        .with_versions(versions);
    let values: Vec<_> = values.iter().map(|(id, value)| [&[0, 0, 0, 0, *id], *value].concat()).collect();
    let mut decoded = Decoded::default();
    reader.decode("t", &values.iter().map(Vec::as_slice).enumerate().collect::<Vec<_>>(), &mut decoded);
    let (rows, _, bad) = decoded.merged(&planned).unwrap();
    show(&rows).into_iter().chain(bad.into_iter().map(|(_, error)| error.message)).collect()
}

/// As [`read_as`], with the columns of the version `planned`.
fn read(planned: usize, versions: &[&str], values: &[(u8, &[u8])]) -> Vec<String> {
    read_as(Part::Value(Format::Avro), schema(versions[planned]).columns(None).unwrap(), versions, values)
}

fn record(name: &str, fields: Value) -> Value {
    json!({"type": "record", "name": name, "namespace": "shop", "fields": fields})
}

#[test]
fn avro_defaults_and_aliases_apply_in_both_directions_and_at_any_depth() {
    let order = |name: Value, item: Value, more: Value| {
        let items = json!({"name": "items", "type": {"type": "array", "items": record("Item", item)}});
        let by_name = json!({"name": "gifts", "type": {"type": "map", "values": ["null", "Item"]}});
        record("Order", json!([name, items, by_name, more])).to_string()
    };
    let old = order(
        json!({"name": "name", "type": "string"}),
        json!([{"name": "sku", "type": "int"}]),
        json!({"name": "rush", "type": "boolean", "default": true}),
    );
    let new = order(
        json!({"name": "customer", "type": "string", "aliases": ["name"]}),
        json!([{"name": "id", "type": "long", "aliases": ["sku"]}, {"name": "count", "type": "int", "default": 1}]),
        json!({"name": "currency", "type": ["string", "null"], "default": "EUR"}),
    );
    let values: [(u8, &[u8]); 2] =
        [(0, b"\x02a\x02\x0e\0\x02\x02k\x02\x10\0\0"), (1, b"\x02b\x02\x12\x04\0\0\x02")];
    assert_eq!(
        read(1, &[&old, &new], &values),
        [
            "customer=a|items=[{id: 7, count: 1}]|gifts={k: {id: 8, count: 1}}|currency=EUR",
            "customer=b|items=[{id: 9, count: 2}]|gifts={}|currency=null"
        ]
    );
    assert_eq!(
        read(0, &[&old, &new], &values),
        [
            "name=a|items=[{sku: 7}]|gifts={k: {sku: 8}}|rush=false",
            "name=b|items=[{sku: 9}]|gifts={}|rush=true"
        ]
    );
}

#[test]
fn an_avro_default_may_have_any_type() {
    let id = json!({"name": "id", "type": "int"});
    let field =
        |name: &str, kind: Value, default: Value| json!({"name": name, "type": kind, "default": default});
    let new = json!([
        id,
        field("day", json!({"type": "int", "logicalType": "date"}), json!(1)),
        field(
            "fee",
            json!({"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2}),
            json!("\u{ff}")
        ),
        field("state", json!({"type": "enum", "name": "State", "symbols": ["A", "B"]}), json!("B")),
        field("tags", json!({"type": "array", "items": "State"}), json!(["A", "B"])),
        field("at", record("At", json!([field("x", json!("double"), json!(0.5))])), json!({})),
    ]);
    let versions = [record("Old", json!([id])).to_string(), record("New", new).to_string()];
    assert_eq!(
        read(1, &[&versions[0], &versions[1]], &[(0, b"\x02")]),
        ["id=1|day=1970-01-02|fee=-0.01|state=B|tags=[A, B]|at={x: 0.5}"]
    );
}

#[test]
fn protobuf_fields_are_matched_by_number() {
    let version = |fields: &str, at: &str| {
        format!("syntax = 'proto3'; message M {{ {fields} At at = 9; message At {{ {at} }} }}")
    };
    let old = version("string name = 1; int32 id = 2;", "int32 x = 1;");
    let new = version(
        "string customer = 1; string name = 3; int64 id = 4; optional bool rush = 5;",
        "int32 east = 1;",
    );
    let values: [(u8, &[u8]); 1] = [(0, b"\0\x0a\x01a\x10\x07\x4a\x02\x08\x03")];
    assert_eq!(read(1, &[&old, &new], &values), ["customer=a|name=|id=7|rush=null|at={east: 3}"]);
}

#[test]
fn a_decimal_of_kafka_connect_keeps_its_digits() {
    let text = "syntax = 'proto3'; import 'confluent/meta.proto'; import 'confluent/type/decimal.proto';
        message M { confluent.type.Decimal price = 1 [(confluent.field_meta) = {params: [{key: 'scale', value: '2'}]}]; }";
    let values: [(u8, &[u8]); 4] = [
        (0, b"\0\x0a\x06\x0a\x02\x30\x39\x18\x02"),
        (0, b"\0\x0a\x05\x0a\x01\xfb\x18\x03"),
        (0, b"\0\x0a\0"),
        (0, b"\0"),
    ];
    assert_eq!(read(0, &[text], &values), ["price=123.45", "price=-0.005", "price=0", "price=null"]);
}

#[test]
fn an_avro_schema_may_be_a_union_or_a_plain_type() {
    let placed =
        record("Placed", json!([{"name": "id", "type": "int"}, {"name": "n", "type": "int", "default": 5}]));
    let cancelled =
        record("Cancelled", json!([{"name": "id", "type": "long"}, {"name": "why", "type": "string"}]));
    let versions = [placed.to_string(), json!(["null", placed, cancelled]).to_string()];
    assert_eq!(
        read(1, &[&versions[0], &versions[1]], &[(1, b"\x04\x02\x02x"), (0, b"\x04\x06"), (1, b"\x06")]),
        [
            "_type=Cancelled|id=1|n=null|why=x",
            "_type=Placed|id=2|n=3|why=null",
            "the schema with the id 1 cannot be used: it does not have the branch of the value"
        ]
    );
    assert_eq!(read(0, &["\"string\""], &[(0, b"\x02a")]), ["value=a"]);
}

#[test]
fn a_field_with_a_union_of_records_can_be_json() {
    let event = |name: &str| record(name, json!([{"name": "id", "type": "int"}]));
    let body = json!([{"name": "body", "type": ["null", event("Placed"), event("Paid")]}]);
    let text = Arc::new(Field::new("body", DataType::Utf8View, true));
    let values: [(u8, &[u8]); 2] = [(0, b"\x04\x02"), (0, b"\x02\x04")];
    assert_eq!(
        read_as(Part::Value(Format::Avro), vec![text], &[&record("Event", body).to_string()], &values),
        [r#"body={"shop_Paid":{"id":1}}"#, r#"body={"shop_Placed":{"id":2}}"#]
    );
}

#[test]
fn a_key_is_a_struct_its_only_field_or_json_text() {
    let key = record("Key", json!([{"name": "id", "type": "int"}])).to_string();
    let read = |text: &str, kind: Option<DataType>| {
        let kind = kind.unwrap_or_else(|| schema(text).key_type().unwrap());
        read_as(Part::Key, vec![Arc::new(Field::new("k", kind, true))], &[text], &[(0, b"\x80\x01")])
    };
    assert_eq!(read(&key, None), ["k={id: 64}"]);
    assert_eq!(read(&key, Some(DataType::Int64)), ["k=64"]);
    assert_eq!(read(&key, Some(DataType::Utf8View)), [r#"k={"id":64}"#]);
    assert_eq!(read("\"long\"", None), ["k=64"]);
}

#[test]
fn a_column_of_nulls_is_written_with_a_valid_avro_schema() {
    let rows = RecordBatch::try_from_iter_with_nullable([("unused", Arc::new(NullArray::new(2)) as _, true)])
        .unwrap();
    let mut writer = ValueWriter::new(Format::Avro, &rows.schema()).unwrap().unwrap();
    let schema: Value = serde_json::from_str(&writer.schema().unwrap().1).unwrap();
    assert_eq!(schema["fields"][0]["type"], json!(["null", "string"]));
    let mut encoded = super::Encoded::default();
    writer.encode(&rows, &mut encoded).unwrap();
    assert_eq!((encoded.values.len(), encoded.refused.len()), (2, 0));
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
