//! Decides how long a leader waits for sidecars before placing tasks. Pure: the caller supplies the time.
//!
//! After an election, or after all sidecars were lost, they reconnect one by one. The first must not be given
//! the work of all the others.

use std::collections::BTreeSet;

use super::fleet::Lease;

/// Sidecars that are expected to connect.
#[derive(Debug)]
pub(crate) struct StartupGrace {
    /// How long to wait for unknown sidecars.
    strangers_us: u64,
    /// How long to wait for sidecars that had tasks.
    known_us: u64,
    /// When the first one connected; until then, when the wait began.
    since_us: u64,
    /// None has connected yet.
    alone: bool,
    /// No sidecar was known to have tasks.
    only_strangers: bool,
    /// Sidecars that had tasks and have not connected yet.
    coming: BTreeSet<String>,
}

impl StartupGrace {
    /// Starts waiting. `expected` are the sidecars that have tasks according to the log.
    pub(crate) fn new(now_us: u64, strangers_us: u64, lease: Lease, expected: BTreeSet<String>) -> Self {
        Self {
            strangers_us,
            known_us: lease.whole_us,
            since_us: now_us,
            alone: true,
            only_strangers: expected.is_empty(),
            coming: expected,
        }
    }

    /// Records that a sidecar has connected.
    pub(crate) fn attached(&mut self, now_us: u64, sidecar: &str) {
        if std::mem::take(&mut self.alone) {
            self.since_us = now_us;
        }
        self.coming.remove(sidecar);
    }

    /// The time from which tasks may be placed.
    pub(crate) fn deadline_us(&self) -> u64 {
        match (self.only_strangers, self.coming.is_empty()) {
            (true, _) => self.since_us + self.strangers_us,
            (false, true) => self.since_us,
            (false, false) => self.given_up_us(),
        }
    }

    /// The time from which a missing sidecar counts as lost.
    pub(crate) fn given_up_us(&self) -> u64 {
        self.since_us + self.known_us
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Lease = Lease { whole_us: 3_000, broken_us: 1_000 };

    fn gathering(expected: &[&str]) -> StartupGrace {
        StartupGrace::new(0, 1_000, LEASE, expected.iter().map(|id| (*id).to_owned()).collect())
    }

    #[test]
    fn time_runs_from_the_first_sidecar_on_however_late_it_comes() {
        let mut unknown = gathering(&[]);
        assert_eq!((unknown.deadline_us(), unknown.given_up_us()), (1_000, 3_000));
        unknown.attached(7_600, "a");
        unknown.attached(7_700, "b");
        assert_eq!((unknown.deadline_us(), unknown.given_up_us()), (8_600, 10_600));
    }

    #[test]
    fn nothing_is_placed_before_all_are_there_that_ran_something_but_a_lost_one_is_not_waited_for_for_ever() {
        let mut known = gathering(&["a", "b"]);
        known.attached(7_600, "a");
        assert_eq!(known.deadline_us(), 10_600);
        known.attached(7_700, "c");
        assert_eq!(known.deadline_us(), 10_600, "it is none of those");
        known.attached(7_900, "b");
        assert_eq!(known.deadline_us(), 7_600, "nobody else is known");
    }
}
