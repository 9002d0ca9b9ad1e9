//! The REST API, with an OpenAPI document generated from the same code.
//!
//! Every request passes through, in order: body draining, the timeout, authorization (401, 403), routing
//! (404, 405), parameter and body extraction (400, 413, 415), and then [`Control`].

mod access;
mod actions;
mod backups;
mod cluster;
mod convert;
mod extract;
mod logs;
mod metrics;
pub mod objects;
mod page;
mod pipelines;
mod probes;
mod problem;
mod routers;
mod schemas;
mod stored;
mod unread_body;

use axum::extract::{DefaultBodyLimit, Request};
use axum::http::header::{CACHE_CONTROL, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use conveyor_net::Guard;
use conveyor_net::limits::{MAX_REST_BODY, REST_TIMEOUT};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::{Modify, OpenApi};
use utoipa_axum::router::OpenApiRouter;
use utoipa_swagger_ui::SwaggerUi;

use crate::codes;
use crate::control::Control;

pub use conveyor_api::views::{self, Page};
pub use problem::{PROBLEM_JSON, Problem};

#[derive(OpenApi)]
#[openapi(
    info(title = "Conveyor", description = "Pipelines, sidecars and routers of a Conveyor cluster."),
    components(schemas(Problem)),
    modifiers(&Bearer),
    tags(
        (name = "pipelines", description = "Pipelines and their status"),
        (name = "actions", description = "Actions on a pipeline"),
        (name = "objects", description = "The objects that pipelines are made of"),
        (name = "schemas", description = "Named schemas and their versions"),
        (name = "cluster", description = "Routers, sidecars, dry runs"),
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
        .merge(actions::routes())
        .merge(cluster::routes())
        .merge(stored::routes())
        .merge(routers::routes())
        .merge(schemas::routes())
        .merge(backups::routes())
        .merge(logs::routes())
        .merge(probes::routes())
        .split_for_parts()
}

/// The OpenAPI document.
pub fn document() -> utoipa::openapi::OpenApi {
    routes_and_document().1
}

/// All routes, for [`conveyor_net::serve_http`].
pub fn router(control: Control, guard: Guard) -> axum::Router {
    let (routes, document) = routes_and_document();
    routes
        .with_state(control)
        .merge(SwaggerUi::new("/docs").url("/openapi.json", document))
        .fallback(not_found)
        .method_not_allowed_fallback(method_not_allowed)
        .layer(DefaultBodyLimit::max(MAX_REST_BODY))
        .layer(from_fn_with_state(guard, access::check))
        .layer(from_fn(timeout_and_headers))
        .layer(from_fn(unread_body::drain))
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

/// Applies the request timeout, and sets headers that disable content sniffing and caching.
async fn timeout_and_headers(request: Request, next: Next) -> Response {
    let mut response = match tokio::time::timeout(REST_TIMEOUT, next.run(request)).await {
        Ok(response) => response,
        Err(_) => Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            codes::TOO_SLOW,
            format!("the request was not answered within {} seconds", REST_TIMEOUT.as_secs()),
        )
        .into_response(),
    };
    let headers = response.headers_mut();
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}
