//! Users' services: programs outside Conveyor that act as a source, transform, lookup or sink.

use serde::{Deserialize, Serialize};

/// How a connector's settings name a service. Placement and planning in a cluster use it to choose a sidecar.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ServiceRef {
    /// By the name that the service reports. Only a sidecar that has discovered it can reach it.
    Named(String),
    /// By the `host:port` of each instance. Without any, the connector itself does the work.
    Endpoints(Vec<String>),
    /// Conveyor starts the process, next to the task.
    Process {
        /// Whether it is an arbitrary command, which only `run` starts.
        arbitrary: bool,
    },
}
