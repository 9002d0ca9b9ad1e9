//! The connector `postgres` against a real server.

mod access;
mod changes;
mod cluster;
mod commit_steps;
mod connections;
mod copy;
pub(crate) mod database;
mod dry_run;
mod failover;
mod folders;
mod kills;
mod migrations;
mod pooler;
mod queries;
mod reading;
mod relay;
mod reports;
mod schemas;
mod sessions;
mod sinks;
mod tables;
mod types;
