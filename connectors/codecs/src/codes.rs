//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The value is not valid Avro for its schema. (row)
pub(crate) const AVRO_BROKEN: &str = "avro-broken";
/// The record or row is not a valid Debezium change. (row)
pub(crate) const DEBEZIUM_EVENT: &str = "debezium-event";
/// Debezium did not get a large unchanged value. Give the table `REPLICA IDENTITY FULL`. (input, row)
pub(crate) const DEBEZIUM_UNAVAILABLE: &str = "debezium-unavailable";
/// Columns and Kafka records do not match. (failed)
pub(crate) const KAFKA_COLUMNS: &str = "kafka-columns";
/// The Kafka connector's settings are invalid. (input)
pub(crate) const KAFKA_SETTINGS: &str = "kafka-settings";
/// The message has none of the declared fields. Correct `schema`, and replay it. (row)
pub(crate) const MESSAGE_FIELDS: &str = "message-fields";
/// The value is not valid Protobuf for its schema. (row)
pub(crate) const PROTOBUF_BROKEN: &str = "protobuf-broken";
/// The server does not respond like a schema registry. Check `registry.url`. (input)
pub(crate) const REGISTRY_ANSWER: &str = "registry-answer";
/// The schema registry denies access. Check `username` and `password` under `registry`. (unavailable)
pub const REGISTRY_DENIED: &str = "registry-denied";
/// The rows' schema does not fit the registry or subject. Adapt the columns, or change `registry.subject`. (input)
pub const REGISTRY_INCOMPATIBLE: &str = "registry-incompatible";
/// The registry has no such subject. Check `registry.subject`. (input)
pub const REGISTRY_NO_SUBJECT: &str = "registry-no-subject";
/// The schema registry cannot be queried. Check `registry.url`. (unavailable, failed)
pub const REGISTRY_UNREACHABLE: &str = "registry-unreachable";
/// The key or value does not begin with a zero byte and a schema id. (row)
pub const SCHEMA_ID_MISSING: &str = "schema-id-missing";
/// The registry has no schema with the record's id. (row)
pub(crate) const SCHEMA_ID_UNKNOWN: &str = "schema-id-unknown";
/// The record's registered schema cannot be used. (row)
pub(crate) const SCHEMA_UNUSABLE: &str = "schema-unusable";
/// The subject's schema cannot be used. Check `format`, `message` and `registry.subject`. (input)
pub const REGISTRY_SCHEMA: &str = "registry-schema";
