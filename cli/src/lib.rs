//! `conveyorctl` as a library: [`main`] runs it with any connectors. A thin layer over the other crates.

// The print macros panic on a closed pipe; `output` does not.
#![warn(clippy::print_stderr, clippy::print_stdout)]

mod args;
#[doc(hidden)]
pub mod cluster;
mod codes;
mod commands;
mod crash;
mod entry;
mod events;
mod exit;
mod letters;
mod logging;
mod machine;
mod manifests;
mod metrics_server;
mod output;
mod probes;
mod process;
mod progress;
mod settings;
mod signals;
mod summary;

use conveyor_control::{node, replay};
pub use entry::main;
