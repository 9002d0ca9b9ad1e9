//! Settings of a whole plan that were added after [`Plan`] was released.
//!
//! Users' code builds that struct, so it cannot get new fields. The options are stored in [`Plan::schemas`], under keys that no
//! schema can have.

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
}

const PREFIX: char = '#';

impl PlanOption {
    /// Its stored key: the prefix, and the setting as a manifest has it.
    fn key(self) -> &'static str {
        match self {
            Self::Rebuild => "#laterRuns: rebuild",
            Self::ResetReplaces => "#onReset: replace",
            Self::RefusesRedelivery => "#onRedelivery: error",
            Self::StrictSources => "#dlq.strictSources",
        }
    }

    /// The setting that a key of [`Plan::schemas`] stands for; `None` for the name of a schema.
    pub fn setting(key: &str) -> Option<&str> {
        key.strip_prefix(PREFIX)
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
