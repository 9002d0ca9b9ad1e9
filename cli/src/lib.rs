//! `conveyorctl` as a library: [`main`] runs it with any connectors. A thin layer over the other crates.

// The print macros panic on a closed pipe; `output` does not.
#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod args;
pub mod cluster;
mod codes;
pub mod commands;
pub mod crash;
mod entry;
pub mod exit;
pub mod letters;
pub mod logging;
pub mod machine;
pub mod manifests;
pub mod metrics_server;
pub mod output;
pub mod probes;
pub mod process;
pub mod progress;
pub mod settings;
pub mod signals;
pub mod summary;

pub use conveyor_control::{node, replay};
pub use entry::main;
