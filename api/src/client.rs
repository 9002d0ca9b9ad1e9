//! The REST client: uses any router that responds, and converts problem documents to errors.

mod endpoint;
mod identity;
mod managed;
mod removals;
mod routes;
mod savepoints;
mod schemas;
mod session;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use conveyor_model::{Error, Kind, Result, nested};
use conveyor_net::{Dialer, Tls};
use futures::future::join_all;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, ETAG, HOST, IF_MATCH};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

pub use self::routes::{Action, ChangeOptions, Typed};
use crate::codes;
use crate::views::Finding;

/// Response timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);
/// Timeout for a read while other routers remain to try: a stalled or partitioned one never responds.
const FAILOVER_AFTER: Duration = Duration::from_secs(5);
/// Maximum response size, in bytes.
const MAX_ANSWER: usize = 64 << 20;
/// Maximum pages read of a list.
const MAX_PAGES: usize = 10_000;

/// The first bytes of a TLS alert.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

/// Settings for connecting to a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Target {
    /// `http://host:port` or `https://host:port` of routers, with an optional path prefix; any of them can serve a request.
    pub endpoints: Vec<String>,
    /// The CA certificate for the routers' certificates, PEM. Defaults to the system's CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// File with a bearer token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
}

/// A client of one cluster.
#[derive(Clone)]
pub struct Client {
    dialer: Dialer,
    /// `host:port` of routers, followed by the path prefix if there is one.
    endpoints: Vec<String>,
    token: Option<String>,
    failover_after: Duration,
    /// Sent with every request.
    headers: Vec<(&'static str, String)>,
}

/// A router's response.
#[derive(Debug, Clone, PartialEq)]
pub struct Reply {
    /// The JSON body; null if there is none.
    pub body: Value,
    /// The version of the returned object, if it has one.
    pub version: Option<u64>,
}

impl Client {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// `BadInput` for an invalid URL, an unreadable file, or a mix of `http://` and `https://`.
    pub fn new(target: &Target) -> Result<Self> {
        Self::with_schemes(target, ["http", "https"])
    }

    /// A client of one process that serves Arrow Flight at `grpc://host:port` or `grpc+tls://host:port`, and no REST.
    ///
    /// # Errors
    /// As [`Client::new`].
    pub fn of_process(target: &Target) -> Result<Self> {
        Self::with_schemes(target, ["grpc", "grpc+tls"])
    }

    /// A client for endpoints that use the first scheme, or the second with TLS.
    fn with_schemes(target: &Target, schemes: [&str; 2]) -> Result<Self> {
        let (secure, endpoints) = endpoint::parse_all(&target.endpoints, schemes)?;
        let tls = match (secure, &target.ca) {
            (false, _) => None,
            (true, Some(ca)) => Some(Arc::new(Tls::anonymous(ca)?)),
            (true, None) => Some(Arc::new(Tls::with_system_cas()?)),
        };
        let token = match &target.token_file {
            Some(path) => Some(std::fs::read_to_string(path).map_err(|e| {
                Error::bad_input(codes::TOKEN_FILE, "the token cannot be read")
                    .in_split(path.display())
                    .because(e)
            })?),
            None => None,
        };
        let token = token.map(|text| text.trim().to_owned());
        Ok(Self {
            dialer: Dialer::new(tls),
            endpoints,
            token,
            failover_after: FAILOVER_AFTER,
            headers: Vec::new(),
        })
    }

    /// The `host:port` of each endpoint, followed by its path prefix if it has one.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Makes connections to the cluster's processes.
    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The bearer token, if one was given.
    pub fn token(&self) -> Option<&str> {
        self.token.as_deref()
    }

    /// Fetches a JSON document.
    ///
    /// # Errors
    /// As [`Client::send`].
    pub async fn get(&self, path: &str) -> Result<Value> {
        Ok(self.send(Method::GET, path, None, None).await?.body)
    }

    /// All items of a list, page by page.
    ///
    /// # Errors
    /// As [`Client::send`].
    pub async fn list(&self, path: &str) -> Result<Vec<Value>> {
        let mut items = Vec::new();
        let mut page = path.to_owned();
        for _ in 0..MAX_PAGES {
            let mut answer = self.get(&page).await?;
            match answer["items"].take() {
                Value::Array(some) => items.extend(some),
                _ => {
                    return Err(Error::runtime(
                        codes::ANSWER_STRANGE,
                        format!("{path} did not return a list"),
                    ));
                }
            }
            match answer["nextPageToken"].as_str().filter(|t| !t.is_empty()) {
                Some(token) => {
                    let sign = if path.contains('?') { '&' } else { '?' };
                    page = format!("{path}{sign}page_token={token}");
                }
                None => return Ok(items),
            }
        }
        Err(Error::runtime(codes::ANSWER_STRANGE, format!("the list {path} does not end")))
    }

    /// Sends a request to the first reachable router. A mutating request is retried on another router only if
    /// the first cannot have received it.
    ///
    /// # Errors
    /// `Unavailable` if no router responds; otherwise the router's error, with its code.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        if_match: Option<u64>,
    ) -> Result<Reply> {
        self.try_all(method, path, body, if_match).await.map_err(Error::from)
    }

