//! Whole-system tests: the built `conveyorctl` against an independent oracle, under `kill -9`; style checks.
//!
//! Nothing here depends on a crate's internals. External tools (DuckDB, object store servers) are installed
//! once under cargo's target directory, and a test that cannot get one fails with the reason.

pub mod binary;
pub mod bounded;
pub mod cluster;
pub mod day;
pub mod docs;
pub mod examples;
pub mod failure;
pub mod kill;
pub mod matrix;
pub mod oracle;
pub mod partitions;
mod ports;
pub mod python;
pub mod reference;
pub mod report;
pub mod sample;
pub mod servers;
pub mod source_text;
pub mod traffic;
pub mod upgrade;
pub mod workspace;
