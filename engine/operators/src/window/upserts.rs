//! Stops a step with `emit: updates` before an update would leave an outdated row in a sink that upserts.
//!
//! The step has the previous rows of a changed group in its state. Both those and the new ones are run through copies of
//! the filters and projections that lead to the sink, so the check needs no state of its own.

use std::collections::{BTreeMap, HashSet};

use arrow::array::AsArray as _;
use arrow::datatypes::UInt64Type;
use conveyor_model::connector::Registry;
use conveyor_model::plan::{Node, NodeOutput, Plan};
use conveyor_model::runs::{LaterRuns, WriteMode};
use conveyor_model::step::{Op, Step};
use conveyor_model::transform::RemoteStep;
use conveyor_model::windows::{Aggregate, Emit};
use conveyor_model::{Batch, Error, Result};

use super::identity;
use crate::build;
use crate::codes;
use crate::operator::{BuildContext, Emitter, Operator};
use crate::partition::KeyEncoder;

/// The ways from a step to the sinks that upsert its rows.
#[derive(Default)]
pub struct Upserts(Vec<Route>);

struct Route {
    sink: String,
    operators: Vec<Box<dyn Operator>>,
    /// The sink's key, for ranks. A group of an `aggregate` has only one row.
    key: Option<KeyEncoder>,
}

/// What becomes of rows on a route.
#[derive(Default)]
struct Outcome {
    /// The positions of the rows that arrive, and of those that become dead letters.
    arrived: Vec<u64>,
    failed: Vec<u64>,
    keys: Vec<Vec<u8>>,
}

impl Upserts {
    /// The routes from the first step of `node`, if it writes updates.
    pub fn of(plan: &Plan, node: &Node, registry: &Registry, context: &BuildContext<'_>) -> Result<Self> {
        let has_updates = |step: &&Step| step.grouping().is_some_and(|groups| groups.emit == Emit::Updates);
        let first = node.steps.first().filter(has_updates).filter(|step| step.op.incremental().is_none());
        let Some(first) = first.filter(|_| LaterRuns::of(plan) != Some(LaterRuns::Lenient)) else {
            return Ok(Self::default());
        };
        let (mut routes, mut open) = (Vec::new(), vec![(node, node.steps[1..].to_vec())]);
        while let Some((node, steps)) = open.pop() {
            for edge in plan.outputs(node.id).filter(|edge| !edge.carries_dead_letters()) {
                let step = |op, output| Step { op, input: node.schema.clone(), output, ..first.clone() };
                let mut steps = steps.clone();
                steps.extend(edge.when.clone().map(|expr| step(Op::Filter { expr }, node.schema.clone())));
                steps.extend(
                    edge.projection.clone().map(|columns| step(Op::Project { columns }, edge.schema.clone())),
                );
                steps.extend_from_slice(&plan.node(edge.to).steps);
                open.push((plan.node(edge.to), steps));
            }
            let NodeOutput::Sink(sink) = &node.output else { continue };
            let connector = registry.sinks.get(sink.connector.as_str());
            let Some(connector) =
                connector.filter(|of| of.write_mode(&sink.config, sink.delivery) == WriteMode::Upsert)
            else {
                continue;
            };
            let pure = &steps[..steps.iter().take_while(|step| can_repeat(step, context)).count()];
            let key = connector.target_info(&sink.config).key_columns;
            let has_key =
                first.op.keyword() != Aggregate::KEYWORD && pure.len() == steps.len() && !key.is_empty();
            if has_key || pure.iter().any(|step| !matches!(step.op, Op::Project { .. } | Op::Compute { .. }))
            {
                routes.push(Route {
                    sink: sink.name.clone(),
                    operators: pure.iter().map(|step| build(step, context)).collect::<Result<_>>()?,
                    key: has_key.then(|| KeyEncoder::new(&node.schema, &key).ok()).flatten(),
                });
            }
        }
        Ok(Self(routes))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Compares all rows of some groups before and after an update. A new row has the position of the one that it replaces.
    pub(crate) fn check(&mut self, old: &mut Emitter, new: &mut Emitter) -> Result<()> {
        let failed: Vec<u64> = new.take_failed().iter().flat_map(|failed| positions(&failed.rows)).collect();
        let both = [old.take_batches(), new.take_batches()];
        // Several routes can lead to one sink.
        let mut sinks = BTreeMap::<String, [Outcome; 2]>::new();
        for route in &mut self.0 {
            for (rows, outcome) in both.iter().zip(sinks.entry(route.sink.clone()).or_default()) {
                route.run(rows.clone(), outcome)?;
            }
        }
        for (sink, [old, new]) in sinks {
            let present: HashSet<_> = new.arrived.iter().chain(&new.failed).chain(&failed).collect();
            let keys: HashSet<_> = new.keys.iter().collect();
            let (why, help) = if keys.len() < new.keys.len() {
                (
                    "would overwrite another rank",
                    "add `as: place` without `ties`, and make that column part of the sink's key",
                )
            } else if old.keys.is_empty() && old.arrived.iter().any(|row| !present.contains(row)) {
                (
                    "no longer passes a filter, which would leave its previous row",
                    "filter before this step, or when the target is read",
                )
            } else if new.failed.is_empty() && old.keys.iter().any(|key| !keys.contains(key)) {
                (
                    "would leave a row that is no longer in the result",
                    "key the sink by group and rank without `ties`, and filter before this step",
                )
            } else {
                continue;
            };
            return Err(Error::bad_input(
                codes::RESULT_OUTDATED,
                format!("an update {why} in the sink `{sink}`"),
            )
            .help(format!("{help}; `laterRuns: lenient` in `spec` accepts it")));
        }
        Ok(())
    }
}

/// Whether a step can run a second time without asking a server.
fn can_repeat(step: &Step, context: &BuildContext<'_>) -> bool {
    let is_keyed = step.op.lookup().is_some_and(|lookup| context.lookups.keyed(&lookup).is_some());
    !is_keyed && step.op.keyword() != RemoteStep::KEYWORD
}

fn positions(batch: &Batch) -> Vec<u64> {
    identity::columns(batch.origin())[1].as_primitive::<UInt64Type>().values().to_vec()
}

impl Route {
    fn run(&mut self, mut batches: Vec<Batch>, outcome: &mut Outcome) -> Result<()> {
        for operator in &mut self.operators {
            let mut out = Emitter::default();
            while let Some(batch) = batches.pop() {
                operator.on_batch(batch, &mut out)?;
                while operator.has_more() {
                    operator.next_part(&mut out)?;
                }
                if let Some(large) = out.take_given_back() {
                    let half = large.num_rows() / 2;
                    batches.extend([large.slice(0, half), large.slice(half, large.num_rows() - half)]);
                }
            }
            outcome.failed.extend(out.take_failed().iter().flat_map(|failed| positions(&failed.rows)));
            batches = out.take_batches();
        }
        for batch in batches {
            outcome.arrived.extend(positions(&batch));
            if let Some(key) = &self.key {
                outcome.keys.extend(key.encode(batch.rows())?.iter().map(|key| key.data().to_vec()));
            }
        }
        Ok(())
    }
}
