//! The rule for which listening sources can share a port of one process.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::PipelineId;
use crate::connector::Registry;
use crate::plan::{Node, NodeInput};

/// The part of a port that a source needs, if it does not need all of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortShare {
    /// What directs requests to this source.
    pub path: String,
    /// The settings that must be equal for all sources on the port, by name. Their values are only compared.
    pub common: BTreeMap<&'static str, String>,
}

/// A source's use of a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortClaim {
    /// The source's pipeline.
    pub pipeline: PipelineId,
    /// The source's name.
    pub source: String,
    /// The source's connector.
    pub connector: String,
    /// Where it listens.
    pub address: SocketAddr,
    /// `None` if it needs the whole port.
    pub share: Option<PortShare>,
}

impl PortClaim {
    /// The claim of a node, if it listens.
    pub fn of(pipeline: &PipelineId, node: &Node, registry: &Registry) -> Option<Self> {
        let NodeInput::Source(source) = &node.input else { return None };
        let connector = registry.sources.get(source.connector.as_str())?;
        Some(Self {
            address: connector.listen_address(&source.config)?,
            share: connector.port_share(&source.config),
            pipeline: pipeline.clone(),
            source: source.name.clone(),
            connector: source.connector.clone(),
        })
    }

    /// Whether both use one port, and can do so in one process.
    pub fn shares_with(&self, other: &Self) -> bool {
        self.address == other.address && self.conflict(other).is_none()
    }

    /// Why the two cannot listen in one process, if they cannot.
    pub fn conflict(&self, other: &Self) -> Option<String> {
        let (own, theirs) = (self.address.ip(), other.address.ip());
        let overlap = own == theirs || own.is_unspecified() || theirs.is_unspecified();
        if !overlap || self.address.port() != other.address.port() {
            return None;
        }
        // Otherwise a proxy in front of one namespace's source would also expose the other's.
        if self.pipeline.namespace != other.pipeline.namespace {
            return Some("they are in different namespaces".to_owned());
        }
        match (&self.share, &other.share) {
            _ if self.connector != other.connector => Some("they have different connectors".to_owned()),
            _ if own != theirs => Some(format!("one listens on {own} and the other on {theirs}")),
            (Some(a), Some(b)) if a.path == b.path => Some(format!("both have the path `{}`", a.path)),
            (Some(a), Some(b)) => (a.common.keys().chain(b.common.keys()))
                .find(|name| a.common.get(*name) != b.common.get(*name))
                .map(|name| format!("their `{name}` settings differ")),
            _ => Some("a source without a path needs the whole port".to_owned()),
        }
    }
}
