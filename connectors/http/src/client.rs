//! The HTTP client: retries while the server is unavailable or busy, and reports why it is waiting.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use bytes::Bytes;
use conveyor_model::connector::Probe;
use conveyor_model::retry::{RetryPolicy, jitter_seed};
use conveyor_model::waits::Waiting;
use conveyor_model::{Error, Kind, Result, cause};
use futures::FutureExt as _;
use hyper::header::{ACCEPT_ENCODING, DATE, HeaderValue, LOCATION, RETRY_AFTER};
use hyper::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use reqwest::Url;
use tokio::time::{Instant, sleep_until, timeout};

use super::body::{Bodies, Format, Records, decode_blocking};
use super::endpoint::{Endpoint, shown};
use crate::codes;

const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(100), Duration::from_secs(10));
/// A request that takes longer is reported as a wait.
const SLOW: Duration = Duration::from_secs(2);
/// Maximum characters of a response quoted in a message.
const QUOTED: usize = 300;
const MOST_REDIRECTS: usize = 5;

/// A request, without the configured headers.
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Request {
    pub(super) fn get(url: Url) -> Self {
        let headers = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("gzip"))]);
        Self { method: Method::GET, url, headers, body: Bytes::new() }
    }
}

/// A complete, decompressed response.
pub(super) struct Response {
    pub(super) url: Url,
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// The request's secrets, for redaction: servers quote what they reject.
    secrets: Vec<String>,
}

impl Response {
    /// Its records, as JSON unless the settings, headers or URL indicate another format.
    ///
    /// # Errors
    /// As for [`Bodies::records`].
    pub(super) fn records(&self, bodies: &Bodies) -> Result<Records> {
        let format = bodies.format(&self.headers).or_else(|| Format::named(self.url.path()));
        bodies
            .records(format.unwrap_or(Format::Json), self.body.clone())
            .map_err(|e| e.in_split(shown(&self.url)))
    }

    /// The status and the server's message.
    pub(super) fn reason(&self) -> String {
        match self.quote(&self.body) {
            words if words.is_empty() || words.to_ascii_lowercase().contains("<html") => {
                self.status.to_string()
            }
            words => format!("{}: {words}", self.status),
        }
    }

    /// Part of the body as one short line, with secrets redacted.
    pub(super) fn quote(&self, part: &[u8]) -> String {
        let secrets = self.secrets.iter().filter(|secret| !secret.is_empty());
        let text = secrets
            .fold(String::from_utf8_lossy(part).into_owned(), |text, secret| text.replace(secret, "***"));
        text.trim().chars().map(|c| if c.is_control() { ' ' } else { c }).take(QUOTED).collect()
    }

    fn unexpected(&self) -> Error {
        let (url, reason) = (shown(&self.url), self.reason());
        if let Some(to) = self.location() {
            return Error::bad_input(codes::HTTP_REDIRECT, format!("{url} redirects to {}", shown(&to)))
                .help("if that is the right server, write its address as `url`");
        }
        if self.is_denial() {
            return Error::bad_input(
                codes::HTTP_DENIED,
                format!("{url} refuses the credentials with {reason}"),
            )
            .help("check `token`, `password` or `secretHeaders`, and their permissions");
        }
        Error::bad_input(codes::HTTP_STATUS, format!("{url} answers {reason}"))
            .help("check `url`; name an expected status in `retryOn`, `rejectOn` or `missOn`")
    }

    fn is_denial(&self) -> bool {
        matches!(self.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
    }

    fn location(&self) -> Option<Url> {
        self.url
            .join(self.headers.get(LOCATION).filter(|_| self.status.is_redirection())?.to_str().ok()?)
            .ok()
    }
}

/// A client for one server. Requests may run concurrently.
pub(super) struct Client {
    pub(super) endpoint: Endpoint,
    pub(super) url: Url,
    pub(super) bodies: Bodies,
    http: Mutex<reqwest::Client>,
    /// Credentials and certificates worked once, so a later rejection means expiry, and they may be renewed.
    known: AtomicBool,
    /// Where waits are reported, and how many requests are waiting.
    waits: Mutex<(Waiting, usize)>,
}

impl Client {
    /// # Errors
    /// `BadInput` if a setting, a secret or a certificate cannot be used.
    pub(super) fn new(endpoint: Endpoint, bodies: Bodies) -> Result<Self> {
        let url = endpoint.check()?;
        endpoint.headers()?;
        let http = Mutex::new(build(&endpoint, &url)?);
        Ok(Self {
            endpoint,
            url,
            bodies,
            http,
            known: AtomicBool::new(false),
            waits: Mutex::new((Waiting::unseen(), 0)),
        })
    }

