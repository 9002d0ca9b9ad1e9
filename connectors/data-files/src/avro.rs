//! Avro object container files.

pub mod by_id;
pub mod container;
