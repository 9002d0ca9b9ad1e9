//! The ports that listening sources occupy on sidecars.

use conveyor_api::activity::Listener;
use conveyor_model::connector::Registry;
use conveyor_model::listen::PortClaim;
use conveyor_model::plan::{Node, Plan};
use conveyor_model::{NodeId, TaskId};
use conveyor_planner::Placement;

use crate::assignment::Assignment;

/// A source's port on a sidecar.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Port {
    pub(crate) claim: PortClaim,
    pub(crate) node: NodeId,
    pub(crate) sidecar: String,
}

impl Port {
    /// The ports of a placed plan.
    pub(crate) fn all(plan: &Plan, placement: &Placement, registry: &Registry) -> Vec<Self> {
        let one = |node: &Node| {
            Some(Self {
                claim: PortClaim::of(&plan.pipeline, node, registry)?,
                node: node.id,
                sidecar: placement.get(&TaskId { node: node.id, subtask: 0 })?.clone(),
            })
        };
        plan.nodes.iter().filter_map(one).collect()
    }

    /// As the API shows it.
    pub(crate) fn listener(&self, assignment: &Assignment) -> Option<Listener> {
        let member = assignment.members.iter().find(|member| member.sidecar == self.sidecar)?;
        let (host, _) = member.endpoint.rsplit_once(':')?;
        Some(Listener {
            source: self.claim.source.clone(),
            port: self.claim.address.port(),
            sidecar: self.sidecar.clone(),
            host: host.trim_matches(['[', ']']).to_owned(),
        })
    }
}

/// The first node that is blocked by an earlier one or is not on the sidecar whose port it could share, and that earlier
/// one. Pairs in `known` are skipped.
pub(crate) fn misplaced(ports: &[Port], known: &[(NodeId, Port)]) -> Option<(NodeId, Port)> {
    ports.iter().enumerate().find_map(|(at, port)| {
        let matters = |earlier: &&Port| match earlier.sidecar == port.sidecar {
            true => earlier.claim.conflict(&port.claim).is_some(),
            false => earlier.claim.shares_with(&port.claim),
        };
        let mut pairs = ports[..at].iter().filter(matters).map(|earlier| (port.node, earlier.clone()));
        pairs.find(|pair| !known.contains(pair))
    })
}

#[cfg(test)]
mod tests {
    use conveyor_model::PipelineId;
    use conveyor_model::listen::PortShare;

    use super::*;

    fn port(node: NodeId, sidecar: &str, address: &str, path: Option<&str>) -> Port {
        let claim = PortClaim {
            pipeline: PipelineId::new("default", "p"),
            source: "in".into(),
            connector: "server".into(),
            address: address.parse().expect("an address"),
            share: path.map(|path| PortShare { path: path.into(), common: [].into() }),
        };
        Port { claim, node, sidecar: sidecar.into() }
    }

    #[test]
    fn overlapping_ports_are_placed_apart_and_shared_ones_together() {
        for (sidecar, address, path, moves) in [
            ("a", "127.0.0.1:80", None, true),
            ("a", "127.0.0.1:80", Some("/x"), true),
            ("a", "127.0.0.1:80", Some("/y"), false),
            ("a", "0.0.0.0:80", Some("/y"), true),
            ("a", "127.0.0.2:80", None, false),
            ("a", "0.0.0.0:81", None, false),
            ("b", "127.0.0.1:80", None, false),
            ("b", "127.0.0.1:80", Some("/y"), true),
        ] {
            let ports =
                [port(NodeId(0), "a", "127.0.0.1:80", Some("/x")), port(NodeId(1), sidecar, address, path)];
            let found = misplaced(&ports, &[]);
            assert_eq!(found, moves.then(|| (NodeId(1), ports[0].clone())), "{sidecar} {address} {path:?}");
            assert_eq!(misplaced(&ports, found.as_slice()), None);
        }
    }
}
