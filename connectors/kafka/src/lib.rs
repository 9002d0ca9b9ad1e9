//! Apache Kafka: a source that assigns partitions itself, and a sink that writes each epoch in one transaction with its ledger.
//!
//! `wire` speaks to the brokers in whole record batches, `values` turns values into columns and back, `registry` asks the schema
//! registry. Guarantees and rights are in `docs/systems/kafka.md`, the reasons in ADR 20.

mod config;
mod registry;
mod retry;
mod sink;
mod source;
mod values;
mod varint;
mod wire;

use conveyor_model::connector::Registry;

pub use sink::KafkaSink;
pub use source::KafkaSource;

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_source(KafkaSource::default());
    registry.add_sink(KafkaSink);
}
