//! Semantics-preserving rewrites: remove pass-through vertices, share identical steps over the same input,
//! and push filters down into the source that they directly follow.

use std::collections::BTreeMap;

use conveyor_expr::Expr;
use conveyor_model::predicate::{OptionalConditions, Predicate};
use conveyor_model::source::Pushdown;
use conveyor_model::step::Op;

use super::Catalog;
use super::flow::{Kind, Port, Vertex, consumers};
use crate::graph::Graph;

pub(crate) struct Optimized {
    pub(crate) flow: Vec<Vertex>,
    /// By the id of a source's vertex.
    pub(crate) predicates: BTreeMap<String, Predicate>,
}

/// Applies all rewrites, ordered so that each can exploit the previous ones.
pub(crate) fn optimize(flow: Vec<Vertex>, graph: &Graph, catalog: &Catalog) -> Optimized {
    let flow = remove_passes(flow);
    let flow = merge_equal(super::shared_scans::separate(flow, graph, catalog));
    let mut flow = remove_unused(flow);
    let mut predicates = BTreeMap::new();
    let is_rebuild = crate::rebuild::is_wanted(graph, &catalog.registry);
    for v in 0..flow.len() {
        if let Kind::Source(source) = flow[v].kind {
            let predicate = push_down(&mut flow, v, &graph.sources[source], catalog, is_rebuild);
            predicates.insert(flow[v].id.clone(), predicate);
        }
    }
    let mut flow = remove_unused(remove_passes(flow));
    if graph.is_script() {
        super::small_steps::use_one_subtask(&mut flow, catalog);
    }
    Optimized { flow, predicates }
}

/// Removes vertices that pass one input through unchanged.
fn remove_passes(mut flow: Vec<Vertex>) -> Vec<Vertex> {
    let mut replacement: Vec<usize> = (0..flow.len()).collect();
    for v in 0..flow.len() {
        for port in &mut flow[v].inputs {
            port.from = replacement[port.from];
        }
        if let (Kind::Pass, [Port { from, when: None, .. }]) = (&flow[v].kind, flow[v].inputs.as_slice()) {
            replacement[v] = *from;
        }
    }
    remove_unused(flow)
}

/// Equal steps over equal inputs become one, if they are shareable.
fn merge_equal(mut flow: Vec<Vertex>) -> Vec<Vertex> {
    let mut replacement: Vec<usize> = (0..flow.len()).collect();
    let mut seen: BTreeMap<(String, Vec<Port>, u32), usize> = BTreeMap::new();
    for v in 0..flow.len() {
        for port in &mut flow[v].inputs {
            port.from = replacement[port.from];
        }
        let what = match &flow[v].kind {
            _ if flow[v].capacity.is_some() => continue,
            Kind::Op(op) if op.properties().shareable => format!("{op:?}"),
            Kind::Op(_) | Kind::Source(_) | Kind::Sink(_) => continue,
            Kind::Pass => "pass".to_owned(),
        };
        replacement[v] = *seen.entry((what, flow[v].inputs.clone(), flow[v].parallelism)).or_insert(v);
    }
    flow
}

/// Keeps side effects (sources without columns) and the vertices whose rows reach a sink, and renumbers them.
fn remove_unused(flow: Vec<Vertex>) -> Vec<Vertex> {
    let mut used = vec![false; flow.len()];
    for v in (0..flow.len()).rev() {
        used[v] |= matches!(flow[v].kind, Kind::Sink(_));
        used[v] |= matches!(flow[v].kind, Kind::Source(_)) && flow[v].schema.fields().is_empty();
        if used[v] {
            flow[v].inputs.iter().for_each(|p| used[p.from] = true);
        }
    }
    let mut number = vec![0; flow.len()];
    let mut out: Vec<Vertex> = Vec::with_capacity(flow.len());
    for (v, mut vertex) in flow.into_iter().enumerate().filter(|(v, _)| used[*v]) {
        vertex.inputs.iter_mut().for_each(|p| p.from = number[p.from]);
        number[v] = out.len();
        out.push(vertex);
    }
    out
}

/// Pushes down what a source can apply of the filters directly after it, and removes those it applies
/// exactly.
fn push_down(
    flow: &mut [Vertex],
    source: usize,
    def: &crate::manifest::defs::SourceDef,
    catalog: &Catalog,
    is_rebuild: bool,
) -> Predicate {
    let mut predicate = Predicate::default();
    let how = catalog.sources.get(&def.name.value).map_or(Pushdown::No, |d| d.predicate);
    // With an event time, even rows that a filter later drops affect the watermark and lateness.
    if how == Pushdown::No || def.event_time.is_some() {
        return predicate;
    }
    // Only a rebuild has no state that depends on its steps.
    let local_times = is_rebuild
        && catalog
            .sources
            .get(&def.name.value)
            .is_some_and(|found| OptionalConditions::LocalTimes.are_declared(&found.schema));
    let count = consumers(flow);
    let mut at = source;
    while count[at] == 1 {
        let next = (0..flow.len()).find(|v| flow[*v].inputs.iter().any(|p| p.from == at));
        let Some(next) = next else { break };
        let expr = match (&flow[next].kind, flow[next].inputs.as_slice()) {
            (Kind::Op(Op::Filter { expr }), [Port { when: None, .. }]) => expr.clone(),
            _ => break,
        };
        let Ok(compiled) = Expr::compile_boolean(&expr, &flow[source].schema) else { break };
        let (pushed, rest) =
            if local_times { compiled.pushdown_with_local_times() } else { compiled.pushdown() };
        if pushed.all.is_empty() {
            break;
        }
        predicate.all.extend(pushed.all);
        let whole = rest.is_none();
        if how == Pushdown::Exact {
            flow[next].kind = match rest {
                None => Kind::Pass,
                Some(expr) => Kind::Op(Op::Filter { expr }),
            };
        }
        if !whole {
            break;
        }
        at = next;
    }
    predicate
}
