//! What the runtime does for `aggregate` and `join`: marks, ports, watermarks, combining and drains.

use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use conveyor_epoch::End;
use conveyor_expr::Aggregates;
use conveyor_model::facts::EdgeRole;
use conveyor_model::plan::{EventTime, Mode, NodeInput, Partition, Plan};
use conveyor_model::step::{LookupResult, NamedExpr, Op, Properties, Step};
use conveyor_model::windows::{
    Aggregate, Emit, Grouping, Join, JoinTimes, JoinType, OnLate, Retention, TimeColumn, TimeCondition,
    WINDOW_END, WINDOW_START, Window,
};
use conveyor_model::{NodeId, Watermark};

use crate::testing::paused::{RuntimeClock, TestRun, paused};
use crate::testing::plans::{PlanBuilder, World, plan};
use crate::testing::schema;

const RETENTION: Retention = Retention { by_watermark: true, on_late: OnLate::Dlq, max_bytes: 1 << 30 };

fn world() -> World {
    let mut world = World::new(0, 0, 1);
    world.clock = Arc::new(RuntimeClock::new());
    world
}

fn time() -> TimeColumn {
    TimeColumn { column: "t".into(), is_window_end: false }
}

fn columns(fields: &[FieldRef]) -> SchemaRef {
    Arc::new(Schema::new(fields.to_vec()))
}

/// Sources with these names, a step that has no inputs yet, and a sink for the step's column `id`.
fn around(
    sources: &[&str],
    times: EventTime,
    op: Op,
    parallelism: u32,
    output: SchemaRef,
) -> (PlanBuilder, NodeId) {
    let mut plan = plan(Mode::Streaming);
    plan.0.checkpoint_interval_ms = 200;
    for name in sources {
        let id = plan.source(name, 1, Some(EventTime { column: "t".into(), ..times.clone() }));
        let NodeInput::Source(source) = &mut plan.0.nodes[id.0 as usize].input else { unreachable!() };
        source.connector = "feed".into();
    }
    let (step, sink) = (plan.stage("step", parallelism, vec![op]), plan.sink("out", 1));
    let node = &mut plan.0.nodes[step.0 as usize];
    (node.steps[0].output, node.schema) = (output.clone(), output);
    let edge = plan.edge(step, sink, Partition::RoundRobin);
    (edge.projection, edge.schema) =
        (Some(vec![("id".into(), "id".into())]), columns(&schema().fields()[..1]));
    (plan, step)
}

fn stateful() -> Properties {
    Properties { stateful: true, ..Properties::STATELESS }
}

/// Sums ids, which are times in milliseconds, in windows of 100 ms.
fn sums(sources: &[&str], times: EventTime) -> Plan {
    let window = Window::Fixed { size_us: 100_000, every_us: 100_000, offset_us: 0, zone: None };
    let grouping =
        Grouping { key: Vec::new(), window: Some((window, time())), emit: Emit::Final, retention: RETENTION };
    let compute = vec![NamedExpr { name: "id".into(), expr: "sum(id)".into() }];
    let bounds = [WINDOW_START, WINDOW_END].map(|name| Arc::new(schema().field(1).clone().with_name(name)));
    let compiled = Aggregates::compile(&compute, &schema(), &bounds).unwrap();
    let op = Op::extension(Aggregate::KEYWORD, &Aggregate { grouping, compute }, stateful());
    let (mut plan, step) = around(sources, times, op, 1, columns(&[&bounds, compiled.fields()].concat()));
    for source in (0..step.0).map(NodeId) {
        plan.edge(source, step, Partition::RoundRobin);
        let partial = plan.edge(source, step, Partition::RoundRobin);
        partial.name.push_str("#partial");
        partial.role = EdgeRole::Partial;
        partial.schema = compiled.partial_schema(&[]);
    }
    plan.0
}

