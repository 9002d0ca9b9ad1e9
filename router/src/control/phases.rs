//! Pause, resume, drain, delete.

use std::time::Duration;

use conveyor_compile::start::Admitted;
use conveyor_epoch::open_files;
use conveyor_epoch::reset::one_time_source;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Command, Expected, Outcome, Phase, PipelineState, Refusal};
use conveyor_model::plan::Plan;
use conveyor_model::{Error, PipelineId, Result};

use super::objects::record;
use super::{Control, refused, stale};
use crate::codes;
use crate::control::Accept;

/// Attempts when a pipeline changes concurrently.
pub(super) const TRIES: usize = 8;
/// How long a deletion waits for a pipeline to drain.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(20);
/// Polling interval during [`PUBLISHED_WITHIN`].
const LOOK_EVERY: Duration = Duration::from_millis(50);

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

    async fn request_stop(&self, id: &PipelineId, cause: &StopCause, expect: Option<u64>) -> Result<()> {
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
            // Open files may have the only copy of many checkpoints. A drain that fails does not stop a forced deletion.
            if let Err(error) = self.publish_open_files(id, &StopCause::Deleting, expect).await {
                tracing::warn!(pipeline = %id, %error, "the rows of open files are discarded");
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

    /// Whether a sink of the pipeline keeps files open across checkpoints. A plan that cannot be read has none.
    async fn keeps_files_open(&self, id: &PipelineId) -> Result<bool> {
        let state = self.state(id).await?;
        let Ok(Some(plan)) = self.current_plan(&state).await else { return Ok(false) };
        Ok(plan.sinks().any(|(_, sink)| {
            let connector = self.0.registry.sinks.get(sink.connector.as_str());
            connector.is_some_and(|connector| connector.keeps_objects_open(&sink.config))
        }))
    }

    /// Publishes all acknowledged rows of a running pipeline whose sources cannot be read again, and returns its state afterwards.
    pub(super) async fn drain_for_reset(
        &self,
        plan: &Plan,
        state: PipelineState,
        accept: Accept,
    ) -> Result<PipelineState> {
        let (id, registry) = (&plan.pipeline, &self.0.registry);
        let runs = matches!(state.phase, Phase::Running | Phase::Draining | Phase::Degraded);
        // A standalone process drains before any change.
        if self.is_standalone()
            || !runs
            || plan.nodes.iter().all(|node| one_time_source(plan, node, registry).is_none())
        {
            return Ok(state);
        }
        let published = self.publish_all(id, &StopCause::Resetting, Some(state.version)).await;
        if accept.state_loss {
            if let Err(error) = published {
                tracing::warn!(pipeline = %id, %error, "the reset discards the rows that are not published");
            }
            return self.state(id).await;
        }
        published.map_err(|error| {
            error.help(
                "nothing was reset, as its source cannot be read again: fix the cause and repeat it; \
                 --accept-state-loss discards the rows that are not published",
            )
        })?;
        let drained = self.state(id).await?;
        crate::migration::check_reset(&self.0.store, registry, &drained, plan).await?;
        Ok(drained)
    }

    /// Publishes the open files of the stored plan `old` if the admitted plan would not. Returns whether it has drained the pipeline.
    pub(super) async fn close_files(
        &self,
        old: &Plan,
        next: &Admitted,
        state: &PipelineState,
    ) -> Result<bool> {
        let runs = matches!(state.phase, Phase::Running | Phase::Draining | Phase::Degraded);
        let has_rows = self.checks().must_close_files(state, old, next).await?;
        // A standalone process drains before any change. If its pipeline has failed, it has nothing to start one with.
        if self.is_standalone() {
            return if has_rows && !runs && !next.accept.state_loss {
                Err(open_files::refusal())
            } else {
                Ok(false)
            };
        }
        let may_get_rows =
            runs && !next.accept.reset && !open_files::affected(old, &next.plan, &self.0.registry).is_empty();
        if !has_rows && !may_get_rows {
            return Ok(false);
        }
        if let Err(error) =
            self.publish_open_files(&old.pipeline, &StopCause::ClosingFiles, Some(state.version)).await
            && !next.accept.state_loss
        {
            return Err(error.help(
                "the edit was not applied: fix the cause and repeat it; \
                 --accept-state-loss discards the rows of the open files",
            ));
        }
        Ok(true)
    }

    /// Like [`Self::publish_all`], but a stopped pipeline is started for it. Its sources then read nothing.
    async fn publish_open_files(
        &self,
        id: &PipelineId,
        cause: &StopCause,
        expect: Option<u64>,
    ) -> Result<()> {
        let decide = |state: &PipelineState| {
            let stands = matches!(state.phase, Phase::Failed | Phase::Paused) && !state.is_settled();
            Ok(stands.then(|| (Phase::Draining, cause.clone())))
        };
        self.change_phase(id, expect, decide).await?;
        self.publish_all(id, cause, expect).await
    }

    /// Drains a pipeline until all that it has committed is published.
    async fn publish_all(&self, id: &PipelineId, cause: &StopCause, expect: Option<u64>) -> Result<()> {
        let clock = &self.0.clock;
        let until_us = clock.monotonic_us() + PUBLISHED_WITHIN.as_micros() as u64;
        loop {
            let state = self.state(id).await?;
            if state.closing.is_none() && (state.committed.is_none() || state.is_settled()) {
                return Ok(());
            }
            let stands = matches!(state.phase, Phase::Failed | Phase::Paused);
            if stands || clock.monotonic_us() >= until_us {
                return Err(not_published(id, state));
            }
            match self.request_stop(id, cause, expect).await {
                // It has ended meanwhile; check again.
                Err(error) if error.code() == codes::NOT_RUNNING => {}
                done => done?,
            }
            tokio::time::sleep(LOOK_EVERY).await;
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

/// Why a pipeline is not deleted.
fn not_published(id: &PipelineId, state: PipelineState) -> Error {
    let phase = format!("{:?}", state.visible_phase()).to_lowercase();
    let why = format!("the pipeline is {phase}, and its last committed rows may not be in all targets yet");
    let error = Error::unavailable(codes::NOT_PUBLISHED, why).in_pipeline(id).help(
        "fix the cause, resume it, and delete it again; or force the deletion, which discards what the targets do not have yet",
    );
    match StopCause::of(&state) {
        StopCause::Unstated => error,
        cause => error.because(cause.to_string()),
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
