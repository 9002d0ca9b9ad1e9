//! Features that are rejected while processes of an earlier release are in the cluster.

use std::time::Duration;

use conveyor_model::plan::Plan;
use conveyor_model::{Error, Result};
use tokio::time::Instant;

use super::Control;
use crate::codes;

/// How long a new cluster may take to determine the version that all its processes support.
const KNOWN_WITHIN: Duration = Duration::from_secs(5);
/// Polling interval during [`KNOWN_WITHIN`].
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Control {
    /// Waits briefly for the cluster to reach this version, and returns whether it did. A new cluster soon
    /// does; one with processes of an earlier release does not.
    pub(super) async fn wait_for_level(&self, version: u32) -> bool {
        let deadline = Instant::now() + KNOWN_WITHIN;
        while self.backend().level() < version && Instant::now() < deadline {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        self.backend().level() >= version
    }

    /// Rejects a plan with settings that a process of an earlier release would ignore.
    pub(super) async fn check_settings_supported(&self, plan: &Plan) -> Result<()> {
        // Plan formats and cluster versions share their numbering.
        if self.wait_for_level(plan.format).await {
            return Ok(());
        }
        let newer: Vec<String> =
            conveyor_planner::unsupported(plan, &self.0.registry, self.backend().level())
                .iter()
                .map(ToString::to_string)
                .collect();
        let why = format!("not all processes of this cluster support {}", newer.join(", "));
        Err(Error::unavailable(codes::UPGRADE_UNDER_WAY, why)
            .in_pipeline(&plan.pipeline)
            .help("upgrade them first: `conveyorctl cluster status` names them"))
    }
}
