//! Checks the steps that follow changes, and tells them about their plan (ADR 44).

use std::collections::BTreeSet;

use conveyor_model::changes::{self, CHANGE};
use conveyor_model::plan::{Mode, Plan};
use conveyor_model::relational::{CONSOLIDATE, Incremental, KEEPS_PREVIOUS, OVER, SORT, TABLE};
use conveyor_model::results::changing;
use conveyor_model::step::Op;
use conveyor_model::transform::RemoteStep;
use serde_json::json;

use super::Catalog;
use super::changes::is_stream;
use super::flow::{Kind, Vertex, upstream};
use super::results::drops_rows;
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::graph::Graph;
use crate::steps::context::output::columns_of;
use crate::steps::windowed::refuse_on_changes;

pub(super) fn check(flow: &[Vertex], graph: &Graph, catalog: &Catalog, diags: &mut Diagnostics) {
    let following = || flow.iter().filter(|vertex| vertex.has_changes || vertex.is(CONSOLIDATE));
    let plain = |vertex: &Vertex| {
        Vec::from_iter(vertex.inputs.iter().filter(|port| !flow[port.from].has_changes).cloned())
    };
    let can_recompute = following().all(|vertex| vertex.is(TABLE) || plain(vertex).is_empty());
    for vertex in following() {
        let (plain, at) = (plain(vertex), &vertex.at);
        let earlier = upstream(flow, &plain, |_| true);
        if graph.mode == Mode::Job
            && let Some(step) = earlier.iter().map(|v| &flow[*v]).find(|of| of.windowed().is_some())
        {
            let message = format!(
                "the results of `{}` would be combined with changes, but a later run could not retract them",
                step.id
            );
            diags.error_help(
                codes::NOT_ON_CHANGES,
                at,
                message,
                "put a `table` step directly after each of its sources".to_owned(),
            );
        }
        if vertex.is(TABLE) && earlier.iter().any(|v| is_stream(&flow[*v], graph, catalog)) {
            check_table(vertex, &earlier, flow, diags);
        }
        let Some(op) = vertex.op().filter(|_| plain.len() < vertex.inputs.len()) else { continue };
        let is_refreshed = op
            .lookup_table()
            .and_then(|table| graph.lookups.get(table))
            .map(|lookup| lookup.refresh_ms.is_some());
        match op.keyword() {
            SORT | OVER => refuse_on_changes(
                &format!("`{}`", op.keyword()),
                "use `top`, a rank with a limit or a join with an aggregate; or do it when the target is read",
                at,
                diags,
            ),
            TABLE => refuse_on_changes("a second `table`", "remove it", at, diags),
            RemoteStep::KEYWORD => refuse_on_changes(
                "a step with your own code",
                "put it before the `table` step, since a retraction must get the same result as its row",
                at,
                diags,
            ),
            _ if is_refreshed.is_some_and(|is_refreshed| is_refreshed || !can_recompute) => {
                refuse_on_changes(
                    "a lookup that can change",
                    "look the rows up before they become changes, or join with a source that has a `table` step",
                    at,
                    diags,
                );
            }
            keyword if op.is_stateful() && !vertex.is_incremental() => refuse_on_changes(
                &format!("`{keyword}`"),
                "use DISTINCT, or `top` with `limit: 1`",
                at,
                diags,
            ),
            _ => {}
        }
    }
}

