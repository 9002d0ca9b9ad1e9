//! The spec of an `EtlRouterCluster`. Its schema has the descriptions, defaults and checks.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    pub(crate) replicas: u32,
    pub(crate) store: Store,
    pub(crate) storage: Storage,
    pub(crate) service: Service,
    pub(crate) sidecars: Sidecars,
    pub(crate) security: Security,
    #[serde(default)]
    pub(crate) allowed_namespaces: Vec<String>,
    pub(crate) allowed_folders: Option<Vec<String>>,
    pub(crate) deletion_policy: DeletionPolicy,
    /// The fields of pods, which Kubernetes checks.
    #[serde(flatten)]
    pub(crate) pod: Value,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum DeletionPolicy {
    Retain,
    Delete,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Store {
    pub(crate) url: Option<String>,
    #[serde(default)]
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) claim_name: Option<String>,
    pub(crate) access_mode: String,
    #[serde(flatten)]
    pub(crate) storage: Storage,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Storage {
    pub(crate) size: String,
    pub(crate) storage_class_name: Option<String>,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Service {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    #[serde(default)]
    pub(crate) annotations: Value,
    #[serde(default)]
    pub(crate) hosts: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Sidecars {
    pub(crate) kind: Workload,
    pub(crate) replicas: u32,
    #[serde(default)]
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) drain_seconds: u32,
    pub(crate) autoscaling: Option<Autoscaling>,
    #[serde(flatten)]
    pub(crate) pod: Value,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) enum Workload {
    Deployment,
    DaemonSet,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Autoscaling {
    pub(crate) min_replicas: u32,
    pub(crate) max_replicas: u32,
    pub(crate) target_millicores: u32,
    pub(crate) scale_up_seconds: u32,
    pub(crate) scale_down_seconds: u32,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Security {
    pub(crate) certificate_days: u32,
    pub(crate) token_days: u32,
    pub(crate) overlap_seconds: u32,
    #[serde(default)]
    pub(crate) rotate: String,
    pub(crate) tokens_secret: Option<String>,
}

impl Spec {
    /// Applies the schema's defaults as the API server does, since the installed schema may be older than the operator.
    pub(super) fn parse(spec: &Value) -> serde_json::Result<Self> {
        let mut spec = spec.clone();
        fill(&mut spec, &super::schema::spec());
        serde_json::from_value(spec)
    }
}

fn fill(value: &mut Value, schema: &Value) {
    if value.is_null() {
        value.clone_from(&schema["default"]);
    }
    if let (Some(fields), Some(schemas)) = (value.as_object_mut(), schema["properties"].as_object()) {
        for (name, schema) in schemas {
            fill(fields.entry(name).or_insert(Value::Null), schema);
        }
        fields.retain(|_, field| !field.is_null());
    }
}
