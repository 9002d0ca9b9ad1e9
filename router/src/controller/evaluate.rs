//! Evaluates pipelines and executes the decisions of [`reconcile`](crate::reconcile).

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::facts::stop::StopCause;
use conveyor_model::listen::PortClaim;
use conveyor_model::log::{Command, Expected, Log as _, Outcome, Phase};
use conveyor_model::plan::Plan;
use conveyor_model::{Error, PipelineId};
use conveyor_planner::Placement;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use super::Controller;
use super::entry::{Load, Run};
use crate::assignment::{Assignee, Assignment};
use crate::codes;
use crate::listeners::Port;
use crate::reconcile::{Decision, Runner, Situation, decide, wants_run};
use crate::runner::{Event, Job, StartMode};

/// Timeout for loading a plan.
const PLAN_WITHIN: Duration = Duration::from_secs(60);
/// Time for the last checkpoint before a planned restart.
const HANDOVER_WITHIN: Duration = Duration::from_secs(20);

impl Controller {
    pub(super) fn evaluate_dirty(&mut self) {
        // They stay dirty until the raise.
        if self.awaited_raise().is_some() {
            return;
        }
        for id in std::mem::take(&mut self.dirty) {
            self.evaluate(&id);
        }
    }

    fn evaluate(&mut self, id: &PipelineId) {
        if !self.wanted(id) {
            self.set_ports(id, Vec::new());
        }
        match self.decision(id) {
            Decision::Rest => self.follow_services(id),
            Decision::Wait(at_us) => self.wake_at(id, at_us),
            Decision::Start => self.start(id),
            Decision::Adopt => self.adopt(id),
            Decision::Stop(why) => self.stop(id, &why, false),
            Decision::GiveUp(why) => self.stop(id, &why, true),
            Decision::HandOver(why) => self.hand_over(id, why),
            Decision::Drain => {
                if let Some(run) = self.entries.get(id).and_then(|e| e.run.as_ref()) {
                    run.drain.cancel();
                }
            }
            Decision::Pause => self.note(id, Phase::Paused, &StopCause::PausedBeforeStart),
            Decision::Try(version) => {
                self.note(id, Phase::Pending, &StopCause::Applied(version));
            }
        }
    }

    fn decision(&self, id: &PipelineId) -> Decision {
        let Some(entry) = self.entries.get(id) else { return Decision::Rest };
        if entry.noting {
            return Decision::Rest;
        }
        let runner = entry.run.as_ref().map(|run| Runner {
            version: run.version,
            incarnation: run.deployment.as_ref().map(|c| c.incarnation),
            members: &run.members,
            draining: run.drain.is_cancelled(),
            commits: entry.commits_before(run),
            rebalance: entry.target.is_some(),
            handover_us: run.handover_us,
        });
        decide(&Situation {
            id,
            state: &entry.state,
            assignment: entry.assignment.as_ref(),
            fleet: &self.fleet,
            runner,
            inherited: entry.inherited == Some(entry.state.incarnation),
            not_before_us: entry.restarts.not_before_us,
            grace_us: self.gathering.given_up_us(),
            gather_us: self.gathering.deadline_us(),
            now_us: self.now_us(),
        })
    }

    /// The current plan. If it is not loaded, starts loading it and re-evaluates the pipeline when it
    /// arrives.
    fn plan(&mut self, id: &PipelineId) -> Option<Arc<Plan>> {
        let now_us = self.now_us();
        let entry = self.entries.get_mut(id)?;
        if let Some(plan) = entry.current_plan() {
            return Some(plan);
        }
        // Back off after a store failure, even when adopting a running incarnation.
        let not_before_us = entry.restarts.not_before_us;
        if now_us < not_before_us {
            self.wake_at(id, not_before_us);
            return None;
        }
        let reference = entry.state.plan.clone()?;
        if !std::mem::replace(&mut entry.loading, true) {
            let (id, store, tell) = (id.clone(), self.world.store.clone(), self.tell.clone());
            self.spawn(async move {
                let plan = timeout(PLAN_WITHIN, store.get_plan(&reference)).await;
                let plan = plan.unwrap_or_else(|_| Err(too_slow())).map(Arc::new);
                // Without a receiver the term is over.
                tell.send(Event::Loaded { pipeline: id, reference, plan }).await.ok();
            });
        }
        None
    }

