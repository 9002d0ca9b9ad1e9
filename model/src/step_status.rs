//! What `aggregate`, `top` and `join` report about their state.

use serde::{Deserialize, Serialize};

use crate::Watermark;
use crate::relational::{CONSOLIDATE, OVER, SORT, TABLE};
use crate::step::Step;
use crate::windows::{Aggregate, Grouping, Join, Top, Window};

/// The state of a step, or of one of its subtasks, at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StepStatus {
    /// Its size, in memory and on disk.
    pub bytes: u64,
    /// The rows or groups in it.
    pub rows_held: u64,
    /// Windows whose results are not written yet. A window of time counts once, however many keys it has.
    pub open_windows: u64,
    /// The watermark that closes the first of them; `None` if only the end of input does.
    pub oldest_end: Option<Watermark>,
    /// The watermark that closes the last of them.
    pub newest_end: Option<Watermark>,
    /// The watermark of its input.
    pub watermark: Option<Watermark>,
}

impl StepStatus {
    /// The status of two subtasks together. Each has its own `sessions`. They share other windows, so the count
    /// of those is a lower bound.
    #[must_use]
    pub fn plus(self, other: Self, sessions: bool) -> Self {
        let (ours, theirs) = (self.open_windows, other.open_windows);
        Self {
            bytes: self.bytes + other.bytes,
            rows_held: self.rows_held + other.rows_held,
            open_windows: if sessions { ours + theirs } else { ours.max(theirs) },
            oldest_end: self.oldest_end.into_iter().chain(other.oldest_end).min(),
            newest_end: self.newest_end.max(other.newest_end),
            watermark: self.watermark.min(other.watermark),
        }
    }
}

impl Step {
    /// Whether its output comes from its state, as that of `aggregate`, `top` and `join` does.
    pub fn folds_rows(&self) -> bool {
        self.is_join()
            || [Aggregate::KEYWORD, Top::KEYWORD, SORT, OVER, TABLE, CONSOLIDATE].contains(&self.op.keyword())
    }

    /// Whether it is a `join`.
    pub fn is_join(&self) -> bool {
        self.op.keyword() == Join::KEYWORD
    }

    /// The groups of a step that [folds rows](Self::folds_rows), unless it is a `join`.
    pub fn grouping(&self) -> Option<Grouping> {
        self.op.setting("grouping").filter(|_| self.folds_rows())
    }

    /// Whether its windows are sessions.
    pub fn has_sessions(&self) -> bool {
        matches!(self.grouping(), Some(Grouping { window: Some((Window::Session { .. }, _)), .. }))
    }
}
