//! The open ports of this process. Each directs requests to its sources by path, and closes with the last of them.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conveyor_model::listen::PortClaim;
use conveyor_model::{Error, Result};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, EXPECT, HeaderValue};
use hyper::{Method, Request, Response};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsAcceptor;

use super::listener;
use super::refusals::Refusals;
use super::request::{Service, discard, refusal, respond};
use crate::codes;

/// How long to wait for the previous incarnation to release the port or the path.
const JOIN_WITHIN: Duration = Duration::from_secs(5);
/// How many paths a port remembers.
const MOST_PATHS: usize = 256;

/// Sources join and leave only under this lock, so none joins a port that is closing.
static OPEN: Mutex<BTreeMap<SocketAddr, Open>> = Mutex::new(BTreeMap::new());

struct Open {
    port: Arc<Port>,
    /// Dropping it closes the port.
    _running: watch::Sender<()>,
    task: JoinHandle<()>,
}

/// What the connections to one address share.
pub(super) struct Port {
    sources: Mutex<Vec<(PortClaim, Arc<Service>)>>,
    /// The paths that sources have or had here, oldest first.
    paths: Mutex<Vec<String>>,
    /// Notified when a source joins, which allows more connections.
    pub(super) joined: Notify,
    refusals: Refusals,
}

impl Port {
    /// The sum of the sources' `maxConnections`.
    pub(super) fn max_connections(&self) -> usize {
        self.sources.lock().iter().map(|(_, service)| service.config.max_connections).sum()
    }

    /// The longest `commitTimeout`.
    pub(super) fn commit_timeout(&self) -> Duration {
        self.sources.lock().iter().map(|(_, service)| service.config.commit_timeout).max().unwrap_or_default()
    }

    /// Handles a request. Cancel-safe, as [`Service::answer`] is.
    pub(super) async fn answer(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Full<Bytes>> {
        if matches!(*request.method(), Method::GET | Method::HEAD) && request.uri().path() == "/healthz" {
            return respond(200, &json!({"status": "ok"}));
        }
        let mut response = match self.service(request.uri().path()) {
            Ok(service) => service.answer(request).await,
            Err(error) => {
                if !request.headers().contains_key(EXPECT) {
                    discard(request.body_mut()).await;
                }
                refusal(&self.refusals, &error)
            }
        };
        // Clients that wait for one source must not hold the connections that the others need.
        if matches!(response.status().as_u16(), 429 | 503) && self.paths.lock().len() > 1 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    fn service(&self, path: &str) -> Result<Arc<Service>> {
        let sources = self.sources.lock();
        let found = sources.iter().find(|(_, one)| one.config.path.as_ref().is_none_or(|own| own == path));
        match (found, &sources[..]) {
            (None, all) if all.is_empty() || self.paths.lock().iter().any(|known| known == path) => {
                Err(Error::unavailable(codes::HTTP_NOT_RUNNING, "the pipeline of this path is not running")
                    .help("send the request again after `Retry-After`"))
            }
            // A single source refuses other paths itself, and counts them.
            (Some((_, service)), _) | (None, [(_, service)]) => Ok(service.clone()),
            (None, _) => Err(Error::bad_input(codes::HTTP_PATH, "this path does not accept rows")
                .help("send them to the `path` of a source")),
        }
    }
}

/// A source's place on a port, until it is dropped.
pub(super) struct Route {
    address: SocketAddr,
    port: Arc<Port>,
    service: Arc<Service>,
}

impl Route {
    /// Adds a source to its port, and opens that if necessary. `others` are its earlier [`Route::other_paths`].
    /// Fails with `Unavailable` if the address is not local, or stays in use by a process or a source that cannot share it.
    pub(super) async fn join(
        claim: PortClaim,
        tls: Option<TlsAcceptor>,
        service: Arc<Service>,
        others: &[String],
    ) -> Result<Self> {
        let (began, address) = (Instant::now(), claim.address);
        loop {
            match try_join(&claim, tls.clone(), &service, others) {
                Ok(port) => return Ok(Self { address, port, service }),
                Err(error) if error.kind() == ErrorKind::AddrInUse && began.elapsed() < JOIN_WITHIN => {
                    sleep(listener::PAUSE).await;
                }
                Err(error) => return Err(listener::unbound(address, error)),
            }
        }
    }

    /// The paths that other sources have or had on this port. They are stored with the position, so that they get 503
    /// and not 404 if this source is the first to start in another process.
    pub(super) fn other_paths(&self) -> Vec<String> {
        let own = self.service.config.path.as_ref();
        self.port.paths.lock().iter().filter(|path| Some(*path) != own).cloned().collect()
    }

    /// Removes the source. If that closes the port, returns the task that sends the last responses.
    pub(super) fn leave(&self) -> Option<JoinHandle<()>> {
        let (mut open, mut sources) = (OPEN.lock(), self.port.sources.lock());
        let at = sources.iter().position(|(_, service)| Arc::ptr_eq(service, &self.service))?;
        sources.remove(at);
        if sources.is_empty() { open.remove(&self.address).map(|closed| closed.task) } else { None }
    }
}

impl Drop for Route {
    fn drop(&mut self) {
        self.leave();
    }
}

fn try_join(
    claim: &PortClaim,
    tls: Option<TlsAcceptor>,
    service: &Arc<Service>,
    others: &[String],
) -> std::io::Result<Arc<Port>> {
    let mut open = OPEN.lock();
    let port = if let Some(Open { port, .. }) = open.get(&claim.address) {
        port.clone()
    } else {
        let (socket, running) = (listener::bind(claim.address)?, watch::Sender::new(()));
        let refusals = Refusals::new(claim.address.to_string().into());
        let port = Arc::new(Port {
            sources: Mutex::default(),
            paths: Mutex::default(),
            joined: Notify::new(),
            refusals,
        });
        let files = service.config.tls.clone();
        let task = tokio::spawn(listener::serve(socket, files, tls, port.clone(), running.subscribe()));
        open.insert(claim.address, Open { port: port.clone(), _running: running, task });
        port
    };
    let (mut sources, mut paths) = (port.sources.lock(), port.paths.lock());
    if let Some((other, why)) = sources.iter().find_map(|(other, _)| Some((other, claim.conflict(other)?))) {
        let why =
            format!("it cannot be shared with the source {} of {}: {why}", other.source, other.pipeline);
        return Err(std::io::Error::new(ErrorKind::AddrInUse, why));
    }
    sources.push((claim.clone(), service.clone()));
    for path in others.iter().chain(&service.config.path) {
        paths.retain(|known| known != path);
        paths.push(path.clone());
    }
    let excess = paths.len().saturating_sub(MOST_PATHS);
    paths.drain(..excess);
    port.joined.notify_one();
    Ok(port.clone())
}
