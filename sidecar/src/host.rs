//! Resources shared by this process's members, and the startup of a member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conveyor_control::RowService;
use conveyor_engine::state::MemoryBudget;
use conveyor_engine::{Config as EngineConfig, MemberContext, Metrics, Portion, PreviousPlan};
use conveyor_flight::FlightExchange;
use conveyor_model::plan::Plan;
use conveyor_model::progress::Report;
use conveyor_model::trash::Retention;
use conveyor_model::{Epoch, Error, Incarnation, Life, PipelineId, Result, TaskId, level};
use conveyor_proto::{committed_from_wire, object_from_wire, pipeline_from_wire, task_from_wire, v1};
use conveyor_store::{DeadLetterStore, Store};
use tokio::sync::watch;

use crate::codes;
use crate::config::{Config, ServicePolicy, SidecarComponents};
use crate::routers::Routers;
use crate::status::ProcessStatus;

pub(crate) struct Host {
    pub(crate) config: Config,
    pub(crate) policy: ServicePolicy,
    pub(crate) components: SidecarComponents,
    pub(crate) store: Arc<Store>,
    pub(crate) exchange: Arc<FlightExchange>,
    pub(crate) status: Arc<ProcessStatus>,
    pub(crate) routers: Arc<Routers>,
    pub(crate) room: MemoryBudget,
    pub(crate) rows: RowService,
    pub(crate) slow: crate::inquiry::SlowInquiries,
}

impl Host {
    /// Runs the member that a deployment describes until it is stopped. Errors before its tasks exist are
    /// reported too.
    pub(crate) async fn work(
        &self,
        deploy: v1::Deploy,
        place: MemberContext,
        metrics: watch::Sender<Option<Arc<Metrics>>>,
    ) {
        let reports = place.reports.clone();
        let stop = place.stop.clone();
        let prepared = stop.run_until_cancelled(self.prepare(deploy)).await;
        match prepared {
            None => {}
            Some(Ok((part, components))) => {
                let counters = Arc::new(Metrics::new(&part.plan));
                metrics.send_replace(Some(counters.clone()));
                let room = self.room.clone();
                let worker_threads = self.config.worker_threads;
                let config = EngineConfig { worker_threads, room, ..EngineConfig::default() };
                conveyor_engine::work(part, components, config, counters, place).await;
            }
            Some(Err(error)) => {
                // The agent may be gone.
                drop(reports.send(Report::Failed(error)));
                stop.cancelled().await;
            }
        }
    }

    async fn prepare(&self, deploy: v1::Deploy) -> Result<(Portion, conveyor_engine::EngineComponents)> {
        let id = pipeline_from_wire("deployment", deploy.pipeline.clone())?;
        let checked = async {
            check_level(deploy.level)?;
            self.check_store(&id, &deploy).await?;
            let placed = deploy.tasks.clone();
            let (part, components) = self.prepare_of(&id, deploy).await?;
            self.check_site(&part, &placed).await.map(|()| (part, components))
        };
        checked.await.map_err(|e| e.in_pipeline(&id))
    }

    async fn prepare_of(
        &self,
        id: &PipelineId,
        deploy: v1::Deploy,
    ) -> Result<(Portion, conveyor_engine::EngineComponents)> {
        let plan = self.store.get_plan(&object_from_wire("deployment", deploy.plan)?).await?;
        if plan.pipeline != *id {
            return Err(Error::runtime(
                codes::PLAN_FOREIGN,
                format!("the plan belongs to the pipeline {}", plan.pipeline),
            ));
        }
        self.exchange.taps().protect(&plan);
        let mut tasks = BTreeSet::new();
        let mut peers = BTreeMap::new();
        for placed in deploy.tasks {
            let task: TaskId = task_from_wire(placed.task)?;
            if placed.member == deploy.member {
                tasks.insert(task);
            } else {
                peers.insert(task, placed.endpoint);
            }
        }
        let clock = self.components.clock.clone();
        let retention = Retention::of(&plan);
        let dead_letters = |plan: &Plan| -> Result<Arc<DeadLetterStore>> {
            let dlq = DeadLetterStore::of_plan(&self.config.store, plan, clock.clone())?;
            Ok(Arc::new(dlq.with_retention(retention)))
        };
        let committed = deploy.committed.map(committed_from_wire).transpose()?;
        let before = match &committed {
            Some(epoch) => self.store.plan_before(id, &epoch.manifest, deploy.plan_version).await?,
            None => None,
        };
        let before = before
            .map(|plan| Ok::<_, Error>(PreviousPlan { dlq: dead_letters(&plan)?, plan: Arc::new(plan) }));
        let components = conveyor_engine::EngineComponents {
            registry: self.components.registry.clone(),
            manifests: self.store.clone(),
            state: self.store.clone(),
            dlq: dead_letters(&plan)?,
            clock: clock.clone(),
            secrets: self.components.secrets.clone(),
            seed: None,
            before: before.transpose()?,
            exchange: Some(self.exchange.clone()),
        };
        let part = Portion {
            plan: Arc::new(plan),
            plan_version: deploy.plan_version,
            incarnation: Incarnation(deploy.incarnation),
            member: deploy.member,
            committed,
            newest_published: deploy.newest_published.map(Epoch),
            forgotten: deploy.forgotten.map(Epoch),
            tasks,
            peers,
            publishes: deploy.publishes.into_iter().collect(),
            publishes_dead_letters: deploy.publishes_dead_letters,
            // Sidecars of the first release write no life id.
            life: Life { id: deploy.life, began: Incarnation(u64::MAX) },
            start: deploy.start,
            settled: deploy.settled,
            level: deploy.level,
        };
        Ok((part, components))
    }
}

/// Refuses a deployment in formats that this release no longer writes.
fn check_level(deployed: u32) -> Result<()> {
    if deployed >= level::PREVIOUS {
        return Ok(());
    }
    let why = format!(
        "the cluster is at version {deployed}, but this sidecar runs pipelines only from version {} on",
        level::PREVIOUS
    );
    Err(Error::unavailable(codes::UPGRADE_UNDER_WAY, why)
        .help("upgrade all routers to this sidecar's release"))
}

#[cfg(test)]
mod tests {
    use conveyor_model::Kind;

    use super::*;

    #[test]
    fn a_deployment_below_the_previous_release_is_refused() {
        assert!(check_level(level::PREVIOUS).is_ok() && check_level(level::NEWEST).is_ok());
        for deployed in 0..level::PREVIOUS {
            let error = check_level(deployed).unwrap_err();
            assert_eq!((error.kind(), error.code()), (Kind::Unavailable, "upgrade-under-way"));
        }
    }
}
