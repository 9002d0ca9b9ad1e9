//! Where an incarnation starts: the committed epoch and its manifest.

use conveyor_model::log::{Command, Committed, Log, Outcome, PipelineState};
use conveyor_model::manifest::{self, Manifest, ManifestRef};
use conveyor_model::plan::Plan;
use conveyor_model::{Epoch, Error, Incarnation, Life, PipelineId, Result};
use uuid::Uuid;

use crate::failpoints::{self, pass};
use crate::hold::{check_holder, hold};
use crate::{EpochComponents, codes};

/// What an incarnation starts from.
#[derive(Debug, Clone)]
pub struct Start {
    /// Our fencing token.
    pub incarnation: Incarnation,
    /// The log's reference to the plan.
    pub plan: Option<ManifestRef>,
    /// The committed epoch, if there is one.
    pub committed: Option<Committed>,
    /// The newest epoch that a target can have applied.
    pub newest_published: Option<Epoch>,
    /// The newest epoch from before a reset.
    pub forgotten: Option<Epoch>,
    /// The committed epoch's manifest.
    pub manifest: Option<Manifest>,
    /// An epoch that another control loop of this incarnation began and did not end.
    pub pending: Option<Epoch>,
    /// Distinguishes the pipeline from those with the same name in other logs.
    pub life: Life,
    /// Random id of this start, empty where the log has none.
    pub id: String,
    /// All targets have the committed epoch.
    pub settled: bool,
    /// It was started for a final drain, to close all windows.
    pub closes_windows: bool,
}

impl Start {
    /// Fences all earlier incarnations and reads the committed epoch. `assignment` is the task placement,
    /// opaque here.
    ///
    /// # Errors
    /// `BadInput` if the log does not know the pipeline; `Fenced` if another plan version is current, another
    /// start intervenes, or (code `store-taken`) the stored objects belong to another log; `Corrupt` if the
    /// manifest is damaged.
    pub async fn fence(
        plan: &Plan,
        version: u64,
        components: &EpochComponents,
        assignment: &str,
    ) -> Result<Self> {
        Self::fence_because(plan, version, components, assignment, "").await
    }

    /// Like `fence`, with a reason for the pipeline's history.
    pub async fn fence_because(
        plan: &Plan,
        version: u64,
        components: &EpochComponents,
        assignment: &str,
        reason: &str,
    ) -> Result<Self> {
        let mut state = current(plan, version, components).await?;
        check_holder(components.manifests.as_ref(), &plan.pipeline, &state).await?;
        let mut manifest = load(plan, &state, components).await?;
        let incarnation = new_incarnation(plan, &state, components, assignment, reason).await?;
        // The log decides the life id: it may already have one, or not accept one yet.
        let now = read(components.log.as_ref(), &plan.pipeline).await?;
        if now.incarnation == incarnation {
            hold(components.manifests.as_ref(), &plan.pipeline, &now).await?;
            // The previous incarnation could still commit until it was fenced.
            if now.committed != state.committed {
                state = PipelineState { plan: state.plan, ..now.clone() };
                manifest = load(plan, &state, components).await?;
            }
        }
        let PipelineState { life, life_began, start, closing, .. } = now;
        let state = PipelineState { pending: None, incarnation, life, life_began, start, closing, ..state };
        Ok(Self::of(incarnation, state, manifest))
    }

    /// Takes over the current incarnation, whose tasks run, from a control loop that is gone.
    pub async fn adopt(plan: &Plan, version: u64, components: &EpochComponents) -> Result<Self> {
        let state = current(plan, version, components).await?;
        let manifest = load(plan, &state, components).await?;
        Ok(Self::of(state.incarnation, state, manifest))
    }

    fn of(incarnation: Incarnation, state: PipelineState, manifest: Option<Manifest>) -> Self {
        Self {
            incarnation,
            plan: state.plan.clone(),
            newest_published: state.newest_published(),
            life: Life::from(&state),
            id: state.start.clone(),
            settled: state.is_settled(),
            closes_windows: state.closes_windows(),
            committed: state.committed,
            forgotten: state.forgotten,
            manifest,
            pending: state.pending,
        }
    }
}

/// The pipeline's state in the log.
///
/// # Errors
/// `BadInput` if the log does not know the pipeline.
pub async fn read(log: &dyn Log, pipeline: &PipelineId) -> Result<PipelineState> {
    log.read(pipeline).await?.ok_or_else(|| {
        Error::bad_input(codes::UNKNOWN_PIPELINE, "the log has no such pipeline")
            .help("apply its manifest first")
    })
}

async fn current(plan: &Plan, version: u64, components: &EpochComponents) -> Result<PipelineState> {
    let state = read(components.log.as_ref(), &plan.pipeline).await?;
    if state.version != version {
        return Err(Error::fenced(
            codes::STALE_PLAN,
            format!("plan version {version} was to run, but {} is current", state.version),
        )
        .help("apply the manifest again"));
    }
    Ok(state)
}

async fn new_incarnation(
    plan: &Plan,
    state: &PipelineState,
    components: &EpochComponents,
    assignment: &str,
    reason: &str,
) -> Result<Incarnation> {
    let command = Command::NewIncarnation {
        pipeline: plan.pipeline.clone(),
        expect: state.incarnation,
        assignment: assignment.to_owned(),
        reason: reason.to_owned(),
        life: Uuid::new_v4().simple().to_string(),
        at_us: components.clock.wall_us(),
    };
    match components.log.propose(command).await? {
        Outcome::Incarnation(incarnation) => {
            pass(failpoints::INCARNATION)?;
            Ok(incarnation)
        }
        Outcome::Refused(why) => {
            Err(Error::fenced(codes::START_REFUSED, "the pipeline was started concurrently")
                .because(why)
                .help("check whether another process runs this pipeline"))
        }
        other => {
            Err(Error::runtime(codes::LOG_ANSWER, format!("the log answered {other:?} to a new incarnation")))
        }
    }
}

async fn load(plan: &Plan, state: &PipelineState, components: &EpochComponents) -> Result<Option<Manifest>> {
    let Some(committed) = &state.committed else { return Ok(None) };
    let found = components.manifests.read(&plan.pipeline, &committed.manifest).await?;
    let fits =
        found.format == manifest::FORMAT && found.epoch == committed.epoch && found.pipeline == plan.pipeline;
    if !fits {
        return Err(Error::corrupt(
            codes::MANIFEST_MISMATCH,
            format!(
                "the manifest has format {} epoch {} of {}, but the log has epoch {}",
                found.format, found.epoch, found.pipeline, committed.epoch
            ),
        )
        .in_split(&committed.manifest.key));
    }
    Ok(Some(found))
}
