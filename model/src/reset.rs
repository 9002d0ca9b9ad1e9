//! The targets whose earlier output a reset may replace (ADR 52), and those in which it needs no trash (ADR 55).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::connector::Registry;
use crate::plan::SinkPlan;
use crate::{Epoch, Incarnation};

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

/// The sinks whose output from before a reset is superseded, because their sources have confirmed that they have all its input.
///
/// Input may be deleted after that check. So it holds for one start, and a later start moves the output to the trash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Superseded {
    /// The last epoch before the reset.
    reset: Epoch,
    /// The start that follows the check.
    incarnation: Incarnation,
    /// The names of the sinks.
    sinks: BTreeSet<String>,
}

impl Superseded {
    /// The result of a check for the reset after this epoch, and for this start.
    pub fn new(reset: Epoch, incarnation: Incarnation, sinks: BTreeSet<String>) -> Self {
        Self { reset, incarnation, sinks }
    }

    /// Whether this start may delete the sink's output from before this reset.
    pub fn covers(&self, reset: Epoch, incarnation: Incarnation, sink: &str) -> bool {
        self.reset == reset && self.incarnation == incarnation && self.sinks.contains(sink)
    }
}
