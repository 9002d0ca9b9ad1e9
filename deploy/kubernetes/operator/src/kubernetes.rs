//! Requests to the Kubernetes API server. Objects are JSON values, so that no code is compiled once for each kind.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conveyor_model::{Error, Result};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind};
use kube::runtime::{WatchStreamExt as _, watcher};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::codes;

/// The operator's name as a field manager and in labels.
pub(crate) const MANAGER: &str = "conveyor-operator";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const JSON: &str = "application/json";

/// A kind of object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Kind {
    pub(crate) api_version: &'static str,
    pub(crate) name: &'static str,
    pub(crate) plural: &'static str,
}

impl Kind {
    pub(crate) const BUDGET: Self = Self::new("policy/v1", "PodDisruptionBudget", "poddisruptionbudgets");
    pub(crate) const CLAIM: Self = Self::new("v1", "PersistentVolumeClaim", "persistentvolumeclaims");
    pub(crate) const CLUSTER: Self = Self::new("etl.router/v1", "EtlRouterCluster", "etlrouterclusters");
    pub(crate) const CONFIG_MAP: Self = Self::new("v1", "ConfigMap", "configmaps");
    pub(crate) const DAEMON_SET: Self = Self::new("apps/v1", "DaemonSet", "daemonsets");
    pub(crate) const DEPLOYMENT: Self = Self::new("apps/v1", "Deployment", "deployments");
    pub(crate) const EVENT: Self = Self::new("v1", "Event", "events");
    pub(crate) const LEASE: Self = Self::new("coordination.k8s.io/v1", "Lease", "leases");
    pub(crate) const POD: Self = Self::new("v1", "Pod", "pods");
    pub(crate) const SECRET: Self = Self::new("v1", "Secret", "secrets");
    pub(crate) const SERVICE: Self = Self::new("v1", "Service", "services");
    pub(crate) const STATEFUL_SET: Self = Self::new("apps/v1", "StatefulSet", "statefulsets");
    pub(crate) const PIPELINE: Self = Self::new("etl.router/v1", "EtlPipeline", "etlpipelines");
    pub(crate) const SOURCE: Self = Self::new("etl.router/v1", "EtlSource", "etlsources");
    pub(crate) const TRANSFORM: Self = Self::new("etl.router/v1", "EtlTransform", "etltransforms");
    pub(crate) const LOOKUP: Self = Self::new("etl.router/v1", "EtlLookup", "etllookups");
    pub(crate) const SINK: Self = Self::new("etl.router/v1", "EtlSink", "etlsinks");

    pub(crate) const fn new(api_version: &'static str, name: &'static str, plural: &'static str) -> Self {
        Self { api_version, name, plural }
    }

    fn collection(self, namespace: &str) -> String {
        let root = if self.api_version.contains('/') { "apis" } else { "api" };
        match namespace {
            "" => format!("/{root}/{}/{}", self.api_version, self.plural),
            _ => format!("/{root}/{}/namespaces/{}/{}", self.api_version, escape(namespace), self.plural),
        }
    }

    fn path(self, namespace: &str, name: &str) -> String {
        format!("{}/{}", self.collection(namespace), escape(name))
    }

    /// Adds `apiVersion` and `kind`.
    pub(crate) fn typed(self, mut object: Value) -> Value {
        object["apiVersion"] = self.api_version.into();
        object["kind"] = self.name.into();
        object
    }
}

/// A client of the API server. An empty namespace means all namespaces, or a kind that has none. Objects to write need no
/// `apiVersion` and `kind`, and writes return the stored object.
pub(crate) struct Kubernetes {
    client: kube::Client,
    /// Writes until the process exits, in tests of recovery.
    writes_left: Option<AtomicU64>,
}

impl Kubernetes {
    /// Uses `KUBECONFIG` or the pod's service account.
    pub(crate) async fn connect(exit_after_writes: Option<u64>) -> Result<Self> {
        let client = kube::Client::try_default().await.map_err(|e| {
            Error::bad_input(codes::OPERATOR_SETUP, "there are no usable settings for the Kubernetes API")
                .because(e)
                .help("run the operator in a pod with a service account, or set KUBECONFIG")
        })?;
        Ok(Self { client, writes_left: exit_after_writes.map(AtomicU64::new) })
    }

    /// The object, if it exists.
    pub(crate) async fn get(&self, kind: Kind, namespace: &str, name: &str) -> Result<Option<Value>> {
        if name.is_empty() {
            return Ok(None);
        }
        optional(self.send(Method::GET, kind.path(namespace, name), JSON, Value::Null).await)
    }

