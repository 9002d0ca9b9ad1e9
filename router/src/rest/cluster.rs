//! Sidecars, services, objects of plans, dry runs.

use axum::Json;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::convert::affected;
use super::extract::{ForCaller, JsonBody, NoQuery, QueryParams};
use super::objects::{Kind, objects};
use super::page::{Page, PageQuery};
use super::problem::{PlanErrors, Problem, ReadErrors};
use super::values::{PlanBody, documents};
use super::views::{DryRun, PlanObject};
use crate::control::types::{ServiceInstance, SidecarStatus};
use crate::control::{Apply, Control};
use crate::manifests::Selection;

pub(super) fn routes() -> OpenApiRouter<Control> {
    OpenApiRouter::new()
        .routes(routes!(sources))
        .routes(routes!(transforms))
        .routes(routes!(lookups))
        .routes(routes!(sinks))
        .routes(routes!(sidecars))
        .routes(routes!(services))
        .routes(routes!(plan))
}

/// Lists the sources that pipelines read.
#[utoipa::path(get, path = "/v1/sources", tag = "objects", operation_id = "listSources", params(PageQuery),
    security(("bearer" = [])), responses((status = 200, description = "Sources", body = Page<PlanObject>), ReadErrors))]
async fn sources(
    ForCaller(control): ForCaller,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<PlanObject>>, Problem> {
    objects(&control, Kind::Source, &page).await
}

/// Lists the steps of pipelines.
#[utoipa::path(get, path = "/v1/transforms", tag = "objects", operation_id = "listTransforms", params(PageQuery),
    security(("bearer" = [])), responses((status = 200, description = "Steps", body = Page<PlanObject>), ReadErrors))]
async fn transforms(
    ForCaller(control): ForCaller,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<PlanObject>>, Problem> {
    objects(&control, Kind::Step, &page).await
}

/// Lists the lookups that pipelines use.
#[utoipa::path(get, path = "/v1/lookups", tag = "objects", operation_id = "listLookups", params(PageQuery),
    security(("bearer" = [])), responses((status = 200, description = "Lookups", body = Page<PlanObject>), ReadErrors))]
async fn lookups(
    ForCaller(control): ForCaller,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<PlanObject>>, Problem> {
    objects(&control, Kind::Lookup, &page).await
}

/// Lists the sinks that pipelines write.
#[utoipa::path(get, path = "/v1/sinks", tag = "objects", operation_id = "listSinks", params(PageQuery),
    security(("bearer" = [])), responses((status = 200, description = "Sinks", body = Page<PlanObject>), ReadErrors))]
async fn sinks(
    ForCaller(control): ForCaller,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<PlanObject>>, Problem> {
    objects(&control, Kind::Sink, &page).await
}

/// Lists the sidecars.
#[utoipa::path(get, path = "/v1/sidecars", tag = "cluster", operation_id = "listSidecars", params(PageQuery),
    security(("bearer" = [])), responses((status = 200, description = "Sidecars", body = Page<SidecarStatus>), ReadErrors))]
async fn sidecars(
    ForCaller(control): ForCaller,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<SidecarStatus>>, Problem> {
    page.of(control.sidecars().await?, |sidecar| sidecar.id.clone())
}

/// Lists the services that sidecars report.
#[utoipa::path(get, path = "/v1/services", tag = "cluster", operation_id = "listServices", params(PageQuery),
    security(("bearer" = [])), responses((status = 200, description = "Services", body = Page<ServiceInstance>), ReadErrors))]
async fn services(
    ForCaller(control): ForCaller,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<ServiceInstance>>, Problem> {
    let mut all = Vec::new();
    for SidecarStatus { id, services, .. } in control.sidecars().await? {
        all.extend(services.into_iter().map(|service| ServiceInstance { sidecar: id.clone(), service }));
    }
    let key = |one: &ServiceInstance| {
        [one.sidecar.as_str(), &one.service.address, one.service.name.as_deref().unwrap_or_default()]
            .join("\0")
    };
    all.sort_by_key(key);
    page.of(all, key)
}

/// Shows what applying a manifest would do, without changing anything.
#[utoipa::path(post, path = "/v1/plan", tag = "cluster", operation_id = "plan",
    request_body(content = PlanBody, content_type = "application/json"), security(("bearer" = [])),
    responses((status = 200, description = "What would change", body = DryRun), PlanErrors))]
async fn plan(
    ForCaller(control): ForCaller,
    _: QueryParams<NoQuery>,
    JsonBody(body): JsonBody<PlanBody>,
) -> Result<Json<DryRun>, Problem> {
    let documents = documents(&control, body.manifest, &body.values).await?;
    let selection = Selection { look_outside: true, ..Selection::default() };
    let planned = control.preview(&Apply { documents, selection, ..Apply::default() }).await?;
    Ok(Json(DryRun { pipelines: planned.iter().map(affected).collect() }))
}
