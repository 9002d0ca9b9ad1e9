//! What [`super::Control`] works on: the routers of a cluster, or the one process of `conveyorctl run`.

use std::sync::Arc;

use conveyor_model::level::NEWEST;
use conveyor_model::log::{Log, PipelineState};
use conveyor_model::stored::StoredObjects;
use conveyor_model::{PipelineId, Result};
use serde::de::DeserializeOwned;

use super::forward::{LeaderClient, Question};
use crate::standalone::{Standalone, not_a_cluster};

/// The log, and the processes that run tasks. A standalone process has no stored objects.
pub(crate) enum Backend {
    Cluster(Arc<LeaderClient>),
    Standalone(Arc<Standalone>),
}

impl Backend {
    /// The routers, for an operation that only a cluster has.
    pub(crate) fn routers(&self) -> Result<&Arc<LeaderClient>> {
        match self {
            Self::Cluster(routers) => Ok(routers),
            Self::Standalone(_) => Err(not_a_cluster("has no routers")),
        }
    }

    pub(crate) fn log(&self) -> &dyn Log {
        match self {
            Self::Cluster(routers) => routers.hub().log().as_ref(),
            Self::Standalone(own) => own.as_ref(),
        }
    }

    /// Asks the process that drives the pipelines.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, question: &Question) -> Result<T> {
        match self {
            Self::Cluster(routers) => routers.ask(question).await,
            Self::Standalone(own) => {
                Ok(serde_json::from_value(own.answer(question)?).expect("a question has one type of answer"))
            }
        }
    }

    /// Fails if this router was removed from its cluster.
    pub(super) async fn check_membership(&self) -> Result<()> {
        match self {
            Self::Cluster(routers) => routers.check_membership().await,
            Self::Standalone(_) => Ok(()),
        }
    }

    /// The format level that all processes support.
    pub(super) fn level(&self) -> u32 {
        self.routers().map_or(NEWEST, |routers| routers.hub().log().level())
    }

    /// Waits briefly until the log accepts changes. That of a standalone process always does.
    pub(super) async fn wait_until_writable(&self) -> Result<()> {
        match self {
            Self::Cluster(routers) => routers.hub().log().wait_until_writable().await,
            Self::Standalone(_) => Ok(()),
        }
    }

    /// The stored objects, as of all changes before the call.
    pub(super) async fn objects(&self) -> Result<Arc<StoredObjects>> {
        match self {
            Self::Cluster(routers) => routers.hub().log().objects().await,
            Self::Standalone(_) => Ok(Arc::default()),
        }
    }

    /// The stored objects that this process has applied, which may be stale.
    pub(super) fn applied_objects(&self) -> Arc<StoredObjects> {
        self.routers().map(|routers| routers.hub().log().applied_objects()).unwrap_or_default()
    }

    /// The state of a pipeline that this process has applied, which may be stale.
    pub(super) async fn applied(&self, id: &PipelineId) -> Result<Option<PipelineState>> {
        match self {
            Self::Cluster(routers) => Ok(routers.hub().log().applied(id)),
            Self::Standalone(own) => own.read(id).await,
        }
    }
}
