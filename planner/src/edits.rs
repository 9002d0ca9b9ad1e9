//! Describes the edits that change how rows are processed.

use std::collections::BTreeMap;

use conveyor_model::columns::Columns;
use conveyor_model::connector::Registry;
use conveyor_model::plan::{Node, NodeInput, NodeOutput, Plan, SinkPlan};
use conveyor_model::step::Step;
use serde_json::Value as Json;

use crate::compile::changes::GUARD;
use crate::compile::tombstones::DELETES;
use crate::explain::describe;
use crate::types::type_name;

/// Short descriptions of what processes rows differently in `new` than in `old`. Empty if rows are
/// unaffected.
pub fn edits(old: &Plan, new: &Plan, registry: &Registry) -> Vec<String> {
    // The results of changes are computed again.
    if new.sinks().all(|(node, _)| conveyor_model::relational::is_result(&node.schema)) {
        return Vec::new();
    }
    let mut found = sources(old, new, registry);
    found.extend(steps(old, new));
    found.extend(lookups(old, new));
    found.extend(sinks(old, new, registry));
    found
}

/// Whether a step comes from the manifest, as opposed to being added by the planner.
pub(crate) fn written(step: &Step) -> bool {
    !step.id.ends_with(".columns")
        && !step.id.contains(".as-")
        && !step.id.ends_with(GUARD)
        && !step.id.ends_with(DELETES)
}

fn steps(old: &Plan, new: &Plan) -> Vec<String> {
    let all = |plan: &Plan| -> Vec<String> {
        let of = |node: &Node| -> Vec<String> {
            let read = match &node.input {
                // A filter pushed down into the source.
                NodeInput::Source(source) if !source.predicate.all.is_empty() => {
                    Some(format!("filter {}", source.predicate))
                }
                _ => None,
            };
            read.into_iter()
                .chain(node.steps.iter().filter(|s| written(s)).map(|s| describe(&s.op)))
                .collect()
        };
        plan.nodes.iter().flat_map(of).collect()
    };
    let (mut gone, mut come) = (all(old), all(new));
    gone.retain(|step| match come.iter().position(|s| s == step) {
        Some(same) => {
            come.remove(same);
            false
        }
        None => true,
    });
    let kind = |step: &str| step.split(' ').next().unwrap_or_default().to_owned();
    let mut found = Vec::new();
    for before in gone {
        match come.iter().position(|after| kind(after) == kind(&before)) {
            Some(place) => found.push(format!("`{before}` became `{}`", come.remove(place))),
            None => found.push(format!("`{before}` was removed")),
        }
    }
    found.extend(come.into_iter().map(|after| format!("`{after}` is new")));
    found
}

/// Names of settings that differ and matter to rows.
fn settings(old: &Json, new: &Json, alters_rows: impl Fn(&str) -> bool) -> Vec<String> {
    let (Some(a), Some(b)) = (old.as_object(), new.as_object()) else { return Vec::new() };
    let keys = a.keys().chain(b.keys().filter(|key| !a.contains_key(*key)));
    let differ = keys.filter(|key| a.get(*key) != b.get(*key) && alters_rows(key));
    differ.map(|key| format!("`{key}`")).collect()
}

fn sources(old: &Plan, new: &Plan, registry: &Registry) -> Vec<String> {
    let (before, after) = (crate::diff::sources(old), crate::diff::sources(new));
    let mut found = Vec::new();
    for (name, old) in before {
        let Some(new) = after.get(name) else { continue };
        let connector = registry.sources.get(new.connector.as_str());
        let changed =
            settings(&old.config, &new.config, |setting| connector.is_none_or(|c| c.alters_rows(setting)));
        if !changed.is_empty() {
            found.push(format!("the source {name} has a different {}", changed.join(", ")));
        }
        let columns = Columns::of(&new.full_schema);
        for field in old.full_schema.fields() {
            if let Some(now) = columns.get(field.name())
                && now.data_type() != field.data_type()
            {
                let (was, is) = (type_name(field.data_type()), type_name(now.data_type()));
                found.push(format!("the column {} is {is} and was {was}", field.name()));
            }
        }
    }
    found
}

fn lookups(old: &Plan, new: &Plan) -> Vec<String> {
    let changed = old
        .lookups
        .iter()
        .filter(|(name, before)| new.lookups.get(*name).is_some_and(|after| after.config != before.config));
    changed.map(|(name, _)| format!("the lookup {name} has different settings")).collect()
}

/// A sink's condition on each input, and its settings.
type Sink = (Vec<Option<String>>, SinkPlan);

fn sinks(old: &Plan, new: &Plan, registry: &Registry) -> Vec<String> {
    let all = |plan: &Plan| -> BTreeMap<String, Sink> {
        let of = |node: &Node| match &node.output {
            NodeOutput::Sink(sink) => {
                let when = plan
                    .inputs(node.id)
                    .filter(|edge| !edge.carries_dead_letters())
                    .map(|edge| edge.when.clone())
                    .collect();
                Some((sink.name.clone(), (when, sink.as_ref().clone())))
            }
            NodeOutput::Edges => None,
        };
        plan.nodes.iter().filter_map(of).collect()
    };
    let (before, after) = (all(old), all(new));
    let mut found = Vec::new();
    for (name, (when, sink)) in &before {
        match after.get(name) {
            Some((now, _)) if now != when => found.push(format!("the sink {name} receives different rows")),
            Some((_, now)) => {
                let connector = registry.sinks.get(now.connector.as_str());
                let changed = settings(&sink.config, &now.config, |setting| {
                    connector.is_none_or(|c| c.alters_rows(setting))
                });
                if !changed.is_empty() {
                    found.push(format!("the sink {name} has a different {}", changed.join(", ")));
                }
            }
            None => found.push(format!("the sink {name} was removed")),
        }
    }
    found.extend(after.keys().filter(|n| !before.contains_key(*n)).map(|n| format!("the sink {n} is new")));
    found
}