    /// Sends a request with manifests in the body.
    ///
    /// # Errors
    /// The manifests' errors, with their locations; otherwise as [`Client::send`].
    pub async fn send_manifest<M: ManifestOrigin>(
        &self,
        method: Method,
        path: &str,
        body: &Value,
        if_match: Option<u64>,
        manifest: &M,
    ) -> Result<Reply, M::Error> {
        self.try_all(method, path, Some(body), if_match).await.map_err(|rejection| manifest.locate(rejection))
    }

    async fn try_all(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        if_match: Option<u64>,
    ) -> Result<Reply, Rejection> {
        let (mut last, mut refused) = (None, None);
        let is_read = method == Method::GET;
        for (nth, endpoint) in self.endpoints.iter().enumerate() {
            let others = nth + 1 < self.endpoints.len();
            let within = if is_read && others { self.failover_after } else { REQUEST_TIMEOUT };
            let connection = match self.dial(endpoint).await {
                Ok(connection) => connection,
                Err(error) => {
                    last = Some(error);
                    continue;
                }
            };
            let request = self.request(endpoint, method.clone(), path, body, if_match)?;
            match timeout(within, exchange(connection, request)).await {
                Ok(Ok((status, version, body))) if status.is_success() => return Ok(Reply { body, version }),
                // This router has no leader to pass the request to; another one may.
                Ok(Ok((StatusCode::SERVICE_UNAVAILABLE, _, body))) => {
                    refused = Some(problem(endpoint, StatusCode::SERVICE_UNAVAILABLE, &body))
                }
                Ok(Ok((status, _, body))) => return Err(problem(endpoint, status, &body)),
                Ok(Err(error)) => match self.explain_tls(endpoint, error).await {
                    error if is_read || error.kind() == Kind::BadInput => {
                        last = Some(error.in_split(endpoint))
                    }
                    error => return Err(outcome_unknown(error.in_split(endpoint)).into()),
                },
                Err(_) if is_read => last = Some(timed_out(endpoint, within)),
                Err(_) => return Err(outcome_unknown(timed_out(endpoint, within)).into()),
            }
        }
        if let Some(wrong) = last.take_if(|cause| cause.kind() == Kind::BadInput) {
            return Err(wrong.into());
        }
        Err(self.diagnose(refused, last).await)
    }

    /// Adds a hint to the error if a plaintext request reached a TLS port.
    async fn explain_tls(&self, endpoint: &str, error: Error) -> Error {
        if self.dialer.is_tls()
            || error.code() != codes::ANSWER_NOT_HTTP
            || !self.answers_in_tls(endpoint).await
        {
            return error;
        }
        Error::bad_input(codes::ENDPOINT_TLS, format!("{endpoint} uses TLS, but http:// was given"))
            .help("write https://, and give the cluster's CA certificate with --ca or CONVEYOR_CA")
    }

    /// Whether a process responds to plaintext with a TLS alert.
    async fn answers_in_tls(&self, endpoint: &str) -> bool {
        let asked = async {
            let dialed = self.dial(endpoint).await;
            let mut connection = dialed.ok()?;
            connection.write_all(b"GET / HTTP/1.1\r\n\r\n").await.ok()?;
            let mut answer = [0; 2];
            connection.read_exact(&mut answer).await.ok()?;
            Some(answer == TLS_ALERT)
        };
        timeout(self.failover_after, asked).await.ok().flatten() == Some(true)
    }

    /// Explains why no router could serve the request, by asking each for its status.
    async fn diagnose(&self, refused: Option<Rejection>, last: Option<Error>) -> Rejection {
        let stand = join_all(self.endpoints.iter().map(|endpoint| self.is_ready(endpoint))).await;
        let of = |answers: bool| {
            let some = self.endpoints.iter().zip(&stand).filter(|(_, ready)| ready.is_some() == answers);
            some.map(|(endpoint, _)| endpoint.as_str()).collect::<Vec<_>>().join(", ")
        };
        let (here, away) = (of(true), of(false));
        if here.is_empty() {
            let why = "no router of the cluster answers";
            let error = Error::unavailable(codes::CLUSTER_UNREACHABLE, why)
                .help(format!("tried: {away}; is the cluster up, and is this the right context?"));
            return match last {
                Some(cause) => error.because(cause).into(),
                None => error.into(),
            };
        }
        if stand.contains(&Some(true)) {
            let passing = || {
                let why = format!("the cluster did not answer, although {here} can serve requests now");
                Error::unavailable(codes::CLUSTER_UNANSWERED, why).help("try again")
            };
            return refused.or(last.map(Rejection::from)).unwrap_or_else(|| passing().into());
        }
        // It learned this from the leader, which is none of these routers and unknown to them.
        if let Some(removed) = refused.filter(|refused| refused.error.code() == codes::ROUTER_REMOVED) {
            return removed;
        }
        let away = if away.is_empty() { "none".to_owned() } else { away };
        let why = format!("the cluster has no leader; routers that answer: {here}; that do not: {away}");
        Error::unavailable(codes::NO_LEADER, why).help(
            "start the routers that do not answer: a majority must be running and able to reach each other. If \
             their disks are lost, `backup restore` restores the pipelines into a new cluster",
        )
        .into()
    }

