//! The error codes of this crate. They are stable: scripts rely on them.

/// Several clusters accept this namespace. Name one in the resource. (input)
pub(crate) const CLUSTER_AMBIGUOUS: &str = "cluster-ambiguous";
/// The cluster does not allow this namespace. Add it to `allowedNamespaces`. (failed)
pub(crate) const CLUSTER_FORBIDDEN: &str = "cluster-forbidden";
/// The `EtlRouterCluster` does not exist. Create it, or name another. (failed)
pub(crate) const CLUSTER_MISSING: &str = "cluster-missing";
/// The cluster's spec is unreadable, or has a `DaemonSet` without a store that all nodes can use. (input)
pub(crate) const CLUSTER_SPEC: &str = "cluster-spec";
/// The cluster has no credentials yet. If this lasts, see its `EtlRouterCluster` conditions. (unavailable)
pub(crate) const CLUSTER_STARTING: &str = "cluster-starting";
/// The cluster's credentials Secret is invalid. Restore it, or delete it for a new CA and tokens. (input)
pub(crate) const CREDENTIALS_DAMAGED: &str = "credentials-damaged";
/// A deleted pipeline had this name, so rows are written again. Move its output away, or change targets. (warning)
pub(crate) const DELETED_BEFORE: &str = "deleted-before";
/// The pod's namespace, restart policy or `fsGroup` does not allow adding a sidecar. (input)
pub(crate) const INJECTION_REFUSED: &str = "injection-refused";
/// A Kubernetes object changed meanwhile or is being replaced. The operator retries. (failed)
pub(crate) const KUBERNETES_CONFLICT: &str = "kubernetes-conflict";
/// A Kubernetes object of this name has another owner. Rename the source or cluster. (input, failed)
pub(crate) const KUBERNETES_NAME_TAKEN: &str = "kubernetes-name-taken";
/// Kubernetes does not have the requested object. (failed)
pub(crate) const KUBERNETES_NOT_FOUND: &str = "kubernetes-not-found";
/// Kubernetes refused the operator's request. (input, failed)
pub(crate) const KUBERNETES_REFUSED: &str = "kubernetes-refused";
/// The Kubernetes API did not answer. (unavailable)
pub(crate) const KUBERNETES_UNREACHABLE: &str = "kubernetes-unreachable";
/// The operator could not renew its Lease. If this repeats, raise `--lease-seconds`. (failed)
pub(crate) const OPERATOR_LEASE_LOST: &str = "operator-lease-lost";
/// The operator cannot set up its Kubernetes access, image, temporary files or signal handling. (input, failed)
pub(crate) const OPERATOR_SETUP: &str = "operator-setup";
/// All router volumes are empty, but the store belongs to a cluster. Bring them back, or restore a backup. (input)
pub(crate) const ROUTER_STATE_LOST: &str = "router-state-lost";
/// The pipeline would repeat rows that the target has. Use the earlier state, remove them, or change the target. (input)
pub(crate) const ROWS_AGAIN: &str = "rows-again";
/// The routers' state refers to another store. Change `store` back. (input)
pub(crate) const STORE_CHANGED: &str = "store-changed";
/// The `PersistentVolumeClaim` does not exist. Create it, or correct `store.claimName`. (failed)
pub(crate) const STORE_CLAIM_MISSING: &str = "store-claim-missing";
/// A Kubernetes resource has invalid keys or values. (input)
pub(crate) const RESOURCE_FORM: &str = "resource-form";
/// The Kubernetes Secret with the key `tokens` is missing or invalid. (input)
pub(crate) const TOKENS_SECRET: &str = "tokens-secret";
