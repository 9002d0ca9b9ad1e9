//! The keys with which purges and compactions of dead letters record their progress.

use super::{DLQ_HIDDEN, part};

/// Purges under way.
pub(crate) fn purging() -> String {
    format!("{DLQ_HIDDEN}/purging/")
}

pub(crate) fn purge_intent(random: &str) -> String {
    format!("{}{random}.json", purging())
}

/// The marker of a purged file, so that a repeated publish does not report it missing.
pub(crate) fn purged(key: &str) -> String {
    format!("{}{}", purged_files(), part(key))
}

/// Folder of those markers.
pub(crate) fn purged_files() -> String {
    format!("{DLQ_HIDDEN}/purged/")
}

/// Folder of pending compactions.
pub(crate) fn compacting() -> String {
    format!("{DLQ_HIDDEN}/joining/")
}

/// The intent of the pending compaction in a folder of published files.
pub(crate) fn compaction_intent(folder: &str) -> String {
    format!("{}{}.json", compacting(), part(folder))
}
