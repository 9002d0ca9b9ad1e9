//! What `aggregate`, `top` and `join` require of the tasks upstream of them, derived from the plan.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use arrow::datatypes::DataType;
use conveyor_model::changes::Migration;
use conveyor_model::connector::Registry;
use conveyor_model::plan::{Delivery, Edge, Mode, Node, NodeInput, NodeOutput, Partition, Plan, Port};
use conveyor_model::relational::TABLE;
use conveyor_model::replica::{applies_changes, copied_source};
use conveyor_model::runs::{WriteMode, write_mode};
use conveyor_model::step::{Op, Step};
use conveyor_model::windows::{Grouping, Join, TimeCondition};
use conveyor_model::{NodeId, TaskId};
use serde::de::DeserializeOwned;

use crate::edge::watermarks::Upstream;

/// The settings of a node's first step, if it has this keyword. Unreadable ones are reported when the step is built.
pub(crate) fn settings<T: DeserializeOwned>(node: &Node, keyword: &str) -> Option<T> {
    match &node.steps.first()?.op {
        Op::Extension(extension) if extension.keyword == keyword => extension.settings().ok(),
        _ => None,
    }
}

/// Whether the watermark closes windows of a node and makes its rows late.
pub(crate) fn has_windows(node: &Node) -> bool {
    let closes = |grouping: Grouping| grouping.window.is_some() && grouping.retention.by_watermark;
    node.steps.first().and_then(Step::grouping).is_some_and(closes) || joins_by_time(node)
}

/// As [`has_windows`], for joins only.
pub(crate) fn joins_by_time(node: &Node) -> bool {
    settings(node, Join::KEYWORD)
        .is_some_and(|join: Join| join.times.is_some() && join.retention.by_watermark)
}

fn is_as_of(node: &Node) -> bool {
    let times = settings(node, Join::KEYWORD).and_then(|join: Join| join.times);
    times.is_some_and(|times| matches!(times.condition, TimeCondition::AsOf { .. }))
}

/// For an as-of join of a stream, the longest `idleTimeout` among the sources of its right input.
pub(crate) fn timeout_of_versions(plan: &Plan, task: TaskId) -> Option<Duration> {
    let node = plan.node(task.node);
    if plan.mode != Mode::Streaming || !is_as_of(node) || !joins_by_time(node) {
        return None;
    }
    let right = upstream(plan, task).into_iter().filter(|channel| channel.port == Port::Right);
    let timeout = |source: TaskId| plan.node(source.node).source()?.event_time.as_ref()?.idle_timeout_ms;
    right.flat_map(|channel| channel.sources).filter_map(timeout).max().map(Duration::from_millis)
}

/// Whether all that a source's watermark decides is when as-of joins have enough of its rows as their right input.
pub(crate) fn feeds_only_versions(plan: &Plan, from: NodeId) -> bool {
    reaches(plan, from, has_windows)
        && plan.outputs(from).filter(|edge| reaches(plan, edge.to, has_windows)).all(|edge| {
            match plan.node(edge.to) {
                node if has_windows(node) => is_as_of(node) && edge.port() == Port::Right,
                node => feeds_only_versions(plan, node.id),
            }
        })
}

/// The column by which a node merges the partitions of topics before its sink, if readers see the order of that sink's rows.
///
/// No choice of column can change the order of a partition. So the only timestamp stands for an event time that a step has renamed.
pub(crate) fn time_order(plan: &Plan, node: &Node, registry: &Registry) -> Option<String> {
    let sink = node.sink().filter(|sink| sink.delivery == Delivery::ExactlyOnce)?;
    let is_read_in_order =
        registry.sinks.get(sink.connector.as_str())?.descriptor().abilities.is_read_in_order;
    if !is_read_in_order || plan.mode != Mode::Streaming || node.parallelism > 1 {
        return None;
    }
    let mut names = Vec::new();
    for before in plan.nodes.iter().filter(|before| reaches(plan, before.id, |other| other.id == node.id)) {
        if before.steps.iter().any(|step| step.op.is_stateful() && !matches!(step.op, Op::Dedupe(_))) {
            return None;
        }
        if let Some(source) = before.source() {
            let abilities = registry.sources.get(source.connector.as_str())?.descriptor().abilities;
            (abilities.reads_records)(&source.config)?;
            names.push(&source.event_time.as_ref()?.column);
        }
    }
    let times =
        node.schema.fields().iter().filter(|field| matches!(field.data_type(), DataType::Timestamp(..)));
    let times = Vec::from_iter(times.map(|field| field.name()));
    let only = times.first().filter(|_| times.len() == 1);
    times.iter().find(|name| names.contains(name)).or(only).map(|name| (*name).clone())
}

