//! Maps [`StopCause`] to the `reason` that logs store and the API returns. These texts are released forms.

use std::fmt;

use crate::facts::message::ErrorText;
use crate::facts::stop::StopCause;
use crate::log::PipelineState;

const PAUSED_BY: &str = "paused by ";
const DRAINED_BY: &str = "drained by ";
const TO_CLOSE_WINDOWS: &str = " to close all windows";
const RESUMED_BY: &str = "resumed by ";
const VERSION: &str = "version ";
const WAS_APPLIED: &str = " was applied";
const RESTORING: &str = "restoring the savepoint ";
const RESTORED: &str = "restored the savepoint ";

/// The causes that have no fields.
const PLAIN: [StopCause; 11] = [
    StopCause::Unstated,
    StopCause::Drained,
    StopCause::PausedBeforeStart,
    StopCause::Editing,
    StopCause::Restarting,
    StopCause::ClosingFiles,
    StopCause::Resetting,
    StopCause::Deleting,
    StopCause::Disabled,
    StopCause::Released,
    StopCause::Finished,
];

impl StopCause {
    /// The `reason` of [`StopCause::Finished`].
    pub const FINISHED_REASON: &str = "all rows are committed and published";

    /// The cause that the log records for a pipeline.
    pub fn of(state: &PipelineState) -> Self {
        Self::from_reason(&state.reason)
    }

    /// Reads a `reason`. An unknown one, as from a later release, is kept as [`StopCause::Described`].
    pub fn from_reason(reason: &str) -> Self {
        if let Some(user) = reason.strip_prefix(PAUSED_BY) {
            Self::PausedBy(user.to_owned())
        } else if let Some(rest) = reason.strip_prefix(DRAINED_BY) {
            match rest.strip_suffix(TO_CLOSE_WINDOWS) {
                Some(user) => Self::FinalDrainBy(user.to_owned()),
                None => Self::DrainedBy(rest.to_owned()),
            }
        } else if let Some(user) = reason.strip_prefix(RESUMED_BY) {
            Self::ResumedBy(user.to_owned())
        } else if let Some(savepoint) = reason.strip_prefix(RESTORING) {
            Self::Restoring { savepoint: savepoint.to_owned() }
        } else if let Some(savepoint) = reason.strip_prefix(RESTORED) {
            Self::Restored { savepoint: savepoint.to_owned() }
        } else {
            PLAIN
                .into_iter()
                .chain(applied_version(reason).map(Self::Applied))
                .find(|cause| cause.to_string() == reason)
                .unwrap_or_else(|| Self::Described(reason.to_owned()))
        }
    }

    /// Whether an error with this code, directly or as the cause of another, has stopped the pipeline.
    pub fn has_code(&self, code: &str) -> bool {
        matches!(self, Self::Described(text) if ErrorText::new(text).has_code(code))
    }
}

fn applied_version(reason: &str) -> Option<u64> {
    reason.strip_prefix(VERSION)?.strip_suffix(WAS_APPLIED)?.parse().ok()
}

impl fmt::Display for StopCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unstated => Ok(()),
            Self::PausedBy(user) => write!(f, "{PAUSED_BY}{user}"),
            Self::DrainedBy(user) => write!(f, "{DRAINED_BY}{user}"),
            Self::FinalDrainBy(user) => write!(f, "{DRAINED_BY}{user}{TO_CLOSE_WINDOWS}"),
            Self::ResumedBy(user) => write!(f, "{RESUMED_BY}{user}"),
            Self::Drained => f.write_str("drained"),
            Self::PausedBeforeStart => f.write_str("paused before it had started"),
            Self::Editing => f.write_str("drained for an edit"),
            Self::Restarting => f.write_str("restarting"),
            Self::ClosingFiles => f.write_str("drained to publish its open files before an edit"),
            Self::Resetting => f.write_str("drained to be reset"),
            Self::Deleting => f.write_str("drained to be deleted"),
            Self::Disabled => f.write_str("its manifest has `enabled: false`"),
            Self::Released => f.write_str("deleted with its state kept: applying it again resumes it"),
            Self::Applied(version) => write!(f, "{VERSION}{version}{WAS_APPLIED}"),
            Self::Finished => f.write_str(Self::FINISHED_REASON),
            Self::Restoring { savepoint } => write!(f, "{RESTORING}{savepoint}"),
            Self::Restored { savepoint } => write!(f, "{RESTORED}{savepoint}"),
            Self::Described(text) => f.write_str(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Error, codes};

    #[test]
    fn released_reasons_are_read_and_written() {
        let released = [
            ("", StopCause::Unstated),
            ("paused by ann", StopCause::PausedBy("ann".into())),
            ("drained by ann", StopCause::DrainedBy("ann".into())),
            ("drained by ann to close all windows", StopCause::FinalDrainBy("ann".into())),
            ("resumed by ann", StopCause::ResumedBy("ann".into())),
            ("drained", StopCause::Drained),
            ("paused before it had started", StopCause::PausedBeforeStart),
            ("drained for an edit", StopCause::Editing),
            ("restarting", StopCause::Restarting),
            ("drained to publish its open files before an edit", StopCause::ClosingFiles),
            ("drained to be reset", StopCause::Resetting),
            ("drained to be deleted", StopCause::Deleting),
            ("its manifest has `enabled: false`", StopCause::Disabled),
            ("deleted with its state kept: applying it again resumes it", StopCause::Released),
            ("version 7 was applied", StopCause::Applied(7)),
            ("all rows are committed and published", StopCause::Finished),
            ("restoring the savepoint p/monday", StopCause::Restoring { savepoint: "p/monday".into() }),
            ("restored the savepoint p/monday", StopCause::Restored { savepoint: "p/monday".into() }),
        ];
        for (reason, cause) in released {
            assert_eq!(StopCause::from_reason(reason), cause);
            assert_eq!(cause.to_string(), reason);
        }
    }

    #[test]
    fn a_name_is_not_taken_for_a_code() {
        let is_outdated = |reason| StopCause::from_reason(reason).has_code(codes::PLAN_OUTDATED);
        assert!(is_outdated("a table has changed (at orders) [plan-outdated]; apply it again"));
        assert!(!is_outdated("no file matches (pipeline default/plan-outdated) [no-files]"));
        assert!(!is_outdated("paused by [plan-outdated]"));
    }

    fn causes() -> impl Strategy<Value = StopCause> {
        prop_oneof![
            proptest::sample::select(PLAIN.to_vec()),
            ".*".prop_map(StopCause::PausedBy),
            ".*".prop_map(StopCause::DrainedBy),
            ".*".prop_map(StopCause::FinalDrainBy),
            ".*".prop_map(StopCause::ResumedBy),
            any::<u64>().prop_map(StopCause::Applied),
            ".*".prop_map(|savepoint| StopCause::Restoring { savepoint }),
            ".*".prop_map(|savepoint| StopCause::Restored { savepoint }),
            ".*".prop_map(|message| StopCause::from(&Error::runtime(codes::DLQ_RATIO, message))),
        ]
    }

    proptest! {
        #[test]
        fn a_cause_survives_its_reason(cause in causes()) {
            prop_assert_eq!(StopCause::from_reason(&cause.to_string()), cause);
        }

        #[test]
        fn any_reason_is_passed_on_unchanged(
            reason in "(drained|drained by |version )?([+0-9]{0,3}|.*)( was applied| to close all windows)?"
        ) {
            prop_assert_eq!(StopCause::from_reason(&reason).to_string(), reason);
        }
    }
}
