//! Keeps the Deployment or DaemonSet of the sidecars.

use conveyor_model::Result;
use conveyor_model::hash::fnv1a;
use serde_json::{Value, json};

use super::members::Step;
use super::pods::Template;
use super::routers::Routers;
use super::spec::Workload;
use super::{SIDECAR, autoscale, join};
use crate::context::Context;
use crate::kubernetes::Kind;

/// A hash of the pod template, as the operator wrote it.
const TEMPLATE: &str = "etl.router/template";

/// The outcome of a pass.
pub(super) struct Sidecars {
    pub(super) desired: u32,
    pub(super) ready: u32,
    /// Whether exactly the desired pods exist, and all are ready.
    pub(super) settled: bool,
    /// For the status.
    pub(super) autoscaling: Value,
    pub(super) workload: Value,
}

pub(super) async fn reconcile(
    context: &Context,
    template: &Template<'_>,
    routers: &Routers,
) -> Result<Sidecars> {
    let (kube, cluster) = (&context.kube, template.cluster);
    let (name, spec) = (cluster.child(SIDECAR), &cluster.spec.sidecars);
    let (kind, other) = match spec.kind {
        Workload::Deployment => (Kind::DEPLOYMENT, Kind::DAEMON_SET),
        Workload::DaemonSet => (Kind::DAEMON_SET, Kind::DEPLOYMENT),
    };
    let old = cluster.get(kube, kind, &name).await?.map(|old| Sidecars::of(spec.kind, old));
    let (replicas, autoscaling) = match &spec.autoscaling {
        None => (spec.replicas, Value::Null),
        Some(limits) => {
            let current = old.as_ref().map_or(spec.replicas, |old| old.desired);
            let load = match &routers.leader {
                Some((_, client)) => autoscale::observe(client, &name).await,
                None => None,
            };
            autoscale::decide(
                limits,
                current,
                load.as_ref(),
                &cluster.object["status"]["autoscaling"],
                context.now(),
            )
        }
    };
    let pod = template.sidecar();
    let hash = format!("{:016x}", fnv1a(pod.to_string()));
    // A new sidecar is ready before an old one hands over its tasks.
    let rolling = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    let scale = match spec.kind {
        Workload::Deployment => json!({"replicas": replicas, "strategy": rolling}),
        Workload::DaemonSet => json!({"updateStrategy": rolling}),
    };
    let outdated = old.is_some_and(|old| old.workload["metadata"]["annotations"][TEMPLATE] != hash);
    let workload = if outdated && routers.step != Step::Done {
        // Routers are upgraded first.
        kube.merge(kind, &cluster.namespace, &name, json!({"spec": scale})).await?
    } else {
        let metadata = join(cluster.metadata(&name, SIDECAR), json!({"annotations": {TEMPLATE: hash}}));
        let pods = json!({"selector": {"matchLabels": cluster.labels(SIDECAR)}, "template": pod});
        kube.apply(kind, json!({"metadata": metadata, "spec": join(scale, pods)})).await?
    };
    let sidecars = Sidecars { autoscaling, ..Sidecars::of(spec.kind, workload) };
    if sidecars.settled
        && let Some(replaced) = cluster.get(kube, other, &name).await?
    {
        kube.delete(other, &replaced).await?;
    }
    Ok(sidecars)
}

impl Sidecars {
    /// The hash of the pod template, if all pods have it.
    pub(super) fn revision(&self) -> Option<&Value> {
        self.settled.then(|| &self.workload["metadata"]["annotations"][TEMPLATE])
    }

    fn of(kind: Workload, workload: Value) -> Self {
        let status = &workload["status"];
        let (desired, fields) = match kind {
            Workload::Deployment => {
                (&workload["spec"]["replicas"], ["readyReplicas", "updatedReplicas", "replicas"])
            }
            Workload::DaemonSet => (
                &status["desiredNumberScheduled"],
                ["numberReady", "updatedNumberScheduled", "currentNumberScheduled"],
            ),
        };
        let count = |value: &Value| value.as_u64().and_then(|n| u32::try_from(n).ok()).unwrap_or(0);
        let (desired, counts) = (count(desired), fields.map(|field| count(&status[field])));
        let settled =
            status["observedGeneration"] == workload["metadata"]["generation"] && counts == [desired; 3];
        Self { desired, ready: counts[0], settled, autoscaling: Value::Null, workload }
    }
}
