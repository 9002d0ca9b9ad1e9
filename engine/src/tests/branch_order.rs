//! A sink with a key gets the rows of a source in their order, although they take branches of different speed.

use std::sync::Arc;
use std::time::Duration;

use conveyor_epoch::End;
use conveyor_model::plan::{Delivery, Mode, NodeInput, NodeOutput, Partition, Plan, SinkPlan};
use conveyor_model::{NodeId, TaskId};
use proptest::prelude::*;
use tokio::time::Instant;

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
fn rows_are_numbered_and_held_only_where_their_order_matters() {
    let registry = World::new(0, 0, 1).components().registry;
    let is_sorted = |edit: fn(&mut Plan)| {
        let mut plan = diamond(100);
        edit(&mut plan);
        let order = BranchOrder::of(&plan, &registry);
        let is_numbered = order.numbering(&plan, TaskId { node: NodeId(0), subtask: 0 }).is_some();
        assert_eq!(order.rows_to_sort(SINK).is_some(), is_numbered);
        is_numbered
    };
    assert!(is_sorted(|_| {}));
    assert!(is_sorted(|plan| plan.mode = Mode::Streaming));
    assert!(!is_sorted(|plan| sink(plan).config = serde_json::Value::Null));
    assert!(is_sorted(|plan| sink(plan).delivery = Delivery::AtLeastOnce));
    assert!(!is_sorted(|plan| plan.edges.truncate(3)));
}

/// A stream of many rows into an at-least-once sink that takes this long for each.
fn slow_sink(row_takes: Duration) -> (World, Plan) {
    let (mut world, mut plan) = (World::new(1, 1_000_000, 1000), diamond(10_000));
    world.clock = Arc::new(RuntimeClock::new());
    world.target("out", |target| target.row_takes = row_takes);
    plan.mode = Mode::Streaming;
    sink(&mut plan).delivery = Delivery::AtLeastOnce;
    (world, plan)
}

#[test]
fn a_slow_at_least_once_sink_is_kept_busy_and_drains_in_time() {
    for row_ms in [10, 1000] {
        paused(async {
            let (world, plan) = slow_sink(Duration::from_millis(row_ms));
            let run = world.start(&plan).await;
            run.rest(120_000).await;
            let began = Instant::now();
            run.end().await.unwrap();
            assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
            let applied = std::mem::take(&mut world.targets.lock().get_mut("out").unwrap().applied);
            assert!(applied.is_sorted() && applied.len() as u64 > 100_000 / row_ms, "{}", applied.len());
        });
    }
}

#[test]
fn an_at_least_once_sink_does_not_wait_for_the_checkpoint_interval() {
    paused(async {
        let (world, mut plan) = slow_sink(Duration::ZERO);
        let NodeInput::Source(source) = &mut plan.nodes[0].input else { panic!("it is the source") };
        source.connector = "feed".into();
        plan.checkpoint_interval_ms = 3_600_000;
        let run = world.start(&plan).await;
        for id in 0..20 {
            world.feeds.push("src", 0, &[id]);
            run.rest(1_200).await;
            assert_eq!(world.rows("out").len() as i64, 2 * (id + 1));
        }
        run.end().await.unwrap();
    });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_order_holds_through_kills_drains_and_refused_epochs(
        stops in prop::collection::vec((1..300u64, any::<bool>(), 0..2u32), 0..4),
        interval_ms in prop::sample::select(vec![15, 10_000]),
        batch in 1..40i64,
        delivery in prop::sample::select(vec![Delivery::ExactlyOnce, Delivery::AtLeastOnce]),
    ) {
        const ROWS: i64 = 150;
        let applied = paused(async {
            let (mut world, mut plan) = (World::new(2, ROWS, batch), diamond(interval_ms));
            sink(&mut plan).delivery = delivery;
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
