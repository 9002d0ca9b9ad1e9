//! Savepoints, and the state that a deleted pipeline leaves.

use conveyor_api::client::ChangeOptions;
use conveyor_api::savepoints::{RewindBody, Rewound, SavepointInfo};
use conveyor_compile::start::savepoint::{self, Restore};
use conveyor_epoch::open_files;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Outcome, Phase, PipelineState, Refusal};
use conveyor_model::plan::Plan;
use conveyor_model::{Error, PipelineId, Result};
use conveyor_planner::Document;

use super::objects::{Planned, record};
use super::phases::TRIES;
use super::plans::Accept;
use super::{Apply, Control, owners, refused, stale, unknown};
use crate::codes;
use crate::manifests::{Failure, Selection};
use crate::standalone::not_a_cluster;

impl Control {
    /// The state of a pipeline that may have been deleted, if it has the expected version.
    async fn state_or_deleted(&self, id: &PipelineId, expect: Option<u64>) -> Result<PipelineState> {
        let state = self.log().read(id).await?.ok_or_else(|| unknown(id))?;
        match expect.filter(|expect| *expect != state.version) {
            Some(expect) => Err(stale(expect, state.version).in_pipeline(id)),
            None => Ok(state),
        }
    }

    pub(crate) async fn savepoints(&self, id: &PipelineId) -> Result<Vec<SavepointInfo>> {
        self.state_or_deleted(id, None).await?;
        Ok(self
            .0
            .store
            .savepoints(id)
            .await?
            .iter()
            .map(|one| SavepointInfo::of(&one.name, &one.manifest))
            .collect())
    }

    pub(crate) async fn create_savepoint(
        &self,
        id: &PipelineId,
        name: Option<&str>,
        options: ChangeOptions,
    ) -> Result<SavepointInfo> {
        self.state_or_deleted(id, options.if_version).await?;
        let checked = savepoint::create(self.log(), &self.0.store, id, name, true).await?;
        self.backend().wait_until_writable().await?;
        if options.validate_only {
            Ok(checked)
        } else {
            savepoint::create(self.log(), &self.0.store, id, name, false).await
        }
    }

    pub(crate) async fn delete_savepoint(
        &self,
        id: &PipelineId,
        name: &str,
        options: ChangeOptions,
    ) -> Result<()> {
        self.state_or_deleted(id, options.if_version).await?;
        self.0.store.savepoint(id, name).await?;
        if options.validate_only { Ok(()) } else { self.0.store.delete_savepoint(id, name).await }
    }

    pub(crate) async fn purge_state(&self, id: &PipelineId, options: ChangeOptions) -> Result<()> {
        let state = self.state_or_deleted(id, options.if_version).await?;
        if state.plan.is_some() {
            return Err(Error::fenced(codes::OBJECT_IN_USE, "the pipeline still uses its state")
                .in_pipeline(id)
                .help("delete the pipeline first"));
        }
        conveyor_epoch::check_holder(self.0.store.as_ref(), id, &state).await?;
        if options.validate_only { Ok(()) } else { self.checks().purge(id, &state).await }
    }

    /// The plan of one pipeline of these manifests.
    pub(crate) async fn plan_for_rewind(
        &self,
        id: &PipelineId,
        documents: Vec<Document>,
    ) -> Result<Plan, Failure> {
        let selection = Selection {
            pipeline: Some(id.name.clone()),
            namespace: Some(id.namespace.clone()),
            look_outside: true,
            ..Selection::default()
        };
        let all = self.preview(&Apply { documents, selection, ..Apply::default() }).await?;
        match all.into_iter().find(|one| one.id == *id).ok_or_else(|| unknown(id))?.planned {
            Planned::Ready(proposal) => Ok(proposal.plan),
            Planned::Waits(waits) => Err(Error::bad_input(codes::PIPELINE_WAITS, waits.reason)
                .in_pipeline(id)
                .help("repeat it once the pipeline can be planned")
                .into()),
        }
    }

