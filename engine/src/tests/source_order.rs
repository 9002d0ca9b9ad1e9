//! A job applies the rows of its sources in their order, if its sink has a key.

use std::sync::Arc;

use conveyor_epoch::End;
use conveyor_model::plan::{Mode, NodeInput, NodeOutput, Partition, Plan};
use proptest::prelude::*;
use serde_json::json;
use tokio::time::Instant;

use crate::testing::paused::{RuntimeClock, paused};
use crate::testing::plans::{World, plan};

const SOURCES: [&str; 3] = ["a", "b", "c"];

fn world() -> World {
    let mut world = World::new(0, 0, 1);
    world.clock = Arc::new(RuntimeClock::new());
    world
}

/// Three sources, a union and a sink with a key.
fn pipeline(parallelism: u32, interval_ms: u64) -> Plan {
    let mut plan = plan(Mode::Job);
    let sources = SOURCES.map(|name| plan.source(name, parallelism, None));
    let (union, sink) = (plan.stage("union", parallelism, Vec::new()), plan.sink("out", parallelism));
    for source in sources {
        plan.edge(source, union, Partition::RoundRobin);
    }
    plan.edge(union, sink, Partition::Hash(vec!["id".to_owned()]));
    for node in &mut plan.0.nodes {
        if let NodeInput::Source(source) = &mut node.input {
            source.connector = "feed".into();
        }
        if let NodeOutput::Sink(sink) = &mut node.output {
            sink.config = json!({"key": "id"});
        }
    }
    Plan { checkpoint_interval_ms: interval_ms, ..plan.0 }
}

fn applied(world: &World) -> Vec<i64> {
    world.targets.lock().get("out").map(|target| target.applied.clone()).unwrap_or_default()
}

/// The rows that are published while the first source has none and has not ended.
fn rows_ahead_of_the_first_source(edit: impl FnOnce(&mut Plan)) -> Vec<i64> {
    paused(async {
        let (world, mut plan) = (world(), pipeline(1, 100));
        edit(&mut plan);
        world.feeds.push("b", 0, &[1]);
        let run = world.start(&plan).await;
        run.rest(1_000).await;
        run.end().await.unwrap();
        applied(&world)
    })
}

#[test]
fn a_later_source_waits_and_a_drain_does_not_read_it() {
    assert_eq!(rows_ahead_of_the_first_source(|_| {}), [0; 0]);
}

#[test]
fn a_stream_does_not_wait() {
    assert_eq!(rows_ahead_of_the_first_source(|plan| plan.mode = Mode::Streaming), [1]);
}

#[test]
fn a_job_whose_sink_has_no_key_does_not_wait() {
    let remove_key = |plan: &mut Plan| {
        let NodeOutput::Sink(sink) = &mut plan.nodes[4].output else { panic!("the last node is the sink") };
        sink.config = json!({});
    };
    assert_eq!(rows_ahead_of_the_first_source(remove_key), [1]);
}

#[test]
fn a_source_that_clients_push_to_neither_waits_nor_is_awaited() {
    for node in [0, 1] {
        let listen = |plan: &mut Plan| {
            let NodeInput::Source(source) = &mut plan.nodes[node].input else { panic!("sources are first") };
            source.config = json!({"listen": "127.0.0.1:1"});
        };
        assert_eq!(rows_ahead_of_the_first_source(listen), [1]);
    }
}

#[test]
fn the_next_source_does_not_wait_for_the_checkpoint_interval() {
    paused(async {
        let (world, began) = (world(), Instant::now());
        for (id, source) in (0..).zip(SOURCES) {
            world.feeds.push(source, 0, &[id]);
            world.feeds.end(source);
        }
        let end = world.start(&pipeline(2, 3_600_000)).await.ended().await;
        assert!(matches!(end, Ok(End::Finished)));
        assert_eq!((applied(&world), began.elapsed().as_secs()), (vec![0, 1, 2], 0));
    });
}

#[test]
fn an_end_in_an_earlier_run_does_not_count() {
    paused(async {
        let (mut world, plan) = (world(), pipeline(1, 100));
        SOURCES.into_iter().for_each(|source| world.feeds.end(source));
        world.start(&plan).await.ended().await.unwrap();
        world.feeds = Default::default();
        world.feeds.push("b", 0, &[1]);
        let run = world.start(&plan).await;
        run.rest(1_000).await;
        world.feeds.push("a", 0, &[0]);
        SOURCES.into_iter().for_each(|source| world.feeds.end(source));
        run.ended().await.unwrap();
        assert_eq!(applied(&world), [0, 1]);
    });
}

#[derive(Debug, Clone, Copy)]
enum Act {
    Row { source: usize, split: u64 },
    End { source: usize },
    TakeOver,
    RefuseEpoch,
    Kill { parallelism: u32 },
    Drain { parallelism: u32 },
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        6 => (0..3usize, 0..3u64).prop_map(|(source, split)| Act::Row { source, split }),
        // The last source stays open, so that the job runs until all acts are done.
        1 => (0..2usize).prop_map(|source| Act::End { source }),
        1 => Just(Act::TakeOver),
        1 => Just(Act::RefuseEpoch),
        1 => (1..4u32).prop_map(|parallelism| Act::Kill { parallelism }),
        1 => (1..4u32).prop_map(|parallelism| Act::Drain { parallelism }),
    ]
}

/// The ids that were pushed, and those that were applied. The thousands of an id are the number of its source.
async fn play(acts: &[(Act, u64)], interval_ms: u64) -> (Vec<i64>, Vec<i64>) {
    let (world, mut pushed, mut ended) = (world(), Vec::new(), [false; 3]);
    let mut run = world.start(&pipeline(2, interval_ms)).await;
    run.rest(1).await;
    for &(act, rest_ms) in acts {
        match act {
            Act::Row { source, .. } if ended[source] => {}
            Act::Row { source, split } => {
                let id = (1000 * source + pushed.len()) as i64;
                world.feeds.push(SOURCES[source], split, &[id]);
                pushed.push(id);
            }
            Act::End { source } => {
                ended[source] = true;
                world.feeds.end(SOURCES[source]);
            }
            Act::TakeOver => world.take_over(&mut run).await,
            Act::RefuseEpoch => world.target("out", |target| target.prepare_down = 1),
            Act::Kill { parallelism } => {
                run.kill().await;
                run = world.start(&pipeline(parallelism, interval_ms)).await;
            }
            Act::Drain { parallelism } => {
                run.end().await.unwrap();
                run = world.start(&pipeline(parallelism, interval_ms)).await;
            }
        }
        run.rest(rest_ms).await;
    }
    SOURCES.into_iter().for_each(|source| world.feeds.end(source));
    assert!(matches!(run.ended().await, Ok(End::Finished)));
    (pushed, applied(&world))
}

proptest! {
    #[test]
    fn the_order_holds_through_kills_drains_and_take_overs(
        acts in prop::collection::vec((act(), 1..120u64), 0..30),
        interval_ms in prop::sample::select(vec![20, 10_000]),
    ) {
        let (mut pushed, mut applied) = paused(play(&acts, interval_ms));
        prop_assert!(applied.is_sorted_by_key(|id| id / 1000), "{applied:?}");
        pushed.sort_unstable();
        applied.sort_unstable();
        prop_assert_eq!(pushed, applied);
    }
}
