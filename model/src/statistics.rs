//! Estimates of a source's size, by which a rebuild orders its joins. Wrong estimates only cost time.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What discovery has learned about all rows of a source.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Statistics {
    /// The number of rows.
    pub rows: f64,
    /// The number of distinct values of the columns for which there is evidence.
    pub distinct: BTreeMap<String, f64>,
    /// Reading it twice is cheap, and no record is expected to fail.
    pub is_cheap_to_read: bool,
}

impl Statistics {
    /// Joins of smaller tables take milliseconds in any order.
    pub const LARGE_ROWS: f64 = 100_000.0;
}
