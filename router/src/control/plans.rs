//! Plan, apply and rollback: turns manifests into running plans, and reports the effect on state beforehand.

mod warnings;

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use conveyor_api::removals::Removal;
use conveyor_compile::changed_defaults::EarlierRuns;
use conveyor_compile::start::{Admitted, Commands, Host, may_be_outdated};
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Command, Log, Outcome, Phase, PipelineState, Refusal};
use conveyor_model::manifest::Manifests as _;
use conveyor_model::plan::Plan;
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::{Error, PipelineId, Positions, Result};
use conveyor_planner::schemas::Version;
use conveyor_planner::{Compiled, Diagnostic, Document, PlanDiff};
use conveyor_store::Store;
use tokio::time::timeout;

use self::warnings::{foreign_ledger_warning, reused_name_warning, stdio_warnings};

use super::phases::TRIES;
use super::schemas::Known;
use super::{Backend, Control, refused, stale, unknown};
use crate::manifests::{self, Failure, Selection};
use crate::migration;
pub use crate::migration::Accept;
use crate::reconcile::is_untried;
use crate::{codes, folders, renamed};

/// Timeout for reading the ledgers of a new pipeline's targets.
const LEDGERS_WITHIN: Duration = Duration::from_secs(5);

/// A proposed plan, compared with the current one.
#[derive(Debug)]
pub struct PlanProposal {
    /// The proposed plan.
    pub plan: Plan,
    /// The version that it was compared with, 0 for none. Pass it to `apply` as the expected version.
    pub version: u64,
    /// SHA-256 of the proposed plan.
    pub sha256: String,
    /// The pipeline's phase, if it exists.
    pub phase: Option<Phase>,
    /// What changes, and what becomes of state.
    pub diff: PlanDiff,
    /// The plan as text, with whole schemas.
    pub explained: String,
    /// The plan as text, with each step's column changes.
    pub summary: String,
    /// Warnings.
    pub warnings: Vec<Diagnostic>,
}

/// What is to be applied.
#[derive(Debug, Default)]
pub struct Apply {
    /// Manifests.
    pub documents: Vec<Document>,
    /// Which pipelines of them.
    pub selection: Selection,
    /// Everything is checked, nothing is changed.
    pub validate_only: bool,
    /// Expected versions. Pipelines that are not listed are not checked.
    pub expect: BTreeMap<PipelineId, u64>,
    /// Expected [`PlanProposal::sha256`] values. Pipelines that are not listed are not checked.
    pub seen: BTreeMap<PipelineId, String>,
    /// The accepted losses.
    pub accept: Accept,
    /// Only update existing pipelines; create none.
    pub must_exist: bool,
}

/// The result for one pipeline.
#[derive(Debug)]
pub struct ApplyResult {
    /// The pipeline.
    pub pipeline: PipelineId,
    /// What was planned for it.
    pub planned: PlanProposal,
    /// The version that is current now; the one before where nothing was changed.
    pub outcome: Result<u64>,
}

/// The log commands that make a plan the current one.
pub(super) struct Prepared {
    /// Comes first, if an unchanged plan starts from the beginning.
    pub(super) reset: Option<Command>,
    pub(super) put: Command,
    /// The version after them.
    pub(super) version: u64,
    pub(super) applied: Applied,
}

/// What an apply amounts to, which decides whether a stopped pipeline starts again.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Applied {
    NewPlan,
    SamePlan,
    /// The same plan, with consent to rows that a target has lost. A `resume` cannot give that consent.
    AcceptedLoss,
}

/// Whether a pipeline was stopped only until its manifest is applied.
fn awaits_apply(phase: Phase, cause: &StopCause) -> bool {
    match cause {
        StopCause::ClosingFiles => matches!(phase, Phase::Draining | Phase::Paused),
        StopCause::Disabled | StopCause::Released | StopCause::Resetting => phase == Phase::Paused,
        _ => false,
    }
}

impl Control {
    /// Compiles manifests, and compares each pipeline with what runs. Changes nothing.
    ///
    /// # Errors
    /// All mistakes of the manifests at once, or those of the log and the store.
    pub async fn plan(
        &self,
        documents: &[Document],
        selection: &Selection,
    ) -> Result<Vec<PlanProposal>, Failure> {
        self.plan_for(documents, selection, Accept::default(), &[]).await
    }

