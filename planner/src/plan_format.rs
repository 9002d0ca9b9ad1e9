//! Finds settings in a plan that an earlier release does not support.
//!
//! A release may ignore unknown settings, and would silently run such a plan wrongly. The plan therefore gets a
//! newer format version, which that release rejects; other plans keep the old one and run everywhere.

mod steps;

use std::fmt;

use arrow_schema::Schema;
use conveyor_expr::{has_added_function, needs_sixth_level, uses_json};
use conveyor_model::connector::{Descriptor, Registry};
use conveyor_model::facts::SchemaFact;
use conveyor_model::level;
use conveyor_model::message::TOMBSTONE;
use conveyor_model::plan::{Node, NodeOutput, Plan, SinkPlan, SourcePlan};
use conveyor_model::replica::unchanged_columns;
use conveyor_model::results::{self, SourceTable};
use conveyor_model::runs::{self, LaterRuns};
use serde_json::Value;

use crate::steps::context::timeline::has_time;

/// A setting that an earlier release does not have.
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
    unsupported(plan, registry, level::FIRST)
}

/// The oldest format that can express a plan. Plan formats and cluster versions share their numbering.
pub(crate) fn format(plan: &Plan, registry: &Registry) -> u32 {
    additions(plan, registry).into_iter().map(|(_, since)| since).max().unwrap_or(level::FIRST)
}

/// The settings in a plan that processes of this cluster version do not support.
pub fn unsupported(plan: &Plan, registry: &Registry, version: u32) -> Vec<Newer> {
    let mut found = Vec::new();
    for (setting, since) in additions(plan, registry) {
        if since > version && !found.contains(&setting) {
            found.push(setting);
        }
    }
    found
}

/// What one part of a plan uses that the first release lacks, each with the level that added it.
#[derive(Default)]
struct Added(Vec<(String, u32)>);

impl Added {
    /// `needing_upgrade` is the connector's own list, which can only say that the first release is too old.
    fn of_connector(descriptor: &Descriptor, config: &Value, needing_upgrade: Vec<String>) -> Self {
        let mut added = descriptor.added_settings(config);
        added.extend(needing_upgrade.into_iter().map(|setting| (setting, level::SECOND)));
        Self(added)
    }

    fn push(&mut self, since: u32, setting: impl Into<String>) {
        self.0.push((setting.into(), since));
    }
}

/// Everything in a plan that the first release lacks, with the level that added it.
fn additions(plan: &Plan, registry: &Registry) -> Vec<(Newer, u32)> {
    let mut found = Vec::new();
    let mut collect = |role: &'static str, name: &str, added: Added| {
        for (setting, since) in added.0 {
            found.push((Newer { role, name: name.to_owned(), setting }, since));
        }
    };
    for node in &plan.nodes {
        if let Some(source) = node.source() {
            collect("source", &source.name, of_source(source, &node.schema, registry));
        }
        collect("step", &node.name, of_inputs(plan, node));
        for step in &node.steps {
            collect("step", &step.name, steps::of_step(step, registry));
        }
        if let NodeOutput::Sink(sink) = &node.output {
            collect("sink", &sink.name, of_sink(sink, &node.schema, registry));
        }
    }
    for (name, lookup) in &plan.lookups {
        if let Some(connector) = registry.lookups.get(lookup.connector.as_str()) {
            let needing_upgrade = connector.settings_needing_upgrade(&lookup.config);
            collect(
                "lookup",
                name,
                Added::of_connector(&connector.descriptor(), &lookup.config, needing_upgrade),
            );
        }
    }
    collect("pipeline", &plan.pipeline.name, of_pipeline(plan));
    found
}

