//! Handles sidecars' messages, connections and disconnections.

use std::sync::Arc;

use conveyor_model::progress::Report;
use conveyor_model::{Error, Incarnation, PipelineId};
use conveyor_proto::v1;
use conveyor_proto::v1::sidecar_message::Message;

use super::Controller;
use crate::input::Input;
use crate::reconcile::wants_run;
use crate::sidecars::Outbox;
use crate::sidecars::fleet::{IncarnationId, SessionId, running};
use crate::sidecars::levels::too_old;

impl Controller {
    pub(super) fn on_input(&mut self, input: Input) {
        match input {
            Input::Attached { session, search, hello, outbox } => {
                self.on_attached(session, search, *hello, outbox)
            }
            Input::Said { session, message } => self.on_message(session, *message),
            Input::Detached { session } => {
                let sidecar = self.fleet.of_session(session).map(str::to_owned);
                self.fleet.detach(self.now_us(), session);
                self.inquiries.abandon(session);
                if let Some(sidecar) = sidecar {
                    tracing::warn!(sidecar, "the stream of a sidecar has ended");
                    self.boxes.remove(&sidecar);
                }
            }
            Input::Inquire { sidecar, inquiry, reply } => self.inquire(&sidecar, inquiry, reply),
            Input::Look(question, answer) => {
                // The caller may have stopped waiting.
                drop(answer.send(self.look(&question)));
            }
        }
    }

    fn on_attached(
        &mut self,
        session: SessionId,
        search: Option<u64>,
        hello: v1::SidecarHello,
        outbox: Arc<Outbox>,
    ) {
        let now_us = self.now_us();
        let sidecar = hello.sidecar.clone();
        if let Some(rival) = self.fleet.rival(&hello) {
            let there = &rival.hello.endpoint;
            tracing::warn!(
                sidecar,
                endpoint = hello.endpoint,
                "refused: the sidecar at {there} has this name"
            );
            return outbox.refuse(format!(
                "the sidecar at {there} is already called {sidecar}: give each its own SIDECAR_ID"
            ));
        }
        if search.is_some_and(|search| self.fleet.has_stream_of(&sidecar, search)) {
            return outbox.refuse("this sidecar is already attached".to_owned());
        }
        if let Some(why) = too_old(&hello, self.world.log.level()) {
            tracing::warn!(sidecar, endpoint = hello.endpoint, why, "refused");
            return outbox.refuse(why);
        }
        tracing::info!(sidecar, boot = hello.boot, endpoint = hello.endpoint, "a sidecar has attached");
        let runs: Vec<IncarnationId> = hello.running.iter().filter_map(running).collect();
        if !hello.services.is_empty() {
            self.on_services_changed();
        }
        let replaced = self.fleet.attach(now_us, session, hello);
        self.fleet.set_search(session, search);
        self.gathering.attached(now_us, &sidecar);
        self.report_sidecar_level();
        let ms = |d: std::time::Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let settings = &self.world.settings;
        outbox.welcome(v1::Welcome {
            heartbeat_ms: ms(settings.heartbeat),
            lease_ms: ms(settings.lease),
            ..Default::default()
        });
        self.boxes.insert(&sidecar, outbox);
        if replaced {
            self.on_gone(&sidecar);
        }
        for what in &runs {
            self.check_member(&sidecar, what);
        }
        self.redeploy(&sidecar, &runs);
        // It may be able to run pipelines that are waiting.
        let waiting = self.entries.iter().filter(|(_, e)| e.run.is_none() && wants_run(&e.state));
        self.dirty.extend(waiting.map(|(id, _)| id.clone()));
    }