/// Joins `a` with `b`, whose id is an `int32`, in three subtasks.
fn pairs(times: EventTime) -> Plan {
    let right = columns(&[Arc::new(Field::new("id", DataType::Int32, true)), schema().fields()[1].clone()]);
    let condition = TimeCondition::Interval { before_us: 0, after_us: 30_000 };
    let join = Join {
        right: right.clone(),
        on: vec![("id".into(), "id".into())],
        select: Vec::new(),
        result: LookupResult::Merge,
        join_type: JoinType::Inner,
        filter: None,
        times: Some(JoinTimes { left: time(), right: time(), condition }),
        retention: RETENTION,
    };
    let (mut plan, step) =
        around(&["a", "b"], times, Op::extension(Join::KEYWORD, &join, stateful()), 3, schema());
    let op = Op::Compute { columns: vec![NamedExpr { name: "id".into(), expr: "CAST(id AS INT)".into() }] };
    let cast = Step { id: "cast".into(), name: "cast".into(), op, input: schema(), output: right.clone() };
    (plan.0.nodes[1].steps, plan.0.nodes[1].schema) = (vec![cast], right.clone());
    plan.edge(NodeId(0), step, Partition::Hash(vec!["id".into()]));
    let edge = plan.edge(NodeId(1), step, Partition::Hash(vec!["id".into()]));
    edge.name.push_str("#right");
    edge.role = EdgeRole::Right;
    edge.schema = right;
    plan.0
}

/// Adds a finished split, as a file in a watched folder is, and lets a second pass.
async fn file(world: &World, running: &TestRun, source: &str, split: u64, times: &[i64]) {
    world.feeds.push(source, split, times);
    world.feeds.close(source, split);
    running.rest(1000).await;
}

fn output(world: &World) -> Vec<i64> {
    world.rows("out").into_iter().map(|(_, id)| id).collect()
}

fn letters(world: &World) -> Vec<String> {
    world.dlq.letters().iter().map(|(split, position, code)| format!("{split} {position} {code}")).collect()
}

fn partial_rows(running: &TestRun) -> u64 {
    running
        .metrics
        .snapshot()
        .edges
        .iter()
        .filter(|edge| edge.name.ends_with("#partial"))
        .map(|edge| edge.rows)
        .sum()
}

#[test]
fn a_row_is_late_by_its_own_split_whether_or_not_rows_are_combined() {
    for combine in [true, false] {
        paused(async {
            let mut world = world();
            world.config.combine = combine;
            // The second split keeps all windows open.
            world.feeds.push("a", 0, &[1, 2, 150, 4, 120]);
            world.feeds.push("a", 1, &[8]);
            world.feeds.end("a");
            let running = world.start(&sums(&["a"], EventTime::default())).await;
            running.rest(1000).await;
            assert_eq!(partial_rows(&running) > 0, combine);
            assert!(matches!(running.ended().await, Ok(End::Finished)));
            assert_eq!(output(&world), [11, 270]);
            assert_eq!(letters(&world), ["s0 3 late"]);
        });
    }
}

#[test]
fn a_woken_sender_combines_again_after_a_commit_but_never_into_a_closed_window() {
    paused(async {
        let world = world();
        let running = world.start(&sums(&["a", "b"], EventTime::default())).await;
        file(&world, &running, "a", 0, &[1, 250]).await;
        let before = partial_rows(&running);
        for (times, partial) in [(&[2][..], 0), (&[3, 260, 270], 1)] {
            world.feeds.push("b", 1, times);
            running.rest(1000).await;
            assert_eq!(partial_rows(&running) - before, partial);
        }
        world.close.cancel();
        running.end().await.unwrap();
        assert_eq!(output(&world), [1, 780]);
        assert_eq!(letters(&world), ["s1 0 late", "s1 1 late"]);
    });
}

#[test]
fn a_drain_keeps_windows_open_and_a_final_one_closes_them_for_good() {
    paused(async {
        let (world, plan) = (world(), sums(&["a"], EventTime::default()));
        for (times, wanted) in [(&[1][..], &[][..]), (&[2], &[3]), (&[4, 100], &[3, 100])] {
            world.feeds.push("a", 0, times);
            let running = world.start(&plan).await;
            running.rest(1000).await;
            running.end().await.unwrap();
            assert_eq!(output(&world), wanted);
            world.close.cancel();
        }
        assert_eq!(letters(&world), ["s0 2 late"]);
    });
}

#[test]
fn a_job_that_runs_again_combines_no_rows_for_windows_that_its_updates_have_closed() {
    paused(async {
        let (world, mut plan) = (world(), sums(&["a"], EventTime::default()));
        plan.mode = Mode::Job;
        let Op::Extension(step) = &mut plan.nodes[1].steps[0].op else { unreachable!() };
        step.settings["grouping"]["emit"] = "updates".into();
        world.feeds.end("a");
        for (split, times) in [(0, [1, 250]), (1, [2, 260])] {
            world.feeds.push("a", split, &times);
            world.start(&plan).await.ended().await.unwrap();
        }
        assert_eq!(output(&world), [1, 250, 510]);
        assert_eq!(letters(&world), ["s1 0 late"]);
    });
}

