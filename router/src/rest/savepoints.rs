//! Savepoints, and the state that a deleted pipeline leaves.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use conveyor_api::client::ChangeOptions;
use conveyor_api::savepoints::{RewindBody, Rewound, SavepointBody, SavepointInfo};
use conveyor_model::Result;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{
    Caller, ChangeQuery, ExpectedVersion, ForCaller, IfMatch, JsonBody, PathId, PipelinePath, QueryParams,
};
use super::page::{Page, PageQuery};
use super::pipelines::version_conflict;
use super::problem::{ChangeErrors, ChangeWithBodyErrors, Problem, ReadPlanErrors};
use super::values::documents;
use crate::control::Control;

pub(super) fn routes() -> OpenApiRouter<Control> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(delete))
        .routes(routes!(rewind))
        .routes(routes!(purge))
}

/// The savepoint that the path names.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct SavepointPath {
    /// Name of the savepoint.
    #[param(example = "before-v2", pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$")]
    savepoint: String,
}

/// Lists the savepoints of a pipeline.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/savepoints", tag = "pipelines", operation_id = "listSavepoints",
    params(PipelinePath, PageQuery), security(("bearer" = [])),
    responses((status = 200, description = "Its savepoints, oldest first", body = Page<SavepointInfo>), ReadPlanErrors))]
async fn list(
    State(control): State<Control>,
    PathId(id): PathId,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<SavepointInfo>>, Problem> {
    page.of(control.savepoints(&id).await?, |one| format!("{:020}{}.", one.epoch, one.name))
}

/// Retains the newest checkpoint of a pipeline as a savepoint.
#[utoipa::path(post, path = "/v1/pipelines/{namespace}/{name}/savepoints", tag = "actions", operation_id = "createSavepoint",
    params(PipelinePath, ChangeQuery, IfMatch), request_body(content = SavepointBody, content_type = "application/json"),
    security(("bearer" = [])), responses((status = 200, description = "The savepoint", body = SavepointInfo), ChangeWithBodyErrors))]
async fn create(
    State(control): State<Control>,
    PathId(id): PathId,
    QueryParams(ChangeQuery { validate_only }): QueryParams<ChangeQuery>,
    ExpectedVersion(if_version): ExpectedVersion,
    JsonBody(body): JsonBody<SavepointBody>,
) -> Result<Json<SavepointInfo>, Problem> {
    let done = control
        .create_savepoint(&id, body.name.as_deref(), ChangeOptions { validate_only, if_version })
        .await;
    done.map(Json).map_err(|e| version_conflict(e, if_version))
}

/// Deletes a savepoint.
#[utoipa::path(delete, path = "/v1/pipelines/{namespace}/{name}/savepoints/{savepoint}", tag = "actions", operation_id = "deleteSavepoint",
    params(PipelinePath, SavepointPath, ChangeQuery, IfMatch), security(("bearer" = [])),
    responses((status = 204, description = "It is deleted"), ChangeErrors))]
async fn delete(
    State(control): State<Control>,
    PathId(id): PathId,
    Path(path): Path<SavepointPath>,
    QueryParams(ChangeQuery { validate_only }): QueryParams<ChangeQuery>,
    ExpectedVersion(if_version): ExpectedVersion,
) -> Result<StatusCode, Problem> {
    let done =
        control.delete_savepoint(&id, &path.savepoint, ChangeOptions { validate_only, if_version }).await;
    done.map(|()| StatusCode::NO_CONTENT).map_err(|e| version_conflict(e, if_version))
}

/// Restores the plan, state and positions of a savepoint, or starts a new pipeline from them.
#[utoipa::path(post, path = "/v1/pipelines/{namespace}/{name}/rewind", tag = "actions", operation_id = "rewindPipeline",
    params(PipelinePath, ChangeQuery, IfMatch), request_body(content = RewindBody, content_type = "application/json"),
    security(("bearer" = [])), responses((status = 200, description = "The effect on each sink", body = Rewound), ChangeWithBodyErrors))]
async fn rewind(
    ForCaller(control): ForCaller,
    Caller(by): Caller,
    PathId(id): PathId,
    QueryParams(ChangeQuery { validate_only }): QueryParams<ChangeQuery>,
    ExpectedVersion(if_version): ExpectedVersion,
    JsonBody(body): JsonBody<RewindBody>,
) -> Result<Json<Rewound>, Problem> {
    let plan = match body.manifest.clone() {
        Some(text) => {
            Some(control.plan_for_rewind(&id, documents(&control, text, &Default::default()).await?).await?)
        }
        None => None,
    };
    let done = control.rewind(id, plan, body, by, ChangeOptions { validate_only, if_version }).await;
    done.map(Json).map_err(|e| version_conflict(e, if_version))
}

/// Removes the checkpoints, savepoints and state of a deleted pipeline. Its output and dead letters stay.
#[utoipa::path(delete, path = "/v1/pipelines/{namespace}/{name}/state", tag = "actions", operation_id = "purgePipelineState",
    params(PipelinePath, ChangeQuery, IfMatch), security(("bearer" = [])),
    responses((status = 204, description = "They are removed"), ChangeErrors))]
async fn purge(
    State(control): State<Control>,
    PathId(id): PathId,
    QueryParams(ChangeQuery { validate_only }): QueryParams<ChangeQuery>,
    ExpectedVersion(if_version): ExpectedVersion,
) -> Result<StatusCode, Problem> {
    let done = control.purge_state(&id, ChangeOptions { validate_only, if_version }).await;
    done.map(|()| StatusCode::NO_CONTENT).map_err(|e| version_conflict(e, if_version))
}
