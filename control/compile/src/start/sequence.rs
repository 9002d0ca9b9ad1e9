//! The one sequence by which `run` and a server make a plan the current one: check it, stop what must stop, and build the log's commands.

use async_trait::async_trait;
use conveyor_model::log::{Command, Log, PipelineState};
use conveyor_model::manifest::Manifests as _;
use conveyor_model::plan::Plan;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::{Epoch, Error, Kind, PipelineId, Result};
use conveyor_planner::{Diagnostic, Objects};

use super::{Admitted, Caller, Checks};
use crate::migration::Accept;
use crate::{codes, instances, renamed};

/// How often a check is repeated because a running pipeline has overtaken it.
const RETRIES: usize = 3;

/// The parts of a start that depend on who runs the pipeline.
#[async_trait]
pub trait Host: Sync {
    /// The log that has the pipeline.
    fn log(&self) -> &dyn Log;

    /// Refuses a state that the caller does not expect, such as another version.
    fn check_state(&self, state: &PipelineState) -> Result<()>;

    /// Has the stored plan publish the open files that `next` could not continue. Returns whether that may have changed the state.
    async fn close_files(&self, stored: &Plan, next: &Admitted, state: &PipelineState) -> Result<bool>;

    /// Stops a running pipeline whose rows a reset would lose, and returns its state after that.
    async fn stop_for_reset(
        &self,
        stored: &Plan,
        state: PipelineState,
        accept: Accept,
    ) -> Result<PipelineState>;
}

/// A plan that has passed the checks.
#[derive(Debug)]
pub struct Checked {
    /// The state that it follows.
    pub state: PipelineState,
    /// The stored plan.
    pub old: Option<Plan>,
    /// The plan, and what the user has accepted.
    pub admitted: Admitted,
    /// The plan version of the last checkpoint. A reset works without that checkpoint, so its error waits until the version is needed.
    checkpoint_version: Result<Option<u64>>,
}

/// The commands that make a plan the current one.
#[derive(Debug)]
pub struct Commands {
    /// Comes first, if an unchanged plan starts from the beginning.
    pub reset: Option<Command>,
    /// Gives the pipeline the plan. A changed plan carries its reset, so the reset never holds for the targets of the earlier plan.
    pub put: Command,
    /// The plan's version after them.
    pub version: u64,
    /// The plan is the stored one.
    pub is_same_plan: bool,
}

/// Whether an error may be because the pipeline has deleted a checkpoint, or has started and so claimed its store, since its state was read.
pub fn may_be_outdated(error: &Error) -> bool {
    error.code() == codes::OBJECT_MISSING || error.kind() == Kind::Fenced
}

