//! What all reconcilers share: the API server, the settings, the time, and clients of clusters.

use conveyor_api::Client;
use conveyor_model::{Error, Result};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::kubernetes::{self, Kind, Kubernetes, secret_data};
use crate::{Settings, codes};

/// The operator's environment.
pub(crate) struct Context {
    pub(crate) kube: Kubernetes,
    pub(crate) settings: Settings,
}

impl Context {
    /// Seconds since 1970. Decisions take it as an argument.
    pub(crate) fn now(&self) -> i64 {
        k8s_openapi::jiff::Timestamp::now().as_second()
    }

    /// The cluster for a resource of `namespace`: the one that it names as `NAME` or `NAMESPACE/NAME`, or else the only one in
    /// its namespace.
    pub(crate) async fn cluster_for(&self, namespace: &str, named: Option<&str>) -> Result<Cluster> {
        choose(self.kube.list(Kind::CLUSTER, "", "").await?, namespace, named)
    }

    /// An admin's client, which tries the leader first and then the other routers.
    pub(crate) async fn client(&self, cluster: &Cluster) -> Result<Client> {
        let mut ordinals: Vec<u32> = (0..cluster.spec.replicas).collect();
        ordinals.sort_by_key(|&ordinal| cluster.object["status"]["leader"] != cluster.router(ordinal));
        let endpoints: Vec<_> = ordinals.into_iter().map(|ordinal| cluster.url(ordinal)).collect();
        connect(&self.admin_secret(cluster).await?, &endpoints)
    }

    /// The Secret with a cluster's CA certificates and its admin token.
    pub(crate) async fn admin_secret(&self, cluster: &Cluster) -> Result<Value> {
        self.kube.get(Kind::SECRET, &cluster.namespace, &cluster.child("admin")).await?.ok_or_else(|| {
            let why = format!("the cluster {cluster} has no credentials yet");
            Error::unavailable(codes::CLUSTER_STARTING, why)
                .help("if this lasts, see the conditions of its EtlRouterCluster")
        })
    }
}

/// A client with the `ca.crt` and `token` of a Secret.
pub(crate) fn connect(secret: &Value, endpoints: &[String]) -> Result<Client> {
    let data = secret_data(secret);
    let entry = |key| data.get(key).and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default();
    Client::with_credentials(endpoints, Some(entry("ca.crt")), Some(entry("token")))
}

/// A file that only this user can read, and that is removed when the path is dropped.
pub(crate) fn temporary_file(content: &[u8]) -> Result<tempfile::TempPath> {
    let path = tempfile::NamedTempFile::new().map_err(unwritable)?.into_temp_path();
    std::fs::write(&path, content).map_err(unwritable)?;
    Ok(path)
}

/// The error for a temporary file.
pub(crate) fn unwritable(cause: std::io::Error) -> Error {
    Error::runtime(codes::OPERATOR_SETUP, "the operator cannot write a temporary file")
        .because(cause)
        .help("mount an emptyDir at /tmp")
}

/// Like [`Context::cluster_for`], among `all` clusters.
pub(crate) fn choose(all: Vec<Value>, namespace: &str, named: Option<&str>) -> Result<Cluster> {
    if let Some(named) = named {
        let key = named.split_once('/').unwrap_or((namespace, named));
        let found = all.into_iter().find(|one| (kubernetes::namespace(one), kubernetes::name(one)) == key);
        let cluster = Cluster::parse(found.ok_or_else(|| {
            Error::runtime(
                codes::CLUSTER_MISSING,
                format!("there is no EtlRouterCluster {}/{}", key.0, key.1),
            )
            .help("create it, or name another one as NAME or NAMESPACE/NAME")
        })?)?;
        if !cluster.allows(namespace) {
            let why = format!("the cluster {cluster} does not allow the namespace {namespace}");
            return Err(Error::runtime(codes::CLUSTER_FORBIDDEN, why)
                .help("add it to the cluster's `allowedNamespaces`"));
        }
        return Ok(cluster);
    }
    // A cluster receives the secrets of its pipelines, so one of another namespace must be named.
    let local = all.into_iter().filter(|one| kubernetes::namespace(one) == namespace);
    let mut usable = local.map(Cluster::parse).collect::<Result<Vec<_>>>()?;
    if let [first, second, ..] = &usable[..] {
        let why = format!("both {first} and {second} accept resources of the namespace {namespace}");
        return Err(Error::bad_input(codes::CLUSTER_AMBIGUOUS, why).help("name the cluster in the resource"));
    }
    usable.pop().ok_or_else(|| {
        Error::runtime(codes::CLUSTER_MISSING, format!("the namespace {namespace} has no EtlRouterCluster"))
            .help("create one, or name one of another namespace as NAMESPACE/NAME")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cluster_of_another_namespace_needs_the_consent_of_both() {
        let all = [("a", "one", "c"), ("b", "one", "*"), ("b", "two", "b")].map(|(namespace, name, allowed)| {
            json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"allowedNamespaces": [allowed]}})
        });
        for (namespace, named, expected) in [
            ("a", None, Ok("a/one")),
            ("b", None, Err(codes::CLUSTER_AMBIGUOUS)),
            ("b", Some("two"), Ok("b/two")),
            ("c", None, Err(codes::CLUSTER_MISSING)),
            ("c", Some("a/one"), Ok("a/one")),
            ("d", Some("a/one"), Err(codes::CLUSTER_FORBIDDEN)),
            ("d", Some("b/one"), Ok("b/one")),
        ] {
            let chosen = choose(all.to_vec(), namespace, named).map(|cluster| cluster.to_string());
            assert_eq!(chosen.as_deref().map_err(Error::code), expected, "{namespace} {named:?}");
        }
    }
}
