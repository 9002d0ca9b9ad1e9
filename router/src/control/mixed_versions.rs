//! What a cluster does not take while processes of an earlier release are in it.

use std::time::Duration;

use conveyor_model::plan::Plan;
use conveyor_model::{Error, Kind, Result, level};
use tokio::time::Instant;

use super::Control;

/// How long a new cluster may take to find out which version all its processes know, and how often that is looked at.
const KNOWN_WITHIN: Duration = Duration::from_secs(5);
/// See [`KNOWN_WITHIN`].
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Control {
    /// Waits until the cluster has this version, which it soon has if it is new, and not while processes of an earlier release take part.
    /// Returns whether it has.
    pub(super) async fn wait_for_level(&self, version: u32) -> bool {
        let deadline = Instant::now() + KNOWN_WITHIN;
        while self.log().level() < version && Instant::now() < deadline {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        self.log().level() >= version
    }

    /// Refuses a plan with settings that a process of an earlier release would pass over.
    pub(super) async fn check_settings_supported(&self, plan: &Plan) -> Result<()> {
        // The versions of plans are counted as those of clusters are.
        if self.wait_for_level(plan.format.min(level::NEWEST)).await {
            return Ok(());
        }
        let newer: Vec<String> =
            conveyor_planner::newer(plan, &self.0.registry).iter().map(ToString::to_string).collect();
        let why = format!("not all processes of this cluster know {}", newer.join(", "));
        Err(Error::new(Kind::Unavailable, "upgrade-under-way", why)
            .in_pipeline(&plan.pipeline)
            .help("upgrade them first: `conveyorctl cluster status` names them"))
    }
}