    /// `schemas` are the versions that the same change registers.
    pub(super) async fn plan_for(
        &self,
        documents: &[Document],
        selection: &Selection,
        accept: Accept,
        schemas: &[Version],
    ) -> Result<Vec<PlanProposal>, Failure> {
        self.admit_documents(documents, selection)?;
        let mut selection = selection.clone();
        if selection.parallelism == 0 {
            selection.parallelism = self.0.parallelism;
        }
        match self.backend() {
            _ if accept.reset => {}
            Backend::Cluster(_) => selection.restore = self.positions(documents).await,
            Backend::Standalone(own) => {
                let Selection { kept, ended, restore, .. } = own.host.resumed().await;
                selection = Selection { kept, ended, restore, ..selection };
            }
        }
        let objects = conveyor_planner::parse_partial(documents, &self.0.registry).objects;
        selection.earlier = EarlierRuns::read(&objects, self.log(), &self.0.store, accept.reset).await?;
        let stored = self.stored().await?;
        let known = Known { stored: &stored, applied: schemas };
        let resolve = |objects: &mut conveyor_planner::Objects| known.resolve(objects);
        let loaded = manifests::compile_in(
            (!self.is_standalone()).then_some(&resolve as _),
            documents,
            &selection,
            &self.0.registry,
        )
        .await?;
        manifests::refuse_disabled(&loaded)?;
        let mut all = Vec::new();
        for compiled in loaded.compiled {
            let id = compiled.plan.pipeline.clone();
            if let Backend::Standalone(own) = self.backend() {
                own.slot(&id)?;
            }
            let (mut planned, state) = self.compare(compiled, &loaded.warnings, accept).await?;
            if let Some(epoch) =
                state.forgotten.filter(|_| planned.version == 0 && !is_rebuild(&planned.plan))
            {
                planned.warnings.extend(reused_name_warning(&loaded.objects, &id, epoch));
            }
            if !self.is_standalone() {
                planned.warnings.extend(stdio_warnings(&loaded.objects, &planned.plan, &self.0.registry));
                planned.warnings.extend(folders::warning(&loaded.objects, &planned.plan, &self.0.registry));
            }
            if state.committed.is_none() {
                let (targets, store): (_, &Store) = (self.targets(), &self.0.store);
                let again =
                    renamed::warnings(&targets, Some((self.log(), store)), &loaded.objects, &planned.plan)
                        .await;
                planned.warnings.extend(again);
            }
            if planned.version == 0 {
                // A target that is unavailable now is checked again before it is written to.
                let ahead = timeout(LEDGERS_WITHIN, self.ahead(&planned.plan, &state)).await;
                if let Ok(Ok(Some(ahead))) = ahead {
                    planned.warnings.extend(foreign_ledger_warning(&loaded.objects, &id, &ahead));
                }
            } else {
                let again = self.reapply_warnings(&loaded.objects, &planned, &state, accept).await;
                planned.warnings.extend(again);
            }
            all.push(planned);
        }
        Ok(all)
    }

    /// The resume positions of these manifests' pipelines. Errors are reported later, by the comparison.
    async fn positions(&self, documents: &[Document]) -> BTreeMap<PipelineId, Positions> {
        let mut all = BTreeMap::new();
        for id in conveyor_planner::parse(documents, &self.0.registry).objects.pipelines() {
            let state = self.log().read(&id).await.ok().flatten();
            let Some(committed) = state.and_then(|state| state.committed) else { continue };
            if let Ok(manifest) = self.0.store.read(&id, &committed.manifest).await {
                all.insert(id, manifest.positions());
            }
        }
        all
    }

    /// The proposed change to a pipeline, and its current state.
    async fn compare(
        &self,
        compiled: Compiled,
        warnings: &[Diagnostic],
        accept: Accept,
    ) -> Result<(PlanProposal, PipelineState)> {
        let mut retries = 0..3;
        let (state, old, diff) = loop {
            let (state, old) = self.checks().current(self.log(), &compiled.plan, accept).await?;
            match migration::diff(&self.0.store, &self.0.registry, &state, old.as_ref(), &compiled.plan).await
            {
                Err(error) if may_be_outdated(&error) && retries.next().is_some() => {}
                diff => break (state, old, diff?),
            }
        };
        let removals =
            Removal::section(&self.checks().removals(&state, old.as_ref(), &compiled.plan, accept).await?);
        let explained = conveyor_planner::explain(&compiled) + &removals;
        let summary = conveyor_planner::summarize(&compiled) + &removals;
        let version = if state.plan.is_some() { state.version } else { 0 };
        let planned = PlanProposal {
            sha256: migration::fingerprint(&compiled.plan)?,
            phase: state.plan.is_some().then_some(state.phase),
            plan: compiled.plan,
            version,
            diff,
            explained,
            summary,
            warnings: warnings.to_vec(),
        };
        Ok((planned, state))
    }

