//! The error codes of this crate. They are stable: scripts rely on them.

pub(crate) use conveyor_model::codes::*;

/// The sidecar lacks the connector or may not use it. `python` needs `--allow-python`. (input)
pub(crate) const CONNECTOR_NOT_ALLOWED: &str = "connector-not-allowed";
/// The routers did not release the sidecar in time. Its tasks restart elsewhere. (unavailable)
pub(crate) const DRAIN_TIMEOUT: &str = "drain-timeout";
/// Sidecars have different folders at one path. Mount a shared volume, or use an object store. (input, unavailable)
pub(crate) const FOLDER_NOT_SHARED: &str = "folder-not-shared";
/// A sidecar cannot read a router's inquiry. Run the same release on both. (failed)
pub(crate) const INQUIRY_MALFORMED: &str = "inquiry-malformed";
/// No router accepts this sidecar. Check `CLUSTER_ENDPOINT`, and TLS on both sides. (unavailable)
pub(crate) const NO_ROUTER: &str = "no-router";
/// The plan belongs to another pipeline. (failed)
pub(crate) const PLAN_FOREIGN: &str = "plan-foreign";
/// The sidecar lost its session with the router. (unavailable)
pub(crate) const ROUTER_LOST: &str = "router-lost";
/// The router refused the sidecar or its request. (input, unavailable)
pub(crate) const ROUTER_REFUSED: &str = "router-refused";
/// The Arrow Flight service ended. (failed)
pub(crate) const SERVER_ENDED: &str = "server-ended";
/// A sidecar advertises a wildcard address. Set `ADVERTISE_ADDRESS` to its host and port. (unavailable)
pub(crate) const SIDECAR_ADDRESS_UNSPECIFIED: &str = "sidecar-address-unspecified";
/// A sidecar does not see the router's store. Give all processes one shared `CONVEYOR_STORE`. (unavailable)
pub(crate) const STORE_NOT_SHARED: &str = "store-not-shared";
