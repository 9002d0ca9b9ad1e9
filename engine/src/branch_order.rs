//! Restores the order of a source's rows where its branches meet again, if the last row of a key wins there (ADR 59).
//!
//! The source numbers its rows. The receiver holds them until a barrier, which has then come through all branches, and sorts them.

mod held;
mod number;
mod numbering;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conveyor_model::connector::Registry;
use conveyor_model::edge::Inlet;
use conveyor_model::plan::{Delivery, Node, Plan};
use conveyor_model::relational::TABLE;
use conveyor_model::step::Op;
use conveyor_model::{NodeId, TaskId};

pub(crate) use self::held::{RowsToSort, Sorted};
use self::number::BranchInlet;
pub(crate) use self::numbering::Numbering;
use crate::topology::applies_rows_by_key;

/// What all numbering tasks together read for one epoch.
const EPOCH_BYTES: u64 = 64 << 20;
/// The smallest share of one task.
const LEAST_TASK_BYTES: u64 = 1 << 20;

/// The parts of a plan that number and sort rows.
#[derive(Debug, Default)]
pub(crate) struct BranchOrder {
    /// The source tasks that number their rows.
    numbering: Vec<TaskId>,
    /// The sources whose rows an at-least-once sink sorts.
    paced: BTreeSet<NodeId>,
    /// By the index of an edge, what it adds to the branch in the numbers of its rows.
    offsets: BTreeMap<usize, u64>,
    sorting: BTreeSet<NodeId>,
}

impl BranchOrder {
    pub(crate) fn of(plan: &Plan, registry: &Registry) -> Self {
        let mut order = Self::default();
        if plan.pipeline.is_replay() {
            return order;
        }
        // For each node, the number of branches that come from each source.
        let mut branches = Vec::<BTreeMap<NodeId, u64>>::new();
        let mut sources = BTreeSet::new();
        for node in &plan.nodes {
            let own = order.join_inputs(plan, node, &branches);
            if sorts_its_input(plan, node, registry) {
                let writes_at_once = node.sink().is_some_and(|sink| sink.delivery == Delivery::AtLeastOnce);
                for (&source, _) in own.iter().filter(|(_, count)| **count > 1) {
                    sources.insert(source);
                    order.paced.extend(writes_at_once.then_some(source));
                    order.sorting.insert(node.id);
                }
            }
            branches.push(if has_own_order(node) { BTreeMap::new() } else { own });
        }
        if sources.is_empty() {
            return Self::default();
        }
        let tasks = conveyor_epoch::tasks(plan).map(|(task, _)| task);
        Self { numbering: tasks.filter(|task| sources.contains(&task.node)).collect(), ..order }
    }

    /// Counts the branches that reach a node, and ranks those of a later input after those of an earlier one.
    fn join_inputs(
        &mut self,
        plan: &Plan,
        node: &Node,
        branches: &[BTreeMap<NodeId, u64>],
    ) -> BTreeMap<NodeId, u64> {
        let mut all = BTreeMap::from_iter(node.source().map(|_| (node.id, 1)));
        let edges = plan.edges.iter().enumerate();
        for (index, edge) in edges.filter(|(_, edge)| edge.to == node.id && !edge.carries_dead_letters()) {
            let input = &branches[edge.from.0 as usize];
            let offset = input.keys().filter_map(|source| all.get(source)).max().copied().unwrap_or(0);
            all.extend(input.iter().map(|(&source, count)| (source, count.saturating_add(offset))));
            self.offsets.extend((offset > 0).then_some((index, offset)));
        }
        all
    }

    pub(crate) fn numbering(&self, plan: &Plan, task: TaskId) -> Option<Numbering> {
        let index = self.numbering.iter().position(|other| *other == task)?;
        let epoch_bytes = (EPOCH_BYTES / self.numbering.len() as u64).max(LEAST_TASK_BYTES);
        let numbering = Numbering::new(index, epoch_bytes);
        let interval = Duration::from_millis(plan.checkpoint_interval_ms);
        Some(if self.paced.contains(&task.node) { numbering.paced(interval) } else { numbering })
    }

    /// The receiving end of a channel of this edge.
    pub(crate) fn apply(&self, edge: usize, inlet: Box<dyn Inlet>) -> Box<dyn Inlet> {
        match self.offsets.get(&edge) {
            Some(&offset) => Box::new(BranchInlet { inlet, offset }),
            None => inlet,
        }
    }

    pub(crate) fn rows_to_sort(&self, node: NodeId) -> Option<RowsToSort> {
        self.sorting.contains(&node).then(RowsToSort::default)
    }
}

/// Whether a step of a node gives its rows an order of its own, which sequence numbers must not undo.
pub(crate) fn has_own_order(node: &Node) -> bool {
    node.steps.iter().any(|step| step.folds_rows() || matches!(step.op, Op::MergeByTime { .. }))
}

fn sorts_its_input(plan: &Plan, node: &Node, registry: &Registry) -> bool {
    let is_table = node.steps.first().is_some_and(|step| step.op.keyword() == TABLE);
    applies_rows_by_key(plan, node, registry) && (is_table || !has_own_order(node))
}
