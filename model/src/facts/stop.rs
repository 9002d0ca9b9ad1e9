//! Why a pipeline is stopping, has stopped, or is due to start again.

use crate::Error;

/// Why a pipeline is in its phase. The log and the API carry it as the text `reason`: `Display` writes that text, and
/// [`StopCause::of`] reads it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StopCause {
    /// No cause is recorded.
    Unstated,
    /// The named user has paused the pipeline.
    PausedBy(String),
    /// The named user has drained the pipeline.
    DrainedBy(String),
    /// The named user has drained the pipeline to close its windows.
    FinalDrainBy(String),
    /// The named user has resumed the pipeline.
    ResumedBy(String),
    /// The pipeline was drained without a request in the log, as after a signal.
    Drained,
    /// The pipeline was paused while it was waiting to start.
    PausedBeforeStart,
    /// A standalone process drains the pipeline to edit it.
    Editing,
    /// A standalone process starts the pipeline again.
    Restarting,
    /// The sinks publish their open files, which an edited plan could not continue.
    ClosingFiles,
    /// The pipeline publishes its rows before a reset.
    Resetting,
    /// The pipeline publishes its rows before it is deleted.
    Deleting,
    /// The manifest has `enabled: false`.
    Disabled,
    /// The pipeline was deleted with its state kept.
    Released,
    /// This version of the plan was applied, and has yet to start.
    Applied(u64),
    /// The job has published all its rows.
    Finished,
    /// A restore has begun. The pipeline must not start until it is complete.
    Restoring {
        /// `pipeline/name` of the savepoint.
        savepoint: String,
    },
    /// A restore is complete.
    Restored {
        /// `pipeline/name` of the savepoint.
        savepoint: String,
    },
    /// An error, or another explanation for people. Only [`StopCause::has_code`] decides by it.
    Described(String),
}

impl From<&Error> for StopCause {
    fn from(error: &Error) -> Self {
        Self::Described(error.to_string())
    }
}
