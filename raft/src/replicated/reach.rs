//! Tracks which members respond to the leader's heartbeats.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::types::LogId;

/// Whether a member is reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Only the leader knows, and not right after its election.
    Unknown,
    /// It responds.
    Answers,
    /// It has not responded for this long, counted from this node's election at the earliest.
    Silent(Duration),
}

/// When members last responded to this node as leader.
#[derive(Default)]
pub(crate) struct Answers {
    heard: Mutex<BTreeMap<u64, Heard>>,
    /// The newest log level that each node reported in its last response.
    levels: Mutex<BTreeMap<u64, u32>>,
}

struct Heard {
    /// The term in which this node asked.
    term: u64,
    /// It has answered in this term.
    answered: bool,
    /// The time of the last response, or else of the term's first request.
    at: Instant,
    /// The newest entry that it has acknowledged in this term.
    has: Option<LogId>,
}

impl Answers {
    /// Records a node's supported level.
    pub(crate) fn knows(&self, node: u64, level: u32) {
        self.levels.lock().insert(node, level);
    }

    /// The newest log level that a node supports, if it has ever responded.
    pub(crate) fn level(&self, node: u64) -> Option<u32> {
        self.levels.lock().get(&node).copied()
    }

    /// Records a request to a member by the leader of `term`.
    pub(crate) fn asked(&self, member: u64, term: u64) {
        let mut all = self.heard.lock();
        if all.get(&member).is_none_or(|heard| heard.term != term) {
            all.insert(member, Heard { term, answered: false, at: Instant::now(), has: None });
        }
    }

    /// Records a response.
    pub(crate) fn answered(&self, member: u64) {
        if let Some(heard) = self.heard.lock().get_mut(&member) {
            (heard.answered, heard.at) = (true, Instant::now());
        }
    }

    /// Records that a member has persisted all entries up to this one.
    pub(crate) fn acknowledged(&self, member: u64, entry: Option<LogId>) {
        if let Some(heard) = self.heard.lock().get_mut(&member) {
            heard.has = heard.has.max(entry);
        }
    }

    pub(crate) fn has_acknowledged(&self, member: u64, entry: Option<LogId>) -> bool {
        entry.is_some() && self.heard.lock().get(&member).is_some_and(|heard| heard.has >= entry)
    }

    /// A member's reachability for the leader of `term`, given the timeout for a response.
    pub(crate) fn reach(&self, member: u64, term: u64, leader_timeout: Duration) -> Reach {
        let all = self.heard.lock();
        let Some(heard) = all.get(&member).filter(|heard| heard.term == term) else { return Reach::Unknown };
        match heard.at.elapsed() {
            silent if silent >= leader_timeout => Reach::Silent(silent),
            _ if heard.answered => Reach::Answers,
            // Nothing is known yet.
            _ => Reach::Unknown,
        }
    }
}
