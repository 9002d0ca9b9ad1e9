//! The server source. A request gets a 200 response once the epoch that holds all its rows is committed.

mod auth;
mod content;
mod delivery;
mod form;
mod inbox;
mod listener;
mod port;
mod refusals;
mod request;
mod signature;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arrow::datatypes::{Schema, SchemaRef};
use async_trait::async_trait;
use auth::BasicAuth;
use conveyor_connector_sdk::settings::Settings;
use conveyor_connector_sdk::tls::Tls;
use conveyor_model::listen::{PortClaim, PortShare};
use conveyor_model::plan::Mode;
use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::source::{DiscoverRequest, Read, Source, SourceContext};
use conveyor_model::{Epoch, Error, Positions, Result};
use conveyor_objects::EnvSecrets;
use delivery::DeliveryId;
use inbox::Inbox;
use port::Route;
use request::Service;
use serde::{Deserialize, Serialize};
use signature::{Scheme, Signature};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;

use super::body::{Bodies, Columns, declared_schema};
use super::endpoint::header_name;
use super::invalid;
use super::source::{IDLE, restored, stored, unreadable};
use crate::codes;

/// The only split.
const SPLIT: &str = "requests";
/// The largest delivery of GitHub, which does not retry.
const GITHUB_BYTES: usize = 25 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Settings)]
enum BadRecords {
    Dlq,
    Refuse,
}

/// Settings of a source with `listen`. The descriptions of those that `url` also has cover both.
#[derive(Debug, Settings)]
#[setting(operational)]
pub(super) struct Config {
    /// Address and port to listen on, such as `127.0.0.1:8080`. Requires `schema` or `bodyColumn`. Give either `listen` or `url`.
    pub(super) listen: String,
    #[setting(flatten, alters_rows)]
    bodies: Bodies,
    /// The bearer token that clients must send, or that is sent to `url`. It is read again for each request.
    token: Option<SecretRef>,
    /// With `listen`: the header whose whole value is `token`.
    token_header: Option<String>,
    /// With `listen`: the user and password that clients must send.
    basic_auth: Option<BasicAuth>,
    /// With `listen`: the HMAC signature that requests must have.
    signature: Option<Signature>,
    /// With `listen`: adds columns with request headers, as `{header: column}`.
    #[setting(default, alters_rows)]
    header_columns: BTreeMap<String, String>,
    /// With `listen`: adds a column with the whole body.
    #[setting(alters_rows)]
    body_column: Option<String>,
    /// With `listen`: also accepts URL-encoded forms.
    #[setting(default = false)]
    forms: bool,
    /// Certificates for `https`. With `listen` and `caCert`, every client needs a certificate from these CAs.
    tls: Option<Tls>,
    /// Allows `listen` on other addresses than loopback without TLS and authentication, and sending credentials to a `url` on another
    /// machine without TLS.
    #[setting(default = false)]
    insecure: bool,
    /// With `listen`: the only path that accepts rows. By default every path does. Sources with different paths can share a port.
    path: Option<String>,
    /// With `listen`: whether an invalid record becomes a dead letter, or its whole request is refused with 422.
    #[setting(default = "dlq")]
    bad_records: BadRecords,
    /// With `listen`: the header that identifies a retried request.
    #[setting(shown_default = "Idempotency-Key")]
    idempotency_header: Option<String>,
    /// With `listen`: the field or path in the body that identifies a retried request.
    idempotency_field: Option<String>,
    /// With `listen`: how many of the latest idempotency keys are remembered. Each adds 22 bytes to a checkpoint.
    #[setting(default = 10_000, min = 1, max = 50_000)]
    idempotency_keys: usize,
    /// With `listen`: requests above this rate get 429. Unlimited by default.
    #[setting(min = 1, max = 1_000_000)]
    requests_per_second: Option<u32>,
    /// With `listen`: memory for incoming bodies, and as much again for rows that wait to be read. Requests get 429 while it is full.
    #[setting(kind = Size, default = "32MiB")]
    buffer_bytes: usize,
    /// With `listen`: maximum number of open connections. Others wait.
    #[setting(default = 512, min = 1, max = 10_000)]
    max_connections: usize,
    /// With `listen`: how long a request waits for its checkpoint before it gets 503.
    #[setting(default = "2m")]
    commit_timeout: Duration,
    /// With `listen`: how long a request waits for others to share its checkpoint, at most the checkpoint interval. A longer time
    /// makes fewer files.
    #[setting(shown_default = "0s")]
    commit_delay: Option<Duration>,
}

