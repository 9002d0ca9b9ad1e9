//! `spec.edition`: the defaults of a pipeline that differ between editions. Connectors declare those of their own settings.

use conveyor_model::facts::SqlDialect;

use crate::yaml::Node;

/// The newest edition.
pub(crate) const NEWEST: i64 = 2;

/// The settings of a pipeline whose defaults depend on its edition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The edition itself, for the defaults of connectors' settings.
    pub(crate) edition: i64,
    /// Without `laterRuns`, a job is a rebuild if its sources can be read again and its sinks replace.
    pub(crate) prefers_rebuild: bool,
    /// `onReset: replace`.
    pub(crate) reset_replaces: bool,
    /// `onRedelivery: error`.
    pub(crate) refuses_redelivery: bool,
    /// `inferTypes: target`.
    pub(crate) types_follow_target: bool,
    /// `dlq.ratioOf: step`.
    pub(crate) ratio_of_step: bool,
    /// `dialect`, if it is given.
    pub(crate) dialect: Option<SqlDialect>,
    /// The dialect of a pipeline that gives none and queries no database.
    pub(crate) default_dialect: SqlDialect,
    /// Nothing selects a dialect, so an expression whose value depends on it gets a warning.
    pub(crate) warns_of_dialect: bool,
    /// `timeZone: source`.
    pub(crate) zone_follows_source: bool,
    /// A step without a name is named after the function that it calls.
    pub(crate) checks_functions: bool,
}

impl Settings {
    /// The settings that a pipeline's `spec` has under an edition.
    pub(crate) fn under(edition: i64, spec: &Node) -> Self {
        let is = |path: &str, value, default_since| {
            path.split('.')
                .try_fold(spec, Node::get)
                .and_then(Node::text)
                .map_or(edition >= default_since, |given| given == value)
        };
        Self {
            edition,
            prefers_rebuild: edition >= 2,
            reset_replaces: is("onReset", "replace", 2),
            refuses_redelivery: is("onRedelivery", "error", 2),
            types_follow_target: is("inferTypes", "target", 2),
            checks_functions: edition >= 2,
            ratio_of_step: is("dlq.ratioOf", "step", 2),
            dialect: spec.get("dialect").and_then(Node::text).and_then(SqlDialect::named),
            default_dialect: if edition >= 2 { SqlDialect::DuckDb } else { SqlDialect::DataFusion },
            warns_of_dialect: edition < 2 && spec.get("dialect").is_none(),
            zone_follows_source: is("timeZone", "source", 2),
        }
    }
}
