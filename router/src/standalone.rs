//! The control layer of `conveyorctl run --dashboard`: one process, with a single-voter log and a fixed set of pipelines.
//!
//! Operations change the log exactly as they do in a cluster. [`Control::supervise`] then does what the leader's control loop does
//! there, and the process reports itself as one router and one sidecar.

mod status;
mod supervise;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use conveyor_api::status::SidecarStatus;
use conveyor_epoch::EpochSnapshot;
use conveyor_model::connector::Registry;
use conveyor_model::log::{Command, Log, Outcome, PipelineState};
use conveyor_model::{Clock, Error, PipelineId, Result};
use conveyor_net::Journal;
use conveyor_store::{Store, StoreLocation};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::supervise::Attempt;
use self::supervise::Slot;
use crate::background::Background;
use crate::codes;
use crate::control::{Backend, Control, Parts};
use crate::logs::Logs;
use crate::manifests::Selection;
pub use conveyor_proto::v1::MemberMetrics;

/// The name of the process, where a cluster has that of a sidecar.
pub const NAME: &str = "local";

/// The part of the process that runs tasks.
#[async_trait]
pub trait Host: Send + Sync {
    /// The counters of a pipeline's newest attempt.
    fn counters(&self, id: &PipelineId) -> Option<(MemberMetrics, EpochSnapshot)>;

    /// The last epochs of that attempt.
    fn recent_epochs(&self, _id: &PipelineId) -> Vec<conveyor_epoch::CommittedEpoch> {
        Vec::new()
    }

    /// The resources of the process. Its name and tasks are filled in by the caller.
    fn resources(&self) -> SidecarStatus;

    /// The plans and positions that an edited pipeline resumes from.
    async fn resumed(&self) -> Selection;

    /// Answers a request for dead letters or tapped rows, as a sidecar does.
    async fn rows(&self, request: Vec<u8>) -> Result<Vec<u8>>;
}

/// What [`Control::standalone`] is made of.
pub struct Components {
    /// The pipelines of this run. The log may have others, which stay hidden.
    pub pipelines: Vec<PipelineId>,
    /// The log of the data directory.
    pub log: Arc<dyn Log>,
    /// Its store.
    pub store: Arc<Store>,
    /// Where the store is.
    pub place: StoreLocation,
    /// Connectors.
    pub registry: Registry,
    /// Subtasks per node, unless the manifest sets it.
    pub parallelism: u32,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Recent log lines.
    pub journal: Arc<Journal>,
    /// Runs the tasks.
    pub host: Arc<dyn Host>,
}

/// The pipelines of a run. As a [`Log`] it shows only them, and tells their supervisors of each change.
pub(crate) struct Standalone {
    pub(crate) host: Arc<dyn Host>,
    pub(crate) logs: Logs,
    log: Arc<dyn Log>,
    slots: BTreeMap<PipelineId, Slot>,
}

impl Control {
    /// The operations of a process that runs its own pipelines. Its background work ends with `stop`.
    pub fn standalone(components: Components, stop: CancellationToken) -> Self {
        let Components { pipelines, log, store, place, registry, parallelism, clock, journal, host } =
            components;
        let slots = pipelines.into_iter().map(|id| (id, Slot::default())).collect();
        let logs = Logs::new(NAME.to_owned(), &clock.wall_us().to_string(), journal);
        let own = Arc::new(Standalone { host, logs, log, slots });
        let background = Background { tasks: TaskTracker::new(), stop };
        background.spawn(own.clone().sample_periodically(clock.clone()));
        let backend = Backend::Standalone(own);
        Self::new(Parts {
            backend,
            store,
            place,
            registry,
            clock,
            background,
            parallelism,
            commits: Default::default(),
            isolation: None,
        })
    }
}

impl Standalone {
    /// Fails unless the pipeline is one of this run.
    pub(crate) fn slot(&self, id: &PipelineId) -> Result<&Slot> {
        self.slots
            .get(id)
            .ok_or_else(|| not_a_cluster("has only the pipelines that it was started with").in_pipeline(id))
    }
}

#[async_trait]
impl Log for Standalone {
    async fn propose(&self, command: Command) -> Result<Outcome> {
        let slot = self.slot(command.pipeline())?;
        slot.check_restartable().map_err(|e| e.in_pipeline(command.pipeline()))?;
        // The supervisor must hear of a command even if its caller stops waiting.
        let (log, changed) = (self.log.clone(), slot.changed.clone());
        let proposal = tokio::spawn(async move {
            let outcome = log.propose(command).await;
            changed.notify_one();
            outcome
        });
        proposal.await.map_err(|e| Error::runtime(codes::LOG_ANSWER, "the log did not answer").because(e))?
    }

    async fn read(&self, id: &PipelineId) -> Result<Option<PipelineState>> {
        if self.slots.contains_key(id) { self.log.read(id).await } else { Ok(None) }
    }

    async fn list(&self) -> Result<Vec<(PipelineId, PipelineState)>> {
        Ok(self.log.list().await?.into_iter().filter(|(id, _)| self.slots.contains_key(id)).collect())
    }
}

/// The error for an operation that needs a cluster. `lack` continues "`conveyorctl run`, which".
pub(crate) fn not_a_cluster(lack: &str) -> Error {
    Error::fenced(codes::NOT_A_CLUSTER, format!("this server is `conveyorctl run`, which {lack}"))
        .help("change its manifest files and start it again, or use a cluster")
}
