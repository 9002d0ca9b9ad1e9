//! Finds the settings in a plan that the previous release lacks. It would ignore them, and silently run the plan wrongly.

use std::fmt;

use conveyor_model::connector::{Descriptor, Registry};
use conveyor_model::level;
use conveyor_model::plan::{NodeOutput, Plan};
use conveyor_model::transform::RemoteStep;
use serde_json::Value;

/// A setting of a connector that the previous release does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewSetting {
    /// `source`, `sink`, `lookup` or `step`.
    pub role: &'static str,
    /// Its name in the manifest.
    pub name: String,
    /// The setting, with its value if only the value is new.
    pub setting: String,
}

impl fmt::Display for NewSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` of the {} {}", self.setting, self.role, self.name)
    }
}

/// The settings in a plan whose `since` is [`level::NEWEST`].
pub fn new_settings(plan: &Plan, registry: &Registry) -> Vec<NewSetting> {
    let mut found = Vec::new();
    let mut collect = |role: &'static str, name: &str, descriptor: Descriptor, config: &Value| {
        for (setting, since) in descriptor.added_settings(config) {
            let setting = NewSetting { role, name: name.to_owned(), setting };
            if since == level::NEWEST && !found.contains(&setting) {
                found.push(setting);
            }
        }
    };
    for node in &plan.nodes {
        if let Some(source) = node.source()
            && let Some(connector) = registry.sources.get(source.connector.as_str())
        {
            collect("source", &source.name, connector.descriptor(), &source.config);
        }
        for step in &node.steps {
            if let Ok(Some(remote)) = RemoteStep::of(&step.op)
                && let Some(connector) = registry.lookups.get(remote.connector.as_str())
            {
                collect("step", &step.name, connector.descriptor(), &remote.config);
            }
        }
        if let NodeOutput::Sink(sink) = &node.output
            && let Some(connector) = registry.sinks.get(sink.connector.as_str())
        {
            collect("sink", &sink.name, connector.descriptor(), &sink.config);
        }
    }
    for (name, lookup) in &plan.lookups {
        if let Some(connector) = registry.lookups.get(lookup.connector.as_str()) {
            collect("lookup", name, connector.descriptor(), &lookup.config);
        }
    }
    found
}
