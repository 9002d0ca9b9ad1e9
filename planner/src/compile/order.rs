//! Preserves per-key source order for sinks whose target identifies rows by key.

use conveyor_model::message::{KEY, complete_column};
use conveyor_model::plan::Mode;
use conveyor_model::relational::TABLE;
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
    connector.map(|connector| connector.target_info(&def.config).key_columns).unwrap_or_default()
}

/// Like [`keys`], for rows with this schema.
pub(crate) fn partitioning(
    graph: &Graph,
    catalog: &Catalog,
    sink: usize,
    schema: &arrow_schema::Schema,
) -> Vec<String> {
    let def = graph.sinks[sink].def.connector.as_ref();
    def.and_then(|def| {
        catalog.registry.sinks.get(def.name.as_str())?.replica_support()?.ordered_by(&def.config, schema)
    })
    .unwrap_or_else(|| keys(graph, catalog, sink))
}

fn is_serial(graph: &Graph, catalog: &Catalog, sink: usize) -> bool {
    let Some(def) = &graph.sinks[sink].def.connector else { return false };
    catalog
        .registry
        .sinks
        .get(def.name.as_str())
        .is_some_and(|connector| connector.target_info(&def.config).serial)
}

fn inherits_keys(sink: &Vertex) -> bool {
    complete_column(&sink.schema).is_some() && sink.schema.index_of(KEY).is_ok()
}

/// Whether the source needs a single subtask to preserve order.
fn scatters(graph: &Graph, catalog: &Catalog, source: usize) -> bool {
    let def = &graph.sources[source];
    let connector = def.connector.as_ref().and_then(|def| catalog.registry.sources.get(def.name.as_str()));
    connector.is_some_and(|connector| connector.capabilities().spreads_keys)
}

/// Gives one subtask to a watched folder whose watermark closes windows. With more, one that has no new file would
/// either hold the watermark back for ever, or let it pass the file that it gets next.
pub(crate) fn read_folders_in_order(
    flow: &mut [Vertex],
    graph: &Graph,
    catalog: &Catalog,
    diags: &mut Diagnostics,
) {
    let mut closes = vec![false; flow.len()];
    for (v, vertex) in flow.iter_mut().enumerate().rev() {
        if closes[v] || vertex.windowed().is_some_and(|step| step.by_watermark()) {
            vertex.inputs.iter().for_each(|port| closes[port.from] = true);
        }
        let Kind::Source(source) = vertex.kind else { continue };
        if closes[v] && graph.mode == Mode::Streaming && scatters(graph, catalog, source) {
            vertex.parallelism = 1;
            if graph.sources[source].parallelism.is_some_and(|asked| asked > 1) {
                let message = format!(
                    "the source `{}` gets one subtask, so that its watermark passes no unread file",
                    vertex.id
                );
                diags.warning(
                    codes::PARALLELISM_IGNORED,
                    &vertex.at,
                    message,
                    "remove its `parallelism`".to_owned(),
                );
            }
        }
    }
}

/// Gives the steps leading to such sinks the parallelism of their input, so that rows are forwarded
/// one-to-one and cannot overtake each other.
pub(crate) fn preserve(flow: &mut [Vertex], graph: &Graph, catalog: &Catalog) {
    let mut ordered = vec![false; flow.len()];
    for v in (0..flow.len()).rev() {
        if let Kind::Sink(sink) = flow[v].kind {
            let serial = is_serial(graph, catalog, sink);
            ordered[v] = serial || inherits_keys(&flow[v]) || !keys(graph, catalog, sink).is_empty();
            if serial {
                flow[v].parallelism = 1;
            }
        }
        // The results of these steps do not depend on the order of their input, and those of a key leave one subtask.
        ordered[v] &= flow[v].windowed().is_none();
        if ordered[v] || flow[v].is(TABLE) {
            flow[v].inputs.iter().for_each(|port| ordered[port.from] = true);
        }
    }
    let needs_one_reader =
        |source: usize| graph.sources[source].parallelism.is_none() && scatters(graph, catalog, source);
    for v in (0..flow.len()).filter(|v| ordered[*v]) {
        if matches!(flow[v].kind, Kind::Source(source) if needs_one_reader(source)) {
            flow[v].parallelism = 1;
        }
        let mut before = flow[v].inputs.iter().map(|port| flow[port.from].parallelism);
        let Some(first) = before.next() else { continue };
        flow[v].parallelism = match &flow[v].kind {
            // The records of a key come from one subtask, and must stay there.
            Kind::Sink(_) if inherits_keys(&flow[v]) && flow[v].parallelism > 1 => first,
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
        if vertex.windowed().is_some() && !vertex.is(TABLE) {
            let message = format!("the step `{}` has no key, so it gets one subtask", vertex.id);
            diags.warning(codes::PARALLELISM_IGNORED, &asked.at, message, "remove `parallelism`".to_owned());
            continue;
        }
        let message = format!(
            "the step `{}` gets {} subtask(s) instead of {}, so that its rows stay in order",
            vertex.id, vertex.parallelism, asked.value
        );
        let help = "remove `parallelism`: a merge by event time before the step, or a sink with keys after it, needs the order";
        diags.warning(codes::PARALLELISM_IGNORED, &asked.at, message, help.to_owned());
    }
}
