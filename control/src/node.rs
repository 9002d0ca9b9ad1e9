//! The embedded node: a single-voter log, an object store and the connectors, for commands that need no cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conveyor_engine::{Config, EngineComponents, PreviousPlan, SystemClock};
use conveyor_model::connector::Registry;
use conveyor_model::dead_letter::DeadLetterQueue;
use conveyor_model::log::{Command, Log, Outcome, Phase, PipelineState};
use conveyor_model::manifest::Manifests as _;
use conveyor_model::plan::{NodeOutput, Plan};
use conveyor_model::rebuild::is_rebuild;
use conveyor_model::runs::Roles;
use conveyor_model::secret::Secrets;
use conveyor_model::trash::Retention;
use conveyor_model::{Clock as _, Error, PipelineId, Positions, Result, RowRef};
use conveyor_objects::EnvSecrets;
use conveyor_raft::{LogView, SharedLog, SingleVoterLog};
use conveyor_store::dlq::{LetterId, LetterNumbers};
use conveyor_store::{DeadLetterStore, Store, StoreLocation};
use tokio_util::sync::CancellationToken;

use crate::codes;

/// The settings of a data directory.
pub trait DataDirectory: Sync {
    /// The folder of the log and of temporary files.
    fn folder(&self) -> &Path;

    /// The object store of plans, manifests and state.
    ///
    /// # Errors
    /// If its settings are invalid.
    fn store_place(&self) -> Result<StoreLocation>;

    /// Settings of the log.
    fn log_options(&self) -> conveyor_raft::Options {
        conveyor_raft::Options::default()
    }
}

/// The stored state of pipelines that are being resumed.
#[derive(Debug, Default)]
pub struct Known {
    /// Previous plans, whose inferred column types are kept.
    pub plans: BTreeMap<PipelineId, Plan>,
    /// Plans of jobs whose types are inferred again; only their column order is kept.
    pub ended: BTreeMap<PipelineId, Plan>,
    /// The positions from which their sources resume.
    pub positions: BTreeMap<PipelineId, Positions>,
}

/// A pipeline with its state and its current plan, or why that cannot be read.
pub type StoredPipeline = (PipelineId, PipelineState, Result<Plan>);

/// The content of one data directory.
pub struct Node {
    /// The log.
    pub log: Arc<dyn Log>,
    /// Manifests, plans and state.
    pub store: Arc<Store>,
    pub(crate) folder: PathBuf,
    pub(crate) place: StoreLocation,
    pub(crate) served: Option<Served>,
}

/// The settings of a replay that a server runs. Its log is in the store, and its folder is lost if it is interrupted.
pub(crate) struct Served {
    pub(crate) secrets: Arc<dyn Secrets>,
    pub(crate) config: Config,
    /// Ends the replay early.
    pub(crate) stop: CancellationToken,
    /// Whether the pipeline has finished.
    pub(crate) finished: bool,
}

impl Node {
    /// Opens or creates the data directory.
    ///
    /// # Errors
    /// If another process holds it, or it cannot be read or written.
    pub async fn open(data: &impl DataDirectory) -> Result<Self> {
        Self::open_with(data, |folder| Ok(Arc::new(SingleVoterLog::open_with(folder, data.log_options())?)))
    }

    /// Like [`Self::open`], but other processes may open the directory in the same way for other pipelines.
    ///
    /// # Errors
    /// If another process holds the whole directory or one of these pipelines, or it cannot be read or written.
    pub fn open_for(data: &impl DataDirectory, pipelines: &[PipelineId]) -> Result<Self> {
        Self::open_with(data, |folder| Ok(Arc::new(SharedLog::open(folder, data.log_options(), pipelines)?)))
    }

    fn open_with(
        data: &impl DataDirectory,
        open_log: impl FnOnce(&Path) -> Result<Arc<dyn Log>>,
    ) -> Result<Self> {
        std::fs::create_dir_all(data.folder()).map_err(|e| {
            Error::bad_input(codes::UNWRITABLE_DATA_DIR, "the data directory cannot be created")
                .in_split(data.folder().display())
                .because(e)
                .help("give another one with --data-dir")
        })?;
        let log = open_log(&data.folder().join("log"))?;
        let place = data.store_place()?;
        let store = Store::open(place.clone())?;
        Ok(Self { log, store: Arc::new(store), folder: data.folder().to_owned(), place, served: None })
    }

    /// The folder for spilling to disk. Nothing is left there.
    pub fn scratch(&self) -> PathBuf {
        self.folder.join("scratch")
    }