    /// The objects that match a query such as `labelSelector=a=b` or `fieldSelector=type=Warning`, which may be empty.
    pub(crate) async fn list(&self, kind: Kind, namespace: &str, query: &str) -> Result<Vec<Value>> {
        let path = format!("{}?{query}", kind.collection(namespace));
        match self.send(Method::GET, path, JSON, Value::Null).await?["items"].take() {
            Value::Array(items) => Ok(items),
            _ => Ok(Vec::new()),
        }
    }

    /// Server-side apply. Null fields are left out.
    pub(crate) async fn apply(&self, kind: Kind, object: Value) -> Result<Value> {
        self.apply_as(MANAGER, kind, object).await
    }

    /// Server-side apply of the fields that belong to `manager`.
    pub(crate) async fn apply_as(&self, manager: &str, kind: Kind, object: Value) -> Result<Value> {
        let path = kind.path(namespace(&object), name(&object));
        let query = format!("fieldManager={}&force=true", escape(manager));
        self.patch(path, &query, "application/apply-patch+yaml", without_nulls(kind.typed(object))).await
    }

    /// A JSON merge patch: null removes a field.
    pub(crate) async fn merge(&self, kind: Kind, namespace: &str, name: &str, patch: Value) -> Result<Value> {
        let query = format!("fieldManager={MANAGER}");
        self.patch(kind.path(namespace, name), &query, "application/merge-patch+json", patch).await
    }

    /// Creates the object; `kubernetes-conflict` if it exists.
    pub(crate) async fn create(&self, kind: Kind, object: Value) -> Result<Value> {
        self.store(Method::POST, kind.collection(namespace(&object)), kind, object).await
    }

    /// Replaces the object; `kubernetes-conflict` if its `resourceVersion` is outdated.
    pub(crate) async fn replace(&self, kind: Kind, object: Value) -> Result<Value> {
        self.store(Method::PUT, kind.path(namespace(&object), name(&object)), kind, object).await
    }

    /// Replaces the object's status and sets its `observedGeneration`, unless nothing would change.
    pub(crate) async fn set_status(&self, kind: Kind, object: &Value, mut status: Value) -> Result<()> {
        status["observedGeneration"] = object["metadata"]["generation"].clone();
        let status = without_nulls(status);
        if object["status"] == status {
            return Ok(());
        }
        let path = format!("{}/status?fieldManager={MANAGER}", kind.path(namespace(object), name(object)));
        let patch = json!([
            {"op": "test", "path": "/metadata/uid", "value": object["metadata"]["uid"]},
            {"op": "add", "path": "/status", "value": status},
        ]);
        optional(self.send(Method::PATCH, path, "application/json-patch+json", patch).await).map(drop)
    }

    /// Deletes an object that was read before, and never a later one of the same name.
    pub(crate) async fn delete(&self, kind: Kind, object: &Value) -> Result<()> {
        self.delete_with(kind, object, "Background").await
    }

    /// [`Self::delete`] with a propagation policy for the objects that it owns.
    pub(crate) async fn delete_with(&self, kind: Kind, object: &Value, propagation: &str) -> Result<()> {
        if crate::finalizer::is_deleted(object) {
            return Ok(());
        }
        let path = kind.path(namespace(object), name(object));
        let options =
            json!({"propagationPolicy": propagation, "preconditions": {"uid": object["metadata"]["uid"]}});
        if optional(self.send(Method::DELETE, path, JSON, options).await)?.is_some() {
            self.wrote(&format!("deleted {} {}/{}", kind.name, namespace(object), name(object)));
        }
        Ok(())
    }

    /// Logs a change that the operator has made, in Kubernetes or in a cluster of routers.
    pub(crate) fn wrote(&self, what: &str) {
        tracing::info!("{what}");
        if self.writes_left.as_ref().is_some_and(|left| left.fetch_sub(1, Ordering::Relaxed) <= 1) {
            std::process::exit(86);
        }
    }

