//! The connector `postgres` against a real server.

mod access;
mod changes;
mod cluster;
mod commit_steps;
mod connections;
pub(crate) mod database;
mod failover;
mod kills;
mod pooler;
mod queries;
mod reading;
mod relay;
mod sessions;
mod sinks;
mod tables;
mod types;
