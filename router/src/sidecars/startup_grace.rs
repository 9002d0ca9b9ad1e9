//! How long a leader waits for sidecars before it places anything. Pure: whoever asks brings the time.
//!
//! To a leader that has just begun, and to one that has lost all sidecars, they come one after the other. The first one is not to get what all
//! the others ran.

use std::collections::BTreeSet;

use super::fleet::Lease;

/// Sidecars that are on their way.
#[derive(Debug)]
pub(crate) struct StartupGrace {
    /// For how long those are waited for that nobody knows of.
    strangers_us: u64,
    /// For how long those are waited for that ran something.
    known_us: u64,
    /// When the first one came; until then, when the waiting began.
    since_us: u64,
    /// Nobody has come yet.
    alone: bool,
    /// Nobody was known to have run anything.
    only_strangers: bool,
    /// Those that ran something and have not come yet.
    coming: BTreeSet<String>,
}

impl StartupGrace {
    /// Begins to wait. `expected` are the sidecars that the log says run something.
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

    /// A sidecar has come.
    pub(crate) fn attached(&mut self, now_us: u64, sidecar: &str) {
        if std::mem::take(&mut self.alone) {
            self.since_us = now_us;
        }
        self.coming.remove(sidecar);
    }

    /// From when on something may be placed.
    pub(crate) fn deadline_us(&self) -> u64 {
        match (self.only_strangers, self.coming.is_empty()) {
            (true, _) => self.since_us + self.strangers_us,
            (false, true) => self.since_us,
            (false, false) => self.given_up_us(),
        }
    }

    /// From when on a sidecar that has not come is taken for lost.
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