    /// Resends a sidecar's deployments. A member that had started but is now missing has ended unreported.
    fn redeploy(&mut self, sidecar: &str, runs: &[IncarnationId]) {
        for (id, entry) in &self.entries {
            let Some(run) = &entry.run else { continue };
            let Some(deployment) =
                run.deployment.as_ref().filter(|c| c.assignment.member_of(sidecar).is_some())
            else {
                continue;
            };
            let there = runs.contains(&(id.clone(), deployment.incarnation));
            if run.heard.contains(sidecar) && !there {
                deployment.handle.reports.send(Report::Failed(gone(sidecar))).ok();
            } else {
                deployment.deploy_to(sidecar, &self.boxes);
                self.fleet.deployed(sidecar, (id.clone(), deployment.incarnation));
            }
        }
    }

    fn on_message(&mut self, session: SessionId, message: Message) {
        let Some(sidecar) = self.fleet.of_session(session).map(str::to_owned) else { return };
        match message {
            Message::Heartbeat(beat) => self.on_heartbeat(session, &sidecar, beat),
            Message::Report(report) => match report.read() {
                Ok((id, incarnation, report)) => self.on_report(&sidecar, id, incarnation, report),
                Err(error) => tracing::warn!(sidecar, %error, "a report cannot be read"),
            },
            Message::Stopped(stopped) => {
                let Some(of) = stopped.pipeline else { return };
                let what = (PipelineId::new(of.namespace, of.name), Incarnation(stopped.incarnation));
                self.fleet.stopped(session, &what);
                self.on_stopped(&sidecar, &what);
                self.drained(&sidecar);
            }
            Message::Draining(v1::Done {}) => {
                tracing::info!(sidecar, "a sidecar is draining; its tasks are being moved");
                self.fleet.drain(session);
                self.touch(&sidecar);
                self.drained(&sidecar);
            }
            Message::InquiryReply(reply) => self.inquiries.answered(session, reply),
            // Ignore a repeated hello.
            Message::Hello(_) => {}
        }
    }

    fn on_heartbeat(&mut self, session: SessionId, sidecar: &str, mut beat: v1::Heartbeat) {
        self.report_sidecar_level();
        if let Some(known) = self.fleet.get(sidecar) {
            // It attached while the version was being raised.
            if let (Some(why), Some(outbox)) =
                (too_old(&known.hello, self.world.log.level()), self.boxes.get(sidecar))
            {
                return outbox.refuse(why);
            }
            self.world.logs.append(sidecar, &known.hello.boot, std::mem::take(&mut beat.lines));
        }
        if self.fleet.heartbeat(self.now_us(), session, &beat) {
            self.on_services_changed();
        }
        if let Some(outbox) = self.boxes.get(sidecar) {
            outbox.pong(beat.sequence);
        }
        for mut metrics in beat.metrics {
            let Some(of) = &metrics.pipeline else { continue };
            let what = (PipelineId::new(&of.namespace, &of.name), Incarnation(metrics.incarnation));
            match self.entries.get_mut(&what.0) {
                Some(entry) if entry.state.incarnation == what.1 => {
                    // Waits are shown by node, so that of the control loop goes with the first.
                    if let Some(node) = metrics.nodes.first_mut().filter(|node| node.waits.is_none()) {
                        node.waits =
                            entry.epochs.wait().map(|wait| v1::Wait { why: wait.why, seconds: wait.seconds });
                    }
                    entry.metrics.insert(sidecar.to_owned(), metrics);
                }
                _ => self.check_member(sidecar, &what),
            }
        }
        // Repeat until confirmed, since a message may have been lost with a stream.
        let runs = self.fleet.get(sidecar).into_iter().flat_map(|s| &s.running);
        for what in runs {
            match self.entries.get(&what.0).and_then(|entry| entry.deployment_of(what.1)) {
                Some(deployment) if deployment.is_busy() => deployment.update_one(sidecar, &self.boxes),
                Some(_) => {}
                None => self.check_member(sidecar, what),
            }
        }
        self.drained(sidecar);
    }

