//! Estimates a plan's memory use, well enough to detect a machine that is too small.

use std::collections::BTreeSet;

use conveyor_model::connector::Registry;
use conveyor_model::plan::{NodeInput, NodeOutput, Plan};
use conveyor_model::sink::Held;

use super::Machine;

/// The program itself, its log, and planning.
const BASE: u64 = 96 << 20;
/// A source's read-ahead, and the rows from which it builds batches.
const SOURCE: u64 = 8 << 20;
/// Rows queued before and after a task.
const TASK: u64 = 2 << 20;

/// Bytes that a plan's tasks may hold at once, excluding data-dependent lookup tables and `dedupe` keys.
fn need(plan: &Plan, registry: &Registry) -> u64 {
    let nodes = plan.nodes.iter().map(|node| {
        let input = if matches!(node.input, NodeInput::Source(_)) { SOURCE } else { 0 };
        let output = held(&node.output, registry).bytes;
        let steps = node.steps.iter().map(|step| step.op.properties().memory_bytes);
        let one = TASK + input + output + steps.sum::<u64>();
        one.saturating_mul(u64::from(node.parallelism))
    });
    nodes.fold(BASE, u64::saturating_add)
}

fn held(output: &NodeOutput, registry: &Registry) -> Held {
    let NodeOutput::Sink(sink) = output else { return Held::default() };
    registry
        .sinks
        .get(sink.connector.as_str())
        .map(|connector| connector.target_info(&sink.config).memory_estimate)
        .unwrap_or_default()
}

/// Warns if the plans together may need more memory than is available, and says how to reduce it.
pub(crate) fn warning<'a>(
    plans: impl IntoIterator<Item = &'a Plan>,
    registry: &Registry,
    machine: &Machine,
) -> Option<String> {
    let (mut all, mut settings) = (BASE, BTreeSet::new());
    for plan in plans {
        all = all.saturating_add(need(plan, registry).saturating_sub(BASE));
        settings.extend(plan.nodes.iter().filter_map(|node| held(&node.output, registry).setting));
    }
    let there = machine.memory();
    (all > there.bytes).then(|| {
        let settings: String = settings.iter().map(|name| format!(", or `{name}` of its sinks")).collect();
        format!(
            "this may need about {} MiB of memory, and {} allows {} MiB: lower `parallelism` (or `--parallelism`){settings}",
            all >> 20,
            there.by,
            there.bytes >> 20
        )
    })
}
