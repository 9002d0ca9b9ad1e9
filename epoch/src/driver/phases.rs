//! What the control loop says of its pipeline in the log.

use conveyor_model::log::{Command, Expected, Outcome, Phase, Refusal};
use conveyor_model::{Error, Result};

use super::Driver;
use crate::start;

/// Tries while somebody else changes the phase.
const TRIES: usize = 8;

impl Driver {
    /// Notes the phase; a log that does not answer is no reason to stop here.
    pub async fn set_phase(&self, phase: Phase, reason: &str) {
        self.note_phase(phase, reason, false).await;
    }

    /// Notes that the pipeline is paused for what went wrong, not because a person asked.
    pub async fn set_paused(&self, error: &Error) {
        self.note_phase(Phase::Paused, &error.to_string(), true).await;
    }

    /// Notes that a job has failed although all its rows are committed and published.
    pub async fn set_failed_at_end(&self, error: &Error) {
        self.note_phase(Phase::Failed, &error.to_string(), true).await;
    }

    async fn note_phase(&self, phase: Phase, reason: &str, by_engine: bool) {
        for _ in 0..TRIES {
            match self.try_note(phase, reason, by_engine).await {
                Ok(Outcome::Done) => return,
                // Somebody has asked for something in between: how it stands is looked at again.
                Ok(Outcome::Refused(Refusal::OtherPhase { .. })) => {}
                Ok(other) => return tracing::debug!(?phase, ?other, "the phase was not taken"),
                Err(error) => return tracing::warn!(?phase, %error, "the phase could not be noted"),
            }
        }
        tracing::warn!(?phase, "the phase could not be noted: it changes again and again");
    }

    /// Proposes the phase for what has run here, and for nothing else: a newer version of the plan may be current by now, which has not run, or
    /// the progress may be forgotten, so that it is to begin anew.
    async fn try_note(&self, phase: Phase, reason: &str, by_engine: bool) -> Result<Outcome> {
        let state = start::read(self.components.log.as_ref(), &self.plan.pipeline).await?;
        if state.incarnation == self.incarnation && state.phase == Phase::Pending {
            tracing::debug!(?phase, "it is to begin again, and its phase stays");
            return Ok(Outcome::Done);
        }
        let command = Command::SetPhase {
            pipeline: self.plan.pipeline.clone(),
            incarnation: self.incarnation,
            phase,
            reason: reason.to_owned(),
            // It ends so only once all is published.
            published: phase == Phase::Paused || by_engine,
            by_engine,
            expect: Expected { version: Some(self.plan_version), phase: Some(state.phase) },
            at_us: self.components.clock.wall_us(),
        };
        self.components.log.propose(command).await
    }
}
