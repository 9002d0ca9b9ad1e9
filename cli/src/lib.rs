//! `conveyorctl` as a library: [`main`] runs it with any connectors. A thin layer over the other crates.

// The print macros panic on a closed pipe; `output` does not.
#![warn(clippy::print_stderr, clippy::print_stdout)]

#[doc(hidden)]
pub mod args;
#[doc(hidden)]
pub mod cluster;
mod codes;
#[doc(hidden)]
pub mod commands;
#[doc(hidden)]
pub mod crash;
mod entry;
mod events;
#[doc(hidden)]
pub mod exit;
#[doc(hidden)]
pub mod letters;
#[doc(hidden)]
pub mod logging;
#[doc(hidden)]
pub mod machine;
#[doc(hidden)]
pub mod manifests;
#[doc(hidden)]
pub mod metrics_server;
#[doc(hidden)]
pub mod output;
#[doc(hidden)]
pub mod probes;
#[doc(hidden)]
pub mod process;
#[doc(hidden)]
pub mod progress;
#[doc(hidden)]
pub mod settings;
#[doc(hidden)]
pub mod signals;
#[doc(hidden)]
pub mod summary;

pub use conveyor_control::{node, replay};
pub use entry::main;
