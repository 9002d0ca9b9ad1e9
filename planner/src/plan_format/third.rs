//! Finds what a plan uses that processes of cluster version 3 do not support.

use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeInput, NodeOutput, Plan};
use conveyor_model::runs::{LaterRuns, SETTING};

use super::Newer;
use super::settings::{THIRD, added};

/// The settings that require version 4.
pub(super) fn unsupported(plan: &Plan, registry: &Registry) -> Vec<Newer> {
    let mut found = Vec::new();
    let mut add = |role, name: &str, settings: Vec<String>| {
        found.extend(settings.into_iter().map(|setting| Newer { role, name: name.to_owned(), setting }));
    };
    for node in &plan.nodes {
        if let NodeInput::Source(source) = &node.input
            && let Some(connector) = registry.sources.get(source.connector.as_str())
        {
            add("source", &source.name, added(THIRD, "source", connector.spec(), &source.config));
            let unchanged = conveyor_model::replica::unchanged_columns();
            if node.schema.fields().last().is_some_and(|field| **field == unchanged) {
                add("source", &source.name, vec!["envelope".to_owned()]);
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
