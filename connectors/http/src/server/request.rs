//! Handles one request: validates, receives, decodes and queues it, and responds after its commit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conveyor_model::secret::Secrets as _;
use conveyor_model::{Error, Kind, Result};
use conveyor_objects::EnvSecrets;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::header::{ALLOW, AUTHORIZATION, CONTENT_TYPE, EXPECT, RETRY_AFTER, WWW_AUTHENTICATE};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Response};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout};

use super::inbox::{Inbox, Key, full};
use super::refusals::Refusals;
use super::{BadRecords, Config};
use crate::body::{Columns, Format, Rows, decode_blocking};
use crate::charset;
use crate::{codes, digest};

/// Time for a client to send its body.
const RECEIVE_WITHIN: Duration = Duration::from_secs(60);
/// How long a rejected request's body is drained. Most clients read no response until they have sent it all.
const DISCARD_FOR: Duration = Duration::from_secs(5);
/// Bodies decoded concurrently.
const DECODERS: usize = 2;
/// Maximum rejected records whose reasons are listed in a response.
const ERRORS_TOLD: usize = 10;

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
    /// When the requests so far would have finished at `requestsPerSecond`.
    paid_until: Mutex<Instant>,
}

impl Service {
    pub(super) fn new(
        name: Arc<str>,
        config: Config,
        columns: Columns,
        inbox: Inbox<Rows>,
        committed: watch::Receiver<u64>,
    ) -> Self {
        let room = config.buffer_bytes.max(config.bodies.max_body_bytes).min(Semaphore::MAX_PERMITS);
        Self {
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
        if matches!(head.method, Method::GET | Method::HEAD) && head.uri.path() == "/healthz" {
            return respond(200, &json!({"status": "ok"}));
        }
        let taken = match self.admit(&head, &body) {
            Ok((format, key)) => self.clone().take(format, key, head.headers, &mut body).await,
            // With `Expect`, the client sends its body only when asked, so there is nothing to drain.
            Err(error) if head.headers.contains_key(EXPECT) => return self.refuse(&error),
            Err(error) => Err(error),
        };
        match taken {
            Ok(receipt) => respond(200, &receipt),
            Err(error) => {
                timeout(DISCARD_FOR, async { while let Some(Ok(_)) = body.frame().await {} }).await.ok();
                self.refuse(&error)
            }
        }
    }

    /// Validates everything that the request's headers determine.
    fn admit(&self, head: &Parts, body: &Incoming) -> Result<(Format, Option<Key>)> {
        let config = &self.config;
        self.authenticate(&head.headers)?;
        if let Some(path) = config.path.as_ref().filter(|path| *path != head.uri.path()) {
            return Err(Error::bad_input(codes::HTTP_PATH, "this path does not accept rows")
                .help(format!("send them to {path}")));
        }
        if !matches!(head.method, Method::POST | Method::PUT) {
            return Err(
                Error::bad_input(codes::HTTP_METHOD, "this method is not allowed").help("use POST or PUT")
            );
        }
        let format = config.bodies.format(&head.headers).ok_or_else(|| {
            Error::bad_input(codes::HTTP_MEDIA_TYPE, "the `Content-Type` of the body is not supported").help(
                "use application/json, application/x-ndjson, text/csv or application/vnd.apache.arrow.stream",
            )
        })?;
        if body.size_hint().lower() > config.bodies.max_body_bytes as u64 {
            return Err(config.bodies.too_long());
        }
        let key = head.headers.get(&config.idempotency_header).filter(|key| !key.is_empty());
        let key = key.map(|key| digest(key.as_bytes()));
        self.inbox.lock().admits(key.as_ref())?;
        self.pace()?;
        Ok((format, key))
    }

    fn authenticate(&self, headers: &HeaderMap) -> Result<()> {
        let Some(reference) = &self.config.token else { return Ok(()) };
        let token = EnvSecrets.resolve(reference).map_err(|error| {
            tracing::warn!(%error, "requests are refused until the token can be read");
            Error::new(Kind::Unavailable, codes::HTTP_NO_TOKEN, "the server cannot read its own token")
                .help("its log says why")
        })?;
        let given =
            headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().split_at_checked("bearer ".len()));
        // Compare hashes, so that timing reveals nothing about the token.
        let is_right = given.is_some_and(|(scheme, given)| {
            scheme.eq_ignore_ascii_case(b"bearer ") && digest::<32>(given) == digest(&token)
        });
        if is_right && !token.is_empty() {
            return Ok(());
        }
        Err(Error::bad_input(codes::HTTP_UNAUTHORIZED, "the token is missing or wrong")
            .help("send the header `Authorization: Bearer TOKEN`"))
    }

    /// Charges a request to the rate limit, allowing a burst of one second's worth.
    fn pace(&self) -> Result<()> {
        let Some(rate) = self.config.requests_per_second else { return Ok(()) };
        let (mut paid_until, now, second) = (self.paid_until.lock(), Instant::now(), Duration::from_secs(1));
        let next = now.max(*paid_until) + second / rate.max(1);
        if next > now + second {
            return Err(Error::new(
                Kind::Unavailable,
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
        format: Format,
        key: Option<Key>,
        headers: HeaderMap,
        body: &mut Incoming,
    ) -> Result<Value> {
        let (bytes, room) = timeout(RECEIVE_WITHIN, self.receive(body)).await.map_err(|_| {
            Error::bad_input(codes::HTTP_SLOW_BODY, "the body has not arrived within a minute")
                .help("send smaller requests")
        })??;
        let (turn, service) = (self.decoders.clone().acquire_owned().await, self.clone());
        let (number, receipt) = decode_blocking(move || {
            // Held here, because this continues if the client disconnects.
            let _permits = (room, turn);
            service.put(format, key, &headers, bytes)
        })
        .await?;
        let mut committed = self.committed.clone();
        let patience = self.config.commit_timeout;
        match timeout(patience, committed.wait_for(|committed| *committed >= number)).await {
            Ok(Ok(_)) => Ok(receipt),
            _ => Err(Error::new(
                Kind::Unavailable,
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

    /// Decodes a body into the inbox. Returns its number there, and the response to send after its commit.
    fn put(
        &self,
        format: Format,
        key: Option<Key>,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<(u64, Value)> {
        let body = self.config.bodies.decompress(headers, body)?;
        let checksum = crc32fast::hash(&body).to_le_bytes();
        let body = if format == Format::Arrow { body } else { charset::to_utf8(headers, body)? };
        let rows = self.config.bodies.records(format, body)?.decode(&self.columns)?;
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
        Ok((taken.number, receipt))
    }

    fn refuse(&self, error: &Error) -> Response<Full<Bytes>> {
        let status = status_of(error);
        self.refusals.record(status, error);
        let message = error
            .cause_text()
            .map_or_else(|| error.message().to_owned(), |why| format!("{}: {why}", error.message()));
        respond(status, &json!({"code": error.code(), "message": message, "help": error.help_text()}))
    }
}

fn status_of(error: &Error) -> u16 {
    match (error.code(), error.kind()) {
        (codes::HTTP_UNAUTHORIZED, _) => 401,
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

fn respond(status: u16, body: &Value) -> Response<Full<Bytes>> {
    let response = Response::builder().status(status).header(CONTENT_TYPE, "application/json");
    let response = match status {
        401 => response.header(WWW_AUTHENTICATE, "Bearer"),
        405 => response.header(ALLOW, "POST, PUT"),
        429 | 503 => response.header(RETRY_AFTER, "1"),
        _ => response,
    };
    response.body(format!("{body}\n").into()).expect("statuses and headers are constants")
}
