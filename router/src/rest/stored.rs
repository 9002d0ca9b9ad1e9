//! Stored Sources, Transforms, Lookups and Sinks: listing, showing, applying and deleting.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path};
use axum::http::StatusCode;
use axum::http::header::ETAG;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use conveyor_api::objects::{AppliedObject, AppliedObjects, KINDS, ObjectsBody, StoredObject, StoredVersion};
use conveyor_model::stored::{ObjectKey, ObjectVersion, StoredObjects};
use conveyor_model::{PipelineId, Result};
use conveyor_planner::{Document, is_name};
use serde::Deserialize;
use utoipa::IntoParams;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::convert::{affected, warning};
use super::extract::{
    Caller, ChangeQuery, ExpectedVersion, ForCaller, IfMatch, IfNoneMatch, JsonBody, NoQuery, QueryParams,
    etag,
};
use super::objects::{defines, plans};
use super::page::{Page, PageQuery};
use super::problem::{ChangeErrors, ChangeWithBodyErrors, Problem, ReadErrors, ReadOneErrors};
use super::views::Finding;
use crate::codes;
use crate::control::objects::record::{Record, users};
use crate::control::objects::{Scope, unknown_object};
use crate::control::owners::Owner;
use crate::control::{Accept, Apply, Control};

pub(super) fn routes() -> OpenApiRouter<Control> {
    OpenApiRouter::new().routes(routes!(list, apply)).routes(routes!(get, delete))
}

/// The object that the path names.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct ObjectPath {
    /// Kind of the object.
    #[param(example = "Sink", pattern = "^(Source|Transform|Lookup|Sink)$")]
    kind: String,
    /// Its namespace.
    #[param(
        example = "default",
        pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$",
        min_length = 1,
        max_length = 63
    )]
    namespace: String,
    /// Its name.
    #[param(
        example = "nowhere",
        pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$",
        min_length = 1,
        max_length = 63
    )]
    name: String,
}

/// [`ObjectPath`], read and checked.
struct PathKey(ObjectKey);

impl<S: Send + Sync> FromRequestParts<S> for PathKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let Path(ObjectPath { kind, namespace, name }) = Path::<ObjectPath>::from_request_parts(parts, state)
            .await
            .map_err(|e: PathRejection| Problem::bad_request(codes::PATH_INVALID, e.body_text()))?;
        if KINDS.contains(&kind.as_str()) && is_name(&namespace) && is_name(&name) {
            return Ok(Self(ObjectKey { kind, namespace, name }));
        }
        Err(Problem::bad_request(codes::NAME_INVALID, "the path does not name an object").help(
            "it ends with Source, Transform, Lookup or Sink, a namespace and a name: Source/default/users",
        ))
    }
}

/// Lists the stored Sources, Transforms, Lookups and Sinks.
#[utoipa::path(get, path = "/v1/objects", tag = "objects", operation_id = "listObjects", params(PageQuery),
    security(("bearer" = [])),
    responses((status = 200, description = "Objects by kind, namespace and name", body = Page<StoredObject>), ReadErrors))]
async fn list(
    ForCaller(control): ForCaller,
    QueryParams(page): QueryParams<PageQuery>,
) -> Result<Json<Page<StoredObject>>, Problem> {
    // Names have no NUL, so the parts sort as a list does.
    page.of(all(&control).await?, |object| [&*object.kind, &object.namespace, &object.name].join("\0"))
}

/// Shows a stored object with its versions.
#[utoipa::path(get, path = "/v1/objects/{kind}/{namespace}/{name}", tag = "objects", operation_id = "getObject",
    params(ObjectPath), security(("bearer" = [])),
    responses((status = 200, description = "The object", body = StoredObject,
        headers(("etag" = String, description = "Its version, for `If-Match`"))), ReadOneErrors))]
async fn get(
    ForCaller(control): ForCaller,
    PathKey(key): PathKey,
    _: QueryParams<NoQuery>,
) -> Result<Response, Problem> {
    let stored = control.stored().await?;
    let newest = stored.newest(&key).ok_or_else(|| unknown_object(&key))?;
    let version =
        |v: &ObjectVersion| StoredVersion { version: v.version, at_us: v.at_us, manifest: v.text.clone() };
    let versions = stored.versions(&key).iter().map(version).collect();
    let object =
        StoredObject { versions, ..summary(&control, &stored, &Record::listed(&stored), &key, newest)? };
    Ok(([(ETAG, etag(object.version))], Json(object)).into_response())
}

/// Stores the objects of a manifest, and plans the pipelines that use them, as one change. `If-Match` applies to each object.
#[utoipa::path(post, path = "/v1/objects", tag = "objects", operation_id = "applyObjects",
    params(ChangeQuery, IfMatch, IfNoneMatch),
    request_body(content = ObjectsBody, content_type = "application/json"), security(("bearer" = [])),
    responses((status = 200, description = "What was changed, or would be", body = AppliedObjects), ChangeWithBodyErrors))]
