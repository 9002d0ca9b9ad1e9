//! Black-box tests of the planner: text in; diagnostics, plans and diagrams out.

mod abilities;
mod case_files;
mod cases;
mod diagnostics;
mod diffs;
mod hints;
mod inputs;
mod kubectl;
mod laws;
mod named_schemas;
mod plans;
mod queries;
mod schema;
mod services;
mod slips;
mod support;
mod tombstones;
mod windows;
