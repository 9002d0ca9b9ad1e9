//! Finds the dialect and the time zone of a pipeline, and stores what a running plan needs of them.

use conveyor_expr::dialect::{Dialect, Zone, clock};
use conveyor_model::facts::{SchemaFact, SqlDialect};
use conveyor_model::plan::{Mode, Plan};
use conveyor_model::results::SourceTable;

use super::Catalog;
use super::flow::{Kind, Vertex};
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::graph::Graph;

pub(super) fn of(graph: &Graph, catalog: &Catalog) -> Dialect {
    let mut tables = catalog.sources.values().flat_map(|found| SourceTable::all(&found.schema));
    let default = if tables.any(|table| !table.queried_as.is_empty()) {
        SqlDialect::Postgres
    } else {
        SqlDialect::DuckDb
    };
    let sql = graph.settings.dialect.unwrap_or(default);
    let zone = match &graph.time_zone {
        Some(name) if !graph.settings.zone_follows_source => Zone::named(&name.value),
        _ => zone_of_sources(catalog),
    };
    Dialect { zone, has_clock: graph.mode == Mode::Job, ..Dialect::from(sql) }
}

fn zone_of_sources(catalog: &Catalog) -> Zone {
    let mut names = Vec::from_iter(
        catalog.sources.values().filter_map(|found| SchemaFact::DATABASE_ZONE.get(&found.schema)),
    );
    names.dedup_by_key(|name| Zone::named(name));
    match &names[..] {
        [] => Zone::Utc,
        // PostgreSQL counts such an offset westwards.
        [only] if !only.starts_with(['+', '-']) => Zone::named(only),
        _ => Zone::Unclear(format!(
            "this depends on the time zone, and the sources have {}",
            names.join(" and ")
        )),
    }
}

/// Reports an unknown zone, and `now()` where a later run would have to repeat the value of an earlier one.
pub(super) fn check(flow: &[Vertex], graph: &Graph, catalog: &Catalog, diags: &mut Diagnostics) {
    if let Some(name) = graph.time_zone.as_ref().filter(|_| !graph.settings.zone_follows_source)
        && let Err(error) = Zone::named(&name.value).check()
    {
        diags.error_help(error.code, &name.at, error.message, error.help);
    }
    let outlasts_run = |vertex: &&Vertex| {
        vertex.inputs.iter().any(|port| flow[port.from].has_changes && clock::is_used(&port.when))
            || matches!(&vertex.kind, Kind::Op(op) if (vertex.has_changes || op.properties().stateful) && clock::is_used(op))
    };
    if !crate::rebuild::is_wanted(graph, &catalog.registry)
        && let Some(vertex) = flow.iter().find(outlasts_run)
    {
        let why = "this result is kept for later runs, in which now() and current_date have other values";
        diags.error_help(
            codes::CONFLICTING_KEYS,
            &vertex.at,
            why,
            "set `laterRuns: rebuild`, or apply the condition when you read the target".to_owned(),
        );
    }
}

pub(super) fn store(plan: &mut Plan, graph: &Graph, catalog: &Catalog, notes: &mut Vec<String>) {
    let dialect = of(graph, catalog);
    let mut steps = plan.nodes.iter().flat_map(|node| &node.steps);
    let uses_run_start = steps.any(|step| clock::is_used(&step.op))
        || plan.edges.iter().any(|edge| clock::is_used(&edge.when));
    plan.facts.dialect = dialect.sql();
    plan.facts.uses_run_start = uses_run_start;
    if let Zone::Named(name) = &dialect.zone {
        plan.facts.zone = Some(name.to_string());
        notes.push(format!("SQL and windows have the days of the time zone {name}"));
    }
}
