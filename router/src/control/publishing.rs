//! Drains a pipeline so that it publishes its committed rows, before a deletion, a reset, an edit or a rollback would lose them.

use std::time::Duration;

use conveyor_api::status::PipelineStatus;
use conveyor_compile::start::Admitted;
use conveyor_epoch::open_files;
use conveyor_epoch::reset::one_time_source;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Phase, PipelineState};
use conveyor_model::plan::Plan;
use conveyor_model::{Error, PipelineId, Result};

use super::{Accept, Control};
use crate::codes;

/// How long a request waits for a pipeline to drain.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(20);
/// Polling interval during [`PUBLISHED_WITHIN`].
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long a drain without a fault may take, before a flag that accepts the loss discards its rows.
const HEALTHY_DRAIN: Duration = Duration::from_secs(600);

impl Control {
    /// Whether a sink of the pipeline keeps files open across checkpoints. A plan that cannot be read has none.
    pub(super) async fn keeps_files_open(&self, id: &PipelineId) -> Result<bool> {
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
                self.accept_loss(id, error).await?;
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
        {
            if !next.accept.state_loss {
                return Err(error.help(
                    "the edit was not applied: fix the cause and repeat it; \
                     --accept-state-loss discards the rows of the open files",
                ));
            }
            self.accept_loss(&old.pipeline, error).await?;
        }
        Ok(true)
    }

    /// Like [`Self::publish_all`], but a stopped pipeline is started for it. Its sources then read nothing.
    pub(super) async fn publish_open_files(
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
    pub(super) async fn publish_all(
        &self,
        id: &PipelineId,
        cause: &StopCause,
        expect: Option<u64>,
    ) -> Result<()> {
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

    /// Lets a request discard the rows that a drain has not published, unless that drain only needs more time.
    pub(super) async fn accept_loss(&self, id: &PipelineId, error: Error) -> Result<()> {
        let state = self.state(id).await?;
        let draining = state.history.iter().rev().take_while(|change| change.phase == Phase::Draining);
        let age_us = draining.last().map(|first| self.0.clock.wall_us().saturating_sub(first.at_us));
        if age_us.is_some_and(|age_us| age_us < HEALTHY_DRAIN.as_micros() as i64)
            && has_no_fault(&self.get(id).await?)
            // A client may retry for a long time before its task reports that.
            && let Ok(Some(plan)) = self.current_plan(&state).await
            && !self.checks().has_dead_target(&state, &plan).await
        {
            return Err(
                error.help("the pipeline is still publishing, and no row was discarded. Repeat this command")
            );
        }
        tracing::warn!(pipeline = %id, %error, "the rows that could not be published are discarded");
        Ok(())
    }
}

/// Whether the tasks of a pipeline run, and none has failed or waits for another system.
fn has_no_fault(status: &PipelineStatus) -> bool {
    !status.tasks.is_empty()
        && status.live.failures == 0
        && status.live.nodes.iter().all(|node| node.waits.is_none())
}

/// Why a pipeline is not deleted.
pub(super) fn not_published(id: &PipelineId, state: PipelineState) -> Error {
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
