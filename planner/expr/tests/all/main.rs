//! Tests of the crate from outside, in one binary.

mod bounds;
#[path = "../../../tests/it/case_files.rs"]
mod case_files;
mod common;
mod dialects;
mod hostile;
mod laws;
mod surface;
mod values;
mod zones;
