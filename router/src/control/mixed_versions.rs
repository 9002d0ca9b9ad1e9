//! What may be stored while processes of the previous release are in the cluster.

use std::time::Duration;

use conveyor_model::level::{NEWEST, PREVIOUS};
use conveyor_model::plan::Plan;
use conveyor_model::{Error, Result};
use conveyor_planner::NewSetting;
use tokio::time::Instant;

use super::Control;
use crate::codes;

/// How long a new cluster may take to determine the version that all its processes support.
const KNOWN_WITHIN: Duration = Duration::from_secs(5);
/// Polling interval during [`KNOWN_WITHIN`].
const LOOK_EVERY: Duration = Duration::from_millis(100);

impl Control {
    /// Gives a plan that is about to be stored a format that all processes can read.
    ///
    /// # Errors
    /// `upgrade-under-way` if one of them would ignore a setting of the plan, or if the log accepts no changes yet.
    pub(super) async fn set_stored_format(&self, plan: &mut Plan) -> Result<()> {
        self.backend().wait_until_writable().await?;
        let new_settings = conveyor_planner::new_settings(plan, &self.0.registry);
        if !new_settings.is_empty() {
            self.wait_for_newest_level().await;
        }
        plan.format = stored_format(plan.format, &new_settings, self.backend().level())
            .map_err(|error| error.in_pipeline(&plan.pipeline))?;
        Ok(())
    }

    /// Waits briefly. A new cluster soon reaches that level; one with processes of the previous release does not.
    async fn wait_for_newest_level(&self) {
        let deadline = Instant::now() + KNOWN_WITHIN;
        while self.backend().level() < NEWEST && Instant::now() < deadline {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// The format in which a cluster of this level stores a plan. One that was read in an older format keeps it.
fn stored_format(format: u32, new_settings: &[NewSetting], level: u32) -> Result<u32> {
    if level >= NEWEST {
        return Ok(format);
    }
    if new_settings.is_empty() {
        return Ok(format.min(PREVIOUS));
    }
    let names: Vec<String> = new_settings.iter().map(ToString::to_string).collect();
    let why = format!("not all processes of this cluster support {}", names.join(", "));
    Err(Error::unavailable(codes::UPGRADE_UNDER_WAY, why)
        .help("upgrade them first: `conveyorctl cluster status` names them"))
}

#[cfg(test)]
mod tests {
    use conveyor_model::Kind;

    use super::*;

    #[test]
    fn a_plan_is_stored_in_a_format_that_all_processes_read() {
        for (format, level, stored) in
            [(NEWEST, NEWEST, NEWEST), (NEWEST, PREVIOUS, PREVIOUS), (3, PREVIOUS, 3), (3, NEWEST, 3)]
        {
            assert_eq!(
                stored_format(format, &[], level).unwrap(),
                stored,
                "format {format} at level {level}"
            );
        }
    }

    #[test]
    fn a_new_setting_is_refused_until_all_processes_have_it() {
        let new_settings = [NewSetting { role: "sink", name: "out".into(), setting: "speed".into() }];
        assert_eq!(stored_format(NEWEST, &new_settings, NEWEST).unwrap(), NEWEST);
        let refused = stored_format(NEWEST, &new_settings, PREVIOUS).unwrap_err();
        assert_eq!((refused.kind(), refused.code()), (Kind::Unavailable, "upgrade-under-way"));
        assert!(refused.to_string().contains("`speed` of the sink out"), "{refused}");
    }
}