/// The stored position.
#[derive(Debug, Default, Serialize, Deserialize)]
struct State {
    /// Position of the next row.
    offset: u64,
    /// Requests that were read.
    requests: u64,
    /// Their newest idempotency keys.
    keys: String,
    /// See [`Route::other_paths`].
    #[serde(default, rename = "otherPaths", skip_serializing_if = "Vec::is_empty")]
    other_paths: Vec<String>,
}

impl Config {
    /// Sets the defaults that depend on the sender.
    pub(super) fn adapt_defaults(&mut self, written: &serde_json::Value) {
        if self.scheme() == Some(Scheme::Github) && written.get("maxBodyBytes").is_none() {
            self.bodies.max_body_bytes = GITHUB_BYTES;
        }
    }

    /// The columns, and a note for the plan.
    /// Fails with `BadInput` if the settings are wrong.
    pub(super) fn discover(&self, request: &DiscoverRequest) -> Result<(SchemaRef, String)> {
        let address = self.check()?;
        if request.mode == Mode::Job {
            return Err(Error::bad_input(
                codes::ENDLESS_SOURCE,
                "what clients post is unbounded, but a job needs bounded input",
            )
            .help("set `mode: streaming`"));
        }
        let mut note = format!("listens on {address}; a request is answered after a checkpoint of its rows");
        note.extend(self.signature.iter().map(|signature| format!("; {}", signature.describe())));
        if self.signature.is_some() || self.idempotency_field.is_some() {
            let (id, keys) = (DeliveryId::of(self).describe(), self.idempotency_keys);
            note += &format!("; requests with the same {id} are stored once, among the latest {keys}");
        }
        let columns = self.with_request_columns(&request.declared);
        Ok((
            if request.keeps_other_fields {
                Arc::new(Schema::new(columns))
            } else {
                declared_schema(&columns)?
            },
            note,
        ))
    }

    /// Checks the token, certificates and address.
    /// Fails if one is unusable. A port in use is not an error, since the pipeline may be running.
    pub(super) async fn probe(&self) -> Result<String> {
        let address = self.check()?;
        self.credentials()?;
        match TcpListener::bind(address).await {
            Ok(_) => Ok(format!("may listen on {address}")),
            Err(error) if error.kind() == ErrorKind::AddrInUse => Ok(format!(
                "{address} is in use, which is expected only if this pipeline is running, or one that shares the port"
            )),
            Err(error) => Err(listener::unbound(address, error)),
        }
    }

    /// Starts the server.
    /// Fails if token, certificates, address or the restored position cannot be used.
    pub(super) async fn open(self, context: SourceContext, columns: Columns) -> Result<Box<dyn Source>> {
        let state: State = restored(&context.restore, SPLIT)?.unwrap_or_default();
        let inbox = Inbox::restore(state.requests, &state.keys, self.buffer_bytes, self.idempotency_keys)
            .ok_or_else(|| unreadable(SPLIT))?;
        let (address, tls) = (self.check()?, self.credentials()?);
        let claim = PortClaim {
            pipeline: context.pipeline,
            source: context.name.to_string(),
            connector: "http".to_owned(),
            address,
            share: self.share(),
        };
        let (name, committed) = (context.name.clone(), watch::Sender::new(state.requests));
        let service =
            Arc::new(Service::new(name, context.clock, self, columns, inbox, committed.subscribe()));
        let route = Route::join(claim, tls, service.clone(), &state.other_paths).await?;
        tracing::info!(source = %context.name, %address, "listening for HTTP requests");
        Ok(Box::new(Server {
            name: context.name,
            service,
            offset: state.offset,
            waiting_since: None,
            committed,
            route,
        }))
    }

    /// Checks the settings and returns the address.
    pub(super) fn check(&self) -> Result<SocketAddr> {
        let address = self.listen.replace("localhost:", "127.0.0.1:").parse::<SocketAddr>().ok();
        let address = address.filter(|address| address.port() != 0).ok_or_else(|| {
            invalid(format!("`{}` is not an address with a port", self.listen))
                .help("write `listen` like `127.0.0.1:8080` or `0.0.0.0:8443`")
        })?;
        let authenticates = self.token.is_some() || self.basic_auth.is_some() || self.signature.is_some();
        let is_guarded = self.tls.as_ref().is_some_and(|tls| authenticates || tls.ca_cert.is_some());
        if !address.ip().is_loopback() && !is_guarded && !self.insecure {
            return Err(invalid(format!("{address} can be reached from other machines")).help(
                "set `tls` and `token`, `basicAuth` or `signature`; or `insecure: true`, for example behind a proxy that has them",
            ));
        }
        if self.path.as_ref().is_some_and(|path| !path.starts_with('/')) {
            return Err(invalid("`path` does not begin with `/`").help("write it like `/orders`"));
        }
        self.check_headers()?;
        self.check_request_columns()?;
        self.signature.iter().try_for_each(Signature::check)?;
        Ok(address)
    }

