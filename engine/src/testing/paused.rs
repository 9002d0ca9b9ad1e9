//! Runs pipelines with paused time, which advances only when all tasks are idle. Tests can thus wait for
//! quiescence, and timeouts are deterministic.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use conveyor_epoch::{Crew, Driver, End, Handle, Settings, Start};
use conveyor_model::plan::Plan;
use conveyor_model::progress::{Progress, Report};
use conveyor_model::{Clock, Epoch, Result, TaskId, Watermark};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::plans::World;
use crate::{MemberContext, Metrics, Portion, work};

/// Runs a test in paused time.
pub(crate) fn paused<T>(test: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().start_paused(true).build().expect("a runtime needs nothing").block_on(test)
}

/// Time as the runtime has it.
pub(crate) struct RuntimeClock(Instant);

impl RuntimeClock {
    pub(crate) fn new() -> Self {
        Self(Instant::now())
    }
}

impl Clock for RuntimeClock {
    fn wall_us(&self) -> i64 {
        self.monotonic_us() as i64
    }

    fn monotonic_us(&self) -> u64 {
        self.0.elapsed().as_micros() as u64
    }
}

/// A running pipeline: its tasks and their control loop.
pub(crate) struct TestRun {
    pub(crate) metrics: Arc<Metrics>,
    plan: Arc<Plan>,
    stop: CancellationToken,
    drain: CancellationToken,
    member: JoinHandle<()>,
    leader: JoinHandle<Result<End>>,
    /// Task reports go to the current control loop.
    ear: Arc<Mutex<mpsc::UnboundedSender<Report>>>,
    told: Arc<Mutex<Told>>,
    mouth: Arc<watch::Sender<Progress>>,
}

/// Reports that are still valid after a takeover and are resent.
#[derive(Default)]
struct Told {
    published: Option<Epoch>,
    ended: Vec<(TaskId, bool)>,
}

impl World {
    /// Starts a plan within the test's own runtime.
    pub(crate) async fn start(&self, plan: &Plan) -> TestRun {
        let plan = Arc::new(plan.clone());
        let start = Start::fence(&plan, 1, &self.control(), "test").await.expect("nobody else starts it");
        let part = Portion::whole(&plan, 1, &start);
        let (mouth, progress) = watch::channel(Progress::default());
        let (reports, mut said) = mpsc::unbounded_channel();
        let (stop, drain, metrics) =
            (CancellationToken::new(), CancellationToken::new(), Arc::new(Metrics::new(&plan)));
        let mouth = Arc::new(mouth);
        let (leader, ear) = self.lead(&plan, start, false, &mouth, &drain);
        let (ear, told) = (Arc::new(Mutex::new(ear)), Arc::<Mutex<Told>>::default());
        let place = MemberContext {
            compute: tokio::runtime::Handle::current(),
            progress,
            reports,
            stop: stop.clone(),
        };
        let member = tokio::spawn(work(part, self.components(), self.config.clone(), metrics.clone(), place));
        let (to, noted) = (ear.clone(), told.clone());
        tokio::spawn(async move {
            while let Some(report) = said.recv().await {
                match &report {
                    Report::Published { epoch, .. } => noted.lock().published = Some(*epoch),
                    Report::SourceEnded { task, whole } => noted.lock().ended.push((*task, *whole)),
                    _ => {}
                }
                // The control loop may have ended.
                _ = to.lock().send(report);
            }
        });
        TestRun { metrics, plan, stop, drain, member, leader, ear, told, mouth }
    }

    /// Replaces the control loop as if it had crashed. The tasks keep running.
    pub(crate) async fn take_over(&self, running: &mut TestRun) {
        running.leader.abort();
        let start = Start::adopt(&running.plan, 1, &self.control()).await.expect("the log knows the plan");
        let (leader, ear) = self.lead(&running.plan, start, true, &running.mouth, &running.drain);
        let told = running.told.lock();
        if let Some(epoch) = told.published {
            _ = ear.send(Report::Published { member: 0, epoch });
        }
        for &(task, whole) in &told.ended {
            _ = ear.send(Report::SourceEnded { task, whole });
        }
        running.leader = leader;
        *running.ear.lock() = ear;
    }

    fn control(&self) -> conveyor_epoch::EpochComponents {
        conveyor_epoch::EpochComponents {
            log: self.log.clone(),
            manifests: self.store.clone(),
            clock: self.clock.clone(),
        }
    }

    fn lead(
        &self,
        plan: &Arc<Plan>,
        start: Start,
        running: bool,
        mouth: &Arc<watch::Sender<Progress>>,
        drain: &CancellationToken,
    ) -> (JoinHandle<Result<End>>, mpsc::UnboundedSender<Report>) {
        let crew = Crew { members: 1, publishers: [0].into(), running };
        let metrics = Arc::default();
        let (mut driver, Handle { mut progress, reports }) =
            Driver::new(plan.clone(), 1, start, &crew, self.control(), Settings::default(), metrics);
        driver.close_windows_if(self.close.clone());
        let mouth = mouth.clone();
        mouth.send_replace(progress.borrow_and_update().clone());
        tokio::spawn(async move {
            while progress.changed().await.is_ok() {
                mouth.send_replace(progress.borrow_and_update().clone());
            }
        });
        let drain = drain.clone();
        (tokio::spawn(async move { driver.drive(drain).await }), reports)
    }
}

impl TestRun {
    /// Lets time pass.
    pub(crate) async fn rest(&self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
    }

    pub(crate) fn watermark(&self, node: &str) -> Option<Watermark> {
        let snapshot = self.metrics.snapshot();
        snapshot.nodes.iter().find(|n| n.name == node).expect("the plan has the node").watermark
    }

    /// Ends it at once; what is not committed is read again.
    pub(crate) async fn kill(self) {
        self.leader.abort();
        self.stop.cancel();
        self.member.await.expect("a member does not panic");
    }

    /// Drains it, and says how it ended.
    pub(crate) async fn end(self) -> Result<End> {
        self.drain.cancel();
        self.ended().await
    }

    /// Waits until it ends by itself.
    pub(crate) async fn ended(self) -> Result<End> {
        let end = self.leader.await.expect("a control loop does not panic");
        self.stop.cancel();
        self.member.await.expect("a member does not panic");
        end
    }
}
