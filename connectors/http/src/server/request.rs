//! Handles one request: validates, receives, decodes and queues it, and responds after its commit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conveyor_model::{Clock, Error, Kind, Result};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE, EXPECT, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout};

use super::content::Content;
use super::delivery::DeliveryId;
use super::inbox::{Inbox, full};
use super::refusals::Refusals;
use super::signature::Scheme;
use super::{BadRecords, Config, auth, form};
use crate::body::{Columns, Rows, decode_blocking};
use crate::{codes, json};

/// Time for a client to send its body.
const RECEIVE_WITHIN: Duration = Duration::from_secs(60);
/// How long a rejected request's body is drained. Most clients read no response until they have sent it all.
const DISCARD_FOR: Duration = Duration::from_secs(5);
/// Bodies decoded concurrently.
const DECODERS: usize = 2;
/// Maximum rejected records whose reasons are listed in a response.
const ERRORS_TOLD: usize = 10;
/// Maximum size of the unsigned form with which Slack checks the certificate.
const SSL_CHECK_BYTES: u64 = 256;

/// What the connections and the source's task share.
pub(super) struct Service {
    pub(super) config: Config,
    pub(super) columns: Columns,
    pub(super) inbox: Mutex<Inbox<Rows>>,
    /// Notified when the inbox has something to read.
    pub(super) filled: Notify,
    pub(super) refusals: Refusals,
    /// How many requests are committed; closed when the task has ended.
    committed: watch::Receiver<u64>,
    /// A permit for each byte of the bodies that are not decoded yet.
    arriving: Arc<Semaphore>,
    decoders: Arc<Semaphore>,
    /// A permit for each unanswered request, so that a source takes only its part of a shared port's connections.
    unanswered: Semaphore,
    clock: Arc<dyn Clock>,
    /// When the requests so far would have finished at `requestsPerSecond`.
    paid_until: Mutex<Instant>,
}

impl Service {
    pub(super) fn new(
        name: Arc<str>,
        clock: Arc<dyn Clock>,
        config: Config,
        columns: Columns,
        inbox: Inbox<Rows>,
        committed: watch::Receiver<u64>,
    ) -> Self {
        let room = config.buffer_bytes.max(config.bodies.max_body_bytes).min(Semaphore::MAX_PERMITS);
        Self {
            unanswered: Semaphore::new(config.max_connections),
            clock,
            config,
            columns,
            inbox: Mutex::new(inbox),
            filled: Notify::new(),
            refusals: Refusals::new(name),
            committed,
            arriving: Arc::new(Semaphore::new(room)),
            decoders: Arc::new(Semaphore::new(DECODERS)),
            paid_until: Mutex::new(Instant::now()),
        }
    }

