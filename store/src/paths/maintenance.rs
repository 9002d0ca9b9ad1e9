//! The keys with which purges and compactions of dead letters record their progress.

use conveyor_model::{Epoch, PipelineId};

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

/// Folder of the records of the replays that a rollback may have to undo.
pub(crate) fn ended_replays(id: &PipelineId) -> String {
    format!("{}/ended-replays/", super::pipeline(id))
}

/// The record of one of them.
pub(crate) fn ended_replay(replay: &PipelineId) -> String {
    format!("{}{}.json", ended_replays(&replay.original()), super::part(&replay.name))
}

/// Folder of the records of a rebuild's runs whose dead letters stay.
pub(crate) fn kept_runs(id: &PipelineId, life: &str) -> String {
    super::letters::records("kept", id, life)
}

/// The record of the run after the epoch `since`, as the run after `version` has left it. Later versions sort last.
pub(crate) fn kept_run(id: &PipelineId, life: &str, since: Epoch, version: Epoch) -> String {
    format!("{}{:020}-{:020}.json", kept_runs(id, life), since.0, version.0)
}
