//! Counts the rows that a task leaves out of results that follow changes, and those that are repaired (ADR 44).

use conveyor_model::NodeId;
use conveyor_model::facts::TaskCounts;
use conveyor_model::plan::Plan;
use conveyor_model::relational::{CONSOLIDATE, RETRACTION, TABLE};
use conveyor_model::results::{can_recompute, changing, first, starts_with};

use crate::operator::{Failed, Gaps, StepInfo};

pub(super) struct MissingRowCounter {
    /// The id of the node's `table` step. A change that fails there is never retracted.
    table: Option<String>,
}

impl MissingRowCounter {
    /// `None` unless each failed row of the node is retracted when its source changes it.
    pub(super) fn new(plan: &Plan, id: NodeId) -> Option<Self> {
        let node = plan.node(id);
        let counts = !starts_with(node, CONSOLIDATE) && changing(plan).contains(&id) && can_recompute(plan);
        let table = first(node).filter(|_| starts_with(node, TABLE)).map(|step| step.id.clone());
        counts.then_some(Self { table })
    }

    /// Adds the rows that have failed in a step or in the condition of an edge.
    pub(super) fn add_failed(&self, failed: &[(StepInfo, Failed)], counts: &mut TaskCounts) {
        for (_, failed) in failed.iter().filter(|(step, _)| self.table.as_deref() != Some(&*step.id)) {
            let marks = failed.rows.origin().marks();
            let retracted = marks.map_or(0, |all| all.iter().filter(|mark| **mark == RETRACTION).count());
            counts.left_out += failed.count() - retracted as u64;
            counts.repaired += retracted as u64;
        }
    }

    pub(super) fn add_gaps(all: &[Gaps], counts: &mut TaskCounts) {
        for gaps in all {
            counts.left_out += gaps.left_out;
            counts.repaired += gaps.repaired;
            counts.is_recomputed |= gaps.is_recomputed;
        }
    }
}
