//! Deletes a cluster in order: the sidecars, so that they commit; the routers; and the state, if the policy says so.
//!
//! Routers, Secrets and state have no owner reference. The garbage collector would delete them at once in a foreground deletion,
//! and by the policy that the operator saw last.

use std::time::Duration;

use conveyor_model::Result;
use serde_json::{Value, json};

use super::spec::DeletionPolicy;
use super::{Cluster, LABEL, LATER, ROUTER, SIDECAR, SOON, routers, store};
use crate::context::Context;
use crate::finalizer;
use crate::kubernetes::{Kind, Kubernetes, items, name};

/// Kinds, and the suffixes of their names.
type Parts = [(Kind, &'static str)];

const SIDECARS: &Parts = &[(Kind::DEPLOYMENT, SIDECAR), (Kind::DAEMON_SET, SIDECAR)];
const ROUTERS: &Parts = &[
    (Kind::STATEFUL_SET, ROUTER),
    (Kind::SERVICE, ROUTER),
    (Kind::SECRET, ROUTER),
    (Kind::SECRET, SIDECAR),
    (Kind::SECRET, "admin"),
    (Kind::SECRET, "viewer"),
    (Kind::SECRET, "secrets"),
];
const STATE: &Parts = &[(Kind::CLAIM, "store"), (Kind::SECRET, "keys"), (Kind::CONFIG_MAP, store::RECORD)];

/// One pass over a deleted cluster.
pub(super) async fn finalize(context: &Context, object: &Value) -> Result<Duration> {
    let kube = &context.kube;
    // The default policy retains the state.
    let with_defaults = |_| Cluster::parse(json!({"metadata": object["metadata"], "spec": {}}));
    let cluster = &Cluster::parse(object.clone()).or_else(with_defaults)?;
    if !is_orphaned(kube, cluster).await? {
        let state = state(kube, cluster).await?;
        disown(kube, cluster, &state).await?;
        delete(kube, find(kube, cluster, SIDECARS).await?).await?;
        // A pod's deletion time is the end of its grace period.
        let is_draining = |pod: &Value| {
            name(pod).starts_with(&cluster.child(SIDECAR))
                && !finalizer::is_overdue(pod, Duration::ZERO, context.now())
        };
        if cluster.list(kube, Kind::POD).await?.iter().any(is_draining) {
            return Ok(SOON);
        }
        delete(kube, find(kube, cluster, ROUTERS).await?).await?;
        if cluster.spec.deletion_policy == DeletionPolicy::Delete {
            delete(kube, state).await?;
        }
    }
    finalizer::remove(kube, Kind::CLUSTER, object).await.map(|()| LATER)
}

/// Whether it was deleted with `--cascade=orphan`, which leaves everything. Kubernetes removes the owner references first, and
/// then its finalizer.
async fn is_orphaned(kube: &Kubernetes, cluster: &Cluster) -> Result<bool> {
    let mut owned = find(kube, cluster, SIDECARS).await?;
    owned.extend(find(kube, cluster, &[(Kind::SERVICE, SIDECAR)]).await?);
    Ok(items(&cluster.object["metadata"]["finalizers"]).iter().any(|one| one == "orphan")
        || owned.iter().any(|(_, one)| one["metadata"]["ownerReferences"].is_null()))
}

/// The objects that follow the deletion policy.
async fn state(kube: &Kubernetes, cluster: &Cluster) -> Result<Vec<(Kind, Value)>> {
    let claims = cluster.list(kube, Kind::CLAIM).await?.into_iter();
    let of_routers = claims.filter(|claim| routers::claim_ordinal(cluster, claim).is_some());
    let mut all: Vec<_> = of_routers.map(|claim| (Kind::CLAIM, claim)).collect();
    all.extend(find(kube, cluster, STATE).await?);
    let given = &cluster.spec.store;
    let has_own_store = given.url.is_none() && given.claim_name.is_none();
    all.retain(|(_, one)| has_own_store || name(one) != cluster.child("store"));
    Ok(all)
}

/// Removes the owners that an earlier release gave to the state.
async fn disown(kube: &Kubernetes, cluster: &Cluster, state: &[(Kind, Value)]) -> Result<()> {
    for (kind, routers) in find(kube, cluster, &[(Kind::STATEFUL_SET, ROUTER)]).await? {
        let patch = json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain"}}});
        kube.merge(kind, &cluster.namespace, name(&routers), patch).await?;
    }
    for (kind, one) in state.iter().filter(|(_, one)| !one["metadata"]["ownerReferences"].is_null()) {
        kube.merge(*kind, &cluster.namespace, name(one), json!({"metadata": {"ownerReferences": null}}))
            .await?;
    }
    Ok(())
}

/// Those that exist and belong to the cluster.
async fn find(kube: &Kubernetes, cluster: &Cluster, parts: &Parts) -> Result<Vec<(Kind, Value)>> {
    let mut all = Vec::new();
    for &(kind, suffix) in parts {
        let found = kube.get(kind, &cluster.namespace, &cluster.child(suffix)).await?;
        all.extend(
            found.filter(|one| one["metadata"]["labels"][LABEL] == cluster.name).map(|one| (kind, one)),
        );
    }
    Ok(all)
}

async fn delete(kube: &Kubernetes, all: Vec<(Kind, Value)>) -> Result<()> {
    for (kind, one) in all {
        kube.delete(kind, &one).await?;
    }
    Ok(())
}
