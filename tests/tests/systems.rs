//! Connectors for external systems against real servers, in `run` and in a cluster.
//!
//! `SYSTEMS_ROWS`, `SYSTEMS_KILLS`, `SYSTEMS_RESTARTS` and `SYSTEMS_SEED` make the kill tests larger.

mod across;
mod backlog;
mod dry_run;
mod extra_stages;
mod http;
mod kafka;
mod nested;
mod outages;
mod plain_grpc;
mod postgres;
mod processes;
mod rig;
mod sdks;
pub(crate) mod stock;
mod streams;
