//! The dashboard's files, which the build script embeds.

use std::io::Write as _;

use axum::Router;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    IF_NONE_MATCH, VARY,
};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest as _, Sha256};
use tokio::sync::OnceCell;

use super::problem::Problem;

/// URL paths and contents.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/dashboard.rs"));

/// The ETag and the compressed content of each file, computed at its first request.
static PREPARED: [OnceCell<(String, Vec<u8>)>; FILES.len()] = [const { OnceCell::const_new() }; FILES.len()];

pub(super) fn routes() -> Router {
    FILES.iter().zip(&PREPARED).fold(Router::new(), |routes, (&(path, content), prepared)| match path {
        "/index.html" => {
            routes.route("/", get(move || page(content))).route(path, get(move || page(content)))
        }
        _ => routes.route(path, get(move |headers| file(path, content, prepared, headers))),
    })
}

/// Whether a path belongs to the dashboard, of this release or another.
pub(super) fn has(path: &str) -> bool {
    path == "/" || path.starts_with("/assets/") || FILES.iter().any(|(known, _)| *known == path)
}

/// The content security policy of a page that may also use the styles of `style_source`.
pub(super) fn policy(style_source: &str) -> [(HeaderName, String); 1] {
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self' {style_source}; img-src 'self' data:; \
         font-src 'self'; connect-src 'self'; worker-src 'self'; frame-ancestors 'none'; base-uri 'none'; \
         form-action 'none'"
    );
    [(CONTENT_SECURITY_POLICY, policy)]
}

/// The page has a new nonce each time, so it is not cached.
async fn page(content: &'static [u8]) -> Result<Response, Problem> {
    let nonce = conveyor_net::random_hex(16)?;
    let page = String::from_utf8_lossy(content).replace("__CSP_NONCE__", &nonce);
    Ok((policy(&format!("'nonce-{nonce}'")), Html(page)).into_response())
}

async fn file(
    path: &'static str,
    content: &'static [u8],
    prepared: &'static OnceCell<(String, Vec<u8>)>,
    request: HeaderMap,
) -> Response {
    let preparing = || async { tokio::task::spawn_blocking(move || prepare(content)).await };
    let Ok((etag, compressed)) = prepared.get_or_try_init(preparing).await else {
        // The runtime is shutting down.
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    };
    // File names stay the same from release to release, so browsers must revalidate.
    let caching = [(ETAG, etag.as_str()), (CACHE_CONTROL, "no-cache"), (VARY, "accept-encoding")];
    if items(&request, IF_NONE_MATCH).any(|known| known == etag) {
        return (StatusCode::NOT_MODIFIED, policy(""), caching).into_response();
    }
    let gzip = compressed.len() < content.len() && items(&request, ACCEPT_ENCODING).any(is_gzip);
    let body = if gzip { compressed.as_slice() } else { content };
    let encoding = gzip.then_some([(CONTENT_ENCODING, "gzip")]);
    // A worker follows the policy of its own script.
    (policy(""), caching, [(CONTENT_TYPE, media_type(path))], encoding, body).into_response()
}

fn prepare(content: &[u8]) -> (String, Vec<u8>) {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let compressed = encoder.write_all(content).and_then(|()| encoder.finish());
    // Weak, because both encodings have it.
    (
        format!("W/\"{}\"", conveyor_model::text::hex(&Sha256::digest(content)[..16])),
        compressed.expect("writing to memory cannot fail"),
    )
}

/// The comma-separated items of a header.
fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers.get_all(name).into_iter().flat_map(|value| value.to_str().unwrap_or("").split(',')).map(str::trim)
}

fn is_gzip(accepted: &str) -> bool {
    let (name, weight) = accepted.split_once(';').unwrap_or((accepted, "q=1"));
    name.trim() == "gzip" && weight.trim().trim_start_matches("q=").parse().is_ok_and(|q: f32| q > 0.0)
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("txt" | "md") => "text/plain; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("png") => "image/png",
        Some("woff2") => "font/woff2",
        _ => "application/octet-stream",
    }
}
