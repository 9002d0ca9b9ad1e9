//! Decides which state a changed plan inherits and which it discards. Used by `apply` and `conveyorctl run`.

use conveyor_api::windows::StepWindows;
use conveyor_epoch::reset::{loses_rows, one_time_source};
use conveyor_model::connector::{Descriptor, Registry};
use conveyor_model::dropped::{Omitted, Required};
use conveyor_model::facts::SqlDialect;
use conveyor_model::log::{Phase, PipelineState, What};
use conveyor_model::manifest::{Manifest, Manifests as _, NamedAck};
use conveyor_model::plan::{Forget, NodeInput, NodeOutput, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::text::hex;
use conveyor_model::{Error, Result};
use conveyor_planner::PlanDiff;
use conveyor_store::Store;
use sha2::{Digest as _, Sha256};

use crate::answer::if_usable;
use crate::codes;

/// The losses that the user has accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Accept {
    /// State that the changed plan cannot reuse may be lost.
    pub state_loss: bool,
    /// Progress is discarded; published output stays.
    pub reset: bool,
}

impl Accept {
    /// Adds a reset if either plan is a rebuild, unless it is the same plan with an unfinished run.
    ///
    /// # Errors
    /// The store's errors.
    pub async fn for_plan(
        self,
        store: &Store,
        registry: &Registry,
        state: &PipelineState,
        old: Option<&Plan>,
        new: &Plan,
    ) -> Result<Self> {
        let Some(old) = old.filter(|old| !self.reset && (is_rebuild(old) || is_rebuild(new))) else {
            return Ok(self);
        };
        let reset = !is_unedited(old, new, registry)?
            || state.committed.is_some() && crate::rebuild::interrupted(store, state, new).await?.is_none();
        Ok(Self { reset, ..self })
    }
}

/// The diff from the current plan `old` to `new`, including sources that earlier versions have read.
///
/// # Errors
/// The store's errors.
pub async fn diff(
    store: &Store,
    registry: &Registry,
    state: &PipelineState,
    old: Option<&Plan>,
    new: &Plan,
) -> Result<PlanDiff> {
    let new = &aligned(old, new.clone());
    if Accept::default().for_plan(store, registry, state, old, new).await?.reset {
        let mut diff = conveyor_planner::diff(old, new, registry);
        diff.states.clear();
        return Ok(diff);
    }
    let mut diff = diff_from(store, registry, state, old, new).await?;
    if let Some(lossless) = from_checkpoint(store, registry, state, new).await? {
        diff.states = lossless.states;
    }
    Ok(diff)
}

/// The diff from the plan of the last checkpoint, if the versions since then have committed nothing and `new` can use all its state.
async fn from_checkpoint(
    store: &Store,
    registry: &Registry,
    state: &PipelineState,
    new: &Plan,
) -> Result<Option<PlanDiff>> {
    let Some(committed) = &state.committed else { return Ok(None) };
    // A reset is the way out of a damaged checkpoint, and asks for a diff too.
    let Some(manifest) = if_usable(store.read(&new.pipeline, &committed.manifest).await)? else {
        return Ok(None);
    };
    let started = state.history.iter().rev().find(|change| change.what == What::Start);
    if can_commit(state) && started.is_none_or(|start| start.version != manifest.plan_version) {
        return Ok(None);
    }
    let Some(plan) = manifest.plan.filter(|_| manifest.plan_version < state.version) else { return Ok(None) };
    let Some(plan) = if_usable(store.get_plan(&plan).await)? else { return Ok(None) };
    let diff = diff_from(store, registry, state, Some(&plan), new).await?;
    Ok(diff.loses_state().is_empty().then_some(diff))
}

/// The plan as it would be stored after `old`; see [`conveyor_planner::align`].
pub fn aligned(old: Option<&Plan>, new: Plan) -> Plan {
    match old {
        Some(old) => conveyor_planner::align(old, new),
        None => new,
    }
}

pub(crate) fn can_commit(state: &PipelineState) -> bool {
    matches!(state.phase, Phase::Running | Phase::Draining | Phase::Degraded)
}

/// Refuses a reset while the checkpoint has the only copy of rows: in a step's state, or staged for a sink.
pub async fn check_reset(
    store: &Store,
    registry: &Registry,
    state: &PipelineState,
    plan: &Plan,
) -> Result<()> {
    let Some(committed) = &state.committed else { return Ok(()) };
    let exposed = plan.nodes.iter().filter_map(|node| Some((node, one_time_source(plan, node, registry)?)));
    let exposed: Vec<_> = exposed.collect();
    if exposed.is_empty() {
        return Ok(());
    }
    let manifest = match store.read(&plan.pipeline, &committed.manifest).await {
        Err(error) if error.kind() == conveyor_model::Kind::Corrupt => return Ok(()),
        manifest => manifest?,
    };
    for task in &manifest.tasks {
        let Some((node, source)) = exposed.iter().find(|(node, _)| node.name == task.node) else { continue };
        let unwritten = unwritten_rows(store, &manifest, task).await?;
        decide_reset(state, source, &node.name, unwritten)
            .map_err(|error| error.in_pipeline(&plan.pipeline))?;
    }
    Ok(())
}

