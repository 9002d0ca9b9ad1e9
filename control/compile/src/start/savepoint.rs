//! Creates savepoints, and lets a pipeline continue from one (ADR 49).
//!
//! A rollback first drains the pipeline, so that all that it removes can go to the trash.
//! A restore then stops and fences the pipeline, and commits a copy of the savepoint as its next checkpoint. An ordinary start follows.

mod copy;
mod correction;
mod effects;
mod positions;
mod readers;
mod repeats;
mod replays;
mod unpublished;

use conveyor_api::savepoints::{RewindBody, Rewound, SavepointInfo};
use conveyor_epoch::open_files;
use conveyor_model::connector::Registry;
use conveyor_model::facts::stop::StopCause;
use conveyor_model::log::{Command, Committed, Expected, Log, Outcome, Phase, PipelineState};
use conveyor_model::manifest::{Manifest, Manifests as _};
use conveyor_model::plan::{Forget, NodeOutput, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::relational::is_keyed_result;
use conveyor_model::trash::Retention;
use conveyor_model::{Epoch, Error, Incarnation, PipelineId, Result, results};
use conveyor_store::{LastRestore, Savepoint, Store};
use futures::future::try_join_all;

use self::replays::Replays;
use super::{Caller, Checks, input};
use crate::codes;
use crate::migration::{self, Accept};

fn refusal(why: impl Into<String>, help: &str) -> Error {
    Error::bad_input(codes::SAVEPOINT_REFUSED, why.into()).help(help)
}

/// Retains the newest checkpoint of a pipeline.
///
/// # Errors
/// If it has none, or the name cannot be used.
pub async fn create(
    log: &dyn Log,
    store: &Store,
    id: &PipelineId,
    name: Option<&str>,
    validate_only: bool,
) -> Result<SavepointInfo> {
    loop {
        let last = conveyor_epoch::read(log, id).await?.committed;
        let last =
            last.ok_or_else(|| refusal(format!("{id} has no checkpoint yet"), "wait for its first one"))?;
        let name = name.map_or_else(|| format!("epoch-{}", last.epoch), str::to_owned);
        if !conveyor_planner::is_name(&name) {
            return Err(refusal(
                format!("`{}` is not a valid name", name.escape_debug()),
                "use up to 63 lower-case letters, digits and `-`",
            ));
        }
        let checkpoint = store.read(id, &last.manifest).await?;
        store.check_savepoint_name(id, &name).await?;
        if validate_only || store.save(id, &name, &last.manifest).await? {
            return Ok(SavepointInfo::of(&name, &checkpoint));
        }
    }
}

/// The savepoint that `PIPELINE/NAME` or `NAME` means for the pipeline `id`. For a new pipeline, a name may be that of any in its namespace.
///
/// # Errors
/// `unknown-savepoint`, also if several pipelines have this name.
pub async fn find(log: &dyn Log, store: &Store, id: &PipelineId, name: &str) -> Result<Savepoint> {
    if let Some((pipeline, name)) = name.split_once('/') {
        return store.savepoint(&PipelineId::new(&id.namespace, pipeline), name).await;
    }
    let mut found = Vec::new();
    if log.read(id).await?.is_none_or(|state| state.committed.is_none()) {
        let others = Vec::from_iter(
            log.list()
                .await?
                .into_iter()
                .map(|(other, _)| other)
                .filter(|other| other.namespace == id.namespace),
        );
        found.extend(
            try_join_all(others.iter().map(|other| store.savepoints(other)))
                .await?
                .into_iter()
                .flatten()
                .filter(|one| one.name == name),
        );
    }
    match &found[..] {
        [] => store.savepoint(id, name).await,
        [one] => Ok(one.clone()),
        [first, ..] => Err(Error::bad_input(
            codes::UNKNOWN_SAVEPOINT,
            format!("{} pipelines have a savepoint `{name}`", found.len()),
        )
        .help(format!("name the pipeline too, as in `{}/{name}`", first.manifest.pipeline.name))),
    }
}

/// Fails if a restore was interrupted, since the pipeline may have the savepoint's plan without its state.
pub fn check_complete(id: &PipelineId, state: &PipelineState) -> Result<()> {
    let StopCause::Restoring { savepoint: name } = StopCause::of(state) else { return Ok(()) };
    Err(Error::bad_input(
        codes::RESTORE_UNFINISHED,
        format!("the restore of the savepoint {name} has not finished"),
    )
    .in_pipeline(id)
    .help(format!("repeat the command that has `--savepoint {name}` or `--from-savepoint {name}`")))
}

/// Refuses a savepoint that the pipeline `id` cannot continue from. `base` is the plan of `saved`, and `plan` the requested one.
fn check_origin(
    id: &PipelineId,
    state: &PipelineState,
    saved: &Manifest,
    base: &Plan,
    plan: Option<&Plan>,
) -> Result<()> {
    let is_fork = saved.pipeline != *id;
    if is_rebuild(base) || plan.is_some_and(is_rebuild) {
        return Err(refusal("a rebuild keeps nothing of earlier runs", "run it with the earlier manifest"));
    }
    if is_fork && (plan.is_none() || state.committed.is_some() && check_complete(id, state).is_ok()) {
        return Err(refusal(
            "only a new pipeline can start from the savepoint of another",
            "give the manifest a new name; to continue this pipeline, leave the savepoint out",
        ));
    }
    if !is_fork && Some(saved.epoch) <= state.forgotten {
        return Err(refusal(
            "the pipeline was reset or deleted after this savepoint",
            "start one with another name from it, with `--from-savepoint`",
        ));
    }
    Ok(())
}

/// Refuses a fork that would take input away from the pipeline of `base`, which still exists.
fn check_shared_positions(base: &Plan, fork: &Plan, registry: &Registry) -> Result<()> {
    for (_, source) in base.sources() {
        let connector = registry.sources.get(source.connector.as_str());
        let consumes =
            connector.is_some_and(|of| (of.descriptor().abilities.consumes_position)(&source.config));
        if consumes && input::successor(source, fork, registry).is_some() {
            let other = &base.pipeline;
            let why = format!("the source {} would take input that {other} has not read yet", source.name);
            let help = format!(
                "nothing was changed. Start the new pipeline without the savepoint, so that it reads all rows; \
                 or delete {other} first, if the new one takes its place"
            );
            return Err(refusal(why, &help)
                .because("both would advance the same position on the server")
                .in_pipeline(&fork.pipeline));
        }
    }
    Ok(())
}

/// Has the whole result written to each of these sinks.
fn refill(plan: &mut Plan, sinks: &[String], after: Epoch) {
    let found =
        plan.sinks().filter(|(node, sink)| is_keyed_result(&node.schema) && sinks.contains(&sink.name));
    for node in Vec::from_iter(found.map(|(node, _)| node.id)) {
        results::refill(plan, node, after);
    }
}

/// A restore that has passed its checks.
pub struct Restore {
    savepoint: Savepoint,
    /// The plan under which the savepoint's state was made, as one of this pipeline.
    base: Plan,
    /// The plan to continue with.
    pub plan: Plan,
    /// The requested plan, if that of the savepoint first has to publish its open files. The caller then applies it as an edit.
    pub edit: Option<Plan>,
    /// What it does.
    pub report: Rewound,
    replays: Replays,
    /// The state that the checks have seen.
    state: PipelineState,
    /// What is recorded once it is complete.
    record: Option<LastRestore>,
    /// The checkpoint in `savepoint` has other positions than the stored one.
    moves_positions: bool,
    /// A user had paused the pipeline before the restore was requested.
    stays_paused: bool,
}

/// Whether a pipeline may commit before it is fenced.
fn is_running(checks: &Checks<'_>, state: &PipelineState) -> bool {
    checks.caller == Caller::Server
        && state.plan.is_some()
        && !matches!(state.phase, Phase::Paused | Phase::Failed | Phase::Finished)
}

/// Whether a pipeline is paused by a user, and not by itself or by a command that was interrupted.
fn is_paused_by_user(state: &PipelineState) -> bool {
    state.phase == Phase::Paused
        && !state.by_engine
        && !matches!(StopCause::of(state), StopCause::Restoring { .. } | StopCause::ClosingFiles)
}

impl Checks<'_> {
    /// Checks that the pipeline `id` can continue from a savepoint, with `plan` or else with that of the savepoint. Changes nothing.
    ///
    /// # Errors
    /// If rows would be lost or duplicated without the consent in `request`.
    pub async fn restore(
        &self,
        log: &dyn Log,
        id: &PipelineId,
        plan: Option<Plan>,
        request: &RewindBody,
    ) -> Result<Restore> {
        let state = log.read(id).await?.unwrap_or_default();
        conveyor_epoch::check_holder(self.store, id, &state).await?;
        if let Some(wanted) = &request.positions {
            return self.move_positions(id, state, wanted, request).await.map_err(|e| e.in_pipeline(id));
        }
        let savepoint = find(log, self.store, id, &request.savepoint).await?;
        let saved = &savepoint.manifest;
        self.store.check_savepoint(&savepoint).await?;
        let reference = saved.plan.as_ref().ok_or_else(|| {
            refusal("the savepoint is from a release that did not record its plan", "use a later one")
        })?;
        let mut base = Plan { forget: Forget::default(), ..self.store.get_plan(reference).await? };
        let is_fork = saved.pipeline != *id;
        check_origin(id, &state, saved, &base, plan.as_ref())?;
        let origin = conveyor_epoch::read(log, &saved.pipeline).await?;
        let requested = plan.as_ref().unwrap_or(&base);
        if is_fork && origin.plan.is_some() {
            check_shared_positions(&base, requested, self.targets.registry)?;
        }
        let ended = if is_fork { Vec::new() } else { self.store.replays_after(&savepoint).await? };
        let is_newest = state.committed.as_ref().is_some_and(|last| last.epoch == saved.epoch);
        let replays = Replays::decide(ended, !is_newest || state.is_settled());
        let asked = self.request(&state, None, requested, Accept::default());
        let refilled = super::results::refilled_at_restore(self, asked, &base).await;
        let mut report =
            effects::report(self, &origin, &savepoint, &base, (requested, &refilled), &replays).await?;
        if !is_fork {
            report.duplicates.extend(readers::find(self, log, &origin, saved, requested).await?);
        }
        if is_fork {
            base.nodes.iter_mut().for_each(|node| node.output = NodeOutput::Edges);
        }
        let (mut plan, edit) = match plan {
            Some(requested) => {
                let plan = self
                    .migrate_from(&savepoint, &base, requested.clone(), request.accept_state_loss)
                    .await?;
                let affected = open_files::affected(&base, &plan, self.targets.registry);
                match affected.into_iter().any(|node| saved.has_held_rows(node)) {
                    true => {
                        // The plan of the savepoint then removes the later output, and the report has promised the requested retention.
                        let mut first = base.clone();
                        first.facts.trash_keep_ms = plan.facts.trash_keep_ms;
                        (first, Some(requested))
                    }
                    false => (plan, None),
                }
            }
            None => (base.clone(), None),
        };
        if results::can_repeat(&plan) {
            refill(&mut plan, &refilled, saved.epoch);
        }
        effects::require_consent(&report, request).map_err(|e| e.in_pipeline(id))?;
        let is_current = self.store.is_same_plan(state.plan.as_ref(), &plan).await?;
        report.version = state.version + u64::from(!is_current);
        report.effects.extend(edit.as_ref().map(|_| {
            "the files that were open at the savepoint are published as they were; the new manifest follows as the next version".to_owned()
        }));
        let (base, record) = (Plan { pipeline: id.clone(), ..base }, repeats::record(request, &report));
        let stays_paused = is_paused_by_user(&state);
        Ok(Restore {
            savepoint,
            base,
            plan,
            edit,
            report,
            replays,
            state,
            record,
            moves_positions: false,
            stays_paused,
        })
    }

    /// Checks `plan` as an edit of a pipeline that has stopped at the savepoint.
    async fn migrate_from(
        &self,
        savepoint: &Savepoint,
        base: &Plan,
        plan: Plan,
        state_loss: bool,
    ) -> Result<Plan> {
        let Manifest { epoch, incarnation, plan_version, .. } = savepoint.manifest;
        let registry = self.targets.registry;
        let committed = Some(Committed { epoch, incarnation, manifest: savepoint.reference.clone() });
        let state = PipelineState {
            version: plan_version,
            phase: Phase::Paused,
            committed,
            ..PipelineState::default()
        };
        let pipeline = plan.pipeline.clone();
        let plan = Plan { pipeline: base.pipeline.clone(), ..plan };
        let plan = migration::migrate(
            self.store,
            registry,
            &state,
            Some(base),
            plan,
            Accept { state_loss, reset: false },
        )
        .await
        .map_err(|error| match pipeline == base.pipeline {
            true => error,
            // The usual advice would reset the other pipeline.
            false => refusal(
                "the new pipeline cannot use the state of the savepoint",
                "start it without the savepoint, so that it reads all rows",
            )
            .because(error.message())
            .in_pipeline(&pipeline),
        })?;
        Ok(Plan { pipeline, ..plan })
    }
}

