//! A Service for each source that listens, with an EndpointSlice that points at the sidecar of its task.

use std::net::IpAddr;

use conveyor_api::activity::Listener;
use conveyor_model::hash::fnv1a;
use conveyor_model::{Error, Result};
use serde_json::{Value, json};

use super::decide::Wanted;
use crate::codes;
use crate::kubernetes::{Kind, Kubernetes, MANAGER, items, name, namespace, owner, text};

const SLICE: Kind = Kind::new("discovery.k8s.io/v1", "EndpointSlice", "endpointslices");
const PIPELINE_LABEL: &str = "etl.router/pipeline";
const SOURCE_LABEL: &str = "etl.router/source";

/// Updates a pipeline's Services, and returns their names. One is deleted only once a spec without its source `is_applied`,
/// so that it keeps its address while the task moves or the pipeline is suspended.
pub(super) async fn update(
    kube: &Kubernetes,
    wanted: &Wanted,
    listeners: &[Listener],
    is_applied: bool,
) -> Result<Vec<String>> {
    let (pipeline, mut names) = (wanted.object(), Vec::new());
    let (home, query) = (namespace(pipeline), format!("labelSelector={PIPELINE_LABEL}={}", name(pipeline)));
    for service in kube.list(Kind::SERVICE, home, &query).await? {
        let source = text(&service["metadata"]["labels"][SOURCE_LABEL]);
        if !is_owned(&service, pipeline) || listeners.iter().any(|one| one.source == source) {
            continue;
        }
        if is_applied && !wanted.bundle.sources.contains(source) {
            kube.delete(Kind::SERVICE, &service).await?;
            continue;
        }
        if kube
            .get(SLICE, home, name(&service))
            .await?
            .is_some_and(|slice| !items(&slice["endpoints"]).is_empty())
        {
            kube.merge(SLICE, home, name(&service), json!({"endpoints": []})).await?;
        }
        names.push(name(&service).to_owned());
    }
    for listener in listeners {
        names.push(expose(kube, pipeline, listener).await?);
    }
    names.sort();
    Ok(names)
}

async fn expose(kube: &Kubernetes, pipeline: &Value, listener: &Listener) -> Result<String> {
    let (home, called) = (namespace(pipeline), service_name(name(pipeline), &listener.source));
    if kube.get(Kind::SERVICE, home, &called).await?.is_some_and(|other| !is_owned(&other, pipeline)) {
        let why = format!("the Service {called} exists and does not belong to this pipeline");
        return Err(Error::runtime(codes::KUBERNETES_NAME_TAKEN, why)
            .help("delete it, or give the source another name"));
    }
    let ports = json!([{"name": "rows", "port": listener.port, "protocol": "TCP"}]);
    let labels = json!({PIPELINE_LABEL: name(pipeline), SOURCE_LABEL: listener.source, "app.kubernetes.io/managed-by": MANAGER});
    let metadata =
        json!({"name": called, "namespace": home, "labels": labels, "ownerReferences": owner(pipeline)});
    let service = kube.apply(Kind::SERVICE, json!({"metadata": metadata, "spec": {"ports": ports}})).await?;
    let address = listener.host.as_str();
    let labels =
        json!({"kubernetes.io/service-name": called, "endpointslice.kubernetes.io/managed-by": MANAGER});
    let slice = json!({
        "metadata": {"name": called, "namespace": home, "labels": labels, "ownerReferences": owner(&service)},
        "addressType": if matches!(address.parse(), Ok(IpAddr::V6(_))) { "IPv6" } else { "IPv4" },
        "ports": ports,
        // A pod that is shutting down accepts rows until the task has moved.
        "endpoints": [{"addresses": [address], "conditions": {"ready": true}}],
    });
    kube.apply(SLICE, slice).await.map(|_| called)
}

fn is_owned(object: &Value, by: &Value) -> bool {
    items(&object["metadata"]["ownerReferences"]).iter().any(|owner| owner["uid"] == by["metadata"]["uid"])
}

/// A Service's name begins with a letter and has at most 63 characters.
fn service_name(pipeline: &str, source: &str) -> String {
    let name = format!("{pipeline}-{source}");
    if name.len() <= 63 && name.starts_with(|c: char| c.is_ascii_lowercase()) {
        return name;
    }
    format!("etl-{name:.50}-{:08x}", fnv1a(&name) >> 32)
}