/// Where a task has rows at a checkpoint that are not in a target.
enum Unwritten {
    InState,
    InSource,
    InInbox,
    Staged,
}

async fn unwritten_rows(
    store: &Store,
    manifest: &Manifest,
    NamedAck { node, ack }: &NamedAck,
) -> Result<Option<Unwritten>> {
    Ok(if ack.status.is_some_and(|held| held.rows_held > 0) {
        Some(Unwritten::InState)
    } else if ack.positions.values().any(|split| split.position.holds_messages()) {
        Some(Unwritten::InSource)
    } else if ack.status.is_some() && conveyor_epoch::inbox::has_rows(manifest, node, store).await? {
        Some(Unwritten::InInbox)
    } else if !ack.staged.is_empty() || manifest.has_held_rows(node) {
        Some(Unwritten::Staged)
    } else {
        None
    })
}

/// Refuses to discard the rows that `node` has of a source that cannot be read again.
fn decide_reset(state: &PipelineState, source: &str, node: &str, unwritten: Option<Unwritten>) -> Result<()> {
    let refuse = |what: &str, advice: &str| {
        let help = format!("nothing was reset; {advice}, or add --accept-state-loss");
        Err(loses_rows(source, &format!("{what} {node}")).help(help))
    };
    match unwritten {
        None => Ok(()),
        Some(Unwritten::InState) => {
            refuse("the state of", "write open windows first with `drain --final` or `run --final`")
        }
        Some(Unwritten::InSource) => refuse("messages that wait in", "let it run once without a reset first"),
        Some(Unwritten::InInbox) => refuse("replayed rows that wait for", "start it without a reset first"),
        // A running pipeline is drained before its reset.
        Some(Unwritten::Staged) if state.is_settled() || can_commit(state) => Ok(()),
        Some(Unwritten::Staged) => refuse(
            "rows that may not have reached",
            "start it without a reset first, so that they are published",
        ),
    }
}

async fn diff_from(
    store: &Store,
    registry: &Registry,
    state: &PipelineState,
    old: Option<&Plan>,
    new: &Plan,
) -> Result<PlanDiff> {
    let mut diff = conveyor_planner::diff(old, new, registry);
    if let (Some(old), Some(committed)) = (old, &state.committed) {
        let mut unfinished = diff.clone();
        unfinished.unfinished(old, new, registry);
        if StepWindows::are_possible(new) || unfinished != diff || !diff.loses_state().is_empty() {
            let manifest = store.read(&new.pipeline, &committed.manifest).await?;
            // A finished job has already assembled its output.
            if !manifest.finished {
                diff = unfinished;
            }
            diff.weigh(old, new, &manifest.totals, registry);
            // A step that still runs may take rows before the edit applies.
            if !can_commit(state) {
                diff.spare_empty_steps(old, new, |step| holds_nothing(&manifest, step));
            }
            diff.note_partial_results(old, new, &manifest);
            diff.require_earlier_input(old, new, &manifest, registry);
        }
    }
    if old.is_none() || state.committed.is_none() || !diff.adds_source() {
        return Ok(diff);
    }
    let reset = state.history.iter().rev().find(|change| change.what == What::Reset);
    let since = reset.map_or(0, |change| change.version);
    for earlier in state.plans.iter().filter(|p| (since..state.version).contains(&p.version)) {
        diff.returning(&store.get_plan(&earlier.plan).await?, new);
    }
    Ok(diff)
}

/// Whether all subtasks of an `aggregate`, `top` or `join` were empty at a commit. Its node has its id as name.
fn holds_nothing(manifest: &Manifest, step: &str) -> bool {
    let mut tasks = manifest.tasks.iter().filter(|task| task.node == step).peekable();
    tasks.peek().is_some()
        && tasks.all(|task| task.ack.status.is_some_and(|held| held.open_windows == 0 && held.rows_held == 0))
}

/// The plan to store, listing the state that it discards; or the current plan if nothing changes.
///
/// # Errors
/// `state-would-be-lost` if that is not accepted, `reset-required` if it cannot be, or the store's error.
pub async fn migrate(
    store: &Store,
    registry: &Registry,
    state: &PipelineState,
    old: Option<&Plan>,
    mut plan: Plan,
    accept: Accept,
) -> Result<Plan> {
    let Some(old) = old else { return Ok(plan) };
    plan = conveyor_planner::align(old, plan);
    if accept.reset && !accept.state_loss {
        check_reset(store, registry, state, old).await?;
    }
    if is_unedited(old, &plan, registry)? && !requires_other_values(old, &plan, registry) {
        return Ok(old.clone());
    }
    let Some(committed) = state.committed.as_ref().filter(|_| !accept.reset) else { return Ok(plan) };
    if let Some(lossless) = from_checkpoint(store, registry, state, &plan).await? {
        return Ok(Plan { forget: lossless.forgets(), ..plan });
    }
    let diff = diff_from(store, registry, state, Some(old), &plan).await?;
    decide_edit(&diff, &plan, accept)?;
    plan.forget = diff.forgets();
    // The committed epoch may still hold state that an earlier edit discarded.
    if store.read(&plan.pipeline, &committed.manifest).await?.plan_version < state.version {
        plan.forget.extend(old.forget.clone());
    }
    Ok(plan)
}

