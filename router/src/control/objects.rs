//! Applies manifests that involve stored Sources, Transforms, Lookups and Sinks, or that have to wait.
//!
//! A change has three phases: [`work`] finds what it affects, each affected pipeline is planned, and one log entry takes the objects,
//! the plans and the [`record`]s. A pipeline that has all its objects in its own manifest needs none of this, and gets a plain `PutPlan`.

mod conditions;
pub(crate) mod record;
mod waiting;
mod work;

use conveyor_api::objects::{AppliedObject, Waiting};
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Command, Outcome, PLANS, Phase, Refusal};
use conveyor_model::stored::{ObjectKey, ObjectWrite, StoredObjects};
use conveyor_model::{Error, Kind, PipelineId, Result};
use conveyor_planner::{Diagnostic, Objects};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use self::record::Record;
pub(super) use self::waiting::show as show_waiting;
pub(crate) use self::work::Scope;
use self::work::{Role, Target, Work};
use super::phases::TRIES;
use super::plans::Prepared;
use super::stored::{CONFLICT_TRIES, busy};
use super::{Apply, Control, PlanProposal, owners, refused, unknown};
use crate::codes;
use crate::manifests::{self, Failure, Selection};

/// Pipelines that are planned at a time.
const AT_ONCE: usize = 16;

/// What a change did, or would do.
#[derive(Debug)]
pub(crate) struct Submitted {
    /// The objects of the manifests that are stored.
    pub(crate) objects: Vec<AppliedObject>,
    /// The selected pipelines, then the others that use those objects.
    pub(crate) pipelines: Vec<Affected>,
}

/// What a change did to one pipeline.
#[derive(Debug)]
pub(crate) struct Affected {
    pub(crate) id: PipelineId,
    /// Whether the cluster had it before, with or without a plan.
    pub(crate) existed: bool,
    /// The version of its plan now, 0 for none.
    pub(crate) version: u64,
    pub(crate) planned: Planned,
    /// The YAML of the pipeline and of its private objects.
    pub(crate) manifest: String,
}

/// The result of planning a pipeline.
#[derive(Debug)]
pub(crate) enum Planned {
    Ready(Box<PlanProposal>),
    Waits(Waiting),
}

impl Control {
    /// Applies manifests as one change: all of it, or nothing. `expect` is the version that each stored object must have.
    ///
    /// # Errors
    /// The mistakes in the manifests and in the pipelines that use their objects; those of [`Control::put`].
    pub(crate) async fn submit(
        &self,
        apply: &Apply,
        scope: Scope,
        expect: Option<u64>,
    ) -> Result<Submitted, Failure> {
        let (objects, selected) = self.parse(apply, scope).await?;
        self.change(apply, |stored| {
            let work = Work::of(stored, apply, scope, &objects, &selected, &self.0.registry)?;
            work.check_versions(stored, expect).map(|()| work)
        })
        .await
    }

    /// Plans all pipelines of the manifests, and those that share a changed object with them. Changes nothing.
    pub(crate) async fn preview(&self, apply: &Apply) -> Result<Vec<Affected>, Failure> {
        let (objects, selected) = self.parse(apply, Scope::Pipelines).await?;
        let stored = self.stored().await?;
        let work = Work::of(&stored, apply, Scope::Pipelines, &objects, &selected, &self.0.registry)?;
        let planned = self.plan_all(&stored, &work, apply).await?;
        Ok(self.describe(&stored, &work, planned).await?)
    }

    /// The objects of the manifests, and the selected pipelines.
    async fn parse(&self, apply: &Apply, scope: Scope) -> Result<(Objects, Vec<PipelineId>), Failure> {
        let mut parsed = conveyor_planner::parse_partial(&apply.documents, &self.0.registry);
        parsed.require_values_of(|id| apply.selection.may_mean(id));
        self.admit(&parsed.objects)?;
        let pipelines = parsed.objects.pipelines();
        if parsed.has_errors() {
            if scope == Scope::Pipelines && pipelines.iter().all(|id| parsed.objects.missing(id).is_empty()) {
                // This also reports the errors that only planning finds.
                self.plan_for(&apply.documents, &apply.selection, apply.accept, &[]).await?;
            }
            return Err(Failure::Diagnostics(parsed.diagnostics));
        }
        let selected = match scope {
            Scope::Pipelines => manifests::choose(&parsed.objects, &apply.selection, true)?,
            Scope::Objects => Vec::new(),
        };
        Ok((parsed.objects, selected))
    }

