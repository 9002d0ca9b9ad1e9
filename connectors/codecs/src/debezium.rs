//! Debezium's change events, read as a change stream and written from one.
//!
//! Both directions describe types with the schemas of Kafka Connect's JSON converter, to and from which Avro is translated.

mod avro;
mod logical;
mod read;
mod write;

pub use logical::Encoding;
pub use read::{EventReader, avro_columns, change_columns, sampled_columns};
pub use write::EventWriter;

const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
const PRECISION: &str = "connect.decimal.precision";

/// The fields of a struct or a record.
fn fields(schema: &serde_json::Value) -> &[serde_json::Value] {
    schema["fields"].as_array().map_or(&[], Vec::as_slice)
}
