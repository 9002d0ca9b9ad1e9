//! Runs the job of a replay in a temporary data directory, without its sinks. The pipeline's store is only read.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use conveyor_api::repair::Preview;
use conveyor_engine::{Metrics, Shutdown};
use conveyor_model::plan::Plan;
use conveyor_model::state::{ReplayState, StateRef, StateStore};
use conveyor_model::{Error, Incarnation, PipelineId, Result, TaskId};
use conveyor_store::StoreLocation;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Replay;
use crate::codes;
use crate::node::{DataDirectory, Node};
use crate::replay::recorder::Recorder;

/// A server stops the steps after this time, to answer within its own limit.
const STEPS_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct Scratch(TempDir);

impl Scratch {
    pub(super) fn new(node: &Node) -> Result<Self> {
        let parent = if node.served.is_some() { node.folder.clone() } else { std::env::temp_dir() };
        let made = tempfile::Builder::new()
            .prefix("conveyor-replay-")
            .permissions(std::fs::Permissions::from_mode(0o700))
            .tempdir_in(&parent);
        made.map(Self).map_err(|e| {
            Error::runtime(codes::REPLAY_FILE, "the temporary folder of a dry run cannot be created")
                .in_split(parent.display())
                .because(e)
                .help("set TMPDIR to a writable folder")
        })
    }

    pub(super) fn letters(&self) -> PathBuf {
        self.folder().join("letters.arrow")
    }
}

impl DataDirectory for Scratch {
    fn folder(&self) -> &Path {
        self.0.path()
    }

    fn store_place(&self) -> Result<StoreLocation> {
        Ok(StoreLocation {
            location: self.folder().join("store").display().to_string(),
            options: Default::default(),
        })
    }
}

impl Replay<'_> {
    /// Completes a preview with what the steps make of the dead letters in `scratch`. `None` if a server's time has run out.
    pub(super) async fn try_steps(
        &self,
        mut plan: Plan,
        scratch: &Scratch,
        preview: Preview,
    ) -> Result<Option<Preview>> {
        let (node, mut registry) = (Node::open(scratch).await?, self.connectors());
        let recorder = Recorder::new(preview, &mut plan, &mut registry);
        let version = node.put_plan(&plan, 0).await?;
        let mut components = self.node.components_with(recorder.clone(), registry);
        components.manifests = node.store.clone();
        components.state = Arc::new(Overlay { own: node.store.clone(), pipeline: self.node.store.clone() });
        self.seed(&plan, &mut components).await?;
        let (served, stop) = (self.node.served.as_ref(), CancellationToken::new());
        let guard = stop.clone().drop_guard();
        let limit = served.map_or(Duration::MAX, |_| STEPS_WITHIN);
        let _timer = AbortOnDropHandle::new(tokio::spawn(async move {
            tokio::time::sleep(limit).await;
            drop(guard);
        }));
        let (config, metrics) =
            (served.map(|served| served.config.clone()).unwrap_or_default(), Arc::new(Metrics::new(&plan)));
        let shutdown = Shutdown { drain: CancellationToken::new(), stop: stop.clone() };
        let end = conveyor_engine::run(
            Arc::new(plan),
            version,
            node.log.clone(),
            components,
            config,
            metrics,
            shutdown,
        )
        .await;
        Ok((!stop.is_cancelled() && end?.finished).then(|| recorder.preview.lock().clone()))
    }
}

/// Writes to its own store, and also reads that of the pipeline.
struct Overlay {
    own: Arc<dyn StateStore>,
    pipeline: Arc<dyn StateStore>,
}

#[async_trait]
impl StateStore for Overlay {
    async fn put(
        &self,
        pipeline: &PipelineId,
        incarnation: Incarnation,
        task: TaskId,
        step: &str,
        snapshot: Bytes,
    ) -> Result<StateRef> {
        self.own.put(pipeline, incarnation, task, step, snapshot).await
    }

    async fn replay_state(&self, pipeline: &PipelineId, number: u64) -> Result<Option<ReplayState>> {
        self.pipeline.replay_state(pipeline, number).await
    }

    async fn get(&self, reference: &StateRef) -> Result<Bytes> {
        match self.own.get(reference).await {
            Err(error) if error.code() == codes::OBJECT_MISSING => self.pipeline.get(reference).await,
            read => read,
        }
    }
}
