//! Identifiers of pipelines, nodes, tasks, epochs and incarnations.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::dead_letter::REPLAY;

/// A pipeline: `namespace/name`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PipelineId {
    /// Namespace, `default` when the manifest names none.
    pub namespace: String,
    /// Name, unique within the namespace.
    pub name: String,
}

impl PipelineId {
    /// A pipeline id from its two parts.
    pub fn new(namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }

    /// Whether this pipeline replays the dead letters of another.
    pub fn is_replay(&self) -> bool {
        self.name.contains(REPLAY)
    }

    /// The pipeline whose dead letters this one replays, or this one if it is no replay.
    #[must_use]
    pub fn original(&self) -> Self {
        Self::new(&self.namespace, self.name.split_once(REPLAY).map_or(&*self.name, |(name, _)| name))
    }
}

impl fmt::Display for PipelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A checkpoint's number. Strictly increasing per pipeline and never reused, even after a rewind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The fencing token of one start of a pipeline. Only the log issues it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub u64);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A node of a plan: its index in `Plan::nodes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}", self.0)
    }
}

/// One parallel instance (subtask) of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId {
    /// The node it runs.
    pub node: NodeId,
    /// Subtask number, from 0 up to the node's parallelism.
    pub subtask: u32,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.subtask)
    }
}