    /// Each object of a kind, and then each one that changes or is deleted. Reconnects after errors.
    pub(crate) fn watch(&self, kind: Kind) -> BoxStream<'static, watcher::Result<DynamicObject>> {
        self.events(kind).touched_objects().boxed()
    }

    /// Like [`Self::watch`], but tells deletions and the ends of lists.
    pub(crate) fn events(
        &self,
        kind: Kind,
    ) -> BoxStream<'static, watcher::Result<watcher::Event<DynamicObject>>> {
        let (group, version) = kind.api_version.split_once('/').unwrap_or(("", kind.api_version));
        let resource =
            ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind.name), kind.plural);
        let api = Api::all_with(self.client.clone(), &resource);
        watcher(api, watcher::Config::default()).default_backoff().boxed()
    }

    async fn store(&self, method: Method, path: String, kind: Kind, object: Value) -> Result<Value> {
        let path = format!("{path}?fieldManager={MANAGER}");
        let stored = self.send(method, path, JSON, without_nulls(kind.typed(object))).await?;
        if kind != Kind::LEASE {
            self.wrote(&format!("wrote {} {}/{}", kind.name, namespace(&stored), name(&stored)));
        }
        Ok(stored)
    }

    async fn patch(&self, path: String, query: &str, media: &'static str, patch: Value) -> Result<Value> {
        // Most patches change nothing, and only an extra request can tell.
        let before = match self.writes_left {
            Some(_) => Some(
                optional(self.send(Method::GET, path.clone(), JSON, Value::Null).await)?.unwrap_or_default(),
            ),
            None => None,
        };
        let after = self.send(Method::PATCH, format!("{path}?{query}"), media, patch).await?;
        if before.is_some_and(|b| b["metadata"]["resourceVersion"] != after["metadata"]["resourceVersion"]) {
            self.wrote(&format!("patched {path}"));
        }
        Ok(after)
    }

    fn send(
        &self,
        method: Method,
        path: String,
        media: &'static str,
        body: Value,
    ) -> BoxFuture<'_, Result<Value>> {
        async move {
            let what = format!("{method} {}", path.split('?').next().unwrap_or_default());
            let failed = || {
                let why = format!("the Kubernetes API did not answer {what}");
                Error::unavailable(codes::KUBERNETES_UNREACHABLE, why)
            };
            let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
            let request = Request::builder().method(method).uri(&path).header(CONTENT_TYPE, media).body(body);
            let answer = self.client.request_text(request.map_err(|e| failed().because(e))?);
            match tokio::time::timeout(REQUEST_TIMEOUT, answer).await.map_err(|e| failed().because(e))? {
                Ok(text) => serde_json::from_str(&text).map_err(|e| failed().because(e)),
                Err(kube::Error::Api(status)) => {
                    let why = format!("Kubernetes refused {what}: {}", status.message);
                    Err(match status.code {
                        404 => Error::runtime(codes::KUBERNETES_NOT_FOUND, why),
                        409 => Error::runtime(codes::KUBERNETES_CONFLICT, why),
                        400 | 422 => Error::bad_input(codes::KUBERNETES_REFUSED, why),
                        _ => Error::runtime(codes::KUBERNETES_REFUSED, why),
                    })
                }
                Err(error) => Err(failed().because(error)),
            }
        }
        .boxed()
    }
}

/// An object's name.
pub(crate) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// An object's namespace.
pub(crate) fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

/// A string; empty if the value is absent.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The items of a list; none if the value is absent.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The `ownerReferences` of an object that is deleted together with this one.
pub(crate) fn owner(object: &Value) -> Value {
    json!([{
        "apiVersion": object["apiVersion"], "kind": object["kind"],
        "name": name(object), "uid": object["metadata"]["uid"], "controller": true,
    }])
}

/// The decoded entries of a Secret.
pub(crate) fn secret_data(secret: &Value) -> BTreeMap<String, Vec<u8>> {
    let entries = secret["data"].as_object().into_iter().flatten();
    entries.filter_map(|(key, value)| Some((key.clone(), STANDARD.decode(text(value)).ok()?))).collect()
}

/// Base64, as in the entries of a Secret.
pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    STANDARD.encode(bytes)
}

/// Removes null fields at any depth.
pub(crate) fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            fields.into_iter().filter(|(_, v)| !v.is_null()).map(|(k, v)| (k, without_nulls(v))).collect()
        }
        Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        other => other,
    }
}

/// Names come from users' resources, and must stay one segment of the path.
fn escape(name: &str) -> String {
    const ESCAPED: &percent_encoding::AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.');
    utf8_percent_encode(name, ESCAPED).to_string()
}

fn optional(answer: Result<Value>) -> Result<Option<Value>> {
    match answer {
        Err(error) if error.code() == codes::KUBERNETES_NOT_FOUND => Ok(None),
        other => other.map(Some),
    }
}