    /// Plans and commits the work that `find` derives from the stored objects, until no concurrent change intervenes.
    async fn change(
        &self,
        apply: &Apply,
        find: impl Fn(&StoredObjects) -> Result<Work> + Send,
    ) -> Result<Submitted, Failure> {
        let mut earlier: Option<(Work, Vec<Planned>)> = None;
        let mut overtaken = 0;
        for _ in 0..CONFLICT_TRIES {
            let stored = self.stored().await?;
            let work = find(&stored)?;
            let claims = self.claims(&stored, &work)?;
            // Planning is slow, and most conflicts are with unrelated objects.
            let mut planned = match earlier.take() {
                Some((same, planned)) if same == work => planned,
                _ => self.plan_all(&stored, &work, apply).await?,
            };
            match self.commit(&stored, &work, &mut planned, apply, claims).await {
                Ok(Some(versions)) => {
                    let mut pipelines = self.describe(&stored, &work, planned).await?;
                    for (affected, version) in pipelines.iter_mut().zip(versions) {
                        affected.version = version.unwrap_or(affected.version);
                    }
                    return Ok(Submitted { objects: work.applied(&stored), pipelines });
                }
                Ok(None) => earlier = Some((work, planned)),
                // A pipeline got another plan meanwhile, and the caller has not asked for a particular version.
                Err(error)
                    if error.code() == codes::STALE_PLAN && apply.expect.is_empty() && overtaken < TRIES =>
                {
                    overtaken += 1;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Err(busy().into())
    }

    /// Checks that the caller may make a change, and returns the writes that record its ownership.
    fn claims(&self, stored: &StoredObjects, work: &Work) -> Result<Vec<ObjectWrite>> {
        let Some(scope) = work.scope else { return Ok(Vec::new()) };
        if work.schemas.iter().any(|found| super::schemas::is_new(stored, found)) {
            self.namespaces().require_all("registering a schema, which all namespaces share,")?;
        }
        for (key, _) in work.changed(stored) {
            self.own(stored, key)?;
        }
        let mut writes = Vec::new();
        for target in &work.targets {
            match target.role {
                Role::Selected => writes.extend(self.claim(stored, &record::key(&target.id))?),
                Role::User | Role::Waiting => drop(self.own(stored, &record::key(&target.id))?),
            }
        }
        for key in
            work.objects.keys().filter(|_| scope == Scope::Objects && self.requester().manager.is_some())
        {
            writes.extend(self.claim(stored, key)?);
        }
        Ok(writes)
    }

    /// Plans each target, and reports the mistakes of all at once.
    async fn plan_all(
        &self,
        stored: &StoredObjects,
        work: &Work,
        apply: &Apply,
    ) -> Result<Vec<Planned>, Failure> {
        let each: Vec<_> =
            work.targets.iter().map(|target| self.plan_target(stored, target, work, apply)).collect();
        let results: Vec<Result<Planned, Failure>> = stream::iter(each).buffered(AT_ONCE).collect().await;
        let (mut all, mut found, mut only_away) = (Vec::new(), Vec::<Diagnostic>::new(), true);
        for result in results {
            let more = match result {
                Ok(planned) => {
                    all.push(planned);
                    continue;
                }
                Err(Failure::Error(error)) => return Err(error.into()),
                Err(Failure::Unreachable(more)) => more,
                Err(Failure::Diagnostics(more)) => {
                    only_away = false;
                    more
                }
            };
            let more: Vec<_> = more.into_iter().filter(|one| !found.contains(one)).collect();
            found.extend(more);
        }
        match (all.len() == work.targets.len(), only_away) {
            (true, _) => Ok(all),
            (false, true) => Err(Failure::Unreachable(found)),
            (false, false) => Err(Failure::Diagnostics(found)),
        }
    }

    async fn plan_target(
        &self,
        stored: &StoredObjects,
        target: &Target,
        work: &Work,
        apply: &Apply,
    ) -> Result<Planned, Failure> {
        // A standalone process has no stored objects to wait for.
        if !target.missing.is_empty() && !self.is_standalone() {
            let waits = if target.disabled {
                waiting::disabled()
            } else {
                waiting::for_objects(&target.missing, stored)
            };
            return Ok(Planned::Waits(waits));
        }
        let PipelineId { namespace, name } = target.id.clone();
        let selection = Selection {
            pipeline: Some(name),
            namespace: Some(namespace),
            look_outside: true,
            ..Selection::default()
        };
        let locate = |all: Vec<Diagnostic>| -> Vec<Diagnostic> {
            all.into_iter().map(|one| target.locate(one, &apply.documents)).collect()
        };
        let failure =
            match self.plan_for(&target.documents, &selection, target.accept(apply), &work.schemas).await {
                Ok(mut all) => {
                    let mut proposal = all.pop().ok_or_else(|| unknown(&target.id))?;
                    proposal.warnings = locate(std::mem::take(&mut proposal.warnings));
                    return Ok(Planned::Ready(Box::new(proposal)));
                }
                Err(failure) => failure,
            };
        match (
            waiting::after(&failure, target.role == Role::Waiting).filter(|_| !self.is_standalone()),
            failure,
        ) {
            (Some(waits), _) => Ok(Planned::Waits(waits)),
            (None, Failure::Diagnostics(all)) => Err(Failure::Diagnostics(locate(all))),
            (None, Failure::Unreachable(all)) => Err(Failure::Unreachable(locate(all))),
            (None, other) => Err(other),
        }
    }

    /// Makes the change together with `writes`, and returns the version of each new plan; `None` if something that it depends on has changed.
    async fn commit(
        &self,
        stored: &StoredObjects,
        work: &Work,
        planned: &mut [Planned],
        apply: &Apply,
        mut writes: Vec<ObjectWrite>,
    ) -> Result<Option<Vec<Option<u64>>>> {
        for (target, planned) in work.targets.iter().zip(&*planned) {
            self.check_request(stored, target, planned, apply).await?;
        }
        let at_us = self.0.clock.wall_us();
        let put =
            |(key, text): (&ObjectKey, &String)| stored.next(key.clone(), text.clone(), PLANS as u32, at_us);
        writes.extend(work.changed(stored).map(put));
        // In a standalone process, a pipeline's schemas stay in its manifest.
        if !self.is_standalone() || work.targets.is_empty() {
            writes
                .extend(work.schemas.iter().filter_map(|found| super::schemas::write(stored, found, at_us)));
        }
        if let ([target], [Planned::Ready(proposal)]) = (&work.targets[..], &*planned)
            && target.role == Role::Selected
            && target.uses.is_empty()
            && (self.is_standalone() || !conveyor_model::results::can_repeat(&proposal.plan))
            && writes.is_empty()
        {
            let expect = apply.expect.get(&target.id).copied().unwrap_or(proposal.version);
            let version = self.put(proposal.plan.clone(), expect, apply.accept, apply.validate_only).await?;
            return Ok(Some(vec![Some(version)]));
        }
        if apply.accept.reset && !apply.validate_only {
            // Preparing a reset may drain a pipeline, so all are checked first.
            self.check_plans(work, planned, apply).await?;
        }
        let each = work
            .targets
            .iter()
            .zip(planned.iter_mut())
            .map(|(target, planned)| self.prepare_target(target, planned, apply));
        let prepared: Vec<_> = stream::iter(Vec::from_iter(each)).buffered(AT_ONCE).try_collect().await?;
        let commands = Vec::from_iter(
            prepared.iter().flatten().flat_map(|one| one.reset.iter().chain([&one.put])).cloned(),
        );
        for (target, planned) in work.targets.iter().zip(&*planned) {
            writes.extend(target.record(planned).write(stored, &target.id, at_us));
        }
        if apply.validate_only {
            return self.check_objects_supported().map(|()| Some(Vec::new()));
        }
        if !(writes.is_empty() && commands.is_empty()) {
            match self.write_stored(stored, writes, commands).await? {
                None | Some(Outcome::Refused(Refusal::WrongParent { .. } | Refusal::Fenced { .. })) => {
                    return Ok(None);
                }
                // Only the commands of targets are refused.
                Some(other @ Outcome::Refused(_)) => {
                    return Err(refused(&work.targets[0].id, "the change", &other));
                }
                Some(_) => {}
            }
        }
        let mut versions = Vec::new();
        for ((target, planned), prepared) in work.targets.iter().zip(&*planned).zip(prepared) {
            versions.push(self.follow_up(target, planned, prepared).await?);
        }
        Ok(Some(versions))
    }

    /// The commands for a target's plan. If a pipeline that was waiting cannot take its plan, it waits again.
    async fn prepare_target(
        &self,
        target: &Target,
        planned: &mut Planned,
        apply: &Apply,
    ) -> Result<Option<Prepared>> {
        let Planned::Ready(proposal) = planned else { return Ok(None) };
        let expect = apply.expect.get(&target.id).copied().unwrap_or(proposal.version);
        match self.prepare(proposal.plan.clone(), expect, target.accept(apply), apply.validate_only).await {
            Err(error) if target.role == Role::Waiting && error.kind() == Kind::BadInput => {
                *planned = Planned::Waits(waiting::failed(&error));
                Ok(None)
            }
            other => other,
        }
    }

    /// Starts or stops a pipeline after the change, and returns the version of its new plan.
    async fn follow_up(
        &self,
        target: &Target,
        planned: &Planned,
        done: Option<Prepared>,
    ) -> Result<Option<u64>> {
        if let Some(done) = done {
            self.retry_stopped(&target.id, done.version, done.applied).await?;
            return Ok(Some(done.version));
        }
        let is_disabled = matches!(planned, Planned::Waits(waits) if waits.cause == Waiting::DISABLED);
        if is_disabled && target.role != Role::Waiting && self.plan_version(&target.id).await? > 0 {
            self.change_phase(&target.id, None, |state| {
                let runs = matches!(state.phase, Phase::Pending | Phase::Running | Phase::Degraded);
                Ok(runs.then_some((Phase::Draining, StopCause::Disabled)))
            })
            .await?;
        }
        Ok(None)
    }

    /// Adds each target's current version and phase to its result. `before` is from before the change.
    async fn describe(
        &self,
        before: &StoredObjects,
        work: &Work,
        planned: Vec<Planned>,
    ) -> Result<Vec<Affected>> {
        let mut all = Vec::new();
        for (target, mut planned) in work.targets.iter().zip(planned) {
            let state = self.log().read(&target.id).await?.filter(|state| state.plan.is_some());
            let version = match &mut planned {
                Planned::Ready(proposal) => {
                    proposal.phase = state.map(|state| state.phase);
                    proposal.version
                }
                Planned::Waits(_) => state.map_or(0, |state| state.version),
            };
            let existed = version > 0 || before.newest(&record::key(&target.id)).is_some();
            let manifest = target.record(&planned).text();
            all.push(Affected { id: target.id.clone(), existed, version, planned, manifest });
        }
        Ok(all)
    }

    /// The version of a pipeline's plan, 0 for none.
    pub(super) async fn plan_version(&self, id: &PipelineId) -> Result<u64> {
        Ok(self.log().read(id).await?.filter(|state| state.plan.is_some()).map_or(0, |state| state.version))
    }

    /// Proposes a command that replaces or removes a pipeline's plan, and removes its record in the same entry.
    pub(super) async fn propose_without_record(&self, command: Command) -> Result<Outcome> {
        let key = record::key(command.pipeline());
        for _ in 0..CONFLICT_TRIES {
            let stored = self.backend().objects().await?;
            let writes = match command {
                Command::DeletePipeline { .. } => owners::delete_with_owner(&stored, &key),
                _ => Vec::from_iter(owners::delete(&stored, key.clone())),
            };
            if writes.is_empty() {
                return self.propose(command).await;
            }
            if let Some(outcome) = self.write_stored(&stored, writes, vec![command.clone()]).await? {
                return Ok(outcome);
            }
        }
        Err(busy())
    }

    /// Deletes a pipeline that has a record but no plan. Returns whether it was one.
    pub(super) async fn delete_unplanned(&self, id: &PipelineId) -> Result<bool> {
        let key = record::key(id);
        for _ in 0..CONFLICT_TRIES {
            // Its first plan also changes its record.
            let stored = self.stored().await?;
            if stored.newest(&key).is_none() || self.plan_version(id).await? > 0 {
                return Ok(false);
            }
            if self
                .write_stored(&stored, owners::delete_with_owner(&stored, &key), Vec::new())
                .await?
                .is_some()
            {
                return Ok(true);
            }
        }
        Err(busy())
    }

    /// Deletes a stored object with all its versions.
    ///
    /// # Errors
    /// `unknown-object`; `stale-object` if its version is not `expect`; `object-in-use` if a pipeline uses it.
    pub(crate) async fn delete_object(
        &self,
        key: &ObjectKey,
        expect: Option<u64>,
        validate_only: bool,
    ) -> Result<()> {
        self.change_stored(|stored| {
            let version = stored.newest(key).ok_or_else(|| unknown_object(key))?.version;
            work::check_version(key, expect, version)?;
            self.own(stored, key)?;
            let users = record::users(&Record::all(stored)?, key);
            if !users.is_empty() {
                let why = format!("{key} is used by {}", users.join(", "));
                return Err(
                    Error::fenced(codes::OBJECT_IN_USE, why).help("delete or edit those pipelines first")
                );
            }
            Ok((if validate_only { Vec::new() } else { owners::delete_with_owner(stored, key) }, ()))
        })
        .await
    }

    /// The connectors that manifests may name.
    pub(crate) fn connectors(&self) -> &conveyor_model::connector::Registry {
        &self.0.registry
    }
}

/// The error for an object that is not stored.
pub(crate) fn unknown_object(key: &ObjectKey) -> Error {
    Error::bad_input(codes::UNKNOWN_OBJECT, format!("the cluster stores no {key}")).help(
        "`conveyorctl get objects` lists the stored ones; an object that was applied together with a pipeline belongs to that pipeline",
    )
}
