//! Finds what a plan uses that processes of cluster version 3 do not support.

use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeInput, NodeOutput, Plan};
use conveyor_model::runs::{LaterRuns, SETTING};
use conveyor_model::step::Step;
use conveyor_model::windows::Window;

use super::Newer;
use super::settings::{THIRD, added};
use crate::steps::aggregate;
use crate::steps::context::timeline::has_time;
use crate::steps::windowed::Windowed;

/// The settings that require version 4.
pub(super) fn unsupported(plan: &Plan, registry: &Registry) -> Vec<Newer> {
    let mut found = Vec::new();
    let mut add = |role, name: &str, settings: Vec<String>| {
        found.extend(settings.into_iter().map(|setting| Newer { role, name: name.to_owned(), setting }));
    };
    for node in &plan.nodes {
        if let NodeInput::Source(source) = &node.input
            && source.event_time.as_ref().is_some_and(|time| !has_time(&source.full_schema, &time.column))
        {
            add("source", &source.name, vec!["a computed eventTime".to_owned()]);
        }
        node.steps.iter().for_each(|step| add("step", &step.name, of_groups(step)));
        if let NodeInput::Source(source) = &node.input
            && let Some(connector) = registry.sources.get(source.connector.as_str())
        {
            add("source", &source.name, added(THIRD, "source", connector.spec(), &source.config));
            let unchanged = conveyor_model::replica::unchanged_columns();
            if node.schema.fields().last().is_some_and(|field| **field == unchanged) {
                add("source", &source.name, vec![unchanged.name().clone()]);
            }
        }
        if let NodeOutput::Sink(sink) = &node.output
            && let Some(connector) = registry.sinks.get(sink.connector.as_str())
        {
            add("sink", &sink.name, added(THIRD, "sink", connector.spec(), &sink.config));
        }
    }
    if LaterRuns::of(plan).is_some() {
        add("pipeline", &plan.pipeline.name, vec![SETTING.to_owned()]);
    }
    for (name, lookup) in &plan.lookups {
        if let Some(connector) = registry.lookups.get(lookup.connector.as_str()) {
            add("lookup", name, added(THIRD, "lookup", connector.spec(), &lookup.config));
        }
    }
    found
}

/// What is new in a step whose output comes from its state.
fn of_groups(step: &Step) -> Vec<String> {
    let mut found = Vec::from_iter(match Windowed::of(&step.op) {
        Some(Windowed::Other(_)) => Some(step.op.keyword().to_owned()),
        _ if step.op.incremental().is_some() => Some("following changes".to_owned()),
        Some(Windowed::Aggregate(of)) => {
            of.compute.into_iter().map(|made| made.expr).find(|sql| conveyor_expr::has_new_aggregate(sql))
        }
        _ => step.op.only().map(|_| "a semi or anti join".to_owned()),
    });
    if let Some((Window::Fixed { size_us: ..0, .. }, _)) = step.grouping().and_then(|groups| groups.window) {
        found.push("a window of months".to_owned());
    }
    if let Some(Windowed::Aggregate(settings)) = Windowed::of(&step.op)
        && aggregate::typed(&settings, &step.input)
            .is_ok_and(|all| all.calls().iter().any(|call| call.respects_nulls()))
    {
        found.push("RESPECT NULLS".to_owned());
    }
    found
}