    pub(super) fn set_waiting(&self, waiting: Waiting) {
        self.waits.lock().0 = waiting;
    }

    /// Retries a request until its status is 2xx or in `expected`.
    ///
    /// # Errors
    /// `Unavailable` after `retryTimeout`; `BadInput` for errors that a retry cannot fix.
    pub(super) async fn send(&self, request: &Request, expected: &[u16]) -> Result<Response> {
        let mut tries = Tries::new(self);
        // Until then an unanswered attempt may still run, which servers with idempotency keys report as 409.
        let mut in_doubt_until = Instant::now();
        loop {
            let answer = match tries.watch(self.follow(request)).await {
                Ok(answer) => answer,
                Err(error) if error.kind() == Kind::Unavailable => {
                    tries.pause(error, &HeaderMap::new()).await?;
                    in_doubt_until = Instant::now() + self.endpoint.timeout;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let (url, status) = (shown(&self.url), answer.status.as_u16());
            let in_progress = answer.status == StatusCode::CONFLICT && Instant::now() < in_doubt_until;
            let error = if in_progress || self.endpoint.retry_on.contains(&status) {
                self.busy(&answer.reason())
            } else if answer.status.is_success() || expected.contains(&status) {
                self.known.store(true, Relaxed);
                return Ok(answer);
            } else if answer.is_denial() && self.known.load(Relaxed) {
                Error::new(
                    Kind::Unavailable,
                    codes::HTTP_DENIED,
                    format!("{url} no longer accepts the credentials: {}", answer.reason()),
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
        Error::new(Kind::Unavailable, codes::HTTP_BUSY, format!("{} answers {reason}", shown(&self.url)))
            .help("check the server; requests are retried for `retryTimeout`")
    }

    /// Checks the connection and credentials with a request that has no side effects.
    ///
    /// # Errors
    /// If the server is unreachable, untrusted, or returns 401. Other statuses may be due to the method.
    pub(super) async fn probe(&self, url: Url) -> Result<Probe> {
        let answer = self.follow(&Request { method: Method::HEAD, ..Request::get(url) }).await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            return Err(answer.unexpected());
        }
        Ok(Probe::of([format!("the server is reachable, and answers HEAD with {}", answer.status)]))
    }

    /// One attempt. Follows redirects that stay on the server and keep the method.
    async fn follow(&self, request: &Request) -> Result<Response> {
        let mut answer = self.exchange(request, request.url.clone()).boxed().await?;
        for _ in 0..MOST_REDIRECTS {
            let keeps_method = request.method.is_safe() || matches!(answer.status.as_u16(), 307 | 308);
            let Some(to) = answer.location().filter(|to| keeps_method && to.origin() == self.url.origin())
            else {
                break;
            };
            answer = self.exchange(request, to).boxed().await?;
        }
        Ok(answer)
    }

    async fn exchange(&self, request: &Request, url: Url) -> Result<Response> {
        let (own, secrets) = self.endpoint.headers()?;
        let builder = self.http.lock().request(request.method.clone(), url.clone());
        let sent = builder.headers(request.headers.clone()).headers(own).body(request.body.clone()).send();
        let mut response = sent.await.map_err(|e| self.failed(&e))?;
        self.waits.lock().0.answered();
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|e| self.failed(&e))? {
            if body.len() + chunk.len() > self.bodies.max_body_bytes {
                return Err(self.bodies.too_long().in_split(shown(&url)));
            }
            body.extend_from_slice(&chunk);
        }
        let (status, headers, bodies) =
            (response.status(), std::mem::take(response.headers_mut()), self.bodies.clone());
        decode_blocking(move || {
            let body = bodies.decompress(&headers, body.into()).map_err(|e| e.in_split(shown(&url)))?;
            Ok(Response { url, status, headers, body, secrets })
        })
        .await
    }

    fn failed(&self, error: &reqwest::Error) -> Error {
        let (url, why) = (shown(&self.url), cause::shown(error));
        if ["certificate", "fatal alert", "corrupt message"].iter().any(|word| why.contains(word)) {
            if !self.known.load(Relaxed) {
                return Error::bad_input(
                    codes::HTTP_TLS,
                    format!("a TLS connection to {url} cannot be established"),
                )
                .because(why)
                .help("set `tls.caCert` to the server's CA certificate; it may also require `tls.cert`");
            }
            // The files may have been renewed.
            if let Ok(http) = build(&self.endpoint, &self.url) {
                *self.http.lock() = http;
            }
        }
        Error::new(Kind::Unavailable, codes::HTTP_UNREACHABLE, format!("{url} does not answer"))
            .because(why)
            .help("check `url` and that the server is running; a slow one needs a longer `timeout`")
    }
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

/// The retry state of one request. The wait is reported until this is dropped.
pub(super) struct Tries<'a> {
    client: &'a Client,
    deadline: Instant,
    policy: RetryPolicy,
    retries: u32,
    told: bool,
}

impl<'a> Tries<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        let deadline = Instant::now() + client.endpoint.retry_timeout;
        Self { client, deadline, policy: RETRY.with_jitter(jitter_seed()), retries: 0, told: false }
    }

    /// Waits before the next attempt, at least as long as the response headers ask.
    ///
    /// # Errors
    /// `error`, once `retryTimeout` has elapsed.
    pub(super) async fn pause(&mut self, error: Error, headers: &HeaderMap) -> Result<()> {
        let next =
            Instant::now() + self.policy.delay(self.retries).max(retry_after(headers).unwrap_or_default());
        self.retries += 1;
        self.tell(&error);
        sleep_until(next.min(self.deadline)).await;
        if next > self.deadline { Err(error) } else { Ok(()) }
    }

    async fn watch<T>(&mut self, answer: impl Future<Output = T>) -> T {
        let mut answer = std::pin::pin!(answer);
        if let Ok(answer) = timeout(SLOW, &mut answer).await {
            return answer;
        }
        if !self.told {
            self.tell(&format!("{} is slow to answer", shown(&self.client.url)));
        }
        answer.await
    }

    fn tell(&mut self, why: &impl std::fmt::Display) {
        tracing::warn!("waiting: {why}");
        let mut waits = self.client.waits.lock();
        waits.0.begin(why);
        waits.1 += usize::from(!std::mem::replace(&mut self.told, true));
    }
}

impl Drop for Tries<'_> {
    fn drop(&mut self) {
        let mut waits = self.client.waits.lock();
        waits.1 -= usize::from(self.told);
        if self.told && waits.1 == 0 {
            waits.0.end();
        }
    }
}

/// `Retry-After`: seconds, or a date, which is compared with the server's own `Date`.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let after = text(RETRY_AFTER)?;
    let seconds = after.parse::<f64>().ok().or_else(|| Some((date(after)? - date(text(DATE)?)?) as f64))?;
    Duration::try_from_secs_f64(seconds).ok().map(|time| time.min(Duration::from_secs(u32::MAX.into())))
}

