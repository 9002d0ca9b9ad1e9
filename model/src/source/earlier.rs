//! What a source has read, for the check that a reset can read it again.

use super::SavedRecords;

/// What a source has read since the last reset. Its positions are in [`SourceContext::restore`](super::SourceContext::restore).
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct EarlierInput {
    /// Its saved records.
    pub records: SavedRecords,
    /// The number of rows.
    pub rows: u64,
    /// One start of a job has read them all.
    pub is_single_run: bool,
    /// The time of the checkpoint, in microseconds since 1970.
    pub at_us: i64,
}

impl EarlierInput {
    /// The finding for a query that has `rows` rows up to its saved value of `column`, if that is fewer than were read.
    pub fn missing_rows(&self, rows: u64, column: &str) -> Option<String> {
        (rows < self.rows)
            .then(|| format!("{} rows were read, and {rows} are left up to the last `{column}`", self.rows))
    }
}

/// The positions and records of a source at one checkpoint.
pub type SourceCheckpoint = (super::SourceContext, EarlierInput);

/// The finding of a source that has no way to read from a savepoint.
pub const CANNOT_REWIND: &str = "its connector cannot return to an earlier position";
