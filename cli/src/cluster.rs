//! `conveyorctl` as a cluster client: selects the cluster and calls its REST API.

pub mod context;

pub use client::{Client, Reply};
pub use context::{Contexts, Target};
pub use conveyor_api::client;