    fn start(&mut self, id: &PipelineId) {
        let Some(plan) = self.plan(id) else { return };
        let listens = plan.nodes.iter().any(|node| PortClaim::of(id, node, &self.world.registry).is_some());
        if listens && self.is_adopting() {
            return self.wake_at(id, self.now_us() + self.us(self.world.settings.heartbeat));
        }
        let entry = &self.entries[id];
        let preferred = entry.target.clone().or_else(|| entry.assignment.as_ref().map(Assignment::placement));
        let mut placed = self.place(&plan, &self.sites(id), preferred.as_ref());
        if placed.is_err()
            && self.entries.get_mut(id).is_some_and(|entry| !std::mem::take(&mut entry.avoided).is_empty())
        {
            placed = self.place(&plan, &self.sites(id), preferred.as_ref());
        }
        let placement = match placed {
            Ok(placement) => placement,
            Err(why) => return self.wait_for_sidecars(id, why.to_string()),
        };
        let assignment = self.assignment(self.entries[id].state.version, &placement);
        let why = self.entries.get_mut(id).and_then(|e| e.reason_to_start());
        self.launch(id, plan, assignment, StartMode::Start(why.unwrap_or_default()));
    }

    /// Whether running pipelines are about to be adopted. Their ports are unknown until their plans are loaded.
    fn is_adopting(&self) -> bool {
        let mut idle = self.entries.iter().filter(|(_, e)| e.run.is_none() && e.restarts.failures == 0);
        idle.any(|(id, _)| self.decision(id) == Decision::Adopt)
    }

    fn assignment(&self, version: u64, placement: &Placement) -> Assignment {
        Assignment::new(version, placement, |name| {
            let hello = self.fleet.get(name).map(|s| &s.hello);
            Assignee {
                sidecar: name.to_owned(),
                boot: hello.map(|h| h.boot.clone()).unwrap_or_default(),
                endpoint: hello.map(|h| h.endpoint.clone()).unwrap_or_default(),
            }
        })
    }

    fn wait_for_sidecars(&mut self, id: &PipelineId, why: String) {
        self.set_ports(id, Vec::new());
        let Some(entry) = self.entries.get_mut(id) else { return };
        if entry.waiting.as_ref() != Some(&why) {
            tracing::warn!(pipeline = %id, why, "the pipeline cannot be placed");
        }
        entry.waiting = Some(why.clone());
        if entry.state.phase == Phase::Draining && entry.state.closing.is_none() {
            return self.abandon_drain(id, &why);
        }
        // A pipeline that has run keeps its phase, as its tasks may still be running on sidecars that have
        // not attached yet. The leader reports the wait separately.
        let cause = StopCause::Described(why);
        if entry.state.phase == Phase::Pending && StopCause::of(&entry.state) != cause {
            self.note(id, Phase::Pending, &cause);
        }
    }

    /// Ends a drain that cannot run.
    pub(super) fn abandon_drain(&mut self, id: &PipelineId, why: &str) {
        let mut paused =
            format!("paused while it could not run ({why}); its next start publishes what is committed");
        if self.entries.get(id).is_some_and(|entry| entry.state.closing.is_some()) {
            paused.push_str("; repeat the final drain to close its windows");
        }
        self.note(id, Phase::Paused, &StopCause::Described(paused));
    }

    fn adopt(&mut self, id: &PipelineId) {
        let Some(plan) = self.plan(id) else { return };
        let entry = &self.entries[id];
        let Some(assignment) = entry.assignment.clone() else { return };
        let running = entry.early.all_run(entry.state.incarnation, assignment.members.len());
        self.launch(id, plan, assignment, StartMode::Adopt { running });
    }

