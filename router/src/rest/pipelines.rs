//! Pipelines: lists, one of them, its status, plan, history and dead letters; applying and deleting.

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::ETAG;
use axum::response::{IntoResponse, Response};
use conveyor_api::apply::{ApplyAllBody, ExpectedPlan};
use conveyor_api::objects::{AppliedObject, AppliedObjects};
use conveyor_model::{Error, PipelineId};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::convert::{affected, warning};
use super::extract::{
    Caller, ChangeQuery, DeleteQuery, ExpectedVersion, ForCaller, IfMatch, IfNoneMatch, JsonBody, MustExist,
    NoQuery, PathId, PipelinePath, QueryParams, etag,
};
use super::page::{Page, PageQuery};
use super::problem::{ChangeErrors, ChangeWithBodyErrors, Problem, ReadErrors, ReadOneErrors};
use super::values::{ApplyBody, documents};
use super::versions::VersionQuery;
use super::views::{AppliedPipeline, DeadLetterCount, Finding, ObjectName, PlanDocument};
use crate::codes;
use crate::control::objects::{Affected, Scope};
use crate::control::types::{History, PipelineStatus, PipelineSummary};
use crate::control::{Accept, Apply, Control, stale};
use crate::manifests::{Failure, Selection};

pub(super) fn routes() -> OpenApiRouter<Control> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(get, put, delete))
        .routes(routes!(apply_all))
        .routes(routes!(status))
        .routes(routes!(plan))
        .routes(routes!(history))
        .routes(routes!(dead_letters))
}

/// Lists pipelines.
#[utoipa::path(get, path = "/v1/pipelines", tag = "pipelines", operation_id = "listPipelines", params(PageQuery),
    security(("bearer" = [])),
    responses((status = 200, description = "Pipelines by namespace and name", body = Page<PipelineSummary>), ReadErrors))]
async fn list(
    ForCaller(control): ForCaller,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<PipelineSummary>>, Problem> {
    page.of(control.list().await?, |p| format!("{}/{}", p.namespace, p.name))
}

/// Shows a pipeline.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}", tag = "pipelines", operation_id = "getPipeline",
    params(PipelinePath), security(("bearer" = [])),
    responses((status = 200, description = "The pipeline", body = PipelineSummary,
        headers(("etag" = String, description = "Version of the plan, for `If-Match`"))), ReadOneErrors))]
async fn get(
    ForCaller(control): ForCaller,
    PathId(id): PathId,
    _: QueryParams<NoQuery>,
) -> Result<Response, Problem> {
    summary(&control, &id).await
}

/// A pipeline with the version of its plan as ETag.
pub(super) async fn summary(control: &Control, id: &PipelineId) -> Result<Response, Problem> {
    let pipeline = control.get(id).await?.summary;
    Ok(([(ETAG, etag(pipeline.version))], Json(pipeline)).into_response())
}

/// Applies a manifest, creating or updating the pipeline.
#[utoipa::path(put, path = "/v1/pipelines/{namespace}/{name}", tag = "pipelines", operation_id = "applyPipeline",
    params(PipelinePath, ChangeQuery, IfMatch, IfNoneMatch),
    request_body(content = ApplyBody, content_type = "application/json"), security(("bearer" = [])),
    responses(
        (status = 200, description = "It was changed, or would be", body = AppliedPipeline,
            headers(("etag" = String, description = "Current version of the plan"))),
        (status = 201, description = "It was created", body = AppliedPipeline,
            headers(("etag" = String, description = "Current version of the plan"))),
        ChangeWithBodyErrors))]
async fn put(
    ForCaller(control): ForCaller,
    PathId(id): PathId,
    Caller(by): Caller,
    QueryParams(query): QueryParams<ChangeQuery>,
    ExpectedVersion(expect): ExpectedVersion,
    MustExist(must_exist): MustExist,
    JsonBody(body): JsonBody<ApplyBody>,
) -> Result<Response, Problem> {
    let documents = documents(&control, body.manifest, &body.values).await?;
    let id = conveyor_planner::parse_partial(&documents, control.connectors()).objects.instance(&id);
    if must_exist {
        control.get(&id).await.map_err(missing)?;
    }
    if let Some(expect) = expect {
        check_version(&control, &id, expect, true).await?;
    }
    let apply = Apply {
        documents,
        selection: Selection {
            pipeline: Some(id.name.clone()),
            namespace: Some(id.namespace.clone()),
            look_outside: true,
            ..Selection::default()
        },
        validate_only: query.validate_only,
        expect: expect.map(|version| (id.clone(), version)).into_iter().collect(),
        seen: body.plan_sha256.map(|sha256| (id.clone(), sha256)).into_iter().collect(),
        accept: Accept { state_loss: body.accept_state_loss, reset: body.reset },
        // It may be deleted between the check above and the change.
        must_exist,
    };
    let done = control.submit(&apply, Scope::Pipelines, None).await.map_err(|failure| match failure {
        Failure::Error(e) if e.code() == codes::STALE_PLAN => version_conflict(e, expect),
        // Choosing the pipeline in the manifest fails with the same code, but names no place.
        Failure::Error(e) if must_exist && e.place().pipeline.is_some() => missing(e),
        other => other.into(),
    })?;
    if !query.validate_only {
        control.record_change(&done, Some(&by)).await;
    }
    let (own, others) = done.pipelines.split_first().ok_or_else(|| {
        Problem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            codes::NOTHING_APPLIED,
            "the pipeline was not planned",
        )
    })?;
    let mut applied = affected(own);
    applied.warnings.extend(shared_warning(&done.objects, others));
    let status = if own.existed || query.validate_only { StatusCode::OK } else { StatusCode::CREATED };
    Ok((status, [(ETAG, etag(own.version))], Json(applied)).into_response())
}