    /// Stops a member of a stale incarnation. The sidecar confirms when it has ended or does not exist.
    fn check_member(&self, sidecar: &str, (id, incarnation): &IncarnationId) {
        let current = self.entries.get(id).is_some_and(|entry| entry.is_current(*incarnation));
        if let (false, Some(outbox)) = (current, self.boxes.get(sidecar)) {
            tracing::debug!(sidecar, pipeline = %id, %incarnation, "stopping an outdated member");
            outbox.stop(id, *incarnation);
        }
    }

    fn on_report(&mut self, sidecar: &str, id: PipelineId, incarnation: Incarnation, report: Report) {
        let Some(entry) = self.entries.get_mut(&id) else { return };
        let Some(run) = entry.run.as_mut() else {
            // Not adopted yet: buffer it in case this router takes it over.
            if incarnation == entry.state.incarnation {
                if matches!(report, Report::Failed(_)) {
                    entry.inherited = None;
                    self.dirty.insert(id.clone());
                } else {
                    entry.early.push(incarnation, report);
                }
            }
            return;
        };
        match &run.deployment {
            Some(deployment) if deployment.incarnation == incarnation => {
                if deployment.assignment.member_of(sidecar).is_some() {
                    run.heard.insert(sidecar.to_owned());
                    if run.failed_on.is_none()
                        && matches!(&report, Report::Failed(error) if error.code() != conveyor_epoch::GONE)
                    {
                        run.failed_on = self.fleet.get(sidecar).map(|known| known.hello.boot.clone());
                    }
                    // Without a receiver the run is ending, and its event is on the way.
                    deployment.handle.reports.send(report).ok();
                }
            }
            Some(_) => {}
            None => entry.early.push(incarnation, report),
        }
    }

    /// Handles a member's end, which ends its incarnation unless the stop was requested.
    fn on_stopped(&mut self, sidecar: &str, (id, incarnation): &IncarnationId) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        match entry.deployment_of(*incarnation) {
            Some(deployment) => drop(deployment.handle.reports.send(Report::Failed(gone(sidecar)))),
            None if entry.inherited == Some(*incarnation) => {
                entry.inherited = None;
                self.dirty.insert(id.clone());
            }
            None => {}
        }
    }

    /// Handles a sidecar whose tasks are lost or must move.
    pub(super) fn on_gone(&mut self, sidecar: &str) {
        tracing::warn!(sidecar, "a sidecar is gone");
        if self.fleet.get(sidecar).is_none() {
            self.boxes.remove(sidecar);
        }
        self.touch(sidecar);
    }

    /// Re-evaluates all pipelines of a sidecar.
    fn touch(&mut self, sidecar: &str) {
        let of = |e: &super::entry::Entry| {
            let runs = e.run.as_ref().is_some_and(|r| r.members.iter().any(|m| m.sidecar == sidecar));
            runs || e.run.is_none()
                && e.assignment.as_ref().is_some_and(|a| a.members.iter().any(|m| m.sidecar == sidecar))
        };
        self.dirty.extend(self.entries.iter().filter(|(_, e)| of(e)).map(|(id, _)| id.clone()));
    }

    /// Releases a draining sidecar once nothing runs on it.
    fn drained(&mut self, sidecar: &str) {
        let Some(alive) = self.fleet.get(sidecar) else { return };
        if !alive.draining || !alive.running.is_empty() {
            return;
        }
        let used = |r: &super::entry::Run| r.members.iter().any(|m| m.sidecar == sidecar);
        if self.entries.values().filter_map(|e| e.run.as_ref()).any(used) {
            return;
        }
        if let Some(outbox) = self.boxes.get(sidecar) {
            outbox.drained();
            self.fleet.set_drained(sidecar);
        }
    }
}

/// The error for a member that ended without a reason; another member may still report the cause.
fn gone(sidecar: &str) -> Error {
    Error::unavailable(conveyor_epoch::GONE, format!("a member on the sidecar {sidecar} has ended"))
        .help("see the sidecar's log")
}
