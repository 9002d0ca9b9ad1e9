//! Divides a step's `capacity` among the channels that lead to it.

use conveyor_model::credit::Capacity;
use conveyor_model::plan::{Partition, Plan};

use super::flow::Vertex;

pub(super) fn apply(plan: &mut Plan, flow: &[Vertex], notes: &mut Vec<String>) {
    for vertex in flow {
        let Some(capacity) = vertex.capacity else { continue };
        let Some(node) = plan.nodes.iter().find(|node| node.name == vertex.id).map(|node| node.id) else {
            notes.push(format!(
                "{}: it runs in the task of its input, so it has no queue for `capacity` to limit",
                vertex.id
            ));
            continue;
        };
        let senders = plan.inputs(node).map(|edge| match edge.partition {
            Partition::Forward => 1,
            _ => u64::from(plan.node(edge.from).parallelism),
        });
        let share = capacity.divided(senders.sum::<u64>() * u64::from(vertex.parallelism));
        for edge in plan.edges.iter_mut().filter(|edge| edge.to == node) {
            edge.capacity = Some(share);
            if let Capacity::Bytes(bytes) = share {
                edge.window_bytes = edge.window_bytes.min(bytes);
            }
        }
    }
}
