//! Starts, commits, takeovers and endings, with scripted members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use arrow_schema::{DataType, Field, Schema};
use conveyor_model::log::{Log, Outcome, Phase, PipelineState};
use conveyor_model::manifest::TaskAck;
use conveyor_model::plan::{Mode, Partition, Plan};
use conveyor_model::progress::{Progress, Report};
use conveyor_model::{
    Clock, Epoch, Error, Incarnation, NodeId, Position, Positions, RowCounters, SplitState, TaskId,
};
use parking_lot::Mutex;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::testing::{MemoryLog, MemoryStore, PlanBuilder};
use crate::{Crew, Driver, End, EpochComponents, EpochMetrics, GONE, Handle, Settings, Start};

#[derive(Default)]
struct Ticking(AtomicU64);

impl Clock for Ticking {
    fn wall_us(&self) -> i64 {
        self.monotonic_us() as i64
    }

    fn monotonic_us(&self) -> u64 {
        self.0.fetch_add(1, SeqCst)
    }
}

/// A source and a sink, one task each.
pub(super) fn chain() -> Arc<Plan> {
    let schema = Arc::new(Schema::new(vec![Field::new("id", DataType::Int64, false)]));
    let mut plan = PlanBuilder::new(Mode::Job, schema);
    let source = plan.source("src", 1, None);
    let sink = plan.sink("out", 1);
    plan.edge(source, sink, Partition::Forward);
    Arc::new(plan.0)
}

fn task(node: u32) -> TaskId {
    TaskId { node: NodeId(node), subtask: 0 }
}

pub(super) fn ack(node: u32, rows_in: u64, rows_out: u64) -> TaskAck {
    TaskAck {
        task: task(node),
        positions: BTreeMap::new(),
        whole: false,
        state: BTreeMap::new(),
        staged: Vec::new(),
        dead_letters: Vec::new(),
        counters: RowCounters { rows_in, rows_out, ..RowCounters::default() },
        watermark: None,
        idle: None,
        status: None,
        finished: false,
    }
}

struct World {
    log: Arc<MemoryLog>,
    components: EpochComponents,
}

impl World {
    fn new() -> Self {
        let log = Arc::new(MemoryLog::new());
        let components = EpochComponents {
            log: log.clone(),
            manifests: Arc::<MemoryStore>::default(),
            clock: Arc::<Ticking>::default(),
        };
        Self { log, components }
    }

    async fn start(&self) -> Start {
        Start::fence(&chain(), 1, &self.components, "somewhere").await.unwrap()
    }

    /// Another log with this state, on the same store.
    fn beside(&self, state: PipelineState) -> Self {
        let log = Arc::new(MemoryLog(Mutex::new(state)));
        Self { components: EpochComponents { log: log.clone(), ..self.components.clone() }, log }
    }

    fn driver(&self, start: Start, running: bool) -> (Driver, Handle) {
        let crew = Crew { members: 2, publishers: BTreeSet::from([1]), running };
        let metrics = Arc::<EpochMetrics>::default();
        Driver::new(chain(), 1, start, &crew, self.components.clone(), Settings::default(), metrics)
    }
}

/// Both members, which do what they should.
struct Members(Handle);

impl Members {
    fn say(&self, report: Report) {
        self.0.reports.send(report).unwrap();
    }

    async fn told(&mut self, enough: impl FnMut(&Progress) -> bool) -> Progress {
        self.0.progress.wait_for(enough).await.unwrap().clone()
    }

    async fn start(&mut self) {
        self.say(Report::Recovered { member: 0 });
        self.say(Report::Recovered { member: 1 });
        self.told(|p| p.start).await;
        self.say(Report::Running { member: 1 });
        self.say(Report::Running { member: 0 });
    }

    fn acknowledge(&self, epoch: Epoch, rows: u64, finished: bool) {
        for node in 0..2 {
            let ack = Box::new(TaskAck { finished, ..ack(node, rows, rows) });
            let sent = if node == 0 { vec![(0, rows)] } else { Vec::new() };
            // One row of each epoch was late.
            let codes = if node == 0 { BTreeMap::from([("late".to_owned(), 1)]) } else { BTreeMap::new() };
            self.say(Report::Ack { epoch, ack, sent, codes, counts: Default::default() });
        }
    }