    /// Opens a read-only snapshot of the data directory, if it exists, even while another process uses it.
    /// The log accepts no commands.
    pub async fn view(data: &impl DataDirectory) -> Result<Option<Self>> {
        let folder = data.folder().join("log");
        if !folder.is_dir() {
            return Ok(None);
        }
        let log = LogView::open(&folder)?;
        let place = data.store_place()?;
        let store = Store::open_existing(place.clone())?;
        Ok(Some(Self {
            log: Arc::new(log),
            store: Arc::new(store),
            folder: data.folder().to_owned(),
            place,
            served: None,
        }))
    }

    /// Where a plan's dead letters are stored.
    ///
    /// # Errors
    /// `settings-invalid` for invalid object store settings.
    pub fn dlq_place(data: &impl DataDirectory, plan: &Plan) -> Result<StoreLocation> {
        conveyor_store::dlq::place(&data.store_place()?, plan)
    }

    /// The location of its store.
    pub fn store_place(&self) -> &StoreLocation {
        &self.place
    }

    /// The location of a plan's dead letters.
    pub fn letters_place(&self, plan: &Plan) -> Result<StoreLocation> {
        conveyor_store::dlq::place(&self.place, plan)
    }

    /// The default location of dead letters.
    pub fn usual_dlq_place(data: &impl DataDirectory) -> Result<StoreLocation> {
        let store = data.store_place()?;
        Ok(StoreLocation { location: conveyor_store::dlq::usual_location(&store.location), ..store })
    }

    /// A data directory's pipelines with their states and current plans; `None` if it does not exist. An
    /// unreadable plan does not hide the others.
    pub async fn plans(data: &impl DataDirectory) -> Result<Option<Vec<StoredPipeline>>> {
        let Some(node) = Self::view(data).await? else { return Ok(None) };
        let mut plans = Vec::new();
        for (id, state) in node.log.list().await? {
            if let Some(reference) = &state.plan {
                let plan = node.store.get_plan(reference).await.map_err(|e| e.in_pipeline(&id));
                plans.push((id, state, plan));
            }
        }
        Ok(Some(plans))
    }

    /// The state that the next run resumes from. Problems with the directory are reported when it is opened.
    pub async fn continued(data: &impl DataDirectory, registry: &Registry) -> Known {
        let mut positions = BTreeMap::new();
        let mut plans = Self::plans(data).await.ok().flatten().unwrap_or_default();
        plans.retain(|(.., plan)| !plan.as_ref().is_ok_and(is_rebuild));
        if let Ok(Some(node)) = Self::view(data).await {
            for (id, state, _) in &plans {
                let Some(committed) = &state.committed else { continue };
                if let Ok(manifest) = node.store.read(id, &committed.manifest).await {
                    positions.insert(id.clone(), manifest.positions());
                }
            }
        }
        let mut known = Known { positions, ..Known::default() };
        for (id, state, plan) in plans {
            let (Some(_), Ok(plan)) = (state.committed, plan) else { continue };
            // A finished job infers its types again from the files that exist then, unless its output or its state
            // records the column types.
            match state.phase == Phase::Finished
                && !writes_types(&plan, registry)
                && !Roles::of(&plan, registry).keeps_input()
            {
                true => known.ended.insert(id, plan),
                false => known.plans.insert(id, plan),
            };
        }
        known
    }

    /// The parts that the engine runs on.
    ///
    /// # Errors
    /// If the dead letters' place cannot be opened.
    pub fn components(&self, plan: &Plan, registry: Registry) -> Result<EngineComponents> {
        let dlq = DeadLetterStore::of_plan(&self.place, plan, Arc::new(SystemClock::new()))?;
        Ok(self.components_with(dlq, registry))
    }

    /// Like `components`, for a replay. `tried` counts each dead letter's replays, including this one, and
    /// `life` is the life that they belong to.
    pub fn components_of_replay(
        &self,
        plan: &Plan,
        registry: Registry,
        tried: LetterNumbers,
        life: &str,
    ) -> Result<EngineComponents> {
        let dlq = DeadLetterStore::of_plan(&self.place, plan, Arc::new(SystemClock::new()))?;
        let dlq = dlq.of_life(life).with_attempts(Arc::new(move |operator, row| {
            Ok(1 + tried.get(&letter_id(operator, row).key())?)
        }));
        Ok(self.components_with(dlq, registry))
    }