    /// Whether a router is ready; `None` if it does not respond.
    async fn is_ready(&self, endpoint: &str) -> Option<bool> {
        let asked = async {
            let connection = self.dial(endpoint).await.ok()?;
            let request = self.request(endpoint, Method::GET, "/readyz", None, None).ok()?;
            exchange(connection, request).await.ok()
        };
        let (status, ..) = timeout(self.failover_after, asked).await.ok()??;
        Some(status.is_success())
    }

    fn request(
        &self,
        endpoint: &str,
        method: Method,
        path: &str,
        body: Option<&Value>,
        if_match: Option<u64>,
    ) -> Result<Request<Full<Bytes>>> {
        let (address, prefix) = endpoint::split(endpoint);
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{prefix}{path}"))
            .header(HOST, address)
            .header(ACCEPT, "application/json, application/problem+json");
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        for (name, value) in &self.headers {
            request = request.header(*name, value.as_bytes());
        }
        if let Some(version) = if_match {
            request = request.header(IF_MATCH, format!("\"{version}\""));
        }
        let bytes = match body {
            Some(body) => {
                request = request.header(CONTENT_TYPE, "application/json");
                Bytes::from(body.to_string())
            }
            None => Bytes::new(),
        };
        request
            .body(Full::new(bytes))
            .map_err(|e| Error::bad_input(codes::REQUEST, format!("`{path}` cannot be requested")).because(e))
    }
}

async fn exchange(
    connection: conveyor_net::Connection,
    request: Request<Full<Bytes>>,
) -> Result<(StatusCode, Option<u64>, Value)> {
    let broken = |e: hyper::Error| {
        let (code, why) = match e.is_parse() {
            true => (codes::ANSWER_NOT_HTTP, "the response is not HTTP"),
            false => (codes::ROUTER_BROKE_OFF, "the connection to the router broke"),
        };
        Error::unavailable(code, why).because(e)
    };
    let (mut sender, driver) =
        hyper::client::conn::http1::handshake(TokioIo::new(connection)).await.map_err(broken)?;
    let driving = tokio::spawn(driver);
    let answer = sender.send_request(request).await.map_err(broken)?;
    let status = answer.status();
    let etag = answer.headers().get(ETAG).and_then(|v| v.to_str().ok());
    let version = etag.and_then(|v| v.trim_start_matches("W/").trim_matches('"').parse().ok());
    let body = Limited::new(answer.into_body(), MAX_ANSWER).collect().await.map_err(|e| {
        Error::unavailable(codes::ROUTER_BROKE_OFF, "the router's response is incomplete").because(e)
    })?;
    driving.abort();
    let bytes = body.to_bytes();
    let body = match bytes.is_empty() {
        true => Value::Null,
        false => nested::from_json(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into()),
    };
    Ok((status, version, body))
}

/// Why a request was refused.
#[derive(Debug)]
pub struct Rejection {
    /// The router's error, or why no router answered.
    pub error: Error,
    /// What is wrong with the manifest that was sent.
    pub findings: Vec<Finding>,
}

/// Where the text of a manifest came from.
pub trait ManifestOrigin {
    /// The caller's error type.
    type Error;

    /// Maps the lines of a rejection's findings back to their origin.
    fn locate(&self, rejection: Rejection) -> Self::Error;
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        rejection.error
    }
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Self {
        Self { error, findings: Vec::new() }
    }
}

/// A problem document as an error.
fn problem(endpoint: &str, status: StatusCode, body: &Value) -> Rejection {
    let kind = match status {
        StatusCode::SERVICE_UNAVAILABLE
        | StatusCode::BAD_GATEWAY
        | StatusCode::GATEWAY_TIMEOUT
        | StatusCode::TOO_MANY_REQUESTS => Kind::Unavailable,
        s if s.is_client_error() => Kind::BadInput,
        _ => Kind::Runtime,
    };
    let text = |name: &str| body[name].as_str().filter(|t| !t.is_empty());
    let message = text("detail")
        .or(text("title"))
        .map_or_else(|| format!("the router answered {status}"), str::to_owned);
    let mut error = Error::reported(kind, text("code").unwrap_or(codes::ROUTER_PROBLEM), message);
    if text("code").is_none() {
        error = error.in_split(endpoint);
    }
    let error = match text("help") {
        Some(help) => error.help(help),
        None if status == StatusCode::UNAUTHORIZED => {
            error.help("give a token with --token-file or CONVEYOR_TOKEN_FILE")
        }
        None => error,
    };
    Rejection { error, findings: Vec::deserialize(&body["findings"]).unwrap_or_default() }
}

fn timed_out(endpoint: &str, within: Duration) -> Error {
    Error::unavailable(codes::ROUTER_SILENT, format!("the router did not answer within {within:?}"))
        .in_split(endpoint)
}

fn outcome_unknown(error: Error) -> Error {
    error.help("the change may or may not have been made: check before you try again")
}

#[cfg(test)]
mod tests;
