//! The leader's control loop: a single task that receives all events, decides and acts.
//!
//! Decisions are pure ([`crate::reconcile`], [`crate::sidecars::fleet`], [`crate::restarts`], the planner's
//! placement). Slow work runs on other tasks and reports events. All of it ends with the leader's term.

mod entry;
mod evaluate;
mod outcome;
mod placement;
mod rebalance;
mod restores;
mod services;
mod store_access;
mod streams;
pub(crate) mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::connector::Registry;
use conveyor_model::level::PREVIOUS;
use conveyor_model::manifest::Manifests;
use conveyor_model::retry::{RetryPolicy, jitter_seed};
use conveyor_model::{Clock, PipelineId, Result};
use conveyor_raft::{Changes, ReplicatedLog};
use conveyor_store::Store;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::entry::{Entry, Load};
use crate::config::Settings;
use crate::hub::Leading;
use crate::input::Input;
use crate::logs::Logs;
use crate::reconcile::wants_run;
use crate::runner::{Event, RunId};
use crate::sidecars::fleet::Lease;
use crate::sidecars::{Fleet, Outboxes, SidecarLevels, StartupGrace};

/// Heartbeat intervals to wait for sidecars that are not yet known.
const GATHER_BEATS: u32 = 2;

/// Capacity of the input and event queues.
pub(crate) const QUEUE: usize = 4096;

/// The control loop's dependencies.
#[derive(Clone)]
pub(crate) struct LeaderContext {
    pub(crate) log: Arc<ReplicatedLog>,
    pub(crate) store: Arc<Store>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) settings: Settings,
    /// See [`crate::Options::rebalance_after`].
    pub(crate) rebalance_after: Option<Duration>,
    /// Where the lines go that sidecars send.
    pub(crate) logs: Arc<Logs>,
    pub(crate) registry: Registry,
}

/// The control loop's state.
pub(crate) struct Controller {
    world: LeaderContext,
    changes: Changes,
    inputs: mpsc::Receiver<Input>,
    events: mpsc::Receiver<Event>,
    tell: mpsc::Sender<Event>,
    tasks: TaskTracker,
    end: CancellationToken,
    fleet: Fleet,
    boxes: Outboxes,
    entries: BTreeMap<PipelineId, Entry>,
    /// Pipelines to evaluate.
    dirty: BTreeSet<PipelineId>,
    /// When to re-evaluate pipelines.
    wakes: BTreeSet<(u64, PipelineId)>,
    /// The load of all runs on each sidecar.
    loads: BTreeMap<String, Load>,
    next_run: RunId,
    gathering: StartupGrace,
    readers: SidecarLevels,
    /// When to check for abandoned restores.
    restores_us: Option<u64>,
    inquiries: services::Inquiries,
    /// The interval of the monitor that was sampled last.
    sampled: u64,
    round: rebalance::Round,
}

impl Controller {
    /// Takes over from the previous leader by reading the committed state.
    pub(crate) async fn new(
        world: LeaderContext,
        leading: &Leading,
        inputs: mpsc::Receiver<Input>,
    ) -> Result<Self> {
        let changes = world.log.changes();
        let all = conveyor_model::log::Log::list(world.log.as_ref()).await?;
        let (tell, events) = mpsc::channel(QUEUE);
        let us = |d: Duration| u64::try_from(d.as_micros()).unwrap_or(u64::MAX);
        let lease = Lease { whole_us: us(world.settings.lease), broken_us: us(world.settings.broken_lease) };
        let entries: BTreeMap<_, _> = all.into_iter().map(|(id, state)| (id, Entry::new(state))).collect();
        let now_us = world.clock.monotonic_us();
        let mut new = Self {
            readers: SidecarLevels::new(
                now_us,
                us(world.settings.older_away),
                us(world.settings.lease),
                has_run(&entries),
            ),
            gathering: gather(&world, lease, &entries),
            dirty: entries.keys().cloned().collect(),
            entries,
            world,
            changes,
            inputs,
            events,
            tell,
            tasks: leading.tasks.clone(),
            end: leading.end.clone(),
            fleet: Fleet::new(lease),
            boxes: Outboxes::default(),
            wakes: BTreeSet::new(),
            loads: BTreeMap::new(),
            next_run: 1,
            restores_us: None,
            sampled: 0,
            round: rebalance::Round::default(),
            inquiries: services::Inquiries::default(),
        };
        new.restores_us = Some(new.restore_deadline_us());
        new.report_sidecar_level();
        Ok(new)
    }

    /// Runs until the term is over. Dropping it ends everything that it started.
    pub(crate) async fn run(mut self) {
        loop {
            self.evaluate_dirty();
            self.sample();
            let planned = self.next_time();
            let pause = Duration::from_micros(planned.saturating_sub(self.now_us()));
            // All branches are cancel-safe: queues keep what is not taken.
            tokio::select! {
                biased;
                () = self.end.cancelled() => break,
                Some(event) = self.events.recv() => self.on_event(event),
                input = self.inputs.recv() => match input {
                    Some(input) => self.on_input(input),
                    None => break,
                },
                changed = self.changes.next() => self.on_changes(changed),
                () = tokio::time::sleep(pause) => self.on_time(planned),
            }
        }
    }

