//! Moves a pipeline away from a sidecar that cannot reach the store while this router can.

use std::time::Duration;

use conveyor_model::PipelineId;
use conveyor_model::facts::message::Remark;
use conveyor_model::manifest::Manifests as _;
use conveyor_proto::v1;

use super::Controller;
use crate::runner::{Event, RunId};

/// How long a member must have waited.
const WAIT_SECONDS: f64 = 15.0;
/// The store must answer this router twice, so far apart that a member would have noticed the end of an outage.
const RECHECK_AFTER: Duration = Duration::from_secs(10);
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

fn waits_for_store(member: &v1::MemberMetrics) -> bool {
    let mut waits = member.nodes.iter().filter_map(|node| node.waits.as_ref());
    waits.any(|wait| Remark::StoreUnanswered.is_in(&wait.why) && wait.seconds >= WAIT_SECONDS)
}

impl Controller {
    pub(super) fn check_store_access(&self) {
        let mut waiting = Vec::new();
        for (id, entry) in self.entries.iter().filter(|(_, entry)| entry.epochs.wait().is_none()) {
            let found =
                entry.run.as_ref().zip(entry.metrics.iter().find(|(_, member)| waits_for_store(member)));
            waiting.extend(found.map(|(run, (sidecar, _))| (id.clone(), run.id, sidecar.clone())));
        }
        let Some((first, ..)) = waiting.first().cloned() else { return };
        let (store, tell) = (self.world.store.clone(), self.tell.clone());
        self.spawn(async move {
            for pause in [Duration::ZERO, RECHECK_AFTER] {
                tokio::time::sleep(pause).await;
                if !matches!(tokio::time::timeout(ANSWER_WITHIN, store.holder(&first)).await, Ok(Ok(_))) {
                    return;
                }
            }
            for (pipeline, run, sidecar) in waiting {
                // Without a receiver the term is over.
                tell.send(Event::StoreAnswers { pipeline, run, sidecar }).await.ok();
            }
        });
    }

    /// Restarts a run elsewhere, if it still waits on this sidecar and others can take it.
    pub(super) fn leave_sidecar(&mut self, id: &PipelineId, run: RunId, sidecar: &str) {
        let entry =
            self.entries.get(id).filter(|entry| entry.metrics.get(sidecar).is_some_and(waits_for_store));
        let Some(run) = entry.and_then(|entry| entry.run.as_ref()).filter(|current| current.id == run) else {
            return;
        };
        let others = self
            .fleet
            .available()
            .filter(|other| other.hello.sidecar != sidecar)
            .map(|other| other.site(0, 0));
        if self.place(&run.plan, &Vec::from_iter(others), None).is_ok()
            && let Some((entry, known)) = self.entries.get_mut(id).zip(self.fleet.get(sidecar))
        {
            entry.avoided = [known.hello.boot.clone()].into();
            self.stop(id, &format!("sidecar {sidecar} cannot reach the store"), true);
        }
    }
}
