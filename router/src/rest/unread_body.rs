//! Drains a request body that was answered without being read, as after a 401.
//!
//! HTTP/1.1 cannot reuse a connection with an unread body, so a small remainder is discarded and a large one
//! closes the connection. HTTP/2 resets the stream, and clients that are still sending then report the reset
//! instead of the response, so more is drained there: as much as any legitimate client sends.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use axum::http::header::CONNECTION;
use axum::http::{HeaderValue, Version};
use axum::middleware::Next;
use axum::response::Response;
use conveyor_net::limits::{MAX_BACKUP, MAX_REST_BODY};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::timeout;

/// Timeout for draining.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// Handles the request, then drains the rest of its body.
pub(super) async fn drain(request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    let streams = parts.version >= Version::HTTP_2;
    let most = if streams { MAX_BACKUP } else { MAX_REST_BODY };
    let whole = Arc::new(Mutex::new(body.into_data_stream()));
    let lent = whole.clone();
    let lent = Body::from_stream(stream::poll_fn(move |cx| lent.lock().poll_next_unpin(cx)));
    let mut response = next.run(Request::from_parts(parts, lent)).await;
    let read_out = matches!(timeout(READ_WITHIN, discard_rest(&whole, most)).await, Ok(true));
    if !read_out && !streams {
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

/// Reads to the end; returns false if that exceeds the limit or the client aborts.
async fn discard_rest(rest: &Mutex<BodyDataStream>, most: usize) -> bool {
    let mut left = most;
    while let Some(piece) = poll_fn(|cx| rest.lock().poll_next_unpin(cx)).await {
        match piece.ok().and_then(|bytes| left.checked_sub(bytes.len())) {
            Some(after) => left = after,
            None => return false,
        }
    }
    true
}
