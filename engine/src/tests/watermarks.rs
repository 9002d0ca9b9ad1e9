//! Property: the watermark at a sink does not depend on checkpoints, restarts, idle inputs or subtasks
//! without splits.

use std::collections::BTreeSet;
use std::sync::Arc;

use conveyor_epoch::End;
use conveyor_model::Watermark;
use conveyor_model::plan::{EventTime, Late, Mode, NodeInput, Partition, Plan};
use conveyor_model::step::{Dedupe, Op};
use proptest::prelude::*;

use crate::testing::paused::{RuntimeClock, TestRun, paused};
use crate::testing::plans::{World, plan};

const SOURCES: [&str; 3] = ["a", "b", "c"];
/// Longer than all short rests together.
const IDLE_MS: u64 = 4_000;
/// Enough for all that is there to go through.
const SHORT_MS: u64 = 300;
/// Steps of a long rest, in which what has no rows becomes idle, and time between them.
const TICKS: (i64, u64) = (8, 1_000);

/// How the sources' rows come to the sink.
#[derive(Debug, Clone, Copy)]
enum Shape {
    FanIn,
    Diamond,
    Merge,
    Dedupe,
}

/// What does not change in the course of a run.
#[derive(Debug, Clone)]
struct Settings {
    shape: Shape,
    /// Whether each source has an idle timeout.
    timeouts: [bool; 3],
    late: Late,
    lateness_ms: u64,
}

/// What happens outside, then a rest.
#[derive(Debug, Clone)]
struct Phase {
    acts: Vec<(usize, Act)>,
    /// The pause is long, and these splits stay active during it.
    long: Option<Vec<(usize, u64)>>,
}

#[derive(Debug, Clone)]
enum Act {
    Rows { split: u64, before: Vec<i64>, after: Vec<i64> },
    Close { split: u64 },
    End,
}

/// What happens to the pipeline in a phase.
#[derive(Debug, Clone, Copy)]
struct Trouble {
    after_ms: u64,
    what: What,
}

#[derive(Debug, Clone, Copy)]
enum What {
    Nothing,
    /// Another control loop takes over.
    TakeOver,
    /// It is killed or drained, and resumes with this many subtasks.
    Kill(u32),
    Drain(u32),
}

fn pipeline(settings: &Settings, parallelism: u32, interval_ms: u64) -> Plan {
    let mut plan = plan(Mode::Streaming);
    let sources = [0, 1, 2].map(|s| {
        let times = EventTime {
            column: "t".into(),
            allowed_lateness_ms: settings.lateness_ms,
            idle_timeout_ms: settings.timeouts[s].then_some(IDLE_MS),
            late: settings.late,
            ..EventTime::default()
        };
        plan.source(SOURCES[s], parallelism, Some(times))
    });
    let all = |expr: &str| vec![Op::Filter { expr: expr.into() }];
    let unique = Dedupe { keys: vec!["id".into()], event_time: "t".into(), within_ms: 100, max_keys: 10_000 };
    let (last, joined) = match settings.shape {
        Shape::FanIn => (None, Partition::Forward),
        Shape::Merge => {
            let merge = Op::MergeByTime { column: "t".into(), max_bytes: 1 << 20 };
            (Some(plan.stage("merge", 1, vec![merge])), Partition::RoundRobin)
        }
        Shape::Dedupe => {
            let unique = plan.stage("unique", parallelism, vec![Op::Dedupe(unique)]);
            (Some(unique), Partition::Hash(vec!["id".into()]))
        }
        Shape::Diamond => {
            let [left, right] = [("left", "id % 2 = 0"), ("right", "id % 2 = 1")]
                .map(|(n, e)| plan.stage(n, parallelism, all(e)));
            let join = plan.stage("join", parallelism, Vec::new());
            plan.edge(sources[0], left, Partition::Forward);
            plan.edge(sources[0], right, Partition::RoundRobin);
            plan.edge(left, join, Partition::RoundRobin);
            plan.edge(right, join, Partition::Forward);
            (Some(join), Partition::RoundRobin)
        }
    };
    let sink = plan.sink("out", parallelism);
    let into = last.unwrap_or(sink);
    let direct = if matches!(settings.shape, Shape::Diamond) { &sources[1..] } else { &sources[..] };
    direct.iter().for_each(|&source| _ = plan.edge(source, into, joined.clone()));
    if let Some(last) = last {
        plan.edge(last, sink, Partition::RoundRobin);
    }
    for node in &mut plan.0.nodes {
        if let NodeInput::Source(source) = &mut node.input {
            source.connector = "feed".into();
        }
    }
    plan.0.checkpoint_interval_ms = interval_ms;
    plan.0
}

