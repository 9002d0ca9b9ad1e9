//! The operations behind REST, GraphQL, the dashboard and `conveyorctl`, in a cluster and in `run --dashboard`.
//!
//! Every router serves every operation: changes go through the log, and leader-only queries are forwarded.

mod activity;
mod backend;
pub mod backup;
mod counters;
pub(crate) mod forward;
pub(crate) mod identity;
mod ledgers;
mod logs;
mod mixed_versions;
pub(crate) mod objects;
pub(crate) mod owners;
mod phases;
mod plans;
mod publishing;
mod queries;
mod reapply;
mod removals;
pub mod restore;
mod rows;
mod savepoints;
pub(crate) mod schemas;
mod stored;
mod tenants;
mod versions;
mod windows;

use std::sync::Arc;

use conveyor_model::connector::Registry;
use conveyor_model::log::{Command, Log, Outcome, PipelineState, Refusal};
use conveyor_model::plan::Plan;
use conveyor_model::{Clock, Error, PipelineId, Result};
use conveyor_raft::ReplicatedLog;
use conveyor_store::{Store, StoreLocation};

pub use conveyor_api::status as types;

pub(crate) use self::backend::Backend;
pub use self::plans::{Accept, Apply, ApplyResult, PlanProposal};
pub(crate) use self::queries::MetricsSnapshot;
pub(crate) use self::tenants::Requester;
use crate::background::Background;
use crate::codes;

/// The façade of a router. Clones share their state.
#[derive(Clone)]
pub struct Control(Arc<Parts>, Arc<Requester>);

pub(crate) struct Parts {
    pub(crate) backend: Backend,
    pub(crate) commits: activity::Commits,
    pub(crate) store: Arc<Store>,
    /// Where the store is.
    pub(crate) place: StoreLocation,
    pub(crate) registry: Registry,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) background: Background,
    /// Subtasks per node, unless the manifest sets it.
    pub(crate) parallelism: u32,
    pub(crate) isolation: Option<crate::Isolation>,
}

impl Control {
    pub(crate) fn new(parts: Parts) -> Self {
        Self(Arc::new(parts), Arc::default())
    }

    pub(crate) fn backend(&self) -> &Backend {
        &self.0.backend
    }

    pub(crate) fn is_standalone(&self) -> bool {
        matches!(self.0.backend, Backend::Standalone(_))
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.0.store
    }

    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.0.clock
    }

    pub(crate) fn background(&self) -> &Background {
        &self.0.background
    }

    fn log(&self) -> &dyn Log {
        self.0.backend.log()
    }

    /// The log, for an operation that only a cluster has.
    fn replicated_log(&self) -> Result<&Arc<ReplicatedLog>> {
        Ok(self.0.backend.routers()?.hub().log())
    }

    /// The committed state of a pipeline that has a plan.
    async fn state(&self, id: &PipelineId) -> Result<PipelineState> {
        self.backend().check_membership().await?;
        let state = self.log().read(id).await?.filter(|s| s.plan.is_some());
        state.ok_or_else(|| self.no_plan(id))
    }

    /// The current plan of a state.
    async fn current_plan(&self, state: &PipelineState) -> Result<Option<Plan>> {
        match &state.plan {
            Some(reference) => Ok(Some(self.0.store.get_plan(reference).await?)),
            None => Ok(None),
        }
    }

    async fn propose(&self, command: Command) -> Result<Outcome> {
        self.log().propose(command).await
    }
}

fn unknown(id: &PipelineId) -> Error {
    Error::bad_input(codes::UNKNOWN_PIPELINE, format!("the cluster has no pipeline {id}"))
        .in_pipeline(id)
        .help("apply its manifest first; `get` lists the pipelines")
}

/// The error for a command that the log refused.
fn refused(id: &PipelineId, what: &str, outcome: &Outcome) -> Error {
    let error = match outcome {
        Outcome::Refused(why @ Refusal::StalePlan { got, current }) => {
            stale(*got, *current).because(why.clone())
        }
        Outcome::Refused(why @ Refusal::UnknownPipeline) => {
            Error::bad_input(codes::UNKNOWN_PIPELINE, format!("the cluster has no pipeline {id}"))
                .because(why.clone())
        }
        Outcome::Refused(why) => {
            Error::fenced(codes::LOG_REFUSED, format!("the log refused {what}")).because(why.clone())
        }
        other => Error::runtime(codes::LOG_ANSWER, format!("the log answered {other:?} to {what}")),
    };
    error.in_pipeline(id)
}

/// The error for a caller that expected a different version; 0 means none.
pub(crate) fn stale(got: u64, current: u64) -> Error {
    let why = match (got, current) {
        (_, 0) => format!("version {got} of the pipeline was expected, and there is none now"),
        (0, _) => format!("the pipeline already exists: it has version {current} now"),
        (got, current) if got < current => {
            format!("the pipeline was changed since version {got}: it has version {current} now")
        }
        _ => format!("version {got} of the pipeline was expected, and it has version {current}"),
    };
    Error::fenced(codes::STALE_PLAN, why).help("check its history for what has changed, and plan again")
}
