//! The released interface to some of the [facts of a plan](crate::facts::PlanFacts). Prefer [`Plan::facts`].

use super::markers::{self, OPTION, ZONE};
use crate::NodeId;
use crate::plan::Plan;

/// A setting that is off unless the plan lists it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlanOption {
    /// Each run reads all input and replaces the output.
    Rebuild,
    /// A reset replaces the output of earlier runs.
    ResetReplaces,
    /// Overwritten input stops a job that would add it to a sink with `existing: replace`.
    RefusesRedelivery,
    /// No row of these sources may fail on its way into a join, an aggregate or a window.
    StrictSources,
    /// A job applies `dlq.maxRatio` to the rows that reach each step.
    RatioOfStep,
    /// SQL that comes from outside the plan, such as a correction, has DuckDB's rules.
    DuckDbDialect,
    /// An expression uses the time at which the run has started.
    RunStart,
}

/// The time zone of a plan's SQL; `None` for UTC.
pub fn time_zone(plan: &Plan) -> Option<&str> {
    plan.schemas.keys().find_map(|key| key.strip_prefix(ZONE))
}

/// Stores the [`time_zone`] of a plan that has none.
pub fn set_time_zone(plan: &mut Plan, zone: &str) {
    plan.schemas.insert(format!("{ZONE}{zone}"), Default::default());
}

impl PlanOption {
    /// Its stored key: the prefix, and the setting as a manifest has it.
    fn key(self) -> &'static str {
        match self {
            Self::Rebuild => markers::REBUILD,
            Self::ResetReplaces => markers::RESET_REPLACES,
            Self::RefusesRedelivery => markers::REFUSES_REDELIVERY,
            Self::StrictSources => markers::STRICT_SOURCES,
            Self::RatioOfStep => markers::RATIO_OF_STEP,
            Self::DuckDbDialect => markers::DUCKDB,
            Self::RunStart => markers::RUN_START,
        }
    }

    /// The setting that a key of [`Plan::schemas`] stands for; `None` for the name of a schema.
    pub fn setting(key: &str) -> Option<&str> {
        key.strip_prefix(OPTION)
    }

    /// Turns it on. Only [`Self::StrictSources`] has `nodes`.
    pub fn set(self, plan: &mut Plan, nodes: &[NodeId]) {
        plan.schemas.insert(self.key().to_owned(), nodes.iter().map(|node| node.0.into()).collect());
    }

    /// Whether it is on. No option applies to a replay of dead letters.
    pub fn is_set(self, plan: &Plan) -> bool {
        plan.schemas.contains_key(self.key()) && !plan.pipeline.is_replay()
    }

    /// Whether it is on for this node.
    pub fn covers(self, plan: &Plan, node: NodeId) -> bool {
        self.is_set(plan) && plan.schemas[self.key()].contains(&node.0.into())
    }
}
