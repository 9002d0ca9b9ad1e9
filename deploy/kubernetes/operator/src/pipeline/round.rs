//! What is done once for all pipelines of a cluster: one request for their states, and the copying of secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conveyor_api::Client;
use conveyor_api::activity::PipelineOverview;
use conveyor_api::client::ChangeOptions;
use conveyor_api::open::Open;
use conveyor_model::log::Phase;
use conveyor_model::{PipelineId, Result};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::decide::{MANAGER, Wanted, is_managed};
use super::instances::JOB;
use super::secrets::Copies;
use super::status::Problem;
use crate::cluster::Cluster;
use crate::context::Context;
use crate::kubernetes::{items, text};

/// Seconds for which a client is used. Its token and the leader may change.
const CLIENT_LIFE: i64 = 30;
/// Seconds until a silent cluster is reported, so that an election does not rewrite the status of all its pipelines.
const PATIENCE: i64 = 5;
/// Applies and deletions in progress in one cluster. Each may take many seconds, but concurrent ones conflict in its log.
const SLOW_REQUESTS: usize = 4;
/// How long a pipeline waits for its turn. After that, a later round has newer facts.
const TURN_WITHIN: Duration = Duration::from_secs(10);

/// A cluster that has answered.
pub(super) struct Routers {
    /// `NAMESPACE/NAME`.
    pub(super) name: String,
    pub(super) client: Client,
    pub(super) pipelines: BTreeMap<PipelineId, PipelineOverview<Open<Phase>>>,
    slow_requests: Arc<Semaphore>,
}

impl Routers {
    /// The permit for an apply or a deletion; `None` if too many others are ahead.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        tokio::time::timeout(TURN_WITHIN, self.slow_requests.acquire()).await.ok()?.ok()
    }
}

/// A cluster at one moment.
pub(super) struct View {
    pub(super) routers: Result<Routers, Problem>,
    /// What is wrong with its pods.
    pub(super) pods: Option<String>,
}

/// What saves requests between the rounds of one cluster.
pub(super) struct Rounds {
    /// With the time at which it is replaced.
    client: Option<(Client, i64)>,
    silent_since: Option<i64>,
    copies: Copies,
    slow_requests: Arc<Semaphore>,
}

impl Default for Rounds {
    fn default() -> Self {
        let slow_requests = Arc::new(Semaphore::new(SLOW_REQUESTS));
        Self { client: None, silent_since: None, copies: Copies::default(), slow_requests }
    }
}

impl Rounds {
    /// Looks at a cluster. `members` are all of its pipelines; those that lack a secret get a problem. `None` during the first
    /// seconds without an answer.
    pub(super) async fn next(
        &mut self,
        context: &Context,
        cluster: &Cluster,
        members: &mut [Wanted],
    ) -> Option<View> {
        let routers = self.ask(context, cluster).await;
        match (&routers, self.silent_since) {
            (Ok(_), _) => self.silent_since = None,
            (Err(error), None) => {
                tracing::info!("the cluster {cluster} does not answer: {error}");
                self.silent_since = Some(context.now());
            }
            (Err(_), Some(_)) => {}
        }
        if self.silent_since.is_some_and(|since| context.now() < since + PATIENCE) {
            return None;
        }
        let routers = routers.map_err(|_| {
            // The error's text varies, and each change would be written to all pipelines.
            let why =
                format!("the cluster {cluster} does not answer; see the conditions of its EtlRouterCluster");
            Problem::new(Problem::UNAVAILABLE, why)
        });
        for wanted in members.iter_mut() {
            let all = routers.iter().flat_map(|routers| routers.pipelines.values());
            wanted.choose_run(all.map(|one| &one.summary), context.now());
        }
        if let Ok(routers) = &routers
            && let Err(error) = self.tidy(context, cluster, routers, members).await
        {
            tracing::warn!("the pipelines of the cluster {cluster}: {error}");
        }
        for wanted in members.iter_mut().filter(|wanted| wanted.problem.is_none()) {
            wanted.problem =
                self.copies.problem(&wanted.bundle.secrets).map(|why| Problem::new(Problem::SECRETS, why));
        }
        let mut conditions = items(&cluster.object["status"]["conditions"]).iter();
        let blocked = conditions.find(|one| ["PodsBlocked", "VolumePending"].contains(&text(&one["reason"])));
        Some(View { routers, pods: blocked.map(|one| text(&one["message"]).to_owned()) })
    }

    async fn ask(&mut self, context: &Context, cluster: &Cluster) -> Result<Routers> {
        let (client, until) = match self.client.take().filter(|(_, until)| context.now() < *until) {
            Some(known) => known,
            None => (context.client(cluster).await?.as_manager(MANAGER), context.now() + CLIENT_LIFE),
        };
        let pipelines =
            client.overview().await?.value.items.into_iter().map(|one| (one.summary.id(), one)).collect();
        self.client = Some((client.clone(), until));
        Ok(Routers {
            name: cluster.to_string(),
            client,
            pipelines,
            slow_requests: self.slow_requests.clone(),
        })
    }

    /// Updates the secrets, and stops pipelines whose resource went away while the cluster or the operator was down.
    async fn tidy(
        &mut self,
        context: &Context,
        cluster: &Cluster,
        routers: &Routers,
        members: &[Wanted],
    ) -> Result<()> {
        let by_id: BTreeMap<_, _> = members.iter().map(|wanted| (wanted.id(), wanted)).collect();
        let (mut earlier, mut orphans) = (BTreeSet::new(), Vec::new());
        for (id, PipelineOverview { summary, .. }) in &routers.pipelines {
            let is_instance =
                summary.done.contains_key(JOB) && members.iter().any(|wanted| wanted.owns(summary));
            if is_instance && summary.phase == Phase::Finished && !by_id.contains_key(id) {
                continue;
            }
            let is_outdated =
                is_managed(summary) && by_id.get(id).is_none_or(|wanted| !wanted.is_applied(summary));
            if is_outdated || summary.phase == Phase::Draining {
                earlier.insert(id.namespace.as_str());
            }
            orphans.extend((is_outdated && !is_instance && !by_id.contains_key(id)).then_some(id));
        }
        let usable = members.iter().filter(|wanted| {
            wanted.problem.is_none()
                || routers.pipelines.get(&wanted.id()).is_some_and(|seen| wanted.is_applied(&seen.summary))
        });
        let named = usable.flat_map(|wanted| &wanted.bundle.secrets).collect();
        let current = members.iter().flat_map(|wanted| &wanted.bundle.secrets).collect();
        self.copies.update(context, cluster, &named, &current, &earlier).await?;
        for id in orphans {
            routers.client.release(id, ChangeOptions::default()).await?;
            context.kube.wrote(&format!("stopped the pipeline {id}, which has no resource"));
        }
        Ok(())
    }
}
