//! Starts and drains the pipelines of a standalone process as its log demands, and changes their plans between attempts.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use conveyor_compile::start::savepoint;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Phase, PipelineState};
use conveyor_model::plan::{NodeInput, Plan};
use conveyor_model::{Error, PipelineId, Result};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::not_a_cluster;
use crate::control::{Accept, Backend, Control};
use crate::monitor::Monitor;
use crate::reconcile::wants_run;
use crate::{codes, migration};

/// How long an edit waits for a drain before it stops the pipeline. The edit may be the fix for a sink that never drains.
const DRAIN_WITHIN: Duration = Duration::from_secs(20);

/// One run of a pipeline's tasks.
#[derive(Debug, Clone)]
pub struct Attempt {
    /// The plan to run.
    pub plan: Arc<Plan>,
    /// Its version.
    pub version: u64,
    /// Requests a last commit.
    pub drain: CancellationToken,
    /// Requests an immediate end.
    pub stop: CancellationToken,
}

/// The state of one pipeline.
#[derive(Default)]
pub(crate) struct Slot {
    /// Signals that an operation has changed its state in the log.
    pub(super) changed: Arc<Notify>,
    pub(super) monitor: Mutex<Monitor>,
    /// Held by an attempt, or by a change of the plan.
    turn: tokio::sync::Mutex<()>,
    /// Held by an edit, from its drain to the restart.
    editing: tokio::sync::Mutex<()>,
    attempt: Mutex<Option<Attempt>>,
    has_read_stdin: AtomicBool,
}

impl Slot {
    /// The attempt that is running.
    pub(super) fn attempt(&self) -> Option<Attempt> {
        self.attempt.lock().clone()
    }

    /// A source of standard input reads ahead, and a second attempt would miss those bytes.
    pub(super) fn check_restartable(&self) -> Result<()> {
        if self.has_read_stdin.load(Relaxed) {
            return Err(not_a_cluster("cannot pause or change a pipeline that reads standard input"));
        }
        Ok(())
    }
}

impl Control {
    /// Runs a pipeline now, and again whenever it is resumed or edited, until `drain` is cancelled. Returns the last result.
    ///
    /// # Errors
    /// Those of the last attempt, the log and the store.
    ///
    /// # Panics
    /// Unless this is [`Control::standalone`].
    pub async fn supervise<T>(
        &self,
        id: &PipelineId,
        (drain, stop): (&CancellationToken, &CancellationToken),
        run: impl AsyncFn(Attempt) -> Result<T>,
    ) -> Result<T> {
        let slot = self.slot(id)?;
        // An earlier process may have ended with a drain.
        self.restart_if(id, |state| matches!(state.phase, Phase::Draining | Phase::Paused)).await?;
        let mut last = None;
        loop {
            let turn = slot.turn.lock().await;
            if let Some(last) = last.take_if(|_| drain.is_cancelled()) {
                return last;
            }
            let state = self.known_of(id).await?;
            if last.is_none() || wants_run(&state) {
                let plan = Arc::new(self.plan_of(id, Some(state.version)).await?);
                let attempt = Attempt {
                    plan,
                    version: state.version,
                    drain: drain.child_token(),
                    stop: stop.child_token(),
                };
                *slot.attempt.lock() = Some(attempt.clone());
                slot.has_read_stdin.store(self.reads_stdin(&attempt.plan), Relaxed);
                // Cancel-safe: only the watcher is dropped, and it never ends.
                let ended = tokio::select! {
                    ended = run(attempt.clone()) => ended,
                    never = self.drain_on_request(id, slot, &attempt) => match never {},
                };
                *slot.attempt.lock() = None;
                if let Err(error) = &ended {
                    self.record_failure(id, error).await;
                }
                last = Some(ended);
            }
            drop(turn);
            // The watcher may have taken the signal of a resume that came as the attempt ended.
            let state = self.known_of(id).await?;
            let is_due = state.phase == Phase::Pending || state.closing.is_some();
            if !is_due || slot.check_restartable().is_err() {
                drain.run_until_cancelled(slot.changed.notified()).await;
            }
        }
    }

