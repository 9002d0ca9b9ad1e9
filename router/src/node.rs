//! This router as a log node: opens its data directory and bootstraps the cluster.

use std::sync::Arc;
use std::time::Duration;

use conveyor_model::level::PREVIOUS;
use conveyor_model::{Error, Result};
use conveyor_raft::{Identity, NodeAddress, ReplicatedLog};
use tokio_util::sync::CancellationToken;

use crate::codes;
use crate::config::Config;
use crate::control::identity::check_addresses;
use crate::network::Net;
use crate::transport::GrpcTransport;

/// Delay between bootstrap attempts while the routers are starting.
const TRY_AGAIN: Duration = Duration::from_millis(200);

/// Opens the log, making its data directory first where there is none.
///
/// # Errors
/// As [`ReplicatedLog::create_dir`] and [`ReplicatedLog::open`]; `node-id-differs` if the directory is another node's.
pub(crate) async fn open(config: &Config, net: Net, disk_name: &str) -> Result<Arc<ReplicatedLog>> {
    let identity =
        Identity { cluster: config.cluster.clone(), node: config.node, disk: disk_name.to_owned() };
    if !ReplicatedLog::has_node(&config.data_dir)? {
        check_addresses(&config.peers).await?;
        ReplicatedLog::create_dir(&config.data_dir, &identity)?;
    }
    let transport = Arc::new(GrpcTransport::new(net));
    // The leader raises the level further once it has heard from the sidecars.
    let log =
        ReplicatedLog::open_with_readers(&config.data_dir, config.settings.log.clone(), transport, PREVIOUS)
            .await?;
    let found = log.identity();
    if (found.node, &found.cluster) != (config.node, &config.cluster) {
        let why = format!("the data directory belongs to node {} of cluster {}", found.node, found.cluster);
        log.shutdown().await;
        return Err(Error::bad_input(codes::NODE_ID_DIFFERS, why)
            .in_split(config.data_dir.display())
            .help("give the id and the cluster that it was created with, or another directory"));
    }
    Ok(Arc::new(log))
}

/// Bootstraps the cluster once all initial routers respond. Only the lowest id does so, so that a router with
/// a new directory can never create a second cluster next to a running one.
pub(crate) async fn bootstrap(log: Arc<ReplicatedLog>, peers: Vec<NodeAddress>, stop: CancellationToken) {
    let least = peers.iter().map(|m| m.id).min();
    if least != Some(log.identity().node) {
        return;
    }
    loop {
        let fresh = log.status();
        if fresh.last.is_some() || fresh.term > 0 {
            return;
        }
        // If the cluster already exists, this router has lost its disk and must rejoin under a new id.
        for peer in peers.iter().filter(|p| p.id != log.identity().node) {
            if log.is_initialized(peer).await.unwrap_or(false) {
                tracing::error!(
                    router = peer.id,
                    "the cluster exists, but this router's data directory is new: remove this id from the \
                     cluster and add it again with another one"
                );
                return;
            }
        }
        match log.bootstrap(&peers).await {
            Ok(()) => {
                tracing::info!(routers = peers.len(), "the cluster was created");
                return;
            }
            Err(error) if error.code() == codes::CLUSTER_EXISTS => return,
            Err(error) => tracing::info!(%error, "waiting for all routers, to create the cluster"),
        }
        if stop.run_until_cancelled(tokio::time::sleep(TRY_AGAIN)).await.is_none() {
            return;
        }
    }
}
