//! `EtlRouterCluster`: its pods, members, credentials and store. Each pass observes, decides, and takes at most one step with
//! the routers, so it can be interrupted anywhere.

mod autoscale;
mod blockers;
mod credentials;
mod deletion;
mod inject;
mod members;
mod pods;
mod routers;
mod schema;
mod sidecars;
mod spec;
mod store;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::{Error, Result};
use serde_json::{Value, json};

pub(crate) use self::inject::inject;
use self::members::Step;
pub(crate) use self::pods::SECRETS_FOLDER;
pub(crate) use self::schema::definition;
use self::schema::join;
use self::spec::Spec;
use crate::conditions::{self, Condition};
use crate::context::Context;
use crate::kubernetes::{Kind, Kubernetes, MANAGER, name, namespace, owner};
use crate::{codes, finalizer};

/// The label with the cluster's name, on its pods and other objects.
pub(crate) const LABEL: &str = "etl.router/cluster";

pub(crate) const GRPC_PORT: u16 = 7070;
pub(crate) const HTTP_PORT: u16 = 8080;
const ROUTER: &str = "router";
const SIDECAR: &str = "sidecar";

/// Time between passes while the cluster differs from its spec, and while it does not.
const SOON: Duration = Duration::from_secs(1);
const LATER: Duration = Duration::from_secs(5);

/// An `EtlRouterCluster`. Displays as `namespace/name`.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) spec: Spec,
    /// The resource as it was read.
    pub(crate) object: Value,
}

impl Cluster {
    pub(crate) fn parse(object: Value) -> Result<Self> {
        let (namespace, name) = (namespace(&object).to_owned(), name(&object).to_owned());
        let spec = Spec::parse(&object["spec"]).map_err(|e| {
            Error::bad_input(codes::CLUSTER_SPEC, format!("the spec of {namespace}/{name} cannot be read"))
                .because(e)
                .help("apply the crds.yaml of this operator's version")
        })?;
        Ok(Self { namespace, name, spec, object })
    }

    /// Whether it runs the pipelines of a namespace.
    pub(crate) fn allows(&self, namespace: &str) -> bool {
        self.namespace == namespace
            || self.spec.allowed_namespaces.iter().any(|one| one == namespace || one == "*")
    }

    /// The name of one of its objects.
    pub(crate) fn child(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }

    /// The name of a router's pod.
    pub(crate) fn router(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.child(ROUTER))
    }

    /// The URL of a router's REST API.
    pub(crate) fn url(&self, ordinal: u32) -> String {
        format!("https://{}.{}:{HTTP_PORT}", self.router(ordinal), self.domain(ROUTER))
    }

    /// The DNS name of a component's headless Service.
    fn domain(&self, component: &str) -> String {
        format!("{}.{}.svc", self.child(component), self.namespace)
    }

    fn labels(&self, component: &str) -> Value {
        json!({
            LABEL: self.name,
            "app.kubernetes.io/name": "conveyor",
            "app.kubernetes.io/component": component,
            "app.kubernetes.io/managed-by": MANAGER,
        })
    }

    /// The metadata of an object that Kubernetes deletes with the cluster.
    fn metadata(&self, name: &str, component: &str) -> Value {
        json!({"namespace": self.namespace, "name": name, "labels": self.labels(component), "ownerReferences": owner(&self.object)})
    }

    /// The metadata of an object that only [`deletion`] may delete: it holds state, or sidecars need it for their last commit.
    fn unowned_metadata(&self, name: &str, component: &str) -> Value {
        let mut metadata = self.metadata(name, component);
        metadata["ownerReferences"] = Value::Null;
        metadata
    }

    /// The same for a Secret, ConfigMap or claim.
    fn state_metadata(&self, suffix: &str) -> Value {
        self.unowned_metadata(&self.child(suffix), suffix)
    }

    /// One of its objects. An unrelated object of that name is an error, and is never taken over.
    async fn get(&self, kube: &Kubernetes, kind: Kind, name: &str) -> Result<Option<Value>> {
        match kube.get(kind, &self.namespace, name).await? {
            Some(other) if other["metadata"]["labels"][LABEL] != self.name => {
                let why =
                    format!("the {} {name} exists, and does not belong to the cluster {self}", kind.name);
                Err(Error::bad_input(codes::KUBERNETES_NAME_TAKEN, why).help("give the cluster another name"))
            }
            own => Ok(own),
        }
    }

    /// Its objects of a kind.
    async fn list(&self, kube: &Kubernetes, kind: Kind) -> Result<Vec<Value>> {
        kube.list(kind, &self.namespace, &format!("labelSelector={LABEL}={}", self.name)).await
    }

    async fn apply(&self, kube: &Kubernetes, kind: Kind, object: Value) -> Result<Value> {
        self.get(kube, kind, name(&object)).await?;
        kube.apply(kind, object).await
    }
}

