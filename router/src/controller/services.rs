//! The control loop's work for users' services: passes inquiries to sidecars, and moves stages after their services.

use std::collections::{BTreeMap, BTreeSet};

use conveyor_model::PipelineId;
use conveyor_model::cold_sort::ColdSort as _;
use conveyor_proto::v1;
use tokio::sync::oneshot;

use super::Controller;
use crate::reconcile::wants_run;
use crate::services::{self, RowHosts};
use crate::sidecars::fleet::SessionId;

/// Leases for which a service must be on other sidecars only before its stage follows. One that restarts is back sooner.
const MOVE_AFTER_LEASES: u32 = 5;

/// Inquiries that may be open at a time. Further ones fail.
const MAX_OPEN: usize = 256;

/// Inquiries that sidecars have not answered yet.
#[derive(Default)]
pub(super) struct Inquiries {
    last_id: u64,
    open: BTreeMap<(SessionId, u64), oneshot::Sender<v1::Reply>>,
}

impl Inquiries {
    pub(super) fn answered(&mut self, session: SessionId, reply: v1::InquiryReply) {
        if let Some(caller) = self.open.remove(&(session, reply.id)) {
            // The caller may have stopped waiting.
            drop(caller.send(reply.reply.unwrap_or_default()));
        }
    }

    /// Fails those of a stream that has ended.
    pub(super) fn abandon(&mut self, session: SessionId) {
        self.open.retain(|(of, _), _| *of != session);
    }
}

impl Controller {
    pub(super) fn inquire(&mut self, sidecar: &str, inquiry: v1::Inquiry, reply: oneshot::Sender<v1::Reply>) {
        let Inquiries { last_id, open } = &mut self.inquiries;
        open.retain(|_, caller| !caller.is_closed());
        let session = self.fleet.get(sidecar).and_then(|s| s.session);
        if let (Some(session), Some(outbox)) = (session, self.boxes.get(sidecar))
            && open.len() < MAX_OPEN
        {
            *last_id += 1;
            open.insert((session, *last_id), reply);
            outbox.inquire(v1::Inquiry { id: *last_id, ..inquiry });
        }
    }

    /// The sidecars that may answer a request for rows, the best first. There are none only for a link that is not running.
    ///
    /// # Errors
    /// What is missing, as a continuation of "it needs ".
    pub(super) fn row_hosts(&self, id: &PipelineId, wanted: &RowHosts) -> Result<Vec<String>, String> {
        let entry = self.entries.get(id);
        match wanted {
            RowHosts::Able(required) => {
                let mut hosts = Vec::from_iter(required.hosts(self.fleet.available().collect())?);
                // Those that last ran the pipeline are known to have its files and secrets.
                let last = entry.and_then(|entry| entry.assignment.as_ref());
                hosts.cold_sort_by_key(|host| last.and_then(|last| last.member_of(host)).is_none());
                Ok(hosts)
            }
            RowHosts::Senders(link) => {
                let deployment = entry.and_then(|entry| entry.run.as_ref()?.deployment.as_ref());
                let Some(deployment) = deployment else { return Ok(Vec::new()) };
                let node = services::sender(&deployment.runs, link);
                let placed = deployment.assignment.placement().into_iter();
                let senders: BTreeSet<_> =
                    placed.filter(|(task, _)| Some(task.node) == node).map(|(_, host)| host).collect();
                let (older, able): (Vec<_>, Vec<_>) = senders
                    .into_iter()
                    .partition(|host| self.fleet.get(host).is_some_and(|s| !s.hello.serves_rows));
                match older.first() {
                    Some(host) if able.is_empty() => Err(format!("the routers' release on sidecar {host}")),
                    _ => Ok(able),
                }
            }
        }
    }

    /// Re-evaluates the pipelines that may wait for a service or have to follow one.
    pub(super) fn on_services_changed(&mut self) {
        let active = self.entries.iter().filter(|(_, entry)| wants_run(&entry.state));
        self.dirty.extend(active.map(|(id, _)| id.clone()));
    }

    /// Restarts a pipeline once one of its services has been on other sidecars for long enough.
    pub(super) fn follow_services(&mut self, id: &PipelineId) {
        let (now_us, after_us) = (self.now_us(), self.us(self.world.settings.lease * MOVE_AFTER_LEASES));
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some(run) = entry.run.as_mut() else { return };
        let moved = run.deployment.as_ref().and_then(|deployment| {
            services::moved(&deployment.runs, &deployment.assignment, &self.fleet, &self.world.registry)
        });
        let Some(why) = moved else {
            run.service_moved_us = None;
            return;
        };
        let due_us = *run.service_moved_us.get_or_insert(now_us) + after_us;
        if now_us < due_us { self.wake_at(id, due_us) } else { self.stop(id, &why, false) }
    }
}
