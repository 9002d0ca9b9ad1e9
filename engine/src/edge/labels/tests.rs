//! Row identities after each node of random plans, with records divided among batches and subtasks.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema};
use conveyor_model::plan::Mode;
use conveyor_model::step::{Flatten, NamedExpr};
use proptest::prelude::*;

use super::*;
use crate::lookups::LookupTables;
use crate::operator::{BuildContext, Emitter};
use crate::operators::build;
use crate::state::MemoryBudget;
use crate::testing::plans::plan;
use crate::testing::stores::NoSecrets;
use crate::testing::{ManualClock, numbers, schema};

/// The steps of a node, its edge from the previous one, and a further input.
type Stage = (Vec<u8>, bool, Option<prop::sample::Index>);

fn steps(kind: u8) -> Vec<Step> {
    let step = |op, input, output| Step { id: "step".into(), name: "step".into(), op, input, output };
    let sql = |query: &str| vec![step(Op::Sql { query: query.into() }, schema(), schema())];
    match kind {
        0 => sql("SELECT UNNEST([id, id + 1]) AS id, t FROM input"),
        1 => sql("SELECT id, t FROM input WHERE id % 3 > 0"),
        _ => {
            let list = Field::new("id", DataType::new_list(DataType::Int64, true), true);
            let lists = Arc::new(Schema::new(vec![list, schema().field(1).clone()]));
            let columns = vec![NamedExpr { name: "id".into(), expr: "[id, id]".into() }];
            let explode = Op::Flatten(Flatten::Explode { column: "id".into() });
            vec![step(Op::Compute { columns }, schema(), lists.clone()), step(explode, lists, schema())]
        }
    }
}

fn planned(stages: &[Stage]) -> Plan {
    let mut plan = plan(Mode::Job);
    let mut last = plan.source("in", 2, None);
    for (kinds, shuffles, other) in stages {
        let node = plan.stage("stage", 2, Vec::new());
        plan.0.nodes[node.0 as usize].steps = kinds.iter().copied().flat_map(steps).collect();
        plan.edge(last, node, if *shuffles { Partition::RoundRobin } else { Partition::Forward });
        if let Some(other) = other {
            plan.edge(NodeId(other.index(node.0 as usize) as u32), node, Partition::Forward);
        }
        last = node;
    }
    let sink = plan.sink("out", 2);
    plan.edge(last, sink, Partition::Forward);
    let NodeOutput::Sink(sink) = &mut plan.0.nodes[sink.0 as usize].output else { unreachable!() };
    sink.delivery = Delivery::AtLeastOnce;
    plan.0
}

fn through(node: &Node, batches: Vec<Batch>) -> Vec<Batch> {
    let (lookups, clock, room) =
        (&LookupTables::default(), Arc::new(ManualClock::default()), MemoryBudget::default());
    let context = BuildContext { subtask: 0, parallelism: 1, lookups, secrets: &NoSecrets, clock, room };
    node.steps.iter().fold(batches, |batches, step| {
        let (mut operator, mut out) = (build(step, &context).unwrap(), Emitter::default());
        batches.into_iter().for_each(|batch| operator.on_batch(batch, &mut out).unwrap());
        out.take_batches()
    })
}

/// The output of each node's two subtasks, if edges carry at most `size` rows at a time.
fn run(plan: &Plan, size: usize) -> Vec<[Vec<Batch>; 2]> {
    let labels = Labels::of(plan);
    let mut outputs = vec![["a", "b"].map(|split| vec![numbers("in", split, 0..2)])];
    for node in &plan.nodes[1..] {
        let mut inputs = [Vec::new(), Vec::new()];
        for (index, edge) in plan.edges.iter().enumerate().filter(|(_, edge)| edge.to == node.id) {
            for (from, batches) in outputs[edge.from.0 as usize].iter().enumerate() {
                let parts = batches.iter().flat_map(|batch| {
                    (0..batch.num_rows())
                        .step_by(size)
                        .map(move |at| batch.slice(at, size.min(batch.num_rows() - at)))
                });
                for (turn, part) in parts.enumerate() {
                    let part = labels.0.get(&index).into_iter().fold(part, |part, label| label.put_on(part));
                    inputs[if edge.partition == Partition::Forward { from } else { turn % 2 }]
                        .push((turn, part));
                }
            }
        }
        outputs.push(inputs.map(|mut parts| {
            parts.sort_by_key(|(turn, _)| *turn);
            through(node, parts.into_iter().map(|(_, part)| part).collect())
        }));
    }
    outputs
}

fn identities(batches: &[Batch]) -> Vec<RowRef> {
    let mut all: Vec<_> =
        batches.iter().flat_map(|batch| (0..batch.num_rows()).map(|row| batch.origin().get(row))).collect();
    all.sort();
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn identities_are_unique_after_every_step_and_do_not_depend_on_batches(
        stages in prop::collection::vec((prop::collection::vec(0..3_u8, 0..3), any::<bool>(), any::<Option<prop::sample::Index>>()), 1..4),
        size in 1..6_usize,
    ) {
        let plan = planned(&stages);
        for (small, whole) in run(&plan, size).iter().zip(run(&plan, 1000)) {
            let all = identities(&small.concat());
            prop_assert!(all.is_sorted_by(|a, b| a < b), "{:?}", all);
            prop_assert_eq!(all, identities(&whole.concat()));
            let letters: Vec<_> = whole.concat().into_iter().map(removed).collect();
            prop_assert!(identities(&letters).iter().all(|row| ["a", "b"].contains(&&*row.split)));
        }
    }
}