    pub(crate) fn secrets(&self) -> Arc<dyn Secrets> {
        match &self.served {
            Some(served) => served.secrets.clone(),
            None => Arc::new(EnvSecrets),
        }
    }

    pub(crate) fn components_with(
        &self,
        dlq: impl DeadLetterQueue + 'static,
        registry: Registry,
    ) -> EngineComponents {
        EngineComponents {
            registry,
            manifests: self.store.clone(),
            state: self.store.clone(),
            dlq: Arc::new(dlq),
            clock: Arc::new(SystemClock::new()),
            secrets: self.secrets(),
            seed: None,
            before: None,
            exchange: None,
        }
    }

    /// The plan of a pipeline's committed epoch, if its version is not `version`, which is that of `running`.
    ///
    /// # Errors
    /// If the log, the epoch's manifest or the plan cannot be read.
    pub async fn before(&self, running: &Plan, version: u64) -> Result<Option<PreviousPlan>> {
        let id = &running.pipeline;
        let Some(committed) = self.log.read(id).await?.and_then(|state| state.committed) else {
            return Ok(None);
        };
        let Some(plan) = self.store.plan_before(id, &committed.manifest, version).await? else {
            return Ok(None);
        };
        let dlq = DeadLetterStore::of_plan(&self.place, &plan, Arc::new(SystemClock::new()))?;
        let dlq = dlq.with_retention(Retention::of(running));
        Ok(Some(PreviousPlan { plan: Arc::new(plan), dlq: Arc::new(dlq) }))
    }

    /// The state and the current plan of a pipeline, if the log knows it.
    ///
    /// # Errors
    /// If the log or the plan cannot be read.
    pub async fn current(&self, id: &PipelineId) -> Result<(PipelineState, Option<Plan>)> {
        let state = self.log.read(id).await?.unwrap_or_default();
        let plan = match &state.plan {
            Some(reference) => Some(self.store.get_plan(reference).await?),
            None => None,
        };
        Ok((state, plan))
    }

    /// The same for a pipeline that is about to get the plan `new`. A lost or corrupt plan is rebuilt from
    /// the same manifest, and is not needed for a reset.
    pub async fn known(&self, new: &Plan, reset: bool) -> Result<(PipelineState, Option<Plan>)> {
        let state = self.log.read(&new.pipeline).await?.unwrap_or_default();
        let old = self.store.plan_to_replace(state.plan.as_ref(), new, reset).await?;
        Ok((state, old))
    }

    /// Registers a plan and returns its version.
    ///
    /// # Errors
    /// If another process registered one in between.
    pub async fn put_plan(&self, plan: &Plan, expect_version: u64) -> Result<u64> {
        let current = self.log.read(&plan.pipeline).await?.and_then(|state| state.plan);
        let reference = self.store.replace_plan(current.as_ref(), plan).await?;
        let at_us = SystemClock::new().wall_us();
        let pipeline = plan.pipeline.clone();
        let command = Command::PutPlan {
            pipeline,
            plan: reference,
            expect_version,
            expect_epoch: None,
            reset: false,
            at_us,
        };
        self.propose_plan(&plan.pipeline, command).await
    }

    /// Proposes a `PutPlan`, and returns the plan's version.
    ///
    /// # Errors
    /// If the log refuses it.
    pub async fn propose_plan(&self, id: &PipelineId, put: Command) -> Result<u64> {
        match self.log.propose(put).await? {
            Outcome::PlanVersion(version) => Ok(version),
            Outcome::Refused(why) => {
                Err(Error::runtime(codes::PLAN_REFUSED, format!("the log refused the plan: {why}"))
                    .in_pipeline(id))
            }
            other => {
                Err(Error::runtime(codes::LOG_ANSWER, format!("the log answered PutPlan with {other:?}")))
            }
        }
    }
}

/// Identity of the dead letter that a row would be if it failed in this step.
fn letter_id(operator: &str, row: &RowRef) -> LetterId {
    LetterId {
        operator_id: operator.to_string(),
        source: row.source.to_string(),
        split: row.split.to_string(),
        position: row.position as i64,
        row_index: i64::from(row.sub),
    }
}

/// Whether a pipeline's output records its column types.
fn writes_types(plan: &Plan, registry: &Registry) -> bool {
    plan.nodes.iter().any(|node| match &node.output {
        NodeOutput::Sink(sink) => registry.sinks.get(&*sink.connector).is_some_and(|connector| {
            connector.output_info(&sink.config, &node.schema, plan.mode).stores_types
        }),
        NodeOutput::Edges => false,
    })
}
