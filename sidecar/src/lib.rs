//! The data plane: runs the tasks that the routers assign to it.
//!
//! A sidecar stays connected to the leading router ([`run`]), runs pipeline members on the engine, and
//! exchanges rows with other sidecars over Arrow Flight. It makes no placement decisions. [`Clients`] serves
//! standalone processes.

mod agent;
mod clients;
mod codes;
mod config;
mod directory;
mod discover;
mod feed;
mod filters;
mod guard;
pub mod heartbeat;
mod host;
mod http;
mod inquiry;
mod members;
pub mod prometheus;
mod registered;
mod routers;
mod run;
mod service;
mod sharing;
mod status;
mod sticky;

pub use clients::{Clients, is_fed, without_clients};
pub use config::{Config, ServicePolicy, SidecarComponents};
pub use conveyor_flight::Settings as EdgeSettings;
pub use routers::store_of;
pub use run::{Shutdown, run, run_with};
pub use service::Listen;
