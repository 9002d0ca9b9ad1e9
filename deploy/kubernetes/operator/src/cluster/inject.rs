//! Adds a sidecar to annotated pods, for the services in their containers.

use conveyor_model::{Error, Result};
use serde_json::{Value, json};

use super::pods::{Template, USER, push};
use super::{SIDECAR, join, store};
use crate::codes;
use crate::context::Context;
use crate::kubernetes::{Kind, items, text, without_nulls};

/// Names the cluster.
const ANNOTATION: &str = "etl.router/inject";
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
const CONTAINER: &str = "conveyor-sidecar";

/// The usual ports are likely to be taken in a user's pod.
const GRPC_PORT: u16 = 17070;
const HTTP_PORT: u16 = 17080;

/// The JSON patch for the pod of an admission request, if it needs one.
pub(crate) async fn inject(context: &Context, request: &Value) -> Result<Option<Value>> {
    let (pod, namespace) = (&request["object"], text(&request["namespace"]));
    let Some(named) = pod["metadata"]["annotations"][ANNOTATION].as_str() else { return Ok(None) };
    if named.contains('/') {
        return Err(refused("a sidecar has its cluster's credentials, so it runs only in the cluster's namespace")
            .help("create the pod there and name the cluster without a namespace, or give pipelines the service's address"));
    }
    let cluster = &context.cluster_for(namespace, Some(named)).await?;
    let claim = store::claim_name(cluster).unwrap_or_default();
    let claim = context.kube.get(Kind::CLAIM, namespace, &claim).await?;
    let one_node = cluster.spec.store.url.is_none() && claim.as_ref().is_none_or(store::is_for_one_node);
    patch(&Template { cluster, image: &context.settings.image, one_node }, pod)
}

fn patch(template: &Template<'_>, pod: &Value) -> Result<Option<Value>> {
    let original = items(&pod["spec"]["containers"]);
    if original.is_empty() || original.iter().any(|container| container["name"] == CONTAINER) {
        return Ok(None);
    }
    let mut spec = pod["spec"].clone();
    let user = match template.field(SIDECAR, "securityContext") {
        Value::Null => &json!({"runAsUser": USER, "runAsGroup": USER, "fsGroup": USER}),
        own => own,
    };
    check(template, &spec, &user["fsGroup"])?;
    // Kubernetes stops restartable init containers last, so the services still answer while the sidecar commits.
    for container in original {
        push(&mut spec["initContainers"], join(container.clone(), json!({"restartPolicy": "Always"})));
    }
    // It has no probes: an outage of the routers must not make the user's pod unready.
    let mut sidecar = template.sidecar_container(GRPC_PORT, HTTP_PORT, ("ONLY_SERVICES", "true"));
    sidecar["name"] = CONTAINER.into();
    for field in ["runAsUser", "runAsGroup"] {
        sidecar["securityContext"][field] = user[field].clone();
    }
    sidecar["volumeMounts"] = items(&sidecar["volumeMounts"]).iter().map(prefixed).collect();
    spec["containers"] = json!([sidecar]);
    for volume in template.volumes(SIDECAR) {
        push(&mut spec["volumes"], prefixed(&volume));
    }
    for secret in items(template.field(SIDECAR, "imagePullSecrets")) {
        if !items(&spec["imagePullSecrets"]).contains(secret) {
            push(&mut spec["imagePullSecrets"], secret.clone());
        }
    }
    template.follow_store(&mut spec["affinity"]);
    let grace = &mut spec["terminationGracePeriodSeconds"];
    *grace = grace.as_u64().unwrap_or(30).saturating_add(template.sidecar_grace().into()).into();
    let annotations =
        join(json!({DEFAULT_CONTAINER: original[0]["name"]}), pod["metadata"]["annotations"].clone());
    Ok(Some(json!([
        {"op": "replace", "path": "/spec", "value": without_nulls(spec)},
        {"op": "replace", "path": "/metadata/annotations", "value": annotations},
    ])))
}

fn check(template: &Template<'_>, spec: &Value, store_group: &Value) -> Result<()> {
    if spec["restartPolicy"].as_str().is_some_and(|policy| policy != "Always") {
        return Err(refused("a sidecar never exits, so this pod would never complete")
            .help("run the service in a Deployment"));
    }
    let group = &spec["securityContext"]["fsGroup"];
    if template.cluster.spec.store.url.is_none()
        && !group.is_null()
        && !store_group.is_null()
        && group != store_group
    {
        return Err(refused(
            "the pod's `fsGroup` would change the group of the files in the cluster's store",
        )
        .help(format!("remove it, or set it to {store_group}")));
    }
    Ok(())
}

/// A volume or a mount, under a name that the user's pod does not have.
fn prefixed(item: &Value) -> Value {
    join(item.clone(), json!({"name": format!("etl-{}", text(&item["name"]))}))
}

fn refused(why: &str) -> Error {
    Error::bad_input(codes::INJECTION_REFUSED, why).at(format!("the annotation {ANNOTATION}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::example;

    fn injected(spec: Value) -> Result<Option<Value>> {
        let template = Template { cluster: &example(Value::Null), image: "conveyor", one_node: false };
        let spec = join(json!({"containers": [{"name": "service"}]}), spec);
        Ok(patch(&template, &json!({"spec": spec}))?.map(|patch| patch[0]["value"].clone()))
    }

    #[test]
    fn services_start_before_the_sidecar_and_stop_after_it() {
        let spec = injected(json!({"initContainers": [{"name": "setup"}]})).unwrap().unwrap();
        assert_eq!(
            spec["initContainers"],
            json!([{"name": "setup"}, {"name": "service", "restartPolicy": "Always"}])
        );
        assert_eq!(spec["containers"][0]["name"], CONTAINER);
        assert_eq!(spec["terminationGracePeriodSeconds"], 105);
        assert_eq!(injected(spec).unwrap(), None);
    }

    #[test]
    fn jobs_and_pods_that_would_take_over_the_store_are_refused() {
        for spec in [json!({"restartPolicy": "Never"}), json!({"securityContext": {"fsGroup": 1}})] {
            assert_eq!(injected(spec).unwrap_err().code(), codes::INJECTION_REFUSED);
        }
    }
}