/// Applies all pipelines of a manifest as one change. If one is refused, none changes.
#[utoipa::path(post, path = "/v1/apply", tag = "pipelines", operation_id = "applyPipelines", params(ChangeQuery),
    request_body(content = ApplyAllBody, content_type = "application/json"), security(("bearer" = [])),
    responses((status = 200, description = "What was changed, or would be", body = AppliedObjects), ChangeWithBodyErrors))]
async fn apply_all(
    ForCaller(control): ForCaller,
    Caller(by): Caller,
    QueryParams(query): QueryParams<ChangeQuery>,
    JsonBody(body): JsonBody<ApplyAllBody>,
) -> Result<Json<AppliedObjects>, Problem> {
    let id = |one: &ExpectedPlan| PipelineId::new(&one.namespace, &one.name);
    let apply = Apply {
        documents: documents(&control, body.manifest, &Default::default()).await?,
        selection: Selection { look_outside: true, ..Selection::default() },
        validate_only: query.validate_only,
        expect: body.expect.iter().map(|one| (id(one), one.version)).collect(),
        seen: body.expect.iter().filter_map(|one| Some((id(one), one.plan_sha256.clone()?))).collect(),
        accept: Accept { state_loss: body.accept_state_loss, reset: body.reset },
        must_exist: false,
    };
    let done = control.submit(&apply, Scope::Pipelines, None).await?;
    if !query.validate_only {
        control.record_change(&done, Some(&by)).await;
    }
    let pipelines = done.pipelines.iter().map(affected).collect();
    Ok(Json(AppliedObjects { objects: done.objects, pipelines, warnings: Vec::new() }))
}

/// The warning that applying a pipeline also changes stored objects, and through them `others`.
fn shared_warning(objects: &[AppliedObject], others: &[Affected]) -> Option<Finding> {
    let changed = objects.iter().filter(|object| object.version != object.from_version);
    let changed = changed.map(|object| object.key().to_string()).reduce(|a, b| format!("{a}, {b}"))?;
    let others = others.iter().map(|other| other.id.to_string()).reduce(|a, b| format!("{a}, {b}"));
    let others = others.map_or(String::new(), |others| format!(", and so the pipelines {others}"));
    let message = format!("this manifest also changes the stored {changed}{others}");
    let help = "to keep an object private to this pipeline, give it a name that is not stored";
    Some(warning(codes::STORED_OBJECT_CHANGED, message, help))
}

/// Drains and deletes a pipeline. Its published output stays.
#[utoipa::path(delete, path = "/v1/pipelines/{namespace}/{name}", tag = "pipelines", operation_id = "deletePipeline",
    params(PipelinePath, DeleteQuery,
        IfMatch),
    security(("bearer" = [])), responses((status = 204, description = "It was deleted, or would be"), ChangeErrors))]
async fn delete(
    ForCaller(control): ForCaller,
    PathId(id): PathId,
    QueryParams(query): QueryParams<DeleteQuery>,
    ExpectedVersion(expect): ExpectedVersion,
) -> Result<StatusCode, Problem> {
    let version = match expect {
        Some(expect) => check_version(&control, &id, expect, false).await?,
        None => control.get(&id).await?.summary.version,
    };
    if query.validate_only {
        control.check_manager(&id).await?;
        if !query.keep_state && !query.force {
            control.check_windows_closed(&id).await?;
        }
    } else if query.keep_state {
        control.release(&id, expect).await.map_err(|e| version_conflict(e, expect))?;
    } else {
        control.delete(&id, Some(version), query.force).await.map_err(|e| version_conflict(e, expect))?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Shows a pipeline's status: tasks, rows, edges, epochs and open windows.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/status", tag = "pipelines",
    operation_id = "getPipelineStatus", params(PipelinePath), security(("bearer" = [])),
    responses((status = 200, description = "Its status", body = PipelineStatus), ReadOneErrors))]
