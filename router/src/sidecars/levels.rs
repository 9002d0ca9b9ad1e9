//! Tracks the format version that all sidecars support, so no newer one is written. Pure: time is passed in.

use conveyor_model::level::{NEWEST, PREVIOUS};
use conveyor_proto::v1;

use super::Fleet;

/// What is known of sidecars of the previous release.
#[derive(Debug)]
pub(crate) struct SidecarLevels {
    /// How long to wait for a disconnected one, since a restarted process returns with the same version.
    away_us: u64,
    /// Until this time, one may still connect.
    expected_until_us: u64,
}

impl SidecarLevels {
    /// The state of a new leader that has heard from no sidecar. They connect within `first_us`, but if there
    /// are pipelines, some may take longer.
    pub(crate) fn new(now_us: u64, away_us: u64, first_us: u64, used: bool) -> Self {
        Self { away_us, expected_until_us: now_us + if used { away_us } else { first_us } }
    }

    /// The newest version that all support. `used` means that a pipeline has run; a new cluster need not
    /// wait. Sidecars below [`PREVIOUS`] are refused, so they do not count.
    pub(crate) fn level(&mut self, now_us: u64, fleet: &Fleet, used: bool) -> u32 {
        match fleet.iter().map(|(_, sidecar)| sidecar.hello.level).min() {
            Some(oldest) if oldest < NEWEST => {
                self.expected_until_us = now_us + self.away_us;
                PREVIOUS
            }
            Some(_) if !used => NEWEST,
            None if used => PREVIOUS,
            _ if now_us < self.expected_until_us => PREVIOUS,
            _ => NEWEST,
        }
    }
}

/// The rejection reason for a sidecar that is older than the previous release or than the cluster's version, if so.
pub(crate) fn too_old(hello: &v1::SidecarHello, version: u32) -> Option<String> {
    let why = if hello.level < PREVIOUS {
        "these routers work only with sidecars of their own release and of the one before".to_owned()
    } else if hello.level < version {
        format!(
            "cannot read what this cluster writes, which moved to version {version} once all processes supported it"
        )
    } else {
        return None;
    };
    Some(format!(
        "it runs an earlier release (conveyor {}) and {why}: install the routers' release",
        hello.version
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sidecars::fleet::Lease;

    fn hello(id: &str, level: u32) -> v1::SidecarHello {
        v1::SidecarHello { sidecar: id.into(), boot: "1".into(), level, ..v1::SidecarHello::default() }
    }

    #[test]
    fn the_version_waits_for_sidecars_of_an_earlier_release_and_for_those_that_may_come_back() {
        let mut fleet = Fleet::new(Lease { whole_us: 10, broken_us: 10 });
        let mut readers = SidecarLevels::new(0, 100, 10, true);
        fleet.attach(0, 1, hello("new", NEWEST));
        assert_eq!(readers.level(99, &fleet, true), PREVIOUS, "others may be on their way to a new leader");
        assert_eq!(readers.level(100, &fleet, true), NEWEST);
        fleet.attach(200, 2, hello("old", PREVIOUS));
        assert_eq!(readers.level(200, &fleet, true), PREVIOUS);
        fleet.attach(210, 3, hello("old", NEWEST));
        assert_eq!(readers.level(299, &fleet, true), PREVIOUS, "it may get its old program back");
        assert_eq!(readers.level(300, &fleet, true), NEWEST);
    }

    #[test]
    fn nothing_is_known_without_sidecars_unless_there_is_nothing_to_run() {
        let mut fleet = Fleet::new(Lease { whole_us: 10, broken_us: 10 });
        let mut fresh = SidecarLevels::new(0, 100, 10, false);
        assert_eq!(fresh.level(9, &fleet, false), PREVIOUS, "it may have sidecars of the previous release");
        assert_eq!(fresh.level(10, &fleet, false), NEWEST);
        assert_eq!(SidecarLevels::new(0, 100, 10, true).level(500, &fleet, true), PREVIOUS);
        fleet.attach(0, 1, hello("new", NEWEST));
        assert_eq!(SidecarLevels::new(0, 100, 10, false).level(1, &fleet, false), NEWEST);
    }

    #[test]
    fn a_sidecar_needs_the_cluster_version_and_at_least_the_previous_one() {
        for version in 1..=NEWEST {
            for level in 0..=NEWEST {
                let why = too_old(&hello("a", level), version);
                assert_eq!(why.is_none(), level >= version.max(PREVIOUS), "level {level} at {version}");
                assert!(why.is_none_or(|why| why.contains("earlier release")));
            }
        }
    }
}