    fn publish(&self, epoch: Epoch) {
        self.say(Report::Published { member: 1, epoch });
        self.say(Report::Acknowledged { task: task(0), epoch });
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_begins_before_everybody_runs_and_nothing_commits_before_the_last_is_published() {
    let world = World::new();
    let (mut driver, handle) = world.driver(world.start().await, false);
    let mut members = Members(handle);
    let script = async {
        members.say(Report::Recovered { member: 0 });
        tokio::task::yield_now().await;
        assert!(!members.0.progress.borrow().start, "one member has not recovered");
        members.start().await;
        let first = members.told(|p| p.inject > Epoch(0)).await.inject;
        members.acknowledge(first, 5, false);
        members.told(|p| p.committed == first).await;
        members.say(Report::Changed);
        let second = members.told(|p| p.inject > first).await.inject;
        members.say(Report::SourceEnded { task: task(0), whole: true });
        members.acknowledge(second, 2, false);
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(members.0.progress.borrow().committed, first, "the first epoch is not published yet");
        members.publish(first);
        members.told(|p| p.committed == second).await;
        members.publish(second);
        let last = members.told(|p| p.inject > second).await.inject;
        members.acknowledge(last, 0, true);
        members.told(|p| p.committed == last).await;
        members.publish(last);
    };
    let (end, ()) = tokio::join!(driver.drive(CancellationToken::new()), script);
    assert!(matches!(end.unwrap(), End::Finished));
    assert_eq!((driver.epochs(), driver.totals()["out"].rows_out), (3, 7));
    let newest = world.start().await.manifest.expect("three are committed");
    let late = BTreeMap::from([("late".to_owned(), 3)]);
    assert_eq!(newest.rejected, BTreeMap::from([("src".to_owned(), late)]), "of all epochs together");
}

#[tokio::test(start_paused = true)]
async fn another_control_loop_takes_over_in_the_middle_of_an_epoch() {
    let world = World::new();
    let (mut driver, handle) = world.driver(world.start().await, false);
    let mut members = Members(handle);
    let pending = {
        let script = async {
            members.start().await;
            let first = members.told(|p| p.inject > Epoch(0)).await.inject;
            members.acknowledge(first, 5, false);
            members.told(|p| p.committed == first).await;
            members.say(Report::Published { member: 1, epoch: first });
            members.say(Report::Changed);
            members.told(|p| p.inject > first).await.inject
        };
        // Cancel-safe enough for a test: the old control loop is never polled again.
        tokio::select! {
            end = driver.drive(CancellationToken::new()) => panic!("{end:?}"),
            pending = script => pending,
        }
    };
    drop(driver);
    let adopted = Start::adopt(&chain(), 1, &world.components).await.unwrap();
    assert_eq!((adopted.incarnation, adopted.pending), (Incarnation(1), Some(pending)));
    let (mut driver, handle) = world.driver(adopted, true);
    let mut members = Members(handle);
    let script = async {
        // Reports that are still valid are resent, including the ack of an epoch that is no longer awaited.
        members.say(Report::Published { member: 1, epoch: Epoch(1) });
        members.acknowledge(pending, 3, false);
        members.say(Report::SourceEnded { task: task(0), whole: true });
        let seen = members.told(|p| p.aborted == pending).await;
        assert!(seen.start && seen.committed == Epoch(1));
        let last = members.told(|p| p.inject > pending).await.inject;
        members.acknowledge(last, 3, true);
        members.told(|p| p.committed == last).await;
        members.publish(last);
    };
    let (end, ()) = tokio::join!(driver.drive(CancellationToken::new()), script);
    assert!(matches!(end.unwrap(), End::Finished));
    assert_eq!(driver.totals()["out"].rows_out, 8);
    assert_eq!(world.log.0.lock().incarnation, Incarnation(1), "nobody was restarted");
}

#[tokio::test(start_paused = true)]
async fn the_cause_of_a_failure_is_told_rather_than_its_echo() {
    let world = World::new();
    let (mut driver, handle) = world.driver(world.start().await, false);
    let mut members = Members(handle);
    let script = async {
        members.start().await;
        members.say(Report::Failed(Error::runtime(GONE, "the receiving task is gone")));
        members.say(Report::Failed(Error::runtime("disk-full", "the disk is full")));
    };
    let (end, ()) = tokio::join!(driver.drive(CancellationToken::new()), script);
    assert_eq!(end.unwrap_err().code(), "disk-full");
}

#[tokio::test(start_paused = true)]
async fn a_fenced_control_loop_commits_nothing() {
    let world = World::new();
    let (mut driver, handle) = world.driver(world.start().await, false);
    let mut members = Members(handle);
    let script = async {
        members.start().await;
        let first = members.told(|p| p.inject > Epoch(0)).await.inject;
        let other = world.start().await;
        assert_eq!(other.incarnation, Incarnation(2));
        members.acknowledge(first, 5, false);
    };
    let (end, ()) = tokio::join!(driver.drive(CancellationToken::new()), script);
    assert_eq!(end.unwrap_err().code(), "fenced");
    assert!(world.log.0.lock().committed.is_none());
    let begun = world.log.propose(conveyor_model::log::Command::BeginEpoch {
        pipeline: chain().pipeline.clone(),
        incarnation: Incarnation(2),
    });
    assert!(matches!(begun.await.unwrap(), Outcome::Begun(Epoch(2))), "no number is given twice");
}

#[tokio::test(start_paused = true)]
async fn the_end_of_one_version_says_nothing_of_the_next_one_or_of_what_begins_anew() {
    let ends = |driver: Driver| async move {
        driver.set_phase(Phase::Finished, "all is published").await;
        driver.set_phase(Phase::Failed, "it broke").await;
        driver.set_paused(&Error::runtime("ratio", "3 of 4 rows failed")).await;
    };
    for (version, phase) in [(2, Phase::Running), (1, Phase::Pending)] {
        let world = World::new();
        let (driver, _members) = world.driver(world.start().await, false);
        // A client applies another version, or resets the pipeline, while it is ending.
        {
            let mut state = world.log.0.lock();
            (state.version, state.phase) = (version, phase);
        }
        ends(driver).await;
        assert_eq!(world.log.0.lock().phase, phase, "version {version}");
    }
    let world = World::new();
    let (driver, _members) = world.driver(world.start().await, false);
    ends(driver).await;
    assert_eq!(world.log.0.lock().phase, Phase::Paused, "its own end is noted");
}

#[tokio::test]
async fn another_log_is_refused_before_it_changes_anything() {
    let world = World::new();
    let first = world.start().await;
    assert!(!first.life.id.is_empty() && first.life.began == Incarnation(1));
    let life = first.life.clone();
    let copied = world.log.0.lock().clone();
    assert_eq!(world.start().await.life, life, "it keeps its life");
    let fresh = MemoryLog::new().0.into_inner();
    // Far ahead, as after many starts of its own.
    let foreign = PipelineState { life: "another".into(), incarnation: Incarnation(9), ..fresh.clone() };
    for state in [fresh, foreign, copied] {
        let before = state.clone();
        let other = world.beside(state);
        let error = Start::fence(&chain(), 1, &other.components, "x").await.unwrap_err();
        assert_eq!(error.code(), "store-taken", "{error}");
        assert!(error.to_string().contains(&life.id), "{error}");
        assert_eq!(*other.log.0.lock(), before);
    }
    world.start().await;
}

/// The source has renamed its splits, so none of the old names may reappear.
#[tokio::test(start_paused = true)]
async fn a_manifest_has_the_positions_that_the_source_says_and_no_others_if_they_are_whole() {
    let world = World::new();
    let read = |split: &str| {
        let state = SplitState { position: Position(json!(1)), done: true, event_time_max_us: None };
        Positions::from([(split.to_owned(), state)])
    };
    let both: Positions = read("file").into_iter().chain(read("other")).collect();
    // The last one is a source of the first release, which does not name what it has not opened again.
    for (positions, whole, expected) in [
        (read("file#0-10"), true, read("file#0-10")),
        (read("file"), true, read("file")),
        (read("other"), false, both),
    ] {
        let (mut driver, handle) = world.driver(world.start().await, false);
        let mut members = Members(handle);
        let script = async {
            members.start().await;
            let before = members.0.progress.borrow().committed;
            members.publish(before);
            members.say(Report::SourceEnded { task: task(0), whole: true });
            let epoch = members.told(|p| p.inject > before).await.inject;
            for (node, positions) in [(0, positions.clone()), (1, Positions::new())] {
                let ack = Box::new(TaskAck { positions, whole, finished: true, ..ack(node, 0, 0) });
                let sent = if node == 0 { vec![(0, 0)] } else { Vec::new() };
                members.say(Report::Ack {
                    epoch,
                    ack,
                    sent,
                    codes: BTreeMap::new(),
                    counts: Default::default(),
                });
            }
            members.told(|p| p.committed == epoch).await;
            members.publish(epoch);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            end = driver.drive(CancellationToken::new()) => drop(end.unwrap()),
            () = script => unreachable!("it waits for the end"),
        }
        let manifest = world.start().await.manifest.expect("it is committed");
        assert_eq!((&manifest.tasks[0].ack.positions, manifest.tasks[0].ack.whole), (&expected, false));
    }
}
