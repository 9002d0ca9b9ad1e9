//! The built-in connectors: sources, sinks and lookups that touch the world, one module and one cargo feature each.
//!
//! [`registry`] gives all of them by role and name. `conformance` (a feature of that name) is the suite that they all pass, and that connectors
//! of third parties can be run through too.

#[cfg(feature = "blackhole")]
pub mod blackhole;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
#[cfg(feature = "console")]
pub mod console;
#[cfg(feature = "file")]
pub mod file;
#[cfg(feature = "flight")]
pub mod flight;
#[cfg_attr(not(feature = "file"), allow(dead_code, unused_imports, reason = "only files use all of it"))]
pub mod format;
#[cfg(feature = "generator")]
pub mod generator;
#[cfg(any(feature = "file", feature = "flight"))]
mod hash;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "kafka")]
pub mod kafka;
#[cfg(any(feature = "blackhole", feature = "console", feature = "file", feature = "stdio"))]
mod plain;
#[cfg(feature = "postgres")]
pub mod postgres;
pub mod predicate;
#[cfg(any(feature = "file", feature = "stdio"))]
mod reread;
#[cfg(any(
    feature = "blackhole",
    feature = "console",
    feature = "file",
    feature = "flight",
    feature = "generator",
    feature = "stdio"
))]
mod settings;
#[cfg(any(feature = "kafka", feature = "postgres"))]
mod staged;
#[cfg(feature = "stdio")]
pub mod stdio;
#[cfg(test)]
#[cfg(all(
    feature = "blackhole",
    feature = "console",
    feature = "file",
    feature = "generator",
    feature = "stdio"
))]
mod tests;
#[cfg(any(feature = "http", feature = "kafka", feature = "postgres"))]
mod tls;

use std::sync::Arc;

use conveyor_model::connector::Registry;

pub use conveyor_objects::{EnvSecrets, secret};

/// Whether this thread decodes foreign data with code that panics on bad input: such a panic becomes an error, and is not to be shown.
pub fn decoder_running() -> bool {
    #[cfg(feature = "file")]
    return file::decoder_running();
    #[cfg(not(feature = "file"))]
    false
}

/// Points in the connectors at which a test can stop the process, with the cargo feature `failpoints`.
pub fn failpoints() -> Vec<&'static str> {
    #[cfg(feature = "file")]
    return [&file::FAILPOINTS[..], &file::REMOTE_FAILPOINTS, &file::LEDGER_FAILPOINTS].concat();
    #[cfg(not(feature = "file"))]
    Vec::new()
}

/// The connector of records whose replay was begun by the first release, which did not write its name down.
pub const REPLAYED_AT_FIRST: &str = "file";

/// All connectors that this build has.
pub fn registry() -> Registry {
    let mut registry = Registry::default();
    #[cfg(feature = "file")]
    {
        registry.sources.insert("file", Arc::new(file::FileSourceConnector::default()));
        registry.sinks.insert("file", Arc::new(file::FileSinkConnector::default()));
        registry.lookups.insert("file", Arc::new(file::FileLookup::default()));
    }
    #[cfg(feature = "stdio")]
    {
        registry.sources.insert("stdin", Arc::new(stdio::Stdin::default()));
        registry.sinks.insert("stdout", Arc::new(stdio::Stdout::default()));
    }
    #[cfg(feature = "console")]
    registry.sinks.insert("console", Arc::new(console::Console::default()));
    #[cfg(feature = "generator")]
    registry.sources.insert("generator", Arc::new(generator::Generator));
    #[cfg(feature = "flight")]
    registry.sources.insert("flight", Arc::new(flight::FlightSource::default()));
    #[cfg(feature = "blackhole")]
    registry.sinks.insert("blackhole", Arc::new(blackhole::Blackhole));
    #[cfg(feature = "postgres")]
    {
        registry.sources.insert("postgres", Arc::new(postgres::PostgresSource));
        registry.sinks.insert("postgres", Arc::new(postgres::PostgresSink));
        registry.lookups.insert("postgres", Arc::new(postgres::PostgresLookup));
    }
    #[cfg(feature = "http")]
    {
        registry.sources.insert("http", Arc::new(http::HttpSource));
        registry.sinks.insert("http", Arc::new(http::HttpSink));
        registry.lookups.insert("http", Arc::new(http::HttpLookup));
    }
    #[cfg(feature = "kafka")]
    {
        registry.sources.insert("kafka", Arc::new(kafka::KafkaSource::default()));
        registry.sinks.insert("kafka", Arc::new(kafka::KafkaSink));
    }
    registry
}
