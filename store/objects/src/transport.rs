//! The HTTP layer under object store clients: timeouts, and access to metadata services.
//!
//! The clients have one timeout per request, regardless of body size. Here a request's timeout grows with the
//! bytes it sends, and a response may take as long as bytes keep arriving.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{Method, StatusCode};
use http_body::{Body, Frame, SizeHint};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep, timeout};

use crate::identity;

/// Time to the first response byte for a request without a body.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a server-side copy.
const COPY: Duration = Duration::from_secs(600);
/// Minimum assumed upload speed, in bytes per second.
const MIN_BYTES_PER_SECOND: u64 = 128 << 10;
/// Idle timeout within a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Headers that mark a server-side copy.
const COPIES: [&str; 3] = ["x-amz-copy-source", "x-ms-copy-source", "x-goog-copy-source"];

/// Codes with which S3 answers 400 or 409 to a request that may succeed when it is repeated.
const TRANSIENT: [&str; 2] = ["<Code>RequestTimeout<", "<Code>OperationAborted<"];

/// A request extension that captures Azure's copy status: `pending`, `success`, `aborted` or `failed`.
#[derive(Debug, Clone, Default)]
pub(crate) struct CopyStatus(Arc<Mutex<Option<String>>>);

impl CopyStatus {
    pub(crate) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}

/// Makes the connections of all clients of object stores.
#[derive(Debug)]
pub(crate) struct Connector {
    pub(crate) inner: Arc<dyn HttpConnector>,
    /// Whether the instance metadata service may be queried.
    pub(crate) identity: bool,
    /// How long a request is retried.
    pub(crate) retry_timeout: Duration,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let inner = self.inner.connect(options)?;
        Ok(HttpClient::new(TimeoutService {
            inner,
            identity: self.identity,
            retry_timeout: self.retry_timeout,
        }))
    }
}

#[derive(Debug)]
struct TimeoutService {
    inner: HttpClient,
    identity: bool,
    retry_timeout: Duration,
}

/// The response timeout for a request.
fn limit(request: &HttpRequest) -> Duration {
    if COPIES.iter().any(|name| request.headers().contains_key(*name)) {
        return COPY;
    }
    RESPONSE_TIMEOUT + Duration::from_secs(request.body().content_length() as u64 / MIN_BYTES_PER_SECOND)
}

fn late(what: &'static str) -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, std::io::Error::new(std::io::ErrorKind::TimedOut, what))
}

#[async_trait]
impl HttpService for TimeoutService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if identity::is_metadata_request(&request) {
            return match self.identity {
                true => identity::ask(&self.inner, request).await,
                false => Err(identity::refused()),
            };
        }
        let status = request.extensions().get::<CopyStatus>().cloned();
        let reads = matches!(*request.method(), Method::GET | Method::HEAD);
        let answer = timeout(limit(&request), self.inner.execute(request)).await;
        let answer = answer.map_err(|_| late("the server does not answer"))??;
        if let Some(status) = status {
            let said = answer.headers().get("x-ms-copy-status").and_then(|said| said.to_str().ok());
            *status.0.lock() = said.map(str::to_owned);
        }
        if let Some(rest) = retry_after(&answer) {
            // The client retries by itself, but sooner than the server asks.
            sleep(rest.min(self.retry_timeout)).await;
        }
        let answer = answer.map(|body| HttpResponseBody::new(IdleTimeoutBody::new(body)));
        if reads {
            return Ok(answer);
        }
        // Responses to writes are short, so buffer them: a truncated one is then retried like a lost
        // response.
        let (mut head, body) = answer.into_parts();
        let body = body.bytes().await.map_err(|e| HttpError::new(HttpErrorKind::Request, e))?;
        if head.status.is_client_error()
            && TRANSIENT.iter().any(|code| String::from_utf8_lossy(&body).contains(code))
        {
            head.status = StatusCode::SERVICE_UNAVAILABLE;
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// A busy server's `Retry-After` delay, if it is given in seconds.
fn retry_after(answer: &HttpResponse) -> Option<Duration> {
    if !matches!(answer.status(), StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
        return None;
    }
    let seconds = answer.headers().get(RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds))
}

/// A response body with an idle timeout.
struct IdleTimeoutBody {
    body: HttpResponseBody,
    silence: Pin<Box<Sleep>>,
    /// Data has arrived since the timer was set.
    flows: bool,
}

impl IdleTimeoutBody {
    fn new(body: HttpResponseBody) -> Self {
        Self { body, silence: Box::pin(sleep(IDLE_TIMEOUT)), flows: true }
    }
}

impl Body for IdleTimeoutBody {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        let this = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) {
            this.flows = true;
            return Poll::Ready(frame);
        }
        while this.silence.as_mut().poll(context).is_ready() {
            if !std::mem::take(&mut this.flows) {
                return Poll::Ready(Some(Err(late("the server's response stalled"))));
            }
            this.silence.as_mut().reset(Instant::now() + IDLE_TIMEOUT);
        }
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;
    use object_store::path::Path;

    use super::*;
    use crate::tests::{KEYS, Nowhere, answer};

    #[derive(Debug)]
    struct Stalls(bool);

    impl Body for Stalls {
        type Data = Bytes;
        type Error = HttpError;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
            match std::mem::replace(&mut self.0, true) {
                false => Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(b"ab"))))),
                true => Poll::Pending,
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_stops_fails_and_is_asked_for_again_from_there() {
        let nowhere = Nowhere::new(|request, before| {
            let dated = [("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT"), ("etag", "\"1\"")];
            if before == 0 {
                let whole = answer(200, &[&dated[..], &[("content-length", "4")]].concat())?;
                return Ok(whole.map(|_| HttpResponseBody::new(Stalls(false))));
            }
            assert_eq!(request.headers()["range"], "bytes=2-3");
            let rest = answer(
                206,
                &[&dated[..], &[("content-range", "bytes 2-3/4"), ("content-length", "2")]].concat(),
            )?;
            Ok(rest.map(|_| Bytes::from_static(b"cd").into()))
        });
        let store = nowhere.store("s3://b", &serde_json::json!({"retryTimeout": 120_000}), &KEYS).unwrap();
        let read = store.objects.get(&Path::from("x")).await.unwrap().bytes().await.unwrap();
        assert_eq!(read, "abcd");
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_server_is_left_alone_for_as_long_as_it_says() {
        let begun = Instant::now();
        let nowhere = Nowhere::new(move |_, before| match before {
            0 => answer(503, &[("retry-after", "7")]),
            _ => {
                assert!(begun.elapsed() >= Duration::from_secs(7), "{:?}", begun.elapsed());
                answer(404, &[])
            }
        });
        let store = nowhere.store("s3://b", &serde_json::json!({}), &KEYS).unwrap();
        assert!(store.look(&Path::from("x")).await.unwrap().is_none());
        assert_eq!(nowhere.asked().len(), 2);
    }

    #[test]
    fn what_is_sent_takes_its_time() {
        let request = |bytes: usize| {
            let mut request = HttpRequest::new(vec![0; bytes].into());
            *request.method_mut() = http::Method::PUT;
            request
        };
        assert_eq!(limit(&request(0)), RESPONSE_TIMEOUT);
        assert_eq!(limit(&request(8 << 20)), RESPONSE_TIMEOUT + Duration::from_secs(64));
        let mut copies = request(0);
        copies.headers_mut().insert(COPIES[0], "/b/x".parse().unwrap());
        assert_eq!(limit(&copies), COPY);
    }
}