    /// Applies manifests: compiles and checks all of them first, then changes each pipeline independently.
    ///
    /// # Errors
    /// All manifest errors at once. A failure of one pipeline is in its own [`ApplyResult`].
    pub async fn apply(&self, apply: Apply) -> Result<Vec<ApplyResult>, Failure> {
        let mut schemas = Vec::new();
        let drafts = conveyor_planner::parse_partial(&apply.documents, &self.0.registry).objects.schemas();
        for draft in &drafts {
            schemas.push(self.register_schema(draft, None, apply.validate_only).await?.0);
        }
        let planned = self.plan_for(&apply.documents, &apply.selection, apply.accept, &schemas).await?;
        let mut all = Vec::new();
        for mut planned in planned {
            let id = planned.plan.pipeline.clone();
            let expect = apply.expect.get(&id).copied().unwrap_or(planned.version);
            let outcome = match apply.seen.get(&id).filter(|seen| **seen != planned.sha256) {
                _ if apply.must_exist && planned.version == 0 => Err(unknown(&id)),
                Some(_) => Err(plan_mismatch(&id)),
                None => self.put(planned.plan.clone(), expect, apply.accept, apply.validate_only).await,
            };
            if outcome.is_ok() && !apply.validate_only {
                planned.phase = self.state(&id).await.ok().map(|state| state.phase);
            }
            all.push(ApplyResult { pipeline: id, planned, outcome });
        }
        Ok(all)
    }

    /// Makes a plan the current one, as `apply` does and as a saved plan does. Returns the version that is current then.
    /// The pipeline no longer follows stored objects.
    ///
    /// # Errors
    /// `stale-plan` if another version than `expect` is current, 0 for none; `state-would-be-lost` if that is not accepted.
    pub async fn put(&self, plan: Plan, expect: u64, accept: Accept, validate_only: bool) -> Result<u64> {
        self.check_manager(&plan.pipeline).await?;
        if self.is_standalone() && !validate_only {
            return self.put_drained(plan, expect, accept).await;
        }
        self.put_plan(plan, expect, accept, validate_only).await
    }

    /// The part of [`Control::put`] that changes the log.
    pub(crate) async fn put_plan(
        &self,
        plan: Plan,
        expect: u64,
        accept: Accept,
        validate_only: bool,
    ) -> Result<u64> {
        let id = plan.pipeline.clone();
        for _ in 0..TRIES {
            if let Some(version) = self.try_put(plan.clone(), expect, accept, validate_only).await? {
                return Ok(version);
            }
        }
        Err(Error::runtime(codes::BUSY_PIPELINE, "the pipeline keeps changing").in_pipeline(&id))
    }

    /// Like [`Control::put`]; `None` if a concurrent commit changes the resulting plan.
    async fn try_put(
        &self,
        plan: Plan,
        expect: u64,
        accept: Accept,
        validate_only: bool,
    ) -> Result<Option<u64>> {
        let id = plan.pipeline.clone();
        let Some(prepared) = self.prepare(plan, expect, accept, validate_only).await? else {
            return Ok(Some(expect));
        };
        if let Some(reset) = prepared.reset {
            match self.propose(reset).await? {
                Outcome::Done => {}
                other => return Err(refused(&id, "the reset", &other)),
            }
        }
        let version = match self.propose_without_record(prepared.put).await? {
            Outcome::PlanVersion(version) => version,
            Outcome::Refused(Refusal::WrongParent { .. }) => return Ok(None),
            other => return Err(refused(&id, "the plan", &other)),
        };
        self.retry_stopped(&id, version, prepared.applied).await?;
        Ok(Some(version))
    }