    /// Lets a pipeline continue from a savepoint. It then no longer follows stored objects. This continues if the caller goes away.
    pub(crate) async fn rewind(
        self,
        id: PipelineId,
        mut plan: Option<Plan>,
        request: RewindBody,
        by: String,
        options: ChangeOptions,
    ) -> Result<Rewound> {
        // No manager sets positions, and they change nothing that it manages.
        if request.positions.is_none() {
            self.check_manager(&id).await?;
        }
        let current = self.plan_version(&id).await?;
        if let Some(expect) = options.if_version.filter(|expect| *expect != current) {
            return Err(stale(expect, current).in_pipeline(&id));
        }
        match &mut plan {
            Some(plan) => self.set_stored_format(plan).await?,
            None => self.backend().wait_until_writable().await?,
        }
        if let Some(mut report) = self.checks().repeated_restore(self.log(), &id, &request).await? {
            // Changed input may give the same manifest a new plan.
            if let Some(plan) = plan.filter(|_| !options.validate_only) {
                report.version = self.edit_restored(plan, current, &request).await?;
                if report.version != current {
                    self.record_version(&id, report.version, Some(&by), request.manifest).await;
                }
            }
            return Ok(report);
        }
        let checked = self.checks().restore(self.log(), &id, plan.clone(), &request).await?;
        if let Some(isolation) = &self.0.isolation {
            let mut plans = [&checked.plan].into_iter().chain(&checked.edit);
            plans.try_for_each(|plan| isolation.check_plan(plan, &self.0.registry))?;
        }
        // A standalone process cannot start a pipeline only to publish its open files.
        if checked.edit.is_some() && self.is_standalone() {
            return Err(open_files::refusal()
                .in_pipeline(&id)
                .help("stop the process, and use `run --from-savepoint`, which publishes them first"));
        }
        if options.validate_only {
            return Ok(checked.report);
        }
        let work = tokio::spawn(async move {
            let (origin, version) = checked.origin();
            let manifest = request.manifest.clone().or(self
                .manifest(origin, Some(version))
                .await
                .ok()
                .and_then(|old| old.manifest));
            let edit = checked.edit.clone();
            let restoring = self.restore_savepoint(checked, plan, &request);
            let mut report = if self.is_standalone() {
                self.while_stopped(&id, restoring).await?
            } else {
                restoring.await?
            };
            if let Some(edit) = edit {
                report.version = self.edit_restored(edit, report.version, &request).await?;
            }
            if request.positions.is_none() {
                self.record_version(&id, report.version, Some(&by), manifest).await;
            }
            Ok(report)
        });
        work.await
            .map_err(|e| Error::unavailable(codes::BUSY_PIPELINE, "the restore was interrupted").because(e))?
    }

    /// Applies a plan as a part of the last restore, and returns its version.
    async fn edit_restored(&self, plan: Plan, current: u64, request: &RewindBody) -> Result<u64> {
        let id = plan.pipeline.clone();
        let accept = Accept { state_loss: request.accept_state_loss, reset: false };
        let version = self.put(plan, current, accept, false).await?;
        self.0.store.extend_restore(&id, version).await.map(|()| version)
    }

    async fn restore_savepoint(
        &self,
        mut restore: Restore,
        plan: Option<Plan>,
        request: &RewindBody,
    ) -> Result<Rewound> {
        let id = &restore.plan.pipeline.clone();
        let checks = self.checks();
        // It has drained the pipeline if that was running.
        if self.is_standalone() {
            let idle = not_a_cluster("cannot publish the rows of a stopped pipeline until it is resumed");
            let restore = restore.after_drain(&checks, self.log(), plan, request, Err(idle)).await?;
            return restore.apply(&checks, self.log()).await.map(|()| restore.report);
        }
        for _ in 0..TRIES {
            restore = self.drain_for_rollback(restore, plan.clone(), request).await?;
            let stored = self.stored().await?;
            let writes = owners::delete(&stored, record::key(id)).filter(|_| request.positions.is_none());
            match self.write_stored(&stored, Vec::from_iter(writes), restore.begin(&checks).await?).await? {
                None => {}
                // It has restarted or committed since the checks.
                Some(Outcome::Refused(Refusal::Fenced { .. } | Refusal::NotPending { .. })) => {
                    restore = restore.checked_again(&checks, self.log(), plan.clone(), request).await?
                }
                Some(other @ Outcome::Refused(_)) => return Err(refused(id, "the restore", &other)),
                Some(_) => return restore.finish(&checks, self.log()).await.map(|()| restore.report),
            }
        }
        Err(Error::runtime(codes::BUSY_PIPELINE, "the pipeline keeps changing")
            .in_pipeline(id)
            .help("pause it first"))
    }

    /// Publishes what a rollback would discard, and checks the rollback again. A refusal does not leave a pipeline paused that was not.
    async fn drain_for_rollback(
        &self,
        restore: Restore,
        plan: Option<Plan>,
        request: &RewindBody,
    ) -> Result<Restore> {
        let id = &restore.plan.pipeline.clone();
        let checks = self.checks();
        let before = restore.state().clone();
        let mut drained = Ok(());
        if restore.must_drain(&checks).await? {
            // A repeated command must still find that a user has paused it.
            let cause = if restore.stays_paused() { StopCause::of(&before) } else { StopCause::ClosingFiles };
            drained = match self.publish_open_files(id, &cause, Some(before.version)).await {
                Err(error) if error.code() != codes::NOT_PUBLISHED => return Err(error),
                drained => drained,
            };
        }
        let checked = restore.after_drain(&checks, self.log(), plan, request, drained).await;
        if checked.is_err() {
            let earlier = match before.phase {
                Phase::Pending | Phase::Running | Phase::Degraded => {
                    Some((Phase::Pending, StopCause::Restarting))
                }
                Phase::Failed => Some((Phase::Failed, StopCause::of(&before))),
                Phase::Draining | Phase::Paused | Phase::Finished => None,
            };
            let decide = |state: &PipelineState| Ok(earlier.clone().filter(|_| state.phase == Phase::Paused));
            self.change_phase(id, Some(before.version), decide).await?;
        }
        checked
    }
}
