//! Handles results from background tasks: loaded plans, started and ended incarnations, and phase changes.

use std::sync::Arc;

use conveyor_model::facts::message::Remark;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::Phase;
use conveyor_model::manifest::ManifestRef;
use conveyor_model::plan::Plan;
use conveyor_model::{Error, Kind, PipelineId, Result};

use super::Controller;
use crate::codes;
use crate::deployment::SharedDeployment;
use crate::restarts::{DEGRADED_AFTER, Verdict};
use crate::runner::{Ended, Event, RunId};

impl Controller {
    pub(super) fn on_event(&mut self, event: Event) {
        match event {
            Event::Loaded { pipeline, reference, plan } => self.on_loaded(&pipeline, reference, plan),
            Event::Began { pipeline, run, deployment } => self.on_began(&pipeline, run, deployment),
            Event::Ended { pipeline, run, end } => self.on_ended(&pipeline, run, end),
            Event::StoreAnswers { pipeline, run, sidecar } => self.leave_sidecar(&pipeline, run, &sidecar),
            Event::Noted { pipeline } => {
                if let Some(entry) = self.entries.get_mut(&pipeline) {
                    entry.noting = false;
                    // The response may arrive before the change notification.
                    if let Some(state) = self.world.log.applied(&pipeline) {
                        entry.update(state);
                    }
                }
                self.dirty.insert(pipeline);
            }
        }
    }

    fn on_loaded(&mut self, id: &PipelineId, reference: ManifestRef, plan: Result<Arc<Plan>>) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        entry.loading = false;
        self.dirty.insert(id.clone());
        match plan {
            Ok(plan) => entry.plan = Some((reference, plan)),
            Err(error) if entry.state.plan.as_ref() == Some(&reference) => self.failed(id, false, &error),
            // If another version is current by now, its plan is being loaded.
            Err(error) => {
                tracing::debug!(pipeline = %id, %error, "the plan of an older version could not be read")
            }
        }
    }

    fn on_began(&mut self, id: &PipelineId, run: RunId, deployment: SharedDeployment) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some(current) = entry.run.as_mut().filter(|r| r.id == run) else { return };
        entry.inherited = None;
        entry.metrics.clear();
        for report in entry.early.take(deployment.incarnation) {
            deployment.handle.reports.send(report).ok();
        }
        for member in &deployment.assignment.members {
            self.fleet.deployed(&member.sidecar, (id.clone(), deployment.incarnation));
        }
        deployment.deploy_to_all(&self.boxes);
        current.deployment = Some(deployment);
        self.dirty.insert(id.clone());
    }

    fn on_ended(&mut self, id: &PipelineId, run: RunId, end: Ended) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some(over) = entry.run.take_if(|r| r.id == run) else { return };
        entry.inherited = None;
        for (name, load) in &over.load {
            if let Some(all) = self.loads.get_mut(name) {
                all.tasks = all.tasks.saturating_sub(load.tasks);
                all.bytes = all.bytes.saturating_sub(load.bytes);
            }
        }
        self.loads.retain(|_, load| load.tasks > 0);
        if let Some(deployment) = &over.deployment {
            deployment.stop_all(&self.boxes);
        }
        if let Some(state) = self.world.log.applied(id) {
            entry.update(state);
        }
        self.dirty.insert(id.clone());
        let outdated = over.is_outdated(&entry.state);
        match end.result {
            // The end of an outdated run says nothing about what should run now.
            Some(end) if outdated => {
                tracing::info!(pipeline = %id, ?end, "an outdated incarnation has ended")
            }
            Some(Ok(())) => self.succeeded(id),
            Some(Err(error)) => {
                let is_repeated = entry.restarts.failures > 0 && !end.progressed;
                if is_repeated || error.kind() == Kind::Exhausted {
                    entry.avoided.extend(over.failed_on);
                }
                self.failed(id, end.progressed, &with_cluster_help(error));
            }
            None => self.interrupted(id, end.progressed, over.lost),
        }
    }

    fn succeeded(&mut self, id: &PipelineId) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.restarts.succeeded();
        }
    }

    /// Handles an abandoned run, restarting the pipeline if it should still run. Being superseded is not a
    /// failure.
    fn interrupted(&mut self, id: &PipelineId, progressed: bool, lost: Option<String>) {
        let Some(why) = lost else { return };
        let (now_us, pauses) = (self.now_us(), self.pauses());
        let wanted = self.wanted(id);
        if let Some(entry) = self.entries.get_mut(id).filter(|_| wanted) {
            entry.restarts.lost(now_us, progressed, why.clone(), pauses);
            if entry.restarts.failures >= DEGRADED_AFTER && entry.state.phase == Phase::Running {
                let why = format!(
                    "{why}, and earlier starts have not reached a checkpoint either; \
                     see whether the sidecars run out of memory"
                );
                self.note(id, Phase::Degraded, &StopCause::Described(why));
            }
        }
    }

    fn failed(&mut self, id: &PipelineId, progressed: bool, error: &Error) {
        let (now_us, pauses) = (self.now_us(), self.pauses());
        let Some(entry) = self.entries.get_mut(id) else { return };
        tracing::error!(pipeline = %id, %error, "the pipeline's incarnation has failed");
        entry.ended = Some(error.to_string());
        entry.restarts.has_worked = entry.has_worked();
        match entry.restarts.failed(now_us, progressed, error, pauses) {
            Verdict::Failed => self.note(id, Phase::Failed, &StopCause::from(error)),
            Verdict::Degraded if entry.state.phase == Phase::Running => {
                let failures = entry.restarts.failures;
                let why = format!("it has failed {failures} times in a row, the last time with: {error}");
                self.note(id, Phase::Degraded, &StopCause::Described(why));
            }
            Verdict::Degraded if entry.state.phase == Phase::Draining => {
                self.abandon_drain(id, &error.to_string())
            }
            Verdict::Degraded | Verdict::Again | Verdict::Look => {}
        }
    }
}

/// Replaces the engine's advice about a standalone data directory with advice for a cluster.
fn with_cluster_help(error: Error) -> Error {
    if error.code() != codes::LEDGER_AHEAD {
        return error;
    }
    // The last sentence comes from the sink, and holds here too.
    let help = error.help_text().unwrap_or_default();
    let start_over = match Remark::StartOver.around(help) {
        Some((_, advice)) => format!(". {}{advice}", Remark::StartOver),
        None => String::new(),
    };
    error.help(format!(
        "a `run` or another cluster has written this target, or this one before it was restored from a backup: use the right \
         cluster{start_over}"
    ))
}