    /// Like [`Control::put`], between a drain and a restart, so that no sink gets rows twice. It continues if the caller goes away.
    pub(crate) async fn put_drained(&self, plan: Plan, expect: u64, accept: Accept) -> Result<u64> {
        let control = self.clone();
        let edit = tokio::spawn(async move { control.edit(plan, expect, accept).await });
        edit.await
            .map_err(|e| Error::unavailable(codes::BUSY_PIPELINE, "the edit was interrupted").because(e))?
    }

    async fn edit(&self, plan: Plan, expect: u64, accept: Accept) -> Result<u64> {
        let id = &plan.pipeline.clone();
        let _editing = self.slot(id)?.editing.lock().await;
        self.put_plan(plan.clone(), expect, accept, true).await?;
        if !accept.reset
            && migration::fingerprint(&plan)? == migration::fingerprint(&self.plan_of(id, None).await?)?
        {
            return self.put_plan(plan, expect, accept, false).await;
        }
        self.while_stopped(id, self.put_plan(plan, expect, accept, false)).await
    }

    /// Drains a pipeline, makes a change, and starts it again if it was running.
    pub(crate) async fn while_stopped<T>(
        &self,
        id: &PipelineId,
        change: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let slot = self.slot(id)?;
        let runs =
            |state: &PipelineState| matches!(state.phase, Phase::Pending | Phase::Running | Phase::Degraded);
        let ran = runs(&self.known_of(id).await?);
        self.change_phase(id, None, |state| Ok(runs(state).then_some((Phase::Draining, StopCause::Editing))))
            .await?;
        let _turn = loop {
            match tokio::time::timeout(DRAIN_WITHIN, slot.turn.lock()).await {
                Ok(turn) => break turn,
                Err(_) => slot.attempt().iter().for_each(|attempt| attempt.stop.cancel()),
            }
        };
        let changed = change.await;
        self.restart_if(id, |state| ran && matches!(state.phase, Phase::Draining | Phase::Paused)).await?;
        changed
    }

    async fn restart_if(&self, id: &PipelineId, due: impl Fn(&PipelineState) -> bool + Sync) -> Result<()> {
        // A final drain is completed instead.
        let due = |state: &PipelineState| {
            state.closing.is_none() && savepoint::check_complete(id, state).is_ok() && due(state)
        };
        self.change_phase(id, None, |state| Ok(due(state).then_some((Phase::Pending, StopCause::Restarting))))
            .await
    }

    async fn drain_on_request(&self, id: &PipelineId, slot: &Slot, attempt: &Attempt) -> Infallible {
        loop {
            if self.known_of(id).await.is_ok_and(|state| state.phase == Phase::Draining) {
                attempt.drain.cancel();
            }
            slot.changed.notified().await;
        }
    }

    /// Marks a supervised pipeline as failed, for a cause from before or after its tasks. The engine records the others.
    pub async fn record_failure(&self, id: &PipelineId, error: &Error) {
        let failed = |state: &PipelineState| {
            Ok((wants_run(state) || state.phase == Phase::Finished)
                .then(|| (Phase::Failed, StopCause::from(error))))
        };
        if let Err(cause) = self.change_phase(id, None, failed).await {
            tracing::warn!(pipeline = %id, %cause, "the failure could not be recorded");
            // The pipeline may still be pending, and is then tried again.
            tokio::time::sleep(crate::monitor::INTERVAL).await;
        }
    }

    fn reads_stdin(&self, plan: &Plan) -> bool {
        plan.nodes.iter().any(|node| match &node.input {
            NodeInput::Source(source) => self
                .connectors()
                .sources
                .get(source.connector.as_str())
                .is_some_and(|c| c.capabilities().reads_stdin),
            NodeInput::Edges => false,
        })
    }

    fn slot(&self, id: &PipelineId) -> Result<&Slot> {
        let Backend::Standalone(own) = self.backend() else {
            panic!("a cluster's leader runs its pipelines")
        };
        own.slot(id)
    }
}
