//! Which members answer the leader: it finds out with every heartbeat.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::types::LogId;

/// Whether a member answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// Only the leader knows, and not in its first moments.
    Unknown,
    /// It does.
    Answers,
    /// It has not for so long, or for as long as this node leads.
    Silent(Duration),
}

/// When members last answered this node as the leader.
#[derive(Default)]
pub(crate) struct Answers {
    heard: Mutex<BTreeMap<u64, Heard>>,
    /// The newest level of the log that a node said it knows, with its last answer to anything.
    levels: Mutex<BTreeMap<u64, u32>>,
}

struct Heard {
    /// The term in which this node asked.
    term: u64,
    /// It has answered in this term.
    answered: bool,
    /// The last answer, or else the first question of the term.
    at: Instant,
    /// The newest entry that it has acknowledged in this term.
    has: Option<LogId>,
}

impl Answers {
    /// A node has said which level it knows.
    pub(crate) fn knows(&self, node: u64, level: u32) {
        self.levels.lock().insert(node, level);
    }

    /// The newest level of the log that a node knows, if it ever answered.
    pub(crate) fn level(&self, node: u64) -> Option<u32> {
        self.levels.lock().get(&node).copied()
    }

    /// A member is asked by the leader of `term`.
    pub(crate) fn asked(&self, member: u64, term: u64) {
        let mut all = self.heard.lock();
        if all.get(&member).is_none_or(|heard| heard.term != term) {
            all.insert(member, Heard { term, answered: false, at: Instant::now(), has: None });
        }
    }

    /// It has answered.
    pub(crate) fn answered(&self, member: u64) {
        if let Some(heard) = self.heard.lock().get_mut(&member) {
            (heard.answered, heard.at) = (true, Instant::now());
        }
    }

    /// It has all entries up to this one, on its disk.
    pub(crate) fn acknowledged(&self, member: u64, entry: Option<LogId>) {
        if let Some(heard) = self.heard.lock().get_mut(&member) {
            heard.has = heard.has.max(entry);
        }
    }

    /// Whether it has acknowledged this entry.
    pub(crate) fn has_acknowledged(&self, member: u64, entry: Option<LogId>) -> bool {
        entry.is_some() && self.heard.lock().get(&member).is_some_and(|heard| heard.has >= entry)
    }

    /// How a member does for the leader of `term`, who waits for an answer for as long as `patience`.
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