    /// Samples and rebalances once in each interval. It needs no timer, as the loop turns at least once a second.
    fn sample(&mut self) {
        let interval = self.now_us() / self.us(crate::monitor::INTERVAL);
        if std::mem::replace(&mut self.sampled, interval) != interval {
            let at_us = self.world.clock.wall_us();
            self.entries.values_mut().for_each(|entry| entry.sample(at_us));
            self.rebalance();
            self.check_store_access();
            self.evaluate_dirty();
        }
    }

    fn on_changes(&mut self, changed: BTreeSet<PipelineId>) {
        for id in changed {
            let Some(state) = self.world.log.applied(&id) else { continue };
            if Self::is_restored(&state) {
                self.restores_us = Some(self.restore_deadline_us());
            }
            match self.entries.get_mut(&id) {
                Some(entry) => entry.update(state),
                None => drop(self.entries.insert(id.clone(), Entry::new(state))),
            }
            self.dirty.insert(id);
        }
    }

    /// Reports the format version that all sidecars support to the log.
    fn report_sidecar_level(&mut self) {
        let level = self.readers.level(self.now_us(), &self.fleet, has_run(&self.entries));
        self.world.log.set_readers(level);
    }

    /// Why no pipeline can start, while the log is below the previous release's version.
    fn awaited_raise(&self) -> Option<String> {
        let level = self.world.log.level();
        (level < PREVIOUS).then(|| {
            format!(
                "the cluster's log is at version {level}, and pipelines start from version {PREVIOUS} on: start, \
                 upgrade or remove the routers that `conveyorctl cluster status` names"
            )
        })
    }

    fn on_time(&mut self, planned_us: u64) {
        let now_us = self.now_us();
        self.report_sidecar_level();
        let slept = now_us.saturating_sub(planned_us);
        if slept > self.us(self.world.settings.lease) / 2 {
            // This process was suspended, so missed heartbeats say nothing about the sidecars.
            tracing::warn!(slept_ms = slept / 1000, "the router was not running; leases are restarted");
            self.fleet.renew_all(now_us);
        }
        let gone = self.fleet.expire(now_us);
        if !gone.is_empty() && self.fleet.iter().next().is_none() {
            self.gathering = gather(&self.world, self.fleet.lease(), &self.entries);
        }
        for gone in gone {
            self.on_gone(&gone.hello.sidecar);
        }
        if self.restores_us.is_some_and(|at| at <= now_us) {
            self.finish_abandoned_restores();
        }
        while let Some((at, id)) = self.wakes.first().cloned() {
            if at > now_us {
                break;
            }
            self.wakes.remove(&(at, id.clone()));
            if let Some(entry) = self.entries.get_mut(&id) {
                entry.wake_us = None;
            }
            self.dirty.insert(id);
        }
    }

    /// When something is due next, in any case within a second.
    fn next_time(&self) -> u64 {
        let wake = self.wakes.first().map(|(at, _)| *at);
        let idle = self.now_us() + 1_000_000;
        let raise = self.awaited_raise().map(|_| self.now_us() + self.us(self.world.settings.log.heartbeat));
        [self.fleet.next_expiry(), wake, raise].into_iter().flatten().fold(idle, u64::min)
    }

    fn wake_at(&mut self, id: &PipelineId, at_us: u64) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        if let Some(before) = entry.wake_us.replace(at_us) {
            self.wakes.remove(&(before, id.clone()));
        }
        self.wakes.insert((at_us, id.clone()));
    }

    fn now_us(&self) -> u64 {
        self.world.clock.monotonic_us()
    }

    fn us(&self, duration: Duration) -> u64 {
        u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
    }

    fn pauses(&self) -> RetryPolicy {
        RetryPolicy::new(self.world.settings.backoff, self.world.settings.backoff_max)
            .with_jitter(jitter_seed())
    }

    /// The dependencies of an epoch control loop.
    fn epoch_components(&self) -> conveyor_epoch::EpochComponents {
        conveyor_epoch::EpochComponents {
            log: self.world.log.clone(),
            manifests: self.world.store.clone() as Arc<dyn Manifests>,
            clock: self.world.clock.clone(),
        }
    }
}

/// Starts waiting for the sidecars that are assigned to active pipelines.
fn gather(world: &LeaderContext, lease: Lease, entries: &BTreeMap<PipelineId, Entry>) -> StartupGrace {
    let run = entries.values().filter(|entry| wants_run(&entry.state));
    let members = run.filter_map(|entry| entry.assignment.as_ref()).flat_map(|a| &a.members);
    let strangers = world.settings.heartbeat * GATHER_BEATS;
    let strangers_us = u64::try_from(strangers.as_micros()).unwrap_or(u64::MAX);
    StartupGrace::new(
        world.clock.monotonic_us(),
        strangers_us,
        lease,
        members.map(|m| m.sidecar.clone()).collect(),
    )
}

impl Drop for Controller {
    fn drop(&mut self) {
        self.world.log.set_readers(PREVIOUS);
        // Nothing started in this term may outlive it.
        self.end.cancel();
        self.boxes.close();
        for run in self.entries.values().filter_map(|e| e.run.as_ref()) {
            run.stop.cancel();
        }
    }
}

/// Whether any pipeline has started, so that the cluster has had sidecars.
fn has_run(entries: &BTreeMap<PipelineId, Entry>) -> bool {
    entries.values().any(|entry| entry.state.incarnation.0 > 0)
}