fn of_source(source: &SourcePlan, output: &Schema, registry: &Registry) -> Added {
    let mut added =
        registry.sources.get(source.connector.as_str()).map_or_else(Added::default, |connector| {
            let needing_upgrade = connector.settings_needing_upgrade(&source.config);
            Added::of_connector(&connector.descriptor(), &source.config, needing_upgrade)
        });
    if let Some(time) = &source.event_time {
        if time.max_lag_ms.is_some() {
            added.push(level::THIRD, "eventTime.maxLag");
        }
        if time.max_ahead_ms.is_some() {
            added.push(level::THIRD, "eventTime.maxAhead");
        }
        if !has_time(&source.full_schema, &time.column) {
            added.push(level::FOURTH, "a computed eventTime");
        }
    }
    if SchemaFact::KEEPS_MESSAGE.is_set(&source.full_schema) {
        added.push(level::SIXTH, "otherFields");
    }
    if source.projection.iter().any(|column| column == TOMBSTONE) {
        added.push(level::SIXTH, "deleting the keys of tombstones");
    }
    let unchanged = unchanged_columns();
    if output.fields().last().is_some_and(|field| **field == unchanged) {
        added.push(level::FOURTH, unchanged.name());
    }
    added
}

fn of_inputs(plan: &Plan, node: &Node) -> Added {
    let mut added = Added::default();
    for edge in plan.inputs(node.id) {
        if edge.capacity.is_some() {
            added.push(level::FOURTH, "capacity");
        }
        if edge.when.as_deref().is_some_and(has_added_function) {
            added.push(level::FIFTH, "this SQL");
        }
        if edge.when.as_deref().is_some_and(needs_sixth_level) {
            added.push(level::SIXTH, "this SQL");
        }
    }
    added
}

fn of_sink(sink: &SinkPlan, rows: &Schema, registry: &Registry) -> Added {
    let Some(connector) = registry.sinks.get(sink.connector.as_str()) else { return Added::default() };
    let descriptor = connector.descriptor();
    let config = &sink.config;
    let mut added = Added::of_connector(&descriptor, config, connector.settings_needing_upgrade(config));
    // Before the third level, sinks took `{_table}` and `{column}` literally.
    if descriptor.since.is_some_and(|since| since < level::THIRD) {
        for name in descriptor.settings.iter().map(|setting| setting.spec.name) {
            if config[name].as_str().is_some_and(|text| text.contains("{_table}")) {
                added.push(level::THIRD, format!("{name}: {{_table}}"));
            }
        }
    }
    for &name in connector.template_settings() {
        let text = config[name].to_string().replace("${", "");
        let mut placeholders = rows.fields().iter().map(|field| format!("{{{}}}", field.name()));
        if let Some(placeholder) = placeholders.find(|placeholder| text.contains(placeholder)) {
            added.push(level::THIRD, format!("{name}: {placeholder}"));
        }
    }
    added
}

fn of_pipeline(plan: &Plan) -> Added {
    let mut added = Added::default();
    if plan.dlq.store.is_some() {
        added.push(level::SECOND, "dlq.store");
    }
    if plan.edges.iter().any(|edge| edge.carries_dead_letters()) {
        added.push(level::THIRD, "dlq.sink");
    }
    if plan.nodes.iter().flat_map(|node| &node.steps).any(steps::has_json_function)
        || plan.edges.iter().filter_map(|edge| edge.when.as_deref()).any(uses_json)
    {
        added.push(level::THIRD, "JSON functions");
    }
    if LaterRuns::of(plan).is_some() {
        added.push(level::FOURTH, runs::SETTING);
    }
    for setting in plan.facts.settings() {
        added.push(level::FIFTH, setting);
    }
    let mut tables = plan.sources().flat_map(|(_, source)| SourceTable::all(&source.full_schema));
    if tables.any(|table| !table.prefix.is_empty()) {
        added.push(level::FIFTH, "a query over the tables of a source");
    }
    if plan.nodes.iter().filter_map(results::first).any(|step| step.op.setting("byWholeRow") == Some(true)) {
        added.push(level::FIFTH, "a result without a key");
    }
    let reloads = results::reloadable(plan).keys().any(|step| plan.forget.steps.contains(step));
    if reloads || !results::refilled(plan).is_empty() {
        added.push(level::FIFTH, "filling a table or a target again");
    }
    added
}
