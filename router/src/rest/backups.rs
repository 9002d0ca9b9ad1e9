//! Backup and restore of the control state.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use conveyor_model::PipelineId;
use conveyor_net::limits::MAX_BACKUP;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{ExpectedVersion, IfMatch, JsonBody, NoQuery, QueryParams};
use super::problem::{ChangeWithBodyErrors, Problem, ReadErrors};
use super::routers::checked_cluster;
use crate::codes;
use crate::control::Control;
use crate::control::backup::{Backup, NEWEST, Restored};
use crate::control::restore::Choice;
use crate::control::restore::under_way::{RestorePhase, RestoreStatus};

/// How long a request waits for a restore: less than the request timeout, so that it gets a response.
const ANSWER_WITHIN: Duration = Duration::from_secs(20);

pub(super) fn routes() -> OpenApiRouter<Control> {
    OpenApiRouter::new().routes(routes!(backup)).merge(
        OpenApiRouter::new()
            .routes(routes!(restore_status, restore))
            .layer(DefaultBodyLimit::max(MAX_BACKUP)),
    )
}

/// The backup format.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct BackupQuery {
    /// Has no effect: a backup always has format 3, which holds the complete state.
    #[param(required = false, nullable = false, minimum = 1, maximum = 3)]
    format: Option<u64>,
}

/// Returns a backup of the control state: plans, assignments, watermarks and commits. Requires an admin.
#[utoipa::path(get, path = "/v1/cluster/backup", tag = "cluster", operation_id = "takeBackup", params(BackupQuery),
    security(("bearer" = [])),
    responses((status = 200, description = "The control state with its checksum", body = Backup,
        headers(("conveyor-omitted-objects" = String, description = "Always 0: a backup leaves out no stored object"))), ReadErrors))]
async fn backup(
    State(control): State<Control>,
    QueryParams(query): QueryParams<BackupQuery>,
) -> Result<Response, Problem> {
    let format = query.format.unwrap_or(NEWEST);
    if !(1..=NEWEST).contains(&format) {
        let sentence = format!("there is no format {} of backups", format);
        return Err(
            Problem::bad_request(codes::QUERY_INVALID, sentence).help(format!("{NEWEST} is the newest one"))
        );
    }
    Ok(([("conveyor-omitted-objects", "0")], Json(control.backup().await?)).into_response())
}

/// Which pipelines to restore, and whether only to validate.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RestoreQuery {
    /// Checks everything and changes nothing.
    #[serde(default)]
    #[param(required = false)]
    validate_only: bool,
    /// Only these pipelines, `namespace/name`, separated by commas.
    #[param(required = false, nullable = false, example = "default/orders")]
    only: Option<String>,
    /// All pipelines except these, in the same format.
    #[param(required = false, nullable = false, example = "default/orders")]
    except: Option<String>,
}

/// Names of pipelines, separated by commas.
fn names(list: Option<&str>) -> BTreeSet<PipelineId> {
    let one = |name: &str| {
        let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
        PipelineId::new(namespace, name)
    };
    list.into_iter().flat_map(|list| list.split(',')).map(one).collect()
}

/// The newest restore known to any router.
#[derive(Debug, Serialize, ToSchema)]
struct NewestRestore {
    /// Its status; absent if no reachable router has been asked to restore anything.
    #[serde(skip_serializing_if = "Option::is_none")]
    restore: Option<RestoreStatus>,
}

/// Shows the status of the newest restore.
#[utoipa::path(get, path = "/v1/cluster/restore", tag = "cluster", operation_id = "getRestore", security(("bearer" = [])),
    responses((status = 200, description = "The restore in progress, or the last one", body = NewestRestore), ReadErrors))]
async fn restore_status(
    State(control): State<Control>,
    _: QueryParams<NoQuery>,
) -> Result<Json<NewestRestore>, Problem> {
    Ok(Json(NewestRestore { restore: control.restore_status().await }))
}

/// Restores some or all of a backup's pipelines into a new cluster or one restored from the same backup.
/// Everything is checked before anything changes. If it outlasts the request, it continues; repeat the
/// request to wait for it.
#[utoipa::path(post, path = "/v1/cluster/restore", tag = "cluster", operation_id = "restoreBackup",
    params(RestoreQuery, IfMatch), request_body(content = Backup, content_type = "application/json"),
    security(("bearer" = [])),
    responses((status = 200, description = "What was restored", body = Restored),
        (status = 504, description = "Still in progress: ask again", body = Problem, content_type = "application/problem+json"),
        ChangeWithBodyErrors))]
async fn restore(
    State(control): State<Control>,
    QueryParams(query): QueryParams<RestoreQuery>,
    ExpectedVersion(expect): ExpectedVersion,
    JsonBody(document): JsonBody<Value, MAX_BACKUP>,
) -> Result<Json<Restored>, Problem> {
    let backup = Backup::read(document)?;
    checked_cluster(&control, expect).await?;
    let choice = Choice { only: names(query.only.as_deref()), except: names(query.except.as_deref()) };
    let status = control.restore_within(ANSWER_WITHIN, backup, choice, query.validate_only).await?;
    match (status.restored, status.problem) {
        (Some(restored), _) => Ok(Json(restored)),
        (None, Some(problem)) => Err(problem),
        (None, None) => Err(still_running(status.phase, status.checked, status.entered, status.pipelines)),
    }
}

/// The response for a restore that is still running when the wait ends.
fn still_running(phase: RestorePhase, checked: u64, entered: u64, all: u64) -> Problem {
    let far = match phase {
        RestorePhase::Entering => format!("{entered} of {all} pipelines are entered"),
        _ => format!("{checked} of {all} pipelines are checked, and nothing is changed yet"),
    };
    Problem::new(
        StatusCode::GATEWAY_TIMEOUT,
        codes::RESTORE_GOES_ON,
        format!("the restore is in progress: {far}"),
    )
    .help("repeat the request to wait until it finishes; GET /v1/cluster/restore shows its progress")
}
