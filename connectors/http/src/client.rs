//! The HTTP client: retries while the server is unavailable or busy, and reports why it is waiting.

mod response;
mod tries;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use conveyor_connector_sdk::oauth::TokenSource;
use conveyor_model::connector::Probe;
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Kind, Result, cause};
use futures::FutureExt as _;
use hyper::header::{ACCEPT_ENCODING, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use reqwest::Url;
use tokio::time::{Instant, sleep_until};

pub(super) use self::response::Response;
pub(super) use self::tries::Tries;
use super::body::{Bodies, Format, decode_blocking};
use super::endpoint::{Access, Endpoint};
use super::template::{Values, filled};
use crate::{charset, codes, error_body, invalid};

const MOST_REDIRECTS: usize = 5;

/// Where a request goes. It holds no secrets, because each attempt reads them again.
pub(super) enum Target {
    /// The setting `url`, with these values for its placeholders.
    Url(Values),
    /// A URL from [`Access::store`].
    Stored(String),
}

/// A request, without the configured headers.
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) target: Target,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Request {
    pub(super) fn get(target: Target) -> Self {
        let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("gzip"))]);
        Self { method: Method::GET, target, headers, body: Bytes::new() }
    }

    /// Makes it a POST of this JSON.
    pub(super) fn posting(mut self, body: String) -> Self {
        self.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Self { method: Method::POST, body: body.into(), ..self }
    }

    /// Whether it sends rows. A POST for a page does not.
    fn is_write(&self) -> bool {
        !self.method.is_safe() && matches!(self.target, Target::Url(_))
    }
}

/// A client for one server. Requests may run concurrently.
pub(super) struct Client {
    pub(super) endpoint: Endpoint,
    pub(super) bodies: Bodies,
    /// The setting `url`, for messages.
    shown: String,
    http: Mutex<reqwest::Client>,
    tokens: Option<TokenSource>,
    /// From `requestRate`.
    gap: Duration,
    /// A user waits for the result, so requests are retried only briefly.
    is_planning: bool,
    /// Credentials and certificates worked once, so a later rejection means expiry, and they may be renewed.
    known: AtomicBool,
    /// The server, or `requestRate`, allows no request before this time.
    held_until: Mutex<Instant>,
    /// Where waits are reported, and how many requests are waiting.
    waits: Mutex<(Waiting, usize)>,
}

impl Client {
    /// Fails with `BadInput` if a setting, a secret or a certificate cannot be used.
    pub(super) fn new(endpoint: Endpoint, bodies: Bodies) -> Result<Self> {
        endpoint.check()?;
        let access = endpoint.access()?;
        Ok(Self {
            http: Mutex::new(build(&endpoint, &access.url)?),
            shown: access.shown(&access.url),
            tokens: endpoint.tokens()?,
            gap: endpoint.request_gap()?,
            endpoint,
            bodies,
            is_planning: false,
            known: AtomicBool::new(false),
            held_until: Mutex::new(Instant::now()),
            waits: Mutex::new((Waiting::unseen(), 0)),
        })
    }

    /// A client that retries only briefly.
    pub(super) fn for_planning(endpoint: Endpoint, bodies: Bodies) -> Result<Self> {
        Ok(Self { is_planning: true, ..Self::new(endpoint, bodies)? })
    }

    pub(super) fn set_waiting(&self, waiting: Waiting) {
        self.waits.lock().0 = waiting;
    }

    pub(super) fn access(&self) -> Result<Access> {
        self.endpoint.access()
    }

