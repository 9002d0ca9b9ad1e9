//! `spec.edition`: the table of the defaults that differ between editions. Nothing else knows the edition.

use crate::yaml::Node;

/// The newest edition.
pub(crate) const NEWEST: i64 = 2;

/// The settings of a pipeline whose defaults depend on its edition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Without `laterRuns`, a job is a rebuild if its sources can be read again and its sinks replace.
    pub(crate) prefers_rebuild: bool,
    /// `onReset: replace`.
    pub(crate) reset_replaces: bool,
    /// `onRedelivery: error`.
    pub(crate) refuses_redelivery: bool,
    /// `inferTypes: target`.
    pub(crate) types_follow_target: bool,
    /// The default of the file source's [`REQUIRE_COLUMNS`].
    pub(crate) requires_columns: bool,
}

/// A setting of the file source.
pub(crate) const REQUIRE_COLUMNS: &str = "requireColumns";

impl Settings {
    /// Those of a `spec` under this edition.
    pub(crate) fn under(edition: i64, spec: &Node) -> Self {
        let is = |key, value, default_since| {
            spec.get(key).and_then(Node::text).map_or(edition >= default_since, |given| given == value)
        };
        Self {
            prefers_rebuild: edition >= 2,
            reset_replaces: is("onReset", "replace", 2),
            refuses_redelivery: is("onRedelivery", "error", 2),
            types_follow_target: is("inferTypes", "target", 2),
            requires_columns: edition >= 2,
        }
    }
}
