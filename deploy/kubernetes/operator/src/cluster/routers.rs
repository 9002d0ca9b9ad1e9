//! Observes the routers, keeps their StatefulSet, and takes the step that [`super::members`] decides.

use std::collections::BTreeMap;
use std::time::Duration;

use conveyor_api::Client;
use conveyor_api::status::{RouterStatus, VOTER};
use conveyor_api::views::RouterBody;
use conveyor_model::{Error, Result};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::members::{Member, Observed, Pod, Step};
use super::pods::Template;
use super::store::{self, Store};
use super::{Cluster, GRPC_PORT, HTTP_PORT, ROUTER, join};
use crate::codes;
use crate::conditions::Condition;
use crate::context::{Context, connect};
use crate::finalizer::is_deleted;
use crate::kubernetes::{Kind, Kubernetes, items, name};

const ANSWER_WITHIN: Duration = Duration::from_secs(4);
/// Entries that a healthy member may lack: under load it is never exactly up to date.
const MAX_LAG: u64 = 100;
/// The `storage` that a StatefulSet was made for.
const STORAGE: &str = "etl.router/storage";

/// The outcome of a pass.
pub(super) struct Routers {
    pub(super) step: Step,
    pub(super) progress: Condition,
    /// Its ordinal, and a client of it.
    pub(super) leader: Option<(u32, Client)>,
    pub(super) voters: Option<usize>,
    pub(super) workload: Value,
}

/// What the routers have answered.
#[derive(Default)]
struct Survey<'a> {
    observed: Observed,
    pods: BTreeMap<u32, &'a Value>,
    clients: BTreeMap<u32, Client>,
    leader: Option<u32>,
    /// Why a running router has not answered.
    failure: Option<Error>,
}

pub(super) async fn reconcile(
    context: &Context,
    template: &Template<'_>,
    store: &Store,
    pods: &[Value],
    claims: &[Value],
) -> Result<Routers> {
    let (kube, cluster) = (&context.kube, template.cluster);
    let mut survey = Survey::take(context, cluster, pods).await?;
    let observed = &mut survey.observed;
    (observed.volumes, observed.store_used) = (volumes(cluster, claims), store.used);
    if observed.pods.values().any(|pod| pod.initialized) {
        store.record(kube, cluster).await?;
    }
    let workload = apply(kube, template, observed.size()).await?;
    for (ordinal, pod) in &mut observed.pods {
        let revision = &survey.pods[ordinal]["metadata"]["labels"]["controller-revision-hash"];
        pod.outdated = *revision != workload["status"]["updateRevision"];
    }
    let current = workload["status"]["observedGeneration"] == workload["metadata"]["generation"];
    let step = match observed.decide() {
        _ if !current => Step::Wait("WaitingForRouters", "the StatefulSet is being updated".into()),
        Step::Done if workload["status"]["replicas"] != observed.replicas => {
            Step::Wait("WaitingForRouters", "removed routers are stopping".into())
        }
        step => step,
    };
    for claim in claims {
        let Some(ordinal) = claim_ordinal(cluster, claim) else { continue };
        // The StatefulSet's own policy would also delete the volumes of members if a user scaled it.
        let removed = !observed.members.is_empty() && ordinal >= observed.size();
        if current && (removed || store::is_obsolete(claim, &claim_spec(cluster))) {
            kube.delete(Kind::CLAIM, claim).await?;
        }
    }
    let voters =
        Some(observed.members.iter().filter(|member| member.voter).count()).filter(|&count| count > 0);
    let progress = match survey.perform(kube, cluster, &step).await {
        Ok((reason, message)) => Condition::new("Progressing", step != Step::Done, reason, message),
        Err(error) if step == Step::StateLost => return Err(error),
        Err(error) => Condition::of_error("Progressing", true, &error),
    };
    let leader = survey.leader.and_then(|ordinal| survey.clients.remove_entry(&ordinal));
    Ok(Routers { step, progress, leader, voters, workload })
}

/// The highest ordinal that has a volume, plus one.
pub(super) fn volumes(cluster: &Cluster, claims: &[Value]) -> u32 {
    let bound = claims.iter().filter(|claim| !is_deleted(claim) && !claim["spec"]["volumeName"].is_null());
    bound.filter_map(|claim| claim_ordinal(cluster, claim)?.checked_add(1)).max().unwrap_or(0)
}

pub(super) fn is_ready(pod: &Value) -> bool {
    items(&pod["status"]["conditions"]).iter().any(|one| one["type"] == "Ready" && one["status"] == "True")
}

impl<'a> Survey<'a> {
    async fn take(context: &Context, cluster: &Cluster, pods: &'a [Value]) -> Result<Self> {
        let secret = context.admin_secret(cluster).await?;
        let mut survey = Self::default();
        survey.observed.replicas = cluster.spec.replicas;
        for pod in pods.iter().filter(|pod| !is_deleted(pod)) {
            let Some(ordinal) = ordinal(cluster, name(pod)) else { continue };
            survey.pods.insert(ordinal, pod);
            survey.observed.pods.insert(ordinal, Pod { ready: is_ready(pod), ..Pod::default() });
            // By address, because a cached name may still lead to the previous pod.
            if let Some(ip) = pod["status"]["podIP"].as_str() {
                survey.clients.insert(ordinal, connect(&secret, &[format!("https://{ip}:{HTTP_PORT}")])?);
            }
        }
        let mut asked = Vec::new();
        for client in survey.clients.values() {
            asked.push(timeout(ANSWER_WITHIN, client.router_identity()));
        }
        for ((&ordinal, client), answer) in survey.clients.iter().zip(join_all(asked).await) {
            let Ok(Ok(identity)) = answer else {
                survey.failure = survey.failure.or(answer.ok().and_then(Result::err));
                continue;
            };
            let (id, pod) = (Some(identity.value.id), survey.observed.pods.entry(ordinal).or_default());
            (pod.id, pod.initialized) = (id, identity.value.initialized);
            if identity.value.leader == id
                && let Ok(Ok(status)) = timeout(ANSWER_WITHIN, client.cluster()).await
                && status.value.leader == id
                && status.value.routers.iter().any(|router| Some(router.id) == id)
            {
                survey.leader = Some(ordinal);
                let stable = status.value.routers.iter().filter(|_| status.value.next_voters.is_none());
                survey.observed.members = stable.map(|router| member(cluster, router, id)).collect();
            }
        }
        Ok(survey)
    }