impl Checks<'_> {
    /// The state and the stored plan of the pipeline that is to get the plan `new`.
    ///
    /// # Errors
    /// If another log owns its store, or its plan is damaged and needed.
    pub async fn current(
        &self,
        log: &dyn Log,
        new: &Plan,
        accept: Accept,
    ) -> Result<(PipelineState, Option<Plan>)> {
        let mut retries = 0..RETRIES;
        let state = loop {
            let state = log.read(&new.pipeline).await?.unwrap_or_default();
            match conveyor_epoch::check_holder(self.store, &new.pipeline, &state).await {
                Err(error) if may_be_outdated(&error) && retries.next().is_some() => {}
                Err(error) => return Err(error.in_pipeline(&new.pipeline)),
                Ok(()) => break state,
            }
        };
        let old = self.store.plan_to_replace(state.plan.as_ref(), new, accept.reset).await?;
        Ok((state, old))
    }

    /// Checks that a plan can take over. Its only change is to publish open files, and only if `may_close_files`.
    ///
    /// # Errors
    /// Those of [`Checks::admit`] and of the host.
    pub async fn check_start(
        &self,
        host: &dyn Host,
        plan: &Plan,
        accept: Accept,
        mut may_close_files: bool,
    ) -> Result<Checked> {
        // Only under a server can the pipeline be running.
        let mut retries = 0..if self.caller == Caller::Server { RETRIES } else { 0 };
        loop {
            let (state, old) = self.current(host.log(), plan, accept).await?;
            host.check_state(&state)?;
            // It is read before any slow check, because a running pipeline soon deletes that checkpoint.
            let checkpoint_version = self.checkpoint_version(&plan.pipeline, &state).await;
            if checkpoint_version.as_ref().is_err_and(may_be_outdated) && retries.next().is_some() {
                continue;
            }
            let admitted = match self.admit(&state, old.as_ref(), plan.clone(), accept).await {
                Err(error) if may_be_outdated(&error) && retries.next().is_some() => continue,
                admitted => admitted?,
            };
            // Publishing commits a checkpoint, so the checks are repeated.
            if let Some(stored) = &old
                && std::mem::take(&mut may_close_files)
                && host.close_files(stored, &admitted, &state).await?
            {
                continue;
            }
            return Ok(Checked { state, old, admitted, checkpoint_version });
        }
    }

    /// Refuses a new pipeline that would repeat the rows of another, records the values of its instance, and returns the warnings about both.
    ///
    /// # Errors
    /// `rows-again` and `default-changed`, or those of the log and the store.
    pub async fn check_identity(
        &self,
        log: &dyn Log,
        objects: &Objects,
        plan: &Plan,
        accept: Accept,
    ) -> Result<Vec<Diagnostic>> {
        let known = (log, self.store);
        // Such a reset is expected to double nothing, but it would not replace the rows of an earlier name.
        let replaces = is_rebuild(plan) || plan.facts.reset_replaces;
        let warnings = if accept.state_loss || accept.reset && !replaces {
            renamed::warnings(&self.targets, Some(known), objects, plan).await
        } else {
            renamed::check(&self.targets, known, objects, plan).await?
        };
        instances::record(known, self.targets.registry, (objects, plan), accept.state_loss || accept.reset)
            .await?;
        Ok(warnings)
    }

    /// Clears the targets that a reset replaces, saves the last checkpoint before an edit, and stores the plan. The caller proposes the commands.
    ///
    /// # Errors
    /// Those of the targets, the store and the host.
    pub async fn commands(&self, host: &dyn Host, checked: Checked) -> Result<Commands> {
        let Checked { mut state, old, admitted, checkpoint_version } = checked;
        self.prepare(&state, &admitted).await?;
        self.save_before_edit(host.log(), &admitted).await?;
        if let Some(stored) = old.as_ref().filter(|_| admitted.accept.reset) {
            state = host.stop_for_reset(stored, state, admitted.accept).await?;
        }
        let reference = self.store.replace_plan(state.plan.as_ref(), &admitted.plan).await?;
        let is_same_plan = state.plan.as_ref() == Some(&reference);
        // Under a server, a reset also fences a start that has yet to commit.
        let resets = admitted.accept.reset && (self.caller == Caller::Server || state.committed.is_some());
        let pipeline = admitted.plan.pipeline.clone();
        let at_us = self.targets.clock.wall_us();
        let reset = (resets && is_same_plan).then(|| Command::Reset {
            pipeline: pipeline.clone(),
            expect: state.incarnation,
            expect_version: Some(state.version),
            at_us,
        });
        let put = Command::PutPlan {
            pipeline,
            plan: reference,
            expect_version: state.version,
            expect_epoch: expected_epoch(&state, checkpoint_version, &admitted)?,
            reset: resets && !is_same_plan,
            at_us,
        };
        Ok(Commands { reset, put, version: state.version + u64::from(!is_same_plan), is_same_plan })
    }

    async fn checkpoint_version(&self, id: &PipelineId, state: &PipelineState) -> Result<Option<u64>> {
        let Some(committed) = &state.committed else { return Ok(None) };
        Ok(Some(self.store.read(id, &committed.manifest).await?.plan_version))
    }
}

/// The committed epoch that determines what a new plan inherits: none, or one from an earlier version. Later epochs do not affect that.
fn expected_epoch(
    state: &PipelineState,
    checkpoint_version: Result<Option<u64>>,
    admitted: &Admitted,
) -> Result<Option<Epoch>> {
    if admitted.has_limited_reset() {
        return Ok(Some(state.committed.as_ref().map_or(Epoch(0), |last| last.epoch)));
    }
    if state.plan.is_none() || admitted.accept.reset {
        return Ok(None);
    }
    let Some(committed) = &state.committed else { return Ok(Some(Epoch(0))) };
    Ok((checkpoint_version? < Some(state.version)).then_some(committed.epoch))
}
