//! Preserves per-key source order for sinks whose target identifies rows by key.

use conveyor_model::step::Partitioning;

use super::Catalog;
use super::flow::{Kind, Vertex};
use crate::codes;
use crate::diagnostic::Diagnostics;
use crate::graph::Graph;

/// The columns by which a sink's input must be partitioned.
pub(crate) fn keys(graph: &Graph, catalog: &Catalog, sink: usize) -> Vec<String> {
    let Some(def) = &graph.sinks[sink].def.connector else { return Vec::new() };
    let connector = catalog.registry.sinks.get(def.name.as_str());
    connector.map(|connector| connector.keeps_together(&def.config)).unwrap_or_default()
}

fn is_serial(graph: &Graph, catalog: &Catalog, sink: usize) -> bool {
    let Some(def) = &graph.sinks[sink].def.connector else { return false };
    catalog.registry.sinks.get(def.name.as_str()).is_some_and(|connector| connector.is_serial(&def.config))
}

/// Whether the source needs a single subtask to preserve order, and the user has not asked for more.
fn needs_one_reader(graph: &Graph, catalog: &Catalog, source: usize) -> bool {
    let def = &graph.sources[source];
    let connector = def.connector.as_ref().and_then(|def| catalog.registry.sources.get(def.name.as_str()));
    def.parallelism.is_none() && connector.is_some_and(|connector| connector.scatters_keys())
}

/// Gives the steps leading to such sinks the parallelism of their input, so that rows are forwarded
/// one-to-one and cannot overtake each other.
pub(crate) fn preserve(flow: &mut [Vertex], graph: &Graph, catalog: &Catalog) {
    let mut ordered = vec![false; flow.len()];
    for v in (0..flow.len()).rev() {
        if let Kind::Sink(sink) = flow[v].kind {
            let serial = is_serial(graph, catalog, sink);
            ordered[v] = serial || !keys(graph, catalog, sink).is_empty();
            if serial {
                flow[v].parallelism = 1;
            }
        }
        if ordered[v] {
            flow[v].inputs.iter().for_each(|port| ordered[port.from] = true);
        }
    }
    for v in (0..flow.len()).filter(|v| ordered[*v]) {
        if matches!(flow[v].kind, Kind::Source(source) if needs_one_reader(graph, catalog, source)) {
            flow[v].parallelism = 1;
        }
        let mut before = flow[v].inputs.iter().map(|port| flow[port.from].parallelism);
        let Some(first) = before.next() else { continue };
        flow[v].parallelism = match &flow[v].kind {
            Kind::Sink(_) => continue,
            // It repartitions by its own keys.
            Kind::Op(op) if op.properties().partitioning != Partitioning::Any => 1,
            _ if flow[v].asked.as_ref().is_some_and(|asked| asked.value == 1) => 1,
            _ if before.all(|other| other == first) => first,
            _ => 1,
        };
    }
}

/// Warns about each step whose own `parallelism` was replaced to keep rows in order.
pub(crate) fn warn_of_overruled(flow: &[Vertex], diags: &mut Diagnostics) {
    for vertex in flow {
        let Some(asked) = vertex.asked.as_ref().filter(|asked| asked.value != vertex.parallelism) else {
            continue;
        };
        let message = format!(
            "the step `{}` gets {} subtask(s) instead of {}, so that its rows stay in order",
            vertex.id, vertex.parallelism, asked.value
        );
        let help = "remove `parallelism`: a merge by event time before the step, or a sink with keys after it, needs the order";
        diags.warning(codes::PARALLELISM_IGNORED, &asked.at, message, help.to_owned());
    }
}
