//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) const CLUSTER_AMBIGUOUS: &str = "cluster-ambiguous";
pub(crate) const CLUSTER_FORBIDDEN: &str = "cluster-forbidden";
pub(crate) const CLUSTER_MISSING: &str = "cluster-missing";
pub(crate) const CLUSTER_SPEC: &str = "cluster-spec";
pub(crate) const CLUSTER_STARTING: &str = "cluster-starting";
pub(crate) const CREDENTIALS_DAMAGED: &str = "credentials-damaged";
pub(crate) const DELETED_BEFORE: &str = "deleted-before";
pub(crate) const INJECTION_REFUSED: &str = "injection-refused";
pub(crate) const KUBERNETES_CONFLICT: &str = "kubernetes-conflict";
pub(crate) const KUBERNETES_NAME_TAKEN: &str = "kubernetes-name-taken";
pub(crate) const KUBERNETES_NOT_FOUND: &str = "kubernetes-not-found";
pub(crate) const KUBERNETES_REFUSED: &str = "kubernetes-refused";
pub(crate) const KUBERNETES_UNREACHABLE: &str = "kubernetes-unreachable";
pub(crate) const OPERATOR_LEASE_LOST: &str = "operator-lease-lost";
pub(crate) const OPERATOR_SETUP: &str = "operator-setup";
pub(crate) const ROUTER_STATE_LOST: &str = "router-state-lost";
pub(crate) const ROWS_AGAIN: &str = "rows-again";
pub(crate) const STORE_CHANGED: &str = "store-changed";
pub(crate) const STORE_CLAIM_MISSING: &str = "store-claim-missing";
pub(crate) const RESOURCE_FORM: &str = "resource-form";
pub(crate) const TOKENS_SECRET: &str = "tokens-secret";
