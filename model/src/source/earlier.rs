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
}

impl EarlierInput {
    /// The finding for a query that has `rows` rows up to its saved value of `column`, if that is fewer than were read.
    pub fn missing_rows(&self, rows: u64, column: &str) -> Option<String> {
        (rows < self.rows)
            .then(|| format!("{} rows were read, and {rows} are left up to the last `{column}`", self.rows))
    }
}