/// Whether `new` is the plan of the manifest that `old` was stored for.
fn is_unedited(old: &Plan, new: &Plan, registry: &Registry) -> Result<bool> {
    let leaves_postgres =
        old.facts.dialect == SqlDialect::Postgres && new.facts.dialect != SqlDialect::Postgres;
    Ok(!leaves_postgres
        && without_forget(&plainly(old, registry))? == without_forget(&plainly(new, registry))?)
}

/// A plan without the switches that only turn a planned default off. A stored plan means the same if it lacks them.
fn plainly(plan: &Plan, registry: &Registry) -> Plan {
    let remove = |descriptor: Option<Descriptor>, config: &mut serde_json::Value| {
        let (Some(descriptor), Some(config)) = (descriptor, config.as_object_mut()) else { return };
        for setting in descriptor.settings {
            let planned = setting.planned_default.and_then(|default| default.value.as_bool());
            if planned
                .is_some_and(|planned| config.get(setting.spec.name).is_some_and(|given| *given == !planned))
            {
                config.remove(setting.spec.name);
            }
        }
    };
    let mut plan = plan.clone();
    for node in &mut plan.nodes {
        if let NodeInput::Source(source) = &mut node.input {
            let connector = registry.sources.get(source.connector.as_str());
            remove(connector.map(|connector| connector.descriptor()), &mut source.config);
        }
        if let NodeOutput::Sink(sink) = &mut node.output {
            let connector = registry.sinks.get(sink.connector.as_str());
            remove(connector.map(|connector| connector.descriptor()), &mut sink.config);
        }
    }
    plan
}

/// Refuses an edit that loses state, unless that can be accepted and is.
fn decide_edit(diff: &PlanDiff, plan: &Plan, accept: Accept) -> Result<()> {
    let lost = diff.loses_state();
    if diff.requires_reset(plan) {
        let why = format!(
            "results that follow changes would stay wrong, because this edit loses\n  - {}\n",
            lost.join("\n  - ")
        );
        return Err(Error::bad_input(codes::RESET_REQUIRED, why).in_pipeline(&plan.pipeline).help(
            "undo the edit; or empty the targets and reset the pipeline (`--reset`), \
             which reads all rows again",
        ));
    }
    if !lost.is_empty() && !accept.state_loss {
        let id = &plan.pipeline;
        let lost = lost.join("\n  - ");
        let why = format!("{id} ran here before, and under this manifest it would lose\n  - {lost}\n");
        return Err(Error::bad_input(codes::STATE_WOULD_BE_LOST, why).in_pipeline(id).help(
            "if this is a new pipeline, give it another name and its own target, because it then \
             writes all rows from the start; otherwise accept the loss, or reset the pipeline",
        ));
    }
    Ok(())
}

/// Whether a source that must keep unplanned values omits others in a plan that is otherwise the same.
fn requires_other_values(old: &Plan, new: &Plan, registry: &Registry) -> bool {
    old.nodes.iter().zip(&new.nodes).any(|(before, after)| match (&before.input, &after.input) {
        (NodeInput::Source(before), NodeInput::Source(after)) => {
            Required::of(before, old.mode, registry).is_some_and(|required| required.except != after.omitted)
        }
        _ => false,
    })
}

/// The hex SHA-256 of a plan, ignoring the state that it discards. Applying a saved plan compares this.
///
/// # Errors
/// If the plan cannot be written as JSON.
pub fn fingerprint(plan: &Plan) -> Result<String> {
    let digest = Sha256::digest(without_forget(plan)?.to_string());
    Ok(hex(&digest))
}

/// A plan as JSON, without its format, without its list of discarded state, and without [`Omitted`]: plans of
/// earlier releases lack that, and are still the same plans.
fn without_forget(plan: &Plan) -> Result<serde_json::Value> {
    let mut plan = Plan { format: conveyor_model::level::NEWEST, forget: Forget::default(), ..plan.clone() };
    // Earlier releases stored PostgreSQL's dialect as DuckDB's, and an upgrade is no edit.
    if plan.facts.dialect == SqlDialect::Postgres {
        plan.facts.dialect = SqlDialect::DuckDb;
    }
    // Earlier releases did not record it. Values that have an effect also show in the rest of the plan.
    plan.facts.parameters = None;
    for node in &mut plan.nodes {
        if let NodeInput::Source(source) = &mut node.input {
            source.omitted = Omitted::default();
        }
    }
    serde_json::to_value(plan)
        .map_err(|e| Error::runtime(codes::PLAN_JSON, "the plan cannot be written as JSON").because(e))
}
