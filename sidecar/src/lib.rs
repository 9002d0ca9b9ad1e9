//! The data plane: runs the tasks that it is told to run.
//!
//! A sidecar holds on to the router that leads ([`run`]), runs members of pipelines with the engine, and exchanges rows with
//! other sidecars over Arrow Flight. It decides nothing about placement. [`Clients`] are those of a process without a cluster.

mod agent;
mod clients;
mod config;
mod directory;
mod discover;
mod feed;
mod filters;
mod guard;
mod heartbeat;
mod host;
mod http;
mod members;
pub mod prometheus;
mod routers;
mod run;
mod service;
mod status;
mod sticky;

pub use clients::{Clients, is_fed};
pub use config::{Config, SidecarComponents};
pub use conveyor_flight::Settings as EdgeSettings;
pub use run::{Shutdown, run};
pub use service::Listen;