    /// Handles a request. Cancel-safe: it is queued whole or not at all.
    pub(super) async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let (head, mut body) = request.into_parts();
        let taken = match self.admit(&head, &body) {
            Ok(content) => self.clone().take(content, head.headers, &mut body).await,
            // With `Expect`, the client sends its body only when asked, so there is nothing to drain.
            Err(error) if head.headers.contains_key(EXPECT) => return self.refuse(&error),
            Err(error) => Err(error),
        };
        match taken {
            Ok(Value::Null) => Response::default(),
            Ok(receipt) => respond(200, &receipt),
            Err(error) => {
                discard(&mut body).await;
                self.refuse(&error)
            }
        }
    }

    /// Validates everything that the request's headers determine.
    fn admit(&self, head: &Parts, body: &Incoming) -> Result<Content> {
        let config = &self.config;
        auth::authenticate(config, &head.headers)?;
        if let Some(path) = config.path.as_ref().filter(|path| *path != head.uri.path()) {
            return Err(Error::bad_input(codes::HTTP_PATH, "this path does not accept rows")
                .help(format!("send them to {path}")));
        }
        if !matches!(head.method, Method::POST | Method::PUT) {
            return Err(
                Error::bad_input(codes::HTTP_METHOD, "this method is not allowed").help("use POST or PUT")
            );
        }
        let may_be_check = config.scheme() == Some(Scheme::Slack)
            && form::is_form(&head.headers)
            && body.size_hint().upper().is_some_and(|size| size <= SSL_CHECK_BYTES);
        // Any other request without a signature is refused once its body has arrived.
        if let Some(signature) = &config.signature
            && (!may_be_check || head.headers.contains_key(signature.header()))
        {
            signature.admit(&head.headers, self.clock.wall_us() / 1_000_000)?;
        }
        let content = config.content(&head.headers, &self.columns)?;
        if body.size_hint().lower() > config.bodies.max_body_bytes as u64 {
            return Err(config.bodies.too_long());
        }
        let key = DeliveryId::of(config).key(&head.headers, None);
        self.inbox.lock().admits(key.as_ref())?;
        if config.signature.is_none() {
            self.pace()?;
        }
        Ok(content)
    }

    /// Checks the signature, if one is required. Only requests that pass count against the rate.
    fn verify(&self, headers: &HeaderMap, body: &[u8]) -> Result<()> {
        let Some(signature) = &self.config.signature else { return Ok(()) };
        let keys: Vec<_> = auth::for_request(signature.secrets.iter().map(auth::secret).collect())?;
        signature.verify(&keys, headers, body)?;
        self.pace()
    }

    /// Charges a request to the rate limit, allowing a burst of one second's worth.
    fn pace(&self) -> Result<()> {
        let Some(rate) = self.config.requests_per_second else { return Ok(()) };
        let (mut paid_until, now, second) = (self.paid_until.lock(), Instant::now(), Duration::from_secs(1));
        let next = now.max(*paid_until) + second / rate.max(1);
        if next > now + second {
            return Err(Error::unavailable(
                codes::HTTP_RATE,
                format!("more than {rate} requests per second are arriving"),
            )
            .help("send the request again after `Retry-After`"));
        }
        *paid_until = next;
        Ok(())
    }

    async fn take(
        self: Arc<Self>,
        content: Content,
        headers: HeaderMap,
        body: &mut Incoming,
    ) -> Result<Value> {
        let _unanswered = self.unanswered.try_acquire().map_err(|_| full())?;
        let (bytes, room) = timeout(RECEIVE_WITHIN, self.receive(body)).await.map_err(|_| {
            Error::bad_input(codes::HTTP_SLOW_BODY, "the body has not arrived within a minute")
                .help("send smaller requests")
        })??;
        let (turn, service) = (self.decoders.clone().acquire_owned().await, self.clone());
        let (number, receipt) = decode_blocking(move || {
            // Held here, because this continues if the client disconnects.
            let _permits = (room, turn);
            service.put(content, &headers, bytes)
        })
        .await?;
        let mut committed = self.committed.clone();
        let patience = self.config.commit_timeout;
        match timeout(patience, committed.wait_for(|committed| *committed >= number)).await {
            Ok(Ok(_)) => Ok(receipt),
            _ => Err(Error::unavailable(
                codes::HTTP_NOT_CONFIRMED,
                "the rows were accepted, but their commit is not confirmed",
            )
            .help("send the request again with the same idempotency key")),
        }
    }

    async fn receive(&self, body: &mut Incoming) -> Result<(Bytes, OwnedSemaphorePermit)> {
        let reserve =
            |bytes: usize| self.arriving.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok();
        let (mut bytes, mut room) = (Vec::new(), reserve(0).ok_or_else(full)?);
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|e| {
                Error::bad_input(codes::HTTP_BODY, "the body was cut short")
                    .because(e)
                    .help("send the request again")
            })?;
            let Some(data) = frame.data_ref() else { continue };
            if bytes.len() + data.len() > self.config.bodies.max_body_bytes {
                return Err(self.config.bodies.too_long());
            }
            room.merge(reserve(data.len()).ok_or_else(full)?);
            bytes.extend_from_slice(data);
        }
        Ok((bytes.into(), room))
    }

    /// Decodes a body into the inbox. Returns its number there, and the response to send after its commit:
    /// null for an empty one.
    fn put(&self, content: Content, headers: &HeaderMap, body: Bytes) -> Result<(u64, Value)> {
        let is_slack = self.config.scheme() == Some(Scheme::Slack);
        if is_slack
            && content == Content::Form
            && body.split(|byte| *byte == b'&').any(|pair| pair == b"ssl_check=1")
        {
            return Ok((0, Value::Null));
        }
        self.verify(headers, &body)?;
        let body = self.config.bodies.decompress(headers, body)?;
        let (format, document) = self.config.document(content, headers, &body, &self.columns)?;
        if is_slack && json::scalar(&document, "type").as_deref() == Some("url_verification") {
            // It has no rows, so it waits for no commit.
            return Ok((0, json!({"challenge": json::scalar(&document, "challenge")})));
        }
        let id = DeliveryId::of(&self.config);
        let (key, checksum) = (id.key(headers, Some(&document)), id.checksum(&body));
        let rows = self.config.rows(format, document, headers, body, &self.columns)?;
        let mut receipt = json!({"rows": rows.rows.num_rows(), "rejected": rows.rejected.len()});
        if let Some(first) = rows.rejected.first() {
            if self.config.bad_records == BadRecords::Refuse {
                let what = format!(
                    "{} of the records do not fit; the first: {}",
                    rows.rejected.len(),
                    first.error.message
                );
                return Err(Error::bad_input(codes::HTTP_BAD_RECORDS, what)
                    .help("correct them and send all records again"));
            }
            let errors = rows.rejected.iter().take(ERRORS_TOLD).map(|record| &record.error);
            receipt["errors"] =
                errors.map(|e| json!({"code": e.code, "column": e.column, "message": e.message})).collect();
        }
        let memory = rows.memory;
        let taken = self.inbox.lock().put(key, checksum, rows, memory)?;
        self.filled.notify_one();
        receipt["duplicate"] = taken.duplicate.into();
        // Slack would show a body to the user of a command.
        Ok((taken.number, if is_slack { Value::Null } else { receipt }))
    }

    fn refuse(&self, error: &Error) -> Response<Full<Bytes>> {
        let mut response = refusal(&self.refusals, error);
        if error.code() == codes::HTTP_UNAUTHORIZED {
            let scheme = if self.config.basic_auth.is_some() { "Basic realm=\"conveyor\"" } else { "Bearer" };
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
        }
        response
    }
}