    /// What the source needs of a port that it shares.
    pub(super) fn share(&self) -> Option<PortShare> {
        Some(PortShare { path: self.path.clone()?, common: [("tls", format!("{:?}", self.tls))].into() })
    }

    fn scheme(&self) -> Option<Scheme> {
        self.signature.as_ref().map(|signature| signature.scheme)
    }

    fn check_headers(&self) -> Result<()> {
        if self.idempotency_header.is_some() && self.idempotency_field.is_some() {
            return Err(invalid("both `idempotencyHeader` and `idempotencyField` are set").help("keep one"));
        }
        if self.token_header.is_some() && self.token.is_none() {
            return Err(invalid("`tokenHeader` needs `token`").help("add `token: {secret: {env: TOKEN}}`"));
        }
        let is_usual =
            self.token_header.as_ref().is_none_or(|name| name.eq_ignore_ascii_case("authorization"));
        if is_usual && self.token.is_some() && self.basic_auth.is_some() {
            return Err(invalid("`token` and `basicAuth` both need the header `Authorization`")
                .help("keep one, or name another header in `tokenHeader`"));
        }
        self.idempotency_header
            .iter()
            .chain(&self.token_header)
            .try_for_each(|name| header_name(name).map(drop))
    }

    /// Loads the secrets and certificates, so that problems surface at startup.
    fn credentials(&self) -> Result<Option<TlsAcceptor>> {
        self.token.iter().try_for_each(|token| EnvSecrets.resolve(token).map(drop))?;
        let keys = self.signature.iter().flat_map(|signature| &signature.secrets);
        let password = self.basic_auth.iter().map(|basic| &basic.password);
        keys.chain(password).try_for_each(|secret| auth::secret(secret).map(drop))?;
        self.tls.as_ref().map(listener::acceptor).transpose()
    }
}

/// The task's side of the server. Dropping it removes the source from its port, and waiting requests get 503.
struct Server {
    name: Arc<str>,
    service: Arc<Service>,
    offset: u64,
    /// Since when requests that were read have waited for a commit.
    waiting_since: Option<Instant>,
    committed: watch::Sender<u64>,
    route: Route,
}

#[async_trait]
impl Source for Server {
    fn schema(&self) -> SchemaRef {
        self.service.columns.wanted.clone()
    }

    async fn read(&mut self) -> Result<Read> {
        loop {
            let next = self.service.inbox.lock().pop();
            if let Some(rows) = next {
                self.waiting_since.get_or_insert_with(Instant::now);
                return Ok(Read::Rows(rows.deliver(&self.name, SPLIT, &mut self.offset)));
            }
            if self.service.inbox.lock().has_ended() {
                return Ok(Read::End);
            }
            if timeout(IDLE, self.service.filled.notified()).await.is_err() {
                return Ok(Read::Idle);
            }
        }
    }

    fn read_is_cancel_safe(&self) -> bool {
        true
    }

    fn wants_epoch(&self) -> bool {
        let delay = self.service.config.commit_delay.unwrap_or_default();
        self.waiting_since.is_some_and(|since| since.elapsed() >= delay)
    }

    fn refused_requests(&self) -> BTreeMap<&'static str, u64> {
        self.service.refusals.counts()
    }

    fn positions(&self) -> Positions {
        let (requests, keys) = self.service.inbox.lock().position();
        let other_paths = self.route.other_paths();
        stored(SPLIT, &State { offset: self.offset, requests, keys, other_paths }, false)
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    async fn committed(&mut self, _epoch: Epoch, positions: &Positions) -> Result<()> {
        let state: State = restored(positions, SPLIT)?.unwrap_or_default();
        self.service.inbox.lock().commit(state.requests);
        self.waiting_since = (self.service.inbox.lock().read() > state.requests).then(Instant::now);
        self.committed.send_modify(|committed| *committed = state.requests.max(*committed));
        // The process may exit right after the last epoch, so its responses must be sent before this returns.
        // On a shared port the last source waits for all of them.
        let is_settled = self.service.inbox.lock().is_settled();
        if is_settled && let Some(task) = self.route.leave() {
            task.await.ok();
        }
        Ok(())
    }

    fn drain(&mut self) {
        self.service.inbox.lock().close();
    }
}
