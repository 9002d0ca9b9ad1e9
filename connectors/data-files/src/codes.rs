//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The Avro file's codec is unsupported. Use null, deflate, snappy or zstandard. (input)
pub(crate) const AVRO_CODEC: &str = "avro-codec";
/// Rows cannot be written in the output format. (failed)
pub(crate) const ENCODE_FAILED: &str = "encode-failed";
/// Rows cannot be grouped by partition or table. (failed)
pub const PARTITION_FAILED: &str = "partition-failed";
/// A value cannot name a folder, or a folder's value does not fit its column. (input, row)
pub const PARTITION_VALUE: &str = "partition-value";
/// Rows cannot be sorted by partition. (failed)
pub(crate) const PARTITIONS_UNSORTED: &str = "partitions-unsorted";
