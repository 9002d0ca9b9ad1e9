//! Apache Kafka: a source that assigns its own partitions, and a sink that writes rows and their ledger
//! entry in one transaction.
//!
//! Guarantees and required permissions are in `docs/systems/kafka.md`, and the rationale is in ADR 20.

mod codes;
mod columns;
mod config;
mod datasets;
mod names;
mod retry;
mod sink;
mod source;
mod wire;

use conveyor_model::connector::Registry;

pub use datasets::datasets;
pub use sink::KafkaSink;
pub use source::KafkaSource;

/// Adds this connector to a registry.
pub fn register(registry: &mut Registry) {
    registry.add_source(KafkaSource::default());
    registry.add_sink(KafkaSink);
    registry.add_lookup(source::KafkaLookup);
}