/// Executes a phase. Event time advances with each phase, to the same value in all splits that have rows.
fn act(world: &World, phase: &Phase, base: i64, shut: &mut BTreeSet<(usize, u64)>) {
    for (source, act) in &phase.acts {
        let name = SOURCES[*source];
        match act {
            _ if shut.contains(&(*source, u64::MAX)) => {}
            Act::Rows { split, .. } | Act::Close { split } if shut.contains(&(*source, *split)) => {}
            Act::Rows { split, before, after } => {
                let times = before.iter().chain([&500]).chain(after).map(|t| base + t);
                world.feeds.push(name, *split, &times.collect::<Vec<_>>());
            }
            Act::Close { split } => {
                world.feeds.close(name, *split);
                shut.insert((*source, *split));
            }
            // One source keeps running, so that the pipeline does.
            Act::End if *source == 0 => {}
            Act::End => {
                world.feeds.end(name);
                shut.insert((*source, u64::MAX));
            }
        }
    }
}

async fn disturb(
    world: &World,
    settings: &Settings,
    mut running: TestRun,
    trouble: Trouble,
    interval_ms: u64,
) -> TestRun {
    running.rest(trouble.after_ms).await;
    let parallelism = match trouble.what {
        What::Nothing => return running,
        What::TakeOver => {
            world.take_over(&mut running).await;
            return running;
        }
        What::Kill(parallelism) => {
            running.kill().await;
            parallelism
        }
        What::Drain(parallelism) => {
            assert!(matches!(running.end().await, Ok(End::Drained)));
            parallelism
        }
    };
    world.start(&pipeline(settings, parallelism, interval_ms)).await
}

/// The watermark at the sink after each phase, and the log's final one.
async fn course(
    settings: &Settings,
    script: &[Phase],
    parallelism: u32,
    interval_ms: u64,
    troubles: &[Trouble],
) -> Vec<Option<Watermark>> {
    let mut world = World::new(0, 0, 0);
    world.clock = Arc::new(RuntimeClock::new());
    let (mut marks, mut shut) = (Vec::new(), BTreeSet::new());
    let mut running = world.start(&pipeline(settings, parallelism, interval_ms)).await;
    for (number, phase) in script.iter().enumerate() {
        let base = 1000 * (number as i64 + 1);
        act(&world, phase, base, &mut shut);
        if let Some(trouble) = troubles.get(number) {
            running = disturb(&world, settings, running, *trouble, interval_ms).await;
        }
        running.rest(SHORT_MS).await;
        for tick in 1..=phase.long.as_ref().map_or(0, |_| TICKS.0) {
            for &(source, split) in phase.long.iter().flatten() {
                if !shut.contains(&(source, split)) && !shut.contains(&(source, u64::MAX)) {
                    world.feeds.push(SOURCES[source], split, &[base + 500 + tick]);
                }
            }
            running.rest(TICKS.1).await;
        }
        marks.push(running.watermark("out"));
    }
    assert!(matches!(running.end().await, Ok(End::Drained)));
    marks.push(world.log.0.lock().watermark);
    marks
}

fn act_of() -> impl Strategy<Value = (usize, Act)> {
    let times = || prop::collection::vec(0i64..500, 0..5);
    let act = prop_oneof![
        6 => (0u64..4, times(), times()).prop_map(|(split, before, after)| Act::Rows { split, before, after }),
        2 => (0u64..4).prop_map(|split| Act::Close { split }),
        1 => Just(Act::End),
    ];
    (0usize..3, act)
}

fn phase() -> impl Strategy<Value = Phase> {
    let long = prop::option::weighted(0.4, prop::collection::vec((0usize..3, 0u64..4), 0..3));
    (prop::collection::vec(act_of(), 0..4), long).prop_map(|(acts, long)| Phase { acts, long })
}

fn trouble() -> impl Strategy<Value = Trouble> {
    let what = prop_oneof![
        2 => Just(What::Nothing),
        1 => Just(What::TakeOver),
        2 => (1u32..4).prop_map(What::Kill),
        1 => (1u32..4).prop_map(What::Drain),
    ];
    (0u64..200, what).prop_map(|(after_ms, what)| Trouble { after_ms, what })
}

fn settings() -> impl Strategy<Value = Settings> {
    let shape =
        prop_oneof![Just(Shape::FanIn), Just(Shape::Diamond), Just(Shape::Merge), Just(Shape::Dedupe)];
    let late = prop_oneof![Just(Late::Keep), Just(Late::Drop), Just(Late::Dlq)];
    (shape, any::<[bool; 3]>(), late, prop_oneof![Just(0u64), Just(30)])
        .prop_map(|(shape, timeouts, late, lateness_ms)| Settings { shape, timeouts, late, lateness_ms })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn the_watermark_at_a_sink_is_that_of_an_undisturbed_run(
        settings in settings(),
        script in prop::collection::vec(phase(), 1..7),
        parallelism in prop::array::uniform2(1u32..4),
        interval_ms in prop_oneof![Just(10u64), Just(70), Just(700)],
        troubles in prop::collection::vec(trouble(), 7),
    ) {
        let undisturbed = paused(course(&settings, &script, parallelism[0], 3_600_000, &[]));
        let disturbed = paused(course(&settings, &script, parallelism[1], interval_ms, &troubles));
        prop_assert_eq!(disturbed, undisturbed);
    }
}
