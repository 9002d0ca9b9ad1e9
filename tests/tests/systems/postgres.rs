//! The connector `postgres` against a real server.

mod access;
mod changes;
mod cluster;
pub(crate) mod database;
mod failover;
mod kills;
mod queries;
mod reading;
mod sinks;
mod tables;
mod types;