async fn status(
    ForCaller(control): ForCaller,
    PathId(id): PathId,
    _: QueryParams<NoQuery>,
) -> Result<Json<PipelineStatus>, Problem> {
    Ok(Json(control.status(&id).await?))
}

/// Shows the plan of a pipeline.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/plan", tag = "pipelines",
    operation_id = "getPipelinePlan", params(PipelinePath, VersionQuery), security(("bearer" = [])),
    responses((status = 200, description = "Its plan", body = PlanDocument,
        headers(("etag" = String, description = "Version of the plan, for `If-Match`"))), ReadOneErrors))]
async fn plan(
    ForCaller(control): ForCaller,
    PathId(id): PathId,
    QueryParams(query): QueryParams<VersionQuery>,
) -> Result<Response, Problem> {
    let version = query.version.unwrap_or(control.get(&id).await?.summary.version);
    let plan = control.plan_of(&id, Some(version)).await?;
    let (store, dead_letters) = control.places(&plan);
    let state = control.known_of(&id).await?;
    let committed = state.committed.map(|c| ObjectName { key: c.manifest.key, sha256: c.manifest.sha256 });
    let forgotten = state.forgotten.map(|epoch| epoch.0);
    let life = Some(state.life).filter(|life| !life.is_empty());
    let plan = conveyor_store::plan_to_json(&plan)
        .map_err(|e| Error::runtime(codes::NOT_JSON, "the plan cannot be written as JSON").because(e))?;
    let folder = std::env::current_dir().ok().map(|folder| folder.display().to_string());
    let document = PlanDocument { version, plan, store, dead_letters, committed, forgotten, life, folder };
    Ok(([(ETAG, etag(version))], Json(document)).into_response())
}

/// Shows a pipeline's history: its recent changes, and the versions to which it can be rolled back.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/history", tag = "pipelines",
    operation_id = "getPipelineHistory", params(PipelinePath), security(("bearer" = [])),
    responses((status = 200, description = "Its history, oldest first", body = History), ReadOneErrors))]
async fn history(
    ForCaller(control): ForCaller,
    PathId(id): PathId,
    _: QueryParams<NoQuery>,
) -> Result<Json<History>, Problem> {
    Ok(Json(control.history(&id).await?))
}

/// Counts a pipeline's dead letters by node and code: since its tasks last started or, if none are running,
/// in all committed epochs.
#[utoipa::path(get, path = "/v1/pipelines/{namespace}/{name}/dead-letters", tag = "pipelines",
    operation_id = "getPipelineDeadLetters", params(PipelinePath, PageQuery), security(("bearer" = [])),
    responses((status = 200, description = "Its dead letters", body = Page<DeadLetterCount>), ReadOneErrors))]
async fn dead_letters(
    ForCaller(control): ForCaller,
    PathId(id): PathId,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<DeadLetterCount>>, Problem> {
    let mut counts = Vec::new();
    for node in control.numbers(&id).await? {
        for (code, rows) in node.rejected {
            counts.push(DeadLetterCount { node: node.name.clone(), code, rows });
        }
    }
    // Names have no NUL, so the two parts sort as a pair does.
    page.of(counts, |count| format!("{}\0{}", count.node, count.code))
}

/// The version that is current, if it is the one that the caller saw. Where a pipeline may be `absent`, it is at 0 then.
pub(super) async fn check_version(
    control: &Control,
    id: &PipelineId,
    expect: u64,
    absent: bool,
) -> Result<u64, Problem> {
    let current = match control.get(id).await {
        Ok(pipeline) => pipeline.summary.version,
        Err(error) if absent && error.code() == codes::UNKNOWN_PIPELINE => 0,
        Err(error) => return Err(error.into()),
    };
    if current == expect { Ok(current) } else { Err(version_conflict(stale(expect, current), Some(expect))) }
}

/// The failure for changing a pipeline that must exist but does not.
fn missing(error: Error) -> Problem {
    let unknown = error.code() == codes::UNKNOWN_PIPELINE;
    let problem = Problem::from(error);
    if unknown { problem.with_status(StatusCode::PRECONDITION_FAILED) } else { problem }
}

/// A version that went stale between the check and the change: 412 if the caller named one, otherwise a
/// conflict.
pub(super) fn version_conflict(error: Error, expect: Option<u64>) -> Problem {
    let named = error.code() == codes::STALE_PLAN && expect.is_some();
    let problem = Problem::from(error);
    if named { problem.with_status(StatusCode::PRECONDITION_FAILED) } else { problem }
}
