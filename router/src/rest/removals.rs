//! What a pipeline may remove, and its trash.

use axum::Json;
use axum::extract::State;
use conveyor_api::client::ChangeOptions;
use conveyor_api::removals::{PipelineRemovals, PurgeTrashBody, TrashEntry, TrashSize};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{
    ChangeQuery, DeadLetterAccess, ExpectedVersion, IfMatch, JsonBody, PathId, PipelinePath, QueryParams,
};
use super::page::{Page, PageQuery};
use super::pipelines::version_conflict;
use super::problem::{ChangeWithBodyErrors, Problem, ReadPlanErrors};
use crate::control::Control;

pub(super) fn routes() -> OpenApiRouter<Control> {
    OpenApiRouter::new().routes(routes!(removals)).routes(routes!(list)).routes(routes!(purge))
}

/// Shows what the next start of a pipeline may remove from its targets, and the size of its trash.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/removals", tag = "pipelines", operation_id = "getPipelineRemovals",
    params(PipelinePath), security(("bearer" = [])),
    responses((status = 200, description = "The removals", body = PipelineRemovals), ReadPlanErrors))]
async fn removals(
    State(control): State<Control>,
    PathId(id): PathId,
) -> Result<Json<PipelineRemovals>, Problem> {
    Ok(Json(control.removals(&id).await?))
}

/// Lists what a pipeline has moved to the trash of its targets. Requires the dead-letter permission.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/trash", tag = "repair", operation_id = "listTrash",
    params(PipelinePath, PageQuery), security(("bearer" = [])),
    responses((status = 200, description = "Its entries, oldest first", body = Page<TrashEntry>), ReadPlanErrors))]
async fn list(
    _: DeadLetterAccess,
    State(control): State<Control>,
    PathId(id): PathId,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<TrashEntry>>, Problem> {
    page.of(control.trash(&id).await?, |entry| format!("{:020}{}", entry.at_us, entry.id))
}

/// Deletes entries of a pipeline's trash permanently. Requires the dead-letter permission.
#[utoipa::path(post, path = "/v1/pipelines/{namespace}/{name}/trash/purge", tag = "repair", operation_id = "purgeTrash",
    params(PipelinePath, ChangeQuery, IfMatch), request_body(content = PurgeTrashBody, content_type = "application/json"),
    security(("bearer" = [])), responses((status = 200, description = "How much is deleted", body = TrashSize), ChangeWithBodyErrors))]
async fn purge(
    _: DeadLetterAccess,
    State(control): State<Control>,
    PathId(id): PathId,
    QueryParams(ChangeQuery { validate_only }): QueryParams<ChangeQuery>,
    ExpectedVersion(if_version): ExpectedVersion,
    JsonBody(body): JsonBody<PurgeTrashBody>,
) -> Result<Json<TrashSize>, Problem> {
    let done = control.purge_trash(&id, &body.ids, ChangeOptions { validate_only, if_version }).await;
    done.map(Json).map_err(|e| version_conflict(e, if_version))
}
