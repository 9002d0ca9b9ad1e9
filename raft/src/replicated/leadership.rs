//! Leadership and pipeline change notifications, for the control plane on top of the log.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use conveyor_model::log::PipelineState;
use conveyor_model::stored::StoredObjects;
use conveyor_model::{Error, PipelineId, Result};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::types::Peer;
use super::{NodeAddress, ReplicatedLog, stopped};
use crate::codes;

/// This node's view of the leadership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The node's term.
    pub term: u64,
    /// The leader, where one is known.
    pub leader: Option<NodeAddress>,
    /// This node is the leader, has recently heard from a majority, and is committing proposals. A
    /// partitioned leader reports false long before it learns of a successor.
    pub leads: bool,
}

impl ReplicatedLog {
    /// This node's current view of the leadership.
    pub fn leadership(&self) -> Leadership {
        self.leadership_of(&self.raft.metrics().borrow())
    }

    /// Waits until the leadership differs from `seen`. Cancel-safe.
    ///
    /// # Errors
    /// `log-stopped` if the node has stopped, or the reason why it has halted.
    pub async fn leadership_change(&self, seen: &Leadership) -> Result<Leadership> {
        let mut metrics = self.raft.metrics();
        loop {
            let now = {
                let metrics = metrics.borrow_and_update();
                if let Err(fatal) = &metrics.running_state {
                    self.server.check_halted()?;
                    return Err(stopped().because(fatal.clone()));
                }
                self.leadership_of(&metrics)
            };
            if now != *seen {
                return Ok(now);
            }
            if metrics.changed().await.is_err() {
                self.server.check_halted()?;
                return Err(stopped());
            }
        }
    }

    fn leadership_of(&self, seen: &openraft::RaftMetrics<u64, Peer>) -> Leadership {
        // A leader that removed itself continues until another is elected, but its address is no longer
        // known.
        let member = |id: u64| {
            let node = seen.membership_config.membership().get_node(&id)?;
            Some(NodeAddress { id, address: node.address.clone() })
        };
        // A leader without a majority may have been replaced, so it stops claiming to lead after the election
        // timeout.
        let leader_timeout = self.settings.leader_timeout();
        let heard = seen.millis_since_quorum_ack.is_some_and(|ms| Duration::from_millis(ms) < leader_timeout);
        let goes_on = self.progress.standstill().is_none();
        Leadership {
            term: seen.current_term,
            leader: seen.current_leader.and_then(member),
            leads: seen.current_leader == Some(self.link.identity.node) && heard && goes_on,
        }
    }

    /// Waits until this node, as the leader, has applied everything committed before the call.
    ///
    /// # Errors
    /// `no-leader` if no majority responds in time.
    pub async fn settle(&self) -> Result<()> {
        self.linearize().await
    }

    /// A pipeline's locally applied state, which may be stale.
    pub fn applied(&self, pipeline: &PipelineId) -> Option<PipelineState> {
        self.machine.applied().read().state.pipelines().get(pipeline).cloned()
    }

    /// Like `applied`, with the index of the last applied entry. The index in the node's status may be older.
    pub fn applied_at(&self, pipeline: &PipelineId) -> Option<(u64, PipelineState)> {
        let applied = self.machine.applied().read();
        Some((applied.last?.index, applied.state.pipelines().get(pipeline)?.clone()))
    }

    /// The stored objects, as of all commands applied before the call.
    ///
    /// # Errors
    /// `no-leader` if no majority responds in time.
    pub async fn objects(&self) -> Result<Arc<StoredObjects>> {
        self.linearize().await?;
        Ok(self.applied_objects())
    }

    /// The locally applied stored objects, which may be stale.
    pub fn applied_objects(&self) -> Arc<StoredObjects> {
        self.machine.applied().read().state.objects().clone()
    }

    /// The pipelines and the stored objects at one moment, as of all commands applied before the call.
    ///
    /// # Errors
    /// `no-leader` if no majority responds in time.
    pub async fn whole_state(&self) -> Result<crate::ClusterState> {
        self.linearize().await?;
        Ok(self.machine.applied().read().state.clone())
    }

    /// Subscribes to changes of pipelines' version, incarnation or phase on this node.
    pub fn changes(&self) -> Changes {
        self.machine.watchers().subscribe()
    }

    /// The address of another member, as the membership names it.
    ///
    /// # Errors
    /// `unknown-member` if there is none with this id.
    pub fn member(&self, id: u64) -> Result<NodeAddress> {
        let metrics = self.raft.metrics();
        let seen: &openraft::RaftMetrics<u64, Peer> = &metrics.borrow();
        let node = seen.membership_config.membership().get_node(&id);
        let found = node.map(|peer| NodeAddress { id, address: peer.address.clone() });
        found.ok_or_else(|| Error::bad_input(codes::UNKNOWN_MEMBER, format!("the cluster has no node {id}")))
    }
}

#[derive(Default)]
struct Watcher {
    changed: Mutex<BTreeSet<PipelineId>>,
    notify: Notify,
}

/// The set of pipelines that have changed since it was last read.
pub struct Changes(Arc<Watcher>);

impl Changes {
    /// Waits for changes and takes them. Cancel-safe.
    pub async fn next(&self) -> BTreeSet<PipelineId> {
        loop {
            let notified = self.0.notify.notified();
            let taken = std::mem::take(&mut *self.0.changed.lock());
            if !taken.is_empty() {
                return taken;
            }
            notified.await;
        }
    }
}

/// Subscribers to changes.
#[derive(Clone, Default)]
pub(crate) struct Watchers(Arc<Mutex<Vec<Weak<Watcher>>>>);

impl Watchers {
    fn subscribe(&self) -> Changes {
        let watcher = Arc::new(Watcher::default());
        let mut all = self.0.lock();
        all.retain(|w| w.strong_count() > 0);
        all.push(Arc::downgrade(&watcher));
        Changes(watcher)
    }

    /// Notifies all subscribers.
    pub(crate) fn tell(&self, changed: BTreeSet<PipelineId>) {
        if changed.is_empty() {
            return;
        }
        for watcher in self.0.lock().iter().filter_map(Weak::upgrade) {
            watcher.changed.lock().extend(changed.iter().cloned());
            watcher.notify.notify_one();
        }
    }
}
