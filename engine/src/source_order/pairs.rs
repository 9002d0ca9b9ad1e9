//! Finds the sources whose order can change a result: their rows meet in a union, and the last row of a key then wins.

use std::collections::BTreeSet;

use conveyor_model::NodeId;
use conveyor_model::connector::Registry;
use conveyor_model::plan::{Edge, Mode, Plan, SourcePlan};
use conveyor_model::step::{Op, Step};

use crate::topology::{applies_rows_by_key, reaches};

/// The source `later` waits for the end of `earlier`. That has the smaller id, so pairs cannot form a cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
    pub(super) earlier: NodeId,
    pub(super) later: NodeId,
}

pub(super) fn of(plan: &Plan, registry: &Registry) -> BTreeSet<Pair> {
    let mut steps = plan.nodes.iter().flat_map(|node| &node.steps);
    let merges_by_time = steps.any(|step| matches!(step.op, Op::MergeByTime { .. }));
    let mut pairs = BTreeSet::new();
    if plan.mode != Mode::Job || plan.pipeline.is_replay() || merges_by_time {
        return pairs;
    }
    for node in order_sensitive(plan, registry) {
        let inputs = BTreeSet::from_iter(inputs(plan, node).map(|edge| pulled_sources(plan, edge, registry)));
        for (one, other) in inputs.iter().flat_map(|one| inputs.iter().map(move |other| (one, other))) {
            // A source of both inputs, such as a table that both join, has no place between them.
            for &earlier in one.difference(other) {
                let later = other.difference(one).filter(|later| **later > earlier);
                pairs.extend(later.map(|&later| Pair { earlier, later }));
            }
        }
    }
    pairs
}

/// The nodes for which the order of their input decides which row of a key is the last.
fn order_sensitive(plan: &Plan, registry: &Registry) -> BTreeSet<NodeId> {
    let mut found = BTreeSet::new();
    for node in plan.nodes.iter().rev() {
        let keeps_order = !node.steps.iter().any(Step::folds_rows);
        let is_needed_later = rows_from(plan, node.id).any(|edge| found.contains(&edge.to));
        if applies_rows_by_key(plan, node, registry) || keeps_order && is_needed_later {
            found.insert(node.id);
        }
    }
    found
}

fn inputs(plan: &Plan, node: NodeId) -> impl Iterator<Item = &Edge> {
    plan.inputs(node).filter(|edge| !edge.carries_dead_letters())
}

fn rows_from(plan: &Plan, node: NodeId) -> impl Iterator<Item = &Edge> {
    plan.outputs(node).filter(|edge| !edge.carries_dead_letters())
}

/// The sources of an edge, except those that clients push to. A client may feed those in any order, and waits for each answer.
fn pulled_sources(plan: &Plan, edge: &Edge, registry: &Registry) -> BTreeSet<NodeId> {
    let pulled = plan.sources().filter(|(node, source)| {
        !is_pushed(source, registry) && reaches(plan, node.id, |other| other.id == edge.from)
    });
    pulled.map(|(node, _)| node.id).collect()
}

fn is_pushed(source: &SourcePlan, registry: &Registry) -> bool {
    registry.sources.get(source.connector.as_str()).is_some_and(|connector| {
        connector.descriptor().abilities.serves_clients
            || connector.listen_address(&source.config).is_some()
            || connector.service(&source.config).is_some() && !connector.is_rereadable(&source.config)
    })
}
