//! Slow sinks slow the pipeline down, and hold up neither epochs nor a drain. Time is simulated.

use std::sync::Arc;
use std::time::Duration;

use conveyor_epoch::End;
use conveyor_model::plan::{Delivery, Mode, NodeOutput, Partition};
use conveyor_model::step::Op;

use crate::testing::connectors::Target;
use crate::testing::paused::{RuntimeClock, paused};
use crate::testing::plans::{World, plan};

/// What is seen of a pipeline with a sink of 100 rows a second beside a fast one and an epoch a second, after a minute.
struct Seen {
    epochs: u64,
    /// Rows that both had published by then.
    published: (usize, usize),
    /// Rows that the drain still had to publish.
    left: usize,
    drain: Duration,
}

fn watch(slow: fn(&mut Target)) -> Seen {
    paused(async {
        let mut world = World::new(1, 1_000_000, 8192);
        world.clock = Arc::new(RuntimeClock::new());
        world.target("slow", slow);
        let mut plan = plan(Mode::Streaming);
        let source = plan.source("src", 1, None);
        for name in ["fast", "slow"] {
            let sink = plan.sink(name, 1);
            plan.edge(source, sink, Partition::RoundRobin);
        }
        plan.0.checkpoint_interval_ms = 1000;
        let running = world.start(&plan.0).await;
        running.rest(60_000).await;
        let epochs = world.log.0.lock().committed.as_ref().map_or(0, |committed| committed.epoch.0);
        let published = (world.rows("fast").len(), world.rows("slow").len());
        let began = tokio::time::Instant::now();
        assert!(matches!(running.end().await, Ok(End::Drained)));
        assert_eq!(world.rows("fast"), world.rows("slow"));
        Seen { epochs, published, left: world.rows("slow").len() - published.1, drain: began.elapsed() }
    })
}

#[test]
fn a_slow_sink_holds_up_neither_epochs_nor_a_drain() {
    let Seen { epochs, published: (fast, slow), left, drain } =
        watch(|slow| slow.row_takes = Duration::from_millis(10));
    println!("{epochs} epochs, {fast} and {slow} rows, {left} left, {drain:?}");
    assert!(epochs >= 40, "{epochs} epochs in a minute");
    assert!(fast >= 5000 && slow >= 5000, "{fast} and {slow} rows of 6000");
    assert!(left <= 400, "{left} rows left to a drain");
}

#[test]
fn a_sink_that_takes_much_at_once_and_pays_for_it_later_is_a_slow_one() {
    let Seen { epochs, published: (fast, slow), left, drain } = watch(|slow| {
        (slow.row_takes, slow.takes_at_once) = (Duration::from_millis(10), 300);
    });
    println!("{epochs} epochs, {fast} and {slow} rows, {left} left, {drain:?}");
    assert!(
        epochs >= 12,
        "{epochs} epochs in a minute, each of which waits three seconds for rows taken at once"
    );
    assert!(fast >= 4500 && slow >= 4500, "{fast} and {slow} rows of 6000");
    assert!(left <= 1000, "{left} rows left to a drain");
}

#[test]
fn a_target_that_is_slow_at_the_commit_holds_the_source_back() {
    let Seen { epochs, published: (_, slow), left, .. } =
        watch(|slow| slow.row_takes_at_commit = Duration::from_millis(2));
    assert!((50..=140).contains(&epochs), "{epochs} epochs in a minute");
    assert!(slow >= 27_000, "{slow} rows of 30,000");
    assert!(left <= 600, "{left} rows left to a drain");
}

#[test]
fn epochs_commit_from_the_start_however_long_a_row_takes() {
    for row_ms in [100, 8_000, 25_000] {
        paused(async {
            let mut world = World::new(1, 100_000, 8192);
            world.clock = Arc::new(RuntimeClock::new());
            world.target("out", |out| out.row_takes = Duration::from_millis(row_ms));
            let mut plan = plan(Mode::Job);
            let source = plan.source("src", 1, None);
            let step = plan.stage("step", 1, vec![Op::Filter { expr: "id >= 0".into() }]);
            let sink = plan.sink("out", 1);
            plan.edge(source, step, Partition::RoundRobin).window_bytes = 8 << 20;
            plan.edge(step, sink, Partition::RoundRobin).window_bytes = 8 << 20;
            plan.0.checkpoint_interval_ms = 1000;
            for node in &mut plan.0.nodes {
                if let NodeOutput::Sink(sink) = &mut node.output {
                    sink.delivery = Delivery::AtLeastOnce;
                }
            }
            let running = world.start(&plan.0).await;
            running.rest(80 * row_ms).await;
            let published = world.rows("out").len();
            assert!(published >= 50, "{published} of 80 rows of {row_ms} ms are published");
            assert!(matches!(running.end().await, Ok(End::Drained)));
            let rows = world.rows("out").len();
            assert!(rows <= 110, "{rows} rows of {row_ms} ms after the drain");
        });
    }
}