impl fmt::Display for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// One pass.
pub(crate) async fn reconcile(context: Arc<Context>, object: Value) -> Result<Duration> {
    if finalizer::is_deleted(&object) {
        return deletion::finalize(&context, &object).await;
    }
    finalizer::add(&context.kube, Kind::CLUSTER, &object).await?;
    let mut all = Vec::new();
    let (mut status, failure) = match converge(&context, &object, &mut all).await {
        Ok(status) => (status, None),
        Err(error) if error.code() == codes::KUBERNETES_CONFLICT => return Ok(SOON),
        Err(error) => {
            all.push(Condition::of_error("Ready", false, &error));
            all.push(Condition::of_error("Progressing", true, &error));
            if error.kind() == conveyor_model::Kind::BadInput {
                all.push(Condition::of_error("Stalled", true, &error));
            }
            (object["status"].clone(), Some(error))
        }
    };
    status["conditions"] = conditions::merge(&object, &all, context.now());
    context.kube.set_status(Kind::CLUSTER, &object, status).await?;
    let progressing = all.iter().any(|condition| condition.name == "Progressing" && condition.status);
    failure.map_or(Ok(if progressing { SOON } else { LATER }), Err)
}

/// Returns the status without its conditions.
async fn converge(context: &Context, object: &Value, conditions: &mut Vec<Condition>) -> Result<Value> {
    let (kube, cluster) = (&context.kube, &Cluster::parse(object.clone())?);
    // First, so that no other mistake in the spec lets certificates expire.
    conditions.push(credentials::reconcile(context, cluster).await?);
    let claims = cluster.list(kube, Kind::CLAIM).await?;
    let store = store::reconcile(kube, cluster, &claims).await?;
    conditions.push(store.condition(cluster));
    let template = pods::Template { cluster, image: &context.settings.image, one_node: store.one_node };
    for (kind, object) in services_and_budgets(cluster, store.one_node) {
        cluster.apply(kube, kind, object).await?;
    }
    let pods = cluster.list(kube, Kind::POD).await?;
    let routers = routers::reconcile(context, &template, &store, &pods, &claims).await?;
    let sidecars = sidecars::reconcile(context, &template, &routers).await?;
    let revision = sidecars.revision().unwrap_or(&object["status"]["sidecarRevision"]).clone();

    let mut progress = routers.progress;
    if routers.step == Step::Done && !sidecars.settled {
        let message = format!(
            "sidecars are starting or stopping; {} of {} are ready",
            sidecars.ready, sidecars.desired
        );
        progress = Condition::new("Progressing", true, "UpdatingSidecars", message);
    }
    if progress.status && matches!(routers.step, Step::Done | Step::Wait(..)) {
        let events =
            kube.list(Kind::EVENT, &cluster.namespace, "fieldSelector=type=Warning&limit=500").await?;
        let workloads = [routers.workload, sidecars.workload];
        if let Some((reason, message)) = blockers::find(&claims, &pods, &workloads, &events) {
            progress =
                Condition::new("Progressing", true, reason, format!("{}: {message}", progress.message));
        }
    }
    conditions.push(match routers.leader.is_some() && (sidecars.ready > 0 || sidecars.settled) {
        true => Condition::new("Ready", true, "Serving", "the cluster accepts pipelines"),
        false => Condition { name: "Ready", status: false, ..progress.clone() },
    });
    conditions.push(progress);
    Ok(json!({
        "endpoint": format!("https://{}.{}.svc:{HTTP_PORT}", cluster.name, cluster.namespace),
        "leader": routers.leader.map(|(ordinal, _)| cluster.router(ordinal)),
        "voters": routers.voters,
        "sidecars": sidecars.ready,
        "desiredSidecars": sidecars.desired,
        "sidecarRevision": revision,
        "autoscaling": sidecars.autoscaling,
    }))
}

fn services_and_budgets(cluster: &Cluster, one_node: bool) -> Vec<(Kind, Value)> {
    let https = json!({"name": "https", "port": HTTP_PORT, "appProtocol": "https"});
    let service = &cluster.spec.service;
    let mut all = vec![(
        Kind::SERVICE,
        json!({
            "metadata": join(cluster.metadata(&cluster.name, "api"), json!({"annotations": service.annotations})),
            "spec": {"type": service.kind, "selector": cluster.labels(ROUTER), "ports": [https]},
        }),
    )];
    for component in [ROUTER, SIDECAR] {
        let (metadata, labels) =
            (cluster.metadata(&cluster.child(component), component), cluster.labels(component));
        let of_service = match component {
            ROUTER => cluster.unowned_metadata(&cluster.child(ROUTER), ROUTER),
            _ => metadata.clone(),
        };
        // Routers are not ready until they have found each other.
        all.push((
            Kind::SERVICE,
            json!({"metadata": of_service, "spec": {
                "clusterIP": "None", "publishNotReadyAddresses": true, "selector": labels,
                "ports": [https, {"name": "grpc", "port": GRPC_PORT}],
            }}),
        ));
        let budget = match (component, cluster.spec.sidecars.kind) {
            // Kubernetes cannot compute `maxUnavailable` for a DaemonSet.
            (SIDECAR, spec::Workload::DaemonSet) => json!({"minAvailable": 0}),
            // Pods that share a node can only leave it together.
            _ if one_node => json!({"maxUnavailable": "100%"}),
            _ => json!({"maxUnavailable": 1}),
        };
        let pods = json!({"selector": {"matchLabels": labels}, "unhealthyPodEvictionPolicy": "AlwaysAllow"});
        all.push((Kind::BUDGET, json!({"metadata": metadata, "spec": join(pods, budget)})));
    }
    all
}

#[cfg(test)]
fn example(spec: Value) -> Cluster {
    Cluster::parse(json!({"metadata": {"namespace": "etl", "name": "c"}, "spec": spec})).unwrap()
}
