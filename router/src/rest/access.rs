//! Authorization, which runs before any other request handling.

use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, COOKIE, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use conveyor_net::{Access, Denied, Guard, Namespaces, Principal, hash_token};

use super::problem::Problem;
use super::proxy::PublicUrl;
use super::session::{Sessions, cookies, csrf_token};
use super::{assets, swagger};
use crate::codes;

const CSRF_TOKEN: HeaderName = HeaderName::from_static("x-csrf-token");

/// The headers that authenticate a request.
pub(crate) const CREDENTIALS: [HeaderName; 3] = [AUTHORIZATION, COOKIE, CSRF_TOKEN];

/// Requests that need no token: health probes, API documentation and the dashboard's files.
fn is_public(method: &Method, uri: &Uri) -> bool {
    let path = uri.path();
    matches!(path, "/healthz" | "/readyz")
        || swagger::has(path)
        || (is_read(method) && ((path == "/graphql" && uri.query().is_none()) || assets::has(path)))
}

fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Reads require a viewer, pipeline changes an operator, and cluster changes an admin.
fn required_access(method: &Method, path: &str) -> Access {
    match path.split('/').skip(1).collect::<Vec<_>>()[..] {
        // A backup exposes the whole control state.
        ["v1", "cluster", "backup"] => Access::Admin,
        _ if is_read(method) => Access::Viewer,
        // Each GraphQL field passes through here again, as its own route.
        ["graphql"] | ["v1", "session"] | ["v1", "session", "codes"] => Access::Viewer,
        ["v1", "pipelines", _, _, "dead-letters", "query"] => Access::Viewer,
        ["v1", "cluster", _, ..] => Access::Admin,
        _ => Access::Operator,
    }
}

/// A token that is limited to namespaces may use only the routes that are listed here.
fn check_namespaces(namespaces: &Namespaces, method: &Method, path: &str) -> Result<(), Denied> {
    let verb = if is_read(method) { "GET" } else { method.as_str() };
    match (verb, &path.split('/').skip(1).collect::<Vec<_>>()[..]) {
        (_, ["v1", "pipelines", namespace, _, ..] | ["v1", "objects", _, namespace, _]) => {
            namespaces.require(namespace)
        }
        // Their handlers take `ForCaller`, which filters lists and checks manifests.
        ("GET", ["v1", "pipelines" | "overview" | "events" | "logs" | "objects" | "sidecars"])
        | ("GET", ["v1", "sources" | "transforms" | "lookups" | "sinks"])
        | ("GET", ["metrics"] | ["v1", "cluster", "events"])
        | ("POST", ["v1", "plan" | "apply" | "objects"]) => Ok(()),
        // These show nothing of any namespace.
        ("GET", ["v1", "cluster" | "services" | "schemas"])
        | ("GET", ["v1", "schemas", _, "versions"] | ["v1", "schemas", _, "versions", _])
        | (_, ["graphql"] | ["v1", "session"] | ["v1", "session", "codes"]) => Ok(()),
        _ => namespaces.require_all(&format!("{method} {path}")),
    }
}

/// Passes a request on or responds with 401 or 403. Logs who makes each change.
pub(super) async fn check(
    State(sessions): State<Sessions>,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    if is_public(request.method(), request.uri()) {
        return Ok(next.run(request).await);
    }
    let (mut request, body) = request.into_parts();
    // Its handler authenticates it, because a sign-in code is in the body.
    let signs_in = request.method == Method::POST && request.uri.path() == "/v1/session";
    let has_no_secret = signs_in || !sessions.guard.has_tokens();
    if has_no_secret && !is_read(&request.method) && is_from_another_site(&request) {
        let why = "a cross-site request may not make changes";
        return Err(Problem::new(StatusCode::FORBIDDEN, codes::CROSS_ORIGIN, why)
            .help("if there is a proxy, let it pass on `Host` or set `X-Forwarded-Host`"));
    }
    if !signs_in {
        let principal = authenticate(&sessions, &mut request).await?;
        let (method, path) = (&request.method, request.uri.path());
        let needed = required_access(method, path);
        principal.require(needed)?;
        let namespaces = sessions.guard.namespaces(&principal);
        check_namespaces(&namespaces, method, path)?;
        if needed > Access::Viewer {
            tracing::info!(who = principal.name, %method, path, "a change was requested");
        }
        request.extensions.insert(principal);
        request.extensions.insert(namespaces);
    }
    request.extensions.insert(sessions);
    Ok(next.run(Request::from_parts(request, body)).await)
}

/// Identifies the caller by its bearer token, or else by its session, which is added to the request.
async fn authenticate(sessions: &Sessions, request: &mut Parts) -> Result<Principal, Problem> {
    let cookies = cookies(&request.headers);
    // Another scheme is meant for a proxy.
    let scheme = request.headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().get(..6));
    let has_bearer = scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer"));
    if has_bearer || cookies.is_empty() || !sessions.guard.has_tokens() {
        return Ok(bearer(&sessions.guard, &request.headers)?);
    }
    let session = sessions.find(&cookies).await?.ok_or_else(|| {
        Problem::from(Denied::Unauthenticated("the session has ended, or is for another server"))
            .help("sign in again: `conveyorctl dashboard` prints a link")
    })?;
    let given = request.headers.get(CSRF_TOKEN).and_then(|value| value.to_str().ok());
    // Hashes are compared, so that the time it takes reveals nothing.
    if !is_read(&request.method) && given.map(hash_token) != Some(hash_token(&csrf_token(&session))) {
        let why = "the request does not have its session's CSRF token";
        return Err(Problem::new(StatusCode::FORBIDDEN, codes::CSRF_TOKEN, why)
            .help("reload the page, or send `csrfToken` of GET /v1/session in the header `X-CSRF-Token`"));
    }
    let principal = session.principal.clone();
    request.extensions.insert(session);
    Ok(principal)
}

/// The holder of a request's bearer token.
pub(super) fn bearer(guard: &Guard, headers: &HeaderMap) -> Result<Principal, Denied> {
    let header = headers.get(AUTHORIZATION).map(|value| value.to_str()).transpose();
    guard.limited_user(
        header.map_err(|_| Denied::Unauthenticated("the authorization is not text"))?,
        Access::Viewer,
    )
}

/// Detects cross-site browser requests (CSRF), for those that need neither a bearer token nor a CSRF token.
fn is_from_another_site(request: &Parts) -> bool {
    // Browsers send it only over TLS and to loopback. Unlike `Host`, proxies do not change it.
    if let Some(site) = request.headers.get("sec-fetch-site") {
        return site != "same-origin" && site != "none";
    }
    let Some(origin) = request.headers.get(ORIGIN) else { return false };
    let origin = origin.to_str().ok().and_then(|text| text.parse::<Uri>().ok());
    let Some(origin) = origin.as_ref().and_then(Uri::authority) else { return true };
    request.headers.get(HOST).is_none_or(|host| host != origin.as_str())
        && PublicUrl::of(request).authority.as_ref() != Some(origin)
}
