//! What connectors are built from: settings, TLS, staging, and the conformance suite.
//!
//! The traits that a connector implements are in [`typed`], record formats in `conveyor-formats`. See `docs/connectors.md`.

pub mod backlog;
pub mod checksums;
mod codes;
#[cfg(feature = "conformance")]
pub mod conformance;
pub mod lineage;
#[cfg(feature = "http-client")]
pub mod oauth;
pub mod plain;
pub mod polling;
pub mod queue;
pub mod replace;
pub mod reread;
pub mod retry;
pub mod rounding;
pub mod settings;
#[doc(hidden)]
pub mod spelling;
pub mod staged;
pub mod tables;
#[cfg(feature = "tls")]
pub mod tls;
pub mod trash;
#[doc(hidden)]
pub mod widening;

/// The version of Arrow whose batches and schemas connectors exchange with Conveyor.
pub use arrow;
pub use conveyor_model::typed;
pub use {conveyor_formats as formats, conveyor_model as model};
