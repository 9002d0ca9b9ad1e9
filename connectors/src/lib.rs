//! The built-in connectors: one crate and one cargo feature each. [`registry`] returns them by role and name.

use conveyor_model::connector::Registry;
use conveyor_model::dataset::Dataset;

/// The suite that every connector has to pass (cargo feature `conformance`).
///
/// ```
/// use std::sync::Arc;
///
/// use conveyor_connectors::conformance::{SourceCase, check_source};
/// use conveyor_connectors::generator::Generator;
/// use serde_json::json;
///
/// // A test of yours would be a `#[tokio::test]`, and the connector your own.
/// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
/// # runtime.block_on(async {
/// let case = SourceCase::new(Arc::new(Generator), json!({"rows": 100}));
/// check_source(&case.expect_rows(100)).await;
/// # });
/// ```
#[cfg(feature = "conformance")]
pub use conveyor_connector_sdk::conformance;
pub use conveyor_formats::guard::decoder_running;
pub use conveyor_formats::{self as format, predicate};
pub use conveyor_objects::{EnvSecrets, secret};

/// Re-exports each connector's crate, and defines `registry`.
macro_rules! connectors {
    ($($name:ident if $feature:literal,)*) => {
        $(
            #[cfg(feature = $feature)]
            pub use ::$name;
        )*

        /// All connectors in this build.
        pub fn registry() -> Registry {
            #[allow(unused_mut, reason = "a build may have no connector")]
            let mut registry = Registry::default();
            $(
                #[cfg(feature = $feature)]
                $name::register(&mut registry);
            )*
            registry
        }
    };
}

connectors! {
    blackhole if "blackhole",
    clickhouse if "clickhouse",
    console if "console",
    file if "file",
    flight if "flight",
    generator if "generator",
    http if "http",
    iceberg if "iceberg",
    kafka if "kafka",
    nats if "nats",
    postgres if "postgres",
    rabbitmq if "rabbitmq",
    service if "service",
    sqs if "sqs",
    stdio if "stdio",
    wasm if "wasm",
}

/// What a connector reads or writes under these settings, for lineage; empty if that has no name outside Conveyor.
/// `here` says that relative paths start at this process's directory.
#[allow(unused_variables, reason = "a build may have none of these connectors")]
pub fn datasets(connector: &str, config: &serde_json::Value, here: bool) -> Vec<Dataset> {
    match connector {
        #[cfg(feature = "file")]
        "file" => file::datasets(config, here),
        #[cfg(feature = "http")]
        "http" => http::datasets(config),
        #[cfg(feature = "kafka")]
        "kafka" => kafka::datasets(config),
        #[cfg(feature = "postgres")]
        "postgres" => postgres::datasets(config),
        #[cfg(feature = "clickhouse")]
        "clickhouse" => clickhouse::datasets(config),
        #[cfg(feature = "iceberg")]
        "iceberg" => iceberg::datasets(config),
        #[cfg(feature = "nats")]
        "nats" => nats::datasets(config),
        #[cfg(feature = "rabbitmq")]
        "rabbitmq" => rabbitmq::datasets(config),
        #[cfg(feature = "sqs")]
        "sqs" => sqs::datasets(config),
        _ => Vec::new(),
    }
}

/// Points in the connectors at which a test can stop the process, with the cargo feature `failpoints`.
pub fn failpoints() -> Vec<&'static str> {
    #[cfg(feature = "file")]
    return [&file::FAILPOINTS[..], &file::REMOTE_FAILPOINTS, &file::LEDGER_FAILPOINTS].concat();
    #[cfg(not(feature = "file"))]
    Vec::new()
}

/// The connector assumed for replays started by the first release, which did not record its name.
pub const REPLAYED_AT_FIRST: &str = "file";