    /// Returns the reason and the message of the condition `Progressing`.
    async fn perform(
        &self,
        kube: &Kubernetes,
        cluster: &Cluster,
        step: &Step,
    ) -> Result<(&'static str, String)> {
        let body = |ordinal, id| RouterBody {
            id,
            address: format!("{}.{}:{GRPC_PORT}", cluster.router(ordinal), cluster.domain(ROUTER)),
        };
        let leader = || &self.clients[&self.leader.expect("members are known only from a leader")];
        let (reason, message) = match *step {
            Step::Bootstrap(ref all) => {
                let all: Vec<_> = all.iter().map(|&(ordinal, id)| body(ordinal, id)).collect();
                self.clients[&0].bootstrap(&all).await?;
                ("Bootstrapping", format!("created a cluster of {} routers", all.len()))
            }
            Step::Add(ordinal, id) => {
                leader().add_router(&body(ordinal, id), false).await?;
                ("ChangingMembers", format!("added {} as member {id}", cluster.router(ordinal)))
            }
            Step::Remove(id) => {
                leader().remove_router(id, false).await?;
                ("ChangingMembers", format!("removed member {id}"))
            }
            Step::Restart(ordinal) => {
                kube.delete(Kind::POD, self.pods[&ordinal]).await?;
                return Ok(("UpdatingRouters", format!("{} is restarting", cluster.router(ordinal))));
            }
            Step::Wait(reason, ref message) => {
                let cause = self.failure.as_ref().map(|error| {
                    format!(" ({})", error.cause_text().unwrap_or_else(|| error.message().into()))
                });
                return Ok((reason, format!("{message}{}", cause.unwrap_or_default())));
            }
            Step::StateLost => {
                let why =
                    "the volumes of all routers are empty, but the store belongs to an existing cluster";
                return Err(Error::bad_input(codes::ROUTER_STATE_LOST, why).help(format!(
                    "bring the volumes back, or delete the ConfigMap {} to get an empty cluster for `backup restore`",
                    cluster.child(store::RECORD)
                )));
            }
            Step::Done => return Ok(("UpToDate", "routers and sidecars match the spec".into())),
        };
        kube.wrote(&format!("{cluster}: {message}"));
        Ok((reason, message))
    }
}

fn member(cluster: &Cluster, router: &RouterStatus, leader: Option<u64>) -> Member {
    let leads = Some(router.id) == leader;
    Member {
        id: router.id,
        ordinal: router.address.split('.').next().and_then(|pod| ordinal(cluster, pod)),
        voter: router.role == VOTER,
        leads,
        healthy: leads
            || router.answers == Some(true) && router.lag_entries.is_some_and(|lag| lag <= MAX_LAG),
    }
}

fn ordinal(cluster: &Cluster, pod: &str) -> Option<u32> {
    pod.strip_prefix(&cluster.child("router-"))?.parse().ok()
}

pub(super) fn claim_ordinal(cluster: &Cluster, claim: &Value) -> Option<u32> {
    ordinal(cluster, name(claim).strip_prefix("raft-")?)
}

fn claim_spec(cluster: &Cluster) -> Value {
    store::claim_spec(&cluster.spec.storage, "ReadWriteOnce")
}

async fn apply(kube: &Kubernetes, template: &Template<'_>, size: u32) -> Result<Value> {
    let cluster = template.cluster;
    let (name, claim) = (cluster.child(ROUTER), claim_spec(cluster));
    let storage = claim.to_string();
    if let Some(old) = cluster.get(kube, Kind::STATEFUL_SET, &name).await?
        && (is_deleted(&old) || old["metadata"]["annotations"][STORAGE] != storage)
    {
        // Its claim template cannot be edited. The pods keep running, and the next StatefulSet adopts them.
        kube.delete_with(Kind::STATEFUL_SET, &old, "Orphan").await?;
        return Err(Error::runtime(
            codes::KUBERNETES_CONFLICT,
            format!("the StatefulSet {name} is being replaced"),
        ));
    }
    let object = json!({
        "metadata": join(cluster.unowned_metadata(&name, ROUTER), json!({"annotations": {STORAGE: storage}})),
        "spec": {
            "replicas": size,
            "serviceName": name,
            "selector": {"matchLabels": cluster.labels(ROUTER)},
            // No router is ready until all first ones run.
            "podManagementPolicy": "Parallel",
            "updateStrategy": {"type": "OnDelete"},
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
            "template": template.router(),
            // With the server's defaults, or each apply would count as a change.
            "volumeClaimTemplates": [{
                "apiVersion": "v1", "kind": Kind::CLAIM.name,
                "metadata": {"name": "raft"}, "spec": claim, "status": {"phase": "Pending"},
            }],
        },
    });
    kube.apply(Kind::STATEFUL_SET, object).await
}
