//! Words the refusal `defaults-changed`, with the lines that keep the earlier behaviour and those that adopt the new one.

use conveyor_model::PipelineId;
use conveyor_model::plan::SinkPlan;
use conveyor_model::replica::ChangedDefault;
use conveyor_planner::{Diagnostic, Objects, Severity};

use crate::codes;

/// A default that would change what a pipeline does.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    /// What would happen.
    pub(super) effect: String,
    /// Each is a setting and its place, as in "`dialect: datafusion` to `spec`".
    pub(super) keep: Vec<String>,
    pub(super) adopt: String,
}

impl Change {
    pub(super) fn later_runs() -> Self {
        let effect = "each run would replace the output, which would lose the rows of deleted input";
        Self::of_spec("laterRuns", "incremental", "rebuild", effect)
    }

    pub(super) fn on_reset() -> Self {
        Self::of_spec(
            "onReset",
            "keep",
            "replace",
            "the reset would replace the rows that earlier runs have written",
        )
    }

    pub(super) fn dialect() -> Self {
        Self::of_spec(
            "dialect",
            "datafusion",
            "duckdb",
            "its SQL would follow DuckDB's rules, and may give other values",
        )
    }

    pub(super) fn time_zone() -> Self {
        Self::of_spec(
            "timeZone",
            "UTC",
            "source",
            "its SQL and windows would have the days of the source's time zone (in an EtlPipeline, write `sqlTimeZone` for `timeZone`)",
        )
    }

    pub(super) fn of_sink(sink: &SinkPlan, changed: ChangedDefault) -> Self {
        let line = |value| {
            format!("`{}: {value}` to `{}` in the sink `{}`", changed.setting, sink.connector, sink.name)
        };
        Self { keep: vec![line(changed.earlier)], adopt: line(changed.current), effect: changed.effect }
    }

    fn of_spec(setting: &str, earlier: &str, current: &str, effect: &str) -> Self {
        let line = |value| format!("`{setting}: {value}` to `spec`");
        Self { effect: effect.to_owned(), keep: vec![line(earlier)], adopt: line(current) }
    }
}

/// The error at the pipeline's name; `None` without a change.
pub(super) fn refusal(objects: &Objects, id: &PipelineId, changes: &[Change]) -> Option<Diagnostic> {
    if changes.is_empty() {
        return None;
    }
    let effects: Vec<&str> = changes.iter().map(|change| change.effect.as_str()).collect();
    let message = format!(
        "{id} has run with the defaults of an earlier release; with today's, {}",
        effects.join(", and ")
    );
    let item = |line: &String| format!("\n    - {line}");
    let keep: String = changes.iter().flat_map(|change| &change.keep).map(item).collect();
    let adopt: String = changes.iter().map(|change| &change.adopt).map(item).collect();
    let help = format!(
        "to keep the earlier behaviour, add{keep}\n  to adopt the new one instead, add{adopt}\n  \
         If steps hold state, adopt it only after `drain --final`, or start again with `onReset: replace` and `--reset`"
    );
    let warning = objects.warning(id, codes::DEFAULTS_CHANGED, message, help)?;
    Some(Diagnostic { severity: Severity::Error, ..warning })
}
