//! Authorization, which runs before any other request handling.

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use conveyor_net::{Access, Denied, Guard};

use super::problem::Problem;
use crate::codes;

/// Paths that need no token: health probes and API documentation.
fn is_public(path: &str) -> bool {
    matches!(path, "/healthz" | "/readyz" | "/openapi.json" | "/docs") || path.starts_with("/docs/")
}

/// Reads require a viewer, pipeline changes an operator, and cluster changes an admin.
fn required_access(method: &Method, path: &str) -> Access {
    match *method {
        // A backup exposes the whole control state.
        _ if path == "/v1/cluster/backup" => Access::Admin,
        Method::GET | Method::HEAD | Method::OPTIONS => Access::Viewer,
        _ if path.starts_with("/v1/cluster/") => Access::Admin,
        _ => Access::Operator,
    }
}

/// Passes a request on or responds with 401 or 403. Logs who makes each change.
pub(super) async fn check(State(guard): State<Guard>, mut request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if is_public(path) {
        return next.run(request).await;
    }
    let needed = required_access(request.method(), path);
    let header = match request.headers().get(AUTHORIZATION).map(|value| value.to_str()) {
        None => None,
        Some(Ok(text)) => Some(text),
        Some(Err(_)) => {
            return Problem::from(Denied::Unauthenticated("the authorization is not text")).into_response();
        }
    };
    let principal = match guard.user(header, needed) {
        Ok(principal) => principal,
        Err(denied) => return Problem::from(denied).into_response(),
    };
    if needed > Access::Viewer {
        if !guard.has_tokens() && is_from_another_site(&request) {
            return cross_origin().into_response();
        }
        tracing::info!(who = principal.name, method = %request.method(), path, "a change was requested");
    }
    request.extensions_mut().insert(principal);
    next.run(request).await
}

/// Detects cross-site browser requests (CSRF), which nothing else would stop if tokens are not required.
fn is_from_another_site(request: &Request) -> bool {
    let Some(origin) = request.headers().get(ORIGIN) else { return false };
    let origin = origin.to_str().ok().and_then(|text| text.parse::<Uri>().ok());
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    let host = host.or_else(|| request.uri().authority().map(|a| a.as_str()));
    match (origin.as_ref().and_then(Uri::authority), host) {
        (Some(origin), Some(host)) => origin.as_str() != host,
        _ => true,
    }
}

fn cross_origin() -> Problem {
    Problem::new(StatusCode::FORBIDDEN, codes::CROSS_ORIGIN, "a cross-site request may not make changes")
}
