//! Answers the status queries of a standalone process, in the forms that a leader uses.

use std::sync::Arc;

use conveyor_api::status::{ClusterStatus, RouterStatus, SidecarStatus, VOTER};
use conveyor_model::level::NEWEST;
use conveyor_model::{Clock, PipelineId, Result};
use serde_json::{Value, json};

use super::{NAME, Standalone, not_a_cluster};
use crate::assignment::{Assignee, Assignment};
use crate::control::forward::Question;
use crate::controller::view::PipelineView;
use crate::monitor::{self, Reports, Tasks};

impl Standalone {
    pub(crate) fn answer(&self, question: &Question) -> Result<Value> {
        Ok(match question {
            Question::Pipelines => self.slots.keys().map(|id| json!((id, self.view(id)))).collect(),
            Question::Pipeline(id) => json!(self.view(id)),
            Question::Timeline(id) => {
                let epochs = self.host.recent_epochs(id);
                json!(self.slots.get(id).map(|slot| slot.monitor.lock().history.timeline(&epochs)))
            }
            Question::Measured(only) => {
                let wanted = self.slots.iter().filter(|(id, _)| only.as_ref().is_none_or(|only| only == *id));
                wanted.map(|(id, slot)| json!((id, slot.monitor.lock().measured(only.is_some())))).collect()
            }
            Question::Sidecars => json!([self.sidecar()]),
            Question::Cluster => json!(Self::cluster()),
            _ => return Err(not_a_cluster("has no routers")),
        })
    }

    /// Feeds the monitors. Never returns.
    pub(super) async fn sample_periodically(self: Arc<Self>, clock: Arc<dyn Clock>) {
        loop {
            tokio::time::sleep(monitor::INTERVAL).await;
            for (id, slot) in &self.slots {
                let attempt = slot.attempt();
                let reports: Reports =
                    self.host.counters(id).map(|(report, _)| (NAME.to_owned(), report)).into_iter().collect();
                let tasks = match &attempt {
                    Some(attempt) => Tasks::Running { plan: &attempt.plan, members: 1, reports: &reports },
                    None => Tasks::Stopped,
                };
                slot.monitor.lock().sample(clock.wall_us(), tasks);
            }
        }
    }

    fn view(&self, id: &PipelineId) -> PipelineView {
        let mut view = PipelineView::default();
        let Some(attempt) = self.slots.get(id).and_then(|slot| slot.attempt()) else { return view };
        view.assignment = Some(Assignment {
            version: attempt.version,
            members: vec![Assignee {
                sidecar: NAME.to_owned(),
                boot: String::new(),
                endpoint: String::new(),
            }],
            tasks: attempt.plan.nodes.iter().map(|node| vec![0; node.parallelism as usize]).collect(),
        });
        if let Some((report, epochs)) = self.host.counters(id) {
            view.count(&attempt.plan, &[(NAME.to_owned(), report)].into(), &epochs);
        }
        view
    }

    fn sidecar(&self) -> SidecarStatus {
        let running: Vec<_> = self.slots.values().filter_map(|slot| Some(slot.attempt()?.plan)).collect();
        SidecarStatus {
            id: NAME.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            log_version: Some(NEWEST),
            attached: true,
            allow_python: true,
            tasks: running.iter().flat_map(|plan| &plan.nodes).map(|node| node.parallelism).sum(),
            pipelines: running.iter().map(|plan| plan.pipeline.to_string()).collect(),
            ..self.host.resources()
        }
    }

    /// A single voter always leads.
    pub(crate) fn cluster() -> ClusterStatus {
        let router = RouterStatus {
            id: 1,
            address: NAME.to_owned(),
            role: VOTER.to_owned(),
            matched_entry: None,
            lag_entries: Some(0),
            answers: Some(true),
            silent_seconds: None,
            log_version: Some(NEWEST),
        };
        ClusterStatus {
            cluster: NAME.to_owned(),
            node: 1,
            term: 1,
            leader: Some(1),
            last_entry: None,
            applied_entry: None,
            snapshot_entry: None,
            log_version: NEWEST,
            next_voters: None,
            standstill_seconds: None,
            routers: vec![router],
        }
    }
}
