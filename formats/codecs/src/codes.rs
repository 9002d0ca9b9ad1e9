//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const AVRO_BROKEN: &str = "avro-broken";
pub(crate) const DEBEZIUM_EVENT: &str = "debezium-event";
pub(crate) const DEBEZIUM_UNAVAILABLE: &str = "debezium-unavailable";
pub(crate) const KAFKA_COLUMNS: &str = "kafka-columns";
pub(crate) const KAFKA_SETTINGS: &str = "kafka-settings";
pub(crate) const PROTOBUF_BROKEN: &str = "protobuf-broken";
pub(crate) const REGISTRY_ANSWER: &str = "registry-answer";
pub const REGISTRY_DENIED: &str = "registry-denied";
pub const REGISTRY_INCOMPATIBLE: &str = "registry-incompatible";
pub const REGISTRY_NO_SUBJECT: &str = "registry-no-subject";
pub const REGISTRY_UNREACHABLE: &str = "registry-unreachable";
pub const SCHEMA_ID_MISSING: &str = "schema-id-missing";
pub(crate) const SCHEMA_ID_UNKNOWN: &str = "schema-id-unknown";
pub(crate) const SCHEMA_UNUSABLE: &str = "schema-unusable";
