//! The REST API, with an OpenAPI document generated from the same code.
//!
//! Every request passes through, in order: body draining, compression, the timeout, authorization (401, 403), routing
//! (404, 405), parameter and body extraction (400, 413, 415), and then [`Control`].

mod access;
mod actions;
mod activity;
mod assets;
mod backups;
mod cluster;
mod convert;
mod events;
mod export;
mod extract;
mod feeds;
mod grpc;
mod logs;
mod masked;
mod metrics;
pub mod objects;
mod page;
mod pipelines;
mod probes;
mod problem;
mod proxy;
mod removals;
mod routers;
mod rows;
mod savepoints;
mod schemas;
mod session;
mod stored;
mod swagger;
mod unread_body;
mod values;
mod versions;
mod whole_numbers;

use std::sync::LazyLock;

use axum::extract::{DefaultBodyLimit, Request};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{Extensions, HeaderMap, HeaderValue, Method, StatusCode, Uri, Version};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use conveyor_net::Guard;
use conveyor_net::limits::{MAX_REST_BODY, REST_TIMEOUT};
use tower_http::compression::predicate::SizeAbove;
use tower_http::compression::{CompressionLayer, CompressionLevel, Predicate as _};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::{Modify, OpenApi};
use utoipa_axum::router::OpenApiRouter;

use crate::codes;
use crate::control::Control;

pub(crate) use access::CREDENTIALS;
pub use conveyor_api::views::{self, Page};
pub(crate) use extract::{JsonBody, QueryParams};
pub(crate) use probes::export_metrics;
pub use problem::{PROBLEM_JSON, Problem};
pub use proxy::PathPrefix;
pub use session::sign_in_code;

/// Headers of every response that does not set them itself.
const DEFAULT_HEADERS: [(&str, &str); 6] = [
    ("cache-control", "no-store"),
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
];

/// The media type of server-sent events.
pub(crate) const EVENT_STREAM: &str = "text/event-stream";

#[derive(OpenApi)]
#[openapi(
    info(title = "Conveyor", description = "Pipelines, sidecars and routers of a Conveyor cluster."),
    components(schemas(Problem)),
    modifiers(&Bearer),
    tags(
        (name = "pipelines", description = "Pipelines and their status"),
        (name = "actions", description = "Actions on a pipeline"),
        (name = "repair", description = "Dead letters, replays and taps"),
        (name = "objects", description = "The objects that pipelines are made of"),
        (name = "schemas", description = "Named schemas and their versions"),
        (name = "cluster", description = "Routers, sidecars, dry runs"),
        (name = "session", description = "The caller, and signing in from a browser"),
        (name = "probes", description = "For schedulers and scrapers"),
    )
)]
struct Document;

/// Adds the bearer authentication scheme to the OpenAPI document.
struct Bearer;

impl Modify for Bearer {
    fn modify(&self, document: &mut utoipa::openapi::OpenApi) {
        let scheme = HttpBuilder::new()
            .scheme(HttpAuthScheme::Bearer)
            .description(Some("A token with the role viewer for reading, operator for changes"))
            .build();
        document
            .components
            .get_or_insert_default()
            .add_security_scheme("bearer", SecurityScheme::Http(scheme));
    }
}

fn routes_and_document() -> (axum::Router<Control>, utoipa::openapi::OpenApi) {
    OpenApiRouter::with_openapi(Document::openapi())
        .merge(pipelines::routes())
        .merge(activity::routes())
        .merge(events::routes())
        .merge(versions::routes())
        .merge(savepoints::routes())
        .merge(removals::routes())
        .merge(actions::routes())
        .merge(rows::routes())
        .merge(export::routes())
        .merge(cluster::routes())
        .merge(stored::routes())
        .merge(routers::routes())
        .merge(schemas::routes())
        .merge(backups::routes())
        .merge(logs::routes())
        .merge(session::routes())
        .merge(probes::routes())
        .split_for_parts()
}

/// The OpenAPI document.
pub fn document() -> utoipa::openapi::OpenApi {
    static DOCUMENT: LazyLock<utoipa::openapi::OpenApi> = LazyLock::new(|| routes_and_document().1);
    DOCUMENT.clone()
}

/// All routes, for [`conveyor_net::serve_http`].
pub fn router(control: Control, guard: Guard) -> axum::Router {
    let access = from_fn_with_state(session::Sessions::new(control.clone(), guard.clone()), access::check);
    let api = routes_and_document().0.route_layer(from_fn(masked::for_viewers)).with_state(control);
    let internal = api.clone().fallback(not_found).layer(DefaultBodyLimit::max(MAX_REST_BODY));
    let internal = internal.layer(access.clone()).layer(from_fn(timeout_and_headers));
    let compression = CompressionLayer::new().quality(CompressionLevel::Fastest);
    api.merge(swagger::routes())
        .merge(crate::graphql::routes(internal.clone()))
        .merge(assets::routes())
        .fallback(not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(DefaultBodyLimit::max(MAX_REST_BODY))
        .layer(access)
        .layer(from_fn(timeout_and_headers))
        .layer(compression.compress_when(SizeAbove::new(1024).and(is_compressible)))
        .layer(from_fn(unread_body::drain))
        .merge(grpc::routes(internal, guard))
}

/// JSON is compressed, unless it has a secret. Files are compressed beforehand, and events must not wait.
fn is_compressible(_: StatusCode, _: Version, headers: &HeaderMap, _: &Extensions) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|media| media.as_bytes().ends_with(b"json"))
        && !headers.get(CACHE_CONTROL).is_some_and(|cache| cache.as_bytes().ends_with(b"no-transform"))
}

async fn not_found(uri: Uri) -> Problem {
    let sentence = format!("there is nothing at {}", uri.path());
    Problem::new(StatusCode::NOT_FOUND, codes::ROUTE_UNKNOWN, sentence)
        .help("/docs shows all routes, and /openapi.json describes them")
}

async fn method_not_allowed(method: Method, uri: Uri) -> Problem {
    let sentence = format!("{} does not allow {method}", uri.path());
    Problem::new(StatusCode::METHOD_NOT_ALLOWED, codes::METHOD_NOT_ALLOWED, sentence)
}

/// Applies the request timeout, and sets the default headers.
async fn timeout_and_headers(request: Request, next: Next) -> Response {
    let mut response = match tokio::time::timeout(REST_TIMEOUT, next.run(request)).await {
        Ok(response) => response,
        Err(_) => Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            codes::TOO_SLOW,
            format!("the request was not answered within {} seconds", REST_TIMEOUT.as_secs()),
        ).help("a change may have been made all the same: check the store, the sources and the targets, and repeat the request, with fewer pipelines if it had many")
        .into_response(),
    };
    let headers = response.headers_mut();
    for (name, value) in DEFAULT_HEADERS {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    if headers.get(CONTENT_TYPE).is_some_and(|media| media == EVENT_STREAM) {
        // Otherwise nginx buffers the events.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    response
}
