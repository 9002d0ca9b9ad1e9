//! Log format negotiation, so that routers of two versions can share a cluster.
//!
//! A reader halts on unknown data, so a newer format is written only once every member can read it. This is
//! agreed in the log itself: an entry raises its *level* once all members report support for the next one.
//! The level never decreases.

pub(crate) use conveyor_model::level::NEWEST;
use conveyor_model::level::PREVIOUS;
use conveyor_model::{Error, Result};
use tokio::time::Instant;

use super::ReplicatedLog;
use crate::codes;

/// The level of a log that was never raised, and of a node that reports none.
pub(crate) const INITIAL: u32 = 1;

impl ReplicatedLog {
    /// Waits until the log has at least the level of the previous release, below which it takes no commands. A new log
    /// reaches that level as soon as all members respond.
    ///
    /// # Errors
    /// `upgrade-under-way` if that takes too long, or if no leader answers, as for a read.
    pub async fn wait_until_writable(&self) -> Result<()> {
        if self.level() >= PREVIOUS {
            return Ok(());
        }
        let deadline = Instant::now() + self.settings.answer_within;
        // This node may only be behind.
        self.linearize().await?;
        while self.level() < PREVIOUS {
            if Instant::now() >= deadline {
                return Err(not_raised(self.level()));
            }
            tokio::time::sleep(self.settings.heartbeat).await;
        }
        Ok(())
    }
}

fn not_raised(level: u32) -> Error {
    let why = format!(
        "nothing was changed: the cluster's log is at version {level}, and accepts changes from version {PREVIOUS} on, \
         which it reaches once all routers support it and respond"
    );
    Error::unavailable(codes::UPGRADE_UNDER_WAY, why)
        .help("start, upgrade or remove the routers that `conveyorctl cluster status` names, and try again")
}

/// The level that the log can be raised to, given each member's supported level (`None` if unreported).
pub(crate) fn next(now: u32, members: impl IntoIterator<Item = Option<u32>>) -> Option<u32> {
    let next = members.into_iter().min()??.min(NEWEST);
    (next > now).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_rises_once_everybody_knows_the_next_one() {
        assert_eq!(next(1, [Some(2), Some(2), Some(2)]), Some(2));
        assert_eq!(next(1, [Some(2), Some(1), Some(2)]), None);
        assert_eq!(next(1, [Some(2), None, Some(2)]), None, "who has not said may be old");
        assert_eq!(next(2, [Some(2), Some(2)]), None);
        assert_eq!(next(2, [Some(1), Some(2)]), None, "it never goes back");
        assert_eq!(next(1, [Some(9), Some(9)]), Some(NEWEST), "no further than this program knows");
        assert_eq!(next(1, []), None);
    }
}
