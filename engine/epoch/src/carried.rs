//! Carries restored splits forward for sources whose positions are incomplete. Sidecars and connectors of the
//! first release omit splits that a subtask has not opened yet, which would otherwise be read again.

use std::collections::BTreeMap;

use conveyor_model::Positions;
use conveyor_model::manifest::TaskAck;
use conveyor_model::plan::{Forget, NodeInput, Plan};

use crate::start::Start;

/// Positions that an incarnation started from, by source node.
pub(crate) struct Carried(BTreeMap<String, Positions>);

impl Carried {
    /// The committed epoch's positions, except those that plan `version` discards.
    pub(crate) fn new(start: &Start, plan: &Plan, version: u64) -> Self {
        let mut all: BTreeMap<String, Positions> = BTreeMap::new();
        let Some(manifest) = &start.manifest else { return Self(all) };
        let nothing = Forget::default();
        let forget = if manifest.plan_version < version { &plan.forget } else { &nothing };
        for task in manifest.tasks.iter().filter(|t| !forget.sources.contains(&t.node)) {
            let positions = task.ack.positions.iter().map(|(id, state)| (id.clone(), state.clone()));
            all.entry(task.node.clone()).or_default().extend(positions);
        }
        Self(all)
    }

    /// Adds the splits that no subtask reports to the source's first subtask. If all subtasks report complete
    /// positions, nothing is added.
    pub(crate) fn complete(&self, plan: &Plan, acks: &mut [TaskAck]) {
        for node in plan.nodes.iter().filter(|n| matches!(n.input, NodeInput::Source(_))) {
            let mut of_node: Vec<&mut TaskAck> = acks.iter_mut().filter(|a| a.task.node == node.id).collect();
            let whole = of_node.iter().all(|ack| ack.whole);
            if let Some(known) = self.0.get(&node.name).filter(|_| !whole) {
                let unnamed = |split: &String| !of_node.iter().any(|ack| ack.positions.contains_key(split));
                let left: Vec<_> = known.iter().filter(|(split, _)| unnamed(split)).collect();
                if let Some(first) = of_node.first_mut() {
                    first
                        .positions
                        .extend(left.into_iter().map(|(split, state)| (split.clone(), state.clone())));
                }
            }
            // The flag is only for the control loop.
            of_node.iter_mut().for_each(|ack| ack.whole = false);
        }
    }
}