impl Restore {
    /// The savepoint's pipeline, and the version of its plan.
    pub fn origin(&self) -> (&PipelineId, u64) {
        (&self.savepoint.manifest.pipeline, self.savepoint.manifest.plan_version)
    }

    /// The state of the pipeline that the checks have seen.
    pub fn state(&self) -> &PipelineState {
        &self.state
    }

    /// Whether the pipeline is to be paused after the restore, as it was before.
    pub fn stays_paused(&self) -> bool {
        self.stays_paused
    }

    /// Whether the caller has to drain the pipeline, for which it starts a stopped one. [`Self::after_drain`] follows in any case.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn must_drain(&self, checks: &Checks<'_>) -> Result<bool> {
        Ok(self.can_drain()
            && (is_running(checks, &self.state) || !self.unpublished(checks).await?.is_empty()))
    }

    /// Checks a rollback again with the arguments of [`Checks::restore`]. `drained` says why a drain has failed or was not possible.
    ///
    /// # Errors
    /// As for [`Checks::restore`], and if rows are still unpublished that no source can deliver again. No flag accepts that:
    /// `accept_state_loss` is needed for such a source anyway, and its user expects the rows in the trash.
    pub async fn after_drain(
        self,
        checks: &Checks<'_>,
        log: &dyn Log,
        plan: Option<Plan>,
        request: &RewindBody,
        drained: Result<()>,
    ) -> Result<Self> {
        let has_changed = log.read(&self.plan.pipeline).await?.unwrap_or_default() != self.state;
        let mut restore =
            if has_changed { self.checked_again(checks, log, plan, request).await? } else { self };
        let unpublished = restore.unpublished(checks).await?.join(", ");
        if unpublished.is_empty() {
            return Ok(restore);
        }
        if restore.must_keep_rows() && restore.can_drain() {
            let why = format!("the rollback would lose rows that are not published yet: {unpublished}");
            let help = "nothing was rolled back. If the pipeline is still publishing, repeat this command; otherwise fix \
                        the cause first. If that takes an edit, apply or run the corrected manifest without the savepoint";
            let error = refusal(why, help).in_pipeline(&restore.plan.pipeline);
            return Err(match drained {
                Ok(()) => error,
                Err(cause) => error.because(cause.description()),
            });
        }
        let effect =
            format!("rows that could not be published are discarded without the trash: {unpublished}");
        restore.report.effects.push(effect);
        Ok(restore)
    }

    /// Repeats [`Checks::restore`] with the same arguments, after the pipeline has changed.
    ///
    /// # Errors
    /// As for [`Checks::restore`].
    pub async fn checked_again(
        self,
        checks: &Checks<'_>,
        log: &dyn Log,
        plan: Option<Plan>,
        request: &RewindBody,
    ) -> Result<Self> {
        let again = checks.restore(log, &self.plan.pipeline, plan, request).await?;
        Ok(Self { stays_paused: self.stays_paused, ..again })
    }

    /// Whether it takes back what the pipeline has done since the savepoint.
    fn is_rollback(&self) -> bool {
        !self.moves_positions && self.savepoint.manifest.pipeline == self.plan.pipeline
    }

    /// An interrupted restore has left the pipeline with a plan that does not fit its checkpoint.
    fn can_drain(&self) -> bool {
        self.is_rollback() && check_complete(&self.plan.pipeline, &self.state).is_ok()
    }

    /// Whether the trash is promised rows of which it may get the only copy.
    pub fn must_keep_rows(&self) -> bool {
        self.is_rollback() && !self.report.missing_input.is_empty() && !Retention::of(&self.plan).is_off()
    }

    async fn unpublished(&self, checks: &Checks<'_>) -> Result<Vec<String>> {
        match self.is_rollback() {
            true => unpublished::find(checks, &self.state, &self.savepoint.manifest).await,
            false => Ok(Vec::new()),
        }
    }

    /// A command that changes nothing, and that the log refuses once the pipeline has committed again: its last commit, repeated.
    fn unless_committed(&self, at_us: i64) -> Option<Command> {
        let Committed { epoch, incarnation, manifest } = self.state.committed.clone()?;
        Some(Command::CommitEpoch {
            pipeline: self.plan.pipeline.clone(),
            version: self.state.version,
            incarnation,
            epoch,
            parent: None,
            manifest,
            watermark: None,
            last: false,
            at_us,
        })
    }

    /// The commands that stop and fence the pipeline, and give it its plan. A cluster has to apply them as one entry.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn begin(&self, checks: &Checks<'_>) -> Result<Vec<Command>> {
        let state = &self.state;
        let at_us = checks.targets.clock.wall_us();
        // The restored plan may have other targets than the last reset.
        if let Some(current) = state.plan.as_ref().filter(|_| state.forgotten.is_some()) {
            let current = checks.store.get_plan(current).await?;
            let request = checks.request(state, Some(&current), &self.plan, Accept::default());
            let orders = super::removals::orders(checks, request).await?;
            orders.record(checks, &self.plan.pipeline).await?;
        }
        let pipeline = self.plan.pipeline.clone();
        let plan = checks.store.replace_plan(state.plan.as_ref(), &self.plan).await?;
        let put = Command::PutPlan {
            pipeline: pipeline.clone(),
            plan,
            expect_version: state.version,
            expect_epoch: None,
            reset: false,
            at_us,
        };
        let restoring = StopCause::Restoring { savepoint: self.full_name() };
        // New positions come with the same plan, so the pipeline is complete without them.
        let cause = if self.moves_positions { StopCause::of(state) } else { restoring };
        let pause = self.phase(state.incarnation, Phase::Paused, &cause, at_us);
        let fence = Command::NewIncarnation {
            pipeline,
            expect: state.incarnation,
            assignment: state.assignment.clone(),
            reason: String::new(),
            life: uuid::Uuid::new_v4().simple().to_string(),
            at_us,
        };
        let mut commands =
            if state.plan.is_some() { vec![pause, fence, put] } else { vec![put, pause, fence] };
        // A later checkpoint may have acknowledged rows that are not published.
        if let Some(guard) = self.unless_committed(at_us).filter(|_| self.must_keep_rows()) {
            commands.insert(0, guard);
        }
        Ok(commands)
    }

    /// After those commands: commits the savepoint as the next checkpoint, and lets the pipeline start.
    ///
    /// # Errors
    /// Those of the log and the store. The pipeline then stays paused until the restore is repeated.
    pub async fn finish(&self, checks: &Checks<'_>, log: &dyn Log) -> Result<()> {
        let id = &self.plan.pipeline;
        let store = checks.store;
        let saved = &self.savepoint.manifest;
        let incarnation = Incarnation(self.state.incarnation.0 + 1);
        let at_us = checks.targets.clock.wall_us();
        let state = conveyor_epoch::read(log, id).await?;
        let parent = state.committed.as_ref().map(|last| last.epoch);
        // The newest checkpoint needs no copy, and may still have to be published.
        let undone = self.replays.undone();
        if (id, parent) != (&saved.pipeline, Some(saved.epoch)) || !undone.is_empty() || self.moves_positions
        {
            // Their output is about to be removed.
            for later in store.savepoints(id).await? {
                if *id == saved.pipeline && later.manifest.epoch > saved.epoch {
                    store.delete_savepoint(id, &later.name).await?;
                }
            }
            let epoch = Epoch(state.next_epoch);
            propose(log, Command::BeginEpoch { pipeline: id.clone(), incarnation }).await?;
            let plan = Some(store.replace_plan(state.plan.as_ref(), &self.base).await?);
            let version = state.version - u64::from(self.plan != self.base);
            let copy = Manifest {
                plan,
                plan_version: version,
                incarnation,
                epoch,
                parent: None,
                forgotten: state.forgotten,
                written_us: at_us,
                watermark: saved.watermark.max(state.watermark),
                ..copy::of(store, saved, &self.base, incarnation, undone).await?
            };
            let manifest = store.write(&copy).await?;
            let watermark = copy.watermark;
            propose(
                log,
                Command::CommitEpoch {
                    pipeline: id.clone(),
                    version,
                    incarnation,
                    epoch,
                    parent,
                    manifest,
                    watermark,
                    last: false,
                    at_us,
                },
            )
            .await?;
            for replay in undone {
                store.forget_ended_replay(replay).await?;
            }
        }
        if let Some(record) = &self.record {
            store.record_restore(id, record).await?;
        }
        let restored = StopCause::Restored { savepoint: self.full_name() };
        let (phase, cause) = if self.moves_positions {
            (Phase::Paused, StopCause::from_reason("its positions were set"))
        } else if self.stays_paused {
            (Phase::Paused, restored)
        } else if self.edit.is_some() {
            // Its sources must not read under the plan of the savepoint.
            (Phase::Draining, StopCause::ClosingFiles)
        } else {
            (Phase::Pending, restored)
        };
        propose(log, self.phase(incarnation, phase, &cause, at_us)).await
    }

    /// Does the whole restore, in a log that no control loop follows.
    ///
    /// # Errors
    /// As for [`Self::finish`].
    pub async fn apply(&self, checks: &Checks<'_>, log: &dyn Log) -> Result<()> {
        for command in self.begin(checks).await? {
            propose(log, command).await?;
        }
        self.finish(checks, log).await
    }

    fn full_name(&self) -> String {
        format!("{}/{}", self.savepoint.manifest.pipeline.name, self.savepoint.name)
    }

    fn phase(&self, incarnation: Incarnation, phase: Phase, cause: &StopCause, at_us: i64) -> Command {
        Command::SetPhase {
            pipeline: self.plan.pipeline.clone(),
            incarnation,
            phase,
            reason: cause.to_string(),
            published: false,
            by_engine: false,
            expect: Expected::default(),
            at_us,
        }
    }
}

async fn propose(log: &dyn Log, command: Command) -> Result<()> {
    match log.propose(command).await? {
        Outcome::Refused(why) => {
            Err(Error::fenced(codes::LOG_REFUSED, "the pipeline was changed or started during the restore")
                .because(why)
                .help("repeat the command"))
        }
        _ => Ok(()),
    }
}
