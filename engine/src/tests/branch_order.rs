//! A sink with a key gets the rows of a source in their order, although they take branches of different speed.

use std::sync::Arc;

use conveyor_epoch::End;
use conveyor_model::plan::{Delivery, Mode, NodeOutput, Partition, Plan, SinkPlan};
use conveyor_model::{NodeId, TaskId, level};
use proptest::prelude::*;

use crate::branch_order::BranchOrder;
use crate::testing::paused::{RuntimeClock, paused};
use crate::testing::plans::{World, plan};
use crate::testing::service::{Fate, Service};

const SINK: NodeId = NodeId(3);

fn sink(plan: &mut Plan) -> &mut SinkPlan {
    let NodeOutput::Sink(sink) = &mut plan.nodes[SINK.0 as usize].output else { panic!("it is the sink") };
    sink
}

/// Each row goes through a slow service, and also through a branch without steps.
fn diamond(interval_ms: u64) -> Plan {
    let mut plan = plan(Mode::Job);
    let source = plan.source("src", 1, None);
    let branches = [plan.stage("slow", 1, vec![Service::step()]), plan.stage("fast", 1, Vec::new())];
    plan.sink("out", 1);
    for branch in branches {
        plan.edge(source, branch, Partition::Forward);
        plan.edge(branch, SINK, Partition::Forward);
    }
    sink(&mut plan.0).config = serde_json::json!({"key": "id"});
    Plan { checkpoint_interval_ms: interval_ms, ..plan.0 }
}

#[test]
fn rows_are_numbered_and_held_only_where_their_order_matters_and_they_can_wait() {
    let registry = World::new(0, 0, 1).components().registry;
    let is_sorted = |level, edit: fn(&mut Plan)| {
        let mut plan = diamond(100);
        edit(&mut plan);
        let order = BranchOrder::of(&plan, &registry, level);
        let is_numbered = order.numbering(TaskId { node: NodeId(0), subtask: 0 }).is_some();
        assert_eq!(order.rows_to_sort(SINK).is_some(), is_numbered);
        is_numbered
    };
    assert!(is_sorted(level::SIXTH, |_| {}));
    assert!(is_sorted(level::SIXTH, |plan| plan.mode = Mode::Streaming));
    assert!(!is_sorted(level::FIFTH, |_| {}));
    assert!(!is_sorted(level::SIXTH, |plan| sink(plan).config = serde_json::Value::Null));
    assert!(!is_sorted(level::SIXTH, |plan| sink(plan).delivery = Delivery::AtLeastOnce));
    assert!(!is_sorted(level::SIXTH, |plan| plan.edges.truncate(3)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_order_holds_through_kills_drains_and_refused_epochs(
        stops in prop::collection::vec((1..300u64, any::<bool>(), 0..2u32), 0..4),
        interval_ms in prop::sample::select(vec![15, 10_000]),
        batch in 1..40i64,
    ) {
        const ROWS: i64 = 150;
        let applied = paused(async {
            let (mut world, plan) = (World::new(2, ROWS, batch), diamond(interval_ms));
            world.clock = Arc::new(RuntimeClock::new());
            world.service.0.lock().fate = |id| Fate::Copies(id as usize % 3);
            for &(after_ms, is_killed, refusals) in &stops {
                world.target("out", |target| target.prepare_down = refusals);
                let run = world.start(&plan).await;
                run.rest(after_ms).await;
                if is_killed { run.kill().await } else { drop(run.end().await.unwrap()) }
            }
            assert!(matches!(world.start(&plan).await.ended().await, Ok(End::Finished)));
            std::mem::take(&mut world.targets.lock().get_mut("out").unwrap().applied)
        });
        let of_split = Vec::from_iter((0..ROWS).flat_map(|id| vec![id; 1 + id as usize % 3]));
        prop_assert_eq!(applied, of_split.repeat(2));
    }
}