/// Whether the node `from`, or one downstream of it, is `wanted`.
pub(crate) fn reaches(plan: &Plan, from: NodeId, wanted: impl Fn(&Node) -> bool) -> bool {
    // Nodes are in topological order, so none is visited twice.
    let mut open = BTreeSet::from([from]);
    while let Some(node) = open.pop_first() {
        if wanted(plan.node(node)) {
            return true;
        }
        open.extend(plan.outputs(node).map(|edge| edge.to));
    }
    false
}

/// The key columns of the sinks that apply a node's changes to tables. `None` without such a sink, or with a step that would count them.
/// Empty if a sink does not name its key, a step may compute it, or a `table` step applies them.
pub(crate) fn applied_by(plan: &Plan, from: NodeId, registry: &Registry) -> Option<Vec<String>> {
    if reaches(plan, from, |node| node.steps.iter().any(|step| step.op.keyword() == TABLE)) {
        return Some(Vec::new());
    }
    let keys = Vec::from_iter(plan.nodes.iter().filter_map(|node| match &node.output {
        NodeOutput::Sink(sink)
            if applies_changes(node, registry) && reaches(plan, from, |other| other.id == node.id) =>
        {
            Some(registry.sinks.get(sink.connector.as_str())?.target_info(&sink.config).key_columns)
        }
        _ => None,
    }));
    let is_counted = || reaches(plan, from, |node| node.steps.iter().any(|step| step.folds_rows()));
    let only_passes = |op: &Op| matches!(op, Op::Filter { .. } | Op::RateLimit { .. } | Op::Validate { .. });
    let are_unknown = || {
        keys.iter().any(Vec::is_empty)
            || reaches(plan, from, |node| !node.steps.iter().all(|step| only_passes(&step.op)))
    };
    (!keys.is_empty() && !is_counted()).then(|| if are_unknown() { Vec::new() } else { keys.concat() })
}

/// Whether the last row of a key wins in a node: it has a sink with a key, or begins with a `table` step.
pub(crate) fn applies_rows_by_key(plan: &Plan, node: &Node, registry: &Registry) -> bool {
    let has_key = node.sink().is_some_and(|sink| {
        let connector = registry.sinks.get(sink.connector.as_str());
        connector.is_some_and(|connector| !connector.target_info(&sink.config).key_columns.is_empty())
    });
    has_key
        || applies_changes(node, registry)
        || write_mode(plan, node, registry) == Some(WriteMode::Upsert)
        || node.steps.first().is_some_and(|step| step.op.keyword() == TABLE)
}

/// What the sinks of a source need when one of its tables is altered. They must agree, and get its rows unchanged.
pub(crate) fn migration(plan: &Plan, from: NodeId, registry: &Registry) -> Migration {
    let sinks = plan.sinks().filter(|(node, _)| {
        reaches(plan, from, |other| other.id == node.id)
            && !plan.inputs(node.id).all(Edge::carries_dead_letters)
    });
    let needs = sinks.map(|(node, sink)| {
        copied_source(plan, node)?;
        Some(registry.sinks.get(sink.connector.as_str())?.replica_support()?.migration(&sink.config))
    });
    needs.reduce(|one, other| one.filter(|_| one == other)).flatten().unwrap_or_default()
}

/// The tasks that send to a subtask on an edge.
pub(crate) fn senders(plan: &Plan, edge: &Edge, subtask: u32) -> impl Iterator<Item = TaskId> {
    let subtasks: Range<u32> = match edge.partition {
        Partition::Forward => subtask..subtask + 1,
        _ => 0..plan.node(edge.from).parallelism,
    };
    subtasks.map(|subtask| TaskId { node: edge.from, subtask })
}

