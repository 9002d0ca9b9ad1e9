//! Request extractors, which reject with a [`Problem`].

use axum::Json;
use axum::body::Bytes;
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::header::{CONTENT_LENGTH, IF_MATCH, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use conveyor_api::managed::{MANAGER, MAX_ID_BYTES, ONCE, parse_ids};
use conveyor_model::PipelineId;
use conveyor_net::limits::MAX_REST_BODY;
use conveyor_net::{Namespaces, Principal};
use conveyor_planner::is_name;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use utoipa::IntoParams;
use utoipa::openapi::{ObjectBuilder, Type};

use super::problem::Problem;
use super::session::Sessions;
use super::views::MAX_NUMBER;
use super::whole_numbers;
use crate::codes;
use crate::control::{Control, Requester};

/// The pipeline that the path names.
#[derive(Debug, Clone, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct PipelinePath {
    /// Namespace of the pipeline.
    #[param(
        example = "default",
        pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$",
        min_length = 1,
        max_length = 63
    )]
    namespace: String,
    /// Name of the pipeline.
    #[param(
        example = "orders",
        pattern = "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$",
        min_length = 1,
        max_length = 63
    )]
    name: String,
}

/// [`PipelinePath`], read and checked.
pub(super) struct PathId(pub(super) PipelineId);

impl<S: Send + Sync> FromRequestParts<S> for PathId {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<PipelinePath>::from_request_parts(parts, state)
            .await
            .map_err(|e: PathRejection| Problem::bad_request(codes::PATH_INVALID, e.body_text()))?;
        for part in [&path.namespace, &path.name] {
            if !is_name(part) {
                let sentence = format!("`{}` is not a valid name", part.escape_debug());
                return Err(Problem::bad_request(codes::NAME_INVALID, sentence).help(
                    "names have 1 to 63 lower-case letters, digits and `-`, with no `-` at either end",
                ));
            }
        }
        Ok(Self(PipelineId::new(&path.namespace, &path.name)))
    }
}

/// The router that the path names.
#[derive(Debug, Clone, Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub(super) struct RouterPath {
    /// Id of the router.
    #[param(minimum = 1, maximum = 9007199254740991u64)]
    pub(super) id: u64,
}

impl<S: Send + Sync> FromRequestParts<S> for RouterPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path = Path::<String>::from_request_parts(parts, state)
            .await
            .map_err(|e: PathRejection| Problem::bad_request(codes::PATH_INVALID, e.body_text()))?;
        let plain = path.bytes().all(|b| b.is_ascii_digit());
        match path.parse() {
            Ok(id) if plain && (1..=MAX_NUMBER).contains(&id) => Ok(Self { id }),
            _ => Err(Problem::bad_request(
                codes::PATH_INVALID,
                format!("`{}` is not a router's id", path.escape_debug()),
            )),
        }
    }
}

/// The query parameters, rejecting unknown ones.
pub(crate) struct QueryParams<T>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let query = Query::<T>::from_request_parts(parts, state).await.map_err(|e: QueryRejection| {
            Problem::bad_request(codes::QUERY_INVALID, reason(&e.body_text()))
        })?;
        Ok(Self(query.0))
    }
}

/// No query at all.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NoQuery {}

/// The query of every change.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ChangeQuery {
    /// Checks everything and changes nothing.
    #[serde(default)]
    #[param(required = false)]
    pub(super) validate_only: bool,
}

/// The query of a deletion.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct DeleteQuery {
    /// Checks everything and changes nothing.
    #[serde(default)]
    #[param(required = false)]
    pub(super) validate_only: bool,
    /// Do not wait until everything committed is published. Unpublished rows and open windows are lost.
    #[serde(default)]
    #[param(required = false)]
    pub(super) force: bool,
    /// Only starts to drain it, and detaches it from its manager and from stored objects. It stays listed, and applying it again
    /// resumes it. `force` has no effect then.
    #[serde(default)]
    #[param(required = false)]
    pub(super) keep_state: bool,
}

