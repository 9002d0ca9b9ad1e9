//! Finds settings in a plan that the first release does not support.
//!
//! That release ignores unknown settings, so it would silently run such a plan wrongly. The plan therefore
//! gets a newer format version, which it rejects; other plans keep the old one and run everywhere. Connectors
//! report which of their settings are new.

use std::fmt;

use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeInput, NodeOutput, Plan};
use conveyor_model::step::Op;

/// A setting that the first release does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Newer {
    /// `source`, `sink`, `lookup`, `step` or `pipeline`.
    pub role: &'static str,
    /// Its name in the manifest.
    pub name: String,
    /// The setting, with its value if only the value is new.
    pub setting: String,
}

impl fmt::Display for Newer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` of the {} {}", self.setting, self.role, self.name)
    }
}

/// The settings in a plan that the first release does not support.
pub fn newer(plan: &Plan, registry: &Registry) -> Vec<Newer> {
    let mut found = Vec::new();
    let mut add = |role, name: &str, settings: Vec<String>| {
        found.extend(settings.into_iter().map(|setting| Newer { role, name: name.to_owned(), setting }));
    };
    for node in &plan.nodes {
        if let NodeInput::Source(source) = &node.input
            && let Some(connector) = registry.sources.get(source.connector.as_str())
        {
            add("source", &source.name, connector.settings_needing_upgrade(&source.config));
        }
        for step in node.steps.iter().filter(|step| matches!(step.op, Op::Extension(_))) {
            add("step", &step.name, vec![step.op.keyword().to_owned()]);
        }
        if let NodeOutput::Sink(sink) = &node.output
            && let Some(connector) = registry.sinks.get(sink.connector.as_str())
        {
            add("sink", &sink.name, connector.settings_needing_upgrade(&sink.config));
        }
    }
    for (name, lookup) in &plan.lookups {
        if let Some(connector) = registry.lookups.get(lookup.connector.as_str()) {
            add("lookup", name, connector.settings_needing_upgrade(&lookup.config));
        }
    }
    if plan.dlq.store.is_some() {
        add("pipeline", &plan.pipeline.name, vec!["dlq.store".to_owned()]);
    }
    found
}