/// Parses `Sun, 06 Nov 1994 08:49:37 GMT` into seconds since the Unix epoch.
fn date(text: &str) -> Option<i64> {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let [_, day, month, year, time, "GMT"] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
    let month = MONTHS.iter().position(|name| *name == month)? + 1;
    Some(string_to_timestamp_nanos(&format!("{year}-{month:02}-{day}T{time}Z")).ok()? / 1_000_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conveyor_connector_sdk::settings::Setting as _;

    #[tokio::test(start_paused = true)]
    async fn delays_grow_obey_the_server_and_end() {
        let endpoint = Endpoint::parse(&serde_json::json!({"url": "http://localhost/"})).unwrap();
        let client = Client::new(endpoint, Bodies::default()).unwrap();
        let waits = conveyor_model::waits::Waits::default();
        client.set_waiting(waits.place());
        let mut tries = Tries::new(&client);
        tries.policy = RETRY;
        for (after, ms, goes_on) in [
            ("soon", 100, true),
            ("-1", 200, true),
            ("7", 7_000, true),
            ("Fri, 01 Jan 2027 00:00:30 GMT", 90_000, true),
            ("1e18", 900_000 - 97_300, false),
        ] {
            let headers = [(RETRY_AFTER, after), (DATE, "Thu, 31 Dec 2026 23:59:00 GMT")];
            let headers = HeaderMap::from_iter(headers.map(|(name, value)| (name, value.parse().unwrap())));
            let began = Instant::now();
            let paused = tries.pause(client.busy("429"), &headers).await;
            assert_eq!((began.elapsed().as_millis(), paused.is_ok()), (ms, goes_on), "{after}");
        }
        drop(Tries::new(&client));
        assert!(waits.longest().unwrap().why.contains("429"), "another request does not end this wait");
        drop(tries);
        assert_eq!(waits.longest(), None);
    }
}