#[test]
fn a_join_waits_for_a_quiet_input_and_holds_its_watermark_back_over_restarts() {
    paused(async {
        let (world, plan) = (world(), pairs(EventTime::default()));
        let ids: Vec<i64> = (100..120).collect();
        let running = world.start(&plan).await;
        file(&world, &running, "a", 0, &ids).await;
        file(&world, &running, "a", 1, &[900]).await;
        assert_eq!(running.watermark("out"), None);
        running.end().await.unwrap();
        let running = world.start(&plan).await;
        file(&world, &running, "b", 0, &ids).await;
        assert_eq!((output(&world), letters(&world)), (ids, Vec::new()));
        assert_eq!(running.watermark("out"), Some(Watermark(89_000)));
        running.kill().await;
        let running = world.start(&plan).await;
        running.rest(1000).await;
        assert_eq!(running.watermark("out"), Some(Watermark(89_000)));
        running.kill().await;
    });
}

#[test]
fn a_join_passes_a_quiet_input_only_after_its_idle_timeout() {
    paused(async {
        let world = world();
        let running =
            world.start(&pairs(EventTime { idle_timeout_ms: Some(5000), ..EventTime::default() })).await;
        file(&world, &running, "a", 0, &[900]).await;
        assert_eq!(running.watermark("step"), None);
        running.rest(5000).await;
        assert_eq!(running.watermark("step"), Some(Watermark(900_000)));
        running.kill().await;
    });
}

#[test]
fn the_clock_closes_windows_of_a_quiet_source_and_refuses_rows_from_the_future() {
    paused(async {
        let world = world();
        let times = EventTime { max_lag_ms: Some(3000), max_ahead_ms: Some(500), ..EventTime::default() };
        world.feeds.push("a", 0, &[1, 9000, 2]);
        let running = world.start(&sums(&["a"], times)).await;
        running.rest(3000).await;
        assert!(output(&world).is_empty());
        running.rest(1000).await;
        assert_eq!(output(&world), [3]);
        assert_eq!(letters(&world), ["s0 1 event-time-ahead"]);
        running.kill().await;
    });
}

#[test]
fn a_result_that_takes_its_sink_hours_is_written() {
    paused(async {
        let world = world();
        world.target("out", |target| target.row_takes = Duration::from_secs(10));
        let ids: Vec<i64> = (0..1000).map(|window| window * 100).collect();
        world.feeds.push("a", 0, &ids);
        world.feeds.end("a");
        let plan = sums(&["a"], EventTime { allowed_lateness_ms: 1_000_000, ..EventTime::default() });
        assert!(matches!(world.start(&plan).await.ended().await, Ok(End::Finished)));
        assert_eq!(output(&world), ids);
    });
}

#[test]
fn a_union_waits_for_a_source_without_open_splits_until_its_idle_timeout() {
    paused(async {
        let world = world();
        let times = EventTime { idle_timeout_ms: Some(5000), ..EventTime::default() };
        let running = world.start(&sums(&["a", "b"], times)).await;
        file(&world, &running, "a", 0, &[1, 150, 900]).await;
        file(&world, &running, "b", 0, &[2, 160]).await;
        assert_eq!((output(&world), letters(&world)), (vec![3], Vec::new()));
        running.rest(6000).await;
        assert_eq!(output(&world), [3, 310]);
        running.kill().await;
    });
}

#[test]
fn a_join_does_not_wait_for_subtasks_that_get_no_split() {
    paused(async {
        let world = world();
        let mut plan = pairs(EventTime { idle_timeout_ms: Some(60_000), ..EventTime::default() });
        plan.nodes[..2].iter_mut().for_each(|source| source.parallelism = 2);
        let running = world.start(&plan).await;
        for (source, time, watermark) in [("a", 900, None), ("b", 500, Some(Watermark(500_000)))] {
            world.feeds.push(source, 0, &[time]);
            running.rest(2000).await;
            assert_eq!(running.watermark("step"), watermark);
        }
        running.kill().await;
    });
}
