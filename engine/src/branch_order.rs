//! Restores the order of a source's rows where its branches meet again, if the last row of a key wins there (ADR 59).
//!
//! The source numbers its rows. The receiver holds them until a barrier, which has then come through all branches, and sorts them.

mod held;
mod number;

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::connector::Registry;
use conveyor_model::edge::Inlet;
use conveyor_model::plan::{Delivery, Late, Node, Plan};
use conveyor_model::relational::TABLE;
use conveyor_model::step::{Op, Step};
use conveyor_model::{NodeId, TaskId, level};

pub(crate) use self::held::{RowsToSort, Sorted};
use self::number::BranchInlet;
pub(crate) use self::number::Numbering;
use crate::topology::{applies_rows_by_key, has_windows, reaches};

/// What all numbering tasks together read for one epoch, and the least for one of them.
const EPOCH_BYTES: (u64, u64) = (64 << 20, 1 << 20);

/// The parts of a plan that number and sort rows.
#[derive(Debug, Default)]
pub(crate) struct BranchOrder {
    /// The source tasks that number their rows.
    numbering: Vec<TaskId>,
    /// By the index of an edge, what it adds to the branch in the numbers of its rows.
    offsets: BTreeMap<usize, u64>,
    sorting: BTreeSet<NodeId>,
}

impl BranchOrder {
    pub(crate) fn of(plan: &Plan, registry: &Registry, level: u32) -> Self {
        let mut order = Self::default();
        if level < level::SIXTH || plan.pipeline.is_replay() {
            return order;
        }
        // For each node, the number of branches from each source. `None` after a step that gives rows an order of its own.
        let mut branches = Vec::<Option<BTreeMap<NodeId, u64>>>::new();
        let mut sources = BTreeSet::new();
        for node in &plan.nodes {
            let own = order.join_inputs(plan, node, &branches);
            if sorts_its_input(plan, node, registry) {
                for (&source, _) in own.iter().flatten().filter(|(_, count)| **count > 1) {
                    sources.insert(source);
                    order.sorting.insert(node.id);
                }
            }
            branches.push(own.filter(|_| !node.steps.iter().any(has_own_order)));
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
        branches: &[Option<BTreeMap<NodeId, u64>>],
    ) -> Option<BTreeMap<NodeId, u64>> {
        let mut all = BTreeMap::from_iter(can_number(plan, node).then_some((node.id, 1)));
        let edges = plan.edges.iter().enumerate();
        for (index, edge) in edges.filter(|(_, edge)| edge.to == node.id && !edge.carries_dead_letters()) {
            let input = branches[edge.from.0 as usize].as_ref()?;
            let offset = input.keys().filter_map(|source| all.get(source)).max().copied().unwrap_or(0);
            all.extend(input.iter().map(|(&source, count)| (source, count.saturating_add(offset))));
            self.offsets.extend((offset > 0).then_some((index, offset)));
        }
        Some(all)
    }

    pub(crate) fn numbering(&self, task: TaskId) -> Option<Numbering> {
        let index = self.numbering.iter().position(|other| *other == task)?;
        Some(Numbering::new(index, (EPOCH_BYTES.0 / self.numbering.len() as u64).max(EPOCH_BYTES.1)))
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

/// The numbers travel as marks, so a source that needs those for its late rows cannot have them.
fn can_number(plan: &Plan, node: &Node) -> bool {
    node.source().is_some_and(|source| {
        let keeps_late_rows = source.event_time.as_ref().is_some_and(|time| time.late == Late::Keep);
        !(keeps_late_rows && reaches(plan, node.id, has_windows))
    })
}

fn has_own_order(step: &Step) -> bool {
    step.folds_rows() || matches!(step.op, Op::MergeByTime { .. })
}

/// A sink that delivers at least once must not wait for a barrier, and neither must the versions of a join by time.
fn sorts_its_input(plan: &Plan, node: &Node, registry: &Registry) -> bool {
    let can_wait = if node.steps.first().is_some_and(|step| step.op.keyword() == TABLE) {
        !reaches(plan, node.id, has_windows)
    } else {
        node.sink().is_some_and(|sink| sink.delivery == Delivery::ExactlyOnce)
            && !node.steps.iter().any(has_own_order)
    };
    can_wait && applies_rows_by_key(plan, node, registry)
}
