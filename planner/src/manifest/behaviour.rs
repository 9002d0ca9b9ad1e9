//! The settings of a pipeline that say how it reads, computes and runs again, with their defaults.

use conveyor_model::facts::SqlDialect;

use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::yaml::Node;

/// The only value of `edition`.
pub(crate) const EDITION: i64 = 2;

/// These settings of one pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The manifest has `edition: 2`, so it was written for today's defaults.
    pub(crate) has_edition: bool,
    /// Whether a reset replaces the earlier output, if `onReset` is given.
    pub(crate) reset_replaces: Option<bool>,
    /// `onRedelivery: error`.
    pub(crate) refuses_redelivery: bool,
    /// `inferTypes: target`.
    pub(crate) types_follow_target: bool,
    /// `dlq.ratioOf: step`.
    pub(crate) ratio_of_step: bool,
    /// `dialect`, if it is given.
    pub(crate) dialect: Option<SqlDialect>,
    /// `timeZone: source`.
    pub(crate) zone_follows_source: bool,
}

impl Settings {
    /// Reads them from a pipeline's `spec`.
    pub(crate) fn read(spec: &Node, diags: &mut Diagnostics) -> Self {
        let edition = spec.get("edition");
        if let Some(first) = edition.filter(|edition| edition.scalar().is_some_and(|number| number == "1")) {
            diags.error_help(
                codes::EDITION_REMOVED,
                &first.at,
                "there is no edition 1",
                FIRST_EDITION.to_owned(),
            );
        }
        let given = |path: &str| path.split('.').try_fold(spec, Node::get).and_then(Node::text);
        let has_default = |path: &str, default: &str| given(path).is_none_or(|value| value == default);
        Self {
            has_edition: edition.is_some(),
            reset_replaces: given("onReset").map(|value| value == "replace"),
            refuses_redelivery: has_default("onRedelivery", "error"),
            types_follow_target: has_default("inferTypes", "target"),
            ratio_of_step: has_default("dlq.ratioOf", "step"),
            dialect: given("dialect").and_then(SqlDialect::named),
            zone_follows_source: has_default("timeZone", "source"),
        }
    }
}

const FIRST_EDITION: &str = "remove `edition`. To keep a default of edition 1, add
  - `laterRuns: incremental` to `spec`
  - `onReset: keep` to `spec`
  - `onRedelivery: append` to `spec`
  - `inferTypes: data` to `spec`
  - `dialect: datafusion` to `spec`
  - `timeZone: UTC` to `spec`
  - `ratioOf: input` to `dlq`
  - `requireColumns: false` to a file source
  - `publish: checkpoint` to a file sink
  - `useColumnZone: false` to a ClickHouse sink
  - `per: indexed-batch` to a `python` step
  In an EtlPipeline, write `sqlTimeZone` for `timeZone`";
