//! The cluster's store, and the record that a cluster has been created in it.

use conveyor_model::{Error, Result};
use serde_json::{Value, json};

use super::spec::{Storage, Workload};
use super::{Cluster, routers};
use crate::codes;
use crate::conditions::Condition;
use crate::kubernetes::{Kind, Kubernetes, items, text};

/// The suffix of the ConfigMap that says in which store the cluster was created.
pub(super) const RECORD: &str = "state";

pub(super) struct Store {
    /// Its URL, or the uid of its claim.
    id: String,
    /// Whether only one node can mount it.
    pub(super) one_node: bool,
    /// Whether a cluster has been created in it.
    pub(super) used: bool,
}

impl Store {
    /// Records that a cluster has been created in it.
    pub(super) async fn record(&self, kube: &Kubernetes, cluster: &Cluster) -> Result<()> {
        let record = json!({"metadata": cluster.state_metadata(RECORD), "data": {"store": self.id}});
        kube.apply(Kind::CONFIG_MAP, record).await.map(drop)
    }

    pub(super) fn condition(&self, cluster: &Cluster) -> Condition {
        let (status, reason, message) = if self.one_node {
            let message = "only one node can mount the store, so all pods run there; for production, \
                           create a cluster with `store.url` or `store.accessMode: ReadWriteMany`";
            (false, "StoreOnOneNode", message)
        } else if cluster.spec.replicas < 3 {
            (false, "TooFewRouters", "commits stop while a router is down; set `replicas` to 3")
        } else {
            (true, "Replicated", "pods can run on any node, and commits continue while a router is down")
        };
        Condition::new("HighlyAvailable", status, reason, message)
    }
}

/// Creates the store's claim if the spec names no store.
pub(super) async fn reconcile(kube: &Kubernetes, cluster: &Cluster, claims: &[Value]) -> Result<Store> {
    let spec = &cluster.spec.store;
    let claim = match (&spec.url, &spec.claim_name) {
        (Some(_), _) => None,
        (None, Some(name)) => {
            Some(kube.get(Kind::CLAIM, &cluster.namespace, name).await?.ok_or_else(|| {
                Error::runtime(
                    codes::STORE_CLAIM_MISSING,
                    format!("the PersistentVolumeClaim {name} does not exist"),
                )
                .help("create it, or correct `store.claimName`")
            })?)
        }
        (None, None) => Some(own_claim(kube, cluster).await?),
    };
    let one_node = claim.as_ref().is_some_and(is_for_one_node);
    if one_node && cluster.spec.sidecars.kind == Workload::DaemonSet {
        return Err(Error::bad_input(
            codes::CLUSTER_SPEC,
            "a DaemonSet needs a store that every node can use",
        )
        .help("set `store.url` or `store.accessMode: ReadWriteMany`, or use a Deployment"));
    }
    let id = match &claim {
        Some(claim) => format!("the claim with the uid {}", text(&claim["metadata"]["uid"])),
        None => spec.url.clone().unwrap_or_default(),
    };
    let mut record = cluster.get(kube, Kind::CONFIG_MAP, &cluster.child(RECORD)).await?;
    if let Some(other) = record.take_if(|record| record["data"]["store"] != id) {
        if routers::volumes(cluster, claims) > 0 {
            let why = format!(
                "the routers' state refers to {}, but the store is now {id}",
                text(&other["data"]["store"])
            );
            return Err(Error::bad_input(codes::STORE_CHANGED, why).help(format!(
                "change `store` back; or delete the ConfigMap {}, if no pipeline has run or the store was \
                 copied while the cluster was stopped",
                cluster.child(RECORD)
            )));
        }
        kube.delete(Kind::CONFIG_MAP, &other).await?;
    }
    Ok(Store { id, one_node, used: record.is_some() })
}

/// The claim that pods mount as the store, unless it is an object store.
pub(super) fn claim_name(cluster: &Cluster) -> Option<String> {
    let spec = &cluster.spec.store;
    spec.url.is_none().then(|| spec.claim_name.clone().unwrap_or_else(|| cluster.child("store")))
}

pub(super) fn is_for_one_node(claim: &Value) -> bool {
    !items(&claim["spec"]["accessModes"]).iter().any(|mode| mode == "ReadWriteMany")
}

pub(super) fn claim_spec(storage: &Storage, access_mode: &str) -> Value {
    json!({
        "accessModes": [access_mode],
        "storageClassName": storage.storage_class_name,
        "resources": {"requests": {"storage": storage.size}},
        "volumeMode": "Filesystem",
    })
}

/// Whether a claim has no volume yet, and asks for another kind than the spec. Claims cannot be edited, so it must be deleted.
pub(super) fn is_obsolete(claim: &Value, wanted: &Value) -> bool {
    let differs = |field: &&str| !wanted[field].is_null() && wanted[field] != claim["spec"][field];
    claim["spec"]["volumeName"].is_null() && ["storageClassName", "accessModes"].iter().any(differs)
}

async fn own_claim(kube: &Kubernetes, cluster: &Cluster) -> Result<Value> {
    let (name, metadata) = (cluster.child("store"), cluster.state_metadata("store"));
    let wanted = claim_spec(&cluster.spec.store.storage, &cluster.spec.store.access_mode);
    match cluster.get(kube, Kind::CLAIM, &name).await? {
        None => kube.create(Kind::CLAIM, json!({"metadata": metadata, "spec": wanted})).await,
        Some(claim) if is_obsolete(&claim, &wanted) => kube.delete(Kind::CLAIM, &claim).await.map(|()| claim),
        Some(_) => kube.merge(Kind::CLAIM, &cluster.namespace, &name, json!({"metadata": metadata})).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_claim_without_a_volume_is_replaced() {
        let class = |name: Option<&str>| json!({"storageClassName": name});
        let mut claim = json!({"spec": class(Some("a"))});
        assert_eq!(
            [None, Some("a"), Some("b")].map(|name| is_obsolete(&claim, &class(name))),
            [false, false, true]
        );
        claim["spec"]["volumeName"] = "v".into();
        assert!(!is_obsolete(&claim, &class(Some("b"))));
    }
}
