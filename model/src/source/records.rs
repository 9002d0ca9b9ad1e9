//! Keyed state of sources, for finished splits that are too many to list in every epoch manifest.
//!
//! Each subtask has a map from keys to bytes. Its changes are committed with the same barrier as its positions.

use std::sync::Arc;

/// A key with its new value, or `None` if it was removed.
pub type RecordChange = (Arc<str>, Option<Vec<u8>>);

/// The committed records of a source.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct SavedRecords {
    /// The keys and values of all subtasks, in no particular order. The subtasks of one start share the list.
    pub entries: Arc<Vec<(Arc<str>, Vec<u8>)>>,
    /// Each subtask's map is as it was committed. False after a change of parallelism: then all maps are empty,
    /// and the first changes must contain every record that is to be kept.
    pub kept: bool,
}

impl SavedRecords {
    /// See the fields.
    pub fn new(entries: Vec<(Arc<str>, Vec<u8>)>, kept: bool) -> Self {
        Self { entries: Arc::new(entries), kept }
    }
}
