//! The control plane: accepts plans, places tasks, completes epochs, reports status. It never touches a batch.
//!
//! [`run`] is the process. Every router holds the log; the one that leads also holds the control loop, which hears
//! sidecars, decides with pure functions, and does. All of that is dropped the moment it leads no more.

mod assignment;
mod background;
mod config;
pub mod control;
mod controller;
mod deployment;
pub mod folders;
mod hub;
mod input;
mod leadership;
pub mod logs;
pub mod manifests;
pub mod migration;
mod network;
mod node;
mod reconcile;
pub mod rest;
mod restarts;
mod run;
mod runner;
mod sidecars;
pub mod targets;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod transport;

#[cfg(test)]
mod tests;

pub use config::{Config, RouterComponents, Settings};
pub use control::Control;
pub use conveyor_epoch::Settings as EpochSettings;
#[doc(hidden)]
pub use migration as succession;
pub use run::{Router, run};
pub use sidecars::service::LEADER;
