//! The tests that take long, or need other servers, toolchains or a browser. `tests/suites` runs them, and `cargo test` does not.
//!
//! `SYSTEMS_ROWS`, `SYSTEMS_KILLS`, `SYSTEMS_RESTARTS` and `SYSTEMS_SEED` make the kill tests larger.

mod across;
mod backlog;
mod cluster;
mod dashboard;
mod deploy;
mod docs;
mod http;
mod json_output;
mod kafka;
mod kill_s3;
mod kubernetes;
mod logrotate;
mod object_stores;
mod outages;
mod package;
mod partitions;
mod plain_grpc;
mod postgres;
mod processes;
mod reference;
mod released;
mod rest;
#[allow(dead_code, reason = "two test programs each use a part")]
#[path = "../rig.rs"]
mod rig;
mod scenarios;
mod sdks;
mod servers;
mod simulation;
mod stock;
mod store_faults;
mod telemetry;
mod types;
mod upgrade;