/// Reads and drops the rest of a refused request's body.
pub(super) async fn discard(body: &mut Incoming) {
    timeout(DISCARD_FOR, async { while let Some(Ok(_)) = body.frame().await {} }).await.ok();
}

/// Counts an error and makes its response.
pub(super) fn refusal(refusals: &Refusals, error: &Error) -> Response<Full<Bytes>> {
    let status = status_of(error);
    refusals.record(status, error);
    let message = error
        .cause_text()
        .map_or_else(|| error.message().to_owned(), |why| format!("{}: {why}", error.message()));
    respond(status, &json!({"code": error.code(), "message": message, "help": error.help_text()}))
}

fn status_of(error: &Error) -> u16 {
    match (error.code(), error.kind()) {
        (codes::HTTP_UNAUTHORIZED | codes::HTTP_SIGNATURE | codes::HTTP_SIGNATURE_TIME, _) => 401,
        (codes::HTTP_PATH, _) => 404,
        (codes::HTTP_METHOD, _) => 405,
        (codes::HTTP_SLOW_BODY, _) => 408,
        (codes::HTTP_TOO_LARGE, _) => 413,
        (codes::HTTP_MEDIA_TYPE, _) => 415,
        (codes::HTTP_KEY_REUSED | codes::HTTP_BAD_RECORDS, _) => 422,
        (codes::HTTP_FULL | codes::HTTP_RATE, _) => 429,
        (_, Kind::Unavailable) => 503,
        (_, Kind::Runtime) => 500,
        _ => 400,
    }
}

pub(super) fn respond(status: u16, body: &Value) -> Response<Full<Bytes>> {
    let response = Response::builder().status(status).header(CONTENT_TYPE, "application/json");
    let response = match status {
        405 => response.header(ALLOW, "POST, PUT"),
        429 | 503 => response.header(RETRY_AFTER, "1"),
        _ => response,
    };
    response.body(format!("{body}\n").into()).expect("statuses and headers are constants")
}