    fn launch(&mut self, id: &PipelineId, plan: Arc<Plan>, assignment: Assignment, how: StartMode) {
        self.set_ports(id, Port::all(&plan, &assignment.placement(), &self.world.registry));
        let epoch = self.epoch_components();
        let load = Load::of(&plan, assignment.placement().into_iter());
        for (name, load) in &load {
            let all = self.loads.entry(name.clone()).or_default();
            all.tasks += load.tasks;
            all.bytes = all.bytes.saturating_add(load.bytes);
        }
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some(reference) = entry.state.plan.clone() else { return };
        let number = self.next_run;
        self.next_run += 1;
        let (drain, stop) = (CancellationToken::new(), self.end.child_token());
        if entry.state.phase == Phase::Draining {
            drain.cancel();
        }
        let adopts = matches!(how, StartMode::Adopt { .. });
        tracing::info!(
            pipeline = %id,
            version = assignment.version,
            sidecars = assignment.members.len(),
            adopts,
            "starting the pipeline"
        );
        (entry.waiting, entry.target) = (None, None);
        entry.run = Some(Run {
            id: number,
            version: assignment.version,
            plan: plan.clone(),
            adopted: adopts,
            handover_us: None,
            members: assignment.members.clone(),
            deployment: None,
            drain: drain.clone(),
            stop: stop.clone(),
            lost: None,
            failed_on: None,
            heard: Default::default(),
            load,
            service_moved_us: None,
        });
        let job = Job {
            run: number,
            how,
            plan,
            reference,
            assignment,
            components: epoch,
            store: self.world.store.clone(),
            registry: self.world.registry.clone(),
            settings: self.world.settings.epoch.clone(),
            metrics: entry.epochs.clone(),
            boxes: self.boxes.clone(),
            events: self.tell.clone(),
            drain,
            stop,
            level: self.world.log.level(),
            recovered_within: self
                .world
                .settings
                .recovery
                .saturating_mul(1 << entry.restarts.failures.min(16)),
        };
        let span = tracing::error_span!("run", pipeline = %job.plan.pipeline);
        self.spawn(job.run().instrument(span));
    }

    /// Drains a run without changing the pipeline's phase, so that the next one starts when it has ended.
    fn hand_over(&mut self, id: &PipelineId, why: String) {
        let until_us = self.now_us() + self.us(HANDOVER_WITHIN);
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some(run) = entry.run.as_mut().filter(|run| !run.stop.is_cancelled()) else { return };
        tracing::info!(pipeline = %id, why, "committing before a restart");
        run.handover_us = Some(until_us);
        run.drain.cancel();
        entry.ended = Some(why);
        self.wake_at(id, until_us);
    }

    pub(super) fn stop(&mut self, id: &PipelineId, why: &str, lost: bool) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some(run) = entry.run.as_mut().filter(|run| !run.stop.is_cancelled()) else { return };
        tracing::info!(pipeline = %id, why, "stopping the incarnation");
        run.lost = lost.then(|| why.to_owned());
        run.stop.cancel();
        entry.ended = Some(why.to_owned());
    }

    /// Proposes a phase, conditional on the state known here, since the decision may be wrong for any other.
    /// The pipeline is not evaluated again until the log responds.
    pub(super) fn note(&mut self, id: &PipelineId, phase: Phase, cause: &StopCause) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        entry.noting = true;
        let incarnation = entry.state.incarnation;
        let expect = Expected { version: Some(entry.state.version), phase: Some(entry.state.phase) };
        let at_us = self.world.clock.wall_us();
        let reason = cause.to_string();
        let command = Command::SetPhase {
            pipeline: id.clone(),
            incarnation,
            phase,
            reason,
            published: false,
            by_engine: false,
            expect,
            at_us,
        };
        let (log, tell, id) = (self.world.log.clone(), self.tell.clone(), id.clone());
        let pause = self.world.settings.backoff;
        self.spawn(async move {
            match log.propose(command).await {
                Ok(Outcome::Done) => {}
                Ok(other) => tracing::debug!(pipeline = %id, ?phase, ?other, "the phase change was rejected"),
                Err(error) => {
                    tracing::warn!(pipeline = %id, ?phase, %error, "the phase could not be recorded");
                    tokio::time::sleep(pause.max(Duration::from_millis(10))).await;
                }
            }
            // Without a receiver the term is over.
            tell.send(Event::Noted { pipeline: id }).await.ok();
        });
    }

    /// Spawns a task that ends with this term.
    pub(super) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let end = self.end.clone();
        self.tasks.spawn(async move {
            end.run_until_cancelled(work).await;
        });
    }

    /// Whether a pipeline is one that has to run.
    pub(super) fn wanted(&self, id: &PipelineId) -> bool {
        self.entries.get(id).is_some_and(|e| wants_run(&e.state))
    }
}

fn too_slow() -> Error {
    Error::unavailable(
        codes::STORE_SILENT,
        format!("the plan could not be read from the store within {PLAN_WITHIN:?}"),
    )
}
