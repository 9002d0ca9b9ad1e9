//! The control plane: accepts plans, places tasks, completes epochs and reports status. It handles no rows.
//!
//! [`run`] is the process. Every router has a copy of the log. The leader also runs the control loop, which
//! receives sidecar events, decides with pure functions, and acts. The loop is dropped as soon as leadership
//! is lost.

mod assignment;
mod background;
mod codes;
mod config;
#[doc(hidden)]
pub mod control;
mod controller;
mod deployment;
mod graph;
mod graphql;
mod hub;
mod input;
mod isolation;
mod leadership;
mod listeners;
#[doc(hidden)]
pub mod logs;
mod monitor;
mod network;
mod node;
mod reconcile;
#[doc(hidden)]
pub mod rest;
mod restarts;
mod run;
mod runner;
mod services;
mod sidecars;
#[doc(hidden)]
pub mod standalone;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
mod transport;

#[cfg(test)]
mod tests;

pub use config::{Config, HttpSettings, Options, RouterComponents, Settings};
pub use control::Control;
#[doc(hidden)]
pub use conveyor_compile::{folders, instances, manifests, migration, renamed, targets};
pub use conveyor_epoch::Settings as EpochSettings;
#[doc(hidden)]
pub use conveyor_epoch::failed_results;
pub use isolation::Isolation;
pub use run::{Router, run, run_with};
pub use sidecars::service::LEADER;
