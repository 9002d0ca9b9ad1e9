//! Rates, backlog and bottlenecks: of all pipelines in one list, and of one stage by stage.

use axum::Json;
use conveyor_api::activity::{Activity, Overview};
use conveyor_api::timeline::Timeline;
use conveyor_model::log::Phase;
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{ForCaller, NoQuery, PathId, PipelinePath, QueryParams};
use super::problem::{Problem, ReadErrors, ReadOneErrors};
use super::views;
use crate::control::Control;

pub(super) fn routes() -> OpenApiRouter<Control> {
    OpenApiRouter::new().routes(routes!(overview)).routes(routes!(activity)).routes(routes!(timeline))
}

/// A filter for pipelines.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct OverviewQuery {
    /// Those whose `namespace/name` contains this text, in any case.
    #[param(required = false, nullable = false)]
    search: Option<String>,
    /// Those in this namespace.
    #[param(required = false, nullable = false)]
    namespace: Option<String>,
    /// Those in this phase.
    #[param(required = false, value_type = views::Phase)]
    phase: Option<Phase>,
}

/// Lists all pipelines with their rates, backlog, dead letters and waits.
#[utoipa::path(get, path = "/v1/overview", tag = "pipelines", operation_id = "getOverview", params(OverviewQuery),
    security(("bearer" = [])), responses((status = 200, description = "The pipelines", body = Overview), ReadErrors))]
async fn overview(
    ForCaller(control): ForCaller,
    QueryParams(query): QueryParams<OverviewQuery>,
) -> Result<Json<Overview>, Problem> {
    let mut overview = control.overview().await?;
    let search = query.search.unwrap_or_default().to_lowercase();
    overview.items.retain(|item| {
        item.summary.id().to_string().contains(&search)
            && query.namespace.as_ref().is_none_or(|namespace| *namespace == item.summary.namespace)
            && query.phase.is_none_or(|phase| phase == item.summary.phase)
    });
    Ok(Json(overview))
}

/// Shows the rates of a pipeline's stages and links, its bottleneck and its recent history.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/activity", tag = "pipelines",
    operation_id = "getPipelineActivity", params(PipelinePath), security(("bearer" = [])),
    responses((status = 200, description = "Its activity", body = Activity), ReadOneErrors))]
async fn activity(
    ForCaller(control): ForCaller,
    PathId(id): PathId,
    _: QueryParams<NoQuery>,
) -> Result<Json<Activity>, Problem> {
    Ok(Json(control.activity(&id).await?))
}

/// Shows a pipeline's rates and backlog over the last day, and its recent checkpoints.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/timeline", tag = "pipelines",
    operation_id = "getPipelineTimeline", params(PipelinePath), security(("bearer" = [])),
    responses((status = 200, description = "Its timeline", body = Timeline), ReadOneErrors))]
async fn timeline(
    ForCaller(control): ForCaller,
    PathId(id): PathId,
    _: QueryParams<NoQuery>,
) -> Result<Json<Timeline>, Problem> {
    Ok(Json(control.timeline(&id).await?))
}
