//! Finds settings in a plan that an earlier release does not support.
//!
//! A release may ignore unknown settings, and would silently run such a plan wrongly. The plan therefore gets a
//! newer format version, which that release rejects; other plans keep the old one and run everywhere.

mod fourth;
mod settings;
mod third;

use std::fmt;

use conveyor_expr::{Expr, Select, uses_json, with_released_zones};
use conveyor_model::connector::Registry;
use conveyor_model::level;
use conveyor_model::plan::{NodeInput, NodeOutput, Plan};
use conveyor_model::step::{Op, Step};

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

/// The oldest format that can express a plan.
pub(crate) fn format(plan: &Plan, registry: &Registry) -> u32 {
    // Plan formats and cluster versions share their numbering.
    (level::FIRST..level::NEWEST)
        .find(|of| unsupported(plan, registry, *of).is_empty())
        .unwrap_or(level::NEWEST)
}

/// The settings in a plan that processes of this cluster version do not support.
pub fn unsupported(plan: &Plan, registry: &Registry, version: u32) -> Vec<Newer> {
    let mut found = Vec::new();
    // Each setting with the version that introduced it.
    let mut add = |role, name: &str, second: Vec<String>, third: Vec<String>| {
        let second = second.into_iter().filter(|setting| !third.contains(setting)).collect::<Vec<_>>();
        for (_, all) in
            [(level::SECOND, second), (level::THIRD, third)].into_iter().filter(|all| all.0 > version)
        {
            found.extend(all.into_iter().map(|setting| Newer { role, name: name.to_owned(), setting }));
        }
    };
    for node in &plan.nodes {
        if let NodeInput::Source(source) = &node.input
            && let Some(connector) = registry.sources.get(source.connector.as_str())
        {
            let mut third = settings::added(settings::SECOND, "source", connector.spec(), &source.config);
            if let Some(time) = &source.event_time {
                third.extend(time.max_lag_ms.map(|_| "eventTime.maxLag".to_owned()));
                third.extend(time.max_ahead_ms.map(|_| "eventTime.maxAhead".to_owned()));
            }
            add("source", &source.name, connector.settings_needing_upgrade(&source.config), third);
        }
        for step in node.steps.iter().filter(|step| matches!(step.op, Op::Extension(_))) {
            add("step", &step.name, Vec::new(), vec![new_form(&step.op).to_owned()]);
        }
        for step in node.steps.iter().filter(|step| makes_local_time(step)) {
            add("step", &step.name, Vec::new(), vec!["AT TIME ZONE".to_owned()]);
        }
        if let NodeOutput::Sink(sink) = &node.output
            && let Some(connector) = registry.sinks.get(sink.connector.as_str())
        {
            let mut third = settings::added(settings::SECOND, "sink", connector.spec(), &sink.config);
            third.extend(settings::filled(connector.template_settings(), &sink.config, &node.schema));
            add("sink", &sink.name, connector.settings_needing_upgrade(&sink.config), third);
        }
    }
    for (name, lookup) in &plan.lookups {
        if let Some(connector) = registry.lookups.get(lookup.connector.as_str()) {
            let third = settings::added(settings::SECOND, "lookup", connector.spec(), &lookup.config);
            add("lookup", name, connector.settings_needing_upgrade(&lookup.config), third);
        }
    }
    if plan.edges.iter().any(|edge| edge.carries_dead_letters()) {
        add("pipeline", &plan.pipeline.name, Vec::new(), vec!["dlq.sink".to_owned()]);
    }
    if has_json_functions(plan) {
        add("pipeline", &plan.pipeline.name, Vec::new(), vec!["JSON functions".to_owned()]);
    }
    if plan.dlq.store.is_some() {
        add("pipeline", &plan.pipeline.name, vec!["dlq.store".to_owned()], Vec::new());
    }
    if version < level::FOURTH {
        let fourth = third::unsupported(plan, registry);
        found.retain(|setting| !fourth.contains(setting));
        found.extend(fourth);
        let capped =
            plan.nodes.iter().filter(|node| plan.inputs(node.id).any(|edge| edge.capacity().is_some()));
        found.extend(capped.map(|node| Newer {
            role: "step",
            name: node.name.clone(),
            setting: "capacity".to_owned(),
        }));
    }
    if version < level::FIFTH {
        fourth::add_unsupported(plan, registry, &mut found);
    }
    found
}

/// What is new about a step that is stored as an extension.
fn new_form(op: &Op) -> &str {
    match op.keyword() {
        "lookup" => "onMany: all",
        "mask" => "mask of a member",
        keyword => keyword,
    }
}

fn has_json_functions(plan: &Plan) -> bool {
    let in_step = |step: &Step| match &step.op {
        Op::Filter { expr: sql } | Op::Sql { query: sql } => uses_json(sql),
        Op::Compute { columns } => columns.iter().any(|column| uses_json(&column.expr)),
        Op::Validate { rules, .. } => rules.iter().any(|rule| uses_json(&rule.expr)),
        _ => false,
    };
    plan.nodes.iter().flat_map(|node| &node.steps).any(in_step)
        || plan.edges.iter().filter_map(|edge| edge.when.as_deref()).any(uses_json)
}

/// Whether a step's `AT TIME ZONE` gives a local time, where 0.2.0 would compute an instant for the same plan.
fn makes_local_time(step: &Step) -> bool {
    let released = with_released_zones(&step.input);
    let has_zone = |sql: &str| sql.to_ascii_lowercase().contains("zone");
    match &step.op {
        Op::Compute { columns } => columns.iter().filter(|column| has_zone(&column.expr)).any(|column| {
            let of = |input| Expr::compile(&column.expr, input).ok().map(|expr| expr.data_type().clone());
            of(&step.input) != of(&released)
        }),
        Op::Sql { query } if has_zone(query) => {
            let of = |input| Select::compile(query, input).ok().map(|select| select.schema());
            of(&step.input) != of(&released)
        }
        _ => false,
    }
}
