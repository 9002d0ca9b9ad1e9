//! Records the pipeline's phase in the log.

use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Command, Expected, Outcome, Phase, Refusal};
use conveyor_model::{Error, Result};

use super::Driver;
use crate::start;

/// Attempts when the phase is changed concurrently.
const TRIES: usize = 8;

impl Driver {
    /// Records the phase. Best effort: an unavailable log does not stop the pipeline.
    pub async fn record_phase(&self, phase: Phase, cause: &StopCause) {
        self.note_phase(phase, cause, false).await;
    }

    /// As [`Driver::record_phase`], with the cause as text.
    pub async fn set_phase(&self, phase: Phase, reason: &str) {
        self.record_phase(phase, &StopCause::from_reason(reason)).await;
    }

    /// Records that the pipeline is paused because of an error, rather than by a user.
    pub async fn set_paused(&self, error: &Error) {
        self.note_phase(Phase::Paused, &StopCause::from(error), true).await;
    }

    /// The error of a finished rebuild that has not replaced its output.
    pub fn rebuild_failure(&self) -> Option<Error> {
        crate::rebuild::failure(&self.plan, |node| self.totals.get(node).copied().unwrap_or_default())
    }

    /// The error of a finished job in which too many rows of a step have failed.
    pub fn step_ratio_failure(&self) -> Option<Error> {
        crate::step_ratio::failure(&self.plan, self.run.as_ref()?)
    }

    /// Records that a job failed although all its rows are committed and published.
    pub async fn set_failed_at_end(&self, error: &Error) {
        self.note_phase(Phase::Failed, &StopCause::from(error), true).await;
    }

    async fn note_phase(&self, phase: Phase, cause: &StopCause, by_engine: bool) {
        for _ in 0..TRIES {
            match self.try_note(phase, cause, by_engine).await {
                Ok(Outcome::Done) => return,
                // The phase changed concurrently; read it again.
                Ok(Outcome::Refused(Refusal::OtherPhase { .. })) => {}
                Ok(other) => return tracing::debug!(?phase, ?other, "the phase change was rejected"),
                Err(error) => return tracing::warn!(?phase, %error, "the phase could not be recorded"),
            }
        }
        tracing::warn!(?phase, "the phase could not be recorded: it keeps changing");
    }

    /// Proposes the phase only for the run that happened here. By now a newer plan version that has not run
    /// may be current, or the pipeline may have been reset.
    async fn try_note(&self, phase: Phase, cause: &StopCause, by_engine: bool) -> Result<Outcome> {
        let state = start::read(self.components.log.as_ref(), &self.plan.pipeline).await?;
        if state.incarnation == self.incarnation && state.phase == Phase::Pending {
            tracing::debug!(?phase, "the pipeline is due to restart, so its phase is unchanged");
            return Ok(Outcome::Done);
        }
        if phase == Phase::Degraded && state.phase == Phase::Draining {
            // Only this phase records that a user asked for a pause.
            return Ok(Outcome::Done);
        }
        let command = Command::SetPhase {
            pipeline: self.plan.pipeline.clone(),
            incarnation: self.incarnation,
            phase,
            reason: cause.to_string(),
            // These endings happen only after everything is published.
            published: phase == Phase::Paused || by_engine,
            by_engine,
            expect: Expected { version: Some(self.plan_version), phase: Some(state.phase) },
            at_us: self.components.clock.wall_us(),
        };
        self.components.log.propose(command).await
    }
}
