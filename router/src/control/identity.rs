//! What works before there is a leader: this router's identity, and creating the cluster.

use std::collections::BTreeSet;

use conveyor_api::identity::RouterIdentity;
use conveyor_model::{Error, Result};
use conveyor_net::{is_other_machine, is_unspecified};
use conveyor_raft::NodeAddress;

use super::Control;
use crate::codes;

impl Control {
    /// This router, according to its own log.
    pub(crate) fn identity(&self) -> Result<RouterIdentity> {
        let log = self.replicated_log()?;
        let status = log.status();
        Ok(RouterIdentity {
            id: status.node,
            cluster: log.identity().cluster.clone(),
            initialized: log.has_log(),
            members: status.members.iter().map(|node| node.member.id).collect(),
            leader: status.leader,
        })
    }

    /// Creates a cluster of these routers. If this one has a log, it does nothing and contacts none of them.
    pub(crate) async fn bootstrap(&self, routers: &[NodeAddress]) -> Result<()> {
        let log = self.replicated_log()?;
        if log.has_log() {
            return Ok(());
        }
        let (me, ids) =
            (log.identity().node, routers.iter().map(|router| router.id).collect::<BTreeSet<_>>());
        if ids.len() != routers.len() || !ids.contains(&me) {
            let why = format!("the first routers must include this one, {me}, and none twice");
            return Err(Error::bad_input(codes::BOOTSTRAP_ROUTERS, why)
                .help("GET /v1/cluster/self shows each router's id"));
        }
        check_addresses(routers).await?;
        // This router is asked too, which checks its address.
        for router in routers {
            if log.is_initialized(router).await? && !log.has_log() {
                let why = format!("router {} at {} already has a cluster's log", router.id, router.address);
                return Err(Error::fenced(codes::CLUSTER_EXISTS, why)
                    .help("add the new routers to that cluster, or empty that router's data directory"));
            }
        }
        match log.bootstrap(routers).await {
            // A concurrent request was first.
            Err(error) if error.code() == codes::CLUSTER_EXISTS => Ok(()),
            created => created,
        }
    }

    /// Checks that a router at this address could reach the other members.
    pub(super) async fn check_address(&self, id: u64, address: &str) -> Result<()> {
        let members = self.replicated_log()?.status().members.into_iter().map(|node| node.member);
        let new = NodeAddress { id, address: address.to_owned() };
        check_addresses(&members.filter(|member| member.id != id).chain([new]).collect::<Vec<_>>()).await
    }
}

/// Refuses `0.0.0.0` as a router's address unless all routers are on this machine.
pub(crate) async fn check_addresses(routers: &[NodeAddress]) -> Result<()> {
    let Some(NodeAddress { id, address }) = routers.iter().find(|router| is_unspecified(&router.address))
    else {
        return Ok(());
    };
    for other in routers {
        if is_other_machine(&other.address).await {
            let why =
                format!("router {id} has the address {address}, at which {} cannot reach it", other.address);
            return Err(Error::bad_input(codes::ROUTER_ADDRESS_UNSPECIFIED, why).help(format!(
                "name its host; if it is a member already, with `conveyorctl cluster add {id} HOST:PORT`"
            )));
        }
    }
    Ok(())
}
