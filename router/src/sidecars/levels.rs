//! Tracks the format version that all sidecars support, so no newer one is written. Pure: time is passed in.

use conveyor_model::level::{FIRST, NEWEST};
use conveyor_proto::v1;

use super::Fleet;

/// The newest version that a sidecar supports; those of the first release report none.
pub(crate) fn level(hello: &v1::SidecarHello) -> u32 {
    hello.level.max(FIRST)
}

/// What is known of sidecars of an earlier release.
#[derive(Debug)]
pub(crate) struct SidecarLevels {
    /// How long to wait for a disconnected one, since a restarted process returns with the same version.
    away_us: u64,
    /// Until this time, a sidecar limited to this version may still connect.
    older: Option<(u64, u32)>,
}

impl SidecarLevels {
    /// The state of a new leader that has heard from no sidecar. They connect within `first_us`, but if there
    /// are pipelines, some may take longer.
    pub(crate) fn new(now_us: u64, away_us: u64, first_us: u64, used: bool) -> Self {
        let until = now_us + if used { away_us } else { first_us };
        Self { away_us, older: Some((until, FIRST)) }
    }

    /// The newest version that all support. `used` means that a pipeline has run; a new cluster need not
    /// wait.
    pub(crate) fn level(&mut self, now_us: u64, fleet: &Fleet, used: bool) -> u32 {
        let oldest = fleet.iter().map(|(_, sidecar)| level(&sidecar.hello)).min();
        match (oldest, self.older) {
            (Some(oldest), _) if oldest < NEWEST => {
                self.older = Some((now_us + self.away_us, oldest));
                oldest
            }
            (Some(_), _) if !used => NEWEST,
            (_, Some((until, older))) if now_us < until => older,
            (None, _) if used => FIRST,
            _ => NEWEST,
        }
    }
}

/// The rejection reason for a sidecar that does not support the cluster's version, if so.
pub(crate) fn too_old(hello: &v1::SidecarHello, version: u32) -> Option<String> {
    (level(hello) < version).then(|| {
        format!(
            "it runs an earlier release (conveyor {}) and cannot read what this cluster writes, which moved to \
             version {version} once all processes supported it: install the routers' release",
            hello.version
        )
    })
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
        assert_eq!(readers.level(99, &fleet, true), FIRST, "others may be on their way to a new leader");
        assert_eq!(readers.level(100, &fleet, true), NEWEST);
        fleet.attach(200, 2, hello("old", 0));
        assert_eq!(readers.level(200, &fleet, true), FIRST);
        fleet.attach(210, 3, hello("old", NEWEST));
        assert_eq!(readers.level(299, &fleet, true), FIRST, "it may get its old program back");
        assert_eq!(readers.level(300, &fleet, true), NEWEST);
    }

    #[test]
    fn nothing_is_known_without_sidecars_unless_there_is_nothing_to_run() {
        let mut fleet = Fleet::new(Lease { whole_us: 10, broken_us: 10 });
        let mut fresh = SidecarLevels::new(0, 100, 10, false);
        assert_eq!(fresh.level(9, &fleet, false), FIRST, "it may have sidecars of any release");
        assert_eq!(fresh.level(10, &fleet, false), NEWEST);
        assert_eq!(SidecarLevels::new(0, 100, 10, true).level(500, &fleet, true), FIRST);
        fleet.attach(0, 1, hello("new", NEWEST));
        assert_eq!(SidecarLevels::new(0, 100, 10, false).level(1, &fleet, false), NEWEST);
        assert!(
            too_old(&hello("old", 0), FIRST).is_none() && too_old(&hello("new", NEWEST), NEWEST).is_none()
        );
        assert!(too_old(&hello("old", 0), NEWEST).is_some_and(|why| why.contains("earlier release")));
    }
}
