//! Sinks with prolonged failures: the pipeline never waits for them forever.

use std::sync::Arc;
use std::time::Duration;

use conveyor_epoch::End;
use conveyor_model::plan::{Mode, Partition, Plan};
use conveyor_model::{Error, Kind, Result};

use crate::testing::connectors::Target;
use crate::testing::paused::{RuntimeClock, paused};
use crate::testing::plans::{World, plan};

fn source_to_sink(mode: Mode) -> Plan {
    let mut plan = plan(mode);
    let source = plan.source("src", 1, None);
    let sink = plan.sink("out", 1);
    plan.edge(source, sink, Partition::RoundRobin);
    plan.0.checkpoint_interval_ms = 1000;
    plan.0
}

/// How a pipeline of 50 rows ends whose sink is in trouble, and after how many seconds; drained at once if asked to.
fn end(mode: Mode, drain: bool, trouble: fn(&mut Target)) -> (Result<End>, u64) {
    paused(async {
        let mut world = World::new(1, 50, 10);
        world.config.epoch_timeout = None;
        world.clock = Arc::new(RuntimeClock::new());
        world.target("out", trouble);
        let running = world.start(&source_to_sink(mode)).await;
        running.rest(100).await;
        let end = async { if drain { running.end().await } else { running.ended().await } };
        let end =
            tokio::time::timeout(Duration::from_secs(6 * 3600), end).await.expect("nothing waits for ever");
        if end.is_ok() {
            assert_eq!(world.rows("out"), world.expected(|_| true));
        }
        (end, world.clock.monotonic_us() / 1_000_000)
    })
}

fn error(end: Result<End>) -> Error {
    end.expect_err("the sink cannot do it")
}

#[test]
fn a_sink_that_stays_away_ends_the_incarnation_with_the_cause() {
    for (mode, drain) in
        [(Mode::Job, false), (Mode::Streaming, false), (Mode::Job, true), (Mode::Streaming, true)]
    {
        let (end, seconds) = end(mode, drain, |target| target.prepare_down = u32::MAX);
        let error = error(end);
        assert_eq!((error.code(), error.kind()), ("target-down", Kind::Unavailable), "{error}");
        assert!((300..400).contains(&seconds), "{seconds} s");
    }
}

#[test]
fn an_outage_of_a_few_minutes_is_waited_for() {
    // Three tries an epoch, one a second.
    let (end, seconds) = end(Mode::Job, false, |target| target.prepare_down = 3 * 200);
    assert!(matches!(end, Ok(End::Finished)) && seconds >= 200, "{seconds} s");
}

#[test]
fn the_counters_of_a_sink_say_what_it_waits_for_until_it_gets_on() {
    paused(async {
        let mut world = World::new(1, 50, 10);
        world.config.epoch_timeout = None;
        world.clock = Arc::new(RuntimeClock::new());
        // Three tries an epoch, one a second.
        world.target("out", |target| target.prepare_down = 3 * 20);
        let running = world.start(&source_to_sink(Mode::Streaming)).await;
        let waits =
            || running.metrics.snapshot().nodes.into_iter().find(|n| n.name == "out").expect("it").waits;
        assert_eq!(waits(), None);
        running.rest(15_000).await;
        let wait = waits().expect("the target is down");
        assert!(wait.why.contains("[target-down]"), "{wait:?}");
        assert!(
            (10.0..15.0).contains(&wait.seconds),
            "since the first try, not since the last epoch: {wait:?}"
        );
        running.rest(60_000).await;
        assert_eq!(waits(), None, "it is back");
    });
}

#[test]
fn a_sink_that_has_lost_rows_in_an_outage_ends_at_once_and_the_outage_is_told() {
    let trouble = |target: &mut Target| (target.prepare_down, target.forgets) = (1, true);
    let (end, seconds) = end(Mode::Job, false, trouble);
    let error = error(end);
    assert_eq!((error.code(), error.kind()), ("target-down", Kind::Unavailable), "{error}");
    assert_eq!(error.place().object.as_deref(), Some("out"));
    assert!(seconds < 5, "{seconds} s");
}

#[test]
fn a_sink_that_never_answers_ends_the_incarnation() {
    for drain in [false, true] {
        let (end, seconds) = end(Mode::Streaming, drain, |target| target.silent = true);
        assert_eq!(error(end).code(), "sink-silent");
        assert!((1800..2500).contains(&seconds), "{seconds} s");
    }
}

#[test]
fn a_write_of_hours_is_waited_for_while_its_requests_are_answered() {
    let slow = |target: &mut Target| (target.row_takes, target.requests) = (Duration::from_secs(7200), 100);
    paused(async {
        let mut world = World::new(1, 1, 1);
        world.clock = Arc::new(RuntimeClock::new());
        world.target("out", slow);
        let end = world.start(&source_to_sink(Mode::Job)).await.ended().await;
        assert!(matches!(end, Ok(End::Finished)), "{end:?}");
        assert_eq!(world.rows("out").len(), 1);
    });
}