/// A JSON body of at most `MOST` bytes. A route with a larger limit also needs a layer that raises it.
pub(crate) struct JsonBody<T, const MOST: usize = MAX_REST_BODY>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync, const MOST: usize> FromRequest<S> for JsonBody<T, MOST> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Self, Problem> {
        // Reject by the declared length before reading anything.
        let length = request.headers().get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()?.parse::<u64>().ok());
        if length.is_some_and(|length| length > MOST as u64) {
            return Err(too_large(MOST));
        }
        match json(request, state).await {
            Ok(Json(body)) => Ok(Self(body)),
            Err(JsonRejection::MissingJsonContentType(_)) => Err(Problem::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                codes::BODY_NOT_JSON,
                "the body's content type is not application/json",
            )
            .help("/docs shows what each route accepts; send a manifest as {\"manifest\": \"...\"}")),
            Err(e) if e.status() == StatusCode::PAYLOAD_TOO_LARGE => Err(too_large(MOST)),
            Err(e) => Err(Problem::bad_request(
                codes::BODY_INVALID,
                format!("the body: {}", reason(&e.body_text())),
            )),
        }
    }
}

/// Parses a body as it was sent, so that errors have the right position. If it does not fit `T`, it may have `2.0` for an integer.
async fn json<T: DeserializeOwned, S: Send + Sync>(
    request: Request,
    state: &S,
) -> Result<Json<T>, JsonRejection> {
    let (parts, body) = request.into_parts();
    let bytes = Bytes::from_request(Request::from_parts(parts.clone(), body), state).await?;
    match Json::from_request(Request::from_parts(parts, bytes.clone().into()), state).await {
        Err(unfit @ JsonRejection::JsonDataError(_)) => match whole_numbers::as_integers(&bytes) {
            Some(converted) => Json::from_bytes(&converted),
            None => Err(unfit),
        },
        parsed => parsed,
    }
}

/// Strips unhelpful wrapping such as "failed to deserialize into the target type" from an error message.
fn reason(text: &str) -> &str {
    text.split_once(": ").map_or(text, |(_, reason)| reason)
}

fn too_large(most: usize) -> Problem {
    let sentence = format!("the body has over {most} bytes");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, codes::BODY_TOO_LARGE, sentence)
}

/// How `If-Match` is described; [`ExpectedVersion`] reads it.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "it is only described")]
pub(super) struct IfMatch {
    /// The ETag that the caller saw; 412 if the plan version has changed. `*` matches any existing version.
    #[param(
        rename = "if-match",
        pattern = "^((W/)?\"[0-9]{1,16}\"|[0-9]{1,16}|\\*)$",
        required = false,
        nullable = false
    )]
    if_match: Option<String>,
}

/// How `If-None-Match` is described, on routes that create something; [`ExpectedVersion`] reads it.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "it is only described")]
pub(super) struct IfNoneMatch {
    /// With `*`, only creates: 412 if it exists already. 400 together with `If-Match`.
    #[param(rename = "if-none-match", schema_with = asterisk, required = false)]
    if_none_match: Option<String>,
}

fn asterisk() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String).enum_values(Some(["*"]))
}

/// The plan version in `If-Match`, if one is there. What may be at any version still has to exist: see [`MustExist`].
pub(super) struct ExpectedVersion(pub(super) Option<u64>);

impl<S: Send + Sync> FromRequestParts<S> for ExpectedVersion {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        expected_version(&parts.headers).map(Self)
    }
}

/// Whether `If-Match` is `*`: the resource must exist, at any version.
pub(super) struct MustExist(pub(super) bool);

impl<S: Send + Sync> FromRequestParts<S> for MustExist {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Ok(Self(is_any(&parts.headers)))
    }
}

fn is_any(headers: &HeaderMap) -> bool {
    headers.get(IF_MATCH).is_some_and(|value| value == "*") && headers.get_all(IF_MATCH).iter().count() == 1
}

