//! Stable codes of this crate's errors.

pub(crate) use conveyor_model::codes::*;

/// A change cannot be applied to an Iceberg table: its kind is unknown, it lacks values, or it may be outdated. (row)
pub(crate) const ICEBERG_CHANGE: &str = "iceberg-change";
/// Another writer has changed the table first. The commit is tried again. (unavailable)
pub(crate) const ICEBERG_CONFLICT: &str = "iceberg-conflict";
/// A file of an Iceberg table is missing or cannot be read. (corrupt)
pub(crate) const ICEBERG_DAMAGED: &str = "iceberg-damaged";
/// The source cannot continue: its snapshot has expired or was rolled back, or rows were updated or deleted. (input)
pub(crate) const ICEBERG_HISTORY: &str = "iceberg-history";
/// Rows cannot be converted or written for an Iceberg table. (failed)
pub(crate) const ICEBERG_INTERNAL: &str = "iceberg-internal";
/// The catalog has no such table or namespace. (input)
pub(crate) const ICEBERG_NO_TABLE: &str = "iceberg-no-table";
/// The catalog refuses a request or the login. (input)
pub(crate) const ICEBERG_REFUSED: &str = "iceberg-refused";
/// An entry of the trash is not purged, because a branch, a tag or another entry needs its snapshot. (input)
pub(crate) const ICEBERG_SNAPSHOT_IN_USE: &str = "iceberg-snapshot-in-use";
/// The table does not fit the rows or the settings, or uses a feature that is not supported. (input)
pub(crate) const ICEBERG_UNFIT: &str = "iceberg-unfit";
/// The catalog cannot be reached, or has failed. (unavailable)
pub(crate) const ICEBERG_UNAVAILABLE: &str = "iceberg-unavailable";
/// A column of an Iceberg table cannot hold a value exactly. (row)
pub(crate) const ICEBERG_VALUE: &str = "iceberg-value";
