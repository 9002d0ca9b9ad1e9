//! Pause, resume, drain, delete.

use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Command, Expected, Outcome, Phase, PipelineState, Refusal};
use conveyor_model::{Error, PipelineId, Result};

use super::objects::record;
use super::publishing::not_published;
use super::{Control, refused, stale};
use crate::codes;

/// Attempts when a pipeline changes concurrently.
pub(super) const TRIES: usize = 8;

impl Control {
    /// Pauses a pipeline: its sources stop, what they have read is committed and published, then nothing runs.
    ///
    /// # Errors
    /// `unknown-pipeline`; `stale-plan` if another version than `expect` is current then; `not-running` if it has failed or
    /// finished; those of the log.
    pub async fn pause(&self, id: &PipelineId, by: &str, expect: Option<u64>) -> Result<()> {
        self.request_stop(id, &StopCause::PausedBy(by.to_owned()), expect).await
    }

    /// Like `pause`, for a temporary stop such as before an upgrade.
    pub async fn drain(&self, id: &PipelineId, by: &str, expect: Option<u64>) -> Result<()> {
        self.request_stop(id, &StopCause::DrainedBy(by.to_owned()), expect).await
    }

    pub(super) async fn request_stop(
        &self,
        id: &PipelineId,
        cause: &StopCause,
        expect: Option<u64>,
    ) -> Result<()> {
        self.check_manager(id).await?;
        self.change_phase(id, expect, |state| {
            Ok(can_stop(id, state)?.then(|| (Phase::Draining, cause.clone())))
        })
        .await
    }

    /// Whether [`Control::pause`] and [`Control::drain`] would be refused now.
    ///
    /// # Errors
    /// As theirs.
    pub async fn check_pause(&self, id: &PipelineId) -> Result<()> {
        self.check_manager(id).await?;
        can_stop(id, &self.state(id).await?).map(drop)
    }

    /// Whether [`Control::resume`] would be refused now.
    ///
    /// # Errors
    /// As its own.
    pub async fn check_resume(&self, id: &PipelineId) -> Result<()> {
        self.claim(&*self.stored().await?, &record::key(id))?;
        can_resume(id, &self.state(id).await?)?;
        self.check_targets(id).await
    }

    /// Refuses to resume into a target that lacks published rows.
    async fn check_targets(&self, id: &PipelineId) -> Result<()> {
        let state = self.state(id).await?;
        // The start reports a plan that cannot be read.
        match (can_resume(id, &state), self.current_plan(&state).await) {
            (Ok(true), Ok(Some(plan))) => self.checks().resume(&state, &plan).await,
            _ => Ok(()),
        }
    }

    /// Resumes a paused, failed or finished pipeline.
    ///
    /// # Errors
    /// `unknown-pipeline`; `stale-plan` if the current version is not `expect`; `still-draining` if it is
    /// about to pause; `output-gone` if a target is an older copy; or the log's error.
    pub async fn resume(&self, id: &PipelineId, by: &str, expect: Option<u64>) -> Result<()> {
        let decide = |state: &PipelineState| {
            Ok(can_resume(id, state)?.then(|| (Phase::Pending, StopCause::ResumedBy(by.to_owned()))))
        };
        self.check_targets(id).await?;
        if self.requester().once.is_empty() {
            self.check_manager(id).await?;
            return self.change_phase(id, expect, decide).await;
        }
        let owned = record::key(id);
        self.change_phase_with(id, expect, |stored| self.claim(stored, &owned).map(Vec::from_iter), decide)
            .await
    }

    /// Deletes a pipeline after draining it until everything committed is published. With `force`, it is drained only to publish open
    /// files, and open windows and unpublished rows are lost. Published output stays, and the pipeline's numbers are never reused.
    ///
    /// # Errors
    /// `unknown-pipeline`; `stale-plan` if the current version is not `expect`; `not-published` if it cannot
    /// be drained in time; `windows-open`; or the log's error.
    pub async fn delete(&self, id: &PipelineId, expect: Option<u64>, force: bool) -> Result<()> {
        if self.is_standalone() {
            return Err(crate::standalone::not_a_cluster("cannot delete a pipeline").in_pipeline(id));
        }
        self.check_manager(id).await?;
        if expect.is_none_or(|version| version == 0) && self.delete_unplanned(id).await? {
            return Ok(());
        }
        if !force {
            // Before the drain, so that a refusal leaves it running, and after it, since its last rows may open one.
            self.check_windows_closed(id).await?;
            self.publish_all(id, &StopCause::Deleting, expect).await?;
            self.check_windows_closed(id).await?;
        } else if self.keeps_files_open(id).await? {
            // Open files may have the only copy of many checkpoints.
            if let Err(error) = self.publish_open_files(id, &StopCause::Deleting, expect).await {
                self.accept_loss(id, error).await?;
            }
        }
        let state = self.state(id).await?;
        let expect_version = expect.unwrap_or(state.version);
        let command = Command::DeletePipeline { pipeline: id.clone(), expect_version, published: !force };
        match self.propose_without_record(command).await? {
            Outcome::Done => Ok(()),
            // It was resumed concurrently.
            Outcome::Refused(Refusal::Unpublished(_)) => Err(not_published(id, self.state(id).await?)),
            other => Err(refused(id, "the deletion", &other)),
        }
    }