    /// Checks a plan against the pipeline's state and writes it to the store. Returns `None` after the checks if `validate_only`.
    pub(super) async fn prepare(
        &self,
        mut plan: Plan,
        expect: u64,
        accept: Accept,
        validate_only: bool,
    ) -> Result<Option<Prepared>> {
        if let Some(isolation) = &self.0.isolation {
            isolation.check_plan(&plan, &self.0.registry)?;
        }
        self.set_stored_format(&mut plan).await?;
        let host = Server { control: self, id: &plan.pipeline, expect };
        let checked = self.checks().check_start(&host, &plan, accept, !validate_only).await?;
        if validate_only {
            return Ok(None);
        }
        let has_lost_rows = !checked.admitted.stale_targets.is_empty();
        let Commands { reset, put, version, is_same_plan } = self.checks().commands(&host, checked).await?;
        let applied = match (is_same_plan, has_lost_rows) {
            (false, _) => Applied::NewPlan,
            (true, false) => Applied::SamePlan,
            (true, true) => Applied::AcceptedLoss,
        };
        Ok(Some(Prepared { reset, put, version, applied }))
    }

    /// Starts a stopped pipeline again after `version` was applied.
    pub(super) async fn retry_stopped(&self, id: &PipelineId, version: u64, applied: Applied) -> Result<()> {
        // Retry a pipeline that stopped by itself, since the cause may have been fixed outside the plan. One
        // that a user paused stays paused, and a finished one needs a different plan. Reread its state, as it
        // may have ended meanwhile. The leader does the same for a new version if this router fails first.
        let again = |s: &PipelineState| {
            is_untried(s)
                || applied == Applied::AcceptedLoss
                    && matches!(s.phase, Phase::Paused | Phase::Failed | Phase::Finished)
                || applied == Applied::SamePlan
                    && s.version == version
                    && (s.phase == Phase::Failed || s.paused_itself())
                || awaits_apply(s.phase, &StopCause::of(s))
        };
        self.change_phase(id, None, |s| Ok(again(s).then_some((Phase::Pending, StopCause::Applied(version)))))
            .await
    }

    /// Rolls back to an earlier version's plan, as a new version, and returns that version.
    ///
    /// # Errors
    /// `unknown-version` if it is not retained; otherwise as [`Control::put`].
    pub async fn rollback(
        &self,
        id: &PipelineId,
        version: u64,
        expect: Option<u64>,
        accept: Accept,
        validate_only: bool,
    ) -> Result<u64> {
        let current = self.state(id).await?.version;
        let mut plan = self.plan_of(id, Some(version)).await?;
        // Recompute the discarded state from what is committed now.
        plan.forget = Default::default();
        self.put(plan, expect.unwrap_or(current), accept, validate_only).await
    }
}

/// A server as the host of a start.
struct Server<'a> {
    control: &'a Control,
    id: &'a PipelineId,
    /// The version that the request expects to be current; 0 for none.
    expect: u64,
}

impl Server<'_> {
    fn check_version(&self, state: &PipelineState) -> Result<()> {
        let current = if state.plan.is_some() { state.version } else { 0 };
        if self.expect == current { Ok(()) } else { Err(stale(self.expect, current).in_pipeline(self.id)) }
    }
}

#[async_trait]
impl Host for Server<'_> {
    fn log(&self) -> &dyn Log {
        self.control.log()
    }

    fn check_state(&self, state: &PipelineState) -> Result<()> {
        self.check_version(state)
    }

    async fn close_files(&self, stored: &Plan, next: &Admitted, state: &PipelineState) -> Result<bool> {
        self.control.close_files(stored, next, state).await
    }

    async fn stop_for_reset(
        &self,
        stored: &Plan,
        state: PipelineState,
        accept: Accept,
    ) -> Result<PipelineState> {
        let stopped = self.control.drain_for_reset(stored, state, accept).await?;
        // Another change may have come during the drain.
        self.check_version(&stopped).map(|()| stopped)
    }
}

/// The error for a plan that differs from the one the caller saw.
pub(super) fn plan_mismatch(id: &PipelineId) -> Error {
    let why = "the plan no longer matches the saved one: a source or lookup has different columns, or the routers have \
     different settings";
    Error::fenced(codes::PLAN_DIFFERS, why).in_pipeline(id).help("plan again, and review the differences")
}
