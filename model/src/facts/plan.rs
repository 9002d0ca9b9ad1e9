//! The facts of a whole plan.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::units::show_duration;

/// The settings and properties of a plan that belong to no node.
///
/// The default of each field is its meaning in plans that predate it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PlanFacts {
    /// How a run relates to earlier ones.
    pub kind: PlanKind,
    /// The plan was made from an SQL script.
    pub is_script: bool,
    /// The rules of SQL that comes from outside the plan, such as a correction.
    pub dialect: SqlDialect,
    /// The time zone of the plan's SQL; `None` for UTC.
    pub zone: Option<String>,
    /// An expression uses the time at which the run has started.
    pub uses_run_start: bool,
    /// A reset replaces the output of earlier runs.
    pub reset_replaces: bool,
    /// Overwritten input stops a job that would add it to a sink with `existing: replace`.
    pub refuses_redelivery: bool,
    /// A job applies `dlq.maxRatio` to the rows that reach each step.
    pub ratio_of_step: bool,
    /// No row of these sources may fail on its way into a join, an aggregate or a window.
    pub strict_sources: BTreeSet<NodeId>,
    /// How long removed output stays in the trash; `None` for the default.
    pub trash_keep_ms: Option<u64>,
    /// In a rebuild that has parameters: a hash of their values.
    pub parameters: Option<u64>,
    /// In a rebuild: sources are replaced by data frames, whose files have another path in each run.
    pub reads_frames: bool,
}

impl PlanFacts {
    /// The facts of a replay of the plan's dead letters. Of the settings, only the zone applies to it.
    #[must_use]
    pub fn of_replay(&self) -> Self {
        Self { is_script: self.is_script, zone: self.zone.clone(), ..Self::default() }
    }

    /// The settings that a diff shows, by their names in manifests. A setting without a single value has `set`.
    pub fn settings(&self) -> BTreeMap<&'static str, String> {
        let when = |is_set: bool, value: &str| is_set.then(|| value.to_owned());
        let all = [
            ("laterRuns", when(self.kind == PlanKind::Rebuild, "rebuild")),
            ("onReset", when(self.reset_replaces, "replace")),
            ("onRedelivery", when(self.refuses_redelivery, "error")),
            ("dlq.ratioOf", when(self.ratio_of_step, "step")),
            ("dlq.strictSources", when(!self.strict_sources.is_empty(), "set")),
            ("dialect", when(self.dialect != SqlDialect::DataFusion, self.dialect.name())),
            ("now()", when(self.uses_run_start, "set")),
            ("frames", when(self.reads_frames, "set")),
            ("timeZone", self.zone.clone()),
            ("trash.keep", self.trash_keep_ms.map(show_duration)),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }
}

/// How a run relates to the earlier runs of its pipeline.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanKind {
    /// A stream, or a job whose runs read what is new.
    #[default]
    Incremental,
    /// A job whose every run reads all input and replaces the output.
    Rebuild,
}

/// Whose rules SQL follows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SqlDialect {
    /// The rules of the SQL in stored plans.
    #[default]
    DataFusion,
    /// DuckDB's rules where they differ from DataFusion's.
    DuckDb,
    /// PostgreSQL's rules where they differ from DuckDB's.
    Postgres,
}

impl SqlDialect {
    /// The dialect with this name in a manifest.
    pub fn named(name: &str) -> Option<Self> {
        [Self::DataFusion, Self::DuckDb, Self::Postgres].into_iter().find(|dialect| dialect.name() == name)
    }

    /// Its name in a manifest.
    pub fn name(self) -> &'static str {
        match self {
            Self::DataFusion => "datafusion",
            Self::DuckDb => "duckdb",
            Self::Postgres => "postgres",
        }
    }

    /// Whether the dialect is DuckDB's, or builds on it.
    pub fn has_duckdb_rules(self) -> bool {
        matches!(self, Self::DuckDb | Self::Postgres)
    }
}