async fn apply(
    ForCaller(control): ForCaller,
    Caller(by): Caller,
    QueryParams(query): QueryParams<ChangeQuery>,
    ExpectedVersion(expect): ExpectedVersion,
    JsonBody(body): JsonBody<ObjectsBody>,
) -> Result<Json<AppliedObjects>, Problem> {
    let request = Apply {
        documents: vec![Document { name: "manifest".to_owned(), text: body.manifest }],
        validate_only: query.validate_only,
        accept: Accept { state_loss: body.accept_state_loss, reset: false },
        ..Apply::default()
    };
    let done = control.submit(&request, Scope::Objects, expect).await?;
    if !query.validate_only {
        control.record_change(&done, Some(&by)).await;
    }
    // The change is made, whether or not the plans can be read now.
    let warnings = private_copies(&control, &done.objects).await.unwrap_or_default();
    let pipelines = done.pipelines.iter().map(affected).collect();
    Ok(Json(AppliedObjects { objects: done.objects, pipelines, warnings }))
}

/// Deletes a stored object that no pipeline uses.
#[utoipa::path(delete, path = "/v1/objects/{kind}/{namespace}/{name}", tag = "objects", operation_id = "deleteObject",
    params(ObjectPath, ChangeQuery, IfMatch), security(("bearer" = [])),
    responses((status = 204, description = "It was deleted, or would be"), ChangeErrors))]
async fn delete(
    ForCaller(control): ForCaller,
    PathKey(key): PathKey,
    QueryParams(query): QueryParams<ChangeQuery>,
    ExpectedVersion(expect): ExpectedVersion,
) -> Result<StatusCode, Problem> {
    control.delete_object(&key, expect, query.validate_only).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// All stored objects that pipelines can name, in order.
pub(super) async fn all(control: &Control) -> Result<Vec<StoredObject>> {
    let stored = control.stored().await?;
    let records = Record::listed(&stored);
    let named = stored.all.iter().filter(|(key, _)| KINDS.contains(&key.kind.as_str()));
    let visible = named.filter(|(key, _)| control.namespaces().has(&key.namespace));
    visible
        .filter_map(|(key, versions)| Some(summary(control, &stored, &records, key, versions.last()?)))
        .collect()
}

fn summary(
    control: &Control,
    stored: &StoredObjects,
    records: &[(PipelineId, Record)],
    key: &ObjectKey,
    newest: &ObjectVersion,
) -> Result<StoredObject> {
    let document = Document { name: key.to_string(), text: newest.text.clone() };
    let parsed = conveyor_planner::parse(&[document], control.connectors()).objects;
    let type_name = parsed.all().first().and_then(|id| parsed.type_of(id)).unwrap_or_default();
    let ObjectKey { kind, namespace, name } = key.clone();
    let used_by = users(records, key);
    let (version, managed_by) = (newest.version, Owner::of(stored, key)?.manager);
    Ok(StoredObject { kind, namespace, name, version, type_name, used_by, managed_by, versions: Vec::new() })
}

/// A warning for each object whose name some pipelines have for an object of their own.
async fn private_copies(control: &Control, objects: &[AppliedObject]) -> Result<Vec<Finding>> {
    let plans = plans(control).await?;
    let records = Record::all(&*control.stored().await?)?;
    let mut waiting = Vec::new();
    for (id, record) in records.iter().filter(|(_, record)| record.waiting.is_some()) {
        let own = conveyor_planner::parse_partial(&record.documents(id), control.connectors()).objects.all();
        waiting.extend(own.into_iter().map(|one| (id, ObjectKey::new(one.kind, one.namespace, one.name))));
    }
    let mut found = Vec::new();
    for key in objects.iter().map(AppliedObject::key) {
        let planned = plans.iter().filter(|plan| defines(plan, &key)).map(|plan| &plan.pipeline);
        let owners = planned.chain(waiting.iter().filter(|(_, own)| *own == key).map(|(id, _)| *id));
        let using = users(&records, &key);
        let mut owners: Vec<String> =
            owners.map(ToString::to_string).filter(|id| !using.contains(id)).collect();
        owners.sort();
        owners.dedup();
        if !owners.is_empty() {
            let ObjectKey { kind, name, .. } = key;
            let message =
                format!("these pipelines keep a {kind} `{name}` of their own: {}", owners.join(", "));
            let help = "to use the stored one, apply them again with only its name";
            found.push(warning(codes::PRIVATE_OBJECT, message, help));
        }
    }
    Ok(found)
}