/// The source tasks from whose watermarks that of a task follows.
fn sources(plan: &Plan, task: TaskId) -> BTreeSet<TaskId> {
    let (mut open, mut sources) = (BTreeSet::from([task]), BTreeSet::new());
    while let Some(task) = open.pop_last() {
        if matches!(plan.node(task.node).input, NodeInput::Source(_)) {
            sources.insert(task);
        }
        open.extend(plan.inputs(task.node).flat_map(|edge| senders(plan, edge, task.subtask)));
    }
    sources
}

/// The names of the source nodes whose rows reach a node.
pub(crate) fn source_names(plan: &Plan, node: NodeId) -> BTreeSet<String> {
    sources(plan, TaskId { node, subtask: 0 }).iter().map(|task| plan.node(task.node).name.clone()).collect()
}

/// Whether the watermark of one input could close windows of a node ahead of another input.
pub(crate) fn has_windows_over_inputs(plan: &Plan, node: &Node) -> bool {
    joins_by_time(node) || has_windows(node) && source_names(plan, node.id).len() > 1
}

/// What is upstream of each channel of a task, in the order of edges and then of senders.
pub(crate) fn upstream(plan: &Plan, task: TaskId) -> Vec<Upstream> {
    let (is_grouped, is_join) = (reaches(plan, task.node, has_windows), joins_by_time(plan.node(task.node)));
    let times_out = |task: &TaskId| match &plan.node(task.node).input {
        NodeInput::Source(source) => {
            source.event_time.as_ref().is_some_and(|time| time.idle_timeout_ms.is_some())
        }
        NodeInput::Edges => false,
    };
    let channel = |port: Port, sender| {
        let sources = if is_grouped { sources(plan, sender) } else { BTreeSet::new() };
        Upstream { port, holds_when_idle: is_join && !sources.iter().all(times_out), sources }
    };
    let of_edge =
        |edge| senders(plan, edge, task.subtask).map(move |sender| channel(Edge::port(edge), sender));
    plan.inputs(task.node).flat_map(of_edge).collect()
}

/// Whether the watermark of a node with windows can pass that of an idle sender.
pub(crate) fn passes_idle_senders(plan: &Plan, node: NodeId) -> bool {
    upstream(plan, TaskId { node, subtask: 0 }).windows(2).any(|pair| pair[0].sources != pair[1].sources)
}

/// The largest credit window of a channel, so that the channels of these tasks together take at most `memory_bytes`.
pub(crate) fn largest_window<'t>(
    plan: &Plan,
    tasks: impl IntoIterator<Item = &'t TaskId>,
    memory_bytes: u64,
) -> u64 {
    let senders = |edge: &conveyor_model::plan::Edge| match edge.partition {
        conveyor_model::plan::Partition::Forward => 1,
        _ => u64::from(plan.node(edge.from).parallelism),
    };
    let channels: u64 = tasks.into_iter().flat_map(|task| plan.inputs(task.node)).map(senders).sum();
    (memory_bytes / channels.max(1)).max(conveyor_model::credit::FIRST_WINDOW)
}

#[cfg(test)]
mod tests {
    use conveyor_epoch::testing::PlanBuilder;
    use conveyor_model::credit::FIRST_WINDOW;
    use conveyor_model::plan::{Mode, Partition};

    use super::*;

    #[test]
    fn the_channels_into_a_process_share_its_memory() {
        let mut plan = PlanBuilder::new(Mode::Streaming, crate::testing::schema());
        let (source, sink) = (plan.source("in", 64, None), plan.sink("out", 64));
        plan.edge(source, sink, Partition::Hash(vec!["id".to_owned()]));
        let half = Vec::from_iter((0..32).map(|subtask| TaskId { node: sink, subtask }));
        assert_eq!(largest_window(&plan.0, &half, 2 << 30), 1 << 20);
        assert_eq!(largest_window(&plan.0, &half, 1 << 20), FIRST_WINDOW);
    }
}
