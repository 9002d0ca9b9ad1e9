//! Dead letters and taps: tells the process that does the work what the log knows, and returns its answer unread.

use conveyor_api::row_request::{RowOperation, RowRequest};
use conveyor_api::rows::ReplayStatus;
use conveyor_model::facts::message::Remark;
use conveyor_model::facts::{EdgeName, EdgeRole};
use conveyor_model::log::{Phase, PipelineState};
use conveyor_model::mask::unmasked_edges;
use conveyor_model::plan::Plan;
use conveyor_model::{Error, Incarnation, PipelineId, Result};

use super::Control;
use super::backend::Backend;
use super::forward::Question;
use crate::codes;
use crate::services::{RowHosts, RowInquiry, sender};

impl Control {
    /// Resumes a finished job whose result a replay has changed, once that replay has ended. `answer` is its first status.
    pub(crate) async fn resume_after_replay(&self, id: PipelineId, by: String, answer: &[u8]) {
        let parse = |answer: &[u8]| serde_json::from_slice::<ReplayStatus>(answer).unwrap_or_default();
        let (control, mut status) = (self.clone(), parse(answer));
        let has_ended = status.state != "running";
        let follow = async move {
            while status.state == "running" {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                status = parse(&control.rows(&id, RowOperation::ReplayStatus).await?);
            }
            if status.notices.iter().any(|notice| Remark::JobRunsAgain.is_in(notice))
                && control.state(&id).await?.visible_phase() == Phase::Finished
            {
                control.resume(&id, &format!("{by}, after a replay"), None).await?;
            }
            Ok::<_, Error>(())
        };
        let task = tokio::spawn(async {
            follow
                .await
                .unwrap_or_else(|error| tracing::warn!(%error, "a job could not be resumed after its replay"))
        });
        if has_ended {
            drop(task.await);
        }
    }

    /// The JSON of the response to an operation.
    pub(crate) async fn rows(&self, id: &PipelineId, operation: RowOperation) -> Result<Vec<u8>> {
        let state = self.state(id).await?;
        let mut request = request(id, state, operation);
        match self.backend() {
            Backend::Standalone(standalone) => {
                standalone
                    .host
                    .rows(serde_json::to_vec(&request).expect("requests are JSON with text keys"))
                    .await
            }
            Backend::Cluster(leader) => {
                // Sidecars of the first release write no life id.
                request.life_began = Incarnation(u64::MAX);
                let plan = self.0.store.get_plan(&request.plan).await?;
                let hosts = RowHosts::of(&plan, &request.operation, &self.0.registry);
                let is_change = request.operation.is_change();
                let question = Question::Rows(Box::new(RowInquiry { hosts, request }));
                leader.ask_bytes(&question).await.map_err(|error| explain(error, is_change))
            }
        }
    }

    /// Whether a link's rows need the dead-letter permission: it carries dead letters or unmasked values, or is fused.
    ///
    /// # Errors
    /// `unknown-pipeline` or `unknown-link`.
    pub(crate) async fn is_link_protected(&self, id: &PipelineId, link: &str) -> Result<bool> {
        let plan: Plan = self.plan_of(id, None).await?;
        if sender(&plan, link).is_none() {
            return Err(Error::bad_input(
                codes::UNKNOWN_LINK,
                format!("the plan has no link `{}`", link.escape_debug()),
            )
            .in_pipeline(id)
            .help("the pipeline's `graph` lists the ids of its links"));
        }
        let is_fused = plan.edges.iter().all(|edge| edge.name != link);
        Ok(is_fused
            || EdgeName::parse(link).role == EdgeRole::DeadLetters
            || unmasked_edges(&plan).contains(link))
    }
}

fn request(id: &PipelineId, state: PipelineState, operation: RowOperation) -> RowRequest {
    RowRequest {
        pipeline: id.clone(),
        finished: state.visible_phase() == Phase::Finished,
        plan: state.plan.expect("only pipelines with a plan have a state"),
        life: state.life,
        life_began: state.life_began,
        forgotten: state.forgotten.unwrap_or_default(),
        committed: state.committed.map(|epoch| epoch.manifest),
        operation,
    }
}

fn explain(error: Error, is_change: bool) -> Error {
    match error.code() {
        codes::ROUTER_UNANSWERED | codes::SIDECAR_UNANSWERED if is_change => {
            error.help("it may have started, and then continues; repeating the request replays no row twice")
        }
        _ => error,
    }
}
