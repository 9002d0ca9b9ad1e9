//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

pub(crate) const ENCODE_FAILED: &str = "encode-failed";
pub const PARTITION_FAILED: &str = "partition-failed";
pub const PARTITION_VALUE: &str = "partition-value";
pub(crate) const PARTITIONS_UNSORTED: &str = "partitions-unsorted";
