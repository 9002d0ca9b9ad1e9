//! Lets the steps of an edited plan find their state: it gives them the ids and the key order of the steps that they continue.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_schema::{Schema, SchemaRef};
use conveyor_model::NodeId;
use conveyor_model::facts::EdgeName;
use conveyor_model::plan::{Partition, Plan, Port};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::step::{Op, Step};
use conveyor_model::windows::Aggregate;

use super::meaning::{may_be_mistaken, predecessors};
use super::window_edits::{find, windowed};
use crate::steps::windowed::Windowed;

/// `new` with the ids and key orders under which `old` has stored its state. Its results are the same.
pub fn align(old: &Plan, mut new: Plan) -> Plan {
    if is_rebuild(old) || is_rebuild(&new) {
        return new;
    }
    let continued = predecessors(old, &new);
    let mut taken =
        BTreeSet::from_iter([old, &new].iter().flat_map(|plan| &plan.nodes).map(|node| node.name.clone()));
    let mut ids = Vec::new();
    for (node, step) in windowed(&new) {
        let is_claimed = continued.values().any(|other| other.id == step.id)
            || find(old, &step.id).is_some_and(|(_, other)| may_be_mistaken(other, step));
        match continued.get(&step.id) {
            Some(before) => ids.push((node.id, before.id.clone(), Some(*before))),
            None if is_claimed => ids.extend(
                (2..u32::MAX)
                    .map(|number| format!("{}-{number}", step.id))
                    .find(|id| taken.insert(id.clone()))
                    .map(|id| (node.id, id, None)),
            ),
            None => {}
        }
    }
    for (node, id, before) in ids {
        rename(&mut new, node, &id);
        if let Some(before) = before {
            order_key(&mut new, node, before);
        }
    }
    new
}

fn rename(plan: &mut Plan, node: NodeId, id: &str) {
    let Plan { nodes, edges, .. } = plan;
    let name = |of: NodeId| nodes[of.0 as usize].name.as_str();
    for edge in edges {
        let [from, to] = [edge.from, edge.to].map(|end| if end == node { id } else { name(end) });
        edge.name = EdgeName::parse(&edge.name).with_ends(from, to).to_string();
    }
    let node = &mut nodes[node.0 as usize];
    (node.name, node.steps[0].id, node.steps[0].name) = (id.to_owned(), id.to_owned(), id.to_owned());
}

/// The order of a key decides its encoding and its subtask.
fn order_key(plan: &mut Plan, node: NodeId, before: &Step) {
    let steps = &mut plan.nodes[node.0 as usize].steps;
    let (step, planned) = (steps[0].clone(), &mut steps[0]);
    let (Op::Extension(new), Op::Extension(old)) = (&mut planned.op, &before.op) else { return };
    let path = if before.is_join() { "/on" } else { "/grouping/key" };
    let Some((order, stored)) =
        new.settings.pointer_mut(path).zip(old.settings.pointer(path)).filter(|(a, b)| **a != **b)
    else {
        return;
    };
    *order = stored.clone();
    new.properties.partitioning = old.properties.partitioning.clone();
    let (key, right_key): (Vec<String>, Vec<String>) = match Windowed::of(&before.op) {
        Some(Windowed::Join(join)) => join.on.into_iter().unzip(),
        _ => (before.grouping().map(|groups| groups.key).unwrap_or_default(), Vec::new()),
    };
    let key_first = |schema: &SchemaRef| {
        let mut fields = schema.fields().to_vec();
        fields[..key.len()].sort_by_key(|field| key.iter().position(|name| name == field.name()));
        Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()))
    };
    if step.op.keyword() == Aggregate::KEYWORD {
        planned.output = key_first(&step.output);
        let (id, input) = (format!("{}.columns", step.id), planned.output.clone());
        let columns =
            step.output.fields().iter().map(|field| (field.name().clone(), field.name().clone())).collect();
        steps.insert(
            1,
            Step { name: id.clone(), id, op: Op::Project { columns }, input, output: step.output },
        );
    }
    for edge in plan.edges.iter_mut().filter(|edge| edge.to == node) {
        edge.partition = Partition::Hash(if edge.port() == Port::Right { &right_key } else { &key }.clone());
        if edge.port() == Port::Partial {
            edge.schema = key_first(&edge.schema);
        }
    }
}
