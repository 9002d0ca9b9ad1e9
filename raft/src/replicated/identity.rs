//! A node's identity (cluster, id and disk), stored in a sealed file in its data directory.
//!
//! The disk name is generated for each data directory and recorded in the membership with the node id. It
//! detects a node that lost its disk and restarted under its old id, which could vote twice in a term.

use std::path::Path;

use conveyor_model::{Error, Result};
use conveyor_proto::{decode, encode, v1};

use super::{ReplicatedLog, wal};
use crate::disk::{Disk, RealDisk};
use crate::sealed::{self, Form};
use crate::{codes, error, segment};

const FILE: &str = "node.id";
const FORM: Form = Form { magic: b"CNVYNOD", version: 1, what: "the node's identity" };

/// A node's identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster; nodes of different ones refuse each other.
    pub cluster: String,
    /// The node's id, never reused for another data directory.
    pub node: u64,
    /// A random name, generated when the data directory is created.
    pub disk: String,
}

impl ReplicatedLog {
    /// The identity in a data directory, if it has one.
    pub fn identity_in(dir: &Path) -> Result<Option<Identity>> {
        if dir.exists() { read(&RealDisk, dir).map_err(error::of_node) } else { Ok(None) }
    }

    /// Whether this node has an entry or a vote, so that it is or was part of a cluster.
    pub fn has_log(&self) -> bool {
        self.server.reader.reached() != wal::Reached::default()
    }

    /// The disk names of all nodes that were ever members. They identify the cluster: every leader knows those of the
    /// first members, and no other cluster has any of them.
    pub fn disks(&self) -> Vec<String> {
        self.machine.applied().read().ever.values().map(|peer| peer.disk.clone()).collect()
    }
}

/// Writes the identity, as the last step of making a data directory.
pub(crate) fn write(disk: &dyn Disk, dir: &Path, identity: &Identity) -> Result<()> {
    let message = v1::NodeIdentity {
        cluster: identity.cluster.clone(),
        node: identity.node,
        disk: identity.disk.clone(),
    };
    sealed::write(disk, dir, FILE, FORM, &encode(&message))
}

/// Reads the identity; `None` if the directory has none.
///
/// # Errors
/// `log-corrupt` or `log-version` if it is not what was written.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Identity>> {
    let names = disk.list(dir).map_err(|e| error::io("list its files", dir, e))?;
    if !names.iter().any(|name| name == FILE) {
        return Ok(None);
    }
    let path = dir.join(FILE);
    let bytes = disk.read(&path).map_err(|e| error::io("read the node's identity", &path, e))?;
    let payload = sealed::open(FORM, &path, &bytes)?;
    let m: v1::NodeIdentity = decode("node identity", payload).map_err(|e| e.in_split(path.display()))?;
    Ok(Some(Identity { cluster: m.cluster, node: m.node, disk: m.disk }))
}

/// Refuses a directory in which a single voter keeps its log.
pub(crate) fn refuse_single(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let names = disk.list(dir).map_err(|e| error::io("list its files", dir, e))?;
    if names.iter().any(|name| segment::parse_name(name).is_some()) {
        return Err(wrong_use(dir, "holds the log of `conveyorctl run`, not of a cluster's node"));
    }
    Ok(())
}

/// Refuses a directory in which a cluster's node keeps its log.
pub(crate) fn refuse_replicated(disk: &dyn Disk, dir: &Path) -> Result<()> {
    let names = disk.list(dir).map_err(|e| error::io("list its files", dir, e))?;
    if names.iter().any(|name| name == FILE || wal::parse_name(name).is_some()) {
        return Err(wrong_use(dir, "holds the log of a cluster's node"));
    }
    Ok(())
}

fn wrong_use(dir: &Path, why: &str) -> Error {
    Error::bad_input(codes::DATA_DIR_IN_OTHER_USE, format!("the data directory {why}"))
        .in_split(dir.display())
        .help("give this process its own data directory")
}
