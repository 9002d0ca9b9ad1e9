//! Assigns each inbox to one task, which sends its rows on an edge into the step and saves the position at its own barrier.

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_epoch::inbox::{Cursor, PORTS, input_name, key};
use conveyor_model::manifest::Manifest;
use conveyor_model::state::StateStore;
use conveyor_model::{Epoch, NodeId, Result, TaskId};

use crate::member::Portion;
use crate::operator::StepInfo;

/// The reading end of an inbox.
#[derive(Debug, Clone)]
pub(crate) struct Inbox {
    pub(crate) task: TaskId,
    pub(crate) cursor: Cursor,
    /// What its dead letters are stored under.
    pub(crate) input: StepInfo,
    /// The index of the edge; `None` if the plan no longer has the input.
    pub(crate) edge: Option<usize>,
    /// The rows that wait at the start were meant for state that an edit has discarded.
    pub(crate) is_discarded: bool,
    /// The start has just found that no rows wait.
    pub(crate) is_known_empty: bool,
    /// The epoch that the run starts from.
    pub(crate) restored: Epoch,
}

/// The inboxes that this member's tasks read.
pub(crate) async fn restore(
    manifest: Option<&Manifest>,
    part: &Portion,
    store: &dyn StateStore,
) -> Result<Vec<Inbox>> {
    let (plan, mut all) = (part.plan.as_ref(), Vec::new());
    if plan.pipeline.is_replay() {
        return Ok(all);
    }
    let tasks = manifest.iter().flat_map(|manifest| &manifest.tasks);
    let saved: BTreeSet<&String> =
        tasks.filter(|task| task.ack.status.is_some()).map(|task| &task.node).collect();
    let nodes = || plan.nodes.iter().filter(|node| node.steps.first().is_some_and(|step| step.folds_rows()));
    let steps: BTreeSet<&String> = nodes().map(|node| &node.name).chain(saved.iter().copied()).collect();
    // All inboxes have the same records.
    let mut end_of_records = None;
    for (step, port) in steps.into_iter().flat_map(|step| PORTS.map(|port| (step, port))) {
        let node = nodes().find(|node| node.name == *step);
        let edge = node
            .and_then(|node| plan.edges.iter().position(|edge| edge.to == node.id && edge.port() == port));
        let task = TaskId { node: edge.map_or(NodeId(0), |edge| plan.edges[edge].from), subtask: 0 };
        let checkpoint = manifest.filter(|_| saved.contains(step));
        let is_edited = checkpoint.is_some_and(|checkpoint| checkpoint.plan_version < part.plan_version);
        if !part.tasks.contains(&task) || (edge.is_none() && !is_edited) {
            continue;
        }
        let input: Arc<str> = input_name(step, port).into();
        let mut cursor = Cursor { key: key(&input, part.forgotten), next: 0 };
        match checkpoint {
            Some(checkpoint) => cursor = Cursor::at(checkpoint, &input, store).await?,
            // Any rows were for an earlier step of this name.
            None if let Some(end) = end_of_records => cursor.next = end,
            None => {
                while cursor.advance(&plan.pipeline, store).await?.is_some() {}
                end_of_records = Some(cursor.next);
            }
        }
        all.push(Inbox {
            task,
            cursor,
            input: StepInfo { id: input.clone(), name: input },
            edge,
            is_discarded: is_edited && plan.forget.steps.contains(step),
            is_known_empty: checkpoint.is_none(),
            restored: manifest.map(|manifest| manifest.epoch).unwrap_or_default(),
        });
    }
    Ok(all)
}
