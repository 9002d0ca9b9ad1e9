//! The I/O around the planner, for `run` and routers alike: asks connectors for their columns, and checks a new plan against stored
//! state and the targets.

mod answer;
pub mod changed_defaults;
pub mod codes;
pub mod folders;
pub mod instances;
pub mod manifests;
pub mod migration;
mod plain_numbers;
pub mod rebuild;
pub mod renamed;
pub mod samples;
pub mod start;
mod target_types;
pub mod targets;
#[cfg(test)]
mod tests;
pub mod trash;
