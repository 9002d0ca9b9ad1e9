//! The source that is a server. A request is answered with 200 once the epoch that holds all its rows is committed.

mod inbox;
mod listener;
mod request;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use conveyor_connector_sdk::tls::Tls;
use conveyor_model::plan::Mode;
use conveyor_model::secret::{SecretRef, Secrets as _};
use conveyor_model::source::{DiscoverRequest, Read, Source, SourceContext};
use conveyor_model::{Epoch, Error, Positions, Result};
use conveyor_objects::EnvSecrets;
use inbox::Inbox;
use request::Service;
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

use super::body::{Bodies, Columns, declared_schema};
use super::endpoint::header_name;
use super::invalid;
use super::source::{IDLE, restored, stored, unreadable};

/// The only split.
const SPLIT: &str = "requests";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum BadRecords {
    Dlq,
    Refuse,
}

/// Settings of a source with `listen`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Config {
    listen: String,
    path: Option<String>,
    #[serde(flatten)]
    bodies: Bodies,
    token: Option<SecretRef>,
    tls: Option<Tls>,
    insecure: bool,
    bad_records: BadRecords,
    idempotency_header: String,
    idempotency_keys: usize,
    requests_per_second: Option<u32>,
    buffer_bytes: usize,
    max_connections: usize,
    commit_timeout: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: String::new(),
            path: None,
            bodies: Bodies::default(),
            token: None,
            tls: None,
            insecure: false,
            bad_records: BadRecords::Dlq,
            idempotency_header: "Idempotency-Key".to_owned(),
            idempotency_keys: 10_000,
            requests_per_second: None,
            buffer_bytes: 32 << 20,
            max_connections: 512,
            commit_timeout: 120_000,
        }
    }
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
}

impl Config {
    /// The columns, and a note for the plan.
    ///
    /// # Errors
    /// `BadInput` if the settings are wrong.
    pub(super) fn discover(&self, request: &DiscoverRequest) -> Result<(SchemaRef, String)> {
        let address = self.check()?;
        if request.mode == Mode::Job {
            return Err(Error::bad_input(
                "endless-source",
                "what clients post has no end, but a job has one",
            )
            .help("set `mode: streaming`"));
        }
        let note = format!("listens on {address}; a request is answered at the next checkpoint");
        Ok((declared_schema(&request.declared)?, note))
    }

    /// Tries token, certificates and address.
    ///
    /// # Errors
    /// If one cannot be used. A port that is taken is none: the pipeline may be running.
    pub(super) async fn probe(&self) -> Result<String> {
        let address = self.check()?;
        self.credentials()?;
        match TcpListener::bind(address).await {
            Ok(_) => Ok(format!("may listen on {address}")),
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                Ok(format!("{address} is in use, which is right only if this pipeline is running"))
            }
            Err(error) => Err(listener::unbound(address, error)),
        }
    }

    /// Starts the server.
    ///
    /// # Errors
    /// If token, certificates, address or the restored position cannot be used.
    pub(super) async fn open(self, context: SourceContext, columns: Columns) -> Result<Box<dyn Source>> {
        let state: State = restored(&context.restore, SPLIT)?.unwrap_or_default();
        let inbox = Inbox::restore(state.requests, &state.keys, self.buffer_bytes, self.idempotency_keys)
            .ok_or_else(|| unreadable(SPLIT))?;
        let (address, tls) = (self.check()?, self.credentials()?);
        let port = listener::bind(address).await?;
        tracing::info!(source = %context.name, %address, "listening for HTTP requests");
        let (committed, running) = (watch::Sender::new(state.requests), watch::Sender::new(()));
        let service = Arc::new(Service::new(self, columns, inbox, committed.subscribe()));
        let task = tokio::spawn(listener::serve(port, tls, service.clone(), running.subscribe()));
        Ok(Box::new(Server {
            name: context.name,
            service,
            offset: state.offset,
            committed,
            serving: Some((running, task)),
        }))
    }

    fn check(&self) -> Result<SocketAddr> {
        let address = self.listen.replace("localhost:", "127.0.0.1:").parse::<SocketAddr>().ok();
        let address = address.filter(|address| address.port() != 0).ok_or_else(|| {
            invalid(format!("`{}` is no address with a port", self.listen))
                .help("write `listen` like `127.0.0.1:8080` or `0.0.0.0:8443`")
        })?;
        let is_guarded = self.tls.as_ref().is_some_and(|tls| self.token.is_some() || tls.ca_cert.is_some());
        if !address.ip().is_loopback() && !is_guarded && !self.insecure {
            return Err(invalid(format!("{address} can be reached from other machines")).help(
                "set `tls` and `token`; or `insecure: true`, for example behind a proxy that has them",
            ));
        }
        if self.path.as_ref().is_some_and(|path| !path.starts_with('/')) {
            return Err(invalid("`path` does not begin with `/`").help("write it like `/orders`"));
        }
        header_name(&self.idempotency_header)?;
        Ok(address)
    }

    /// Reads token and certificates, so that what is missing shows at the start.
    fn credentials(&self) -> Result<Option<TlsAcceptor>> {
        self.token.iter().try_for_each(|token| EnvSecrets.resolve(token).map(drop))?;
        self.tls.as_ref().map(listener::acceptor).transpose()
    }
}

/// The task's side. When it is dropped the port is closed, and requests that wait get 503.
struct Server {
    name: Arc<str>,
    service: Arc<Service>,
    offset: u64,
    committed: watch::Sender<u64>,
    serving: Option<(watch::Sender<()>, JoinHandle<()>)>,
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

    fn positions(&self) -> Positions {
        let (requests, keys) = self.service.inbox.lock().position();
        stored(SPLIT, &State { offset: self.offset, requests, keys }, false)
    }

    fn positions_are_whole(&self) -> bool {
        true
    }

    async fn committed(&mut self, _epoch: Epoch, positions: &Positions) -> Result<()> {
        let state: State = restored(positions, SPLIT)?.unwrap_or_default();
        self.service.inbox.lock().commit(state.requests);
        self.committed.send_modify(|committed| *committed = state.requests.max(*committed));
        // The process may end right after the last epoch, so its answers have to be out before this returns.
        if let Some((running, task)) = self.serving.take_if(|_| self.service.inbox.lock().is_settled()) {
            drop(running);
            task.await.ok();
        }
        Ok(())
    }

    fn drain(&mut self) {
        self.service.inbox.lock().close();
    }
}
