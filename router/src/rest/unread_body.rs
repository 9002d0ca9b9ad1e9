//! What is left of a request's body when it is answered without having been read, as after a 401.
//!
//! HTTP/1.1 cannot go on with a connection whose last body is unread. So a small rest is read and thrown away, and of a large
//! one the caller is told that the connection ends. HTTP/2 resets the stream of such a body, and callers that are still sending
//! then report the reset instead of the answer. So there more is read: as much as anybody sends on purpose.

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

/// Time for the rest.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// Answers, and sees to the rest of the body.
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

/// Reads to the end, if that is not far; false if it is, or if the caller breaks off.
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