    /// Sends a request and reads its response off the runtime's threads. Retries while `read` returns `Unavailable`.
    ///
    /// # Errors
    /// As for [`Self::send`], and those of `read`.
    pub(super) async fn fetch<T: Send + 'static>(
        &self,
        request: Request,
        expected: &[u16],
        read: impl Fn(&Response) -> Result<T> + Send + Sync + 'static,
    ) -> Result<T> {
        let (read, mut tries, mut has_renewed) = (Arc::new(read), Tries::new(self), false);
        loop {
            let (answer, read) = (self.send(&request, expected).await?, read.clone());
            let reading = move || Ok((read(&answer).map_err(|e| e.in_split(answer.shown())), answer));
            match decode_blocking(reading).await? {
                (Err(error), answer) if error.kind() == Kind::Unavailable => {
                    tries.pause(error, &answer.headers).await?
                }
                (Err(_), answer) if !has_renewed && self.forgets_token(&answer).await => has_renewed = true,
                (result, _) => return result,
            }
        }
    }

    /// Forgets the OAuth token if the body of a failure is about credentials, and returns whether it did.
    pub(super) async fn forgets_token(&self, answer: &Response) -> bool {
        let used = self.tokens.as_ref().zip(answer.access.token.as_ref());
        let Some((tokens, token)) = used.filter(|_| error_body::says_denied(&answer.body)) else {
            return false;
        };
        tokens.refused(token).await;
        true
    }

    /// Retries a request until its status is 2xx or in `expected`, or it is a write that gets a receipt.
    /// Fails with `Unavailable` after `retryTimeout`; `BadInput` for errors that a retry cannot fix.
    pub(super) async fn send(&self, request: &Request, expected: &[u16]) -> Result<Response> {
        self.send_until(request, expected, |_| false).await
    }

    /// Like [`Self::send`], but also returns a response that the caller `handles`.
    pub(super) async fn send_until(
        &self,
        request: &Request,
        expected: &[u16],
        handles: impl Fn(&Response) -> bool,
    ) -> Result<Response> {
        let mut tries = Tries::new(self);
        // Until then an unanswered attempt may still run, which servers with idempotency keys report as 409.
        let mut in_doubt_until = Instant::now();
        let mut was_unauthorized = false;
        loop {
            self.wait_for_turn().await;
            let answer = match tries.watch(self.follow(request)).await {
                Ok(answer) if handles(&answer) => return Ok(answer),
                Ok(answer) => answer,
                Err(error) if error.kind() == Kind::Unavailable => {
                    tries.pause(error, &HeaderMap::new()).await?;
                    in_doubt_until = Instant::now() + self.endpoint.timeout;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let status = answer.status.as_u16();
            // A token may be revoked before it expires.
            let is_first_refusal = !std::mem::replace(&mut was_unauthorized, status == 401) && status == 401;
            if is_first_refusal
                && let Some((tokens, token)) = self.tokens.as_ref().zip(answer.access.token.as_ref())
            {
                tokens.refused(token).await;
                continue;
            }
            let is_busy = match status {
                409 if Instant::now() < in_doubt_until => true,
                403 if tries::is_rate_limited(&answer.headers) => true,
                _ if expected.contains(&status) => self.endpoint.retry_on.contains(&status),
                _ => self.endpoint.retries(status),
            };
            let is_taken = answer.status.is_success() || request.is_write() && answer.is_receipt();
            let error = if is_busy {
                self.busy(&answer.reason())
            } else if is_taken || expected.contains(&status) {
                self.known.store(true, Relaxed);
                return Ok(answer);
            } else if answer.is_denial() && self.known.load(Relaxed) {
                Error::unavailable(
                    codes::HTTP_DENIED,
                    format!("{} no longer accepts the credentials: {}", self.shown, answer.reason()),
                )
                .help("renew the secret; a secret file is read again for each attempt")
            } else {
                return Err(answer.unexpected());
            };
            tries.pause(error, &answer.headers).await?;
        }
    }

    /// The error for a server that asks to retry later.
    pub(super) fn busy(&self, reason: &str) -> Error {
        busy(&self.shown, reason)
    }

    /// Checks the connection and credentials with a request that has no side effects.
    /// Fails if the server is unreachable, untrusted, or returns 401. Other statuses may be due to the method.
    pub(super) async fn probe(&self, placeholders: Vec<String>) -> Result<Probe> {
        let values = placeholders.into_iter().map(|name| (name, "0".to_owned())).collect();
        let answer =
            self.follow(&Request { method: Method::HEAD, ..Request::get(Target::Url(values)) }).await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            return Err(answer.unexpected());
        }
        Ok(Probe::of([format!("the server is reachable, and answers HEAD with {}", answer.status)]))
    }

    fn hold_requests(&self, until: Instant) {
        let mut held_until = self.held_until.lock();
        *held_until = until.max(*held_until);
    }

    /// Waits for `requestRate`, and while the server has asked any request of this client to.
    async fn wait_for_turn(&self) {
        while let Err(until) = self.take_turn() {
            sleep_until(until).await;
        }
    }

    fn take_turn(&self) -> Result<(), Instant> {
        let (mut until, now) = (self.held_until.lock(), Instant::now());
        if now < *until {
            return Err(*until);
        }
        *until = now + self.gap;
        Ok(())
    }

    /// The secrets, with a current token if `oauth` is set.
    async fn authorized(&self) -> Result<Access> {
        let mut access = self.access()?;
        let Some(tokens) = &self.tokens else { return Ok(access) };
        let token = tokens.token().boxed().await.map_err(|error| {
            if error.kind() == Kind::Unavailable || !self.known.load(Relaxed) {
                return error;
            }
            Error::unavailable(error.code(), error.message())
                .help("renew `oauth.clientSecret`; a secret file is read again for each attempt")
        })?;
        access.authorize(token)?;
        Ok(access)
    }

    /// One attempt. Follows redirects that stay on the server and keep the method.
    async fn follow(&self, request: &Request) -> Result<Response> {
        let access = self.authorized().await?;
        let url = match &request.target {
            Target::Url(values) if values.is_empty() => access.url.clone(),
            Target::Url(values) => filled(&access.template, values)
                .filter(|url| url.origin() == access.url.origin())
                .ok_or_else(|| invalid("`url` does not work with the values of its placeholders"))?,
            Target::Stored(stored) => access.restore(stored)?,
        };
        let mut answer = self.exchange(request, url, access).boxed().await?;
        for _ in 0..MOST_REDIRECTS {
            let keeps_method = request.method.is_safe() || matches!(answer.status.as_u16(), 307 | 308);
            let Some(to) = answer.location().filter(|to| keeps_method && to.origin() == answer.url.origin())
            else {
                break;
            };
            answer = self.exchange(request, to, answer.access).boxed().await?;
        }
        Ok(answer)
    }

    async fn exchange(&self, request: &Request, url: Url, access: Access) -> Result<Response> {
        let builder = self.http.lock().request(request.method.clone(), access.completed(url.clone()));
        let builder = builder.headers(request.headers.clone()).headers(access.headers.clone());
        let mut response =
            builder.body(request.body.clone()).send().await.map_err(|e| self.failed(e, &access))?;
        self.waits.lock().0.answered();
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|e| self.failed(e, &access))? {
            if body.len() + chunk.len() > self.bodies.max_body_bytes {
                return Err(self.bodies.too_long().in_split(access.shown(&url)));
            }
            body.extend_from_slice(&chunk);
        }
        let (status, headers, bodies) =
            (response.status(), std::mem::take(response.headers_mut()), self.bodies.clone());
        decode_blocking(move || {
            let mut body =
                bodies.decompress(&headers, body.into()).map_err(|e| e.in_split(access.shown(&url)))?;
            if bodies.format(&headers) != Some(Format::Arrow) {
                // Text that does not fit its charset stays as it is, so that only its bad records are rejected.
                body = charset::to_utf8(&headers, body.clone()).unwrap_or(body);
            }
            Ok(Response { url, status, headers, body, access })
        })
        .await
    }

    fn failed(&self, error: reqwest::Error, access: &Access) -> Error {
        let (url, why) = (&self.shown, cause::shown(&error.without_url()));
        let is_tls = ["certificate", "fatal alert", "corrupt message"].iter().any(|word| why.contains(word));
        let why = access.hidden.redact(why.as_bytes(), usize::MAX);
        if is_tls {
            if !self.known.load(Relaxed) {
                return Error::bad_input(
                    codes::HTTP_TLS,
                    format!("a TLS connection to {url} cannot be established"),
                )
                .because(why)
                .help("set `tls.caCert` to the server's CA certificate; it may also require `tls.cert`");
            }
            // The files may have been renewed.
            if let Ok(http) = build(&self.endpoint, &access.url) {
                *self.http.lock() = http;
            }
        }
        Error::unavailable(codes::HTTP_UNREACHABLE, format!("{url} does not answer"))
            .because(why)
            .help("check `url` and that the server is running; a slow one needs a longer `timeout`")
    }
}

/// The error for a server that asks to retry later.
pub(super) fn busy(url: &str, reason: &str) -> Error {
    Error::unavailable(codes::HTTP_BUSY, format!("{url} answers {reason}"))
        .help("check the server; requests are retried for `retryTimeout`")
}

/// Marks an error as not retryable by the engine: the request has used up its `retryTimeout`, and giving a
/// sink its batch again would send rows twice.
pub(super) fn for_good(error: Error) -> Error {
    if error.kind() != Kind::Unavailable {
        return error;
    }
    Error::runtime(codes::HTTP_GAVE_UP, "a request kept failing until `retryTimeout` expired")
        .because(error)
        .help("the next start resumes from the last committed epoch")
}

fn build(endpoint: &Endpoint, url: &Url) -> Result<reqwest::Client> {
    let builder = endpoint.tls.http_client(url)?.timeout(endpoint.timeout);
    builder
        .build()
        .map_err(|e| Error::runtime(codes::HTTP_CLIENT, "the HTTP client cannot be set up").because(e))
}
