//! `conveyorctl` as a cluster client: selects the cluster and calls its REST API.

pub(crate) mod context;

pub(crate) use context::Contexts;
pub use conveyor_api::Target;
pub use conveyor_api::client::Client;