fn expected_version(headers: &HeaderMap) -> Result<Option<u64>, Problem> {
    if let Some(absent) = headers.get(IF_NONE_MATCH) {
        // The pipeline must not exist, so expect a version that none has.
        return if absent == "*" && !headers.contains_key(IF_MATCH) {
            Ok(Some(0))
        } else {
            Err(Problem::bad_request(
                codes::IF_NONE_MATCH_INVALID,
                "`If-None-Match` can only be `*` here, without `If-Match`",
            ))
        };
    }
    if is_any(headers) {
        return Ok(None);
    }
    let mut values = headers.get_all(IF_MATCH).iter();
    let Some(value) = values.next() else { return Ok(None) };
    // Also accept an unquoted ETag, and a weak one from a compressing proxy: both still name one version.
    let version = value
        .to_str()
        .ok()
        .map(|text| text.strip_prefix("W/").filter(|rest| rest.starts_with('"')).unwrap_or(text))
        .map(|text| text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text));
    let digits = version.filter(|v| v.bytes().all(|b| b.is_ascii_digit()) && (1..=16).contains(&v.len()));
    match (digits.and_then(|v| v.parse().ok()), values.next()) {
        (Some(version), None) => Ok(Some(version)),
        _ => Err(Problem::bad_request(codes::IF_MATCH_INVALID, "`If-Match` is not one ETag of a pipeline")
            .help("send the ETag as it was received: \"7\", with the quotes")),
    }
}

/// The ETag of a plan version.
pub(super) fn etag(version: u64) -> HeaderValue {
    HeaderValue::from_str(&format!("\"{version}\"")).expect("digits and quotes are allowed in a header")
}

/// A number of decimal digits alone: no sign, no spaces.
pub(super) fn digits<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    let text = String::deserialize(from)?;
    let plain = !text.is_empty() && text.len() <= 9 && text.bytes().all(|b| b.is_ascii_digit());
    match text.parse() {
        Ok(number) if plain => Ok(Some(number)),
        _ => Err(serde::de::Error::custom("not a whole number")),
    }
}

/// The authenticated caller.
pub(super) struct Caller(pub(super) String);

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Ok(Self(from_guard::<Principal>(parts)?.name.clone()))
    }
}

/// The control layer, acting with the caller's namespaces, manager name and request ids.
pub(super) struct ForCaller(pub(super) Control);

impl FromRequestParts<Control> for ForCaller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, control: &Control) -> Result<Self, Problem> {
        let namespaces = from_guard::<Namespaces>(parts)?.clone();
        let name = |text: &str| is_name(text).then(|| text.to_owned());
        let manager = header(parts, MANAGER, name, "a name of lower-case letters, digits and `-`")?;
        let form = format!("`name=id,name=id`, with percent-encoded parts of at most {MAX_ID_BYTES} bytes");
        let once = header(parts, ONCE, parse_ids, &form)?.unwrap_or_default();
        let applies = parts.method == Method::PUT
            || parts.method == Method::POST && parts.uri.path().ends_with("/resume");
        if !once.is_empty() && !applies && parts.method != Method::GET {
            let why = format!("the header `{ONCE}` works only for applying and resuming a pipeline");
            return Err(Problem::bad_request(codes::HEADER_INVALID, why));
        }
        Ok(Self(control.acting_for(Requester { namespaces, manager, once })))
    }
}

/// An optional header, which must have this `form`.
fn header<T>(
    parts: &Parts,
    name: &str,
    parse: impl Fn(&str) -> Option<T>,
    form: &str,
) -> Result<Option<T>, Problem> {
    let invalid =
        || Problem::bad_request(codes::HEADER_INVALID, format!("the header `{name}` must be {form}"));
    parts.headers.get(name).map(|value| value.to_str().ok().and_then(parse).ok_or_else(invalid)).transpose()
}

/// Requires the permission to read rows from before `mask`, such as dead letters.
pub(super) struct DeadLetterAccess;

impl<S: Sync> FromRequestParts<S> for DeadLetterAccess {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let allowed = from_guard::<Sessions>(parts)?.guard.dead_letters(from_guard(parts)?);
        allowed.map(|()| Self).map_err(|denied| {
            Problem::from(denied).help(
                "use an admin token, or add the word `dead-letters` to this token's line in the tokens file",
            )
        })
    }
}

/// A value that authorization has added to the request.
fn from_guard<T: Send + Sync + 'static>(parts: &Parts) -> Result<&T, Problem> {
    parts.extensions.get().ok_or_else(|| {
        Problem::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            codes::UNGUARDED,
            "the request did not pass the guard",
        )
    })
}