    /// Checks what a caller has seen against what is current.
    ///
    /// # Errors
    /// `unknown-pipeline`, `stale-plan`.
    pub async fn check_version(&self, id: &PipelineId, expect: u64) -> Result<()> {
        let current = self.state(id).await?.version;
        if current == expect { Ok(()) } else { Err(stale(expect, current).in_pipeline(id)) }
    }

    /// Sets the phase that `decide` derives from the current state, retrying on concurrent changes. The log
    /// checks the `expect`ed plan version atomically with the change.
    pub(crate) async fn change_phase(
        &self,
        id: &PipelineId,
        expect: Option<u64>,
        decide: impl Fn(&PipelineState) -> Result<Option<(Phase, StopCause)>> + Send,
    ) -> Result<()> {
        self.change_state(id, expect, move |state| {
            Ok(decide(state)?.map(|next| self.phase_command(id, state, expect, next)))
        })
        .await
    }

    /// As [`Control::change_phase`], with any command that is conditional on the incarnation and the phase.
    pub(super) async fn change_state(
        &self,
        id: &PipelineId,
        expect: Option<u64>,
        decide: impl Fn(&PipelineState) -> Result<Option<Command>> + Send,
    ) -> Result<()> {
        for _ in 0..TRIES {
            let state = self.state(id).await?;
            if let Some(expect) = expect.filter(|expect| *expect != state.version) {
                return Err(stale(expect, state.version).in_pipeline(id));
            }
            let Some(command) = decide(&state)? else { return Ok(()) };
            match self.propose(command).await? {
                Outcome::Done => return Ok(()),
                // It has restarted or changed phase; check again.
                Outcome::Refused(Refusal::Fenced { .. } | Refusal::OtherPhase { .. }) => {}
                other => return Err(refused(id, "the phase", &other)),
            }
        }
        Err(Error::runtime(codes::BUSY_PIPELINE, "the pipeline keeps changing").in_pipeline(id))
    }

    /// The command that sets a phase and its reason, provided that `state` is still current.
    pub(super) fn phase_command(
        &self,
        id: &PipelineId,
        state: &PipelineState,
        expect: Option<u64>,
        (phase, cause): (Phase, StopCause),
    ) -> Command {
        Command::SetPhase {
            pipeline: id.clone(),
            incarnation: state.incarnation,
            phase,
            reason: cause.to_string(),
            published: false,
            by_engine: false,
            expect: Expected { version: expect, phase: Some(state.phase) },
            at_us: self.0.clock.wall_us(),
        }
    }
}

/// Whether there is something to stop.
fn can_stop(id: &PipelineId, state: &PipelineState) -> Result<bool> {
    match state.phase {
        // Its sources have ended; what is left of it ends by itself.
        Phase::Finished if !state.is_settled() => Ok(false),
        Phase::Pending | Phase::Running | Phase::Degraded => Ok(true),
        Phase::Draining | Phase::Paused => Ok(false),
        Phase::Failed | Phase::Finished => {
            let phase = if state.phase == Phase::Failed { "failed" } else { "finished" };
            let why = format!("the pipeline has {phase}: nothing is running");
            Err(Error::bad_input(codes::NOT_RUNNING, why).in_pipeline(id))
        }
    }
}

/// Whether there is something to start.
fn can_resume(id: &PipelineId, state: &PipelineState) -> Result<bool> {
    match state.visible_phase() {
        Phase::Paused | Phase::Failed | Phase::Finished => Ok(true),
        Phase::Pending | Phase::Running | Phase::Degraded => Ok(false),
        Phase::Draining => {
            Err(Error::bad_input(codes::STILL_DRAINING, "the pipeline is still being drained")
                .in_pipeline(id)
                .help("wait until it is paused"))
        }
    }
}
