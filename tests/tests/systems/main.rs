//! The tests that take long, or need other servers, toolchains or a browser. `tests/suites` runs them, and `cargo test` does not.
//!
//! `SYSTEMS_ROWS`, `SYSTEMS_KILLS`, `SYSTEMS_RESTARTS` and `SYSTEMS_SEED` make the kill tests larger.

mod across;
mod activity;
mod answers;
mod backlog;
mod bad_input;
mod cluster;
mod dashboard;
mod deploy;
mod docs;
mod examples;
mod extra_stages;
mod flight_clients;
mod http;
mod json_output;
mod kafka;
mod kill_s3;
mod kubernetes;
mod limits;
mod logrotate;
mod object_stores;
mod outages;
mod package;
mod partitions;
mod plain_grpc;
mod pods;
mod postgres;
mod processes;
mod reference;
mod released;
mod replay;
mod rest;
#[allow(dead_code, reason = "two test programs each use a part")]
#[path = "../rig.rs"]
mod rig;
mod rows;
mod scenarios;
mod sdks;
mod servers;
mod sidecar_services;
mod simulation;
mod spills;
mod stock;
mod store_faults;
mod telemetry;
mod types;
mod upgrade;
