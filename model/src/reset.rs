//! The targets whose earlier output a reset may replace (ADR 52).

use serde::{Deserialize, Serialize};

use crate::connector::Registry;
use crate::plan::SinkPlan;

/// The sinks for which a reset was ordered, each with the target that it had then.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ResetTargets(Vec<SinkPlan>);

impl ResetTargets {
    /// Whether the reset holds for this sink. The name counts too, because each sink has its own ledger in a target.
    pub fn covers(&self, sink: &SinkPlan, registry: &Registry) -> bool {
        self.0.iter().any(|listed| listed.name == sink.name && registry.same_target(listed, sink))
    }
}

impl<'a> FromIterator<&'a SinkPlan> for ResetTargets {
    fn from_iter<I: IntoIterator<Item = &'a SinkPlan>>(sinks: I) -> Self {
        Self(sinks.into_iter().cloned().collect())
    }
}
