//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_codecs::codes::{
    REGISTRY_DENIED, REGISTRY_INCOMPATIBLE, REGISTRY_NO_SUBJECT, REGISTRY_UNREACHABLE, SCHEMA_ID_MISSING,
};
pub(crate) use conveyor_model::codes::*;

pub(crate) const KAFKA_BATCH: &str = "kafka-batch";
pub(crate) const KAFKA_COPY_EXPIRES: &str = "kafka-copy-expires";
pub(crate) const KAFKA_DATA_LOSS: &str = "kafka-data-loss";
pub(crate) const KAFKA_DENIED: &str = "kafka-denied";
pub(crate) const KAFKA_FETCHER: &str = "kafka-fetcher";
pub(crate) const KAFKA_KEY_MISSING: &str = "kafka-key-missing";
pub(crate) const KAFKA_LEDGER_DAMAGED: &str = "kafka-ledger-damaged";
pub(crate) const KAFKA_LEDGER_EXPIRES: &str = "kafka-ledger-expires";
pub(crate) const KAFKA_LOGIN: &str = "kafka-login";
pub(crate) const KAFKA_LOGIN_EXPIRED: &str = "kafka-login-expired";
pub(crate) const KAFKA_LOGIN_THROTTLED: &str = "kafka-login-throttled";
pub(crate) const KAFKA_NOT_READY: &str = "kafka-not-ready";
pub(crate) const KAFKA_PARTITION_AWAY: &str = "kafka-partition-away";
pub(crate) const KAFKA_PARTITION_MISSING: &str = "kafka-partition-missing";
pub(crate) const KAFKA_POSITION: &str = "kafka-position";
pub(crate) const KAFKA_PRODUCER_ENDED: &str = "kafka-producer-ended";
pub(crate) const KAFKA_RECORDS_REFUSED: &str = "kafka-records-refused";
pub(crate) const KAFKA_REFUSED: &str = "kafka-refused";
pub(crate) const KAFKA_TIMESTAMP: &str = "kafka-timestamp";
pub(crate) const KAFKA_TLS: &str = "kafka-tls";
pub(crate) const KAFKA_TOO_LARGE: &str = "kafka-too-large";
pub(crate) const KAFKA_TOPIC_AWAY: &str = "kafka-topic-away";
pub(crate) const KAFKA_TOPIC_CHANGED: &str = "kafka-topic-changed";
pub(crate) const KAFKA_TOPIC_MISSING: &str = "kafka-topic-missing";
pub(crate) const KAFKA_TRANSACTION_IN_DOUBT: &str = "kafka-transaction-in-doubt";
pub(crate) const KAFKA_TRANSACTION_OPEN: &str = "kafka-transaction-open";
pub(crate) const KAFKA_UNREACHABLE: &str = "kafka-unreachable";
pub(crate) const KAFKA_VERSION: &str = "kafka-version";
pub(crate) const REGISTRY_SCHEMA: &str = "registry-schema";
