//! Open windows: what the last commit says about them, the final drain that closes them, and the check before a deletion.

use conveyor_api::windows::StepWindows;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Command, Expected, Phase, PipelineState};
use conveyor_model::manifest::Manifests as _;
use conveyor_model::{Error, Kind, PipelineId, Result};

use super::Control;
use crate::codes;

impl Control {
    /// Drains a pipeline, closes its open windows and pauses it. A paused or failed pipeline starts once more for that.
    ///
    /// # Errors
    /// As [`Control::drain`], and those of the store.
    pub async fn drain_final(&self, id: &PipelineId, by: &str, expect: Option<u64>) -> Result<()> {
        if !self.check_final_drain(id).await? {
            return self.drain(id, by, expect).await;
        }
        self.change_state(id, expect, |state| {
            Ok((state.closing.is_none() && state.phase != Phase::Finished).then(|| Command::DrainFinal {
                pipeline: id.clone(),
                incarnation: state.incarnation,
                reason: StopCause::FinalDrainBy(by.to_owned()).to_string(),
                expect: Expected { version: expect, phase: Some(state.phase) },
                at_us: self.0.clock.wall_us(),
            }))
        })
        .await
    }

    /// Fails if [`Control::drain_final`] would be refused now. Returns whether there may be windows to close.
    pub(crate) async fn check_final_drain(&self, id: &PipelineId) -> Result<bool> {
        self.check_manager(id).await?;
        let state = self.state(id).await?;
        let is_stopped = matches!(state.phase, Phase::Paused | Phase::Failed | Phase::Finished);
        let plan = self.plan_of(id, None).await?;
        if !StepWindows::are_possible(&plan)
            || is_stopped && self.windows(id, &state).await?.iter().all(|step| step.open == 0)
        {
            return self.check_pause(id).await.map(|()| false);
        }
        Ok(true)
    }

    /// Fails with `windows-open` if the last commit has any, unless a final drain is closing them.
    pub(crate) async fn check_windows_closed(&self, id: &PipelineId) -> Result<()> {
        let Some(state) = self.log().read(id).await?.filter(|state| state.closing.is_none()) else {
            return Ok(());
        };
        let steps = match self.windows(id, &state).await {
            // Nothing can be closed without the plan or the epoch.
            Err(error) if error.kind() == Kind::Corrupt => return Ok(()),
            read => read?,
        };
        let open: Vec<_> = steps.iter().filter(|step| step.open > 0).map(ToString::to_string).collect();
        if open.is_empty() {
            return Ok(());
        }
        Err(Error::bad_input(codes::WINDOWS_OPEN, "deleting the pipeline would lose the rows in its open windows")
            .in_pipeline(id)
            .because(open.join(". "))
            .help(format!(
                "write their results with `conveyorctl drain {id} --final` and delete it again, or discard them with `--force`. \
                 That flag also discards committed rows that a target has not taken"
            )))
    }

    /// The state of each `aggregate`, `top` and `join` at the last commit.
    pub(super) async fn windows(&self, id: &PipelineId, state: &PipelineState) -> Result<Vec<StepWindows>> {
        let Some(committed) = &state.committed else { return Ok(Vec::new()) };
        let Some(plan) = self.current_plan(state).await?.filter(StepWindows::are_possible) else {
            return Ok(Vec::new());
        };
        Ok(StepWindows::all(&plan, &self.0.store.read(id, &committed.manifest).await?))
    }
}