/// A `table` needs all changes of its rows.
fn check_table(table: &Vertex, earlier: &[usize], flow: &[Vertex], diags: &mut Diagnostics) {
    for vertex in earlier.iter().map(|v| &flow[*v]).chain([table]) {
        let Some(input) = vertex.inputs.first().map(|port| &flow[port.from].schema) else { continue };
        let tests_values = |sql: &String| {
            columns_of(sql, input).iter().any(|column| column != CHANGE && column != changes::TABLE)
        };
        let loses_changes = match vertex.op() {
            _ if vertex.is(TABLE) => false,
            _ if input.index_of(CHANGE).is_ok() && vertex.schema.index_of(CHANGE).is_err() => true,
            Some(Op::Filter { expr }) => tests_values(expr),
            op => op.is_some_and(|op| op.is_stateful() || drops_rows(op, input)),
        };
        if loses_changes || vertex.inputs.iter().filter_map(|port| port.when.as_ref()).any(tests_values) {
            let message = format!(
                "this would hide updates or deletes from `{}`, which would then keep outdated rows",
                table.id
            );
            let help =
                "move it after the `table` step; before that, keep `_change`, and filter only by `_table`";
            diags.error_help(codes::NOT_ON_CHANGES, &vertex.at, message, help.to_owned());
        }
    }
}

/// Fills in the [`Incremental`] of each step.
pub(super) fn store(plan: &mut Plan, flow: &[Vertex], graph: &Graph, catalog: &Catalog) {
    let nodes = changing(plan);
    let mut common = Incremental::default();
    common.version = version(plan, catalog);
    common.always_recomputes =
        nodes.iter().flat_map(|node| &plan.node(*node).steps).any(|step| step.op.lookup().is_some());
    for step in
        plan.nodes.iter_mut().flat_map(|node| &mut node.steps).filter(|step| step.op.incremental().is_some())
    {
        let inputs = flow.iter().find(|vertex| vertex.id == step.id).map_or(&[][..], |vertex| &vertex.inputs);
        let sources = upstream(flow, inputs, |_| true).into_iter().filter_map(|v| {
            if let Kind::Source(source) = flow[v].kind {
                graph.sources[source].connector.as_ref()
            } else {
                None
            }
        });
        let mut own = common;
        own.has_retractions = inputs.iter().any(|port| flow[port.from].has_changes);
        own.has_one_log = matches!(Vec::from_iter(sources)[..], [only]
            if catalog.registry.sources.get(only.name.as_str()).and_then(|of| of.replica_support()).is_some_and(|of| of.has_one_log()));
        step.op.set(Incremental::SETTING, own);
    }
}

/// A hash of what decides the results, apart from the input. Parallelism and limits do not.
fn version(plan: &Plan, catalog: &Catalog) -> i64 {
    let (nodes, mut parts) = (changing(plan), BTreeSet::new());
    for node in nodes.iter().map(|node| plan.node(*node)) {
        let last = |node| {
            plan.node(node).steps.iter().rfind(|step| !step.id.ends_with(".columns")).map(|step| &step.id)
        };
        let mut inputs = Vec::from_iter(
            plan.inputs(node.id)
                .filter(|edge| nodes.contains(&edge.from))
                .map(|edge| (last(edge.from), edge.when.as_ref())),
        );
        for step in node.steps.iter().filter(|step| !step.id.ends_with(".columns")) {
            let mut settings = if let Op::Extension(extension) = &step.op {
                extension.settings.clone()
            } else {
                json!(step.op)
            };
            for ignored in ["/retention", "/grouping/retention", &format!("/{KEEPS_PREVIOUS}")] {
                settings.pointer_mut(ignored).map(serde_json::Value::take);
            }
            settings.sort_all_objects();
            let columns = step.folds_rows().then(|| crate::types::schema_names(&step.input));
            parts.insert(
                json!([
                    step.id,
                    std::mem::replace(&mut inputs, vec![(Some(&step.id), None)]),
                    settings,
                    columns
                ])
                .to_string(),
            );
        }
        parts.extend(node.steps.is_empty().then(|| json!([node.name, inputs]).to_string()));
        let sinks = plan
            .outputs(node.id)
            .filter(|edge| !edge.carries_dead_letters())
            .filter_map(|edge| plan.node(edge.to).sink());
        parts.extend(sinks.filter_map(|sink| {
            catalog.registry.sinks.get(sink.connector.as_str())?.target_info(&sink.config).description
        }));
    }
    // JSON clients read it exactly.
    (conveyor_model::hash::fnv1a(String::from_iter(parts).into_bytes()) >> 11) as i64
}
