//! The finalizer that delays a deletion until the operator has cleaned up, or a time limit has passed.

use std::time::Duration;

use conveyor_model::Result;
use serde_json::{Value, json};

use crate::conditions::parse_time;
use crate::kubernetes::{Kind, Kubernetes, items, name, namespace};

const FINALIZER: &str = "etl.router/cleanup";

/// Whether the object's deletion has begun.
pub(crate) fn is_deleted(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// Whether the deletion began at least `limit` ago.
pub(crate) fn is_overdue(object: &Value, limit: Duration, now: i64) -> bool {
    let since = parse_time(&object["metadata"]["deletionTimestamp"]);
    since.is_some_and(|since| now >= since.saturating_add_unsigned(limit.as_secs()))
}

/// Adds the finalizer if it is missing.
pub(crate) async fn add(kube: &Kubernetes, kind: Kind, object: &Value) -> Result<()> {
    set(kube, kind, object, true).await
}

/// Removes the finalizer if it is there.
pub(crate) async fn remove(kube: &Kubernetes, kind: Kind, object: &Value) -> Result<()> {
    set(kube, kind, object, false).await
}

async fn set(kube: &Kubernetes, kind: Kind, object: &Value, wanted: bool) -> Result<()> {
    let mut all = items(&object["metadata"]["finalizers"]).to_vec();
    if all.iter().any(|one| one == FINALIZER) == wanted {
        return Ok(());
    }
    all.retain(|one| one != FINALIZER);
    all.extend(wanted.then(|| FINALIZER.into()));
    // The version protects the finalizers that other controllers have changed since.
    let patch =
        json!({"metadata": {"finalizers": all, "resourceVersion": object["metadata"]["resourceVersion"]}});
    kube.merge(kind, namespace(object), name(object), patch).await.map(drop)
}
